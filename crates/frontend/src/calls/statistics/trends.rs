//! The cluster's call rate, latency, waiters and elections over the last hour.

use leasehold_consensus::Node;
use leasehold_consensus::clock::Clock;
use leasehold_consensus::debug::election_count;
use leasehold_proto::v1;

use super::Statistics;
use crate::activity::trends::{self, Reading, TrendsReport};
use crate::activity::{STEP_MS, latency};
use crate::auth::ClientContext;
use crate::calls::context::CallTiming;
use crate::error::CallResult;

/// The peer query whose response is a `TrendsReport`.
pub(super) const QUERY: &[u8] = b"trends";

impl Statistics {
    pub(super) fn current_reading(&self) -> Reading {
        let calls = self.activity.lock().call_count();
        take_reading(self.context.node(), calls)
    }

    pub(super) fn local_trends(&self) -> TrendsReport {
        let now = self.current_reading();
        self.trends.lock().report(&now)
    }

    pub(crate) async fn trends(
        &self,
        _: v1::TrendsRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::TrendsResponse> {
        self.context.authenticate_without_leader(&client, time).await?;
        let local = self.local_trends();
        let (mut reports, missing_nodes) = self.context.collect_reports(QUERY).await;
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
