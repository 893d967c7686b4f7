//! Heartbeats: a leader asks whether a peer still follows it.
//!
//! All heartbeats to one peer go on one stream that stays open. openraft asks for a new stream for each heartbeat. To
//! open these was most of what an idle cluster did.
//!
//! A follower answers without waiting for its disk. openraft would answer only once all earlier entries are on disk, so
//! a disk that pauses for half a second would cost the leader its leadership, and delay every read.

use std::sync::Arc;

use futures_util::{Stream, StreamExt};
use openraft::errors::{Fatal, RPCError};
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse, StreamAppendError, StreamAppendResult};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::apply::applier::Raft;
use crate::peers::append_exchange::AppendExchange;
use crate::peers::network::{APPEND_TIMEOUT, PeerLink, Rpc, unreachable};
use crate::times::{self, PeerTimes};
use crate::types::{TypeConfig, Vote};

/// The stream, with nothing under way on it. To send, a caller takes this, and gives it back with the answer. If the
/// caller gives up in between, the stream ends. So no later heartbeat gets the answer of this one.
pub(crate) struct Heartbeats {
    requests: mpsc::Sender<AppendEntriesRequest<TypeConfig>>,
    answers: tonic::Streaming<leasehold_proto::peer::AppendResponse>,
    exchange: AppendExchange,
    /// When the last heartbeat was sent.
    sent: Instant,
    times: Arc<PeerTimes>,
}

impl Heartbeats {
    /// Opens the stream with the first heartbeat already on it. So both answers take one round trip.
    pub(crate) async fn open(link: &PeerLink, first: AppendEntriesRequest<TypeConfig>) -> Rpc<Self> {
        let sent = times::now();
        let (requests, receive) = mpsc::channel(1);
        requests.try_send(first).expect("there is room for one");
        let exchange = AppendExchange::new(link.times(), APPEND_TIMEOUT);
        let answers = link.open_append(exchange.requests(ReceiverStream::new(receive), link.shared())).await?;
        Ok(Self { requests, answers, exchange, sent, times: link.times() })
    }

    /// Sends another heartbeat.
    pub(crate) async fn send(&mut self, heartbeat: AppendEntriesRequest<TypeConfig>) -> Rpc<()> {
        self.sent = times::now();
        self.requests.send(heartbeat).await.map_err(|_| ended())
    }

    /// Waits for the answer to the last heartbeat.
    pub(crate) async fn answer(&mut self) -> Rpc<StreamAppendResult<TypeConfig>> {
        let answer = self.exchange.next(&mut self.answers).await.unwrap_or_else(|| Err(ended()));
        if matches!(answer, Ok(Ok(_))) {
            self.times.note_answer(self.sent);
        }
        answer
    }
}

/// Answers heartbeats, as a follower.
pub(crate) fn answer<S>(
    raft: Raft,
    heartbeats: S,
) -> impl Stream<Item = Result<StreamAppendResult<TypeConfig>, Fatal<TypeConfig>>> + Send
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send,
{
    heartbeats.then(move |heartbeat| answer_one(raft.clone(), heartbeat))
}

/// openraft handles its messages in order. So once it has said which vote this node follows, it has handled the
/// heartbeat too, and has answered it already if it refuses it.
///
/// The vote may not be on disk yet. That is safe: what a leader concludes from an answer is that this node had not voted
/// for a later leader, and no vote for a candidate counts before it is on disk.
async fn answer_one(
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
        true = follows(&raft, vote) => Ok(Ok(matching)),
    }
}

/// Whether this node follows the leader with this vote.
async fn follows(raft: &Raft, vote: Vote) -> bool {
    let (send, followed) = oneshot::channel();
    // Nobody may wait for the answer any more.
    let asked = raft
        .external_request(move |state| {
            let _ = send.send(*state.vote_ref() == vote);
        })
        .await;
    asked.is_ok() && followed.await.unwrap_or(false)
}

fn ended() -> RPCError<TypeConfig> {
    unreachable(&Status::unavailable("the peer closed the heartbeat stream"))
}
