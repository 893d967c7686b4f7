//! Tests for sessions, deadlock detection and watches, against a real node.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::{BackgroundProcess, Cluster, eventually, run, sorted_keys};

fn open_session(cluster: &Cluster, owner: &str) -> String {
    let opened = cluster.run(["session", "open", "--owner", owner, "--metadata", "host=h", "-o", "json"]);
    assert_eq!(opened.code, 0, "{opened:?}");
    opened.json()["session"].as_str().unwrap().to_owned()
}

#[test]
fn session_lifecycle_from_open_to_close() {
    let cluster = Cluster::start();
    let opened = cluster.run(["session", "open", "--ttl", "20s", "--owner", "alice", "-o", "json"]).json();
    assert_eq!(
        (sorted_keys(&opened).as_slice(), &opened["ttl_ms"]),
        (["session", "ttl_ms"].as_slice(), &json!(20_000))
    );
    let id = opened["session"].as_str().unwrap();
    let again = cluster.run(["session", "open", "--ttl", "20s", "--owner", "alice", "--id", id, "-o", "json"]);
    assert_eq!((again.code, &again.json()["session"]), (0, &json!(id)), "opening twice is harmless: {again:?}");
    let other = cluster.run(["session", "open", "--ttl", "20s", "--owner", "bob", "--id", id]);
    assert_eq!(other.code, 64, "{other:?}");
    let by_default = cluster.run(["session", "open", "-o", "json"]).json();
    let by_default = by_default["session"].as_str().unwrap();
    assert_eq!(cluster.run(["session", "open", "--id", by_default]).code, 0, "reopens with the default owner");
    assert_eq!(cluster.run(["session", "close", by_default]).code, 0);

    assert_eq!(cluster.run(["acquire", "a", "b", "--session", id]).code, 0);
    let by_self = cluster.run(["acquire", "a", "--session", id, "--try", "-o", "json"]);
    assert_eq!((by_self.code, &by_self.json()["by_self"]), (75, &json!(true)), "{by_self:?}");
    let shown = cluster.run(["session", "get", id, "-o", "json"]).json();
    for key in [
        "session",
        "namespace",
        "owner",
        "metadata",
        "ttl_ms",
        "left_ms",
        "open_ms",
        "grants",
        "grant_count",
        "wait_count",
    ] {
        assert!(sorted_keys(&shown).contains(&key), "{key} in {shown}");
    }
    assert_eq!(
        (&shown["owner"], &shown["grant_count"], &shown["grants"][1]["name"]),
        (&json!("alice"), &json!(2), &json!("b"))
    );
    let listed = cluster.run(["session", "ls", "-o", "json"]).json();
    assert_eq!((listed.as_array().unwrap().len(), &listed[0]["session"]), (1, &json!(id)));
    assert!(cluster.run(["session", "ls"]).stdout.contains("alice"));
    assert!(cluster.run(["session", "get", id]).stdout.contains("exclusive"));
    assert_eq!(cluster.get_lock("a")["holders"][0]["lease"], id);

    let renewed = cluster.run(["session", "keep-alive", id, "--once", "-o", "json"]);
    assert_eq!((renewed.code, renewed.json()), (0, json!({ "session": id, "ttl_ms": 20_000 })));
    let closed = cluster.run(["session", "close", id, "-o", "json"]);
    assert_eq!((closed.code, closed.json()), (0, json!({ "closed": true, "grants_ended": 2 })));
    assert_eq!(cluster.holder_count("a") + cluster.holder_count("b"), 0);
    let again = cluster.run(["session", "close", id, "-o", "json"]);
    assert_eq!((again.code, &again.json()["closed"]), (0, &json!(false)), "{again:?}");
    let gone = cluster.run(["session", "get", id, "-o", "json"]);
    assert_eq!((gone.code, gone.json()), (65, json!({ "session": null, "reason": "lease_closed" })));
    for subcommand in [
        &["session", "keep-alive", id][..],
        &["session", "keep-alive", id, "--once"],
        &["acquire", "a", "--session", id],
    ] {
        let rejected = run(cluster.command([]).args(subcommand));
        assert_eq!(rejected.code, 65, "{subcommand:?}: {rejected:?}");
    }
}

#[test]
fn keep_alive_extends_session_and_reports_its_loss() {
    let cluster = Cluster::start();
    let opened = cluster.run(["session", "open", "--ttl", "1s", "-o", "json"]).json();
    let id = opened["session"].as_str().unwrap();
    let mut keep_alive = BackgroundProcess::start(&mut cluster.command(["session", "keep-alive", id, "-o", "json"]));
    keep_alive.read_line();
    eventually("more than two ttls", || keep_alive.elapsed() > std::time::Duration::from_secs(3));
    assert_eq!(cluster.run(["session", "get", id]).code, 0);
    assert_eq!(cluster.run(["session", "close", id]).code, 0);
    let run = keep_alive.wait();
    assert_eq!(run.code, 76, "{run:?}");
    assert!(run.stderr.contains("was lost"), "{run:?}");
}

