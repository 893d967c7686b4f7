//! Sends invalid input through real sockets and the CLI. The node must reject it clearly, leave its state unchanged,
//! and keep running.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_proto::v1::{self, AcquireRequest, LockRequest, ReleaseRequest, RenewLease, RenewRequest};
use leasehold_system_tests::{acquire_cluster_permit, test_seed};
use leasehold_testkit::cluster::{Cluster, ClusterOptions, leasehold_binary};
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};
use tonic_types::StatusExt;

const GARBAGE_ROUNDS: usize = 40;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn garbage_on_any_port_closes_connection_without_crashing_node() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut rng = StdRng::seed_from_u64(test_seed("garbage_on_any_port_closes_connection_without_crashing_node"));
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let node = cluster.node(1);
    let addresses = [node.client_address(), node.peer_address(), node.http_address()];
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
    for address in &addresses {
        for round in 0..GARBAGE_ROUNDS {
            let mut bytes = vec![0; rng.random_range(1..4_000)];
            rng.fill_bytes(&mut bytes);
            // Half of the inputs start with a valid HTTP/2 preface.
            if round % 2 == 0 {
                bytes.splice(0..0, preface.iter().copied());
            }
            let mut stream = TcpStream::connect(address)?;
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            // Ignore errors: the node may have already closed the connection, as it should.
            let _ = stream.write_all(&bytes).and_then(|()| stream.shutdown(std::net::Shutdown::Write));
            let mut response = Vec::new();
            match stream.read_to_end(&mut response) {
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {}
                Err(error) => anyhow::bail!("{address} kept a connection full of garbage open: {error}"),
            }
        }
    }
    ensure!(cluster.node_mut(1).poll_exit().is_none(), "node 1 ended:\n{}", cluster.node(1).log_tail());
    ensure!(!cluster.node(1).log_text().contains("panicked"), "{}", cluster.node(1).log_tail());
    cluster.wait_until_all_applied().await?;
    let mut service = connect(&cluster).await?;
    acquire_free_lock(&mut service, "after").await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_requests_are_rejected_with_field_name_and_no_effect() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("invalid_requests_are_rejected_with_field_name_and_no_effect");
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let mut service = connect(&cluster).await?;
    let (token, lease) = acquire_free_lock(&mut service, "held").await?;
    let (other, _) = acquire_free_lock(&mut service, "other").await?;
    let long = "x".repeat(513);
    type RequestMutation<'a> = &'a dyn Fn(&mut AcquireRequest);
    let cases: [(&str, &str, RequestMutation<'_>); 9] = [
        ("locks[0].name", "empty", &|request| request.locks[0].name.clear()),
        ("locks[0].name", "512", &|request| request.locks[0].name.clone_from(&long)),
        ("locks[0].name", "control", &|request| request.locks[0].name = "a\nb".into()),
        ("locks", "at least one", &|request| request.locks.clear()),
        ("owner", "empty", &|request| request.owner.clear()),
        ("ttl_ms", "100", &|request| request.ttl_ms = 1),
        ("ttl_ms", "86400000", &|request| request.ttl_ms = u64::MAX),
        ("wait_ms", "30000", &|request| request.wait_ms = Some(30_001)),
        ("metadata", "1024", &|request| request.metadata = "m".repeat(1_025)),
    ];
    for (field, expected_text, mutate) in cases {
        let mut request = acquire_request("fresh");
        mutate(&mut request);
        let status = service.acquire(request).await.err().with_context(|| format!("{field} was taken"))?;
        ensure_rejected(&status, Code::InvalidArgument, field, expected_text)?;
    }
    let zero = AcquireRequest { wait_ms: Some(0), ..acquire_request("fresh") };
    ensure_rejected(
        &service.acquire(zero).await.err().context("a wait of 0 was accepted")?,
        Code::InvalidArgument,
        "wait_ms",
        "1",
    )?;
    let renew = |lease: &str| RenewRequest {
        leases: vec![RenewLease { lease: lease.into(), ..RenewLease::default() }],
        ..RenewRequest::default()
    };
    let malformed = service.renew(renew("nonsense")).await.err().context("a malformed lease was renewed")?;
    ensure_rejected(&malformed, Code::InvalidArgument, "leases[0].lease", "hexadecimal")?;
    let unknown = service.renew(renew("00000000000000ff")).await?.into_inner();
    ensure!(!unknown.leases[0].alive, "an unknown lease is alive: {unknown:?}");
    let release = |name: &str, token| ReleaseRequest { name: name.into(), token, ..ReleaseRequest::default() };
    for (name, token) in [("held", other), ("other", token), ("held", token + (1 << 40))] {
        let status = service.release(release(name, token)).await.err().context("a wrong token was accepted")?;
        ensure!(status.code() == Code::FailedPrecondition, "{name} with token {token}: {status:?}");
    }
    // Releasing with a stale token is not an error and does not affect the current holder.
    ensure!(service.release(release("other", other)).await?.into_inner().released, "holder's release failed");
    let (newer, _) = acquire_free_lock(&mut service, "other").await?;
    let stale = service.release(release("other", other)).await?.into_inner();
    ensure!(!stale.released, "a stale token released token {newer}");
    for (name, token) in [("held", token), ("other", newer)] {
        let get = v1::GetRequest { name: name.into(), ..Default::default() };
        let lock = service.get(get).await?.into_inner().lock.context("a lock")?;
        ensure!(lock.holders.len() == 1 && lock.holders[0].token == token, "the holder of {name} changed: {lock:?}");
    }
    let fresh = service.get(v1::GetRequest { name: "fresh".into(), ..Default::default() }).await?.into_inner();
    ensure!(
        fresh.lock.is_none_or(|lock| lock.holders.is_empty() && lock.waiters.is_empty()),
        "a rejected acquire left state"
    );
    ensure!(service.renew(renew(&lease)).await?.into_inner().leases[0].alive, "the lease ended");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cli_reports_errors_with_distinct_exit_codes() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    test_seed("cli_reports_errors_with_distinct_exit_codes");
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let endpoints = cluster.endpoints().join(",");
    let run = |arguments: &[&str]| run_cli(&endpoints, arguments);
    let held = run(&["acquire", "held", "--try", "--ttl", "60s", "-o", "json"])?;
    let held: serde_json::Value = serde_json::from_slice(&held.stdout)?;
    let token = held["token"].as_str().context("the token is not a string")?.to_owned();
    let long = "x".repeat(513);
    for (code, expected_text, arguments) in [
        (64, "NAME", vec!["acquire", "", "--try"]),
        (64, "512", vec!["acquire", &long, "--try"]),
        (64, "control", vec!["acquire", "a\tb", "--try"]),
        (64, "100", vec!["acquire", "a", "--try", "--ttl", "1ms"]),
        (64, "500ms", vec!["acquire", "a", "--ttl", "nonsense"]),
        (64, "unrecognized", vec!["frobnicate"]),
        (64, "hexadecimal", vec!["renew", "nonsense"]),
        (65, "lease", vec!["renew", "00000000000000ff"]),
        (65, "token", vec!["release", "held", "9007199254740991"]),
        (65, "token", vec!["release", "other", &token]),
        (75, "held", vec!["acquire", "held", "--try"]),
        (75, "held", vec!["acquire", "held", "--wait", "300ms"]),
    ] {
        let output = run(&arguments)?;
        let (out, err) = stdout_and_stderr(&output);
        ensure!(output.status.code() == Some(code), "{arguments:?}: {}, not {code}\n{out}\n{err}", output.status);
        ensure!(
            err.contains(expected_text) || out.contains(expected_text),
            "{arguments:?} did not print `{expected_text}`:\n{out}\n{err}"
        );
    }
    let released = run(&["release", "held", &token])?;
    ensure!(released.status.success(), "the release failed: {}", stdout_and_stderr(&released).1);
    let again = run(&["release", "held", &token, "-o", "json"])?;
    let response: serde_json::Value = serde_json::from_slice(&again.stdout)?;
    ensure!(again.status.success() && response["released"] == false, "expected released=false: {response}");
    let unreachable = run_cli("127.0.0.1:1", &["acquire", "a", "--try", "--timeout", "1s"])?;
    ensure!(
        unreachable.status.code() == Some(69),
        "expected exit code 69: {} {}",
        unreachable.status,
        stdout_and_stderr(&unreachable).1
    );
    Ok(())
}

