//! Restarts every node three times while Redis libraries acquire and release locks through Sentinel.
//!
//! Each `cycle` program prints one line per acquire and release: `ok`, or else the error. An acquire of an unused name
//! that is denied, and a release that finds no lock, are errors too.

use anyhow::{Context, Result, ensure};
use leasehold_client::{Client, ClientOptions};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{Cluster, eventually};
use leasehold_testkit::third_party::tools::{self, Launcher};
use leasehold_testkit::third_party::{Program, RedisServer, RespConnection};

use crate::contention::{WORKLOAD_TIMEOUT, wait_for_holds};
use crate::redis_clients::{SENTINEL_MASTER, options_with_redis, redis_addresses, sentinel_master};

const ROUNDS: usize = 3;
/// About two seconds of each program's load. Redisson needs one to find a restarted Sentinel.
const CYCLES_PER_PHASE: usize = 200;
/// redis-py moves only if the node closes its connection, and raises this if it sends a command at that moment ("Planned
/// stops" in docs/reference/redis.md). Under this load, that happens at about one stop of the master in twenty.
const CROSSED_CLOSE_ERROR: &str = "ConnectionError: Connection closed by server.";
const CROSSED_CLOSES_MAX: usize = 2;

fn start_program(name: &str, launcher: &Launcher, arguments: &[&str], sentinels: &[String]) -> Result<Program> {
    let mut command = launcher.command();
    command.args(arguments).current_dir(tools::programs_dir());
    command.env("LEASEHOLD_REDIS", sentinels.join(",")).env("LEASEHOLD_REDIS_MASTER", SENTINEL_MASTER);
    Program::start(name, command)
}

