//! Tests for `leasehold chaos`.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Command;

use leasehold_markdown::code_blocks;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tokio::sync::RwLockReadGuard;

use crate::MACHINE;
use crate::support::processes::pids_with_variables;
use crate::support::{
    BackgroundProcess, RunOutput, assert_fails, eventually, leasehold, path_with_binary, report_skipped, run,
};

const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
/// Longer than any test needs. Most tests stop a run once its progress shows what they wait for.
const UNTIL_STOPPED: &str = "--duration=5m";

/// A working directory, which also identifies the processes of its runs.
struct Workspace {
    dir: TempDir,
    _shared: RwLockReadGuard<'static, ()>,
}

impl Workspace {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap(), _shared: MACHINE.blocking_read() }
    }

    fn chaos(&self, flags: &[&str], program: &[&str]) -> Command {
        let mut command = leasehold();
        command.current_dir(&self.dir).env("PATH", path_with_binary()).env("TMPDIR", self.dir.path());
        command.env("PYTHONPATH", format!("{CHECKOUT}/clients/python/src")).env("PYTHONDONTWRITEBYTECODE", "1");
        command.arg("chaos").args(flags).arg("--").args(program);
        command
    }

    fn pids(&self) -> Vec<i32> {
        pids_with_variables(&[format!("TMPDIR={}", self.dir.path().display())])
    }
}

/// Starts a run, and reads its progress until `is_done` holds for all of it.
fn start_until(command: &mut Command, is_done: impl Fn(&str) -> bool) -> BackgroundProcess {
    let mut process = BackgroundProcess::start(command);
    let (mut stderr, mut progress) = (BufReader::new(process.child.stderr.take().unwrap()), String::new());
    while !is_done(&progress) {
        assert_ne!(stderr.read_line(&mut progress).unwrap(), 0, "the run ended early:\n{progress}");
    }
    process.child.stderr = Some(stderr.into_inner());
    process
}

fn run_until(command: &mut Command, is_done: impl Fn(&str) -> bool) -> RunOutput {
    let process = start_until(command, is_done);
    process.signal(Signal::TERM);
    let output = process.wait();
    assert_eq!(output.code, 143, "{output:?}");
    output
}

fn has_python() -> bool {
    let check =
        Command::new("python3").args(["-c", "import sqlite3, sys; sys.exit(sys.version_info < (3, 15))"]).status();
    let found = check.is_ok_and(|status| status.success());
    if !found {
        report_skipped("this test of `leasehold chaos` needs Python 3.15 with SQLite");
    }
    found
}

fn items<'a>(report: &'a Value, key: &str) -> impl Iterator<Item = &'a Value> {
    report[key].as_array().unwrap().iter()
}

/// Returns the number of takeovers in the last progress line that has one.
fn takeovers(progress: &str) -> u64 {
    let number = |line: &str| line.strip_suffix(" takeovers")?.rsplit(' ').next()?.parse().ok();
    progress.lines().rev().find_map(number).unwrap_or_default()
}

/// The zoo has the bounds for a run with all faults.
#[test]
fn bank_example_loses_money_unless_it_is_fenced() {
    let run_worker = |worker: &str| {
        let (workspace, check) = (Workspace::new(), format!("'{CHECKOUT}/examples/bank/verify'"));
        let flags = [UNTIL_STOPPED, "--seed=7", "--faults=force-release", "--check", &check, "-o", "json"];
        let mut chaos = workspace.chaos(&flags, &["python3", &format!("{CHECKOUT}/examples/bank/{worker}")]);
        let report = run_until(&mut chaos, |progress| takeovers(progress) >= 30).json();
        let page = fs::read_to_string(report["report"].as_str().unwrap()).unwrap();
        assert!(items(&report, "losses").count() >= 30, "{report}");
        assert!(
            ["resumes without the lock", "prints: balance", ">account …"].iter().all(|text| page.contains(text)),
            "{page}"
        );
        report
    };
    if has_python() {
        let (unfenced, fenced) = (run_worker("worker.py"), run_worker("worker_fenced.py"));
        assert_eq!([&unfenced["result"], &fenced["result"]], ["failed", "passed"], "{unfenced} {fenced}");
        let advice = unfenced["advice"].to_string();
        assert!(advice.contains("chaos --faults none --seed 7 ") && advice.contains("Only force-releases"), "{advice}");
    }
}

