//! Tests what docs/dapr.md says about sidecars: its component file, and the app ids of direct calls.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_system_tests::{acquire_cluster_permit, code_blocks};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually, free_port, send_http};
use leasehold_testkit::third_party::{Program, RespConnection, tools};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

use crate::contention::WORKLOAD_TIMEOUT;
use crate::redis_clients::{options_with_redis, redis_addresses};
use crate::secured::SecuredCluster;

/// More than the calls that can be in flight when a fault begins.
const GRANTS_PER_PHASE: usize = 100;
const BALANCER: &str = "locks.internal:7403";
const WARNING: &str = "fall back to the default app id";

fn page_block(language: &str) -> Result<String> {
    let pages = [include_str!("../../../../docs/dapr.md"), include_str!("../../../../docs/reference/http.md")];
    let mut blocks = pages.into_iter().flat_map(code_blocks);
    Ok(blocks.find(|block| block.language == language).with_context(|| format!("no {language} block"))?.text)
}

/// Returns the page's component file for a plaintext cluster without a balancer.
pub(crate) fn component_with_sentinel(cluster: &Cluster) -> Result<String> {
    let component = page_block("yaml")?.replace(BALANCER, &redis_addresses(cluster).join(","));
    let plaintext = component.split_once("  - name: enableTLS").context("no enableTLS")?.0;
    Ok(format!(
        "{plaintext}  - name: failover\n    value: \"true\"\n  - name: sentinelMasterName\n    value: mymaster\n"
    ))
}

async fn start_balancer(cluster: &Cluster, port: u16, dir: &Path) -> Result<Program> {
    let address = format!("127.0.0.1:{port}");
    let mut config = page_block("haproxy")?.replace("10.0.0.8:7403", &address);
    for node in cluster.ids().into_iter().map(|id| cluster.node(id)) {
        let server = format!("{} port {}", node.redis_address(), node.http_address().replace("127.0.0.1:", ""));
        config = config.replace(&format!("10.0.0.{}:7403 port 7402", node.id()), &server);
    }
    ensure!(!config.contains("10.0.0."), "an address is not mapped to loopback:\n{config}");
    std::fs::write(dir.join("haproxy.cfg"), config)?;
    let mut command = Command::new("haproxy");
    command.args(["-db", "-f", "haproxy.cfg"]).current_dir(dir);
    let balancer = Program::start("haproxy", command)?;
    let is_listening = || async { TcpStream::connect(&address).await.ok() };
    eventually(CLUSTER_TIMEOUT, "haproxy starts", is_listening).await.with_context(|| balancer.diagnostics())?;
    Ok(balancer)
}

/// Returns the entries of `spec.metadata`, and `initTimeout`.
fn component_properties(yaml: &str) -> BTreeMap<&str, &str> {
    let (mut properties, mut name) = (BTreeMap::new(), "");
    for (key, value) in yaml.lines().filter_map(|line| line.split(" #").next()?.trim().split_once(": ")) {
        match key {
            "- name" => name = value,
            "value" => drop(properties.insert(name, value.trim_matches('"'))),
            "initTimeout" => drop(properties.insert(key, value)),
            _ => {}
        }
    }
    properties
}

/// Waits until HAProxy has reported the return of every node that it reported as down.
async fn wait_until_balanced(cluster: &Cluster, balancer: &Program) -> Result<()> {
    cluster.wait_until_caught_up().await?;
    let are_all_up = || async {
        let log = balancer.diagnostics();
        (log.matches(" is DOWN").count() == log.matches(" is UP").count()).then_some(())
    };
    eventually(CLUSTER_TIMEOUT, "the balancer uses all nodes", are_all_up).await.with_context(|| balancer.diagnostics())
}

