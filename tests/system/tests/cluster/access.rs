//! Commands are authorized when they are applied, so the result does not depend on which node receives a call or how
//! far that node lags.

use std::path::{Path, PathBuf};

use anyhow::{Context, Error, Result, bail, ensure};
use leasehold_client::{Client, ClientOptions, change_access, cluster_status};
use leasehold_platform::net::Dialer;
use leasehold_platform::tls::{ClientTls, ClusterSecret, ca_certificates_pem};
use leasehold_platform::token::AccessToken;
use leasehold_proto::v1;
use leasehold_proto::v1::access_service_client::AccessServiceClient;
use leasehold_proto::v1::change_access_request::Change;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_state_machine::TokenHash;
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;
use tonic::{Code, Request};

const ACCESS_TOKEN: &str = "lht_of-a-caller-that-is-revoked";
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

fn acquire_request_with_token(name: &str) -> Request<v1::AcquireRequest> {
    let locks = vec![v1::LockRequest { name: name.to_owned(), ..Default::default() }];
    let owner = "worker".to_owned();
    let mut request = Request::new(v1::AcquireRequest { locks, owner, ttl_ms: 60_000, ..Default::default() });
    let token = format!("Bearer {ACCESS_TOKEN}").parse().expect("a token is ASCII");
    request.metadata_mut().insert("authorization", token);
    request
}

/// Builds a change that grants `token` the `use` role in all namespaces.
fn access_grant(token: &str) -> Change {
    Change::Grant(v1::GrantAccess {
        name: "worker".to_owned(),
        token_sha256: TokenHash::from_token(token.as_bytes()).0.to_vec(),
        role: v1::AccessRole::Use.into(),
        namespaces: vec!["*".to_owned()],
    })
}

/// A follower is paused while an access token is revoked. It then receives a request with that token before it has
/// applied the revocation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lagging_node_rejects_revoked_principal() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let secret = [ClusterSecret::generate().map_err(Error::msg)?];
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("secret");
    std::fs::write(&file, secret[0].line())?;
    let file = file.to_str().context("non-UTF-8 path")?;
    let mut cluster = Cluster::new_unstarted(&ClusterOptions::default())?;
    for id in cluster.ids() {
        cluster.node_mut(id).set_extra_args(&["--secret-file", file, "--plaintext", "allow"]);
        cluster.node_mut(id).start()?;
    }
    let leader = cluster.wait_for_leader().await?;
    let follower = cluster.ids().into_iter().find(|id| *id != leader).context("no follower")?;
    let at = |id| Endpoint::from_shared(format!("http://{}", cluster.node(id).client_address()));
    let (to_leader, to_follower) = (at(leader)?, at(follower)?);
    let channel =
        Dialer::tcp().encrypted(&ClientTls::of_secrets(&secret).map_err(Error::msg)?).connect(&to_leader).await?;
    let mut access = AccessServiceClient::new(channel.clone());
    let mut change =
        async |change| access.change(v1::ChangeAccessRequest { change: Some(change), version: None }).await;
    change(access_grant(ACCESS_TOKEN)).await?;

    let mut locks = LockServiceClient::new(to_follower.connect().await?);
    locks.acquire(acquire_request_with_token("before")).await.context("the acquire should be allowed")?;
    cluster.node_mut(follower).pause()?;
    let delayed_acquire = tokio::spawn(async move { locks.acquire(acquire_request_with_token("after")).await });
    change(Change::Revoke(v1::RevokeAccess { name: "worker".to_owned() })).await?;
    cluster.node_mut(follower).resume();
    let rejection = tokio::time::timeout(CLUSTER_TIMEOUT, delayed_acquire)
        .await??
        .err()
        .context("a revoked principal must fail")?;
    ensure!(rejection.code() == Code::Unauthenticated, "{rejection:?}");
    let get = v1::GetRequest { name: "after".to_owned(), ..Default::default() };
    let lock = LockServiceClient::new(channel).get(get).await?.into_inner().lock.context("no lock in response")?;
    ensure!(lock.holders.is_empty(), "{lock:?}");
    Ok(())
}

