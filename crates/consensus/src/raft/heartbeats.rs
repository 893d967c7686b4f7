//! Heartbeats, with which a leader checks that a peer still follows it.
//!
//! All heartbeats to a peer share one long-lived stream. openraft requests a new stream for each heartbeat, and opening
//! those streams would be most of an idle cluster's work.

use std::sync::Arc;

use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::raft::append_tracker::AppendTracker;
use crate::raft::network::{APPEND_TIMEOUT, PeerLink, RaftResult, unreachable_error};
use crate::raft::peer_stats::PeerStats;
use crate::types::{TypeConfig, histogram};

/// A heartbeat stream to one peer. A caller takes ownership of it to send a heartbeat, and puts it back after the
/// response. If the heartbeat fails or is canceled, the stream is dropped, so a later heartbeat never receives this
/// one's response.
pub(crate) struct HeartbeatStream {
    requests: mpsc::Sender<AppendEntriesRequest<TypeConfig>>,
    responses: tonic::Streaming<leasehold_proto::peer::AppendResponse>,
    tracker: AppendTracker,
    /// When the last heartbeat was sent.
    sent_at: Instant,
    stats: Arc<PeerStats>,
}

impl HeartbeatStream {
    /// Opens the stream with the first heartbeat already queued, so that opening and the first response take a single
    /// round trip.
    pub(crate) async fn open(link: &PeerLink, first: AppendEntriesRequest<TypeConfig>) -> RaftResult<Self> {
        let sent_at = histogram::now();
        let (requests, receiver) = mpsc::channel(1);
        requests.try_send(first).expect("the channel has room");
        let tracker = AppendTracker::new(ReceiverStream::new(receiver), link.stats(), APPEND_TIMEOUT);
        let responses = link.open_append_stream(tracker.requests(Arc::clone(&link.network))).await?;
        Ok(Self { requests, responses, tracker, sent_at, stats: link.stats() })
    }

    pub(crate) async fn send(&mut self, heartbeat: AppendEntriesRequest<TypeConfig>) -> RaftResult<()> {
        self.sent_at = histogram::now();
        self.requests.send(heartbeat).await.map_err(|_| stream_closed_error())
    }

    /// Waits for the response to the last heartbeat.
    pub(crate) async fn next_response(&mut self) -> RaftResult<AppendResult<TypeConfig>> {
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
