//! Heartbeats: a leader asks whether a peer still follows it.
//!
//! All heartbeats to one peer go on one stream that stays open. openraft asks for a new stream for each heartbeat. To
//! open these was most of what an idle cluster did.

use std::sync::Arc;

use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, StreamAppendResult};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::raft::compat::stream_end::AppendExchange;
use crate::raft::network::{APPEND_TIMEOUT, PeerLink, Rpc, unreachable};
use crate::raft::peer_times::PeerTimes;
use crate::types::{TypeConfig, histogram};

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
        let sent = histogram::now();
        let (requests, receive) = mpsc::channel(1);
        requests.try_send(first).expect("there is room for one");
        let exchange = AppendExchange::new(link.times(), APPEND_TIMEOUT);
        let answers =
            link.open_append(exchange.requests(ReceiverStream::new(receive), Arc::clone(&link.network))).await?;
        Ok(Self { requests, answers, exchange, sent, times: link.times() })
    }

    /// Sends another heartbeat.
    pub(crate) async fn send(&mut self, heartbeat: AppendEntriesRequest<TypeConfig>) -> Rpc<()> {
        self.sent = histogram::now();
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

fn ended() -> RPCError<TypeConfig> {
    unreachable(&Status::unavailable("the peer closed the heartbeat stream"))
}
