//! Checks that a write acknowledged by the leader is visible through every node. A follower learns of a commit only
//! from the leader's next message, and must not respond from stale state in the meantime.

use anyhow::{Context, Result, ensure};
use leasehold_client::{Acquisition, Client, ClientOptions, Wait};
use leasehold_proto::dapr::dapr_client::DaprClient;
use leasehold_proto::dapr::unlock_response::Status;
use leasehold_proto::dapr::{TryLockRequest, UnlockRequest};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, Node, eventually};
use leasehold_testkit::third_party::{RespConnection, encode_resp_command};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tonic::transport::Endpoint;

const STORE_NAME: &str = "lockstore";
/// Number of repetitions. In nearly every round, the request reaches the follower before the leader's next message,
/// which would expose a response from stale state.
const ROUNDS: usize = 30;

async fn leader_and_follower(cluster: &Cluster) -> Result<(u64, u64)> {
    let leader = cluster.wait_for_leader().await?;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).context("no follower")?;
    Ok((leader, follower))
}

/// Returns the client addresses of the leader and a follower.
async fn leader_and_follower_addresses(cluster: &Cluster) -> Result<(String, String)> {
    let (leader, follower) = leader_and_follower(cluster).await?;
    Ok((cluster.node(leader).client_address(), cluster.node(follower).client_address()))
}

