//! Tests endpoint discovery with a client that is configured with one node of a real cluster and then loses that node.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions, Guard};
use leasehold_system_tests::{acquire_cluster_permit, test_seed};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually};
use tokio::time::timeout;

const TTL: Duration = Duration::from_secs(5);

fn single_endpoint_options(cluster: &Cluster, node: u64) -> ClientOptions {
    ClientOptions { session_ttl: TTL, ..ClientOptions::new([cluster.node(node).client_address()]) }
}

async fn wait_for_known_endpoints(client: &Client, nodes: usize) -> Result<()> {
    eventually(CLUSTER_TIMEOUT, "the client discovers the nodes", || async {
        (client.known_endpoints().len() == nodes).then_some(())
    })
    .await
}

/// Waits for a renewal, which is visible as an increase in the guard's remaining time.
async fn wait_for_renewal(guard: &Guard) -> Result<()> {
    let min_remaining = Cell::new(guard.deadline_left());
    ensure!(!min_remaining.get().is_zero(), "the lock was lost: {:?}", guard.loss());
    let has_increased = || async {
        let remaining = guard.deadline_left();
        min_remaining.set(min_remaining.get().min(remaining));
        (remaining > min_remaining.get() + TTL / 10).then_some(())
    };
    eventually(CLUSTER_TIMEOUT, "a renewal", has_increased).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_survives_loss_of_only_configured_endpoint() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("lock_survives_loss_of_only_configured_endpoint");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let leader = cluster.wait_until_all_applied().await?;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).context("a follower")?;
    for seed_node in [follower, leader] {
        let client = Client::connect(single_endpoint_options(&cluster, seed_node)).await?;
        let guard = client.lock("a").acquire().await?;
        wait_for_known_endpoints(&client, 3).await?;
        ensure!(
            client.known_endpoints()[0] == cluster.node(seed_node).client_address(),
            "the configured endpoint is first"
        );
        cluster.node_mut(seed_node).kill()?;
        // Wait for two renewals, because the first response may have been in flight when the node was killed.
        wait_for_renewal(&guard).await?;
        wait_for_renewal(&guard).await?;
        let next = client.lock("b").acquire().await?;
        ensure!(guard.release().await?.released && next.release().await?.released, "a lock was lost");
        cluster.node_mut(seed_node).start()?;
        cluster.wait_until_all_applied().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_without_discovery_uses_only_configured_endpoints() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("client_without_discovery_uses_only_configured_endpoints");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let without_discovery = Client::connect(single_endpoint_options(&cluster, 1).without_discovery()).await?;
    let other = Client::connect(single_endpoint_options(&cluster, 1)).await?;
    let (lost, kept) = (without_discovery.lock("a").acquire().await?, other.lock("b").acquire().await?);
    // Once `other` has discovered the nodes, `without_discovery` has had enough time to do the same.
    wait_for_known_endpoints(&other, 3).await?;
    ensure!(without_discovery.known_endpoints().len() == 1, "{:?}", without_discovery.known_endpoints());
    cluster.node_mut(1).kill()?;
    timeout(CLUSTER_TIMEOUT, lost.lost()).await.context("the lock should be lost")?;
    ensure!(kept.is_held(), "{:?}", kept.loss());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_survives_when_every_node_changes_address() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("lock_survives_when_every_node_changes_address");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    cluster.wait_until_all_applied().await?;
    let all = ClientOptions { session_ttl: TTL, ..ClientOptions::new(cluster.endpoints()) };
    let clients = [Client::connect(all).await?, Client::connect(single_endpoint_options(&cluster, 3)).await?];
    let mut guards = Vec::new();
    for (client, name) in clients.iter().zip(["a", "b"]) {
        guards.push(client.lock(name).acquire().await?);
        wait_for_known_endpoints(client, 3).await?;
    }
    for id in cluster.ids() {
        cluster.node_mut(id).kill()?;
        cluster.change_node_ports(id)?;
        cluster.node_mut(id).start()?;
        cluster.wait_until_all_applied().await?;
        let address = cluster.node(id).client_address();
        for client in &clients {
            eventually(CLUSTER_TIMEOUT, "the client discovers the new address", || async {
                client.known_endpoints().contains(&address).then_some(())
            })
            .await?;
        }
    }
    for guard in guards {
        wait_for_renewal(&guard).await?;
        wait_for_renewal(&guard).await?;
        ensure!(guard.release().await?.released, "was not held");
    }
    Ok(())
}
