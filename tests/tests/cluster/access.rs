//! Rights are checked where the log is applied, so it does not matter which node takes a call, or how far behind it is.

use std::path::{Path, PathBuf};

use anyhow::{Context, Error, Result, bail, ensure};
use leasehold_client::{Client, ClientOptions, change_access, cluster_status};
use leasehold_platform::net::Dialer;
use leasehold_platform::tls::{ClientTls, ClusterSecret, authorities_pem};
use leasehold_platform::token::AccessToken;
use leasehold_proto::v1;
use leasehold_proto::v1::access_service_client::AccessServiceClient;
use leasehold_proto::v1::change_access_request::Change;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_state_machine::TokenHash;
use leasehold_testkit::cluster::{Cluster, ClusterOptions, PATIENCE, eventually};
use leasehold_tests::turn;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

const TOKEN: &str = "lht_of-a-caller-that-is-revoked";
/// How each client of HTTP/2 begins.
const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Takes a lock with the token.
fn acquire(name: &str) -> Request<v1::AcquireRequest> {
    let locks = vec![v1::LockRequest { name: name.to_owned(), ..Default::default() }];
    let owner = "worker".to_owned();
    let mut request = Request::new(v1::AcquireRequest { locks, owner, ttl_ms: 60_000, ..Default::default() });
    let token = format!("Bearer {TOKEN}").parse().expect("a token is ASCII");
    request.metadata_mut().insert("authorization", token);
    request
}

/// Lets a caller in.
fn grant(token: &str) -> Change {
    Change::Grant(v1::GrantAccess {
        name: "worker".to_owned(),
        token_sha256: TokenHash::of(token.as_bytes()).0.to_vec(),
        role: v1::AccessRole::Use.into(),
        namespaces: vec!["*".to_owned()],
    })
}

/// A node stands still while its caller is revoked. It does not know of that when it goes on.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_behind_lets_no_revoked_caller_in() -> Result<()> {
    let _turn = turn().await;
    let secret = [ClusterSecret::generate().map_err(Error::msg)?];
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("secret");
    std::fs::write(&file, secret[0].line())?;
    let file = file.to_str().context("a path of letters")?;
    let mut cluster = Cluster::place(&ClusterOptions::default())?;
    for id in cluster.ids() {
        cluster.node_mut(id).start_with(&["--secret-file", file, "--plaintext", "taken"]);
        cluster.node_mut(id).start()?;
    }
    let leader = cluster.wait_leader().await?;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).context("there are three")?;
    let at = |id| Endpoint::from_shared(format!("http://{}", cluster.node(id).client_address()));
    let (to_leader, to_follower) = (at(leader)?, at(follower)?);
    let channel =
        Dialer::tcp().encrypted(&ClientTls::of_secrets(&secret).map_err(Error::msg)?).connect(&to_leader).await?;
    let mut access = AccessServiceClient::new(channel.clone());
    let mut change = async |change| access.change(v1::ChangeAccessRequest { change: Some(change) }).await;
    change(grant(TOKEN)).await?;

    let mut locks = LockServiceClient::new(to_follower.connect().await?);
    locks.acquire(acquire("before")).await.context("the caller may take locks")?;
    cluster.node_mut(follower).pause()?;
    let late = tokio::spawn(async move { locks.acquire(acquire("after")).await });
    change(Change::Revoke(v1::RevokeAccess { name: "worker".to_owned() })).await?;
    cluster.node_mut(follower).resume();
    let refused = tokio::time::timeout(PATIENCE, late).await??.err().context("the caller was revoked")?;
    ensure!(refused.code() == Code::Unauthenticated, "{refused:?}");
    let get = v1::GetRequest { name: "after".to_owned(), ..Default::default() };
    let lock = LockServiceClient::new(channel).get(get).await?.into_inner().lock.context("an answer has a lock")?;
    ensure!(lock.holders.is_empty(), "{lock:?}");
    Ok(())
}

