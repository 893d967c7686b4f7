//! A steady load of clients that acquire and release uncontended locks.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use leasehold_client::{Acquisition, Client, ClientOptions, Renewed, Wait};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, eventually};
use parking_lot::Mutex;
use tokio::task::JoinSet;

/// Delay between a client's cycles, which leaves CPU time for the nodes.
const THINK_TIME: Duration = Duration::from_millis(5);

#[derive(Clone, Copy)]
pub(crate) struct LoadProfile {
    /// Must be longer than any expected outage.
    pub(crate) ttl: Duration,
    /// The time after which a client abandons an acquire or a release, and starts its next cycle.
    pub(crate) call_timeout: Duration,
    /// Whether each cycle also renews its lock.
    pub(crate) renews: bool,
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CallStats {
    pub(crate) calls: u64,
    /// Number of calls that failed even after the client's retries.
    pub(crate) failed_calls: u64,
    pub(crate) latency_max: Duration,
}

/// The times at which one client received grants.
type GrantTimes = Arc<Mutex<Vec<Moment>>>;

/// The running clients.
#[derive(Default)]
pub(crate) struct Load {
    client_grant_times: Vec<GrantTimes>,
    stats: Arc<Mutex<CallStats>>,
    stop: Arc<AtomicBool>,
    tasks: JoinSet<()>,
}

impl Load {
    pub(crate) async fn start(cluster: &Cluster, clients: usize, profile: LoadProfile) -> Result<Self> {
        let mut load = Self::default();
        for number in 0..clients {
            let grants = GrantTimes::default();
            let client = connect(cluster, number).await?;
            load.tasks.spawn(run_client(
                client,
                number,
                profile,
                grants.clone(),
                load.stats.clone(),
                load.stop.clone(),
            ));
            load.client_grant_times.push(grants);
        }
        Ok(load)
    }

    /// Waits until every client has received a new grant. `condition` describes the wait in the timeout error.
    pub(crate) async fn wait_until_all_served(&self, condition: &str) -> Result<()> {
        let started = Moment::now();
        let is_served = |grants: &GrantTimes| grants.lock().last().is_some_and(|last| *last > started);
        eventually(CLUSTER_TIMEOUT, condition, || async { self.client_grant_times.iter().all(is_served).then_some(()) })
            .await
    }

    /// Drains the recorded grant times and returns one list per client. Each client's latest time is retained for the
    /// next call.
    pub(crate) fn take_grant_times(&self) -> Vec<Vec<Moment>> {
        let take = |grants: &GrantTimes| {
            let mut grants = grants.lock();
            let kept = grants.last().copied().into_iter().collect();
            std::mem::replace(&mut *grants, kept)
        };
        self.client_grant_times.iter().map(take).collect()
    }

    /// Calls in flight are counted when they complete.
    pub(crate) fn reset_stats(&self) {
        *self.stats.lock() = CallStats::default();
    }

    pub(crate) async fn finish(mut self) -> CallStats {
        self.stop.store(true, Ordering::Relaxed);
        std::mem::take(&mut self.tasks).join_all().await;
        *self.stats.lock()
    }
}

pub(crate) async fn connect(cluster: &Cluster, number: usize) -> Result<Client> {
    let (owner, dialer) = (format!("worker-{number}"), cluster.dialer());
    Ok(Client::connect(ClientOptions { owner, dialer, ..ClientOptions::new(cluster.endpoints()) }).await?)
}

async fn run_client(
    client: Client,
    number: usize,
    profile: LoadProfile,
    grants: GrantTimes,
    stats: Arc<Mutex<CallStats>>,
    stop: Arc<AtomicBool>,
) {
    let mut cycle = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        // Use a new name each time, so that a lock whose release failed cannot block the client.
        cycle += 1;
        let lock = client.lock(format!("served-{number}-{cycle}")).own_lease().ttl(profile.ttl);
        let acquire = lock.acquire_raw(Wait::For(profile.call_timeout));
        let acquired = measure(&stats, acquire, |result| matches!(result, Ok(Acquisition::Acquired(_)))).await;
        if let Ok(Acquisition::Acquired(grant)) = acquired {
            grants.lock().push(Moment::now());
            if profile.renews {
                let renew = client.renew(&grant.lease, None);
                let _ = measure(&stats, renew, |result| matches!(result, Ok(Renewed::Alive { .. }))).await;
            }
            let release = tokio::time::timeout(profile.call_timeout, client.release(&grant.name, grant.token));
            let _ = measure(&stats, release, |result| matches!(result, Ok(Ok(_)))).await;
        }
        tokio::time::sleep(THINK_TIME).await;
    }
}

/// Records a call's latency, and whether it failed.
async fn measure<T>(stats: &Mutex<CallStats>, call: impl Future<Output = T>, is_success: fn(&T) -> bool) -> T {
    let started = Moment::now();
    let result = call.await;
    let mut stats = stats.lock();
    stats.calls += 1;
    stats.failed_calls += u64::from(!is_success(&result));
    stats.latency_max = stats.latency_max.max(started.elapsed());
    result
}
