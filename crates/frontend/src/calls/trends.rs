//! The cluster's call rate, latency, waiters and elections over the last hour.

use std::sync::Arc;

use leasehold_consensus::clock::Clock;
use leasehold_consensus::debug::election_count;
use leasehold_consensus::{Node, runtime};
use leasehold_proto::v1;
use tokio_util::sync::CancellationToken;

use super::{CallHandler, CallTiming, peer_queries};
use crate::activity::trends::{self, Reading, TrendsReport};
use crate::activity::{STEP_MS, latency};
use crate::auth::ClientContext;
use crate::error::CallResult;

impl CallHandler {
    /// Ends each step of the trends and of `top` when it is due, until `stop` is canceled.
    pub(super) fn spawn_step_timer(self: &Arc<Self>, stop: CancellationToken) {
        let calls = Arc::downgrade(self);
        runtime::spawn(async move {
            while let Some(duration) = calls.upgrade().map(|calls| calls.trends.lock().step_duration())
                && stop.run_until_cancelled(tokio::time::sleep(duration)).await.is_some()
                && let Some(calls) = calls.upgrade()
            {
                let now = calls.current_reading();
                calls.activity.lock().end_step(now.monotonic);
                calls.trends.lock().end_step(now);
                calls.end_latency_step();
                calls.drop_untracked_failed_tries();
            }
        });
    }

    fn current_reading(&self) -> Reading {
        let calls = self.activity.lock().call_count();
        take_reading(&self.node, calls)
    }

    pub(super) fn local_trends(&self) -> TrendsReport {
        let now = self.current_reading();
        self.trends.lock().report(&now)
    }

    pub(super) async fn authenticate_without_leader(&self, client: &ClientContext, time: CallTiming) -> CallResult<()> {
        if client.check_authenticated(&self.node.state()).is_err() {
            // This node may not have applied the creation of the token yet.
            self.read_barrier(time).await?;
            client.check_authenticated(&self.node.state())?;
        }
        Ok(())
    }

    pub(crate) async fn trends(
        &self,
        _: v1::TrendsRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::TrendsResponse> {
        self.authenticate_without_leader(&client, time).await?;
        let local = self.local_trends();
        let (mut reports, missing_nodes) = self.collect_reports(peer_queries::TRENDS).await;
        reports.insert(0, local);
        Ok(v1::TrendsResponse { step_ms: STEP_MS, points: trends::merge(&reports), missing_nodes })
    }
}

pub(super) fn take_reading(node: &Node, calls: u64) -> Reading {
    let unix_ms = node.unix_ms();
    let state = node.state();
    Reading {
        monotonic: Clock::system().monotonic(),
        unix_ms,
        calls,
        latency_counts: latency::counts(),
        waiters: state.table_sizes().waits as u64,
        term: state.last_applied().map_or(0, |entry| election_count(entry.leader.term)),
    }
}
