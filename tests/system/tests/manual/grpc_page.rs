//! Runs the commands of docs/grpc.md, and tests the client in examples/grpc under faults.

use std::os::unix::fs::symlink;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use leasehold_system_tests::{DevNode, code_blocks};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually, leasehold_binary};
use leasehold_testkit::third_party::tools;
use leasehold_testkit::workspace_root;
use serde_json::Value;
use tempfile::TempDir;

use crate::cluster_script::ClusterScript;
use crate::curl_sessions::run_session;
use crate::recipes::host::Host;

const PAGE: &str = include_str!("../../../../docs/grpc.md");
const EXAMPLE_README: &str = include_str!("../../../../examples/grpc/README.md");
/// The TTL that client.py requests.
const TTL_MS: u64 = 10_000;
/// What work.py prints after each successful check of its lock.
const WORKING: &str = "working under fencing token";

fn is_grpcurl_installed() -> bool {
    let is_installed = Command::new("grpcurl").arg("--version").output().is_ok();
    if !is_installed {
        leasehold_testkit::report_skipped("grpcurl is not installed (.ci/install installs it)");
    }
    is_installed
}

/// Returns the first block of commands in `page` that contains `text`.
fn find_commands(page: &str, text: &str) -> Result<String> {
    let block = code_blocks(page).into_iter().find(|block| block.language == "sh" && block.text.contains(text));
    Ok(block.with_context(|| format!("no commands contain {text:?}"))?.text)
}

/// Returns a shell that runs `script` in `dir`, with `leasehold` in its `PATH`.
fn shell(dir: &TempDir, script: &str) -> Result<Command> {
    let binaries = leasehold_binary()?.parent().context("a directory")?;
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("cd \"$0\"\n{script}")]).arg(dir.path());
    shell.env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH")?));
    shell.env("PYTHONDONTWRITEBYTECODE", "1").env("TMPDIR", dir.path());
    Ok(shell)
}

fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command.output()?;
    let (stdout, stderr) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "{command:?}: {}\n{stdout}\n{stderr}", output.status);
    Ok(stdout.into_owned())
}