const JAVA_ARGUMENTS: &[&str] = &["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "Main", "cycle"];

fn start_libraries(sentinels: &[String]) -> Result<Vec<Program>> {
    let libraries = [
        ("Lettuce", tools::find_java()?, JAVA_ARGUMENTS),
        ("redis-py", tools::find_python(&["redis"])?, &["redis-py/cycle.py"]),
        ("ioredis", tools::find_nodejs(&["ioredis"])?, &["redlock/cycle.js"]),
        ("go-redis", tools::find_go_program("redsync")?, &["cycle"]),
    ];
    let libraries = libraries.into_iter();
    libraries.filter_map(|(name, launcher, args)| Some(start_program(name, &launcher?, args, sentinels))).collect()
}

/// Stops the program and returns its errors.
async fn collect_errors(program: Program, server: &str) -> Result<Vec<String>> {
    let name = program.name().to_owned();
    let (passed, errors): (Vec<_>, Vec<_>) =
        program.finish(WORKLOAD_TIMEOUT).await?.into_iter().partition(|line| line == "ok");
    eprintln!(
        "{name} on {server}: {} cycles, {} errors {:?}",
        passed.len(),
        errors.len(),
        &errors[..errors.len().min(5)]
    );
    Ok(errors)
}

/// Returns how many of the restarts hit the master.
async fn restart_nodes(cluster: &mut Cluster, programs: &mut [Program]) -> Result<usize> {
    let mut failovers = 0;
    wait_for_holds(programs, CYCLES_PER_PHASE, "before the restarts").await?;
    for id in cluster.ids().repeat(ROUNDS) {
        let master = sentinel_master(cluster).await?;
        cluster.node_mut(id).terminate()?;
        cluster.node_mut(id).start()?;
        cluster.wait_until_caught_up().await?;
        wait_for_holds(programs, CYCLES_PER_PHASE, "after a restart").await?;
        let next = sentinel_master(cluster).await?;
        ensure!(
            (master == id) != (next == master),
            "after the restart of node {id}, the master is {next}, and was {master}"
        );
        failovers += usize::from(master == id);
    }
    Ok(failovers)
}

/// Runs the libraries on real Redis. Each failover is a `SENTINEL FAILOVER`, and then a shutdown of the old master.
async fn count_errors_on_redis(redis: &Launcher, failovers: usize) -> Result<Vec<usize>> {
    let mut servers = vec![RedisServer::start(redis).await?];
    let first = servers[0].address().replace(':', " ");
    for _ in 0..failovers {
        servers.push(RedisServer::start_with(redis, &format!("replicaof {first}"), &[]).await?);
    }
    for replica in &servers[1..] {
        wait_for_reply(replica, &["INFO"], |info| info.contains("master_link_status:up")).await?;
    }
    let settings =
        [("monitor", format!("{first} 1")), ("down-after-milliseconds", "3000".into()), ("parallel-syncs", "9".into())];
    let config = settings.map(|(name, value)| format!("sentinel {name} {SENTINEL_MASTER} {value}\n")).concat();
    let sentinel = RedisServer::start_with(redis, &config, &["--sentinel"]).await?;
    let mut programs = start_libraries(&[sentinel.address()])?;
    wait_for_holds(&mut programs, CYCLES_PER_PHASE, "before the failovers").await?;
    for _ in 0..failovers {
        let info = wait_for_reply(&sentinel, &["INFO"], |_| true).await?;
        let is_master = |info: &str, server: &RedisServer| info.contains(&format!("address={},", server.address()));
        let master = servers.iter().find(|server| is_master(&info, server)).context("no master")?;
        wait_for_reply(&sentinel, &["SENTINEL", "FAILOVER", SENTINEL_MASTER], |reply| reply == "+OK\r\n").await?;
        wait_for_reply(&sentinel, &["INFO"], |info| !is_master(info, master)).await?;
        let _closed = RespConnection::connect(&master.address()).await?.call(&["SHUTDOWN"]).await;
        wait_for_holds(&mut programs, CYCLES_PER_PHASE, "after a failover").await?;
    }
    let mut counts = Vec::new();
    for program in programs {
        counts.push(collect_errors(program, &format!("Redis, {failovers} failovers")).await?.len());
    }
    Ok(counts)
}

async fn wait_for_reply(server: &RedisServer, command: &[&str], is_expected: impl Fn(&str) -> bool) -> Result<String> {
    let reply = || async {
        let reply = RespConnection::connect(&server.address()).await.ok()?.call(command).await.ok()?;
        String::from_utf8(reply).ok().filter(|reply| is_expected(reply))
    };
    eventually(WORKLOAD_TIMEOUT, &format!("the expected reply to {command:?}"), reply).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn redisson_has_no_failed_call_and_leaves_no_lock() -> Result<()> {
    let Some(java) = tools::find_redisson()? else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(options_with_redis()).await?;
    let mut program = start_program("Redisson", &java, JAVA_ARGUMENTS, &redis_addresses(&cluster))?;
    restart_nodes(&mut cluster, std::slice::from_mut(&mut program)).await?;
    let errors = collect_errors(program, "Leasehold").await?;
    ensure!(errors.is_empty(), "{errors:#?}");
    // The watchdog has renewed any leftover lock until now.
    let locks = Client::connect(ClientOptions::new(cluster.endpoints())).await?.list("").await?;
    ensure!(locks.is_empty(), "{locks:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn other_libraries_have_no_more_errors_than_on_redis() -> Result<()> {
    let Some(redis) = tools::find_redis_server()? else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(options_with_redis()).await?;
    let mut programs = start_libraries(&redis_addresses(&cluster))?;
    let failovers = restart_nodes(&mut cluster, &mut programs).await?;
    let mut results = Vec::new();
    for program in programs {
        results.push((program.name().to_owned(), collect_errors(program, "Leasehold").await?));
    }
    drop(cluster);
    for ((name, errors), on_redis) in results.into_iter().zip(count_errors_on_redis(&redis, failovers).await?) {
        let crossed_closes = errors.iter().filter(|error| *error == CROSSED_CLOSE_ERROR).count();
        let allowed = on_redis + crossed_closes.min(CROSSED_CLOSES_MAX);
        ensure!(errors.len() <= allowed, "{name} had {on_redis} errors on Redis, but here: {errors:#?}");
    }
    Ok(())
}
