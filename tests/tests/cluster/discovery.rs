//! A client that knows one node of a real cluster, and loses it.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions, Guard};
use leasehold_testkit::cluster::{Cluster, ClusterOptions, PATIENCE, eventually};
use leasehold_tests::{seed, turn};
use tokio::time::timeout;

const TTL: Duration = Duration::from_secs(5);

fn options(cluster: &Cluster, node: u64) -> ClientOptions {
    ClientOptions { session_ttl: TTL, ..ClientOptions::new([cluster.node(node).client_address()]) }
}

async fn knows(client: &Client, nodes: usize) -> Result<()> {
    eventually(PATIENCE, "the client knows the nodes", || async {
        (client.known_endpoints().len() == nodes).then_some(())
    })
    .await
}

/// Waits for a renewal. Without one, a guard has less and less time. With each, it has its whole time again.
async fn renewed(guard: &Guard) -> Result<()> {
    let least = Cell::new(guard.deadline_left());
    ensure!(!least.get().is_zero(), "it was lost: {:?}", guard.loss());
    let rises = || async {
        let left = guard.deadline_left();
        least.set(least.get().min(left));
        (left > least.get() + TTL / 10).then_some(())
    };
    eventually(PATIENCE, "a renewal", rises).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lock_of_a_client_that_knows_one_node_outlives_that_node() -> Result<()> {
    let _turn = turn().await;
    seed("the_lock_of_a_client_that_knows_one_node_outlives_that_node");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let leader = cluster.wait_all_applied().await?;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).context("a follower")?;
    for only in [follower, leader] {
        let client = Client::connect(options(&cluster, only)).await?;
        let guard = client.lock("a").acquire().await?;
        knows(&client, 3).await?;
        ensure!(client.known_endpoints()[0] == cluster.node(only).client_address(), "the configured one comes first");
        cluster.node_mut(only).kill()?;
        // The first answer may have been on its way when the node was killed.
        renewed(&guard).await?;
        renewed(&guard).await?;
        let next = client.lock("b").acquire().await?;
        ensure!(guard.release().await?.released && next.release().await?.released, "both were held");
        cluster.node_mut(only).start()?;
        cluster.wait_all_applied().await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_must_not_discover_nodes_uses_those_that_it_is_given() -> Result<()> {
    let _turn = turn().await;
    seed("a_client_that_must_not_discover_nodes_uses_those_that_it_is_given");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let alone = Client::connect(options(&cluster, 1).without_discovery()).await?;
    let other = Client::connect(options(&cluster, 1)).await?;
    let (lost, kept) = (alone.lock("a").acquire().await?, other.lock("b").acquire().await?);
    // The other one has learnt by then, so this one would have, too.
    knows(&other, 3).await?;
    ensure!(alone.known_endpoints().len() == 1, "{:?}", alone.known_endpoints());
    cluster.node_mut(1).kill()?;
    timeout(PATIENCE, lost.lost()).await.context("no node renews it")?;
    ensure!(kept.is_held(), "{:?}", kept.loss());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_outlives_all_addresses_that_its_client_was_given() -> Result<()> {
    let _turn = turn().await;
    seed("a_lock_outlives_all_addresses_that_its_client_was_given");
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    cluster.wait_all_applied().await?;
    let all = ClientOptions { session_ttl: TTL, ..ClientOptions::new(cluster.endpoints()) };
    let clients = [Client::connect(all).await?, Client::connect(options(&cluster, 3)).await?];
    let mut guards = Vec::new();
    for (client, name) in clients.iter().zip(["a", "b"]) {
        guards.push(client.lock(name).acquire().await?);
        knows(client, 3).await?;
    }
    for id in cluster.ids() {
        cluster.node_mut(id).kill()?;
        cluster.move_node(id)?;
        cluster.node_mut(id).start()?;
        cluster.wait_all_applied().await?;
        let address = cluster.node(id).client_address();
        for client in &clients {
            eventually(PATIENCE, "the client knows where the node is now", || async {
                client.known_endpoints().contains(&address).then_some(())
            })
            .await?;
        }
    }
    for guard in guards {
        renewed(&guard).await?;
        renewed(&guard).await?;
        ensure!(guard.release().await?.released, "it was held");
    }
    Ok(())
}