/// A request left in the queue would later be granted to the still-live session, with no process to receive the token.
#[test]
fn sigterm_cancels_queued_acquire_and_convert() {
    let cluster = Cluster::start();
    let (id, (token, _)) = (open_session(&cluster, "alice"), cluster.acquire("a"));
    let shared = cluster.run(["acquire", "b", "--shared", "-o", "json"]).json();
    assert_eq!(cluster.run(["acquire", "b", "--shared"]).code, 0);
    let (shared, waits) =
        (shared["token"].as_str().unwrap().to_owned(), |name: &str| cluster.get_lock(name)["waiter_count"] == 1);
    let acquiring = BackgroundProcess::start(&mut cluster.command(["acquire", "a", "--session", &id]));
    let converting = BackgroundProcess::start(&mut cluster.command(["convert", "b", &shared, "--to", "exclusive"]));
    for (name, process) in [("a", acquiring), ("b", converting)] {
        eventually("it waits", || waits(name));
        process.signal(Signal::TERM);
        let run = process.wait();
        assert_eq!((run.code, run.stdout.as_str()), (143, ""), "{run:?}");
        assert!(!waits(name), "{name}");
    }
    assert_eq!(cluster.run(["release", "a", &token]).code, 0);
    assert_eq!(cluster.holder_count("a"), 0);
}

#[test]
fn session_without_renewal_expires_with_all_its_locks() {
    let cluster = Cluster::start();
    let mut id = String::new();
    // On a busy machine, a session can expire before it has acquired anything.
    eventually("the locks", || {
        let opened = cluster.run(["session", "open", "--ttl", "300ms", "-o", "json"]).json();
        opened["session"].as_str().unwrap().clone_into(&mut id);
        cluster.run(["acquire", "a", "b", "--session", &id]).code == 0
    });
    eventually("the end of the session", || cluster.run(["session", "get", &id]).code == 65);
    for name in ["a", "b"] {
        let lock = cluster.get_lock(name);
        assert_eq!(
            (lock["holders"].as_array().unwrap().len(), &lock["last_lost"]["reason"]),
            (0, &json!("expired")),
            "{lock}"
        );
    }
}

#[test]
fn deadlocking_acquire_reports_wait_cycle() {
    let cluster = Cluster::start();
    let (alice, bob) = (open_session(&cluster, "alice"), open_session(&cluster, "bob"));
    assert_eq!(cluster.run(["acquire", "a", "--session", &alice, "--actor", "one"]).code, 0);
    assert_eq!(cluster.run(["acquire", "b", "--session", &bob, "--actor", "two"]).code, 0);
    let waiting =
        BackgroundProcess::start(&mut cluster.command(["acquire", "b", "--session", &alice, "--actor", "one"]));
    eventually("the wait", || cluster.waiter_count("b") == 1);
    let closing = cluster.run(["acquire", "a", "--session", &bob, "--actor", "two", "-o", "json"]);
    assert_eq!((closing.code, &closing.json()["reason"]), (75, &json!("deadlock")), "{closing:?}");
    let cycle = &closing.json()["cycle"];
    let step = |session: &str, actor: &str, owner: &str, lock: &str| json!({ "session": session, "actor": actor, "owner": owner, "waits_for": lock });
    assert_eq!(cycle, &json!([step(&bob, "two", "bob", "a"), step(&alice, "one", "alice", "b")]));
    assert!(closing.stderr.contains("bob") && closing.stderr.contains("waits for a"), "{closing:?}");
    let lock_run = ["lock", "a", "--session", &bob, "--actor", "two", "--", "echo", "ran"];
    let lock_run = cluster.run(lock_run);
    assert_eq!((lock_run.code, lock_run.stdout.as_str()), (75, ""), "{lock_run:?}");
    assert!(lock_run.stderr.contains("deadlock"), "{lock_run:?}");
    // Releasing `b` unblocks alice's request, which is still queued.
    let token = cluster.get_lock("b")["holders"][0]["token"].as_str().unwrap().to_owned();
    assert_eq!(cluster.run(["release", "b", &token]).code, 0);
    assert_eq!(waiting.wait().code, 0);
}

