//! Passes events from apply to the watches of a node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use leasehold_consensus::ApplyObserver;
use leasehold_state_machine::{Event, Revision, StateMachine};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use super::entry_events::EntryEvents;
use super::filter::Filter;
use super::index::{Signal, WatchIndex};
use super::loss_reasons::LossReasonCache;
use super::ring::{Chunk, Gone, Ring, RingBounds, all_of};
use super::wall_times::WallTimes;
use crate::error::CallError;
use crate::options::FrontendOptions;

/// Entries that are read from the ring while it is locked. Apply waits meanwhile.
const ENTRIES_PER_READ: usize = 256;

/// The events and the watchers of one node.
#[derive(Debug)]
pub(crate) struct EventHub {
    ring: Mutex<Ring>,
    /// Wakes the task that notifies the watches.
    new_events: Notify,
    index: Mutex<WatchIndex>,
    /// The number of watches. While there are none, apply does not wake the task.
    watches: AtomicUsize,
    watches_max: usize,
    /// Index of the entry up to which all watches were notified.
    notified_through: AtomicU64,
    /// Ends the watches. Notified again and again while no leader is known.
    no_leader: Notify,
    pub(super) loss_reasons: LossReasonCache,
    pub(super) wall_times: Mutex<WallTimes>,
    /// Held during a scan for the history of a lock, so that all such scans together use one core at most.
    pub(super) history_scan: tokio::sync::Mutex<()>,
    /// See [`EventHub::access`].
    access: watch::Sender<u64>,
    stop: CancellationToken,
}

/// A registered watch. Dropping this ends the registration.
#[derive(Debug)]
pub(crate) struct Registration {
    hub: Arc<EventHub>,
    filter: Filter,
    key: u64,
    signal: Arc<Signal>,
}

impl EventHub {
    pub(crate) fn new(options: &FrontendOptions) -> Arc<Self> {
        let bounds = RingBounds { events_max: options.watch_events_max, bytes_max: options.watch_bytes_max };
        Arc::new(Self {
            ring: Mutex::new(Ring::new(bounds)),
            new_events: Notify::new(),
            index: Mutex::default(),
            watches: AtomicUsize::new(0),
            watches_max: options.watches_max,
            notified_through: AtomicU64::new(0),
            no_leader: Notify::new(),
            loss_reasons: LossReasonCache::default(),
            wall_times: Mutex::new(WallTimes::after(0)),
            history_scan: tokio::sync::Mutex::default(),
            access: watch::Sender::default(),
            stop: CancellationToken::new(),
        })
    }

    /// Notifies the watches that events concern, until the hub is closed.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut read = all_of(0);
        loop {
            tokio::select! {
                () = self.stop.cancelled() => return,
                () = self.new_events.notified() => {}
            }
            while self.notify_watches(&mut read) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Notifies the watches of what follows `read`, and moves `read` on. True: more follows.
    fn notify_watches(&self, read: &mut Revision) -> bool {
        let more = match self.after(*read) {
            Ok(chunk) => {
                let index = self.index.lock();
                let entries = chunk.entries.iter().flat_map(|events| events.iter());
                entries.filter(|event| event.revision > *read).for_each(|event| index.notify(event));
                *read = chunk.through;
                chunk.more
            }
            Err(gone) => {
                self.index.lock().notify_all(*read);
                *read = gone.oldest;
                true
            }
        };
        // After the notifications: a watch that sees this value was notified.
        self.notified_through.store(read.index, Ordering::Release);
        more
    }

    /// Changes whenever the rights of callers do, before the events that follow are told.
    pub(crate) fn access(&self) -> watch::Receiver<u64> {
        self.access.subscribe()
    }

    fn note_access(&self, state: &StateMachine) {
        let now = state.access_changes();
        self.access.send_if_modified(|known| std::mem::replace(known, now) != now);
    }

    /// Ends all watches, and takes no more.
    pub(crate) fn close(&self) {
        self.stop.cancel();
    }

    /// Ends the watches that wait for events, for want of a leader. Other nodes may have one.
    pub(crate) fn end_without_leader(&self) {
        self.no_leader.notify_waiters();
    }

    /// Resolves when the watches end for want of a leader.
    pub(super) async fn lost_leader(&self) {
        self.no_leader.notified().await;
    }

    /// Resolves when the hub is closed.
    pub(crate) async fn closed(&self) {
        self.stop.cancelled().await;
    }

    pub(super) fn register(self: &Arc<Self>, filter: Filter) -> Result<Registration, CallError> {
        if self.stop.is_cancelled() {
            return Err(CallError::Stopping);
        }
        let mut index = self.index.lock();
        if index.len() >= self.watches_max {
            return Err(CallError::LimitReached { limit: "watches_max", max: self.watches_max });
        }
        let signal = Arc::new(Signal::default());
        let key = index.insert(&filter, Arc::clone(&signal));
        // Stored before the watch reads the ring. So apply sees the watch when it adds an event that the watch did not
        // find there.
        self.watches.store(index.len(), Ordering::SeqCst);
        // The task did not run while there were no watches.
        self.new_events.notify_one();
        Ok(Registration { hub: Arc::clone(self), filter, key, signal })
    }

    /// A watch that was not notified has nothing to read up to here. It must ask for this first, and then whether it
    /// was notified.
    pub(super) fn notified_through(&self) -> Revision {
        all_of(self.notified_through.load(Ordering::Acquire))
    }

    /// The next events after a revision.
    pub(super) fn after(&self, revision: Revision) -> Result<Chunk, Gone> {
        let part = self.ring.lock().after(revision, ENTRIES_PER_READ)?;
        Ok(part.unpack())
    }

    #[cfg(test)]
    pub(crate) fn watches(&self) -> usize {
        self.index.lock().len()
    }

    /// Whether the task was woken since this was called last.
    #[cfg(test)]
    pub(crate) fn is_woken(&self) -> bool {
        use futures_util::FutureExt;
        self.new_events.notified().now_or_never().is_some()
    }
}

impl ApplyObserver for EventHub {
    fn applied(&self, events: Vec<Event>, state: &StateMachine) {
        self.note_access(state);
        let index = state.applied().map_or(0, |entry| entry.index);
        self.wall_times.lock().applied(&events);
        let watched = self.watches.load(Ordering::SeqCst) > 0;
        let events = EntryEvents::new(events, watched);
        self.ring.lock().push(index, events);
        // Asked again: a watch that began meanwhile may have read the ring before the push.
        if watched || self.watches.load(Ordering::SeqCst) > 0 {
            self.new_events.notify_one();
        }
    }

    fn reset(&self, state: &StateMachine) {
        self.note_access(state);
        self.ring.lock().begin_after(state.applied().map_or(0, |entry| entry.index), state.newest_event());
        *self.wall_times.lock() = WallTimes::after(state.applied().map_or(0, |entry| entry.index));
        self.new_events.notify_one();
    }
}

impl Registration {
    pub(super) fn hub(&self) -> &EventHub {
        &self.hub
    }

    pub(super) fn filter(&self) -> &Filter {
        &self.filter
    }

    pub(super) fn signal(&self) -> &Signal {
        &self.signal
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut index = self.hub.index.lock();
        index.remove(&self.filter, self.key);
        self.hub.watches.store(index.len(), Ordering::SeqCst);
    }
}
