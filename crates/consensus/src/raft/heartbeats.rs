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

use crate::raft::compat::stream_end::AppendTracker;
use crate::raft::network::{APPEND_TIMEOUT, PeerLink, Rpc, unreachable_error};
use crate::raft::peer_stats::PeerStats;
use crate::types::{TypeConfig, histogram};

/// The stream, with nothing under way on it. To send, a caller takes this, and gives it back with the answer. If the
/// caller gives up in between, the stream ends. So no later heartbeat gets the answer of this one.
pub(crate) struct HeartbeatStream {
    requests: mpsc::Sender<AppendEntriesRequest<TypeConfig>>,
    responses: tonic::Streaming<leasehold_proto::peer::AppendResponse>,
    tracker: AppendTracker,
    /// When the last heartbeat was sent.
    sent_at: Instant,
    stats: Arc<PeerStats>,
}

impl HeartbeatStream {
    /// Opens the stream with the first heartbeat already on it. So both answers take one round trip.
    pub(crate) async fn open(link: &PeerLink, first: AppendEntriesRequest<TypeConfig>) -> Rpc<Self> {
        let sent_at = histogram::now();
        let (requests, receiver) = mpsc::channel(1);
        requests.try_send(first).expect("there is room for one");
        let tracker = AppendTracker::new(link.stats(), APPEND_TIMEOUT);
        let responses =
            link.open_append(tracker.track_requests(ReceiverStream::new(receiver), Arc::clone(&link.network))).await?;
        Ok(Self { requests, responses, tracker, sent_at, stats: link.stats() })
    }

    /// Sends another heartbeat.
    pub(crate) async fn send(&mut self, heartbeat: AppendEntriesRequest<TypeConfig>) -> Rpc<()> {
        self.sent_at = histogram::now();
        self.requests.send(heartbeat).await.map_err(|_| stream_closed_error())
    }

    /// Waits for the answer to the last heartbeat.
    pub(crate) async fn next_response(&mut self) -> Rpc<StreamAppendResult<TypeConfig>> {
        let response =
            self.tracker.next_response(&mut self.responses).await.unwrap_or_else(|| Err(stream_closed_error()));
        if matches!(response, Ok(Ok(_))) {
            self.stats.record_response(self.sent_at);
        }
        response
    }
}

fn stream_closed_error() -> RPCError<TypeConfig> {
    unreachable_error(&Status::unavailable("the peer closed the heartbeat stream"))
}
