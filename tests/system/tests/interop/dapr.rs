//! Runs Dapr's unmodified Python SDK against three real nodes that stand in for sidecars. Checks that the SDK behaves
//! as documented, that mutual exclusion holds even when the leader is killed, and that failed calls leave no lock
//! behind.

use std::fs;
use std::path::Path;
use std::slice;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_proto::v1;
use leasehold_proto::v1::lock_service_client::LockServiceClient;
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{
    CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually, free_port, leasehold_binary, send_http,
};
use leasehold_testkit::third_party::Program;
use leasehold_testkit::third_party::tools::{self, Launcher};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::transport::Endpoint;

use crate::checker::{Hold, check_holds, collect_holds};
use crate::contention::{WORKLOAD_TIMEOUT, wait_for_holds};

const STORE_NAME: &str = "lockstore";
/// Time allowed for the behavior suite to run against all nodes.
const BEHAVIOR_SUITE_TIMEOUT: Duration = Duration::from_secs(120);
/// Only a few locks, so that they are contended.
const LOCK_NAMES: [&str; 2] = ["contended-a", "contended-b"];
const WORKER_COUNT: usize = 6;
/// Number of holds required before the leader is killed, while it is down, and after it restarts.
const HOLDS_PER_PHASE: usize = 40;
/// Maximum number of attempts to make an acquire commit after its client has abandoned it. An attempt can fail because
/// the leader, whose followers are paused, may step down and its entry be discarded.
const LATE_COMMIT_ATTEMPTS: usize = 10;

fn cluster_options() -> ClusterOptions {
    let config_lines =
        vec!["[[dapr.stores]]".into(), format!("name = \"{STORE_NAME}\""), "app-id = \"default\"".into()];
    ClusterOptions { config_lines, ..ClusterOptions::default() }
}

fn start_program(name: &str, python: &Launcher, script: &str, cluster: &Cluster) -> Result<Program> {
    let node = |id| format!("{}/{}", cluster.node(id).client_address(), cluster.node(id).http_address());
    let nodes: Vec<String> = cluster.ids().into_iter().map(node).collect();
    start_with_sidecars(&nodes, name, python, script, cluster)
}

/// Starts a program that uses `nodes` as its sidecars. Each element has the form `GRPC_ADDRESS/HTTP_ADDRESS`.
fn start_with_sidecars(
    nodes: &[String],
    name: &str,
    python: &Launcher,
    script: &str,
    cluster: &Cluster,
) -> Result<Program> {
    let mut command = python.command();
    command.arg(tools::programs_dir().join("dapr").join(script));
    command.env("LEASEHOLD_DAPR", nodes.join(",")).env("LEASEHOLD_DAPR_STORE", STORE_NAME);
    command.env("LEASEHOLD_BIN", leasehold_binary()?).env("LEASEHOLD_ENDPOINTS", cluster.endpoints().join(","));
    command.env("LEASEHOLD_LOCKS", LOCK_NAMES.join(",")).env("LEASEHOLD_WORKERS", WORKER_COUNT.to_string());
    Program::start(name, command)
}

