//! C10: a resource that rejects fencing tokens below the highest one it has seen loses no updates when a holder stalls
//! past its lease. An unguarded resource does lose updates, because a lock alone cannot stop a paused holder.

use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use leasehold_client::{Acquired, Acquisition, Client, ClientOptions, Wait};
use leasehold_system_tests::{acquire_cluster_permit, test_seed};
use leasehold_testkit::checker::Invariant::C10;
use leasehold_testkit::checker::{Report, Resource, check_fencing};
use leasehold_testkit::cluster::{Cluster, ClusterOptions};

const ROUNDS: u64 = 3;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fenced_counter_loses_no_updates() -> Result<()> {
    let counter = race_with_stalled_holder("fenced_counter_loses_no_updates", Resource::fenced()).await?;
    let mut report = Report::default();
    check_fencing("counter", &counter, &mut report);
    ensure!(report.is_clean() && report.checked_count(C10) > 0, "{report}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unfenced_counter_loses_updates() -> Result<()> {
    let counter = race_with_stalled_holder("unfenced_counter_loses_updates", Resource::unfenced()).await?;
    ensure!(counter.lost_updates() > 0, "no update was lost: {counter:?}");
    Ok(())
}

/// In each round, one client stalls between its read and its write until another client has held the lock. Returns the
/// counter.
async fn race_with_stalled_holder(test: &str, mut counter: Resource) -> Result<Resource> {
    let _permit = acquire_cluster_permit().await;
    test_seed(test);
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let stalling_client = Client::connect(ClientOptions::new(cluster.endpoints())).await?;
    let other = Client::connect(ClientOptions::new(cluster.endpoints())).await?;
    for _ in 0..ROUNDS {
        let stalled = acquire_counter_lock(&stalling_client).await?;
        let read = counter.read(stalled.token.0).context("read with newest token failed")?;
        // This blocks until the stalled client's lease expires.
        let granted = acquire_counter_lock(&other).await?;
        ensure!(granted.token > stalled.token, "token {} follows {}", granted.token, stalled.token);
        increment(&mut counter, granted.token.0)?;
        ensure!(other.release("counter", granted.token).await?.released, "the lock was lost");
        // The stalled client resumes and writes based on its stale read.
        if !counter.write(stalled.token.0, read) {
            // The write was rejected, so reacquire the lock and retry.
            let reacquired = acquire_counter_lock(&stalling_client).await?;
            increment(&mut counter, reacquired.token.0)?;
            ensure!(stalling_client.release("counter", reacquired.token).await?.released, "the lock was lost");
        }
    }
    Ok(counter)
}

fn increment(counter: &mut Resource, token: u64) -> Result<()> {
    let read = counter.read(token).context("read with newest token failed")?;
    ensure!(counter.write(token, read), "write with newest token failed");
    Ok(())
}

async fn acquire_counter_lock(client: &Client) -> Result<Acquired> {
    match client.lock("counter").own_lease().ttl(Duration::from_millis(600)).acquire_raw(Wait::Forever).await? {
        Acquisition::Acquired(acquired) => Ok(acquired),
        other => bail!("an unbounded wait returned {other:?}"),
    }
}
