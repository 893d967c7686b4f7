//! Passes events from apply to the watches of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use leasehold_consensus::ApplyObserver;
use leasehold_state_machine::{Event, Revision, StateMachine};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::entry_events::EntryEvents;
use super::filter::WatchFilter;
use super::index::{WatchIndex, WatchSignal};
use super::loss_reasons::LossReasonCache;
use super::ring::{EventChunk, EventGap, EventRing, RingBounds, last_revision_of};
use super::wall_times::WallClockMap;
use crate::error::CallError;
use crate::options::FrontendOptions;

/// Entries that are read from the ring while it is locked. Apply waits meanwhile.
const ENTRIES_PER_READ: usize = 256;

/// The events and the watchers of one node.
#[derive(Debug)]
pub(crate) struct EventHub {
    ring: Mutex<EventRing>,
    /// Wakes the task that notifies the watches.
    new_events: Notify,
    index: Mutex<WatchIndex>,
    /// The number of watches. While there are none, apply does not wake the task.
    watch_count: AtomicUsize,
    watches_max: usize,
    /// Index of the entry up to which all watches were notified.
    notified_through: AtomicU64,
    /// Ends the watches. Notified again and again while no leader is known.
    no_leader: Notify,
    pub(super) loss_reason_cache: LossReasonCache,
    pub(super) wall_times: Mutex<WallClockMap>,
    /// Held during a scan for the history of a lock, so that all such scans together use one core at most.
    pub(super) history_scan_lock: tokio::sync::Mutex<()>,
    /// See [`EventHub::access`].
    access_version: watch::Sender<u64>,
    stop: CancellationToken,
}

/// A registered watch. Dropping this ends the registration.
#[derive(Debug)]
pub(crate) struct WatchRegistration {
    hub: Arc<EventHub>,
    filter: WatchFilter,
    key: u64,
    signal: Arc<WatchSignal>,
}

impl EventHub {
    pub(crate) fn new(options: &FrontendOptions) -> Arc<Self> {
        let bounds = RingBounds { events_max: options.watch_events_max, bytes_max: options.watch_bytes_max };
        Arc::new(Self {
            ring: Mutex::new(EventRing::new(bounds)),
            new_events: Notify::new(),
            index: Mutex::default(),
            watch_count: AtomicUsize::new(0),
            watches_max: options.watches_max,
            notified_through: AtomicU64::new(0),
            no_leader: Notify::new(),
            loss_reason_cache: LossReasonCache::default(),
            wall_times: Mutex::new(WallClockMap::starting_after(0)),
            history_scan_lock: tokio::sync::Mutex::default(),
            access_version: watch::Sender::default(),
            stop: CancellationToken::new(),
        })
    }

    /// Notifies the watches that events concern, until the hub is closed.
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

    /// Notifies the watches of what follows `read`, and moves `read` on. True: more follows.
    fn notify_watches(&self, cursor: &mut Revision) -> bool {
        let more = match self.events_after(*cursor) {
            Ok(chunk) => {
                let index = self.index.lock();
                let entries = chunk.entries.iter().flat_map(|events| events.iter());
                entries.filter(|event| event.revision > *cursor).for_each(|event| index.notify(event));
                *cursor = chunk.through;
                chunk.has_more
            }
            Err(gap) => {
                self.index.lock().notify_all(*cursor);
                *cursor = gap.oldest;
                true
            }
        };
        // After the notifications: a watch that sees this value was notified.
        self.notified_through.store(cursor.index, Ordering::Release);
        more
    }

    /// Changes whenever the rights of callers do, before the events that follow are told.
    pub(crate) fn access_version(&self) -> watch::Receiver<u64> {
        self.access_version.subscribe()
    }

    fn update_access_version(&self, state: &StateMachine) {
        let version = state.access_version();
        self.access_version.send_if_modified(|current| std::mem::replace(current, version) != version);
    }

    /// Ends all watches, and takes no more.
    pub(crate) fn close(&self) {
        self.stop.cancel();
    }

    /// Ends the watches that wait for events, for want of a leader. Other nodes may have one.
    pub(crate) fn notify_leader_lost(&self) {
        self.no_leader.notify_waiters();
    }

    /// Resolves when the watches end for want of a leader.
    pub(super) async fn wait_for_leader_loss(&self) {
        self.no_leader.notified().await;
    }

    /// Resolves when the hub is closed.
    pub(crate) async fn closed(&self) {
        self.stop.cancelled().await;
    }

    pub(super) fn register(self: &Arc<Self>, filter: WatchFilter) -> Result<WatchRegistration, CallError> {
        if self.stop.is_cancelled() {
            return Err(CallError::Stopping);
        }
        let mut index = self.index.lock();
        if index.len() >= self.watches_max {
            return Err(CallError::LimitReached { limit: "watches_max", max: self.watches_max });
        }
        let signal = Arc::new(WatchSignal::default());
        let key = index.insert(&filter, Arc::clone(&signal));
        // Stored before the watch reads the ring. So apply sees the watch when it adds an event that the watch did not
        // find there.
        self.watch_count.store(index.len(), Ordering::SeqCst);
        // The task did not run while there were no watches.
        self.new_events.notify_one();
        Ok(WatchRegistration { hub: Arc::clone(self), filter, key, signal })
    }

    /// A watch that was not notified has nothing to read up to here. It must ask for this first, and then whether it
    /// was notified.
    pub(super) fn notified_through(&self) -> Revision {
        last_revision_of(self.notified_through.load(Ordering::Acquire))
    }

    /// The next events after a revision.
    pub(super) fn events_after(&self, revision: Revision) -> Result<EventChunk, EventGap> {
        let chunk = self.ring.lock().events_after(revision, ENTRIES_PER_READ)?;
        Ok(chunk.unpack())
    }

    #[cfg(test)]
    pub(crate) fn watch_count(&self) -> usize {
        self.index.lock().len()
    }

    /// Whether the task was woken since this was called last.
    #[cfg(test)]
    pub(crate) fn take_wakeup(&self) -> bool {
        use futures_util::FutureExt;
        self.new_events.notified().now_or_never().is_some()
    }
}

impl ApplyObserver for EventHub {
    fn on_applied(&self, events: Vec<Event>, state: &StateMachine) {
        self.update_access_version(state);
        let index = state.applied().map_or(0, |entry| entry.index);
        self.wall_times.lock().on_applied(&events);
        let has_watches = self.watch_count.load(Ordering::SeqCst) > 0;
        let events = EntryEvents::new(events, has_watches);
        self.ring.lock().push(index, events);
        // Asked again: a watch that began meanwhile may have read the ring before the push.
        if has_watches || self.watch_count.load(Ordering::SeqCst) > 0 {
            self.new_events.notify_one();
        }
    }

    fn reset(&self, state: &StateMachine) {
        self.update_access_version(state);
        self.ring.lock().begin_after(state.applied().map_or(0, |entry| entry.index), state.newest_event());
        *self.wall_times.lock() = WallClockMap::starting_after(state.applied().map_or(0, |entry| entry.index));
        self.new_events.notify_one();
    }
}

impl WatchRegistration {
    pub(super) fn hub(&self) -> &EventHub {
        &self.hub
    }

    pub(super) fn filter(&self) -> &WatchFilter {
        &self.filter
    }

    pub(super) fn signal(&self) -> &WatchSignal {
        &self.signal
    }
}

impl Drop for WatchRegistration {
    fn drop(&mut self) {
        let mut index = self.hub.index.lock();
        index.remove(&self.filter, self.key);
        self.hub.watch_count.store(index.len(), Ordering::SeqCst);
    }
}
