//! Distributes applied events to the watches of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use leasehold_consensus::ApplyObserver;
use leasehold_consensus::clock::Clock;
use leasehold_state_machine::{Event, Revision, StateMachine};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::entry_events::EntryEvents;
use super::filter::{WatchFilter, WatchTarget};
use super::history_index::HistoryIndex;
use super::index::{WatchIndex, WatchSignal};
use super::loss_reasons::LossReasonCache;
use super::ring::{EventChunk, EventGap, EventRing, RingLimits, last_revision_of};
use super::wall_clock::WallClockMap;
use crate::error::{CallError, CallResult};
use crate::options::FrontendOptions;

/// Maximum number of entries to read while holding the ring's lock. Apply is blocked during that time.
const ENTRIES_PER_READ: usize = 256;

/// The recent events and the registered watches of one node.
#[derive(Debug)]
pub(crate) struct EventBus {
    ring: Mutex<EventRing>,
    /// Wakes the task that notifies the watches.
    new_events: Notify,
    watch_index: Mutex<WatchIndex>,
    /// Number of registered watches. While it is 0, apply does not wake the task that notifies them.
    watch_count: AtomicUsize,
    watches_max: usize,
    /// Log index of the last entry for which all matching watches have been notified.
    notified_up_to: AtomicU64,
    /// Ends the watches. Notified repeatedly while there is no leader.
    leader_lost: Notify,
    pub(super) loss_reason_cache: LossReasonCache,
    pub(super) wall_clock_map: Mutex<WallClockMap>,
    pub(super) history_index: tokio::sync::Mutex<HistoryIndex>,
    /// The capacity of the ring.
    pub(super) events_max: usize,
    /// See [`EventBus::access_version`].
    access_version: watch::Sender<u64>,
    stop: CancellationToken,
}

/// Unregisters a watch when dropped.
#[derive(Debug)]
pub(crate) struct WatchRegistration {
    pub(super) event_bus: Arc<EventBus>,
    pub(super) filter: WatchFilter,
    key: u64,
    pub(super) signal: Arc<WatchSignal>,
}

impl EventBus {
    pub(crate) fn new(options: &FrontendOptions, clock: Clock) -> Arc<Self> {
        let bounds = RingLimits { events_max: options.watch_events_max, bytes_max: options.watch_bytes_max };
        Arc::new(Self {
            ring: Mutex::new(EventRing::new(bounds)),
            new_events: Notify::new(),
            watch_index: Mutex::default(),
            watch_count: AtomicUsize::new(0),
            watches_max: options.watches_max,
            notified_up_to: AtomicU64::new(0),
            leader_lost: Notify::new(),
            loss_reason_cache: LossReasonCache::default(),
            wall_clock_map: Mutex::new(WallClockMap::starting_after(0, clock)),
            history_index: tokio::sync::Mutex::default(),
            events_max: options.watch_events_max,
            access_version: watch::Sender::default(),
            stop: CancellationToken::new(),
        })
    }