/// A successor can exist only if the other loops of the one copy keep running.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn each_group_is_attacked_or_listed_with_its_reason() {
    let script = "
        repeat() { while :; do leasehold lock \"$@\"; done & }
        leasehold lock setup -- true
        for _ in 1 2; do
            repeat leader -- sleep 1000
            repeat order/7 -- sleep 0.1
            repeat daily --min-hold 1h -- sleep 1000
        done
        wait";
    let workspace = Workspace::new();
    let mut chaos = workspace.chaos(
        &[UNTIL_STOPPED, "--copies=1", "--faults=force-release", "--exclude=setup", "-ojson"],
        &["sh", "-c", script],
    );
    let report = run_until(&mut chaos, |progress| takeovers(progress) >= 20).json();
    let group = |name: &str| items(&report, "groups").find(|group| group["locks"] == name).unwrap();
    let has_takeovers = |name| group(name)["stale_holders"].as_u64() > Some(0);
    assert_eq!(["leader", "order/*", "daily", "setup"].map(has_takeovers), [true, true, false, false], "{report}");
    assert!(
        group("daily")["untested"].to_string().contains("minimum hold of 1h") && group("daily")["grants"] == 1,
        "{report}"
    );
    assert!(group("setup")["untested"].is_null() && report["result"] == "inconclusive", "{report}");
    assert!(report["advice"].to_string().contains("add --exclude daily"), "{report}");
}

#[test]
fn idle_leader_does_not_pass_however_busy_it_looks() {
    let program = ["leasehold", "lock", "jobs", "--", "sh", "-c", "while sleep 0.02; do echo alive | tee -a log; done"];
    let workspace = Workspace::new();
    let mut chaos = workspace.chaos(&[UNTIL_STOPPED, "--faults=force-release", "--check=true", "-ojson"], &program);
    let report = run_until(&mut chaos, |progress| takeovers(progress) >= 4).json();
    assert!(report["groups"][0]["stale_holders"].as_u64() >= Some(3) && report["result"] == "inconclusive", "{report}");
    assert!(report["advice"].to_string().contains("make the holder work continuously"), "{report}");
}

/// The leader checks its lock right before the fence, so it gets that far only while it has not learned of the
/// force-release. Its release alone is no evidence, because any other error causes one, too.
#[test]
fn leader_passes_only_once_it_has_printed_three_rejections() {
    let script = "
import sys, time
from leasehold_client import Locks
with Locks().lock('jobs') as lock:
    print(lock.token, file=open('tokens', 'a'), flush=True)
    while True:
        time.sleep(0.05)
        time.sleep(0.1)  # A freeze cuts only one of the sleeps short.
        lock.check()
        if lock.token < max(map(int, open('tokens'))):
            print(sys.argv[1], flush=True)
            print(file=open('rejections', 'a'), flush=True)
            sys.exit()";
    if !has_python() {
        return;
    }
    for (error, verdict) in [("stale fencing token", "PASSED: the check succeeded"), ("timed out", "INCONCLUSIVE")] {
        let workspace = Workspace::new();
        let flags = [UNTIL_STOPPED, "--faults=force-release", "--check=true"];
        let rejections = || fs::read(workspace.dir.path().join("rejections")).unwrap_or_default().len();
        let mut chaos = workspace.chaos(&flags, &["python3", "-c", script, error]);
        let output = run_until(&mut chaos, |progress| rejections() >= 3 || takeovers(progress) >= 10).stdout;
        assert!(output.contains("held until a fault") && output.contains(verdict), "{output}");
    }
}

