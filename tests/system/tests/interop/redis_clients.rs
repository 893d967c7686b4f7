//! Runs unmodified Redis lock libraries against three real nodes. They must behave as they do on Redis, and mutual
//! exclusion must hold across libraries, even when the leader is killed.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_client::{ClientOptions, transfer_leader};
use leasehold_system_tests::acquire_cluster_permit;
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually, leasehold_binary};
use leasehold_testkit::third_party::tools::{self, Launcher};
use leasehold_testkit::third_party::{Program, RedisServer, RespConnection};

use crate::checker::{Hold, check_holds, collect_holds};
use crate::contention::{WORKLOAD_TIMEOUT, wait_for_holds};

/// Time allowed for one library's behavior suite to run against all nodes.
const BEHAVIOR_SUITE_TIMEOUT: Duration = Duration::from_secs(120);
/// Only a few locks, so that they are contended. Some libraries build a key from two or three parts.
const LOCK_NAMES: [&str; 3] = ["contended:locks:a", "contended:locks:b", "contended:locks:c"];
/// The lock names of the behavior suites, which take the place of the guide's `lock:*`.
const SUITE_KEYS: &str = "~py-* ~js-* ~redsync-* ~redislock-* ~lock||* ~unknown-* ~spring:tests:* ~java-* ~job-lock:* ~redisson-* ~laravel-*";
const WORKER_COUNT: usize = 4;
/// The master name that Sentinel clients use.
pub(crate) const SENTINEL_MASTER: &str = "mymaster";
/// Number of holds required from each program before the leader is killed, while it is down, and after it restarts.
const HOLDS_PER_PHASE: usize = 25;
/// Number of holds required per phase of the Sentinel test. It is lower because those phases only check that the
/// programs have found a node.
const HOLDS_PER_SENTINEL_PHASE: usize = 6;

/// A lock library and the commands that run its test programs.
struct LockLibrary {
    name: &'static str,
    launcher: Launcher,
    behavior_suite_args: Vec<String>,
    /// Arguments of the contention program. `None` if the library does not take part in the cross-library contention
    /// tests.
    contention_args: Option<Vec<String>>,
}

impl LockLibrary {
    fn from_script(name: &'static str, launcher: Launcher, dir: &str, extension: &str) -> Self {
        let program = |suite: &str| {
            vec![tools::programs_dir().join(dir).join(suite).with_extension(extension).to_string_lossy().into_owned()]
        };
        Self { name, launcher, behavior_suite_args: program("behaviours"), contention_args: Some(program("contend")) }
    }

    fn from_binary(name: &'static str, launcher: Launcher) -> Self {
        Self {
            name,
            launcher,
            behavior_suite_args: vec!["behaviours".into()],
            contention_args: Some(vec!["contend".into()]),
        }
    }

    fn from_java(name: &'static str, launcher: Launcher) -> Self {
        // These JVMs run for only seconds, so the optimizing compiler does not pay off.
        let program =
            |suite: &str| ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "Main", suite].map(str::to_owned).to_vec();
        Self { name, launcher, behavior_suite_args: program("behaviours"), contention_args: Some(program("contend")) }
    }

    /// Returns the arguments that run another suite of the behavior program.
    fn suite_args(&self, suite: &str) -> Vec<String> {
        let mut arguments = self.behavior_suite_args.clone();
        arguments.retain(|argument| argument != "behaviours");
        arguments.push(suite.into());
        arguments
    }

    fn redis_py() -> Result<Option<Self>> {
        let python = tools::find_python(&["redis.asyncio", "redis_lock"])?;
        Ok(python.map(|runner| Self::from_script("redis-py", runner, "redis-py", "py")))
    }

    fn redlock() -> Result<Option<Self>> {
        let node = tools::find_nodejs(&["ioredis", "redlock", "redlock4"])?;
        Ok(node.map(|runner| Self::from_script("redlock", runner, "redlock", "js")))
    }

    fn redsync() -> Result<Option<Self>> {
        Ok(tools::find_go_program("redsync")?.map(|runner| Self::from_binary("redsync", runner)))
    }

    fn dapr_redis_lock() -> Result<Option<Self>> {
        Ok(tools::find_go_program("lock-redis")?.map(|runner| Self::from_binary("lock.redis", runner)))
    }

    fn java() -> Result<Option<Self>> {
        Ok(tools::find_java()?.map(|runner| Self::from_java("java", runner)))
    }

    fn redisson() -> Result<Option<Self>> {
        Ok(tools::find_redisson()?.map(|runner| Self::from_java("redisson", runner)))
    }

    fn laravel() -> Result<Option<Self>> {
        let php = tools::find_laravel()?;
        Ok(php.map(|runner| Self { contention_args: None, ..Self::from_script("laravel", runner, "laravel", "php") }))
    }

    fn start(&self, arguments: &[String], addresses: &[String], cluster: Option<&Cluster>) -> Result<Program> {
        self.start_with_env(arguments, addresses, cluster, &[])
    }

    fn start_with_env(
        &self,
        arguments: &[String],
        addresses: &[String],
        cluster: Option<&Cluster>,
        environment: &[(&str, &str)],
    ) -> Result<Program> {
        let mut command: Command = self.launcher.command();
        command.args(arguments).env("LEASEHOLD_REDIS", addresses.join(","));
        command.env("LEASEHOLD_LOCKS", LOCK_NAMES.join(",")).env("LEASEHOLD_WORKERS", WORKER_COUNT.to_string());
        match cluster {
            Some(cluster) => command
                .env("LEASEHOLD_BIN", leasehold_binary()?)
                .env("LEASEHOLD_ENDPOINTS", cluster.endpoints().join(",")),
            None => command.env_remove("LEASEHOLD_BIN"),
        };
        command.envs(environment.iter().copied());
        Program::start(self.name, command)
    }
}

