//! Runs the Python, TypeScript, Go and Java clients against three real nodes. Holds of a lock must never overlap and
//! fencing tokens must increase, while the leader is killed, nodes are paused, and connections stall or break.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::clients::Program;
use leasehold_testkit::clients::tools::{self, Launcher};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{Cluster, ClusterOptions, Proxy};
use leasehold_tests::acquire_cluster_permit;

use crate::checker::{check_holds, collect_holds};
use crate::contention::{WORKLOAD_TIMEOUT, wait_for_holds};

/// Only a few locks, so that they are contended.
const LOCK_NAMES: &str = "contended-a,contended-b,contended-c";
const WORKER_COUNT: &str = "4";
/// Number of holds required from each program before, during and after each fault.
const HOLDS_PER_PHASE: usize = 60;
/// Number of holds required while a node is unresponsive. It is lower because a holder that queries that node has to
/// wait for a timeout.
const HOLDS_PER_SLOW_PHASE: usize = 15;
/// Number of times that all connections are dropped.
const DISCONNECT_COUNT: usize = 4;
const TOTAL_HOLDS_MIN: usize = 1_000;

fn repo_root() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// Starts the contention program of every language whose tools are installed.
fn start_contenders(addresses: &str) -> Result<Vec<Program>> {
    let script = |runner: &Launcher, name: &str| {
        let mut command = runner.command();
        command.arg(tools::programs_dir().join("hold").join(name));
        command.env("PYTHONPATH", repo_root().join("clients/python/src"));
        command
    };
    let class = |runner: &Launcher, name: &str| {
        let mut command = runner.command();
        command.arg(name);
        command
    };
    let start = |(name, command): (&str, Option<Command>)| {
        let mut command = command?;
        command
            .env("LEASEHOLD_HTTP", addresses)
            .env("LEASEHOLD_LOCKS", LOCK_NAMES)
            .env("LEASEHOLD_WORKERS", WORKER_COUNT);
        Some(Program::start(name, command))
    };
    let programs = [
        ("contend.py", tools::find_python(&["http.client"])?.map(|python| script(&python, "contend.py"))),
        ("contend.mjs", tools::find_typescript()?.map(|node| script(&node, "contend.mjs"))),
        ("Contend.java", tools::find_java_client()?.map(|java| class(&java, "leasehold.client.Contend"))),
        ("contend.go", tools::find_go_program("hold-contend")?.map(|program| program.command())),
    ];
    programs.into_iter().filter_map(start).collect()
}

/// Takes longer than 5 s: it runs a thousand holds through several faults.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mutual_exclusion_holds_across_languages_under_faults() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let mut proxies = Vec::new();
    for id in cluster.ids() {
        proxies.push(Proxy::start(cluster.node(id).http_address()).await?);
    }
    let addresses = proxies.iter().map(Proxy::address).collect::<Vec<_>>().join(",");
    let mut programs = start_contenders(&addresses)?;
    if programs.is_empty() {
        return Ok(());
    }
    let outcome = inject_faults(&mut cluster, &proxies, &mut programs).await;
    let diagnostics: String = programs.iter().map(Program::diagnostics).collect();
    outcome.with_context(|| diagnostics)?;
    let holds = collect_holds(programs, WORKLOAD_TIMEOUT).await?;
    ensure!(holds.len() >= TOTAL_HOLDS_MIN, "only {} holds", holds.len());
    check_holds(&holds, proxies.len(), "http")
}

/// Waits for a round of holds in which every program uses the WebSocket. A client may temporarily fall back to plain
/// requests if its upgrade is slow.
async fn wait_until_all_use_websocket(cluster: &Cluster, programs: &mut [Program]) -> Result<()> {
    let holds = async |api| {
        let mut count = 0;
        for id in cluster.ids() {
            count += usize::try_from(cluster.node(id).call_count(api, "hold").await?)?;
        }
        anyhow::Ok(count)
    };
    let started_at = Moment::now();
    loop {
        let before = (holds("websocket").await?, holds("http").await?);
        wait_for_holds(programs, HOLDS_PER_PHASE, "all nodes").await?;
        let (websocket, plain) = (holds("websocket").await? - before.0, holds("http").await? - before.1);
        // If even one program used plain HTTP requests, `plain` would be about `HOLDS_PER_PHASE`.
        if websocket > 0 && plain < HOLDS_PER_PHASE / 2 {
            return Ok(());
        }
        ensure!(
            started_at.elapsed() < WORKLOAD_TIMEOUT,
            "{plain} holds used plain requests, {websocket} used the WebSocket"
        );
    }
}

async fn inject_faults(cluster: &mut Cluster, proxies: &[Proxy], programs: &mut [Program]) -> Result<()> {
    wait_until_all_use_websocket(cluster, programs).await?;

    for _ in 0..DISCONNECT_COUNT {
        let broken: usize = proxies.iter().map(Proxy::disconnect).sum();
        ensure!(broken >= programs.len(), "only {broken} connections were open");
        wait_for_holds(programs, HOLDS_PER_SLOW_PHASE, "all connections were broken").await?;
    }

    let leader = cluster.wait_for_leader().await?;
    cluster.node_mut(leader).kill()?;
    wait_for_holds(programs, HOLDS_PER_PHASE, "without the leader").await?;
    cluster.node_mut(leader).start()?;
    cluster.wait_until_all_applied().await?;

    let leader = cluster.wait_for_leader().await?;
    cluster.node_mut(leader).pause()?;
    wait_for_holds(programs, HOLDS_PER_SLOW_PHASE, "the leader stands still").await?;
    cluster.node_mut(leader).resume();
    cluster.wait_until_all_applied().await?;

    for proxy in proxies {
        proxy.cut();
        wait_for_holds(programs, HOLDS_PER_SLOW_PHASE, "one wire is silent").await?;
        proxy.heal();
    }
    let missing =
        TOTAL_HOLDS_MIN.saturating_sub(programs.iter().map(Program::line_count).sum()).div_ceil(programs.len());
    wait_for_holds(programs, HOLDS_PER_PHASE.max(missing), "all is well again").await
}
