//! Drops late acknowledgements from a follower that was rolled back. Once a conflict has revealed the rollback, no
//! earlier acknowledgement may reach openraft.
//!
//! With `allow_log_reversion`, a heartbeat's conflict resets the follower's `matching`. Heartbeats and appends use
//! different connections and tasks, so an earlier acknowledgement can arrive later. openraft 0.10.0-alpha.37 drops it
//! only if it belongs to a pipelined stream. It accepts the response to a probe, which survives the reset, and the
//! response to a commit-only request, which has no inflight id. Either raises `matching` to entries that the follower
//! has lost, and these then count towards a quorum.
//!
//! Two other late responses are harmless. A conflict on the append stream ends that stream, so no acknowledgement
//! follows it. A snapshot contains only committed entries, so its response commits nothing.
//!
//! Tested by `ack_arriving_after_heartbeat_conflict_is_rejected`. Remove this file with openraft 0.10.2, which drops
//! these responses itself (`Updater::update_conflicting`, `update_matching`).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{Stream, StreamExt as _, stream};
use openraft::raft::StreamAppendError;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::raft::network::{AppendRpcResult, network_error};
use crate::types::RaftId;

/// One `AckFence` per peer.
#[derive(Default)]
pub(crate) struct AckFences(parking_lot::Mutex<BTreeMap<RaftId, AckFence>>);

/// A count of the conflict responses to one peer's heartbeats. Its mutex is held while openraft handles an
/// acknowledgement from that peer.
#[derive(Clone, Default)]
pub(crate) struct AckFence(Arc<Mutex<u64>>);

/// Filters the acknowledgements of one append stream. `conflict_count` is the peer's conflict count when the stream was
/// opened. A higher count means that the stream's acknowledgements are stale.
pub(crate) struct AckFilter {
    fence: AckFence,
    conflict_count: u64,
}

impl AckFences {
    pub(crate) fn for_peer(&self, peer: RaftId) -> AckFence {
        self.0.lock().entry(peer).or_default().clone()
    }
}

impl AckFence {
    /// Increments the count if these heartbeat responses include a conflict. Must be awaited before openraft receives
    /// them.
    pub(crate) async fn record_conflicts(&self, heartbeats: &[AppendRpcResult]) {
        if heartbeats.iter().any(|response| matches!(response, Ok(Err(StreamAppendError::Conflict(_))))) {
            *self.0.lock().await += 1;
        }
    }

    /// Creates a filter from the current conflict count. Must be called before the append stream opens.
    pub(crate) async fn into_filter(self) -> AckFilter {
        let conflict_count = *self.0.lock().await;
        AckFilter { fence: self, conflict_count }
    }
}

impl AckFilter {
    /// Replaces acknowledgements with an error once a heartbeat has conflicted. openraft then opens a new stream.
    pub(crate) fn apply(
        self,
        responses: impl Stream<Item = AppendRpcResult> + Send,
    ) -> impl Stream<Item = AppendRpcResult> + Send {
        let guard: Option<OwnedMutexGuard<u64>> = None;
        stream::unfold((self, Box::pin(responses), guard), |(filter, mut responses, guard)| async move {
            // openraft queues a response for its core before it polls again or drops the stream. Holding the lock until
            // then ensures that an accepted acknowledgement is queued ahead of any later conflict.
            drop(guard);
            let mut response = responses.next().await?;
            let conflicts = Arc::clone(&filter.fence.0).lock_owned().await;
            if *conflicts != filter.conflict_count && matches!(response, Ok(Ok(_))) {
                response = Err(network_error("the peer's log was rolled back after this append stream opened"));
            }
            Some((response, (filter, responses, Some(conflicts))))
        })
    }
}
