//! Published Redis lock libraries, unchanged, against three real nodes: they behave as on a real Redis, and no two of
//! them ever hold a lock at once, also while the leader is killed.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::clients::tools::{self, Runner};
use leasehold_testkit::clients::{Program, RedisServer, RespConnection};
use leasehold_testkit::cluster::{Cluster, ClusterOptions, leasehold_binary};
use leasehold_tests::turn;

use crate::contention::{WORKLOAD_MAX, progress};
use crate::judge::{Hold, holds_of, judge};

/// How long the behaviours of one library may take on all nodes.
const BEHAVIOURS_MAX: Duration = Duration::from_secs(120);
/// Few, so that they are contended. Some libraries make a key of two or three parts.
const LOCKS: [&str; 3] = ["contended:locks:a", "contended:locks:b", "contended:locks:c"];
const WORKERS: usize = 4;
/// The name of the master, for clients of Sentinel.
const MASTER: &str = "mymaster";
/// Holds of every program before the leader is killed, after that, and after it is back.
const HOLDS: usize = 25;
/// The same where programs only show that they have found a node.
const HOLDS_FEW: usize = 6;

/// What runs a library's programs.
struct Library {
    name: &'static str,
    runner: Runner,
    behaviours: Vec<String>,
    /// None where the library only waits for itself.
    contend: Option<Vec<String>>,
}

impl Library {
    fn script(name: &'static str, runner: Runner, folder: &str, extension: &str) -> Self {
        let program = |what: &str| {
            vec![tools::programs().join(folder).join(what).with_extension(extension).to_string_lossy().into_owned()]
        };
        Self { name, runner, behaviours: program("behaviours"), contend: Some(program("contend")) }
    }

    fn built(name: &'static str, runner: Runner) -> Self {
        Self { name, runner, behaviours: vec!["behaviours".into()], contend: Some(vec!["contend".into()]) }
    }

    /// What behaves otherwise where a policy allows it.
    fn policies(&self) -> Vec<String> {
        let mut arguments = self.behaviours.clone();
        arguments.retain(|argument| argument != "behaviours");
        arguments.push("policies".into());
        arguments
    }

    fn redis_py() -> Result<Option<Self>> {
        let python = tools::python(&["redis.asyncio"])?;
        Ok(python.map(|runner| Self::script("redis-py", runner, "redis-py", "py")))
    }

    fn redlock() -> Result<Option<Self>> {
        let node = tools::node(&["ioredis", "redlock", "redlock4"])?;
        Ok(node.map(|runner| Self::script("redlock", runner, "redlock", "js")))
    }

    fn redsync() -> Result<Option<Self>> {
        Ok(tools::go("redsync")?.map(|runner| Self::built("redsync", runner)))
    }

    fn lock_redis() -> Result<Option<Self>> {
        Ok(tools::go("lock-redis")?.map(|runner| Self::built("lock.redis", runner)))
    }

    fn java() -> Result<Option<Self>> {
        // They live for seconds: code that is compiled well comes too late.
        let program =
            |what: &str| ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "Main", what].map(str::to_owned).to_vec();
        let library = |runner| Self {
            name: "java",
            runner,
            behaviours: program("behaviours"),
            contend: Some(program("contend")),
        };
        Ok(tools::java()?.map(library))
    }

    fn laravel() -> Result<Option<Self>> {
        let php = tools::php(&["redis"])?;
        Ok(php.map(|runner| Self { contend: None, ..Self::script("laravel", runner, "laravel", "php") }))
    }

    fn start(&self, arguments: &[String], addresses: &[String], cluster: Option<&Cluster>) -> Result<Program> {
        self.start_with(arguments, addresses, cluster, &[])
    }

    fn start_with(
        &self,
        arguments: &[String],
        addresses: &[String],
        cluster: Option<&Cluster>,
        environment: &[(&str, &str)],
    ) -> Result<Program> {
        let mut command: Command = self.runner.command();
        command.args(arguments).env("LEASEHOLD_REDIS", addresses.join(","));
        command.env("LEASEHOLD_LOCKS", LOCKS.join(",")).env("LEASEHOLD_WORKERS", WORKERS.to_string());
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

/// All that are there.
fn libraries() -> Result<Vec<Library>> {
    let libraries = [
        Library::redis_py()?,
        Library::redlock()?,
        Library::redsync()?,
        Library::lock_redis()?,
        Library::java()?,
        Library::laravel()?,
    ];
    Ok(libraries.into_iter().flatten().collect())
}

fn with_redis() -> ClusterOptions {
    ClusterOptions { redis: true, ..ClusterOptions::default() }
}

fn redis_addresses(cluster: &Cluster) -> Vec<String> {
    cluster.ids().into_iter().map(|id| cluster.node(id).redis_address()).collect()
}

/// On the real Redis first, if there is one: what is expected of the nodes is what Redis does.
async fn behaves(library: Option<Library>) -> Result<()> {
    let Some(library) = library else { return Ok(()) };
    let _turn = turn().await;
    if let Some(server) = tools::redis_server()? {
        let redis = RedisServer::start(&server).await?;
        let program = library.start(&library.behaviours, &[redis.address()], None)?;
        program.finish(BEHAVIOURS_MAX).await.context("on a real redis-server")?;
    }
    let cluster = Cluster::start(with_redis()).await?;
    let addresses = redis_addresses(&cluster);
    let told = library.start(&library.behaviours, &addresses, Some(&cluster))?.finish(BEHAVIOURS_MAX).await?;
    for address in addresses {
        ensure!(told.iter().any(|line| line.contains(&address)), "nothing was shown on {address}: {told:#?}");
    }
    Ok(())
}

/// Takes longer than 5 s: leases have to run out on each node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_py_behaves_as_on_redis_through_every_node() -> Result<()> {
    behaves(Library::redis_py()?).await
}

