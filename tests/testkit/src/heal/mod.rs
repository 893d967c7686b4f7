//! Measures how long a cluster that holds many locks takes to regain fault tolerance after a node loses its data.
//! Supports Leasehold and etcd, each with its documented recovery procedure.

mod load;

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;
use tokio::task::JoinSet;

use crate::chaos::locker::Locker;
use crate::clock::Moment;
use crate::failover::TargetCluster;
use load::{CallStats, HealLoad};

/// Number of locks acquired per preload request. This is Leasehold's limit; etcd allows more.
const LOCKS_PER_REQUEST: usize = 64;
const PRELOAD_CONCURRENCY: usize = 16;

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
pub async fn measure_heal_time<L: Locker>(
    cluster: &mut TargetCluster,
    lock_count: usize,
    clients: usize,
) -> Result<HealReport> {
    let preload_started = Moment::now();
    preload_locks::<L>(cluster, lock_count).await?;
    let preload_time = preload_started.elapsed();
    let leader = cluster.wait_for_leader().await?;
    let load = HealLoad::start::<L>(cluster, clients).await?;
    load.wait_until_all_active().await?;
    load.reset_stats();
    let victim = cluster.ids().find(|id| *id != leader).context("there are followers")?;
    cluster.kill(victim)?;
    cluster.wipe(victim)?;
    let started = Moment::now();
    cluster.rejoin(victim).await?;
    let heal_time = started.elapsed();
    Ok(HealReport { lock_count, preload_time, heal_time, stats: load.finish().await })
}

/// Acquires locks that stay held for the whole measurement.
async fn preload_locks<L: Locker>(cluster: &TargetCluster, locks: usize) -> Result<()> {
    let mut tasks = JoinSet::new();
    for worker in 0..PRELOAD_CONCURRENCY {
        let mut locker = cluster.connect_locker::<L>(worker).await?;
        tasks.spawn(async move {
            for first in (worker * LOCKS_PER_REQUEST..locks).step_by(PRELOAD_CONCURRENCY * LOCKS_PER_REQUEST) {
                let names = first..locks.min(first + LOCKS_PER_REQUEST);
                locker.preload(names.map(|number| format!("kept-{number}")).collect()).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(result) = tasks.join_next().await {
        result??;
    }
    Ok(())
}
