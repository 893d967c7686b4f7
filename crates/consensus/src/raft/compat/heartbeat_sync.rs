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

/// Answers heartbeats, as a follower.
pub(crate) fn handle_heartbeats<S>(
    raft: Raft,
    heartbeats: S,
) -> impl Stream<Item = Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>> + Send
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send,
{
    heartbeats.then(move |heartbeat| handle_heartbeat(raft.clone(), heartbeat))
}

/// openraft handles its messages in order. So once it has said which vote this node follows, it has handled the
/// heartbeat too, and has answered it already if it refuses it.
///
/// The vote may not be on disk yet. That is safe: what a leader concludes from an answer is that this node had not voted
/// for a later leader, and no vote for a candidate counts before it is on disk.
async fn handle_heartbeat(
    raft: Raft,
    heartbeat: AppendEntriesRequest<TypeConfig>,
) -> Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>> {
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

/// Whether this node follows the leader with this vote.
async fn is_following(raft: &Raft, vote: Vote) -> bool {
    let (sender, receiver) = oneshot::channel();
    // Nobody may wait for the answer any more.
    let requested = raft
        .external_request(move |state| {
            let _ = sender.send(*state.vote_ref() == vote);
        })
        .await;
    requested.is_ok() && receiver.await.unwrap_or(false)
}
