//! Tests the network, disk and clock faults of `deploy/local/cluster.sh`.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Output;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use leasehold_testkit::cluster::{eventually, leasehold_binary};
use serde_json::Value;

use crate::cluster_script::ClusterScript;

const EXIT_USAGE: i32 = 64;
const EXIT_UNAVAILABLE: i32 = 69;
pub(crate) const CONDITION_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs the command line against `node` alone.
fn run_on(script: &ClusterScript, node: u16, line: &str) -> Result<Output> {
    let mut command = script.command(leasehold_binary()?);
    command.args(line.split(' ')).args(["--endpoints", &script.client_address(node), "--discover", "false"]);
    Ok(command.output()?)
}

fn json_from(script: &ClusterScript, node: u16, line: &str) -> Result<Value> {
    let output = run_on(script, node, &format!("{line} --timeout 60s -o json"))?;
    ensure!(output.status.success(), "{line} on node {node}: {output:?}");
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Acquires a lock that may be shared with earlier calls, and returns its token.
pub(crate) fn new_token(script: &ClusterScript, node: u16) -> Result<u64> {
    Ok(json_from(script, node, "acquire probe --shared")?["token"].as_str().context("no token")?.parse()?)
}

pub(crate) fn ensure_cut_off(script: &ClusterScript, node: u16) -> Result<()> {
    // Unlike a node that is still starting, this one responds to clients.
    json_from(script, node, "cluster status")?;
    let output = run_on(script, node, "acquire probe --shared --timeout 4s")?;
    ensure!(output.status.code() == Some(EXIT_UNAVAILABLE), "node {node} is not cut off: {output:?}");
    Ok(())
}

pub(crate) fn await_all_nodes(script: &ClusterScript) -> Result<()> {
    (1..=3).try_for_each(|node| json_from(script, node, "get probe").map(drop))
}

pub(crate) fn ensure_fails(script: &ClusterScript, line: &str, code: i32, message: &str) -> Result<()> {
    let output = script.run(&line.split(' ').collect::<Vec<_>>())?;
    let stderr = String::from_utf8(output.stderr)?;
    ensure!(output.status.code() == Some(code) && stderr.contains(message), "{line}: {}: {stderr}", output.status);
    Ok(())
}

#[test]
fn isolation_outlasts_restart_and_wipe_until_heal() -> Result<()> {
    let mut script = ClusterScript::new()?;
    script.secret = Some(script.dir.path().join("secret"));
    script.run_ok(&["up"])?;
    await_all_nodes(&script)?;
    script.run_ok(&["isolate", "2"])?;
    ensure_cut_off(&script, 2)?;
    for verbs in [&["restart"][..], &["wipe", "restart"]] {
        verbs.iter().try_for_each(|verb| script.run_ok(&[verb, "2"]).map(drop))?;
        new_token(&script, 1)?;
        ensure_cut_off(&script, 2)?;
    }
    script.run_ok(&["down"])?;
    script.run_ok(&["up"])?;
    ensure_cut_off(&script, 2)?;
    ensure!(script.run_ok(&["status"])?.contains("fault: node 2 is cut off from the others\n"));
    script.run_ok(&["heal"])?;
    new_token(&script, 2)?;
    ensure!(!script.run_ok(&["status"])?.contains("fault:"));
    Ok(())
}

#[test]
fn cut_affects_one_link_and_isolated_group_stays_connected() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up"])?;
    await_all_nodes(&script)?;
    // Node 3 is in every majority now.
    script.run_ok(&["cut", "2", "1"])?;
    new_token(&script, 3)?;
    script.run_ok(&["stop", "3"])?;
    let output = run_on(&script, 1, "acquire probe --shared --timeout 4s")?;
    ensure!(output.status.code() == Some(EXIT_UNAVAILABLE), "nodes 1 and 2 are connected: {output:?}");
    for arguments in [&["cont", "3"][..], &["heal"], &["isolate", "1,2"]] {
        script.run_ok(arguments)?;
    }
    new_token(&script, 1)?;
    ensure_cut_off(&script, 3)
}

/// A node forwards its clients' requests to the leader, and the leader replicates to it.
#[test]
fn one_way_cut_stops_the_requests_of_one_node() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up"])?;
    await_all_nodes(&script)?;
    let status = || json_from(&script, 1, "cluster status");
    let leader = status()?["leader"].as_u64().context("no leader")?;
    let (follower, other) = (leader as u16 % 3 + 1, (leader as u16 + 1) % 3 + 1);
    script.run_ok(&["cut", &follower.to_string(), &format!("{leader},{other}"), "--one-way"])?;
    ensure_cut_off(&script, follower)?;
    // The leader now has a majority only if its requests reach the follower.
    script.run_ok(&["kill", &other.to_string()])?;
    new_token(&script, leader as u16).map(drop)
}

