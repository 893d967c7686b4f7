//! What a node reports about its own progress. `leader::failover` takes the measurements.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_proto::peer as pb;

use crate::types::RaftId;

/// A stall is the time for which work has been pending without any of it completing. Slow work is not a stall.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    /// The last log index that is both on disk and applied. On the wire, it is `durable_index`.
    pub(crate) applied_index: u64,
    /// The last log index that is on disk.
    pub(crate) stored_index: u64,
    /// Nodes below this index are lagging, in the reporting node's view.
    pub(crate) catch_up_index: u64,
    /// How long the current sync of the log has been running.
    pub(crate) disk_stall: Duration,
    /// How long the previous sync took.
    pub(crate) last_sync: Duration,
    /// How long no entry has been applied, although some are committed or, on the leader, proposed.
    pub(crate) log_stall: Duration,
    /// How long the leader has not responded to this node, although its heartbeats arrive.
    pub(crate) leader_stall: Duration,
    /// The peers that respond to large messages on a connection that this node opened.
    pub(crate) reachable_peers: BTreeSet<RaftId>,
    /// Whether the node has recently stepped down, so that leadership should not be transferred to it.
    pub(crate) is_backing_off: bool,
    /// Whether the process keeps pausing for so long that it could not hold a quorum together.
    pub(crate) lacks_cpu: bool,
    /// Whether it is out of file descriptors. Open connections still work, but a new leader needs new ones.
    pub(crate) lacks_descriptors: bool,
    /// Whether it has no room for more client connections. Its log and its peers still have file descriptors.
    pub(crate) rejects_clients: bool,
    /// Whether its disk has no room for another log segment and snapshot.
    pub(crate) lacks_disk_space: bool,
    /// Why it cannot write a new file, although its disk has room.
    pub(crate) write_error: Option<String>,
    /// Whether it has no memory for more locks.
    pub(crate) lacks_memory: bool,
    /// Whether it has begun to shut down. It may serve for a few more seconds, while its Redis clients move.
    pub(crate) is_stopping: bool,
}

/// What is known about a voter that has responded recently.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence {
    pub(crate) report: Progress,
    /// Whether the cluster has a leader that it does not follow.
    pub(crate) is_detached: bool,
    /// Whether `cluster can-stop` has approved its stop. Only a removal considers this.
    pub(crate) is_approved: bool,
}

impl From<Progress> for Evidence {
    fn from(report: Progress) -> Self {
        Self { report, ..Self::default() }
    }
}

impl From<&pb::IdentifyResponse> for Evidence {
    fn from(response: &pb::IdentifyResponse) -> Self {
        Progress::from(response.progress.clone().unwrap_or_default()).into()
    }
}

impl From<pb::Progress> for Progress {
    fn from(message: pb::Progress) -> Self {
        let duration = |ms: u32| Duration::from_millis(ms.into());
        Self {
            applied_index: message.durable_index,
            stored_index: message.stored_index,
            catch_up_index: message.catch_up_index,
            disk_stall: duration(message.disk_stall_ms),
            last_sync: duration(message.last_sync_ms),
            log_stall: duration(message.log_stall_ms),
            leader_stall: duration(message.leader_stall_ms),
            reachable_peers: message.reachable_peers.into_iter().map(RaftId).collect(),
            is_backing_off: message.is_backing_off,
            lacks_cpu: message.lacks_cpu,
            lacks_disk_space: message.lacks_disk_space && message.write_error.is_none(),
            write_error: message.write_error,
            lacks_descriptors: message.lacks_descriptors && !message.lacks_only_client_descriptors,
            rejects_clients: message.lacks_only_client_descriptors,
            lacks_memory: message.lacks_memory,
            is_stopping: message.is_stopping,
        }
    }
}

impl From<Progress> for pb::Progress {
    fn from(progress: Progress) -> Self {
        let ms = |duration: Duration| u32::try_from(duration.as_millis()).unwrap_or(u32::MAX);
        Self {
            durable_index: progress.applied_index,
            stored_index: progress.stored_index,
            catch_up_index: progress.catch_up_index,
            disk_stall_ms: ms(progress.disk_stall),
            last_sync_ms: ms(progress.last_sync),
            log_stall_ms: ms(progress.log_stall),
            leader_stall_ms: ms(progress.leader_stall),
            reachable_peers: progress.reachable_peers.into_iter().map(|id| id.0).collect(),
            is_backing_off: progress.is_backing_off,
            lacks_cpu: progress.lacks_cpu,
            lacks_disk_space: progress.lacks_disk_space,
            write_error: progress.write_error,
            lacks_descriptors: progress.lacks_descriptors,
            lacks_only_client_descriptors: progress.rejects_clients && !progress.lacks_descriptors,
            lacks_memory: progress.lacks_memory,
            is_stopping: progress.is_stopping,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_hides_the_more_general_field_that_0_7_0_sets_with_it() {
        let report = Progress { write_error: Some("quota".to_owned()), rejects_clients: true, ..Progress::default() };
        let message = pb::Progress::from(report.clone());
        assert_eq!(Progress::from(message.clone()), report);
        assert_eq!(Progress::from(pb::Progress { lacks_disk_space: true, lacks_descriptors: true, ..message }), report);
    }
}
