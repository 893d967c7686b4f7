//! What was acknowledged through the leader, every node knows: a follower hears of it only with its leader's next
//! message, and must not answer by what it knows until then.

use anyhow::{Context, Result, ensure};
use leasehold_client::{Acquisition, Client, ClientOptions, Wait};
use leasehold_proto::dapr::dapr_client::DaprClient;
use leasehold_proto::dapr::unlock_response::Status;
use leasehold_proto::dapr::{TryLockRequest, UnlockRequest};
use leasehold_testkit::clients::{RespConnection, encoded};
use leasehold_testkit::cluster::{Cluster, ClusterOptions, PATIENCE, eventually};
use leasehold_tests::turn;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;

const STORE: &str = "lockstore";
/// A follower that answers too early is ahead of its leader's next message in nearly all of them.
const ROUNDS: usize = 30;

/// The leader and a follower.
async fn pair(cluster: &Cluster) -> Result<(u64, u64)> {
    let leader = cluster.wait_leader().await?;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).context("there are three")?;
    Ok((leader, follower))
}

/// Their client addresses.
async fn ends(cluster: &Cluster) -> Result<(String, String)> {
    let (leader, follower) = pair(cluster).await?;
    Ok((cluster.node(leader).client_address(), cluster.node(follower).client_address()))
}

