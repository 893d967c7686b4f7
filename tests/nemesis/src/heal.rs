//! Measures how long a cluster that holds many locks takes to regain fault tolerance after a node loses its data.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{Acquisition, Wait};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{Cluster, eventually};
use serde_json::json;
use tokio::task::JoinSet;

use crate::load::{CallStats, Load, LoadProfile, connect};

/// The most locks that one request can acquire.
const LOCKS_PER_REQUEST: usize = 64;
const PRELOAD_CONCURRENCY: usize = 16;
/// Preloaded locks are never renewed.
const PRELOAD_TTL: Duration = Duration::from_secs(3600);
const HEAL_TIMEOUT: Duration = Duration::from_secs(100);
const LOAD_PROFILE: LoadProfile =
    LoadProfile { ttl: Duration::from_secs(30), call_timeout: Duration::from_secs(10), renews: true };

#[derive(Debug)]
pub struct HealReport {
    lock_count: usize,
    preload_time: Duration,
    heal_time: Duration,
    stats: CallStats,
}

impl HealReport {
    #[must_use]
    pub fn to_text(&self) -> String {
        let Self { lock_count, preload_time: _, heal_time, stats: CallStats { calls, failed_calls, latency_max } } =
            self;
        format!(
            "{lock_count} locks held: a loss is tolerated again {heal_time:.1?} after the emptied node was started; {failed_calls} of {calls} calls \
             failed, the longest took {latency_max:.1?}"
        )
    }

    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        let ms = |duration: Duration| duration.as_secs_f64() * 1e3;
        json!({
            "locks": self.lock_count, "filled_ms": ms(self.preload_time), "healed_ms": ms(self.heal_time),
            "calls": self.stats.calls, "failed_calls": self.stats.failed_calls, "longest_call_ms": ms(self.stats.latency_max),
        })
    }
}

/// Acquires `lock_count` locks, then kills, wipes and restarts a follower while `clients` clients generate load.
pub async fn measure_heal_time(cluster: &mut Cluster, lock_count: usize, clients: usize) -> Result<HealReport> {
    let preload_started = Moment::now();
    preload_locks(cluster, lock_count).await?;
    let preload_time = preload_started.elapsed();
    let leader = cluster.wait_until_caught_up().await?;
    let load = Load::start(cluster, clients, LOAD_PROFILE).await?;
    load.wait_until_all_served("all clients are served").await?;
    load.reset_stats();
    let victim = cluster.ids().into_iter().find(|id| *id != leader).context("the cluster has no follower")?;
    let node = cluster.node_mut(victim);
    node.kill()?;
    node.wipe()?;
    let started = Moment::now();
    node.start()?;
    let healed = || async {
        // Trust only the leader: a node that has just started may report a stale membership.
        let leader = cluster.status(leader).await?.leader?;
        let status = cluster.status(leader).await.filter(|status| status.leader == Some(leader))?;
        status.failures_tolerated.filter(|failures| *failures > 0)
    };
    eventually(HEAL_TIMEOUT, "the cluster tolerates a failure again", healed)
        .await
        .with_context(|| cluster.log_tails())?;
    let heal_time = started.elapsed();
    Ok(HealReport { lock_count, preload_time, heal_time, stats: load.finish().await })
}

/// Acquires locks that stay held for the whole measurement.
async fn preload_locks(cluster: &Cluster, locks: usize) -> Result<()> {
    let mut tasks = JoinSet::new();
    for worker in 0..PRELOAD_CONCURRENCY {
        let client = connect(cluster, worker).await?;
        tasks.spawn(async move {
            for first in (worker * LOCKS_PER_REQUEST..locks).step_by(PRELOAD_CONCURRENCY * LOCKS_PER_REQUEST) {
                let names = first..locks.min(first + LOCKS_PER_REQUEST);
                let request = client.raw(names.map(|number| format!("kept-{number}"))).ttl(PRELOAD_TTL);
                let outcome = request.run(Wait::Try).await?;
                ensure!(matches!(outcome, Acquisition::Acquired(_)), "free locks were not granted: {outcome:?}");
            }
            anyhow::Ok(())
        });
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    Ok(())
}
