//! A steady load of clients that acquire and release uncontended locks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::Result;
use parking_lot::Mutex;
use tokio::task::JoinSet;

use super::TargetCluster;
use crate::chaos::locker::Locker;
use crate::clock::Moment;
use crate::cluster::{CLUSTER_TIMEOUT, eventually};

/// Delay between a client's cycles, which leaves CPU time for the nodes.
const THINK_TIME: Duration = Duration::from_millis(5);
/// Lease TTL. Longer than any measured gap between grants.
const TTL: Duration = Duration::from_secs(10);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(1);

/// The times at which one client received grants.
type GrantTimes = Arc<Mutex<Vec<Moment>>>;

/// The running clients.
#[derive(Default)]
pub(super) struct FailoverLoad {
    client_grant_times: Vec<GrantTimes>,
    failed_calls: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl FailoverLoad {
    pub(super) async fn start<L: Locker>(cluster: &TargetCluster, clients: usize) -> Result<Self> {
        let mut load = Self::default();
        for number in 0..clients {
            let grants = GrantTimes::default();
            let locker = cluster.connect_locker::<L>(number).await?;
            load.tasks.spawn(run_client(locker, number, grants.clone(), load.failed_calls.clone(), load.stop.clone()));
            load.client_grant_times.push(grants);
        }
        Ok(load)
    }

    /// Waits until every client has received a new grant. `condition` describes the wait in the timeout error.
    pub(super) async fn wait_until_all_served(&self, condition: &str) -> Result<()> {
        let started = Moment::now();
        let is_served = |grants: &GrantTimes| grants.lock().last().is_some_and(|last| *last > started);
        eventually(CLUSTER_TIMEOUT, condition, || async { self.client_grant_times.iter().all(is_served).then_some(()) })
            .await
    }

    /// Drains the recorded grant times and returns one list per client. Each client's latest time is retained for the
    /// next call.
    pub(super) fn take_grant_times(&self) -> Vec<Vec<Moment>> {
        let take = |grants: &GrantTimes| {
            let mut grants = grants.lock();
            let kept = grants.last().copied().into_iter().collect();
            std::mem::replace(&mut *grants, kept)
        };
        self.client_grant_times.iter().map(take).collect()
    }

    /// Returns the number of attempts that ended without a grant.
    pub(super) fn failed_calls(&self) -> u64 {
        self.failed_calls.load(Ordering::Relaxed)
    }

    pub(super) async fn finish(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        while self.tasks.join_next().await.is_some() {}
    }
}

async fn run_client<L: Locker>(
    mut locker: L,
    number: usize,
    grants: GrantTimes,
    failures: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
) {
    let mut cycle = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        // Use a new name each time, so that a lock orphaned by a failover cannot block the client.
        cycle += 1;
        match locker.lock(&format!("served-{number}-{cycle}"), TTL, ATTEMPT_TIMEOUT, true).await {
            Ok(Some(hold)) => {
                grants.lock().push(Moment::now());
                // If the release is lost, the lease expires on its own.
                let _released = tokio::time::timeout(ATTEMPT_TIMEOUT, locker.unlock(hold)).await;
            }
            Ok(None) | Err(_) => {
                failures.fetch_add(1, Ordering::Relaxed);
            }
        }
        tokio::time::sleep(THINK_TIME).await;
    }
}