fn options_with_dapr() -> ClusterOptions {
    let config_lines =
        vec!["[[dapr.stores]]".into(), format!("name = \"{STORE_NAME}\""), "app-id = \"default\"".into()];
    ClusterOptions { config_lines, ..ClusterOptions::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn try_lock_via_follower_sees_release_via_leader() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let (leader, follower) = leader_and_follower_addresses(&cluster).await?;
    let leader = Client::connect(ClientOptions::new([leader])).await?;
    let follower = Client::connect(ClientOptions::new([follower])).await?;
    for round in 0..ROUNDS {
        let name = format!("handed-on-{round}");
        let guard = leader.lock(&name).own_lease().acquire().await?;
        // This read ensures that the follower has applied the grant.
        ensure!(follower.get(&name).await?.holders.len() == 1, "{name} should be held");
        guard.release().await?;
        let result = follower.lock(&name).own_lease().acquire_raw(Wait::Try).await?;
        ensure!(matches!(result, Acquisition::Acquired(_)), "{name} should be free: {result:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unlock_by_owner_via_follower_sees_lock_acquired_via_leader() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(options_with_dapr()).await?;
    let (leader, follower) = leader_and_follower_addresses(&cluster).await?;
    let mut leader = DaprClient::new(Endpoint::from_shared(format!("http://{leader}"))?.connect().await?);
    let mut follower = DaprClient::new(Endpoint::from_shared(format!("http://{follower}"))?.connect().await?);
    for round in 0..ROUNDS {
        let (store_name, resource_id, lock_owner) = (STORE_NAME.to_owned(), format!("r-{round}"), "me".to_owned());
        let lock = TryLockRequest {
            store_name: store_name.clone(),
            resource_id: resource_id.clone(),
            lock_owner: lock_owner.clone(),
            expiry_in_seconds: 60,
        };
        ensure!(leader.try_lock_alpha1(lock).await?.into_inner().success, "{resource_id} should be free");
        let unlock = UnlockRequest { store_name, resource_id, lock_owner };
        let status = follower.unlock_alpha1(unlock).await?.into_inner().status();
        ensure!(status == Status::Success, "round {round}: {status:?}");
    }
    Ok(())
}

/// Returns the number of Redis clients connected to the node, including this one.
async fn connected_client_count(connection: &mut RespConnection) -> Result<usize> {
    let info = String::from_utf8(connection.call(&["INFO", "clients"]).await?)?;
    let count = info.lines().find_map(|line| line.strip_prefix("connected_clients:"));
    Ok(count.context("no count in INFO")?.trim().parse()?)
}

/// A node is paused while a client unlocks through it. The client gives up and reacquires the lock with the same value
/// through another node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_redis_unlock_does_not_release_next_grant() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(ClusterOptions { redis: true, ..ClusterOptions::default() }).await?;
    let (leader, follower) = leader_and_follower(&cluster).await?;
    let address = cluster.node(follower).redis_address();
    let mut via_leader = RespConnection::connect(&cluster.node(leader).redis_address()).await?;
    for command in [["DELEX", "k", "IFEQ", "me"].as_slice(), &["SET", "k", "me", "IFEQ", "me", "PX", "100"]] {
        let mut via_follower = RespConnection::connect(&address).await?;
        let reply = via_follower.call(&["SET", "k", "me", "NX", "PX", "1000"]).await?;
        ensure!(reply == b"+OK\r\n", "{reply:?}");
        cluster.node_mut(follower).pause()?;
        via_follower.send(&encode_resp_command(command)).await?;
        drop(via_follower);
        // Retry until the first grant has expired.
        let reacquire = async {
            while via_leader.call(&["SET", "k", "me", "NX", "PX", "60000"]).await? != b"+OK\r\n" {}
            anyhow::Ok(())
        };
        tokio::time::timeout(CLUSTER_TIMEOUT, reacquire).await??;
        cluster.node_mut(follower).resume();
        // Once the node has closed the connection, it has finished processing the command.
        let mut observer = RespConnection::connect(&address).await?;
        let closed = async {
            while connected_client_count(&mut observer).await? > 1 {}
            anyhow::Ok(())
        };
        tokio::time::timeout(CLUSTER_TIMEOUT, closed).await??;
        let left = String::from_utf8(via_leader.call(&["PTTL", "k"]).await?)?;
        let left_ms: i64 = left.trim().trim_start_matches(':').parse()?;
        ensure!(left_ms > 1_000, "after {command:?}, the next hold has {left_ms} ms left");
        let released = via_leader.call(&["DELEX", "k", "IFEQ", "me"]).await?;
        ensure!(released == b":1\r\n", "{released:?}");
    }
    Ok(())
}

/// Returns `Some` once this is the only connection to the node's HTTP port. Connections are counted, not requests,
/// because the node may notice a disconnect before it starts on that connection's request.
async fn check_connections_closed(node: &Node) -> Option<()> {
    let metrics = node.http_get("/metrics").await.ok()?;
    metrics.lines().any(|line| line == r#"leasehold_connections{api="http"} 1"#).then_some(())
}

/// Like `abandoned_redis_unlock_does_not_release_next_grant`, but through the Dapr API.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_dapr_unlock_does_not_release_next_grant() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(options_with_dapr()).await?;
    let (leader, follower) = leader_and_follower(&cluster).await?;
    let (address, http) = (cluster.node(leader).client_address(), cluster.node(follower).http_address());
    let via_leader = Endpoint::from_shared(format!("http://{address}"))?.connect().await?;
    let try_lock = |expiry_in_seconds| {
        let (store_name, resource_id, lock_owner) = (STORE_NAME.to_owned(), "k".to_owned(), "me".to_owned());
        let lock = TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds };
        let mut via_leader = DaprClient::new(via_leader.clone());
        async move { via_leader.try_lock_alpha1(lock).await.ok()?.into_inner().success.then_some(()) }
    };
    try_lock(1).await.context("should be free")?;
    let mut via_follower = TcpStream::connect(&http).await?;
    cluster.node_mut(follower).pause()?;
    let body = r#"{"resourceId":"k","lockOwner":"me"}"#;
    let head = format!(
        "POST /v1.0-alpha1/unlock/{STORE_NAME} HTTP/1.1\r\nhost: test\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    via_follower.write_all(format!("{head}{body}").as_bytes()).await?;
    drop(via_follower);
    eventually(CLUSTER_TIMEOUT, "the first hold runs out", || try_lock(60)).await?;
    cluster.node_mut(follower).resume();
    eventually(CLUSTER_TIMEOUT, "the node has done with the unlock", || {
        check_connections_closed(cluster.node(follower))
    })
    .await?;
    let lock = Client::connect(ClientOptions::new([address])).await?.get("lock||default||k").await?;
    ensure!(lock.holders.len() == 1, "the next hold was released: {lock:?}");
    Ok(())
}
