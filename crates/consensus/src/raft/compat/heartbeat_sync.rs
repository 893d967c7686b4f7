//! Lets a follower respond to a heartbeat without waiting for its disk.
//!
//! openraft responds only once all earlier entries are on disk. A disk that pauses for half a second would then cost the
//! leader its leadership, and delay every read.
//!
//! Tested by `leader_stays_and_serves_reads_while_follower_disks_stall`. Remove this file when
//! openraft acknowledges an append without entries before earlier entries are synced.

use futures_util::{Stream, StreamExt as _};
use openraft::errors::Fatal;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendError, StreamAppendResult};
use tokio::sync::oneshot;

use crate::raft::Raft;
use crate::types::{TypeConfig, Vote};

type HeartbeatResult = Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>;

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
        handled = raft.append_entries(heartbeat) => match handled {
            Ok(AppendEntriesResponse::HigherVote(higher)) => Ok(Err(StreamAppendError::HigherVote(higher))),
            Ok(AppendEntriesResponse::Conflict) => {
                Ok(Err(StreamAppendError::Conflict(matching.expect("only a known entry can be missing"))))
            }
            Ok(AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_)) => Ok(Ok(matching)),
            Err(error) => Err(error.into_fatal().unwrap_or(Fatal::Stopped)),
        },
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
