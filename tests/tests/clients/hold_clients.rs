//! The clients for Python, TypeScript, Go and Java against three real nodes: no two of their holds of a lock overlap, and
//! tokens rise, while the leader is killed, nodes freeze, and connections go silent or break.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::clients::Program;
use leasehold_testkit::clients::tools::{self, Runner};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{Cluster, ClusterOptions, Proxy};
use leasehold_tests::turn;

use crate::contention::{WORKLOAD_MAX, progress};
use crate::judge::{holds_of, judge};

/// Few, so that they are contended.
const LOCKS: &str = "contended-a,contended-b,contended-c";
const WORKERS: &str = "4";
/// Holds of each program before, during and after each fault.
const HOLDS: usize = 60;
/// The same while a node is silent: a holder that queries that node waits for a timeout.
const HOLDS_FEW: usize = 15;
/// How often all connections are broken.
const DISCONNECTS: usize = 4;
/// Holds of a whole run.
const HOLDS_MIN: usize = 1_000;

fn checkout() -> &'static Path {
    Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))
}

/// The programs that can run here.
fn contenders(addresses: &str) -> Result<Vec<Program>> {
    let script = |runner: &Runner, name: &str| {
        let mut command = runner.command();
        command.arg(tools::programs().join("hold").join(name));
        command.env("PYTHONPATH", checkout().join("clients/python/src"));
        command
    };
    let class = |runner: &Runner, name: &str| {
        let mut command = runner.command();
        command.arg(name);
        command
    };
    let start = |(name, command): (&str, Option<Command>)| {
        let mut command = command?;
        command.env("LEASEHOLD_HTTP", addresses).env("LEASEHOLD_LOCKS", LOCKS).env("LEASEHOLD_WORKERS", WORKERS);
        Some(Program::start(name, command))
    };
    let programs = [
        ("contend.py", tools::python(&["http.client"])?.map(|python| script(&python, "contend.py"))),
        ("contend.mjs", tools::typescript()?.map(|node| script(&node, "contend.mjs"))),
        ("Contend.java", tools::java_client()?.map(|java| class(&java, "leasehold.client.Contend"))),
        ("contend.go", tools::go("hold-contend")?.map(|program| program.command())),
    ];
    programs.into_iter().filter_map(start).collect()
}

/// Takes longer than 5 s: a thousand holds, and several faults.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_two_small_clients_hold_a_lock_at_once_whatever_fails() -> Result<()> {
    let _turn = turn().await;
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let mut wires = Vec::new();
    for id in cluster.ids() {
        wires.push(Proxy::start(cluster.node(id).http_address()).await?);
    }
    let addresses = wires.iter().map(Proxy::address).collect::<Vec<_>>().join(",");
    let mut programs = contenders(&addresses)?;
    if programs.is_empty() {
        return Ok(());
    }
    let outcome = fail_in_turn(&mut cluster, &wires, &mut programs).await;
    let said: String = programs.iter().map(Program::words).collect();
    outcome.with_context(|| said)?;
    let holds = holds_of(programs, WORKLOAD_MAX).await?;
    ensure!(holds.len() >= HOLDS_MIN, "only {} holds", holds.len());
    judge(&holds, wires.len(), "http")
}

/// Waits for a round of holds in which every program uses the WebSocket. A client may fall back to plain requests for a
/// while if its upgrade is slow.
async fn require_websocket(cluster: &Cluster, programs: &mut [Program]) -> Result<()> {
    let holds = async |door| {
        let mut count = 0;
        for id in cluster.ids() {
            count += usize::try_from(cluster.node(id).calls(door, "hold").await?)?;
        }
        anyhow::Ok(count)
    };
    let began = Moment::now();
    loop {
        let before = (holds("websocket").await?, holds("http").await?);
        progress(programs, HOLDS, "all nodes").await?;
        let (websocket, plain) = (holds("websocket").await? - before.0, holds("http").await? - before.1);
        // One program on plain requests would send about `HOLDS` of them.
        if websocket > 0 && plain < HOLDS / 2 {
            return Ok(());
        }
        ensure!(
            began.elapsed() < WORKLOAD_MAX,
            "{plain} holds came as plain requests, and {websocket} on the WebSocket"
        );
    }
}

async fn fail_in_turn(cluster: &mut Cluster, wires: &[Proxy], programs: &mut [Program]) -> Result<()> {
    require_websocket(cluster, programs).await?;

    for _ in 0..DISCONNECTS {
        let broken: usize = wires.iter().map(Proxy::disconnect).sum();
        ensure!(broken >= programs.len(), "only {broken} connections were open");
        progress(programs, HOLDS_FEW, "all connections were broken").await?;
    }

    let leader = cluster.wait_leader().await?;
    cluster.node_mut(leader).kill()?;
    progress(programs, HOLDS, "without the leader").await?;
    cluster.node_mut(leader).start()?;
    cluster.wait_all_applied().await?;

    let leader = cluster.wait_leader().await?;
    cluster.node_mut(leader).pause()?;
    progress(programs, HOLDS_FEW, "the leader stands still").await?;
    cluster.node_mut(leader).resume();
    cluster.wait_all_applied().await?;

    for wire in wires {
        wire.cut();
        progress(programs, HOLDS_FEW, "one wire is silent").await?;
        wire.heal();
    }
    let missing = HOLDS_MIN.saturating_sub(programs.iter().map(Program::count).sum()).div_ceil(programs.len());
    progress(programs, HOLDS.max(missing), "all is well again").await
}