#[test]
fn duration_starts_at_the_first_grant_which_is_not_awaited_forever() {
    let workspace = Workspace::new();
    let start = |script| {
        let flags = ["--duration=1s", "--copies=1", "--faults=none", "--check=true"];
        BackgroundProcess::start(&mut workspace.chaos(&flags, &["sh", "-c", script]))
    };
    let runs = ["sleep 2; exec leasehold lock a -- sleep 1000", "exec sleep 1000"].map(start);
    let [slow, never] = runs.map(BackgroundProcess::wait);
    assert_eq!((slow.code, never.code), (0, 2), "{slow:?} {never:?}");
    assert!(never.stdout.contains("if it starts slowly, raise --duration"), "{never:?}");
}

#[test]
fn deadlock_fails_the_run_even_without_faults() {
    let script = "
        set -- x y; [ $LEASEHOLD_COPY = 1 ] || set -- y x
        leasehold lock $1 -- true
        leasehold lock $1 -- sh -c \"touch $1; until [ -e $2 ]; do sleep 0.1; done; leasehold lock $2 -- true\"";
    let workspace = Workspace::new();
    let mut chaos =
        workspace.chaos(&[UNTIL_STOPPED, "--copies=2", "--faults=none", "--check=true"], &["sh", "-c", script]);
    let output = run_until(&mut chaos, |progress| progress.contains("wait for each other")).stdout;
    assert!(
        output.contains("FAILED: a deadlock: ") && output.contains("copy 2 held \"y\" and waited for \"x\""),
        "{output}"
    );
}

#[test]
fn sigterm_reaches_only_the_main_process() {
    let job = "echo begun >>jobs; until [ -e stop$LEASEHOLD_COPY ]; do sleep 0.05; done; echo ended >>jobs";
    let script = format!("trap 'touch stop1; wait; rm stop1; exit' TERM; leasehold lock a -- sh -c '{job}' & wait");
    let check = "--check=[ $(grep -c begun jobs) = $(grep -c ended jobs) ]";
    let workspace = Workspace::new();
    let mut chaos = workspace.chaos(&[UNTIL_STOPPED, "--copies=1", "--faults=none", check], &["sh", "-c", &script]);
    let process = start_until(&mut chaos, |progress| progress.contains("first lock"));
    eventually("the job", || workspace.dir.path().join("jobs").exists());
    process.signal(Signal::TERM);
    let output = process.wait().stdout;
    assert!(output.ends_with("PASSED: the check succeeded, but no fault was injected\n"), "{output}");
}

/// `leasehold lock` uses discovery, so its lease expires only if discovery does not lead it around the isolation.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn correct_program_keeps_its_data_under_every_fault() {
    // The tokens rise unless two commands overlap.
    let (script, check) =
        ("echo $LEASEHOLD_TOKEN >>tokens; sleep 0.3; echo $LEASEHOLD_TOKEN >>tokens", "--check=sort -nc tokens");
    let faults = "--faults=cluster,isolate-holder,term-holder,kill-holder,drop-acquire,drop-release";
    let program = ["leasehold", "lock", "a", "--ttl=2s", "--", "sh", "-c", script];
    let once = [
        "lease expired",
        "SIGTERM",
        "is killed while",
        "acquire of",
        "release of",
        "no quorum",
        "3 is stopped",
        "delayed",
    ];
    let twice = ["is killed\n", "is frozen\n", "from the other nodes\n"];
    let workspace = Workspace::new();
    let report = run_until(&mut workspace.chaos(&[UNTIL_STOPPED, faults, check, "-ojson"], &program), |progress| {
        once.iter().all(|text| progress.contains(text)) && twice.iter().all(|text| progress.matches(text).count() >= 2)
    })
    .json();
    let kinds: BTreeSet<_> = items(&report, "faults").map(|fault| fault["fault"].as_str()).collect();
    // One round of faults has only one takeover, which is too few for a verdict.
    assert_eq!((kinds.len(), &report["check"]["exit_code"]), (14, &0.into()), "{report}");
    assert!(report["groups"][0]["takeovers"].as_u64() > Some(0), "{report}");
    assert_eq!(workspace.pids(), [0; 0]);
}