#[test]
fn documented_grpcurl_commands_succeed() -> Result<()> {
    if !is_grpcurl_installed() {
        return Ok(());
    }
    let mut blocks = code_blocks(PAGE);
    blocks.retain(|block| block.heading == "Lock and unlock");
    let dev = DevNode::start()?;
    ensure!(run_session(&dev, &blocks, "grpcurl ")? == 2, "the section should lock, and then renew and unlock");
    ensure!(dev.holder_token("orders").is_none(), "the lock is still held");

    let value = "MTAuMC4wLjU6ODA4MA==";
    let lock = find_commands(PAGE, "MutexService/Lock")?;
    dev.run_shell(&lock.replace(r#""ttl_ms""#, &format!(r#""value": "{value}", "ttl_ms""#)))?;
    let printed: Value = serde_json::from_str(&dev.run_shell(&find_commands(PAGE, "LockService/Get")?)?)?;
    ensure!(printed["lock"]["holders"][0]["value"] == value, "{printed}");
    Ok(())
}

#[test]
fn documented_grpcurl_command_uses_tls_and_access_token() -> Result<()> {
    if !is_grpcurl_installed() {
        return Ok(());
    }
    let (dir, mut cluster) = (tempfile::tempdir()?, ClusterScript::new()?);
    cluster.secret = Some(dir.path().join("secret"));
    cluster.run_ok(&["up", "1"])?;
    let node = cluster.client_address(1);
    let as_admin = |arguments: &str| {
        stdout_of(&mut shell(
            &dir,
            &format!("LEASEHOLD_ENDPOINTS={node} LEASEHOLD_SECRET_FILE=secret leasehold {arguments}"),
        )?)
    };
    as_admin("access grant billing --namespace billing --not-for-redis > billing.token")?;
    let printed = stdout_of(&mut shell(&dir, &find_commands(PAGE, "-cacert")?.replace("127.0.0.1:7400", &node))?)?;
    let lock: Value = serde_json::from_str(&as_admin("get orders --namespace billing -o json")?)?;
    ensure!(lock["holders"][0]["principal"] == "billing", "{printed}\n{lock}");
    Ok(())
}

#[test]
fn example_has_the_documented_service_config_and_length() -> Result<()> {
    let read = |name: &str| std::fs::read_to_string(workspace_root().join("examples/grpc").join(name));
    let config = code_blocks(PAGE).into_iter().find(|block| block.language == "json").context("a service config")?;
    ensure!(config.text == read("service_config.json")?, "docs/grpc.md and service_config.json differ");
    let line_count = read("client.py")?.lines().count();
    ensure!(line_count <= 50, "client.py has {line_count} lines, but docs/grpc.md promises 50");
    Ok(())
}

/// A stand-in for the checkout, with the stubs that the page's command generates.
struct Example {
    dir: TempDir,
    python: String,
}

impl Example {
    /// Returns `None`, and reports the test as skipped, if no Python has gRPC.
    fn prepare() -> Result<Option<Self>> {
        let Some(python) = tools::find_python(&["grpc", "grpc_tools", "sqlite3"])? else { return Ok(None) };
        let example = Self { dir: tempfile::tempdir()?, python: python.command().get_program().display().to_string() };
        for name in ["proto", "examples"] {
            symlink(workspace_root().join(name), example.dir.path().join(name))?;
        }
        stdout_of(&mut example.command(&find_commands(PAGE, "grpc_tools.protoc")?)?)?;
        Ok(Some(example))
    }

    fn command(&self, script: &str) -> Result<Command> {
        shell(&self.dir, &script.replace("python3 ", &format!("'{}' ", self.python)))
    }

    /// Starts work.py with the addresses of `nodes`.
    fn start_client(&self, name: &str, cluster: &ClusterScript, nodes: &[u16]) -> Result<Host> {
        let addresses: Vec<_> = nodes.iter().map(|node| cluster.client_address(*node)).collect();
        let mut client = self.command(&find_commands(EXAMPLE_README, "work.py")?)?;
        client.env("LEASEHOLD_ENDPOINTS", addresses.join(","));
        Host::start_unconfigured(name, self.dir.path(), client)
    }
}

fn start_cluster() -> Result<ClusterScript> {
    let cluster = ClusterScript::new()?;
    cluster.run_ok(&["up", "3"])?;
    Ok(cluster)
}

/// Waits until `node` reports a lock `orders` for which `condition` holds, and returns that lock.
async fn wait_for_lock(
    cluster: &ClusterScript,
    node: u16,
    what: &str,
    condition: impl Fn(&Value) -> bool,
) -> Result<Value> {
    let binary = leasehold_binary()?;
    let get = || async {
        let arguments = ["get", "orders", "-o", "json", "--endpoints", &cluster.client_address(node)];
        serde_json::from_str(&stdout_of(Command::new(binary).args(arguments)).ok()?).ok().filter(&condition)
    };
    eventually(2 * CLUSTER_TIMEOUT, what, get).await
}

fn work_count(client: &Host) -> usize {
    client.output().matches(WORKING).count()
}

/// Applies `fault` to node 1, which gets every third call of the channel, and checks that the grant outlasts the TTL.
async fn check_client_keeps_lock(fault: &str) -> Result<()> {
    let Some(example) = Example::prepare()? else { return Ok(()) };
    let cluster = start_cluster()?;
    let client = example.start_client("client", &cluster, &[1, 2, 3])?;
    client.wait_for_output(WORKING).await?;
    cluster.run_ok(&[fault, "1"])?;

    let held_ms = |lock: &Value| lock["holders"][0]["held_ms"].as_u64();
    let before = wait_for_lock(&cluster, 2, "node 2 responds", |_| true).await?;
    let end_without_renewal = held_ms(&before).with_context(|| client.output())? + TTL_MS;
    let is_decided = |lock: &Value| held_ms(lock).is_none_or(|held_ms| held_ms > end_without_renewal);
    let after = wait_for_lock(&cluster, 2, "the grant ends or outlasts its TTL", is_decided).await?;
    ensure!(after["holders"][0]["token"] == before["holders"][0]["token"], "{after}\n{}", client.output());

    let count = work_count(&client);
    let has_worked = || async { (work_count(&client) > count).then_some(()) };
    eventually(CLUSTER_TIMEOUT, "the client still works", has_worked).await.with_context(|| client.output())
}

#[tokio::test]
async fn example_client_keeps_lock_when_a_node_is_killed() -> Result<()> {
    check_client_keeps_lock("kill").await
}

#[tokio::test]
async fn example_client_keeps_lock_when_a_node_is_frozen() -> Result<()> {
    check_client_keeps_lock("stop").await
}

#[tokio::test]
async fn example_client_keeps_lock_when_a_node_is_isolated() -> Result<()> {
    check_client_keeps_lock("isolate").await
}

/// The channel repeats `Lock` on another node, and the validity of that response counts from the first attempt. After a
/// wait of more than one TTL, it is over when it arrives, so the client must renew before it starts.
#[tokio::test]
async fn example_waiter_works_after_its_node_freezes() -> Result<()> {
    let Some(example) = Example::prepare()? else { return Ok(()) };
    let cluster = start_cluster()?;
    let leasehold = |arguments: &str| {
        let node = cluster.client_address(3);
        stdout_of(&mut example.command(&format!("leasehold {arguments} --endpoints {node}"))?)
    };
    leasehold("acquire orders --ttl 1h")?;
    // Node 2 is down for now, so the waiter's call is on node 1.
    cluster.run_ok(&["kill", "2"])?;
    let waiter = example.start_client("waiter", &cluster, &[1, 2])?;
    let lock = wait_for_lock(&cluster, 3, "the waiter is queued", |lock| lock["waiter_count"] == 1).await?;
    cluster.run_ok(&["up"])?;
    cluster.run_ok(&["stop", "1"])?;
    leasehold(&format!("release orders {}", lock["holders"][0]["token"].as_str().context("a token")?))?;

    let has_started = || async { (work_count(&waiter) > 0 || waiter.output().contains("lost orders")).then_some(()) };
    eventually(2 * CLUSTER_TIMEOUT, "the waiter gets the lock", has_started).await.with_context(|| waiter.output())?;
    ensure!(work_count(&waiter) > 0, "{}", waiter.output());
    Ok(())
}

/// No response reports the loss to the holder, so only its own clock can stop it.
#[tokio::test]
async fn example_client_without_quorum_stops_before_its_successor_starts() -> Result<()> {
    let Some(example) = Example::prepare()? else { return Ok(()) };
    let cluster = start_cluster()?;
    let mut holder = example.start_client("holder", &cluster, &[1])?;
    holder.wait_for_output(WORKING).await?;
    let successor = example.start_client("successor", &cluster, &[2, 3])?;
    wait_for_lock(&cluster, 2, "the successor is queued", |lock| lock["waiter_count"] == 1).await?;
    ensure!(work_count(&successor) == 0, "the successor works while it is queued:\n{}", successor.output());

    cluster.run_ok(&["isolate", "1"])?;
    successor.wait_for_output(WORKING).await?;
    let count = work_count(&holder);
    holder.wait_for_exit().await?;
    // The holder may have been paused between one check and its output.
    ensure!(work_count(&holder) <= count + 1, "two clients worked at once:\n{}", holder.output());
    ensure!(holder.output().contains("lost orders"), "{}", holder.output());
    Ok(())
}

#[tokio::test]
async fn example_client_unlocks_after_an_interrupted_lock() -> Result<()> {
    let Some(example) = Example::prepare()? else { return Ok(()) };
    let cluster = Cluster::start(ClusterOptions { nodes: 1, ..ClusterOptions::default() }).await?;
    // The interrupt arrives after the grant, and before the client has seen the response.
    let program = "
import client
def interrupted(request, timeout, send=client.STUB.Lock):
    request.ttl_ms = 300_000
    send(request, timeout=timeout)
    raise KeyboardInterrupt
client.STUB.Lock = interrupted
try:
    with client.lock('orders'): pass
except KeyboardInterrupt: print('interrupted')";
    let script = format!("PYTHONPATH=gen:examples/grpc python3 -c \"{program}\"\nleasehold acquire orders --try");
    let printed = stdout_of(example.command(&script)?.env("LEASEHOLD_ENDPOINTS", cluster.node(1).client_address()))?;
    ensure!(printed.starts_with("interrupted"), "{printed}");
    Ok(())
}

#[test]
fn example_client_passes_chaos() -> Result<()> {
    let Some(example) = Example::prepare()? else { return Ok(()) };
    let commands = find_commands(EXAMPLE_README, "--duration 20s")?;
    // A busy machine needs longer to reach enough takeovers.
    for duration in ["20s", "60s", "180s"] {
        let output = example.command(&commands.replace("20s", duration))?.output()?;
        let report = String::from_utf8_lossy(&output.stdout);
        if report.contains("INCONCLUSIVE") {
            eprintln!("{report}");
            continue;
        }
        ensure!(output.status.success(), "{report}\n{}", String::from_utf8_lossy(&output.stderr));
        ensure!(report.contains("PASSED: the check succeeded") && !report.contains("deposited 0,"), "{report}");
        return Ok(());
    }
    bail!("every run was inconclusive")
}