/// Takes longer than 5 s: leases have to run out on each node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn npm_redlock_behaves_as_on_redis_through_every_node() -> Result<()> {
    behaves(Library::redlock()?).await
}

/// Takes longer than 5 s: Go programs for each node, and leases that have to run out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redsync_and_redislock_behave_as_on_redis_through_every_node() -> Result<()> {
    behaves(Library::redsync()?).await
}

/// Takes longer than 5 s: Go programs for each node, and leases that have to run out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lock_component_of_a_dapr_sidecar_behaves_as_on_redis_through_every_node() -> Result<()> {
    behaves(Library::lock_redis()?).await
}

/// Takes longer than 5 s: Java starts once for each node, and leases have to run out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spring_integration_and_shedlock_behave_as_on_redis_through_every_node() -> Result<()> {
    behaves(Library::java()?).await
}

/// Takes longer than 5 s: leases have to run out on each node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_laravel_asks_for_behaves_as_on_redis_through_every_node() -> Result<()> {
    behaves(Library::laravel()?).await
}

/// What the page says that a library needs a policy for is refused without it, as the behaviours show, and works with
/// it. Takes longer than 5 s: several libraries start, and leases have to run out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_needs_a_policy_works_with_it() -> Result<()> {
    let libraries = [Library::redis_py()?, Library::java()?, Library::laravel()?];
    let libraries: Vec<Library> = libraries.into_iter().flatten().collect();
    if libraries.is_empty() {
        return Ok(());
    }
    let _turn = turn().await;
    let policies = ["set-without-ttl = \"cap\"", "set-without-ttl-cap = \"1h\"", "del-without-owner-check = \"allow\""];
    let config = std::iter::once("[redis]").chain(policies).map(str::to_owned).collect();
    let cluster = Cluster::start(ClusterOptions { nodes: 1, config, ..with_redis() }).await?;
    let addresses = redis_addresses(&cluster);
    let start = |library: &Library| library.start(&library.policies(), &addresses, Some(&cluster));
    for program in libraries.iter().map(start).collect::<Result<Vec<Program>>>()? {
        ensure!(!program.finish(BEHAVIOURS_MAX).await?.is_empty(), "a program has shown nothing");
    }
    Ok(())
}

/// With a password the same libraries are in a namespace of their own, and without it nowhere.
/// Takes longer than 5 s: every library starts, in four languages.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_password_leads_every_library_to_its_namespace() -> Result<()> {
    let libraries = libraries()?;
    if libraries.is_empty() {
        return Ok(());
    }
    let _turn = turn().await;
    let config = ["[[redis.passwords]]", "password = \"open sesame\"", "namespace = \"orders\""];
    let config = config.map(str::to_owned).to_vec();
    let cluster = Cluster::start(ClusterOptions { nodes: 1, config, ..with_redis() }).await?;
    let addresses = redis_addresses(&cluster);
    let mut programs = Vec::new();
    for library in &libraries {
        // What the native API shows is looked for in that namespace.
        let environment = [("LEASEHOLD_REDIS_PASSWORD", "open sesame"), ("LEASEHOLD_NAMESPACE", "orders")];
        programs.push(library.start_with(&library.behaviours, &addresses, Some(&cluster), &environment)?);
    }
    for program in programs {
        program.finish(BEHAVIOURS_MAX).await?;
    }
    let mut stranger = RespConnection::connect(&addresses[0]).await?;
    let answer = stranger.call(&["SET", "a", "me", "NX", "PX", "1000"]).await?;
    ensure!(answer.starts_with(b"-NOAUTH"), "{}", String::from_utf8_lossy(&answer));
    Ok(())
}

/// Takes longer than 5 s: leaders are killed while programs in four languages work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_two_libraries_hold_a_lock_at_once_while_the_leader_is_killed() -> Result<()> {
    let programs = libraries()?.into_iter().map(|library| (library, Vec::new())).collect();
    contended(programs, 3, kill_a_leader).await
}