/// As above, discovery must not lead around the isolation, although the nodes' responses are encrypted.
#[test]
fn five_encrypted_nodes_without_a_check_are_inconclusive() {
    let flags = [UNTIL_STOPPED, "--nodes=5", "--secret-file=secret", "--faults=isolate-holder,lose-quorum", "-ojson"];
    let program = ["leasehold", "lock", "a", "--ttl=2s", "--", "sleep", "0.3"];
    let workspace = Workspace::new();
    let report = run_until(&mut workspace.chaos(&flags, &program), |progress| {
        let outage = progress.lines().find(|line| line.contains("no quorum"));
        outage.inspect(|line| assert!(line.contains(", "), "three nodes must be killed: {line}")).is_some()
            && progress.matches("lease expired and copy").count() >= 3
    })
    .json();
    assert_eq!(report["result"], "inconclusive", "{report}");
    assert!(workspace.dir.path().join("secret").exists());
}

#[test]
fn holder_is_identified_on_every_api() {
    if !has_python() {
        return;
    }
    let workspace = Workspace::new();
    // A local cluster must ignore the addresses in a real node's file.
    let config = "advertise = '127.0.0.1:1'\n[redis]\nadvertise = '127.0.0.1:1'\n[[dapr.stores]]\nname = 'from-config'\nkey-prefix = 'none'";
    // A pipe can be read only once.
    let (reader, mut writer) = std::io::pipe().unwrap();
    writer.write_all(config.as_bytes()).unwrap();
    drop(writer);
    let flags = [UNTIL_STOPPED, "--copies=6", "--faults=drop-acquire", "--config=/dev/stdin"];
    let program = ["python3", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/tools/chaos_apis.py")];
    run_until(workspace.chaos(&flags, &program).stdin(reader), |progress| {
        let hits = progress.lines().filter_map(|line| line.split_once("s  copy ")?.1.split_once(" loses "));
        let copies = hits.inspect(|(copy, rest)| assert!(rest.contains(&format!("api-{copy}\"")), "{progress}"));
        copies.map(|(copy, _)| copy).collect::<BTreeSet<_>>().len() == 6
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn no_process_survives_the_tool_even_if_it_is_frozen() {
    let program = ["leasehold", "lock", "a", "--ttl=4m", "--", "sh", "-c", "setsid sleep 1000 & sleep 1000"];
    for (fault, signal) in
        [("freeze-holder", Signal::KILL), ("freeze-node", Signal::KILL), ("freeze-holder", Signal::TERM)]
    {
        let workspace = Workspace::new();
        let mut chaos = workspace.chaos(&[UNTIL_STOPPED, "--copies=2", "--faults", fault], &program);
        let process = start_until(&mut chaos, |progress| progress.contains("is frozen"));
        let state = |pid| fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
        let frozen_count = || workspace.pids().into_iter().filter(|pid| state(*pid).contains("State:\tT")).count();
        // A holder consists of `leasehold lock`, its reaper, a shell, and at least one of the two sleeps.
        eventually("the freeze", || frozen_count() >= if fault == "freeze-holder" { 4 } else { 1 });
        process.signal(signal);
        process.wait();
        eventually("the end of all processes", || workspace.pids().is_empty());
    }
}

#[test]
fn concurrent_runs_exit_with_their_verdicts_and_cap_endless_output() {
    // Reading endless output takes a whole core from the other tests, so only one run prints it.
    let (endless, brief) = ("yes '<script>'", "echo '<script>'; sleep 1000");
    let workspace = Workspace::new();
    let start = |faults, check, script| {
        let flags = ["--duration=10s", "--copies=1", "--seed=1", "--faults", faults, "--check", check];
        BackgroundProcess::start(&mut workspace.chaos(&flags, &["leasehold", "lock", "a", "--", "sh", "-c", script]))
    };
    let runs = [
        start("delay", "true", endless),
        start("delay", "echo wrong sum; false", brief),
        start("freeze-holder", "true", brief),
    ];
    let [passed, failed, inconclusive] = runs.map(BackgroundProcess::wait);
    assert_eq!((passed.code, failed.code, inconclusive.code), (0, 1, 2), "{passed:?} {failed:?} {inconclusive:?}");
    assert!(failed.stdout.contains("  wrong sum\n") && failed.stdout.contains("--check 'echo wrong sum; false' --"));
    assert!(
        inconclusive.stdout.contains("its TTL is ") && inconclusive.stdout.contains("add force-release"),
        "{inconclusive:?}"
    );
    for name in ["chaos-1.html", "chaos-1-2.html", "chaos-1-3.html"] {
        let page = fs::read_to_string(workspace.dir.path().join(name)).unwrap();
        assert!(page.contains("&lt;script&gt;") && !page.contains("<script") && page.len() < 1_000_000, "{name}");
    }
}

#[test]
fn failing_program_ends_run_early_and_inherits_no_settings() {
    let workspace = Workspace::new();
    let script = "echo \"$LEASEHOLD_COPY [$LEASEHOLD_TOKEN_FILE] $LEASEHOLD_HTTP $DAPR_HTTP_ENDPOINT $DAPR_RUNTIME_HOST\"; exit 3";
    let mut chaos = workspace.chaos(&[UNTIL_STOPPED], &["sh", "-c", script]);
    for name in ["LEASEHOLD_TOKEN_FILE", "LEASEHOLD_HTTP", "DAPR_HTTP_ENDPOINT", "DAPR_RUNTIME_HOST"] {
        chaos.env(name, "production");
    }
    let output = run(&mut chaos);
    assert!(output.code == 2 && output.stdout.contains("no copy took a lock"), "{output:?}");
    assert!(output.stdout.contains("  1 [] 127.0.0.1:") && !output.stdout.contains("production"), "{output:?}");
}

#[test]
fn mistakes_are_reported_before_anything_starts() {
    let workspace = Workspace::new();
    fs::write(workspace.dir.path().join("worker.py"), "[tuning]\nnonsense = 1").unwrap();
    for (flags, program, message) in [
        (&[][..], "no-such-program", "cannot run \"no-such-program\": no such program"),
        (&[], "worker.py", "put ./ before it"),
        (&[], "./worker.py", "chmod +x"),
        (&[], "python3 worker.py", "use sh -c"),
        (&["--check=./verify now"], "true", "--check: cannot run \"./verify\""),
        (&["--check="], "true", "--check: the command is empty"),
        (&["--faults=freeze"], "true", "\"freeze\" is not a fault"),
        (&["--config=worker.py"], "true", "nonsense"),
        (&["--report=missing/a.html"], "true", "--report: cannot write"),
    ] {
        assert_fails(run(&mut workspace.chaos(flags, &[program])), 64, message);
    }
}

#[test]
fn manual_quotes_the_bank_example() {
    let read = |path: &str| fs::read_to_string(format!("{CHECKOUT}/{path}")).unwrap();
    let page = read("docs/chaos.md");
    let quoted: Vec<_> = code_blocks(&page).into_iter().filter(|block| block.language == "python").collect();
    assert_eq!(quoted.len(), 2);
    for (quoted, worker) in quoted.into_iter().zip(["worker.py", "worker_fenced.py"]) {
        assert!(read(&format!("examples/bank/{worker}")).contains(&quoted.text), "{worker} differs from docs/chaos.md");
    }
    let readme = read("README.md");
    let fence = readme.lines().find(|line| line.contains("leasehold_fence")).unwrap();
    assert!(read("examples/bank/worker_fenced.py").contains(fence), "worker_fenced.py differs from README.md");
}