fn run_cli(endpoints: &str, arguments: &[&str]) -> Result<Output> {
    Ok(Command::new(leasehold_binary()?).args(arguments).env("LEASEHOLD_ENDPOINTS", endpoints).output()?)
}

fn stdout_and_stderr(output: &Output) -> (String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (text(&output.stdout), text(&output.stderr))
}

async fn connect(cluster: &Cluster) -> Result<LockServiceClient<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{}", cluster.node(1).client_address()))?;
    Ok(LockServiceClient::new(endpoint.connect().await?))
}

fn acquire_request(name: &str) -> AcquireRequest {
    let lock = LockRequest { name: name.into(), ..Default::default() };
    AcquireRequest { locks: vec![lock], owner: "test".into(), ttl_ms: 60_000, ..Default::default() }
}

async fn acquire_free_lock(service: &mut LockServiceClient<Channel>, name: &str) -> Result<(u64, String)> {
    match service.acquire(acquire_request(name)).await?.into_inner().result {
        Some(AcquireResult::Granted(granted)) => Ok((granted.grants[0].token, granted.lease)),
        other => anyhow::bail!("{name} is free, but: {other:?}"),
    }
}

/// Checks that the error has `code`, names `field` in its details, and has `expected_text` in its message.
fn ensure_rejected(status: &Status, code: Code, field: &str, expected_text: &str) -> Result<()> {
    ensure!(status.code() == code, "{field}: {status:?}");
    let details = status.get_error_details();
    let names_field = details.bad_request().is_some_and(|bad| bad.field_violations.iter().any(|it| it.field == field));
    ensure!(names_field, "{field} missing from {details:?}");
    let reason = details.error_info().with_context(|| format!("{field}: no ErrorInfo"))?;
    ensure!(reason.domain == "leasehold" && !reason.reason.is_empty(), "{field}: {reason:?}");
    ensure!(status.message().contains(expected_text), "{field}: `{}` lacks `{expected_text}`", status.message());
    Ok(())
}
