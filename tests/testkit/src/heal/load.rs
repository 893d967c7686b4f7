//! Clients that acquire, renew and release uncontended locks, and measure the latency of each call.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::chaos::locker::Locker;
use crate::clock::Moment;
use crate::cluster::{CLUSTER_TIMEOUT, eventually};
use crate::failover::TargetCluster;

/// Delay between a client's cycles, which leaves CPU time for the nodes.
const THINK_TIME: Duration = Duration::from_millis(5);
/// Lease TTL. Longer than any expected outage.
const TTL: Duration = Duration::from_secs(30);
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CallStats {
    pub(super) calls: u64,
    /// Number of calls that failed even after the client's retries.
    pub(super) failed_calls: u64,
    pub(super) latency_max: Duration,
}

/// The running clients.
pub(super) struct HealLoad {
    stats: Vec<Arc<Mutex<CallStats>>>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl HealLoad {
    pub(super) async fn start<L: Locker>(cluster: &TargetCluster, clients: usize) -> Result<Self> {
        let mut load = Self { stats: Vec::new(), stop: Arc::default(), tasks: JoinSet::new() };
        for number in 0..clients {
            let stats = Arc::<Mutex<CallStats>>::default();
            let locker = cluster.connect_locker::<L>(number).await?;
            load.tasks.spawn(run_client(locker, number, Arc::clone(&stats), Arc::clone(&load.stop)));
            load.stats.push(stats);
        }
        Ok(load)
    }

    /// Waits until every client has completed a call since the last [`HealLoad::reset_stats`].
    pub(super) async fn wait_until_all_active(&self) -> Result<()> {
        let all_active = || async { self.stats.iter().all(|stats| stats.lock().calls > 0).then_some(()) };
        eventually(CLUSTER_TIMEOUT, "all clients are served", all_active).await
    }

    /// Resets the statistics. Calls in flight are counted when they complete.
    pub(super) fn reset_stats(&self) {
        self.stats.iter().for_each(|stats| *stats.lock() = CallStats::default());
    }

    /// Stops the clients, waits for their calls to complete and returns the combined statistics.
    pub(super) async fn finish(mut self) -> CallStats {
        self.stop.store(true, Ordering::Relaxed);
        while self.tasks.join_next().await.is_some() {}
        self.stats.iter().fold(CallStats::default(), |all, stats| {
            let stats = stats.lock();
            CallStats {
                calls: all.calls + stats.calls,
                failed_calls: all.failed_calls + stats.failed_calls,
                latency_max: all.latency_max.max(stats.latency_max),
            }
        })
    }
}

async fn run_client<L: Locker>(mut locker: L, number: usize, stats: Arc<Mutex<CallStats>>, stop: Arc<AtomicBool>) {
    let mut cycle = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        // Use a new name each time, so that a lock whose release failed cannot block the client.
        cycle += 1;
        let name = format!("worked-{number}-{cycle}");
        if let Some(hold) = measure_call(&stats, locker.lock(&name, TTL, ACQUIRE_TIMEOUT, true)).await {
            let alive = async { Ok(locker.renew(&hold).await?.then_some(())) };
            measure_call(&stats, alive).await;
            measure_call(&stats, async { Ok(Some(locker.unlock(hold).await?)) }).await;
        }
        tokio::time::sleep(THINK_TIME).await;
    }
}

/// Records a call's latency and whether it failed. `Ok(None)` counts as a failure, because no call in this workload
/// should be denied.
async fn measure_call<T>(stats: &Mutex<CallStats>, call: impl Future<Output = Result<Option<T>>>) -> Option<T> {
    let started = Moment::now();
    let result = call.await;
    let latency = started.elapsed();
    let mut stats = stats.lock();
    stats.calls += 1;
    stats.failed_calls += u64::from(!matches!(result, Ok(Some(_))));
    stats.latency_max = stats.latency_max.max(latency);
    result.ok().flatten()
}