/// Nodes that serve Dapr.
fn with_dapr() -> ClusterOptions {
    let config = vec!["[[dapr.stores]]".into(), format!("name = \"{STORE}\""), "app-id = \"default\"".into()];
    ClusterOptions { config, ..ClusterOptions::default() }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_try_through_a_follower_is_not_told_of_a_holder_that_has_released() -> Result<()> {
    let _turn = turn().await;
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let (leader, follower) = ends(&cluster).await?;
    let leader = Client::connect(ClientOptions::new([leader])).await?;
    let follower = Client::connect(ClientOptions::new([follower])).await?;
    for round in 0..ROUNDS {
        let name = format!("handed-on-{round}");
        let guard = leader.lock(&name).own_lease().acquire().await?;
        // So the follower has applied the grant.
        ensure!(follower.get(&name).await?.holders.len() == 1, "{name} is held");
        guard.release().await?;
        let tried = follower.lock(&name).own_lease().acquire_raw(Wait::Try).await?;
        ensure!(matches!(tried, Acquisition::Acquired(_)), "{name} was released: {tried:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unlock_by_owner_through_a_follower_finds_what_was_locked_through_the_leader() -> Result<()> {
    let _turn = turn().await;
    let cluster = Cluster::start(with_dapr()).await?;
    let (leader, follower) = ends(&cluster).await?;
    let mut leader = DaprClient::new(Endpoint::from_shared(format!("http://{leader}"))?.connect().await?);
    let mut follower = DaprClient::new(Endpoint::from_shared(format!("http://{follower}"))?.connect().await?);
    for round in 0..ROUNDS {
        let (store_name, resource_id, lock_owner) = (STORE.to_owned(), format!("r-{round}"), "me".to_owned());
        let lock = TryLockRequest {
            store_name: store_name.clone(),
            resource_id: resource_id.clone(),
            lock_owner: lock_owner.clone(),
            expiry_in_seconds: 60,
        };
        ensure!(leader.try_lock_alpha1(lock).await?.into_inner().success, "nobody else asks for {resource_id}");
        let unlock = UnlockRequest { store_name, resource_id, lock_owner };
        let status = follower.unlock_alpha1(unlock).await?.into_inner().status();
        ensure!(status == Status::Success, "round {round}: {status:?}");
    }
    Ok(())
}

/// How many Redis clients a node serves, this one included.
async fn clients(connection: &mut RespConnection) -> Result<usize> {
    let info = String::from_utf8(connection.call(&["INFO", "clients"]).await?)?;
    let count = info.lines().find_map(|line| line.strip_prefix("connected_clients:"));
    Ok(count.context("INFO counts them")?.trim().parse()?)
}

/// A node stands still while a client unlocks through it. The client gives up, and takes the lock anew elsewhere, with
/// the same value.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unlock_that_its_redis_client_gave_up_does_not_end_the_next_hold() -> Result<()> {
    let _turn = turn().await;
    let mut cluster = Cluster::start(ClusterOptions { redis: true, ..ClusterOptions::default() }).await?;
    let (leader, follower) = pair(&cluster).await?;
    let address = cluster.node(follower).redis_address();
    let mut elsewhere = RespConnection::connect(&cluster.node(leader).redis_address()).await?;
    for command in [["DELEX", "k", "IFEQ", "me"].as_slice(), &["SET", "k", "me", "IFEQ", "me", "PX", "100"]] {
        let mut here = RespConnection::connect(&address).await?;
        let taken = here.call(&["SET", "k", "me", "NX", "PX", "1000"]).await?;
        ensure!(taken == b"+OK\r\n", "{taken:?}");
        cluster.node_mut(follower).pause()?;
        here.send(&encoded(command)).await?;
        drop(here);
        // The first hold runs out.
        let again = async {
            while elsewhere.call(&["SET", "k", "me", "NX", "PX", "60000"]).await? != b"+OK\r\n" {}
            anyhow::Ok(())
        };
        tokio::time::timeout(PATIENCE, again).await??;
        cluster.node_mut(follower).resume();
        // The node has done with the command when it has closed its connection.
        let mut onlooker = RespConnection::connect(&address).await?;
        let closed = async {
            while clients(&mut onlooker).await? > 1 {}
            anyhow::Ok(())
        };
        tokio::time::timeout(PATIENCE, closed).await??;
        let left = String::from_utf8(elsewhere.call(&["PTTL", "k"]).await?)?;
        let left_ms: i64 = left.trim().trim_start_matches(':').parse()?;
        ensure!(left_ms > 1_000, "after {command:?}, {left_ms} ms are left of the next hold");
        let released = elsewhere.call(&["DELEX", "k", "IFEQ", "me"]).await?;
        ensure!(released == b":1\r\n", "{released:?}");
    }
    Ok(())
}

/// Whether a node has done with all earlier connections to its HTTP port. It may see the end of one before it begins
/// with the request.
async fn has_no_other(http: &str) -> Option<()> {
    let mut stream = TcpStream::connect(http).await.ok()?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nhost: test\r\nconnection: close\r\n\r\n").await.ok()?;
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics).await.ok()?;
    metrics.lines().any(|line| line == r#"leasehold_connections{door="http",api="http"} 1"#).then_some(())
}

/// The same with Dapr's API.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unlock_that_its_dapr_client_gave_up_does_not_end_the_next_hold() -> Result<()> {
    let _turn = turn().await;
    let mut cluster = Cluster::start(with_dapr()).await?;
    let (leader, follower) = pair(&cluster).await?;
    let (address, http) = (cluster.node(leader).client_address(), cluster.node(follower).http_address());
    let elsewhere = Endpoint::from_shared(format!("http://{address}"))?.connect().await?;
    let take = |expiry_in_seconds| {
        let (store_name, resource_id, lock_owner) = (STORE.to_owned(), "k".to_owned(), "me".to_owned());
        let lock = TryLockRequest { store_name, resource_id, lock_owner, expiry_in_seconds };
        let mut elsewhere = DaprClient::new(elsewhere.clone());
        async move { elsewhere.try_lock_alpha1(lock).await.ok()?.into_inner().success.then_some(()) }
    };
    take(1).await.context("it is free")?;
    let mut here = TcpStream::connect(&http).await?;
    cluster.node_mut(follower).pause()?;
    let body = r#"{"resourceId":"k","lockOwner":"me"}"#;
    let head =
        format!("POST /v1.0-alpha1/unlock/{STORE} HTTP/1.1\r\nhost: test\r\ncontent-length: {}\r\n\r\n", body.len());
    here.write_all(format!("{head}{body}").as_bytes()).await?;
    drop(here);
    eventually(PATIENCE, "the first hold runs out", || take(60)).await?;
    cluster.node_mut(follower).resume();
    eventually(PATIENCE, "the node has done with the unlock", || has_no_other(&http)).await?;
    let lock = Client::connect(ClientOptions::new([address])).await?.get("lock||default||k").await?;
    ensure!(lock.holders.len() == 1, "the next hold was ended: {lock:?}");
    Ok(())
}