#[test]
fn isolation_with_clients_holds_back_every_api_until_heal() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up", "1"])?;
    new_token(&script, 1)?;
    let http2 = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    let requests: [(u16, &[u8]); 3] =
        [(0, http2), (2, b"GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n"), (3, b"PING\r\n")];
    let send = |stream: &mut TcpStream, request: &[u8], timeout| {
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(request).and_then(|()| stream.read(&mut [0; 4096]))
    };
    let connect = |offset: u16| TcpStream::connect(("127.0.0.1", script.port + offset));
    let mut established = connect(3)?;
    send(&mut established, b"PING\r\n", CONDITION_TIMEOUT)?;
    script.run_ok(&["isolate", "1", "--clients"])?;
    let is_held = |read: std::io::Result<usize>| read.is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
    for (offset, request) in requests {
        ensure!(is_held(send(&mut connect(offset)?, request, Duration::from_millis(500))), "port {offset} responds");
    }
    ensure!(is_held(send(&mut established, b"PING\r\n", Duration::from_millis(500))));
    script.run_ok(&["heal"])?;
    ensure!(send(&mut established, b"", CONDITION_TIMEOUT)? > 0, "the held request gets its response");
    for (offset, request) in requests {
        ensure!(send(&mut connect(offset)?, request, CONDITION_TIMEOUT)? > 0, "port {offset} does not respond");
    }
    Ok(())
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "the test measures the delay of a real disk")]
async fn disk_delays_grants_or_stops_its_node() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up", "1"])?;
    new_token(&script, 1)?;
    let is_granted = |timeout: &str| {
        anyhow::Ok(run_on(&script, 1, &format!("acquire probe --shared --timeout {timeout}"))?.status.success())
    };
    ["flaky 1", "delay 1 5ms"].iter().try_for_each(|line| ensure_fails(&script, line, EXIT_USAGE, "only one node"))?;
    script.run_ok(&["disk", "1", "hang"])?;
    ensure!(!is_granted("2s")?);
    script.run_ok(&["disk", "1", "1s"])?;
    // Load can only lengthen this. The first grant may share a sync that has begun earlier.
    ensure!(is_granted("60s")?);
    let start = Instant::now();
    ensure!(is_granted("60s")? && start.elapsed() >= Duration::from_secs(1));
    script.run_ok(&["disk", "1", "full"])?;
    ensure!(!is_granted("2s")?);
    let has_exited =
        || async { script.run(&["status"]).ok().filter(|status| status.stdout.starts_with(b"node 1: down")) };
    eventually(CONDITION_TIMEOUT, "the node stops", has_exited).await?;
    ensure!(script.run_ok(&["logs", "1"])?.contains("No space left on device"));
    script.run_ok(&["heal"])?;
    script.run_ok(&["restart", "1"])?;
    new_token(&script, 1).map(drop)
}

#[tokio::test]
async fn delay_shows_in_round_trips_and_clock_raises_tokens_for_good() -> Result<()> {
    let script = ClusterScript::new()?;
    script.run_ok(&["up"])?;
    await_all_nodes(&script)?;
    script.run_ok(&["delay", "2", "200ms"])?;
    let reports_delay = || async {
        let status = json_from(&script, 1, "cluster status").ok()?;
        let trips = status["nodes"][1]["round_trips"].as_array()?;
        trips.iter().any(|trip| trip["micros"].as_u64() >= Some(400_000)).then_some(())
    };
    eventually(CONDITION_TIMEOUT, "node 2 reports a round trip of twice the delay", reports_delay).await?;
    script.run_ok(&["heal"])?;
    // Tokens count 2^20 for each second.
    let raised = new_token(&script, 1)? + (86_400 << 20) / 2;
    script.run_ok(&["clock", "1,2,3", "+1d"])?;
    let raised_token = || async { new_token(&script, 1).ok().filter(|token| *token > raised) };
    eventually(CONDITION_TIMEOUT, "the tokens follow the clocks", raised_token).await?;
    script.run_ok(&["heal"])?;
    ensure!(new_token(&script, 1)? > raised);
    Ok(())
}

#[test]
fn fault_arguments_are_understood_or_rejected_with_a_remedy() -> Result<()> {
    let script = ClusterScript::new()?;
    ensure_fails(&script, "heal", 1, "run: cluster.sh up")?;
    script.run_ok(&["up"])?;
    script.run_ok(&["down"])?;
    for (line, message) in [
        ("isolate", "needs a node"),
        ("isolate 4", "the nodes are 1 to 3"),
        ("isolate 1,two", "'two' is not a node"),
        ("isolate 1,2,3", "names every node"),
        ("cut 1", "two different nodes"),
        ("cut 2 2", "two different nodes"),
        ("delay 1", "needs a node and a duration"),
        ("delay 1 200", "'200' is not a duration"),
        ("delay 1 -5ms", "'-5ms' is not a duration"),
        ("clock 1 +500ms", "use whole seconds"),
        ("clock 1 +4000d", "use a smaller step"),
        ("heal 1", "unexpected argument '1'"),
        ("cut 1,2 2", "two different nodes"),
        ("disk 1", "needs a node and a duration, hang or full"),
        ("disk 1 slow", "'slow' is not a fault of a disk"),
    ] {
        ensure_fails(&script, line, EXIT_USAGE, message)?;
    }
    let lines = "isolate 1 02;cut 3,1;cut 1 3;delay 1,2 1s;delay 1 0;delay 2 0.25 S;clock 3 1h30m;clock 3 -2h;\
                 cut 2 1,3 --one-way;flaky 1 3;disk 1 2 hang;disk 2 1s;disk 1 0;isolate 3 --clients";
    lines.split(';').try_for_each(|line| script.run_ok(&line.split(' ').collect::<Vec<_>>()).map(drop))?;
    let status = String::from_utf8(script.run(&["status"])?.stdout)?;
    let faults: Vec<_> = status.lines().filter_map(|line| line.strip_prefix("fault: ")).collect();
    let expected = [
        "nodes 1,2 are cut off from the others",
        "the link between nodes 1 and 3 is cut",
        "the links of node 2 are delayed by 250ms",
        "the clock of node 3 is 30m behind",
        "the link from node 2 to node 1 is cut",
        "the link from node 2 to node 3 is cut",
        "the links of node 1 stall and reset at random",
        "the links of node 3 stall and reset at random",
        "the disk of node 2 takes 1s longer for each sync",
        "node 3 is cut off from the others and from clients",
    ];
    ensure!(faults == expected, "{status}");
    Ok(())
}
