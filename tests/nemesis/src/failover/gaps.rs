//! Kills, freezes or restarts leaders under a steady load, and measures the time without grants, both overall and per
//! client.

use std::time::Duration;

use anyhow::Result;
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::Cluster;
use leasehold_testkit::percentiles::Percentiles;
use serde_json::json;

use super::{FailoverStages, LOAD_PROFILE, current_term};
use crate::load::Load;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaderFault {
    /// SIGKILL. The host resets the leader's connections.
    Kill,
    /// SIGSTOP. The leader's connections stay open but silent, as if its machine had lost power. It is resumed once the
    /// other nodes are serving.
    Freeze,
    /// SIGTERM, followed by a restart as soon as the process exits.
    Restart,
}

#[derive(Debug)]
pub struct FailoverReport {
    /// For each failover, the longest period in which no client received a grant.
    pub service_gaps: Percentiles,
    /// For each failover and client, the longest period in which that client received no grant.
    pub client_gaps: Percentiles,
    stages: Vec<(FailoverStages, Duration)>,
    election_count: u64,
    rounds: u64,
    failed_calls: u64,
}

impl FailoverReport {
    #[must_use]
    pub fn to_text(&self) -> String {
        let line = |label: &str, percentiles: &Percentiles| {
            let [p50, p90, p99, max] = [50, 90, 99, 100].map(|percent| percentiles.percentile_ms(percent));
            let count = percentiles.count();
            format!(
                "  {label:34} p50 {p50:>7.1} ms   p90 {p90:>7.1} ms   p99 {p99:>7.1} ms   longest {max:>7.1} ms   of {count}\n"
            )
        };
        let mut text = line("gap in service", &self.service_gaps) + &line("gap of a client", &self.client_gaps);
        if !self.stages.is_empty() {
            let [campaign, election, grant] = FailoverStages::percentiles(&self.stages);
            text += &line("  until a follower campaigns", &campaign);
            text += &line("  until it leads", &election);
            text += &line("  until the next grant", &grant);
        }
        let Self { election_count, rounds, failed_calls, .. } = self;
        text + &format!("  {election_count} elections after {rounds} faults; {failed_calls} calls failed\n")
    }

    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        json!({
            "service": self.service_gaps.to_json(), "client": self.client_gaps.to_json(), "stages": FailoverStages::to_json(&self.stages),
            "elections": self.election_count, "ends": self.rounds, "failed_attempts": self.failed_calls,
        })
    }
}

/// Injects `fault` into the leader `rounds` times while `clients` clients generate load.
pub async fn measure_failovers(
    cluster: &mut Cluster,
    fault: LeaderFault,
    rounds: u64,
    clients: usize,
) -> Result<FailoverReport> {
    let load = Load::start(cluster, clients, LOAD_PROFILE).await?;
    let first_term = current_term(cluster).await?;
    let (mut service, mut client, mut stages) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..rounds {
        let leader = cluster.wait_until_caught_up().await?;
        load.wait_until_all_served("all clients are served").await?;
        load.take_grant_times();
        let (at, node) = (Moment::now(), cluster.node_mut(leader));
        match fault {
            LeaderFault::Kill => node.kill()?,
            LeaderFault::Freeze => node.pause()?,
            LeaderFault::Restart => node.terminate().and_then(|()| node.start())?,
        }
        // Wait twice, because the first grant may be the response to a request that was in flight when the leader
        // failed.
        for _ in 0..2 {
            load.wait_until_all_served("all clients are served again").await?;
        }
        let grants = load.take_grant_times();
        match fault {
            LeaderFault::Kill => node.start()?,
            LeaderFault::Freeze => node.resume(),
            LeaderFault::Restart => {}
        }
        let mut all: Vec<Moment> = grants.iter().flatten().copied().collect();
        all.sort_unstable();
        let (gap, next) = longest_gap(&all);
        service.push(gap);
        client.extend(grants.iter().map(|grants| longest_gap(grants).0));
        let survivors = cluster.ids().into_iter().filter(|id| *id != leader);
        let logs: Vec<_> = survivors.map(|id| (id, cluster.node(id).log_text())).collect();
        stages.extend(FailoverStages::from_logs(&logs, at).map(|stages| (stages, next.duration_since(at))));
    }
    let election_count = current_term(cluster).await? - first_term;
    let failed_calls = load.finish().await.failed_calls;
    let service_gaps = Percentiles::new(service);
    Ok(FailoverReport {
        service_gaps,
        client_gaps: Percentiles::new(client),
        stages,
        election_count,
        rounds,
        failed_calls,
    })
}

/// Returns the longest gap between consecutive moments, and the moment at which it ended.
fn longest_gap(moments: &[Moment]) -> (Duration, Moment) {
    let pairs = moments.windows(2).map(|pair| (pair[1].duration_since(pair[0]), pair[1]));
    pairs.max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn longest_gap_returns_duration_and_end_time() {
        let at = |ms: u64| Moment(ms * 1_000_000);
        let moments = [at(1), at(2), at(700), at(705)];
        assert_eq!(longest_gap(&moments), (Duration::from_millis(698), at(700)));
        assert_eq!(longest_gap(&[]), (Duration::ZERO, Moment(0)));
    }
}