async fn wait_for_grants(program: &Program, situation: &str) -> Result<()> {
    let count = || program.lines().iter().filter(|line| *line == "granted").count();
    let before = count();
    let has_progressed = || async { (count() >= before + GRANTS_PER_PHASE).then_some(()) };
    eventually(WORKLOAD_TIMEOUT, situation, has_progressed).await.with_context(|| program.diagnostics())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn documented_component_survives_hung_and_killed_nodes_without_a_false_denial() -> Result<()> {
    let Some(component) = tools::find_go_program("lock-redis")? else { return Ok(()) };
    if Command::new("haproxy").arg("-v").output().is_err() {
        leasehold_testkit::report_skipped("haproxy is not installed; the component of docs/dapr.md is not run");
        return Ok(());
    }
    let (_permit, dir) = (acquire_cluster_permit().await, tempfile::tempdir()?);
    let secured = SecuredCluster::start(dir.path(), ClusterOptions::default()).await?;
    let token = secured.run_as_admin("access grant orders --namespace billing")?;
    let SecuredCluster { mut cluster, ca_file, .. } = secured;
    let port = free_port()?;
    let balancer = start_balancer(&cluster, port, dir.path()).await?;
    let yaml = page_block("yaml")?.replace(BALANCER, &format!("localhost:{port}")).replace("TOKEN", token.trim());
    let start = || {
        let mut command = component.command();
        command.args(["sidecar", &serde_json::to_string(&component_properties(&yaml))?]).env("SSL_CERT_FILE", &ca_file);
        Program::start("lock.redis", command)
    };
    let mut lines = Vec::new();
    let running = start()?;
    wait_for_grants(&running, "the component starts").await?;
    for id in cluster.ids().repeat(2) {
        cluster.node_mut(id).pause()?;
        let started = start()?;
        wait_for_grants(&started, &format!("a component starts while node {id} hangs")).await?;
        wait_for_grants(&running, &format!("the component leaves the hung node {id}")).await?;
        cluster.node_mut(id).resume();
        lines.extend(started.finish(WORKLOAD_TIMEOUT).await?);
        wait_until_balanced(&cluster, &balancer).await?;
    }
    for id in cluster.ids().repeat(3) {
        cluster.node_mut(id).kill()?;
        wait_for_grants(&running, &format!("the component leaves the dead node {id}")).await?;
        cluster.node_mut(id).start()?;
        wait_until_balanced(&cluster, &balancer).await?;
    }
    lines.extend(running.finish(WORKLOAD_TIMEOUT).await?);
    let count = |result| lines.iter().filter(|line| *line == result).count();
    ensure!(count("denied") == 0, "{} locks that only this component used were denied", count("denied"));
    ensure!(count("failed") > 0, "no fault hit a call");
    Ok(())
}

/// Locks `stock-7` as the sidecar of `orders` does, and then directly on another node. Returns whether that succeeded.
async fn lock_both_ways(cluster: &Cluster) -> Result<bool> {
    let mut sidecar = RespConnection::connect(&cluster.node(1).redis_address()).await?;
    ensure!(sidecar.call(&["SET", "lock||orders||stock-7", "a", "NX", "EX", "600"]).await? == b"+OK\r\n");
    ensure!(!status_text(cluster)?.contains(WARNING));
    let body = r#"{"resourceId":"stock-7","lockOwner":"b","expiryInSeconds":600}"#;
    let (address, mut response) = (cluster.node(2).http_address(), String::new());
    let mut stream =
        send_http(&address, "POST /v1.0-alpha1/lock/lockstore", "dapr-api-token: 4f1d0c2e9a\r\n", body).await?;
    stream.read_to_string(&mut response).await?;
    ensure!(response.contains("\"success\""), "{response}");
    cluster.wait_until_all_applied().await?;
    Ok(response.contains("\"success\":true"))
}

fn status_text(cluster: &Cluster) -> Result<String> {
    let mut command = Command::new(leasehold_testkit::cluster::leasehold_binary()?);
    let output = command.args(["cluster", "status", "--endpoints", &cluster.node(3).client_address()]).output()?;
    ensure!(output.status.success(), "{output:?}");
    Ok(String::from_utf8(output.stderr)?)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn default_app_id_beside_a_sidecar_is_reported_and_the_documented_store_agrees_with_it() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let extra_args = ["--dapr-store", "lockstore", "--dapr-app-id", "default"].map(str::to_owned).to_vec();
    let cluster = Cluster::start(ClusterOptions { extra_args, ..options_with_redis() }).await?;
    ensure!(lock_both_ways(&cluster).await?);
    ensure!(status_text(&cluster)?.contains(WARNING), "{}", status_text(&cluster)?);
    let is_logged = || async { cluster.node(3).log_text().contains(WARNING).then_some(()) };
    eventually(CLUSTER_TIMEOUT, "a node that got neither call logs the warning", is_logged).await?;
    drop(cluster);

    let config = page_block("toml")?.split_once("[[dapr.listeners]]").context("no listeners")?.0.to_owned();
    let cluster = Cluster::start(ClusterOptions { config_lines: vec![config], ..options_with_redis() }).await?;
    ensure!(!lock_both_ways(&cluster).await?, "both got the lock");
    ensure!(!status_text(&cluster)?.contains(WARNING));
    Ok(())
}
