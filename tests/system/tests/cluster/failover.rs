//! Tests failover after the leader's process dies.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};

/// Time allowed for a failover. Much shorter than the dead leader's lease (12 s) plus an election timeout.
const FAST_FAILOVER_TIMEOUT: Duration = Duration::from_secs(6);
/// Number of leader kills. Failover should be fast each time, because followers campaign in turn and so avoid split
/// votes.
const ROUNDS: u32 = 6;
/// Number of slow failovers tolerated. On a busy machine, one follower's campaign can still be running when the next
/// follower starts its own. The election timeout then resolves the split vote.
const SPLIT_VOTES_MAX: u32 = 1;
/// Number of concurrent holders per follower.
const HOLDERS_PER_FOLLOWER: usize = 32;

/// The followers detect the leader's death from refused connections, so they wait for neither its lease nor an election
/// timeout.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leader_is_replaced_before_its_lease_expires() -> Result<()> {
    let tuning = vec!["election-min = \"10s\"".to_owned(), "election-max = \"12s\"".to_owned()];
    let mut cluster = Cluster::start(ClusterOptions { tuning, ..ClusterOptions::default() }).await?;
    let mut slow_failovers = 0;
    for round in 0..ROUNDS {
        let leader = cluster.wait_until_all_applied().await?;
        cluster.node_mut(leader).kill()?;
        let next = match timeout(FAST_FAILOVER_TIMEOUT, cluster.wait_for_leader()).await {
            Ok(next) => next?,
            Err(_) => {
                slow_failovers += 1;
                ensure!(
                    slow_failovers <= SPLIT_VOTES_MAX,
                    "round {round}: no new leader within {FAST_FAILOVER_TIMEOUT:?}\n{}",
                    cluster.log_tails()
                );
                cluster.wait_for_leader().await?
            }
        };
        assert_ne!(next, leader);
        cluster.node_mut(leader).start()?;
    }
    Ok(())
}

/// State shared with the holder tasks.
#[derive(Default)]
struct LoadState {
    release_count: AtomicUsize,
    stop: AtomicBool,
}

/// Repeatedly acquires and releases a shared lock until stopped.
async fn hold_and_release(mut locks: LockServiceClient<Channel>, name: String, state: Arc<LoadState>) -> Result<()> {
    while !state.stop.load(Ordering::Relaxed) {
        let lock = v1::LockRequest { name: name.clone(), mode: v1::Mode::Shared.into(), ..Default::default() };
        let acquire = v1::AcquireRequest { locks: vec![lock], owner: "holder".into(), ..Default::default() };
        // If an acquire fails, the node ensures that it leaves no grant behind.
        let Ok(acquired) = locks.acquire(acquire).await else { continue };
        let Some(AcquireResult::Granted(granted)) = acquired.into_inner().result else { continue };
        let token = granted.grants[0].token;
        let release = v1::ReleaseRequest { name: name.clone(), token, ..Default::default() };
        let response = locks.release(release).await.context("the next leader should handle the release")?.into_inner();
        ensure!(response.released, "{name}, token {token}, was still held, but the release returned {response:?}");
        state.release_count.fetch_add(1, Ordering::Relaxed);
    }
    Ok(())
}

/// The leader dies after applying some releases but before responding, and the followers retry them on the next leader.
/// By then other holders have released the same shared lock, but each retry must still report success.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn shared_lock_release_reports_success_across_leader_kill() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    for round in 0..ROUNDS {
        let leader = cluster.wait_until_all_applied().await?;
        let state = Arc::new(LoadState::default());
        let mut holders = JoinSet::new();
        for id in cluster.ids().into_iter().filter(|id| *id != leader) {
            let endpoint = Endpoint::from_shared(format!("http://{}", cluster.node(id).client_address()))?;
            let locks = LockServiceClient::new(endpoint.connect().await?);
            for _ in 0..HOLDERS_PER_FOLLOWER {
                holders.spawn(hold_and_release(locks.clone(), format!("shared-{round}"), Arc::clone(&state)));
            }
        }
        let is_busy =
            || async { (state.release_count.load(Ordering::Relaxed) > 10 * HOLDERS_PER_FOLLOWER).then_some(()) };
        eventually(CLUSTER_TIMEOUT, "all of them are at work", is_busy).await?;
        cluster.node_mut(leader).kill()?;
        cluster.wait_for_leader().await?;
        state.stop.store(true, Ordering::Relaxed);
        while let Some(held) = holders.join_next().await {
            held??;
        }
        cluster.node_mut(leader).start()?;
    }
    Ok(())
}
