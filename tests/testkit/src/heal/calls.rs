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
use crate::cluster::{PATIENCE, eventually};
use crate::failover::Cluster;

/// Between two cycles of one client: a load that leaves the machine time for its nodes.
const PAUSE: Duration = Duration::from_millis(5);
/// Longer than any outage that is expected.
const TTL: Duration = Duration::from_secs(30);
/// How long a client tries to get a lock that nobody else wants.
const LOCKED_MAX: Duration = Duration::from_secs(10);

/// What became of the calls.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Seen {
    pub(super) calls: u64,
    /// The client gave them up, after it had tried for a while.
    pub(super) failed: u64,
    pub(super) longest: Duration,
}

/// Clients at work.
pub(super) struct Load {
    seen: Vec<Arc<Mutex<Seen>>>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Load {
    pub(super) async fn start<L: Locker>(cluster: &Cluster, clients: usize) -> Result<Self> {
        let mut load = Self { seen: Vec::new(), stop: Arc::default(), tasks: JoinSet::new() };
        for number in 0..clients {
            let seen = Arc::<Mutex<Seen>>::default();
            let worker = Worker { locker: cluster.locker::<L>(number).await?, seen: Arc::clone(&seen) };
            load.tasks.spawn(worker.work(number, Arc::clone(&load.stop)));
            load.seen.push(seen);
        }
        Ok(load)
    }

    /// Returns once every client has ended a call since the last [`Load::forget`].
    pub(super) async fn all_have_worked(&self) -> Result<()> {
        let worked = || async { self.seen.iter().all(|seen| seen.lock().calls > 0).then_some(()) };
        eventually(PATIENCE, "all clients are served", worked).await
    }

    /// Counts anew. Calls that are under way count when they end.
    pub(super) fn forget(&self) {
        self.seen.iter().for_each(|seen| *seen.lock() = Seen::default());
    }

    /// Waits for the ends of all calls.
    pub(super) async fn finish(mut self) -> Seen {
        self.stop.store(true, Ordering::Relaxed);
        while self.tasks.join_next().await.is_some() {}
        self.seen.iter().fold(Seen::default(), |all, seen| {
            let seen = seen.lock();
            Seen {
                calls: all.calls + seen.calls,
                failed: all.failed + seen.failed,
                longest: all.longest.max(seen.longest),
            }
        })
    }
}

struct Worker<L> {
    locker: L,
    seen: Arc<Mutex<Seen>>,
}

impl<L: Locker> Worker<L> {
    async fn work(mut self, number: usize, stop: Arc<AtomicBool>) {
        let mut cycle = 0_u64;
        while !stop.load(Ordering::Relaxed) {
            // A new name each time: a lock whose release failed is not in the way.
            cycle += 1;
            let name = format!("worked-{number}-{cycle}");
            let seen = Arc::clone(&self.seen);
            if let Some(hold) = timed(&seen, self.locker.lock(&name, TTL, LOCKED_MAX, true)).await {
                let alive = async { Ok(self.locker.renew(&hold).await?.then_some(())) };
                timed(&seen, alive).await;
                timed(&seen, async { Ok(Some(self.locker.unlock(hold).await?)) }).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Notes how long a call takes, and whether it fails. None is a refusal, which nothing here deserves.
async fn timed<T>(seen: &Mutex<Seen>, call: impl Future<Output = Result<Option<T>>>) -> Option<T> {
    let asked = Moment::now();
    let answer = call.await;
    let took = asked.elapsed();
    let mut seen = seen.lock();
    seen.calls += 1;
    seen.failed += u64::from(!matches!(answer, Ok(Some(_))));
    seen.longest = seen.longest.max(took);
    answer.ok().flatten()
}