/// Takes longer than 5 s: nodes are killed and restarted while programs in four languages work.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn libraries_find_a_living_node_by_themselves_through_sentinel() -> Result<()> {
    let master = ("LEASEHOLD_REDIS_MASTER", MASTER);
    let mut programs: Vec<_> = libraries()?.into_iter().map(|library| (library, vec![master])).collect();
    programs.extend(Library::java()?.map(|library| (library, vec![master, ("LEASEHOLD_JEDIS", "1")])));
    // Each program has one client, which does not tell where it is connected.
    contended(programs, 1, kill_their_node).await
}

/// Lets these libraries contend for locks while nodes fail. `nodes` is what they tell of different ones.
async fn contended(
    libraries: Vec<(Library, Vec<(&str, &str)>)>,
    nodes: usize,
    faults: impl AsyncFnOnce(&mut Cluster, &mut [Program]) -> Result<()>,
) -> Result<()> {
    if libraries.is_empty() {
        return Ok(());
    }
    let _turn = turn().await;
    let mut cluster = Cluster::start(with_redis()).await?;
    let addresses = redis_addresses(&cluster);
    let mut programs = Vec::new();
    for (library, environment) in &libraries {
        if let Some(contend) = &library.contend {
            programs.push(library.start_with(contend, &addresses, Some(&cluster), environment)?);
        }
    }
    if programs.is_empty() {
        leasehold_testkit::report_skipped(
            "none of the libraries that are here takes locks for long (tests/clients/install installs them)",
        );
        return Ok(());
    }
    let outcome = faults(&mut cluster, &mut programs).await;
    let said: String = programs.iter().map(Program::words).collect();
    outcome.with_context(|| said)?;
    let holds = holds_of(programs, WORKLOAD_MAX).await?;
    let kept = keep(&holds)?;
    tell(&holds);
    judge(&holds, nodes, "redis").with_context(|| format!("the holds are kept in {kept}"))
}

/// Every program goes on taking locks: with all nodes, without the killed leader, and with it back.
async fn kill_a_leader(cluster: &mut Cluster, programs: &mut [Program]) -> Result<()> {
    progress(programs, HOLDS, "all nodes").await?;
    let leader = cluster.wait_leader().await?;
    cluster.node_mut(leader).kill()?;
    progress(programs, HOLDS, "without the leader").await?;
    cluster.node_mut(leader).start()?;
    progress(programs, HOLDS, "with the old leader back").await
}

/// Every program goes on taking locks: through the node that Sentinel names, without it, and while all nodes are
/// restarted one by one.
async fn kill_their_node(cluster: &mut Cluster, programs: &mut [Program]) -> Result<()> {
    progress(programs, HOLDS_FEW, "through their node").await?;
    let node = master(cluster).await?;
    cluster.node_mut(node).kill()?;
    progress(programs, HOLDS_FEW, "without their node").await?;
    cluster.node_mut(node).start()?;
    for id in cluster.ids() {
        cluster.wait_all_applied().await?;
        cluster.node_mut(id).terminate()?;
        cluster.node_mut(id).start()?;
    }
    progress(programs, HOLDS_FEW, "after all nodes were restarted").await
}

/// The node that Sentinel names to the programs.
async fn master(cluster: &Cluster) -> Result<u64> {
    let ids = cluster.ids();
    let mut sentinel = RespConnection::connect(&cluster.node(ids[0]).redis_address()).await?;
    let named = sentinel.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER]).await?;
    let named = String::from_utf8_lossy(&named).into_owned();
    let port = |id: &u64| cluster.node(*id).redis_address().replace("127.0.0.1:", "\r\n") + "\r\n";
    ids.into_iter().find(|id| named.ends_with(&port(id))).with_context(|| format!("{named:?} is no node"))
}

#[expect(clippy::print_stderr, reason = "what was shown belongs to the output")]
fn tell(holds: &[Hold]) {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for hold in holds {
        let library = hold.worker.trim_end_matches(|c: char| c.is_ascii_digit()).trim_end_matches('-');
        *counts.entry(library).or_default() += 1;
    }
    let mut entered: Vec<u64> = holds.iter().map(|hold| hold.entered).collect();
    entered.sort_unstable();
    let gap = entered.windows(2).map(|pair| pair[1] - pair[0]).max().map(Duration::from_nanos);
    eprintln!("holds: {counts:?}; the longest time without a new one: {gap:?}");
}

fn keep(holds: &[Hold]) -> Result<String> {
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/evidence");
    fs::create_dir_all(folder)?;
    let path = format!("{folder}/redis-clients-holds.txt");
    let lines: Vec<String> = holds.iter().map(|hold| format!("{hold:?}")).collect();
    fs::write(&path, lines.join("\n"))?;
    Ok(path)
}