/// Writes a new cluster secret and its CA certificate, and returns both paths.
fn write_secret_files(dir: &Path) -> Result<(PathBuf, PathBuf)> {
    let secret = ClusterSecret::generate().map_err(Error::msg)?;
    let (file, ca_file) = (dir.join("secret"), dir.join("ca.pem"));
    std::fs::write(&file, secret.line())?;
    std::fs::write(&ca_file, ca_certificates_pem(&[secret]).map_err(Error::msg)?)?;
    Ok((file, ca_file))
}

/// Checks that every running node accepts a client with a token and rejects a client without one.
async fn ensure_token_required(
    cluster: &Cluster,
    anonymous: &ClientOptions,
    authenticated: &ClientOptions,
    phase: &str,
) -> Result<()> {
    for id in cluster.ids().into_iter().filter(|id| cluster.node(*id).is_responsive()) {
        let at = |options: &ClientOptions| {
            let endpoints = vec![cluster.node(id).client_address()];
            ClientOptions { endpoints, ..options.clone() }.without_discovery()
        };
        let name = format!("{phase}-{id}");
        let client = Client::connect(at(anonymous)).await?;
        match client.lock(&name).own_lease().try_acquire().await {
            Err(leasehold_client::Error::Refused { reason, .. }) if reason == "TOKEN_NEEDED" => {}
            other => bail!("{phase}: node {id} returned {other:?} to a client without a token"),
        }
        let client = Client::connect(at(authenticated)).await?;
        client.lock(&name).own_lease().try_acquire().await.with_context(|| format!("{phase}: through node {id}"))?;
    }
    Ok(())
}

/// Returns the response to a plaintext HTTP/2 connection.
async fn plaintext_response(address: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(HTTP2_PREFACE).await?;
    let mut response = [0; 200];
    let read = tokio::time::timeout(CLUSTER_TIMEOUT, stream.read(&mut response)).await??;
    Ok(String::from_utf8_lossy(&response[..read]).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_stay_required_across_failover_and_plaintext_restart() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let dir = tempfile::tempdir()?;
    let (secret, ca_file) = write_secret_files(dir.path())?;
    let options = ClusterOptions { secret_file: Some(secret.clone()), ..ClusterOptions::default() };
    let mut cluster = Cluster::start(options).await?;
    let operator = ClientOptions::new(cluster.endpoints()).with_secret_file(&secret)?;
    let anonymous = ClientOptions::new(cluster.endpoints()).with_authority_file(&ca_file)?;
    let token = AccessToken::generate();
    let authenticated = anonymous.clone().with_token(token.text())?;
    change_access(&operator, access_grant(token.text())).await?;
    change_access(&operator, Change::Require(v1::RequireAccess { on: true, dry_run: false })).await?;
    ensure_token_required(&cluster, &anonymous, &authenticated, "required").await?;

    let leader = cluster.wait_for_leader().await?;
    cluster.node_mut(leader).kill()?;
    cluster.wait_for_leader().await?;
    ensure_token_required(&cluster, &anonymous, &authenticated, "without its leader").await?;

    // Restart the node with plaintext allowed. This must apply only to clients, not to peers, which can write to the
    // log.
    let file = secret.to_str().context("non-UTF-8 path")?;
    cluster.node_mut(leader).set_extra_args(&["--secret-file", file, "--plaintext", "allow"]);
    cluster.node_mut(leader).start()?;
    cluster.wait_until_all_applied().await?;
    let node = cluster.node(leader);
    let response = plaintext_response(&node.peer_address()).await?;
    ensure!(response.contains("takes only TLS"), "{response:?}");
    let response = plaintext_response(&node.client_address()).await?;
    ensure!(!response.contains("takes only TLS"), "clients should not need TLS: {response:?}");
    let is_logged = || async { node.log_text().contains("the peer port now accepts only TLS").then_some(()) };
    eventually(CLUSTER_TIMEOUT, "the node logs that its peer port needs TLS", is_logged).await?;
    let is_listed_in_status = || async {
        let advice = cluster_status(&operator).await.ok()?.advice;
        advice.contains(&format!("accept plaintext (IDs: {leader})")).then_some(())
    };
    eventually(CLUSTER_TIMEOUT, "the status names the open node", is_listed_in_status).await?;
    ensure_token_required(&cluster, &anonymous, &authenticated, "beside an open node").await
}