    /// Notifies watches of matching events until the event bus is closed.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut cursor = last_revision_of(0);
        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = self.new_events.notified() => {}
            }
            while self.notify_watches(&mut cursor) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Notifies watches of the next chunk of events after `cursor`, and advances it. Returns whether more events
    /// remain.
    fn notify_watches(&self, cursor: &mut Revision) -> bool {
        let more = match self.events_after(*cursor) {
            Ok(chunk) => {
                let index = self.watch_index.lock();
                let entries = chunk.entries.iter().flat_map(|events| events.iter());
                entries.filter(|event| event.revision > *cursor).for_each(|event| index.notify(event));
                *cursor = chunk.end_revision;
                chunk.has_more
            }
            Err(gap) => {
                self.watch_index.lock().notify_all(*cursor);
                *cursor = gap.oldest_revision;
                true
            }
        };
        // Store this after the notifications, so that a watch that sees the value has already been notified.
        self.notified_up_to.store(cursor.index, Ordering::Release);
        more
    }

    /// Returns a receiver that is updated on every permission change, before any subsequent events are delivered.
    pub(crate) fn access_version(&self) -> watch::Receiver<u64> {
        self.access_version.subscribe()
    }

    fn update_access_version(&self, state: &StateMachine) {
        let version = state.access_version();
        self.access_version.send_if_modified(|current| std::mem::replace(current, version) != version);
    }

    /// Ends all watches, and rejects new ones.
    pub(crate) fn close(&self) {
        self.stop.cancel();
    }

    /// Ends the watches that are waiting for events, because this node has no leader. Other nodes may have one.
    pub(crate) fn notify_leader_lost(&self) {
        self.leader_lost.notify_waiters();
    }

    pub(super) async fn wait_for_leader_loss(&self) {
        self.leader_lost.notified().await;
    }

    /// Resolves when the event bus is closed.
    pub(crate) async fn closed(&self) {
        self.stop.cancelled().await;
    }

    pub(super) fn register(self: &Arc<Self>, filter: WatchFilter) -> CallResult<WatchRegistration> {
        if self.stop.is_cancelled() {
            return Err(CallError::Stopping);
        }
        let mut index = self.watch_index.lock();
        if index.len() >= self.watches_max {
            return Err(CallError::LimitReached { limit: "watches_max", max: self.watches_max });
        }
        let signal = Arc::new(WatchSignal::default());
        let key = index.insert(&filter, &signal);
        // Store this before the watch reads the ring, so that apply sees the watch whenever it adds an event that the
        // read missed.
        self.watch_count.store(index.len(), Ordering::SeqCst);
        // Let the notification task catch up, because apply did not wake it while there were no watches.
        self.new_events.notify_one();
        Ok(WatchRegistration { event_bus: Arc::clone(self), filter, key, signal })
    }

    /// Returns the revision up to which a watch without a pending notification has nothing to read. The watch must call
    /// this before it checks its signal.
    pub(super) fn notified_up_to(&self) -> Revision {
        last_revision_of(self.notified_up_to.load(Ordering::Acquire))
    }

    /// Returns the next chunk of events after `revision`.
    pub(super) fn events_after(&self, revision: Revision) -> Result<EventChunk, EventGap> {
        let chunk = self.ring.lock().events_after(revision, ENTRIES_PER_READ)?;
        Ok(chunk.unpack())
    }

    /// Returns the events of the first entry that can have any after `revision`. The result is empty if there is none.
    pub(super) fn entry_after(&self, revision: Revision) -> Result<Arc<[Event]>, EventGap> {
        let chunk = self.ring.lock().events_after(revision, 1)?;
        Ok(chunk.unpack().entries.pop().unwrap_or_default())
    }

    #[cfg(test)]
    pub(crate) fn watch_count(&self) -> usize {
        self.watch_index.lock().len()
    }

    /// Returns whether the notification task has been woken since the last call.
    #[cfg(test)]
    pub(crate) fn take_wakeup(&self) -> bool {
        use futures_util::FutureExt;
        self.new_events.notified().now_or_never().is_some()
    }
}

impl ApplyObserver for EventBus {
    fn on_applied(&self, events: Vec<Event>, state: &StateMachine) {
        self.update_access_version(state);
        let index = state.last_applied().map_or(0, |entry| entry.index);
        self.wall_clock_map.lock().on_applied(&events);
        let has_watches = self.has_subscribers();
        let events = EntryEvents::new(events, has_watches);
        self.ring.lock().push(index, events);
        // Check again, because a watch that started in the meantime may have read the ring before the push.
        if has_watches || self.has_subscribers() {
            self.new_events.notify_one();
        }
    }

    fn has_subscribers(&self) -> bool {
        self.watch_count.load(Ordering::SeqCst) > 0
    }

    fn reset(&self, state: &StateMachine) {
        self.update_access_version(state);
        self.ring.lock().reset_after(state.last_applied().map_or(0, |entry| entry.index), state.event_revision_bound());
        self.wall_clock_map.lock().restart_after(state.last_applied().map_or(0, |entry| entry.index));
        self.new_events.notify_one();
    }
}

impl WatchRegistration {
    /// Replaces the target. No event that both targets match is missed.
    pub(super) fn set_target(&mut self, target: WatchTarget) {
        let mut index = self.event_bus.watch_index.lock();
        index.remove(&self.filter, self.key);
        self.filter.target = target;
        self.key = index.insert(&self.filter, &self.signal);
    }
}

impl Drop for WatchRegistration {
    fn drop(&mut self) {
        let mut index = self.event_bus.watch_index.lock();
        index.remove(&self.filter, self.key);
        self.event_bus.watch_count.store(index.len(), Ordering::SeqCst);
    }
}
