//! Makes one call, and records it in its round.

use std::time::Duration;

use leasehold_testkit::clock::Moment;
use tokio::time::{sleep, timeout};

use super::MutexClients;
use super::call::{CallEnd, Method, MutexCall, Protocol, Reply, Target};
use super::connection::Connector;

/// How long to wait for a response beyond the wait. This is enough for a commit across distant sites.
pub(super) const RESPONSE_TIMEOUT_MS: u64 = 1_200;

/// A call with all its random choices made, so that it can run beside the worker that planned it.
pub(super) struct PlannedCall {
    pub(super) round: usize,
    pub(super) method: Method,
    pub(super) target: Target,
    pub(super) node: u64,
    pub(super) delay_ms: u64,
    /// When the client cancels the call.
    pub(super) timeout_ms: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Caller<'a> {
    pub(super) clients: &'a MutexClients,
    pub(super) connector: &'a Connector,
    pub(super) protocol: Protocol,
}

impl Caller<'_> {
    /// Returns `None` if the node is unreachable.
    pub(super) async fn call(self, planned: PlannedCall) -> Option<CallEnd> {
        let PlannedCall { round, method, target, node, delay_ms, timeout_ms } = planned;
        let MutexClients { monitor, rounds, clock_ppm, .. } = self.clients;
        if delay_ms > 0 {
            sleep(Duration::from_millis(delay_ms)).await;
        }
        let connection = Box::pin(self.connector.connect(self.protocol, node)).await?;
        let (sent_at, sent_index) = (Moment::now(), monitor.highest_applied_index());
        // The call is recorded first, because the run may end before it does.
        let (request, position) = {
            let round = &mut rounds.lock()[round];
            let has_handle = !target.handle.is_empty();
            round.calls.push(MutexCall { method, has_handle, sent_at, sent_index, end: None });
            (round.request.clone(), round.calls.len() - 1)
        };
        let reply = timeout(Duration::from_millis(timeout_ms), connection.call(method, &request, target)).await;
        let reply = reply.unwrap_or(Reply::Cancelled);
        let name = self.protocol.name();
        monitor.log(format_args!("{name}: {method:?} of {request:?} sent to node {node} at {sent_at}: {reply:?}"));
        let may_be_dead = match reply {
            Reply::Undecided(_) => true,
            Reply::Cancelled => timeout_ms >= RESPONSE_TIMEOUT_MS,
            _ => false,
        };
        if may_be_dead && self.protocol == Protocol::Grpc {
            self.connector.evict(node);
        }
        let valid_for_ms = if let Reply::Ok(success) = &reply { success.valid_for_ms } else { 0 };
        // One millisecond on the slowest clock lasts a nanosecond longer for each part per million.
        let valid_until = Moment(sent_at.0 + u64::from(valid_for_ms) * (1_000_000 + u64::from(*clock_ppm)));
        let end = CallEnd { reply, at: Moment::now(), index: monitor.highest_applied_index(), valid_until };
        rounds.lock()[round].calls[position].end = Some(end.clone());
        Some(end)
    }
}