/// Files with the secret of a cluster, and with its public half.
fn secret_files(folder: &Path) -> Result<(PathBuf, PathBuf)> {
    let secret = ClusterSecret::generate().map_err(Error::msg)?;
    let (file, authority) = (folder.join("secret"), folder.join("ca.pem"));
    std::fs::write(&file, secret.line())?;
    std::fs::write(&authority, authorities_pem(&[secret]).map_err(Error::msg)?)?;
    Ok((file, authority))
}

/// Through each node that runs, a client with a token gets a lock, and one without gets none.
async fn ensure_closed(cluster: &Cluster, unnamed: &ClientOptions, named: &ClientOptions, round: &str) -> Result<()> {
    for id in cluster.ids().into_iter().filter(|id| cluster.node(*id).is_responsive()) {
        let at = |options: &ClientOptions| {
            let endpoints = vec![cluster.node(id).client_address()];
            ClientOptions { endpoints, ..options.clone() }.without_discovery()
        };
        let name = format!("{round}-{id}");
        let client = Client::connect(at(unnamed)).await?;
        match client.lock(&name).own_lease().try_acquire().await {
            Err(leasehold_client::Error::Refused { reason, .. }) if reason == "TOKEN_NEEDED" => {}
            other => bail!("{round}: node {id} answers a client without a token {other:?}"),
        }
        let client = Client::connect(at(named)).await?;
        client.lock(&name).own_lease().try_acquire().await.with_context(|| format!("{round}: through node {id}"))?;
    }
    Ok(())
}

/// What a peer without TLS is told.
async fn told_in_plaintext(address: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(HTTP2).await?;
    let mut answer = [0; 200];
    let read = tokio::time::timeout(PATIENCE, stream.read(&mut answer)).await??;
    Ok(String::from_utf8_lossy(&answer[..read]).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_needs_tokens_stays_closed_to_others_whatever_its_nodes_go_through() -> Result<()> {
    let _turn = turn().await;
    let folder = tempfile::tempdir()?;
    let (secret, authority) = secret_files(folder.path())?;
    let options = ClusterOptions { secret_file: Some(secret.clone()), ..ClusterOptions::default() };
    let mut cluster = Cluster::start(options).await?;
    let operator = ClientOptions::new(cluster.endpoints()).with_secret_file(&secret)?;
    let unnamed = ClientOptions::new(cluster.endpoints()).with_authority_file(&authority)?;
    let token = AccessToken::generate();
    let named = unnamed.clone().with_token(token.text())?;
    change_access(&operator, grant(token.text())).await?;
    change_access(&operator, Change::Require(v1::RequireAccess { on: true, dry_run: false })).await?;
    ensure_closed(&cluster, &unnamed, &named, "required").await?;

    let leader = cluster.wait_leader().await?;
    cluster.node_mut(leader).kill()?;
    cluster.wait_leader().await?;
    ensure_closed(&cluster, &unnamed, &named, "without its leader").await?;

    // The node comes back open: for clients that need it, not for those who would write into the log.
    let file = secret.to_str().context("a path of letters")?;
    cluster.node_mut(leader).start_with(&["--secret-file", file, "--plaintext", "taken"]);
    cluster.node_mut(leader).start()?;
    cluster.wait_all_applied().await?;
    let node = cluster.node(leader);
    let told = told_in_plaintext(&node.peer_address()).await?;
    ensure!(told.contains("takes only TLS"), "{told:?}");
    let told = told_in_plaintext(&node.client_address()).await?;
    ensure!(!told.contains("takes only TLS"), "clients may still come so: {told:?}");
    ensure!(node.log_text().contains("the peer port now accepts only TLS"), "{}", node.log_tail());
    let named_in_status = || async {
        let advice = cluster_status(&operator).await.ok()?.advice;
        advice.contains(&format!("accept plaintext (IDs: {leader})")).then_some(())
    };
    eventually(PATIENCE, "the status names the open node", named_in_status).await?;
    ensure_closed(&cluster, &unnamed, &named, "beside an open node").await
}
