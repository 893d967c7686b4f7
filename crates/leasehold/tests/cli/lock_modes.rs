//! Tests for `leasehold lock` with several locks, shared mode, permits and sessions, and for `leasehold elect`.

use std::io::Write;
use std::process::Stdio;
use std::time::Duration;

use crate::support::{BackgroundProcess, Cluster, eventually, path_with_binary};

#[test]
fn multiple_locks_are_acquired_together_and_exported_one_per_line() {
    let cluster = Cluster::start();
    let script = "echo \"$LEASEHOLD_LOCK\" ${LEASEHOLD_TOKEN-none}; \
                  echo \"$LEASEHOLD_TOKENS\" | while read -r token name; do leasehold check \"$name\" $token; done";
    let mut command = cluster.command(["lock", "b", "a c", "--", "sh", "-c", script]);
    let run = crate::support::run(command.env("PATH", path_with_binary()).env("LEASEHOLD_TOKEN", "inherited"));
    assert_eq!(run.code, 0, "{run:?}");
    let lines: Vec<&str> = run.stdout.lines().collect();
    assert_eq!(lines[..2], ["b", "a c none"], "{run:?}");
    let held = |line: &str, name: &str| line.starts_with(name) && line.contains("yes") && line.contains("exclusive");
    assert!(held(lines[3], "b") && held(lines[5], "a c"), "{run:?}");
    assert_eq!(cluster.run(["ls", "-o", "json"]).stdout.trim(), "[]", "both were released");
}

#[test]
fn multiple_locks_are_acquired_all_or_nothing() {
    let cluster = Cluster::start();
    let (token, _) = cluster.acquire("b");
    let tried = cluster.run(["lock", "a", "b", "--try", "--", "echo", "ran"]);
    assert_eq!((tried.code, tried.stdout.as_str()), (75, ""), "{tried:?}");
    assert!(tried.stderr.contains("b is held"), "{tried:?}");
    let waiting = BackgroundProcess::start(&mut cluster.command(["lock", "a", "b", "--", "echo", "ran"]));
    eventually("both queues", || cluster.waiter_count("a") == 1 && cluster.waiter_count("b") == 1);
    assert_eq!(cluster.holder_count("a"), 0);
    assert_eq!(cluster.run(["release", "b", &token]).code, 0);
    let run = waiting.wait();
    assert_eq!((run.code, run.stdout.as_str()), (0, "ran\n"), "{run:?}");
}

#[test]
fn losing_one_of_multiple_locks_terminates_command() {
    let cluster = Cluster::start();
    let script = "echo \"$LEASEHOLD_TOKENS\"; while :; do sleep 0.02; done";
    let mut process = BackgroundProcess::start(&mut cluster.command(["lock", "a", "b", "--", "sh", "-c", script]));
    assert!(process.read_line().ends_with(" a"));
    let second = process.read_line();
    let (token, name) = second.split_once(' ').unwrap();
    assert_eq!(name, "b");
    assert_eq!(cluster.run(["force-release", "b", token, "--reason", "why not"]).code, 0);
    let run = process.wait();
    assert_eq!(run.code, 76, "{run:?}");
    assert!(run.stderr.contains("b: force-released (why not)"), "{run:?}");
    assert_eq!(cluster.holder_count("a"), 0, "the other lock was released");
}

#[test]
fn shared_holders_run_concurrently_and_permit_limit_is_enforced() {
    let cluster = Cluster::start();
    let hold = ["--", "sh", "-c", "echo ready; read end"];
    let start = |flags: &[&str]| {
        let mut command = cluster.command(["lock"]);
        let mut process = BackgroundProcess::start(command.args(flags).args(hold).stdin(Stdio::piped()));
        assert_eq!(process.read_line(), "ready");
        process
    };
    let (mut one, mut two) = (start(&["r", "--shared"]), start(&["r", "--shared"]));
    assert_eq!(cluster.run(["lock", "r", "--try", "--", "true"]).code, 75, "readers block a writer");
    let (mut three, mut four) =
        (start(&["p", "--permits", "2", "--limit", "3"]), start(&["p", "--permits", "1", "--limit", "3"]));
    let full = cluster.run(["lock", "p", "--permits", "1", "--limit", "3", "--try", "--", "true"]);
    assert_eq!(full.code, 75, "{full:?}");
    for process in [&mut one, &mut two, &mut three, &mut four] {
        process.child.stdin.take();
    }
    for process in [one, two, three, four] {
        // `read` exits with 1 at EOF.
        assert_eq!(process.wait().code, 1);
    }
}

#[test]
fn closing_session_terminates_command_locked_under_it() {
    let cluster = Cluster::start();
    let session = cluster.run(["session", "open", "--ttl", "5s", "-o", "json"]).json();
    let session = session["session"].as_str().unwrap();
    assert_eq!(cluster.run(["lock", "a", "--session", session, "--", "true"]).code, 0);
    assert_eq!(cluster.run(["session", "get", session]).code, 0, "a borrowed session stays open");
    let script = "echo $LEASEHOLD_LEASE; while :; do sleep 0.02; done";
    let mut process =
        BackgroundProcess::start(&mut cluster.command(["lock", "a", "--session", session, "--", "sh", "-c", script]));
    assert_eq!(process.read_line(), session);
    // The wrapper keeps the session alive.
    eventually("more than a ttl", || process.elapsed() > Duration::from_secs(7));
    assert_eq!(cluster.holder_count("a"), 1);
    assert_eq!(cluster.run(["session", "close", session]).code, 0);
    let run = process.wait();
    assert_eq!(run.code, 76, "{run:?}");
    assert!(run.stderr.contains("session has ended"), "{run:?}");
}

#[test]
fn elect_runs_command_as_leader_and_then_resigns() {
    let cluster = Cluster::start();
    let script = "echo $LEASEHOLD_LOCK $LEASEHOLD_TOKEN; read end; exit 5";
    let elect = |value: &str| {
        let mut command =
            cluster.command(["elect", "boss", "--owner", value, "--value", value, "--", "sh", "-c", script]);
        BackgroundProcess::start(command.stdin(Stdio::piped()))
    };
    let mut first = elect("one");
    let line = first.read_line();
    let second = elect("two");
    eventually("the other candidate", || cluster.waiter_count("boss") == 1);
    let leader = cluster.run(["observe", "boss", "--events", "1", "-o", "json"]).json();
    assert_eq!((&leader["owner"], &leader["value"]), (&"one".into(), &"one".into()));
    assert_eq!(line, format!("boss {}", leader["token"].as_str().unwrap()));
    first.child.stdin.take().unwrap().write_all(b"now\n").unwrap();
    assert_eq!(first.wait().code, 5);
    let leader = cluster.run(["observe", "boss", "--events", "1", "-o", "json"]).json();
    assert_eq!(leader["owner"], "two");
    let mut second = second;
    assert_eq!(second.read_line(), format!("boss {}", leader["token"].as_str().unwrap()));
    assert_eq!(
        cluster.run(["force-release", "boss", leader["token"].as_str().unwrap(), "--reason", "deposed"]).code,
        0
    );
    let run = second.wait();
    assert_eq!(run.code, 76, "{run:?}");
    assert!(run.stderr.contains("lost the leadership of boss") && run.stderr.contains("deposed"), "{run:?}");
}
