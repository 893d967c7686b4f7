//! The history of a lock, built from the recent events.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use leasehold_consensus::ReadPacer;
use leasehold_proto::v1;
use leasehold_state_machine::{
    Event, EventKind, FencingToken, LockView, LogTime, LossReason, Mode, RequestId, Revision,
};

use super::EventBus;
use super::history_index::HistoryIndex;
use super::ring::{last_revision_of, previous_revision};
use crate::convert::{history_entry, loss_reason};

/// The index is rebuilt once it has seen this many times the events that the ring can hold. That bounds its memory.
const INDEXED_RINGS_MAX: usize = 2;

impl EventBus {
    /// Returns the history of `lock`, which was read at log index `through`. The event bus must already have received
    /// that entry.
    pub(crate) async fn history(&self, lock: &LockView, through: u64, limit: usize) -> v1::HistoryResponse {
        let through = last_revision_of(through);
        // One more than the limit, to detect truncation.
        let revisions = self.history_revisions(lock, through, limit + 1).await;
        let start = last_revision_of(self.wall_clock_map.lock().history_start().0);
        let (mut timeline, mut pacer) = (Timeline::new(lock, limit), ReadPacer::default());
        let mut entry: Arc<[Event]> = Arc::default();
        for revision in revisions.into_iter().filter(|revision| *revision > start) {
            if entry.first().is_none_or(|first| first.revision.index != revision.index) {
                // The ring may have dropped the entry since it was indexed.
                entry = self.entry_after(previous_revision(revision)).unwrap_or_default();
                pacer.record_rows(entry.len()).await;
            }
            let event = entry.get(revision.ordinal as usize).filter(|event| event.revision == revision);
            if let Some(event) = event.filter(|event| is_event_for_lock(lock, event)) {
                timeline.add_event(event, self.wall_clock_map.lock().unix_ms(event));
            }
        }
        let since = self.history_start_unix_ms();
        let now = self.wall_clock_map.lock().now_unix_ms();
        timeline.finish(since.unwrap_or(now), now)
    }

    /// Brings the index up to `through`, and looks up the lock. See [`HistoryIndex::revisions_of`].
    async fn history_revisions(&self, lock: &LockView, through: Revision, ended_max: usize) -> BTreeSet<Revision> {
        let mut index = self.history_index.lock().await;
        if index.event_count > self.events_max.saturating_mul(INDEXED_RINGS_MAX) {
            *index = HistoryIndex::default();
        }
        while index.end_revision < through {
            let chunk = match self.events_after(index.end_revision) {
                Ok(chunk) => chunk,
                // The ring has dropped all events that were indexed.
                Err(gap) => {
                    *index = HistoryIndex::starting_after(gap.oldest_revision);
                    continue;
                }
            };
            let indexed = std::mem::replace(&mut index.end_revision, chunk.end_revision);
            let events = chunk.entries.iter().flat_map(|events| events.iter());
            events.filter(|event| event.revision > indexed).for_each(|event| index.add(event));
            if !chunk.has_more {
                break;
            }
            // Pausing, as a `ReadPacer` would, could let a busy node drop the events faster than they are indexed.
            tokio::task::yield_now().await;
        }
        index.revisions_of(lock, through, ended_max)
    }

    /// Returns the time since which this node has all events, or `None` if it has none and the time is unknown.
    fn history_start_unix_ms(&self) -> Option<u64> {
        let (after_index, mut started_unix_ms) = self.wall_clock_map.lock().history_start();
        let mut start = last_revision_of(after_index);
        loop {
            match self.entry_after(start) {
                Ok(entry) => {
                    let oldest_unix_ms = entry.first().map(|event| self.wall_clock_map.lock().unix_ms(event));
                    return started_unix_ms.into_iter().chain(oldest_unix_ms).min();
                }
                Err(gap) => (start, started_unix_ms) = (last_revision_of(gap.oldest_revision.index), None),
            }
        }
    }

    /// Returns the wall-clock time since an event at log time `time`. The event bus must already have received it.
    pub(crate) fn event_age_ms(&self, time: LogTime) -> u64 {
        self.wall_clock_map.lock().age_ms(time)
    }
}

fn is_event_for_lock(lock: &LockView, event: &Event) -> bool {
    *event.namespace == *lock.namespace && event.kind.any_name_matches(|name| name == lock.name)
}

/// Combines the events of one lock into history entries.
struct Timeline<'a> {
    lock: &'a LockView,
    limit: usize,
    open_waits: BTreeMap<RequestId, (LogTime, Mode)>,
    open_grants: BTreeMap<FencingToken, (LogTime, v1::HistoryEntry)>,
    /// Newest first. Holds one entry more than `limit`, to detect truncation.
    ended_entries: VecDeque<v1::HistoryEntry>,
}

impl<'a> Timeline<'a> {
    fn new(lock: &'a LockView, limit: usize) -> Self {
        Self { lock, limit, open_waits: BTreeMap::new(), open_grants: BTreeMap::new(), ended_entries: VecDeque::new() }
    }

