//! Tests the client processes of nemesis runs, in particular the histories that they leave when killed, and
//! the guard of their namespaces.
#![allow(clippy::unwrap_used, reason = "tests may panic")]

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_nemesis::resource;
use leasehold_nemesis::target::Target;
use leasehold_testkit::checker::{CheckerInput, Invariant, check};
use leasehold_testkit::cluster::{Cluster, ClusterOptions, leasehold_binary};
use leasehold_testkit::history::{History, Journal, Record, Response};
use leasehold_testkit::workspace_root;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};

const GRANTS_MIN: u64 = 15;
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A client process that is killed on drop.
struct TestClientProcess(Child);

impl Drop for TestClientProcess {
    fn drop(&mut self) {
        let _killed = self.0.kill();
        let _reaped = self.0.wait();
    }
}

impl TestClientProcess {
    fn start(cluster: &Cluster, journal: &Path, first_worker: u32) -> Result<Self> {
        let mut command = Command::new(env!("CARGO_BIN_EXE_nemesis"));
        command.arg("client").args(["--endpoints", &cluster.endpoints().join(","), "--journal"]).arg(journal);
        command.args(["--http-endpoints", &cluster.http_endpoints().join(",")]);
        command.args(["--first-worker", &first_worker.to_string(), "--workers", "4", "--locks", "3", "--seed", "7"]);
        Ok(Self(command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?))
    }

    /// Reads stdout until a line satisfies `predicate`.
    fn wait_for_line(&mut self, predicate: impl Fn(&str) -> bool) -> Result<()> {
        let stdout = self.0.stdout.as_mut().context("stdout is piped")?;
        for line in BufReader::new(stdout).lines() {
            if predicate(&line?) {
                return Ok(());
            }
        }
        anyhow::bail!("it ended")
    }

    fn send_line(&mut self, line: &str) -> Result<()> {
        Ok(writeln!(self.0.stdin.as_mut().context("stdin is piped")?, "{line}")?)
    }

    /// Kills the process while a request is in flight. All workers can be idle at the same time, so the process is
    /// paused while its journal is checked for a pending request.
    async fn kill_during_request(&mut self, journal: &Path) -> Result<()> {
        let pid = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw).context("a child has a pid")?;
        loop {
            kill_process(pid, Signal::STOP)?;
            // Returns once all threads have stopped.
            let (_, status) = waitpid(Some(pid), WaitOptions::UNTRACED)?.context("no wait status")?;
            ensure!(status.stopped(), "exited unexpectedly: {status:?}");
            if has_request_in_flight(&Journal::read(journal)?) {
                break;
            }
            kill_process(pid, Signal::CONT)?;
            // Let the process run so that it can send more requests.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.0.kill()?;
        self.0.wait()?;
        Ok(())
    }
}

fn has_request_in_flight(records: &[Record]) -> bool {
    records.iter().any(|record| record.response == Response::Unknown)
}

fn reports_enough_grants(line: &str) -> bool {
    line.strip_prefix("granted ").and_then(|count| count.parse::<u64>().ok()).is_some_and(|count| count >= GRANTS_MIN)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn history_of_killed_client_passes_checker() -> Result<()> {
    let mut cluster = Cluster::start(ClusterOptions::default()).await?;
    let dir = tempfile::tempdir()?;
    let (killed, graceful) = (dir.path().join("killed"), dir.path().join("orderly"));
    let mut first = TestClientProcess::start(&cluster, &killed, 100)?;
    first.wait_for_line(reports_enough_grants)?;
    first.kill_during_request(&killed).await?;
    let mut second = TestClientProcess::start(&cluster, &graceful, 200)?;
    second.wait_for_line(reports_enough_grants)?;
    second.send_line("aim renewing")?;
    second.wait_for_line(|line| line == "phase renewing")?;
    second.send_line("stop")?;
    second.wait_for_line(|line| line == "done")?;
    ensure!(second.0.wait()?.success(), "unclean exit");
    let (mut records, more) = (Journal::read(&killed)?, Journal::read(&graceful)?);
    ensure!(has_request_in_flight(&records), "the killed process should leave a request in flight");
    records.extend(more);
    cluster.wait_until_all_applied().await?;
    let node_logs = cluster.stop_and_dump_logs()?;
    let report = check(&CheckerInput {
        history: History { records, ..History::default() },
        node_logs,
        ..CheckerInput::default()
    });
    ensure!(report.is_clean(), "{report}");
    for invariant in [Invariant::C1, Invariant::C3, Invariant::C4, Invariant::C6] {
        ensure!(report.checked_count(invariant) > 0, "{invariant} was never checked");
    }
    // Both processes wrote to the same resources. With fencing, no update may be lost.
    let resources = resource::replay_log(&resource::log_path(dir.path()))?;
    let accepted: usize = resources.values().map(|pair| pair.fenced.accepted_writes()).sum();
    let lost: usize = resources.values().map(|pair| pair.fenced.lost_updates()).sum();
    ensure!(accepted > 0 && lost == 0, "{accepted} changes, {lost} lost");
    Ok(())
}

/// If the `Failpoints` capability were detected wrongly, a nemesis run would count injected disk faults that had no
/// effect.
#[test]
fn default_binary_lacks_failpoints_capability() -> Result<()> {
    ensure!(!Target::new(leasehold_binary()?).has_failpoints(), "failpoints were detected");
    Ok(())
}

/// A process that leaves the namespaces keeps its whole environment. Here it leaves them for new ones, so that a broken
/// guard cannot change this machine.
#[test]
fn hosts_are_added_only_within_the_namespaces_of_a_rig() -> Result<()> {
    let probe = "unshare --mount --net --pid --fork ip link add bridge type bridge";
    if !rustix::process::geteuid().is_root() || !Command::new("sh").args(["-c", probe]).output()?.status.success() {
        eprintln!("SKIPPED: the test of the rigs' namespaces needs root and iproute2");
        return Ok(());
    }
    let script = workspace_root().join("tests/scripts/lib/namespaces");
    let add_host = |prefix: &[&str]| {
        Command::new(&script).arg("run").args(prefix).arg(&script).args(["add", "host", "10.0.0.1"]).output()
    };
    let inside = add_host(&[])?;
    ensure!(inside.status.success(), "{inside:?}");
    for namespace in ["--net", "--mount", "--pid"] {
        let outside = add_host(&["unshare", "--fork", namespace])?;
        let is_rejected = String::from_utf8_lossy(&outside.stderr).contains("the machine's own network");
        ensure!(!outside.status.success() && is_rejected, "{namespace}: {outside:?}");
    }
    Ok(())
}
