//! Tracks the requests and responses of one append stream, so that a stream that stalls or ends early is reported as an
//! error.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, stream};
use leasehold_failpoints::failpoint;
use leasehold_proto::peer as pb;
use openraft::raft::{AppendEntriesRequest, AppendError};
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};
use tonic::{Status, Streaming};

use crate::raft::compat::lost_vote::disown_lost_vote;
use crate::raft::network::{APPEND_TIMEOUT, AppendRpcResult, Network, network_error, unreachable_error};
use crate::raft::peer_stats::PeerStats;
use crate::transport::convert;
use crate::types::{LeaderId, TypeConfig};

/// How long a peer that still responds to heartbeats may take to store entries. This allows for disk stalls.
pub(crate) const PERSIST_TIMEOUT: Duration = Duration::from_secs(10);

/// The sender's state for one append stream. Dropping it ends the request stream.
pub(crate) struct AppendTracker {
    progress: Arc<StreamProgress>,
    peer_stats: Arc<PeerStats>,
    /// How long a response may take while the peer still responds to heartbeats.
    response_timeout: Duration,
    /// The source of the requests. The HTTP/2 connection does not own it, because it stops polling if the peer stops
    /// reading. The source may hold openraft's log reader at that time, and purges wait for that reader.
    input: Arc<Mutex<BoxStream<'static, AppendEntriesRequest<TypeConfig>>>>,
    /// Wakes the HTTP/2 connection once `input` is gone.
    cancel: CancellationToken,
    _cancel_guard: DropGuard,
}

#[derive(Default)]
struct StreamProgress {
    /// The number of requests that are awaiting a response.
    pending_requests: AtomicUsize,
    all_sent: AtomicBool,
    /// The leader that sends the requests.
    leader: OnceLock<LeaderId>,
}

impl AppendTracker {
    pub(crate) fn new(
        input: impl Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + 'static,
        peer_stats: Arc<PeerStats>,
        response_timeout: Duration,
    ) -> Self {
        let (input, cancel) = (Arc::new(Mutex::new(input.boxed())), CancellationToken::new());
        let guard = cancel.clone().drop_guard();
        Self { progress: Arc::default(), peer_stats, response_timeout, input, cancel, _cancel_guard: guard }
    }

    /// Converts openraft's requests to their wire format, and counts them as they are sent. Each request also carries
    /// the leader's status from `network`.
    pub(crate) fn requests(&self, network: Arc<Network>) -> impl Stream<Item = pb::AppendRequest> + Send + use<> {
        let input = Arc::downgrade(&self.input);
        let input = stream::poll_fn(move |cx| {
            input.upgrade().map_or(Poll::Ready(None), |input| input.lock().poll_next_unpin(cx))
        });
        let (sent, end) = (Arc::clone(&self.progress), Arc::clone(&self.progress));
        let requests = input.map(move |request| {
            failpoint!("peer_append::send::before", pass);
            sent.pending_requests.fetch_add(1, Ordering::AcqRel);
            sent.leader.get_or_init(|| request.vote.leader_id);
            let voter_without_memory = network.memory_status.out_of_memory_voter();
            let stuck = network.stance.get().stuck_reason(request.vote.leader_id);
            let mut append = pb::AppendRequest { voter_without_memory, ..convert::append_to_pb(request) };
            if let Some(reason) = stuck {
                reason.add_to(&mut append);
            }
            append
        });
        let end = stream::poll_fn(move |_| {
            end.all_sent.store(true, Ordering::Release);
            Poll::Ready(None)
        });
        requests.chain(end).take_until(self.cancel.clone().cancelled_owned())
    }

    /// Returns the leader id under which this node sends the requests, or `None` before the first request.
    pub(crate) fn leader(&self) -> Option<LeaderId> {
        self.progress.leader.get().copied()
    }

    /// Returns the next response, or `None` at the end of the stream.
    ///
    /// Returns an error if an outstanding response times out, or if the stream ends before all requests were sent and
    /// acknowledged, as happens when the peer stops. openraft then backs off before it opens another stream.
    pub(crate) async fn next_response(&self, responses: &mut Streaming<pb::AppendResponse>) -> Option<AppendRpcResult> {
        let mut next = pin!(responses.message());
        let mut waited = Duration::ZERO;
        let result = loop {
            let had_outstanding = self.progress.pending_requests.load(Ordering::Acquire) > 0;
            match tokio::time::timeout(APPEND_TIMEOUT, &mut next).await {
                Ok(result) => break result,
                Err(_) if had_outstanding => waited += APPEND_TIMEOUT,
                Err(_) => {}
            }
            if waited >= self.response_timeout
                || !waited.is_zero() && !self.peer_stats.has_responded_within(APPEND_TIMEOUT)
            {
                return Some(Err(network_error("append request timed out")));
            }
        };
        match result {
            Ok(Some(mut response)) => {
                if let Some(report) = response.progress.take() {
                    self.peer_stats.record_report(report);
                }
                self.progress.pending_requests.fetch_sub(1, Ordering::AcqRel);
                self.peer_stats.set_out_of_memory(response.without_memory);
                self.peer_stats.set_without_subscribers(response.without_subscribers);
                failpoint!("peer_append::answer::after", pass);
                let mut result = convert::append_result_from_pb(response).map_err(network_error);
                if let Ok(Err(AppendError::HigherVote(vote))) = &mut result
                    && let Some(leader) = self.leader()
                {
                    *vote = disown_lost_vote(*vote, leader);
                }
                Some(result)
            }
            Ok(None) if self.is_complete() => None,
            Ok(None) => Some(Err(unreachable_error(&Status::unavailable("the peer closed an append stream")))),
            Err(status) => Some(Err(unreachable_error(&status))),
        }
    }

    fn is_complete(&self) -> bool {
        self.progress.all_sent.load(Ordering::Acquire) && self.progress.pending_requests.load(Ordering::Acquire) == 0
    }
}