    fn add_event(&mut self, event: &Event, unix_ms: u64) {
        let (name, now) = (&self.lock.name, event.time);
        match &event.kind {
            EventKind::Queued { request, locks, .. } => {
                // The event is repeated whenever the wait is extended.
                if let Some(lock) = locks.iter().find(|lock| lock.name == *name) {
                    self.open_waits.entry(*request).or_insert((now, lock.mode));
                }
            }
            EventKind::Granted { request, grant: granted, owner, .. } => {
                let Some(grant) = granted.grants.iter().find(|grant| grant.name == *name) else { return };
                let entry = v1::HistoryEntry {
                    waited_ms: Some(self.open_waits.remove(request).map_or(0, |(since, _)| since.ms_until(now))),
                    acquired_unix_ms: Some(unix_ms),
                    ..history_entry(Some(grant.token), owner, Some(grant.mode))
                };
                self.open_grants.insert(grant.token, (now, entry));
            }
            EventKind::WaitEnded { request, reason, owner, .. } => {
                let (since, mode) = self.open_waits.remove(request).unzip();
                let waited_ms = since.map(|since| since.ms_until(now));
                self.end_entry(v1::HistoryEntry { waited_ms, ..history_entry(None, owner, mode) }, *reason, unix_ms);
            }
            EventKind::GrantEnded { token, mode, owner, reason, note, reserved_ms, exit_status, .. } => {
                let entry = self.take_grant(*token, now);
                let entry = entry.unwrap_or_else(|| history_entry(Some(*token), owner, Some(*mode)));
                let entry = v1::HistoryEntry {
                    note: note.clone(),
                    reserved_ms: *reserved_ms,
                    exit_status: *exit_status,
                    ..entry
                };
                self.end_entry(entry, *reason, unix_ms);
            }
            EventKind::Converted { old_token, owner, .. } => {
                let entry = self.take_grant(*old_token, now);
                let entry = entry.unwrap_or_else(|| history_entry(Some(*old_token), owner, None));
                self.end_entry(entry, LossReason::Converted, unix_ms);
            }
            EventKind::ValueSet { .. }
            | EventKind::SessionOpened { .. }
            | EventKind::SessionEnded { .. }
            | EventKind::WaitAbandoned { .. } => {}
        }
    }

    /// Removes the entry of a grant, and sets its duration. Returns `None` if the grant predates the retained events.
    fn take_grant(&mut self, token: FencingToken, now: LogTime) -> Option<v1::HistoryEntry> {
        let (since, entry) = self.open_grants.remove(&token)?;
        Some(v1::HistoryEntry { held_ms: Some(since.ms_until(now)), ..entry })
    }

    fn end_entry(&mut self, entry: v1::HistoryEntry, reason: LossReason, unix_ms: u64) {
        let reason = loss_reason(Some(reason)).into();
        self.ended_entries.truncate(self.limit);
        self.ended_entries.push_front(v1::HistoryEntry { ended_unix_ms: Some(unix_ms), reason, ..entry });
    }

    /// Builds the response. The current holders are taken from the lock itself, because their grants may predate the
    /// retained events.
    fn finish(mut self, since_unix_ms: u64, now_unix_ms: u64) -> v1::HistoryResponse {
        let truncated = self.lock.holder_count + self.ended_entries.len() > self.limit;
        let current = self.lock.holders.iter().rev().map(|holder| {
            let entry_without_event = || v1::HistoryEntry {
                acquired_unix_ms: Some(now_unix_ms.saturating_sub(holder.held_ms)),
                ..history_entry(Some(holder.token), &holder.owner, Some(holder.mode))
            };
            let entry = self.open_grants.remove(&holder.token).map_or_else(entry_without_event, |(_, entry)| entry);
            v1::HistoryEntry { held_ms: Some(holder.held_ms), principal: holder.principal.clone(), ..entry }
        });
        let entries = current.chain(self.ended_entries).take(self.limit).collect();
        v1::HistoryResponse { entries, since_unix_ms, now_unix_ms, truncated, ..Default::default() }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{GrantOutcome, GrantedLock, LeaseId, LockRequest};

    use super::*;

    #[test]
    fn wait_time_is_measured_from_first_queued_event() {
        let (request, name, mode) = (RequestId { client: 1, counter: 1 }, "a".to_owned(), Mode::Shared);
        let (token, lease) = (FencingToken(7), LeaseId(1));
        let locks = vec![LockRequest { name: name.clone(), mode }];
        let queued = EventKind::Queued { request, attempt: 1, locks, owner: "bob".into(), lease: None };
        let grants = [GrantedLock { name: name.clone(), mode, token, slots: Vec::new() }].into_iter().collect();
        let grant = GrantOutcome { lease, grants, left_ms: 0, confirm: true, forced: 0, min_hold_ms: 0 };
        let grant = EventKind::Granted { request, attempt: 2, grant, owner: "bob".into() };
        let (reason, note) = (LossReason::Expired, String::new());
        let lost = EventKind::GrantEnded {
            name: name.clone(),
            token,
            mode,
            lease,
            owner: "bob".into(),
            reason,
            note,
            reserved_ms: 0,
            exit_status: None,
        };

        let lock = crate::convert::free_lock_view("default".into(), name);
        let mut timeline = Timeline::new(&lock, 10);
        for (at, kind) in [(100, queued.clone()), (300, queued), (500, grant), (2_500, lost)] {
            let event = Event { revision: Revision::default(), time: LogTime(at), namespace: "default".into(), kind };
            timeline.add_event(&event, 10_000 + at);
        }
        let entry = timeline.finish(0, 0).entries.remove(0);
        assert_eq!((entry.waited_ms, entry.held_ms), (Some(400), Some(2_000)));
        assert_eq!((entry.acquired_unix_ms, entry.ended_unix_ms), (Some(10_500), Some(12_500)));
    }
}