fn parse_events(run: &crate::support::RunOutput) -> Vec<Value> {
    run.stdout.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn watch_prints_events_in_order_and_resumes_after_revision() {
    let cluster = Cluster::start();
    let mut watching = BackgroundProcess::start(&mut cluster.command(["watch", "a", "--events", "3", "-o", "json"]));
    let started: Value = serde_json::from_str(&watching.read_line()).unwrap();
    assert_eq!(started["type"], "started");
    let (token, lease) = cluster.acquire("a");
    cluster.acquire("other");
    let (second, _) = cluster.acquire("ab");
    cluster.run(["release", "a", &token]);
    let received = parse_events(&watching.wait());
    let summary: Vec<_> =
        received.iter().map(|event| (event["type"].as_str().unwrap(), event["name"].as_str().unwrap())).collect();
    assert_eq!(summary, [("granted", "a"), ("granted", "ab"), ("released", "a")], "only prefix matches");
    assert_eq!(
        (&received[0]["token"], &received[0]["lease"], &received[0]["mode"]),
        (&json!(token), &json!(lease), &json!("exclusive"))
    );
    assert_eq!(received[1]["token"], json!(second));
    for key in ["at_ms", "namespace", "owner", "reason", "revision"] {
        assert!(sorted_keys(&received[0]).contains(&key), "{key} in {}", received[0]);
    }

    let after = received[0]["revision"].as_str().unwrap();
    let resumed = cluster.run(["watch", "--name", "a", "--after", after, "--events", "1", "-o", "json"]);
    let resumed = parse_events(&resumed);
    assert_eq!(
        (&resumed[1]["type"], &resumed[1]["revision"]),
        (&json!("released"), &received[2]["revision"]),
        "{resumed:?}"
    );
    let lines = cluster.run(["watch", "--after", started["revision"].as_str().unwrap(), "--events", "4"]);
    let lines: Vec<&str> = lines.stdout.lines().collect();
    assert!(lines.len() == 4 && lines[0].contains("granted") && lines[0].contains(&token), "{lines:?}");
}

#[test]
fn watch_reports_session_events_until_session_is_lost() {
    let cluster = Cluster::start();
    let id = open_session(&cluster, "alice");
    let mut watching =
        BackgroundProcess::start(&mut cluster.command(["watch", "--session", &id, "--events", "3", "-o", "json"]));
    watching.read_line();
    let acquired = cluster.run(["acquire", "a", "--session", &id, "-o", "json"]).json();
    cluster.acquire("b");
    let token = acquired["token"].as_str().unwrap();
    cluster.run(["force-release", "a", token, "--reason", "why not"]);
    cluster.run(["session", "close", &id]);
    let received = parse_events(&watching.wait());
    let types: Vec<&str> = received.iter().map(|event| event["type"].as_str().unwrap()).collect();
    assert_eq!(types, ["granted", "force_released", "session_lost"], "{received:?}");
    assert_eq!((&received[1]["note"], &received[2]["reason"]), (&json!("why not"), &json!("lease_closed")));
}

/// In `leasehold watch | grep -m1`, the shell waits for `watch` to exit. `watch` cannot rely on a failed write to
/// detect the closed pipe, because another event may never arrive.
#[test]
fn idle_watch_and_observe_exit_when_stdout_is_closed() {
    let cluster = Cluster::start();
    cluster.acquire("boss");
    for subcommand in [["watch", "a", "-o", "json"], ["observe", "boss", "-o", "json"]] {
        let mut process = BackgroundProcess::start(&mut cluster.command(subcommand));
        // After its first line, the command has nothing more to print.
        process.read_line();
        drop(process.take_stdout());
        let run = process.wait();
        assert_eq!((run.code, run.stderr.as_str()), (0, ""), "{subcommand:?}: {run:?}");
    }
}

/// Simulates a process that reads stderr and exits after the message that names the lock's holder.
#[test]
fn closing_stderr_cancels_wait_without_running_command() {
    let cluster = Cluster::start();
    cluster.acquire("a");
    for subcommand in [&["lock", "a", "--", "echo", "ran"][..], &["elect", "a", "--", "echo", "ran"], &["acquire", "a"]]
    {
        let mut command = cluster.command([]);
        let mut waiting = BackgroundProcess::start(command.args(subcommand));
        let mut stderr = BufReader::new(waiting.child.stderr.take().unwrap());
        let mut message = String::new();
        stderr.read_line(&mut message).unwrap();
        assert!(message.contains("a is held by"), "{message}");
        drop(stderr);
        let status = waiting.child.wait().unwrap();
        assert_eq!(status.signal(), Some(Signal::PIPE.as_raw()), "{subcommand:?}: {status}");
        assert_eq!(waiting.read_line(), "", "{subcommand:?}");
        eventually("the wait is withdrawn", || cluster.waiter_count("a") == 0);
    }
}

#[test]
fn observe_prints_leader_and_value_changes() {
    let cluster = Cluster::start();
    let mut observing =
        BackgroundProcess::start(&mut cluster.command(["observe", "boss", "--events", "2", "-o", "json"]));
    let acquired = cluster.run(["acquire", "boss", "--owner", "alice", "--value", "10.0.0.7", "-o", "json"]).json();
    let token = acquired["token"].as_str().unwrap();
    let leader: Value = serde_json::from_str(&observing.read_line()).unwrap();
    assert_eq!(
        (&leader["owner"], &leader["value"], &leader["token"]),
        (&json!("alice"), &json!("10.0.0.7"), &json!(token))
    );
    cluster.run(["set-value", "boss", token, "10.0.0.8", "--version", "0"]);
    let changed: Value = serde_json::from_str(&observing.read_line()).unwrap();
    assert_eq!((&changed["value"], &changed["version"]), (&json!("10.0.0.8"), &json!(1)));
    assert_eq!(observing.wait().code, 0);
    let line = cluster.run(["observe", "boss", "--events", "1"]).stdout;
    assert!(line.contains("boss  leader alice") && line.contains("10.0.0.8"), "{line}");
}
