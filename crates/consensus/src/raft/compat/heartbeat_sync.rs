//! Lets a follower respond to a heartbeat while it installs a snapshot.
//!
//! openraft queues the response behind the installation, which takes seconds for a large state. If the leader needs
//! this follower for its quorum, that would cost it its leadership, and delay every read.
//!
//! Tested below. The test fails once this file can be removed.

use futures_util::{Stream, StreamExt as _};
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::sync::oneshot;

use crate::raft::Raft;
use crate::types::{TypeConfig, Vote};

type HeartbeatResult = Result<AppendResult<TypeConfig>, Fatal<TypeConfig>>;

/// Responds to a stream of heartbeats on a follower.
pub(crate) fn handle_heartbeats<S>(raft: Raft, heartbeats: S) -> impl Stream<Item = HeartbeatResult> + Send
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send,
{
    heartbeats.then(move |heartbeat| handle_heartbeat(raft.clone(), heartbeat))
}

/// Responds to one heartbeat, as soon as openraft has either responded or reported that this node's vote equals the
/// heartbeat's. No rejection can be missed: openraft handles messages in order, so it returns any rejection of the
/// heartbeat before it reports the vote.
///
/// The vote may not be on disk yet. That is safe: the leader concludes from the response only that this node had not
/// voted for a later leader, and a vote for a candidate does not count until it is on disk.
async fn handle_heartbeat(raft: Raft, heartbeat: AppendEntriesRequest<TypeConfig>) -> HeartbeatResult {
    let (vote, matching) = (heartbeat.vote, heartbeat.prev_log_id);
    tokio::select! {
        biased;
        handled = raft.append_entries(heartbeat) => handled.map_err(|error| error.into_fatal().unwrap_or(Fatal::Stopped)),
        true = is_following(&raft, vote) => Ok(Ok(matching)),
    }
}

/// Returns whether this node follows the leader with this vote.
async fn is_following(raft: &Raft, vote: Vote) -> bool {
    let (sender, receiver) = oneshot::channel();
    // The receiver may have been dropped by the time the closure runs.
    let requested = raft
        .external_request(move |state| {
            let _ = sender.send(*state.vote_ref() == vote);
        })
        .await;
    requested.is_ok() && receiver.await.unwrap_or(false)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;

    use super::*;
    use crate::testing::TEST_TIMEOUT;
    use crate::testing::follower::{Follower, append_request, log_id};

    #[tokio::test]
    async fn heartbeat_is_acknowledged_while_snapshot_is_installed() {
        let follower = Follower::start().await;
        let raft = &follower.raft;
        let _checkpoint_pin = follower.block_snapshot_installation(log_id(1, 10)).await;
        let mut queued = pin!(raft.append_entries(append_request(1, None, [])));
        assert!(poll!(&mut queued).is_pending());
        let response = tokio::time::timeout(TEST_TIMEOUT, handle_heartbeat(raft.clone(), append_request(1, None, [])));
        assert_eq!(response.await, Ok(Ok(Ok(None))));
        assert!(poll!(&mut queued).is_pending(), "openraft no longer needs this workaround");
    }
}