fn installed_libraries() -> Result<Vec<LockLibrary>> {
    let libraries = [
        LockLibrary::redis_py()?,
        LockLibrary::redlock()?,
        LockLibrary::redsync()?,
        LockLibrary::dapr_redis_lock()?,
        LockLibrary::java()?,
        LockLibrary::redisson()?,
        LockLibrary::laravel()?,
    ];
    Ok(libraries.into_iter().flatten().collect())
}

pub(crate) fn options_with_redis() -> ClusterOptions {
    ClusterOptions { redis: true, ..ClusterOptions::default() }
}

pub(crate) fn redis_addresses(cluster: &Cluster) -> Vec<String> {
    cluster.ids().into_iter().map(|id| cluster.node(id).redis_address()).collect()
}

/// Gives the default user the rules of the lock user in docs/migrate.md, and the lock names of the suites.
async fn limit_user_as_in_the_guide(redis: &RedisServer) -> Result<()> {
    let line = include_str!("../../../../docs/migrate.md").lines().find(|line| line.contains("'~lock:*'"));
    let rules = line.context("the guide has no rules")?.split_whitespace().map(|rule| rule.trim_matches('\''));
    let names = SUITE_KEYS.split(' ');
    let command =
        ["ACL", "SETUSER", "default", "resetkeys", "resetchannels", "-@all"].into_iter().chain(rules).chain(names);
    let reply = RespConnection::connect(&redis.address()).await?.call(&Vec::from_iter(command)).await?;
    ensure!(reply == b"+OK\r\n", "{}", String::from_utf8_lossy(&reply));
    Ok(())
}

