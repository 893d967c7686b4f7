//! Reads the samples for [`super::stalls`], logs the stalls that last, and reports them to peers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_platform::descriptors::Supply;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;

use super::stalls::{Sample, StallTimers, Stalls};
use crate::leader::health::{CPU_REMEDY, DESCRIPTORS_REMEDY, DISK_REMEDY, LINK_REMEDY, SPACE_REMEDY, WRITE_REMEDY};
use crate::leader::leadership::Leadership;
use crate::raft::membership;
use crate::raft::progress::Progress;
use crate::storage::log::LogStore;
use crate::types::{RaftId, Role};

/// A node with room for fewer clients counts as rejecting them. Its connections to peers come and go, so a few
/// descriptors are free now and then even if clients have used up all others.
const CLIENT_DESCRIPTORS_MIN: usize = 8;

/// Whether the node could create the files that it will need next.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) enum Writability {
    #[default]
    Writable,
    /// The disk has no room for another log segment and snapshot.
    Full,
    /// The disk has room, but a test file failed with this error.
    Failed(String),
}

/// Holds only measurements. Any task may add to them or read them.
pub(crate) struct StallMonitor {
    pub(crate) leadership: Arc<Leadership>,
    pub(super) log: LogStore,
    timers: Mutex<StallTimers>,
    writability: Mutex<Writability>,
    pub(crate) is_stopping: AtomicBool,
    /// Set by the frontend.
    pub(crate) is_at_connection_limit: AtomicBool,
}

impl StallMonitor {
    pub(crate) fn new(leadership: Arc<Leadership>, log: LogStore) -> Arc<Self> {
        let (timers, writability, is_stopping, is_at_connection_limit) = Default::default();
        Arc::new(Self { leadership, log, timers, writability, is_stopping, is_at_connection_limit })
    }

    /// Records progress in the transfer or installation of a snapshot.
    pub(crate) fn record_catch_up_step(&self) {
        self.timers.lock().appends.sample(None);
    }

    pub(crate) fn record_writability(&self, writability: &Writability) {
        if std::mem::replace(&mut *self.writability.lock(), writability.clone()) == *writability {
            return;
        }
        match writability {
            Writability::Writable => tracing::info!("the disk can take new files again"),
            Writability::Full => tracing::warn!("the disk is almost full: {SPACE_REMEDY}"),
            Writability::Failed(error) => tracing::warn!(%error, "this node cannot write new files: {WRITE_REMEDY}"),
        }
    }

    /// Returns the number of responses so far.
    pub(super) fn record_echo_sent(&self, peer: RaftId) -> u64 {
        self.timers.lock().links.entry(peer).or_default().record_request()
    }

    pub(super) fn record_echo_response(&self, peer: RaftId) {
        if let Some(link) = self.timers.lock().links.get_mut(&peer) {
            link.record_response();
        }
    }

    pub(super) fn read_sample(&self, forwarded_index: u64) -> Sample {
        let (leadership, syncs) = (&self.leadership, self.log.sync_status());
        let (vote, applied_index) = (leadership.vote(), leadership.published.applied_index());
        let (last_log, committed) = {
            let metrics = leadership.raft.data_metrics();
            let metrics = metrics.borrow_watched();
            (metrics.last_log, metrics.local_committed)
        };
        Sample {
            now: leadership.published.clock.monotonic(),
            id: *leadership.raft.node_id(),
            vote,
            leader: leadership.with_current_leader(|leader, _| leader),
            is_leader: leadership.role() == Role::Leader,
            members: membership::latest(&leadership.raft).nodes().map(|(id, _)| *id).collect(),
            leader_contact_age: leadership.leader_contact_age(),
            stuck: leadership.stuck_reason(vote.leader_id),
            last_log,
            stored_index: syncs.stored_index,
            commit_index: leadership.commit_index(),
            applicable_index: committed.map_or(0, |id| id.index),
            applied_index,
            running_sync: syncs.is_syncing.then_some(syncs.completed_count),
            forwarded_index,
            descriptors: Supply::for_next(CLIENT_DESCRIPTORS_MIN),
            is_at_connection_limit: self.is_at_connection_limit.load(Ordering::Relaxed),
            election_max: leadership.election_max,
            limits: leadership.limits(),
        }
    }

    /// Must be called every [`SAMPLE_INTERVAL`](super::limits::SAMPLE_INTERVAL).
    pub(super) fn measure(&self, sample: &Sample) -> Stalls {
        let timers = &mut *self.timers.lock();
        let lacked_cpu = timers.lacks_cpu;
        let stalls = timers.step(sample);
        if timers.lacks_cpu && !lacked_cpu {
            tracing::warn!("this process keeps pausing: {CPU_REMEDY}");
        }
        log_changes(timers, sample.limits.reported_stall());
        stalls
    }

    /// Returns this node's report.
    pub(crate) fn progress(&self) -> Progress {
        let (leadership, syncs) = (&self.leadership, self.log.sync_status());
        let applied_index = syncs.stored_index.min(leadership.published.applied_index());
        let (catch_up_index, limits) = (leadership.catch_up_index().unwrap_or(0), leadership.limits());
        let is_backing_off = leadership.network.stance.get().is_backing_off;
        let writability = self.writability.lock().clone();
        let timers = self.timers.lock();
        Progress {
            applied_index,
            stored_index: syncs.stored_index,
            catch_up_index,
            disk_stall: timers.disk.stall,
            last_sync: syncs.last_duration,
            log_stall: timers.log.stall,
            leader_stall: timers.leader_stall,
            reachable_peers: timers.reachable_peers(limits),
            is_backing_off,
            lacks_disk_space: writability == Writability::Full,
            write_error: if let Writability::Failed(error) = writability { Some(error) } else { None },
            lacks_cpu: timers.lacks_cpu,
            lacks_descriptors: timers.descriptors.stall >= limits.descriptor_shortage(),
            rejects_clients: !timers.rejects_clients_for.is_zero(),
            lacks_memory: leadership.network.memory_status.is_full(),
            is_stopping: self.is_stopping.load(Ordering::Relaxed),
        }
    }

    /// Returns the peers that this node has not reached for so long that the others would have noticed their exit.
    pub(crate) fn lost_peers(&self) -> BTreeSet<RaftId> {
        let limit = self.leadership.limits().reported_stall();
        self.timers.lock().links.iter().filter(|(_, link)| link.timer.stall >= limit).map(|(peer, _)| *peer).collect()
    }
}

fn log_changes(timers: &mut StallTimers, limit: Duration) {
    match timers.disk.take_change(limit) {
        Some(true) => tracing::error!(stall = ?timers.disk.stall, "the disk does not complete writes: {DISK_REMEDY}"),
        Some(false) => tracing::info!("the disk completes writes again"),
        None => {}
    }
    if timers.descriptors.take_change(limit) == Some(true) {
        tracing::warn!("this node is out of file descriptors: {DESCRIPTORS_REMEDY}");
    }
    if timers.log.take_change(limit) == Some(true) {
        tracing::warn!(stall = ?timers.log.stall, "no log entry is being applied: run `leasehold cluster health`");
    }
    for (peer, link) in &mut timers.links {
        let node = peer.number();
        match link.timer.take_change(limit) {
            Some(true) => tracing::warn!(node, "no working link to a peer: if it is running, {LINK_REMEDY}"),
            Some(false) => tracing::info!(node, "the link to a peer works again"),
            None => {}
        }
    }
}
