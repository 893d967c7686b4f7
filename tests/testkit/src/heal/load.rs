//! Clients that take, renew and release locks of their own, and how long each of these calls takes.

use std::future::Future;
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

/// Between two cycles of one client: a load that leaves the machine time for its nodes.
const THINK_TIME: Duration = Duration::from_millis(5);
/// Longer than any outage that is expected.
const TTL: Duration = Duration::from_secs(30);
/// How long a client tries to get a lock that nobody else wants.
const ACQUIRE_TIMEOUT: Duration = Duration::from_secs(10);

/// What became of the calls.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct CallStats {
    pub(super) calls: u64,
    /// The client gave them up, after it had tried for a while.
    pub(super) failed: u64,
    pub(super) latency_max: Duration,
}

/// Clients at work.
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
            let worker = HealWorker { locker: cluster.connect_locker::<L>(number).await?, stats: Arc::clone(&stats) };
            load.tasks.spawn(worker.run(number, Arc::clone(&load.stop)));
            load.stats.push(stats);
        }
        Ok(load)
    }

    /// Returns once every client has ended a call since the last [`Load::forget`].
    pub(super) async fn wait_until_all_active(&self) -> Result<()> {
        let all_active = || async { self.stats.iter().all(|stats| stats.lock().calls > 0).then_some(()) };
        eventually(CLUSTER_TIMEOUT, "all clients are served", all_active).await
    }

    /// Counts anew. Calls that are under way count when they end.
    pub(super) fn reset_stats(&self) {
        self.stats.iter().for_each(|stats| *stats.lock() = CallStats::default());
    }

    /// Waits for the ends of all calls.
    pub(super) async fn finish(mut self) -> CallStats {
        self.stop.store(true, Ordering::Relaxed);
        while self.tasks.join_next().await.is_some() {}
        self.stats.iter().fold(CallStats::default(), |all, stats| {
            let stats = stats.lock();
            CallStats {
                calls: all.calls + stats.calls,
                failed: all.failed + stats.failed,
                latency_max: all.latency_max.max(stats.latency_max),
            }
        })
    }
}

struct HealWorker<L> {
    locker: L,
    stats: Arc<Mutex<CallStats>>,
}

impl<L: Locker> HealWorker<L> {
    async fn run(mut self, number: usize, stop: Arc<AtomicBool>) {
        let mut cycle = 0_u64;
        while !stop.load(Ordering::Relaxed) {
            // A new name each time: a lock whose release failed is not in the way.
            cycle += 1;
            let name = format!("worked-{number}-{cycle}");
            let stats = Arc::clone(&self.stats);
            if let Some(hold) = measure_call(&stats, self.locker.lock(&name, TTL, ACQUIRE_TIMEOUT, true)).await {
                let alive = async { Ok(self.locker.renew(&hold).await?.then_some(())) };
                measure_call(&stats, alive).await;
                measure_call(&stats, async { Ok(Some(self.locker.unlock(hold).await?)) }).await;
            }
            tokio::time::sleep(THINK_TIME).await;
        }
    }
}

/// Notes how long a call takes, and whether it fails. None is a refusal, which nothing here deserves.
async fn measure_call<T>(stats: &Mutex<CallStats>, call: impl Future<Output = Result<Option<T>>>) -> Option<T> {
    let started = Moment::now();
    let result = call.await;
    let latency = started.elapsed();
    let mut stats = stats.lock();
    stats.calls += 1;
    stats.failed += u64::from(!matches!(result, Ok(Some(_))));
    stats.latency_max = stats.latency_max.max(latency);
    result.ok().flatten()
}
