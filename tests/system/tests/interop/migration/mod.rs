//! Runs docs/migrate.md with a real Redis and HAProxy, while redis-py and Redisson use their locks.

mod application;
mod careless;
mod holds;
mod interrupted;
mod page;
mod pause;

use anyhow::{Context, Result, bail, ensure};
use leasehold_client::{
    Acquisition, Client, ClientOptions, LossReason, OwningSide, RedisMove, Renewed, SetRedisMoveRequest, Wait,
};
use leasehold_system_tests::{acquire_cluster_permit, programs};
use leasehold_testkit::cluster::{CLUSTER_TIMEOUT, Cluster, ClusterOptions, eventually};
use leasehold_testkit::third_party::tools::{self, Launcher};
use leasehold_testkit::third_party::{Program, RespConnection};

use self::holds::{Violations, find_violations};
use self::page::{PASSWORD, PREPARE, Page, USER};
use crate::contention::WORKLOAD_TIMEOUT;

const MOVES: usize = 30;
/// The locks that change hands. Each program also holds one lock throughout.
const CONTENDED_LOCKS: [&str; 3] = ["lock:orders", "lock:payments", "lock:invoices"];
const HOLDS_PER_PHASE: usize = 5;

struct Workload([Program; 2]);

impl Workload {
    async fn start(page: &Page, python: &Launcher, java: &Launcher) -> Result<Self> {
        let (mut python, mut java) = (python.command(), java.command());
        python.arg(tools::programs_dir().join("redis-py/move.py"));
        python.env("LEASEHOLD_REDIS", format!("{USER}:{PASSWORD}@{}", page.proxy_address));
        java.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "Main", "move"]);
        java.env("LEASEHOLD_REDIS", &page.proxy_address);
        java.env("LEASEHOLD_REDIS_USER", USER).env("LEASEHOLD_REDIS_PASSWORD", PASSWORD);
        let workload = Self([Program::start("redis-py", python)?, Program::start("Redisson", java)?]);
        workload.wait_for_holds().await?;
        Ok(workload)
    }

    async fn wait_for_holds(&self) -> Result<()> {
        let counts = || {
            let lines: Vec<_> = self.0.iter().flat_map(Program::lines).collect();
            CONTENDED_LOCKS.map(|lock| lines.iter().filter(|line| line.contains(lock)).count())
        };
        let before = counts();
        let has_progressed = || async {
            counts().iter().zip(before).all(|(now, before)| *now >= before + HOLDS_PER_PHASE).then_some(())
        };
        let progress = eventually(WORKLOAD_TIMEOUT, "every lock changes hands", has_progressed).await;
        progress.with_context(|| self.0.iter().map(Program::diagnostics).collect::<String>())
    }

    async fn finish(self, moves: usize) -> Result<Violations> {
        let mut lines = Vec::new();
        for program in self.0 {
            lines.extend(program.finish(WORKLOAD_TIMEOUT).await?);
        }
        let violations = find_violations(&lines)?;
        eprintln!("{moves} moves, {} holds: {violations:?}", lines.len() - violations.losses);
        Ok(violations)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn alternating_moves_keep_locks_exclusive_and_tokens_rising() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let (Some(java), Some(python)) = (tools::find_redisson()?, tools::find_python(&["redis"])?) else { return Ok(()) };
    let Some(mut page) = Page::set_up().await? else { return Ok(()) };
    page.shell("redis SET lock:first worker EX 600")?;
    // A busy machine makes the predicted pause long. And Redisson's threads keep their owner, so their short holds look
    // like one that is renewed.
    page.prelude = page.prelude.replace("--lock-user", "--allow-long-pause --lock-user");
    page.run(PREPARE)?;
    page.restart_proxy()?;
    let is_listening = || async { RespConnection::connect(&page.proxy_address).await.ok() };
    eventually(CLUSTER_TIMEOUT, "haproxy starts", is_listening).await.with_context(|| page.proxy_diagnostics())?;
    let workload = Workload::start(&page, &python, &java).await?;
    for number in 0..MOVES {
        match number {
            0 => page.run("Move")?,
            _ if number % 2 == 0 => drop(page.shell(&page.block("Move", "sh")?.text)?),
            _ => page.run("Move back")?,
        }
        workload.wait_for_holds().await.with_context(|| format!("after move {number}"))?;
    }
    let violations = workload.finish(MOVES).await?;
    ensure!(violations == Violations::default(), "{violations:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn double_locking_prints_what_the_page_shows() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let Some(page) = Page::set_up().await? else { return Ok(()) };
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let program = page.localize(&page.block("Double locking", "python")?.text);
    let Some(mut python) = programs::python_command(&program, &["redis"], page.dir.path())? else { return Ok(()) };
    python.env("LEASEHOLD_HTTP", cluster.node(1).http_address());
    let printed = Program::start("double locking", python)?.finish(WORKLOAD_TIMEOUT).await?;
    page.check_output("Double locking", &printed.join("\n"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn raising_tokens_for_a_move_keeps_the_records_of_released_leases() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let cluster = Cluster::start(ClusterOptions::default()).await?;
    let options = ClientOptions::new(cluster.endpoints());
    let client = Client::connect(options.clone()).await?;
    let acquire_and_release = async || {
        let Acquisition::Acquired(grant) = client.raw(["a"]).run(Wait::Try).await? else { bail!("a is held") };
        client.release("a", grant.token).await?;
        Ok(grant)
    };
    let first = acquire_and_release().await?;
    // Each call raises the tokens only as far as the clock. Records are kept for 100,000 lease numbers.
    let mut request = SetRedisMoveRequest { record: None, previous_version: 0, token_min: u64::MAX };
    loop {
        ensure!(request.previous_version < 10_000, "the tokens do not rise");
        let (namespace, version, owner) =
            ("moved".to_owned(), request.previous_version + 1, OwningSide::Cluster.into());
        request.record = Some(RedisMove { namespace, version, owner, ..RedisMove::default() });
        leasehold_client::set_redis_move(&options, &request).await?;
        request.previous_version = version;
        if acquire_and_release().await?.token.0 > first.token.0 + 200_000 {
            break;
        }
    }
    let renewed = client.renew(&first.lease, None).await?;
    ensure!(matches!(renewed, Renewed::Ended { reason: Some(LossReason::Released) }), "{renewed:?}");
    Ok(())
}
