//! Runs docs/migrate.md with a real Redis and HAProxy, while redis-py and Redisson use their locks.
#![expect(clippy::print_stderr, reason = "prints the results")]

mod holds;
mod interrupted;
mod page;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::clients::Program;
use leasehold_testkit::clients::tools::{self, Launcher};
use leasehold_testkit::cluster::eventually;
use leasehold_tests::{acquire_cluster_permit, programs};

use self::holds::{Violations, find_violations};
use self::page::{CHECK, PASSWORD, Page, REPO_ROOT, USER};
use crate::contention::WORKLOAD_TIMEOUT;

const MOVES: usize = 30;
/// The locks that change hands. Each program also holds one lock throughout.
const CONTENDED_LOCKS: [&str; 3] = ["lock:orders", "lock:payments", "lock:invoices"];
const HOLDS_PER_PHASE: usize = 5;

struct Workload([Program; 2]);

impl Workload {
    async fn start(page: &Page, java: &Launcher) -> Result<Self> {
        let (mut python, mut java) = (page.python.command(), java.command());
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

/// Takes longer than 5 s: the clients reconnect after each move.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn alternating_moves_keep_locks_exclusive_and_tokens_rising() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let (Some(java), Some(page)) = (tools::find_redisson()?, Page::set_up().await?) else { return Ok(()) };
    let workload = Workload::start(&page, &java).await?;
    page.run(CHECK)?;
    let import = &page.block("Move", "sh")?.text;
    // A move that is abandoned after its cut.
    page.shell(import.split_once("copy import").context("no import")?.0)?;
    page.run("If the copy fails")?;
    workload.wait_for_holds().await?;
    for number in 0..MOVES {
        if number == 0 {
            page.run("Move")?;
        } else if number == 1 {
            // A client of any node prevents the export.
            page.shell("for node in 1 3; do proxy \"disable server locks/node$node; shutdown sessions server locks/node$node\"; done")?;
            workload.wait_for_holds().await?;
            let uncut = page.shell("copy export --replace").err().context("the export succeeded without the cut")?;
            ensure!(uncut.to_string().contains("this node has Redis clients"), "{uncut}");
            page.run("Move back")?;
        } else if number % 2 == 1 {
            page.run("Move back")?;
        } else {
            page.shell(&page.block("Fencing tokens", "sh")?.text)?;
            page.shell(&import.replace("copy import", "copy import --replace"))?;
        }
        workload.wait_for_holds().await.with_context(|| format!("after move {number}"))?;
    }
    let violations = workload.finish(MOVES).await?;
    ensure!(violations == Violations::default(), "{violations:?}");
    Ok(())
}

/// Shows that the checks can fail. Takes longer than 5 s: the clients reconnect after each move.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn moves_without_the_copy_violate_every_check() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let (Some(java), Some(page)) = (tools::find_redisson()?, Page::set_up().await?) else { return Ok(()) };
    let workload = Workload::start(&page, &java).await?;
    for heading in ["Move", "Move back"] {
        page.shell(&format!("copy() {{ true; }}\n{}", page.block(heading, "sh")?.text))?;
        workload.wait_for_holds().await?;
    }
    let violations = workload.finish(2).await?;
    ensure!(violations.overlaps > 0 && violations.losses > 0 && violations.falling_tokens > 0, "{violations:?}");
    Ok(())
}

/// Takes longer than 5 s: a chaos run.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow: tests/run evidence libraries"]
async fn rehearsal_and_double_locking_print_what_the_page_shows() -> Result<()> {
    let _permit = acquire_cluster_permit().await;
    let Some(page) = Page::set_up().await? else { return Ok(()) };
    // Without its bytecode, redis-py can take a third of the run to start.
    let compile = "export PYTHONPYCACHEPREFIX=\"$PWD/bytecode\" PYTHONDONTWRITEBYTECODE=; python3 -c 'import redis'";
    let rehearsal = format!("{compile}\n{}", page.block("Rehearse", "sh")?.text);
    let printed = page.shell(&format!("mkdir deploy && cp -r '{REPO_ROOT}/deploy/fence' deploy && cp -r '{REPO_ROOT}/examples' . && cd examples/bank\n{rehearsal}"))?;
    page.check_output("Rehearse", &printed)?;

    let program = page.localize(&page.block("Double locking", "python")?.text);
    let mut python = programs::python_command(&program, &["redis"], page.dir.path())?.context("no Python")?;
    python.env("LEASEHOLD_HTTP", page.cluster.node(1).http_address());
    let printed = Program::start("double locking", python)?.finish(WORKLOAD_TIMEOUT).await?;
    page.check_output("Double locking", &printed.join("\n"))
}