fn find_dapr_python() -> Result<Option<Launcher>> {
    tools::find_python(&["dapr.clients", "dapr.aio.clients"])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn python_sdk_passes_behavior_suite_on_every_node() -> Result<()> {
    let Some(python) = find_dapr_python()? else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(cluster_options()).await?;
    let output =
        start_program("behaviours", &python, "behaviours.py", &cluster)?.finish(BEHAVIOR_SUITE_TIMEOUT).await?;
    for address in cluster.endpoints() {
        ensure!(output.iter().filter(|line| line.contains(&address)).count() == 6, "through {address}: {output:#?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mutual_exclusion_holds_across_leader_kill() -> Result<()> {
    let Some(python) = find_dapr_python()? else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(cluster_options()).await?;
    let mut program = start_program("contend", &python, "contend.py", &cluster)?;
    let outcome = kill_and_restart_leader(&mut cluster, &mut program).await;
    outcome.with_context(|| program.diagnostics())?;
    let diagnostics = program.diagnostics();
    let holds = collect_holds(vec![program], WORKLOAD_TIMEOUT).await?;
    let holds_path = save_holds(&holds)?;
    check_holds(&holds, cluster.ids().len(), "dapr-grpc")
        .with_context(|| format!("{diagnostics}\nthe holds are kept in {holds_path}"))?;
    for prefix in ["dapr-aio-", "dapr-"] {
        let matching = holds.iter().filter(|hold| hold.worker.starts_with("dapr-aio-") == (prefix == "dapr-aio-"));
        ensure!(matching.count() > 0, "no worker {prefix}… held a lock");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn real_sidecar_fails_over_when_its_node_is_killed() -> Result<()> {
    let (Some(daprd), Some(python)) = (tools::find_daprd(), find_dapr_python()?) else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(ClusterOptions { redis: true, ..cluster_options() }).await?;
    let dir = tempfile::tempdir()?;
    fs::write(dir.path().join("lockstore.yaml"), crate::dapr_sidecars::component_with_sentinel(&cluster)?)?;
    let [grpc, http] = [free_port()?.to_string(), free_port()?.to_string()];
    let mut command = daprd.command();
    // Use the default app id, which the nodes also assume when an application connects without a sidecar and does not
    // identify itself.
    command.args(["--app-id", "default", "--dapr-grpc-port", &grpc, "--dapr-http-port", &http]);
    command.args(["--placement-host-address", "", "--scheduler-host-address", "", "--enable-metrics=false"]);
    command.arg("--resources-path").arg(dir.path()).env("DAPR_HOST_IP", "127.0.0.1");
    let mut sidecar = Program::start("daprd", command)?;
    let sidecars = [format!("127.0.0.1:{grpc}/127.0.0.1:{http}")];
    let mut program = start_with_sidecars(&sidecars, "contend", &python, "contend.py", &cluster)?;
    for id in cluster.ids() {
        wait_for_holds(slice::from_mut(&mut program), HOLDS_PER_PHASE, "with all nodes")
            .await
            .with_context(|| program.diagnostics() + &sidecar.diagnostics())?;
        cluster.node_mut(id).kill()?;
        wait_for_holds(slice::from_mut(&mut program), HOLDS_PER_PHASE, "without one")
            .await
            .with_context(|| program.diagnostics() + &sidecar.diagnostics())?;
        cluster.node_mut(id).start()?;
        cluster.wait_until_all_applied().await?;
    }
    sidecar.ensure_running()?;
    check_holds(&collect_holds(vec![program], WORKLOAD_TIMEOUT).await?, 1, "redis")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sdk_reports_unhealthy_and_acquires_nothing_without_leader() -> Result<()> {
    let Some(python) = find_dapr_python()? else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(cluster_options()).await?;
    let leader = cluster.wait_for_leader().await?;
    let other = cluster.ids().into_iter().find(|id| *id != leader).context("no follower")?;
    cluster.node_mut(leader).kill()?;
    cluster.node_mut(other).kill()?;
    let program = start_program("contend", &python, "contend.py", &cluster)?;
    let is_reported = || async { program.diagnostics().contains("Health check on").then_some(()) };
    eventually(CLUSTER_TIMEOUT, "the SDK reports that a node is not healthy", is_reported)
        .await
        .with_context(|| program.diagnostics())?;
    ensure!(program.line_count() == 0, "{}", program.diagnostics());
    Ok(())
}

/// Checks that the program keeps acquiring locks before the leader is killed, while it is down, and after it restarts.
async fn kill_and_restart_leader(cluster: &mut Cluster, program: &mut Program) -> Result<()> {
    wait_for_holds(slice::from_mut(program), HOLDS_PER_PHASE, "all nodes").await?;
    let leader = cluster.wait_for_leader().await?;
    cluster.node_mut(leader).kill()?;
    wait_for_holds(slice::from_mut(program), HOLDS_PER_PHASE, "without the leader").await?;
    cluster.node_mut(leader).start()?;
    wait_for_holds(slice::from_mut(program), HOLDS_PER_PHASE, "with the old leader back").await
}

fn save_holds(holds: &[Hold]) -> Result<String> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/artifacts");
    fs::create_dir_all(dir)?;
    let path = format!("{dir}/dapr-holds.txt");
    let lines: Vec<String> = holds.iter().map(|hold| format!("{hold:?}")).collect();
    fs::write(&path, lines.join("\n"))?;
    Ok(path)
}

/// Sends a lock request over HTTP without reading the response.
async fn send_lock_request(http: &str, resource: &str) -> Result<TcpStream> {
    let body = format!(r#"{{"resourceId":"{resource}","lockOwner":"o","expiryInSeconds":3600}}"#);
    send_http(http, &format!("POST /v1.0-alpha1/lock/{STORE_NAME}"), "", &body).await
}

async fn get_lock(address: &str, resource: &str) -> Option<v1::LockInfo> {
    let channel = Endpoint::from_shared(format!("http://{address}")).ok()?.connect().await.ok()?;
    let request = v1::GetRequest { name: format!("lock||default||{resource}"), ..Default::default() };
    LockServiceClient::new(channel).get(request).await.ok()?.into_inner().lock
}

/// Returns the contents of the files in `dir`. Log files are preallocated, so their size does not reveal a write.
fn read_files(dir: &Path) -> Vec<Vec<u8>> {
    let files = fs::read_dir(dir).into_iter().flatten().filter_map(Result::ok);
    files.filter_map(|file| fs::read(file.path()).ok()).collect()
}

/// How the client abandons its acquire while the entry is in the leader's log but cannot commit.
#[derive(Debug, Clone, Copy)]
enum ClientBehavior {
    Disconnects,
    ReceivesError,
}

/// Lets an acquire commit after its client has abandoned it, and checks that the lock does not stay held. Returns
/// whether the late grant occurred.
async fn commit_abandoned_acquire(cluster: &mut Cluster, behavior: ClientBehavior, resource: &str) -> Result<bool> {
    let leader = cluster.wait_until_all_applied().await?;
    let followers: Vec<u64> = cluster.ids().into_iter().filter(|id| *id != leader).collect();
    let log = cluster.node(leader).data_dir().join("log/wal");
    let http = cluster.node(leader).http_address();
    for follower in &followers {
        cluster.node_mut(*follower).pause()?;
    }
    let before = read_files(&log);
    let mut stream = send_lock_request(&http, resource).await?;
    let written = || async { (read_files(&log) != before).then_some(()) };
    let written = eventually(Duration::from_secs(3), "the acquire is in the log", written).await;
    match behavior {
        ClientBehavior::Disconnects => {
            // Wait for the node to notice the disconnect and close its side. A grant before that would count as
            // delivered.
            stream.shutdown().await?;
            let mut response = String::new();
            tokio::time::timeout(CLUSTER_TIMEOUT, stream.read_to_string(&mut response)).await??;
            ensure!(!response.contains(r#""success":true"#), "granted without a quorum: {response}");
        }
        ClientBehavior::ReceivesError => {
            let mut response = String::new();
            tokio::time::timeout(CLUSTER_TIMEOUT, stream.read_to_string(&mut response)).await??;
            ensure!(response.starts_with("HTTP/1.1 500 ") && response.contains("ERR_TRY_LOCK"), "{response}");
        }
    }
    for follower in &followers {
        cluster.node_mut(*follower).resume();
    }
    cluster.wait_until_all_applied().await?;
    let address = cluster.node(leader).client_address();
    let free = || async { get_lock(&address, resource).await.filter(|lock| lock.holders.is_empty()) };
    let lock = eventually(CLUSTER_TIMEOUT, "the undelivered grant is released", free).await;
    let current = get_lock(&address, resource).await;
    let lock = lock.with_context(|| format!("{resource} through node {leader} is {current:?}"))?;
    Ok(written.is_ok() && lock.last_lost() == v1::LossReason::Cancelled)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn abandoned_acquire_that_commits_late_leaves_no_lock() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(cluster_options()).await?;
    for behavior in [ClientBehavior::Disconnects, ClientBehavior::ReceivesError] {
        let mut granted = false;
        for number in 0..LATE_COMMIT_ATTEMPTS {
            granted =
                granted || commit_abandoned_acquire(&mut cluster, behavior, &format!("{behavior:?}-{number}")).await?;
        }
        ensure!(granted, "{behavior:?}: inconclusive, no acquire was granted late in {LATE_COMMIT_ATTEMPTS} attempts");
    }
    Ok(())
}
