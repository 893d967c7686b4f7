//! Kills, pauses and restarts nodes under a concurrent workload, then checks all invariants against the client history
//! and the nodes' logs.

use std::ops::Range;
use std::time::Duration;

use anyhow::{Result, ensure};
use leasehold_client::{Client, ClientOptions};
use leasehold_system_tests::{TestRun, acquire_cluster_permit, test_seed};
use leasehold_testkit::checker::Invariant::{C1, C2, C3, C4, C5, C6, C7, C8, C9, C11, C12};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually};

/// Longer than the longest TTL in the workload.
const PAUSE_DURATION: Duration = Duration::from_millis(2_500);
/// Range for the number of grants in a fault-free run. The run must be long enough to include the rarest outcome, a
/// deadlock, which occurs about once per 180 grants.
const FAULT_FREE_GRANT_RANGE: Range<u64> = 200..3_000;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invariants_hold_across_leader_kills() -> Result<()> {
    let mut run = TestRun::start("faults", "killed_leaders").await?;
    for _ in 0..5 {
        let leader = run.cluster.wait_for_leader().await?;
        let fault = run.begin_fault("kill -9 of the leader", Some(leader));
        run.cluster.node_mut(leader).kill()?;
        run.cluster.wait_for_leader().await?;
        run.wait_for_progress().await?;
        run.cluster.node_mut(leader).start()?;
        run.cluster.wait_until_all_applied().await?;
        run.end_fault(fault);
    }
    run.finish(&[C1, C2, C3, C4, C6, C7, C8, C9, C11, C12]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invariants_hold_when_leader_pauses_longer_than_ttl() -> Result<()> {
    let mut run = TestRun::start("faults", "invariants_hold_when_leader_pauses_longer_than_ttl").await?;
    for _ in 0..2 {
        let leader = run.cluster.wait_for_leader().await?;
        let fault = run.begin_fault("SIGSTOP of the leader", Some(leader));
        run.cluster.node_mut(leader).pause()?;
        let paused_at = Moment::now();
        run.cluster.wait_for_leader().await?;
        eventually(CLUSTER_TIMEOUT, "the pause is longer than a ttl", || async {
            (paused_at.elapsed() > PAUSE_DURATION).then_some(())
        })
        .await?;
        run.cluster.node_mut(leader).resume();
        run.cluster.wait_until_all_applied().await?;
        run.wait_for_progress().await?;
        run.end_fault(fault);
    }
    run.finish(&[C1, C2, C3, C4, C6, C7, C8, C9, C11, C12]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_survives_both_followers_pausing_longer_than_ttl() -> Result<()> {
    let mut run = TestRun::start("faults", "lease_survives_both_followers_pausing_longer_than_ttl").await?;
    let leader = run.cluster.wait_for_leader().await?;
    let endpoint = run.cluster.node(leader).client_address();
    let client = Client::connect(ClientOptions::new([endpoint])).await?;
    let ttl = Duration::from_millis(1_500);
    let leasehold_client::Acquisition::Acquired(held) =
        client.lock("renewed-at-once").own_lease().ttl(ttl).acquire_raw(leasehold_client::Wait::Try).await?
    else {
        anyhow::bail!("an uncontended lock was not granted");
    };
    let fault = run.begin_fault("SIGSTOP of both followers", None);
    let followers: Vec<u64> = run.cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for id in &followers {
        run.cluster.node_mut(*id).pause()?;
    }
    let paused_at = Moment::now();
    eventually(CLUSTER_TIMEOUT, "the pause is longer than a ttl", || async {
        (paused_at.elapsed() > PAUSE_DURATION).then_some(())
    })
    .await?;
    for id in &followers {
        run.cluster.node_mut(*id).resume();
    }
    // The outage does not count against the TTL, so a client that renews immediately keeps its lock and fencing token.
    let renewed = client.renew(&held.lease, None).await?;
    ensure!(matches!(renewed, leasehold_client::Renewed::Alive { .. }), "a lease was lost in the outage: {renewed:?}");
    let holder = client.get("renewed-at-once").await?.holders;
    ensure!(holder.len() == 1 && holder[0].token == held.token.0, "expected {holder:?} to have token {}", held.token);
    run.cluster.wait_until_all_applied().await?;
    run.wait_for_progress().await?;
    run.end_fault(fault);
    run.finish(&[C1, C2, C4, C6, C7, C11]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_survive_full_cluster_restart() -> Result<()> {
    // The TTL also covers the acquires and the restart, which take several seconds on a busy machine.
    const TTL_MS: u64 = 20_000;
    const TTL: Duration = Duration::from_millis(TTL_MS);
    let mut run = TestRun::start("faults", "locks_survive_full_cluster_restart").await?;
    let client = Client::connect(ClientOptions::new(run.cluster.endpoints())).await?;
    let mut held = Vec::new();
    for number in 0..20 {
        let name = format!("kept-{number}");
        let lock = client.lock(&name).own_lease().ttl(TTL);
        if let leasehold_client::Acquisition::Acquired(acquired) = lock.acquire_raw(leasehold_client::Wait::Try).await?
        {
            held.push(acquired);
        }
    }
    ensure!(held.len() == 20, "these locks are uncontended");
    let acquired = Moment::now();
    let fault = run.begin_fault("kill -9 of all nodes", None);
    for id in run.cluster.ids() {
        run.cluster.node_mut(id).kill()?;
    }
    // The outage is longer than the TTL, but must not count against it.
    let killed_at = Moment::now();
    eventually(CLUSTER_TIMEOUT, "the outage is longer than the leases", || async {
        (killed_at.elapsed() > TTL).then_some(())
    })
    .await?;
    for id in run.cluster.ids() {
        run.cluster.node_mut(id).start()?;
    }
    // The TTLs start counting down again now. Read the locks before waiting for all nodes to catch up, because under
    // load that can take longer than the TTL.
    run.cluster.wait_for_leader().await?;
    let locks = futures_util::future::try_join_all(held.iter().map(|grant| client.get(&grant.name))).await?;
    run.cluster.wait_until_all_applied().await?;
    run.end_fault(fault);
    for (grant, lock) in held.iter().zip(locks) {
        let holders = lock.holders;
        ensure!(
            holders.len() == 1 && holders[0].token == grant.token.0,
            "{}: {holders:?} after {:?}",
            grant.name,
            acquired.elapsed()
        );
        ensure!((1..=TTL_MS).contains(&holders[0].left_ms), "{}: {} ms left", grant.name, holders[0].left_ms);
    }
    run.finish(&[C1, C2, C4, C6, C7, C9, C11]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invariants_hold_under_load_without_faults() -> Result<()> {
    let run = TestRun::start("faults", "invariants_hold_under_load_without_faults").await?;
    while run.workload.grant_count() < FAULT_FREE_GRANT_RANGE.start || !run.workload.missing_coverage().is_empty() {
        ensure!(
            run.workload.grant_count() < FAULT_FREE_GRANT_RANGE.end,
            "never occurred: {:?}",
            run.workload.missing_coverage()
        );
        run.wait_for_progress().await?;
    }
    run.finish(&[C1, C2, C3, C4, C5, C6, C7, C8, C9, C11, C12]).await
}

/// The larger a page, the more entries a node could apply while it reads that page.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_pages_are_snapshots_under_load() -> Result<()> {
    let run = TestRun::start("faults", "large_pages_are_snapshots_under_load").await?;
    let client = Client::connect(ClientOptions::new(run.cluster.endpoints())).await?;
    let mut large_locks = Vec::new();
    for number in 0..40 {
        // These names come first in the workload's listings.
        large_locks.push(client.lock(format!("lock--large-{number}")).value([b'x'; 4_096]).acquire().await?);
    }
    for _ in 0..20 {
        run.wait_for_progress().await?;
    }
    drop(large_locks);
    run.finish(&[C12]).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_time_out_without_quorum_and_succeed_after_recovery() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("calls_time_out_without_quorum_and_succeed_after_recovery");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let mut options = ClientOptions::new(cluster.endpoints());
    options.call_timeout = Duration::from_secs(3);
    let client = Client::connect(options).await?;
    client.lock("before").acquire().await?.release().await?;
    let leader = cluster.wait_for_leader().await?;
    let others: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    for id in &others {
        cluster.node_mut(*id).kill()?;
    }
    let start = Moment::now();
    let write = client.lock("during").try_acquire().await;
    ensure!(write.as_ref().is_err_and(leasehold_client::Error::is_retryable), "a write without quorum: {write:?}");
    let read = client.get("before").await;
    ensure!(matches!(read, Err(leasehold_client::Error::Unavailable { .. })), "a read without quorum: {read:?}");
    ensure!(start.elapsed() < Duration::from_secs(8), "two calls of 3 s took {:?}", start.elapsed());
    for id in &others {
        cluster.node_mut(*id).start()?;
    }
    cluster.wait_for_leader().await?;
    client.lock("after").acquire().await?.release().await?;
    ensure!(client.get("before").await?.holders.is_empty(), "the lock should be free");
    Ok(())
}
