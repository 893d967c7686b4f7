//! Background load that runs while an operator restarts nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions, Guard};
use leasehold_platform::net::Dialer;
use leasehold_testkit::clock::Moment;
use tokio::task::JoinSet;

const CLIENT_COUNT: usize = 8;
/// Number of locks that each client holds and renews.
const HELD_LOCKS_PER_CLIENT: usize = 16;
/// Number of tasks per client that acquire and release locks.
const WORKERS_PER_CLIENT: usize = 2;
const TTL: Duration = Duration::from_secs(10);
/// Pause between cycles, which leaves enough CPU time for the nodes.
const CYCLE_PAUSE: Duration = Duration::from_millis(5);

#[derive(Default)]
struct CallStats {
    calls: u64,
    max_latency: Duration,
}

pub(crate) struct BackgroundLoad {
    guards: Vec<Guard>,
    workers: JoinSet<Result<CallStats>>,
    stop: Arc<AtomicBool>,
}

impl BackgroundLoad {
    /// Starts clients that connect through `dialer`.
    pub(crate) async fn start(endpoints: &[String], dialer: &Dialer) -> Result<Self> {
        let mut load = Self { guards: Vec::new(), workers: JoinSet::new(), stop: Arc::default() };
        for number in 0..CLIENT_COUNT {
            // Clients prefer their first endpoint, so rotate the list to spread them across nodes.
            let mut endpoints = endpoints.to_vec();
            let first = number % endpoints.len().max(1);
            endpoints.rotate_left(first);
            let options = ClientOptions { dialer: dialer.clone(), ..ClientOptions::new(endpoints) };
            let client = Client::connect(options).await?;
            for held in 0..HELD_LOCKS_PER_CLIENT {
                let lock = client.lock(format!("renewed-{number}-{held}")).own_lease().ttl(TTL);
                load.guards.push(lock.acquire().await?);
            }
            for worker in 0..WORKERS_PER_CLIENT {
                let name = format!("worked-{number}-{worker}");
                load.workers.spawn(run_worker(client.clone(), name, Arc::clone(&load.stop)));
            }
        }
        Ok(load)
    }

    /// Stops the load. Returns an error if any call failed or any lock was lost.
    pub(crate) async fn finish(mut self, phase: &str) -> Result<()> {
        self.stop.store(true, Ordering::Relaxed);
        let mut total = CallStats::default();
        while let Some(stats) = self.workers.join_next().await {
            let stats = stats?.with_context(|| format!("a call failed during {phase}"))?;
            total =
                CallStats { calls: total.calls + stats.calls, max_latency: total.max_latency.max(stats.max_latency) };
        }
        let held = self.guards.len();
        for guard in self.guards {
            let (name, loss) = (guard.name().to_owned(), guard.loss());
            ensure!(loss.is_none() && guard.release().await?.released, "{name} was lost during {phase}: {loss:?}");
        }
        let CallStats { calls, max_latency } = total;
        eprintln!("{phase}: {held} locks stayed held, {calls} calls succeeded, the longest took {max_latency:.1?}");
        Ok(())
    }
}

/// Repeatedly acquires and releases a lock until stopped.
async fn run_worker(client: Client, name: String, stop: Arc<AtomicBool>) -> Result<CallStats> {
    let mut stats = CallStats::default();
    while !stop.load(Ordering::Relaxed) {
        let started_at = Moment::now();
        let guard = client.lock(&name).own_lease().ttl(TTL).acquire().await?;
        let acquired_at = Moment::now();
        ensure!(guard.release().await?.released, "{name} was lost early");
        stats.calls += 2;
        stats.max_latency = stats.max_latency.max(acquired_at.duration_since(started_at)).max(acquired_at.elapsed());
        tokio::time::sleep(CYCLE_PAUSE).await;
    }
    Ok(stats)
}
