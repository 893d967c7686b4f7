//! Reads the events for one watch from the ring.

use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_proto::v1;
use leasehold_state_machine::{Event, Revision};
use prost::Message;
use tokio::time::Instant;

use super::bus::{EventBus, WatchRegistration};
use super::filter::{WatchFilter, WatchTarget};
use super::ring::{EventChunk, EventGap, previous_revision};
use crate::convert;
use crate::error::{CallError, CallResult};

/// Number of events at which a message is full. It is also full at `BYTES_PER_MESSAGE`. The events of one revision are
/// never split across messages, because a watch resumes after a revision.
const EVENTS_PER_MESSAGE: usize = 256;
const BYTES_PER_MESSAGE: usize = 256 << 10;

/// A watch and its position in the ring. It does no work while its client is not reading, or while no events match.
#[derive(Debug)]
pub(crate) struct Watcher {
    registration: WatchRegistration,
    /// All matching events up to this revision have been delivered.
    cursor: Revision,
    /// The revision after which the watch starts. `None` once the first message has reported it.
    unsent_start_revision: Option<Revision>,
    progress_interval: Duration,
    next_progress_at: Instant,
}

impl Watcher {
    /// Registers a watch, which is notified of events from now on. Call [`Watcher::resume_after`] before using it.
    pub(crate) fn register(bus: &Arc<EventBus>, filter: WatchFilter, progress_interval: Duration) -> CallResult<Self> {
        let registration = bus.register(filter)?;
        let next_progress_at = deadline_after(progress_interval);
        Ok(Self {
            registration,
            cursor: Revision::default(),
            unsent_start_revision: None,
            progress_interval,
            next_progress_at,
        })
    }

    /// Starts the watch after `revision`. Fails if the ring lacks any of the subsequent events.
    pub(crate) async fn resume_after(&mut self, revision: Revision) -> CallResult<()> {
        (self.cursor, self.unsent_start_revision) = (revision, Some(revision));
        let compacted_error =
            |EventGap { oldest_revision, .. }| CallError::RevisionCompacted { revision, oldest: oldest_revision };
        loop {
            let chunk = self.registration.event_bus.events_after(self.cursor).map_err(compacted_error)?;
            // Skip ahead to the first matching event, so that the watch does not fall behind the ring because of
            // unrelated events.
            if let Some(first) = self.first_match(&chunk) {
                self.registration.signal.notify(previous_revision(first));
                return Ok(());
            }
            self.cursor = chunk.end_revision;
            if !chunk.has_more {
                return Ok(());
            }
            tokio::task::yield_now().await;
        }
    }

    /// Replaces the target for all events that this node applies from now on, and possibly for some earlier ones.
    pub(crate) fn set_target(&mut self, target: WatchTarget) {
        self.registration.set_target(target);
    }

    /// Sets the time of the next progress message, which is sent unless an event matches before then.
    pub(crate) fn report_progress_at(&mut self, deadline: Instant) {
        self.next_progress_at = deadline;
    }

    /// Returns the revision of the first unread event in `chunk` that matches the filter.
    fn first_match(&self, chunk: &EventChunk) -> Option<Revision> {
        let mut matched = Vec::new();
        let mut events = chunk.entries.iter().flat_map(|entry| entry.iter());
        let first = events.find(|event| {
            if event.revision > self.cursor {
                self.registration.filter.push_matching(event, &mut matched);
            }
            !matched.is_empty()
        });
        first.map(|event| event.revision)
    }

    /// Returns the next message. No event is lost if the future is dropped before it resolves.
    pub(crate) async fn next(&mut self) -> CallResult<v1::WatchResponse> {
        if let Some(from) = self.unsent_start_revision.take() {
            return Ok(v1::WatchResponse { from: Some(convert::revision(from)), ..Default::default() });
        }
        loop {
            if let Some(message) = self.try_read()? {
                return Ok(message);
            }
            tokio::select! {
                biased;
                () = self.registration.event_bus.closed() => return Err(CallError::Stopping),
                () = self.registration.event_bus.wait_for_leader_loss() => return Err(CallError::WatchLeaderLost),
                () = self.registration.signal.wakeup.notified() => {}
                () = tokio::time::sleep_until(self.next_progress_at) => {
                    if let Some(message) = self.try_read()? {
                        return Ok(message);
                    }
                    self.next_progress_at = deadline_after(self.progress_interval);
                    let progress = Some(convert::revision(self.cursor));
                    return Ok(v1::WatchResponse { progress, ..Default::default() });
                }
            }
            tokio::task::consume_budget().await;
        }
    }

    /// Reads the next chunk without waiting. Returns `None` if it has no matching events. If more events remain, the
    /// watch's signal is set again.
    fn try_read(&mut self) -> CallResult<Option<v1::WatchResponse>> {
        // The order of these two calls matters: the second one sees any notification that arrives between them.
        let notified_through = self.registration.event_bus.notified_up_to();
        let Some(pending_after) = self.registration.signal.take_pending() else {
            self.cursor = self.cursor.max(notified_through);
            return Ok(None);
        };
        self.cursor = self.cursor.max(pending_after);
        let chunk = self.registration.event_bus.events_after(self.cursor).map_err(|gap| self.gap_error(gap))?;
        let events = self.next_batch(&chunk);
        if events.is_empty() {
            return Ok(None);
        }
        self.next_progress_at = deadline_after(self.progress_interval);
        Ok(Some(v1::WatchResponse { events, ..Default::default() }))
    }

    /// Collects the matching events of `chunk` that fit in one message, and advances the cursor.
    fn next_batch(&mut self, chunk: &EventChunk) -> Vec<v1::WatchEvent> {
        let mut events: Vec<v1::WatchEvent> = Vec::new();
        let mut bytes = 0;
        let (cursor, entries) = (self.cursor, chunk.entries.iter().flat_map(|entry| entry.iter()));
        for event in entries.filter(|event: &&Event| event.revision > cursor) {
            if events.len() >= EVENTS_PER_MESSAGE || bytes >= BYTES_PER_MESSAGE {
                // Leave the rest for the next message.
                self.registration.signal.notify(self.cursor);
                return events;
            }
            let len_before = events.len();
            self.registration.filter.push_matching(event, &mut events);
            bytes += events.iter().skip(len_before).map(Message::encoded_len).sum::<usize>();
            self.cursor = event.revision;
        }
        self.cursor = chunk.end_revision;
        if chunk.has_more {
            self.registration.signal.notify(self.cursor);
        }
        events
    }

    fn gap_error(&self, gap: EventGap) -> CallError {
        let (revision, oldest) = (self.cursor, gap.oldest_revision);
        if gap.is_before_start {
            CallError::RevisionCompacted { revision, oldest }
        } else {
            CallError::WatchTooSlow { revision, oldest }
        }
    }
}

#[cfg(test)]
#[path = "watcher_tests.rs"]
mod tests;