/// Runs the library's behavior suite against every node. If Redis is installed, runs the suite there first to confirm
/// that its expectations match Redis, and that the user of docs/migrate.md is enough for it.
async fn run_behavior_suite(library: Option<LockLibrary>) -> Result<()> {
    let Some(library) = library else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    if let Some(server) = tools::find_redis_server()? {
        let redis = RedisServer::start(&server).await?;
        limit_user_as_in_the_guide(&redis).await?;
        let program = library.start(&library.behavior_suite_args, &[redis.address()], None)?;
        program.finish(BEHAVIOR_SUITE_TIMEOUT).await.context("on a real redis-server")?;
    }
    let cluster = Cluster::start(options_with_redis()).await?;
    let addresses = redis_addresses(&cluster);
    let output =
        library.start(&library.behavior_suite_args, &addresses, Some(&cluster))?.finish(BEHAVIOR_SUITE_TIMEOUT).await?;
    for address in addresses {
        ensure!(output.iter().any(|line| line.contains(&address)), "no output for {address}: {output:#?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_py_is_compatible_on_every_node() -> Result<()> {
    run_behavior_suite(LockLibrary::redis_py()?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn npm_redlock_is_compatible_on_every_node() -> Result<()> {
    run_behavior_suite(LockLibrary::redlock()?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn redsync_and_redislock_are_compatible_on_every_node() -> Result<()> {
    run_behavior_suite(LockLibrary::redsync()?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn dapr_redis_lock_component_is_compatible_on_every_node() -> Result<()> {
    run_behavior_suite(LockLibrary::dapr_redis_lock()?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn spring_integration_and_shedlock_are_compatible_on_every_node() -> Result<()> {
    run_behavior_suite(LockLibrary::java()?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redisson_is_compatible_on_every_node() -> Result<()> {
    run_behavior_suite(LockLibrary::redisson()?).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn laravel_is_compatible_on_every_node() -> Result<()> {
    run_behavior_suite(LockLibrary::laravel()?).await
}

/// Features that are documented as requiring a policy work once it is set. The behavior suites check that they are
/// rejected without it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn policy_gated_features_work_when_policy_is_enabled() -> Result<()> {
    let libraries = [LockLibrary::redis_py()?, LockLibrary::java()?, LockLibrary::laravel()?];
    let libraries: Vec<LockLibrary> = libraries.into_iter().flatten().collect();
    if libraries.is_empty() {
        return Ok(());
    }
    let _permit = acquire_cluster_permit().await;
    let policies = ["set-without-ttl = \"cap\"", "set-without-ttl-cap = \"1h\"", "del-without-owner-check = \"allow\""];
    let config_lines = std::iter::once("[redis]").chain(policies).map(str::to_owned).collect();
    let cluster = Cluster::start(ClusterOptions { nodes: 1, config_lines, ..options_with_redis() }).await?;
    let addresses = redis_addresses(&cluster);
    let start = |library: &LockLibrary| library.start(&library.suite_args("policies"), &addresses, Some(&cluster));
    for program in libraries.iter().map(start).collect::<Result<Vec<Program>>>()? {
        ensure!(!program.finish(BEHAVIOR_SUITE_TIMEOUT).await?.is_empty(), "a program printed nothing");
    }
    Ok(())
}

/// Each program prints a line for every call that raised the error.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn every_library_raises_a_rejection_and_does_not_resend_the_command() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let mut programs: Vec<_> = installed_libraries()?.into_iter().map(|library| (library, Vec::new())).collect();
    let jedis = vec![("LEASEHOLD_REDIS_MASTER", SENTINEL_MASTER), ("LEASEHOLD_JEDIS", "1")];
    programs.extend(LockLibrary::java()?.map(|library| (library, jedis)));
    let cluster = Cluster::start(ClusterOptions { nodes: 1, ..options_with_redis() }).await?;
    let (addresses, mut calls) = (redis_addresses(&cluster), 0);
    for (library, environment) in programs {
        let program =
            library.start_with_env(&library.suite_args("rejected"), &addresses, Some(&cluster), &environment)?;
        let printed = program.finish(BEHAVIOR_SUITE_TIMEOUT).await?;
        ensure!(!printed.is_empty(), "{} printed nothing", library.name);
        calls += printed.len() as u64;
        let mut status = Command::new(leasehold_binary()?);
        status.args(["cluster", "status", "-o", "json", "--endpoints", &cluster.endpoints().join(",")]);
        let status: serde_json::Value = serde_json::from_slice(&status.output()?.stdout)?;
        let entries = status["redis_rejections"]["entries"].as_array().with_context(|| status.to_string())?;
        let counts = entries.iter().filter(|entry| entry["kind"] == "invalid_ttl").map(|entry| entry["count"].as_u64());
        ensure!(counts.sum::<Option<u64>>() == Some(calls), "{printed:?}: {entries:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn laravel_does_not_mistake_an_outage_for_a_held_lock() -> Result<()> {
    let Some(laravel) = LockLibrary::laravel()? else { return Ok(()) };
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(options_with_redis()).await?;
    [2, 3].into_iter().try_for_each(|id| cluster.node_mut(id).kill())?;
    let program = laravel.start(&laravel.suite_args("outage"), &[cluster.node(1).redis_address()], Some(&cluster))?;
    ensure!(!program.finish(BEHAVIOR_SUITE_TIMEOUT).await?.is_empty(), "the program printed nothing");
    Ok(())
}

/// With every library, the password selects the namespace. Clients without a password are rejected.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn password_selects_namespace_for_every_library() -> Result<()> {
    let libraries = installed_libraries()?;
    if libraries.is_empty() {
        return Ok(());
    }
    let _permit = acquire_cluster_permit().await;
    let config_lines = ["[[redis.passwords]]", "password = \"open sesame\"", "namespace = \"orders\""];
    let config_lines = config_lines.map(str::to_owned).to_vec();
    let cluster = Cluster::start(ClusterOptions { nodes: 1, config_lines, ..options_with_redis() }).await?;
    let addresses = redis_addresses(&cluster);
    let mut programs = Vec::new();
    for library in &libraries {
        // The programs must query the native API in the same namespace.
        let environment = [("LEASEHOLD_REDIS_PASSWORD", "open sesame"), ("LEASEHOLD_NAMESPACE", "orders")];
        programs.push(library.start_with_env(
            &library.behavior_suite_args,
            &addresses,
            Some(&cluster),
            &environment,
        )?);
    }
    for program in programs {
        program.finish(BEHAVIOR_SUITE_TIMEOUT).await?;
    }
    let mut unauthenticated = RespConnection::connect(&addresses[0]).await?;
    let response = unauthenticated.call(&["SET", "a", "me", "NX", "PX", "1000"]).await?;
    ensure!(response.starts_with(b"-NOAUTH"), "{}", String::from_utf8_lossy(&response));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn mutual_exclusion_holds_across_libraries_during_leader_kill() -> Result<()> {
    // Redisson changes nodes only through Sentinel, which the next two tests cover.
    let libraries = installed_libraries()?.into_iter().filter(|library| library.name != "redisson");
    let programs = libraries.map(|library| (library, Vec::new())).collect();
    run_contention_test(programs, 3, kill_and_restart_leader).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn libraries_fail_over_through_sentinel() -> Result<()> {
    let master = ("LEASEHOLD_REDIS_MASTER", SENTINEL_MASTER);
    let mut programs: Vec<_> = installed_libraries()?.into_iter().map(|library| (library, vec![master])).collect();
    programs.extend(LockLibrary::java()?.map(|library| (library, vec![master, ("LEASEHOLD_JEDIS", "1")])));
    // Expect holds from only one node: each program has a single client, which does not report the node that it is
    // connected to.
    run_contention_test(programs, 1, kill_master_and_restart_all).await
}

/// The program checks its hold counts, and that `RFencedLock` returns the tokens that the native API reports.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn redisson_keeps_hold_counts_while_leaders_are_killed_and_frozen() -> Result<()> {
    let program = LockLibrary::redisson()?.map(|library| (library, vec![("LEASEHOLD_REDIS_MASTER", SENTINEL_MASTER)]));
    run_contention_test(program.into_iter().collect(), 1, kill_and_freeze_leading_master).await
}

/// Runs the libraries' contention programs while `faults` injects failures. `nodes` is the number of distinct nodes
/// that the holds must report.
async fn run_contention_test(
    libraries: Vec<(LockLibrary, Vec<(&str, &str)>)>,
    nodes: usize,
    faults: impl AsyncFnOnce(&mut Cluster, &mut [Program]) -> Result<()>,
) -> Result<()> {
    if libraries.is_empty() {
        return Ok(());
    }
    let _permit = acquire_cluster_permit().await;
    let mut cluster = Cluster::start(options_with_redis()).await?;
    let addresses = redis_addresses(&cluster);
    let mut programs = Vec::new();
    for (library, environment) in &libraries {
        if let Some(contention_args) = &library.contention_args {
            programs.push(library.start_with_env(contention_args, &addresses, Some(&cluster), environment)?);
        }
    }
    if programs.is_empty() {
        leasehold_testkit::report_skipped(
            "none of the libraries that are here takes locks for long (tests/programs/install installs them)",
        );
        return Ok(());
    }
    let outcome = faults(&mut cluster, &mut programs).await;
    let diagnostics: String = programs.iter().map(Program::diagnostics).collect();
    outcome.with_context(|| diagnostics)?;
    let holds = collect_holds(programs, WORKLOAD_TIMEOUT).await?;
    let holds_path = save_holds(&holds)?;
    print_hold_summary(&holds);
    check_holds(&holds, nodes, "redis").with_context(|| format!("the holds are kept in {holds_path}"))
}

/// Checks that every program keeps acquiring locks before the leader is killed, while it is down, and after it
/// restarts.
async fn kill_and_restart_leader(cluster: &mut Cluster, programs: &mut [Program]) -> Result<()> {
    wait_for_holds(programs, HOLDS_PER_PHASE, "all nodes").await?;
    let leader = cluster.wait_for_leader().await?;
    cluster.node_mut(leader).kill()?;
    wait_for_holds(programs, HOLDS_PER_PHASE, "without the leader").await?;
    cluster.node_mut(leader).start()?;
    wait_for_holds(programs, HOLDS_PER_PHASE, "with the old leader back").await
}

/// Checks that every program keeps acquiring locks while the leader is down, while it is frozen, and after it resumes
/// and reads the commands that were sent to it in the meantime.
async fn kill_and_freeze_leading_master(cluster: &mut Cluster, programs: &mut [Program]) -> Result<()> {
    let leader = transfer_leadership_to_master(cluster).await?;
    wait_for_holds(programs, HOLDS_PER_PHASE, "all nodes").await?;
    cluster.node_mut(leader).kill()?;
    wait_for_holds(programs, HOLDS_PER_SENTINEL_PHASE, "without the leader").await?;
    cluster.node_mut(leader).start()?;
    cluster.wait_until_caught_up().await?;
    wait_for_holds(programs, HOLDS_PER_PHASE, "with the old leader back").await?;
    let leader = transfer_leadership_to_master(cluster).await?;
    cluster.node_mut(leader).pause()?;
    wait_for_holds(programs, HOLDS_PER_SENTINEL_PHASE, "with the leader frozen").await?;
    cluster.node_mut(leader).resume();
    wait_for_holds(programs, HOLDS_PER_PHASE, "with the frozen leader resumed").await
}

/// Makes the Sentinel master the leader, so that one fault interrupts both the clients' connections and replication.
async fn transfer_leadership_to_master(cluster: &Cluster) -> Result<u64> {
    let options = ClientOptions::new(cluster.endpoints());
    let transferred = || async {
        let master = sentinel_master(cluster).await.ok()?;
        if cluster.wait_for_leader().await.ok()? == master {
            return Some(master);
        }
        transfer_leader(&options, Some(master)).await.ok().map(|_| master)
    };
    eventually(CLUSTER_TIMEOUT, "the Sentinel master is the leader", transferred).await
}

/// Checks that every program keeps acquiring locks through the Sentinel master, while that node is down, and across a
/// rolling restart.
async fn kill_master_and_restart_all(cluster: &mut Cluster, programs: &mut [Program]) -> Result<()> {
    wait_for_holds(programs, HOLDS_PER_SENTINEL_PHASE, "through their node").await?;
    let node = sentinel_master(cluster).await?;
    cluster.node_mut(node).kill()?;
    wait_for_holds(programs, HOLDS_PER_SENTINEL_PHASE, "without their node").await?;
    cluster.node_mut(node).start()?;
    for id in cluster.ids() {
        cluster.wait_until_all_applied().await?;
        cluster.node_mut(id).terminate()?;
        cluster.node_mut(id).start()?;
    }
    wait_for_holds(programs, HOLDS_PER_SENTINEL_PHASE, "after all nodes were restarted").await
}

/// Returns the node that Sentinel reports as the master.
pub(crate) async fn sentinel_master(cluster: &Cluster) -> Result<u64> {
    let ids = cluster.ids();
    let mut sentinel = RespConnection::connect(&cluster.node(ids[0]).redis_address()).await?;
    let reply = sentinel.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", SENTINEL_MASTER]).await?;
    let reply = String::from_utf8_lossy(&reply).into_owned();
    let port = |id: &u64| cluster.node(*id).redis_address().replace("127.0.0.1:", "\r\n") + "\r\n";
    ids.into_iter().find(|id| reply.ends_with(&port(id))).with_context(|| format!("{reply:?} is no node"))
}

fn print_hold_summary(holds: &[Hold]) {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for hold in holds {
        let library = hold.worker.trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches('-');
        *counts.entry(library).or_default() += 1;
    }
    let mut acquire_times: Vec<u64> = holds.iter().map(|hold| hold.acquired_at).collect();
    acquire_times.sort_unstable();
    let gap = acquire_times.windows(2).map(|pair| pair[1] - pair[0]).max().map(Duration::from_nanos);
    eprintln!("holds: {counts:?}; the longest time without a new one: {gap:?}");
}

fn save_holds(holds: &[Hold]) -> Result<String> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/artifacts");
    fs::create_dir_all(dir)?;
    let path = format!("{dir}/redis-clients-holds.txt");
    let lines: Vec<String> = holds.iter().map(|hold| format!("{hold:?}")).collect();
    fs::write(&path, lines.join("\n"))?;
    Ok(path)
}
