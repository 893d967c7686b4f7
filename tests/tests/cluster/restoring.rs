//! Two of three nodes are lost for good, and another cluster takes the place of theirs.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output};

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions, Token};
use leasehold_testkit::cluster::{Cluster, ClusterOptions, Ended, PATIENCE, eventually, leasehold_binary};
use leasehold_tests::turn;

const REFUSED: i32 = 65;
const UNAVAILABLE: i32 = 69;
const QUIET_MS: u64 = 3_000;

fn leasehold(cluster: &Cluster, words: &[&str]) -> Result<Output> {
    let endpoints = cluster.endpoints().join(",");
    Ok(Command::new(leasehold_binary()?).args(words).env("LEASEHOLD_ENDPOINTS", endpoints).output()?)
}

fn done(cluster: &Cluster, words: &[&str]) -> Result<String> {
    let output = leasehold(cluster, words)?;
    ensure!(output.status.success(), "{words:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// What a node answers to its health check.
fn readyz(cluster: &Cluster, id: u64) -> Option<String> {
    let mut connection = TcpStream::connect(cluster.node(id).http_address()).ok()?;
    connection.write_all(b"GET /readyz HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n").ok()?;
    let mut answer = String::new();
    connection.read_to_string(&mut answer).ok()?;
    Some(answer)
}

/// Takes a lock and gives it back, once that is possible. Returns the token.
async fn token(cluster: &Cluster) -> Result<Token> {
    let client = Client::connect(ClientOptions::new(cluster.endpoints())).await?;
    let grant = || async {
        let guard = client.lock("orders").acquire().await.ok()?;
        let token = guard.token();
        guard.release().await.ok().map(|_| token)
    };
    eventually(PATIENCE, "a lock is granted and released", grant).await
}

/// Takes longer than 5 s: two clusters, and a quiet time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lost_majority_is_replaced_and_does_not_come_back() -> Result<()> {
    let _turn = turn().await;
    let mut lost = Cluster::start(ClusterOptions::default()).await?;
    let before = token(&lost).await?;
    done(&lost, &["limits", "set", "--namespace", "billing", "leases-max=55"])?;
    done(&lost, &["acquire", "held", "--ttl", "1h"])?;
    let live = done(&lost, &["cluster", "backup"])?;
    lost.wait_all_applied().await?;
    for id in [1, 2] {
        lost.node_mut(id).kill()?;
    }
    // Nobody answers for the cluster any more. The data of the survivor do.
    let silent = leasehold(&lost, &["cluster", "backup"])?;
    ensure!(silent.status.code() == Some(UNAVAILABLE) && silent.stdout.is_empty(), "{silent:?}");
    lost.node_mut(3).kill()?;
    let folder = lost.node(3).data_dir().to_string_lossy().into_owned();
    let saved = done(&lost, &["cluster", "backup", "--data-dir", &folder])?;
    ensure!(saved.contains("leases_max = 55") && live.contains("leases_max = 55"), "{saved}\n{live}");
    let file = lost.folder().join("leasehold.backup").to_string_lossy().into_owned();
    std::fs::write(&file, saved)?;

    let mut new = Cluster::place(&ClusterOptions::default())?;
    new.node_mut(2).start_with(&["--restore", &file, "--quiet", &format!("{QUIET_MS}ms")]);
    for id in [1, 2] {
        new.node_mut(id).start()?;
    }
    // Node 3 has not joined, so this lasts.
    let waits =
        || async { readyz(&new, 1).filter(|answer| answer.contains("once these nodes in --peers have joined: 3")) };
    let told =
        eventually(PATIENCE, "the nodes say when the cluster opens", waits).await.context(new.node(2).log_tail())?;
    ensure!(told.starts_with("HTTP/1.1 503"), "{told}");
    let status = new.status(1).await.context("it answers")?;
    ensure!(status.trouble.contains("the cluster was restored"), "{status:?}");
    // Only a node that runs: the last trouble is told.
    let closed = leasehold(&new, &["acquire", "orders", "--try", "--endpoints", &new.node(1).client_address()])?;
    let said = String::from_utf8_lossy(&closed.stderr).into_owned();
    ensure!(closed.status.code() == Some(UNAVAILABLE) && said.contains("have joined: 3"), "{closed:?}");

    new.node_mut(3).start()?;
    let after = token(&new).await?;
    let status = new.status(2).await.context("it answers")?;
    ensure!(after > before, "tokens ascend: {before} {after}");
    ensure!(status.log_time_ms > QUIET_MS && status.nodes.len() == 3, "{status:?}");
    let limits = done(&new, &["limits", "get", "billing", "-o", "json"])?;
    ensure!(limits.contains("55"), "{limits}");

    for id in [1, 2] {
        lost.node_mut(id).start()?;
    }
    for _ in 0..2 {
        // Either may be the first.
        let running: Vec<u64> = [1, 2].into_iter().filter(|id| lost.node(*id).is_responsive()).collect();
        let Ended::Process { id, status } = lost.wait_ended(&running, || async { None::<()> }).await? else {
            unreachable!("nothing else was asked for")
        };
        let said = lost.node(id).log_tail();
        ensure!(
            status.code() == Some(REFUSED) && said.contains("was replaced by cluster"),
            "node {id}: {status}:\n{said}"
        );
    }
    // The same command line once more.
    new.node_mut(2).kill()?;
    new.node_mut(2).start()?;
    new.wait_leader().await?;
    ensure!(token(&new).await? > after, "tokens ascend");
    Ok(())
}
