//! Tests of `semaphore`, `--priority` and `cancel`.

use std::io::Write as _;

use rustix::process::Signal;
use serde_json::json;

use crate::support::{BackgroundProcess, Cluster, assert_fails, eventually};

/// Starts a command that waits for the lock `a`, and returns once it is queued.
fn queue<const N: usize>(cluster: &Cluster, arguments: [&str; N]) -> BackgroundProcess {
    let before = cluster.waiter_count("a");
    let process = BackgroundProcess::start(&mut cluster.command(arguments));
    eventually("the command is queued", || cluster.waiter_count("a") > before);
    process
}

#[test]
fn pool_shows_what_is_draining_and_grants_only_slots_in_service() {
    let cluster = Cluster::start();
    let first = cluster.run(["acquire", "a", "--permits=2", "--limit=4", "--ttl=5m", "-o", "json"]).json();
    assert_eq!((&first["slots"], &first["grants"][0]["slots"]), (&json!([0, 1]), &json!([0, 1])));
    cluster.run(["semaphore", "set", "a", "--limit", "4", "--exclude", " 3, 1"]).expect_success();
    let expected = json!({"limit": 4, "excluded": [1, 3], "used_permits": 2, "draining_slots": [1]});
    assert_eq!(cluster.get_lock("a")["semaphore"], expected);
    let shown = cluster.run(["get", "a"]).stderr;
    assert!(shown.contains("stored limit 4, excluded slots 1,3, draining slots 1; 2 of 2 permits in use"), "{shown}");
    let job = queue(&cluster, ["lock", "a", "--permits=2", "--limit=9", "--", "sh", "-c", "echo $LEASEHOLD_SLOTS"]);
    assert_fails(cluster.run(["semaphore", "unset", "a"]), 65, "in use with the limits 4 and 9");
    assert_fails(cluster.run(["semaphore", "set", "a", "--limit=4", "--exclude=4"]), 64, "has the slots 0 to 3");
    cluster.run(["semaphore", "set", "a", "--limit=5", "--exclude=3"]).expect_success();
    assert_eq!(job.wait().expect_success().stdout, "2,4 a\n");
    cluster.run(["semaphore", "set", "a", "--limit=0"]).expect_success();
    assert_fails(cluster.run(["acquire", "a", "--permits=1", "--limit=4", "--try"]), 75, "stored limit 0 (paused)");
    assert_eq!(cluster.run(["semaphore", "unset", "a", "-o", "json"]).json()["removed"], true);
    assert_eq!(cluster.run(["semaphore", "ls", "-o", "json"]).json(), json!([]));
}

#[test]
fn stored_limit_is_audited_and_survives_a_restart_and_a_restore() {
    let mut cluster = Cluster::start();
    cluster.run(["semaphore", "set", "a", "--limit=8", "--exclude=2,5-6", "--namespace=ml"]).expect_success();
    cluster.run(["cancel", "a", "--owner=ci"]).expect_success();
    let mut backup = tempfile::NamedTempFile::new().unwrap();
    backup.write_all(cluster.run(["cluster", "backup"]).stdout.as_bytes()).unwrap();
    let log = cluster.stop_all_and_read_logs(Signal::TERM).concat();
    assert!(log.contains("set_semaphore") && log.contains("cancel_waiters"), "{log}");
    let restored = Cluster::start_empty(1, &[]);
    restored.run(["cluster", "init", "--from", backup.path().to_str().unwrap(), "--grace-period=0s"]).expect_success();
    let expected = json!([{"namespace": "ml", "name": "a", "limit": 8, "excluded": [2, 5, 6]}]);
    let list = |cluster: &Cluster| cluster.run(["semaphore", "ls", "--namespace=ml", "-o", "json"]).json();
    assert_eq!(list(&restored), expected);
    assert_eq!(list(&restored.kill_and_restart()), expected);
}

#[test]
fn cancelled_command_fails_and_a_priority_goes_first() {
    let cluster = Cluster::start();
    let (token, _) = cluster.acquire("a");
    let run = ["sh", "-c", "echo $LEASEHOLD_TOKEN"];
    let cancelled = [
        queue(&cluster, ["lock", "a", "--owner=old", "--", "echo", "ran"]),
        queue(&cluster, ["elect", "a", "--owner=old", "--", "echo", "ran"]),
        queue(&cluster, ["acquire", "a", "--owner=old", "--ttl=5m"]),
    ];
    let in_order = [
        queue(&cluster, ["lock", "a", "--priority", "-1", "--", run[0], run[1], run[2]]),
        queue(&cluster, ["lock", "a", "--", run[0], run[1], run[2]]),
        queue(&cluster, ["elect", "a", "--priority=1", "--", run[0], run[1], run[2]]),
    ];
    assert_eq!(cluster.run(["cancel", "a", "--owner=old", "-o", "json"]).json(), json!({"cancelled": 3, "denied": 0}));
    for process in cancelled {
        assert_fails(process.wait(), 65, "the wait for a was cancelled");
    }
    cluster.run(["release", "a", &token]).expect_success();
    let tokens = in_order.map(|process| process.wait().expect_success().stdout.trim().parse::<u64>().unwrap());
    assert!(tokens[0] > tokens[1] && tokens[1] > tokens[2], "{tokens:?}");
}

#[test]
fn command_whose_session_is_closed_does_not_queue_again() {
    let cluster = Cluster::start();
    cluster.acquire("a");
    let waiter = queue(&cluster, ["lock", "a", "--", "echo", "ran"]);
    let lock = cluster.get_lock("a");
    cluster.run(["session", "close", lock["waiters"][0]["lease"].as_str().unwrap()]).expect_success();
    assert_fails(waiter.wait(), 65, "closed");
    assert_eq!(cluster.waiter_count("a"), 0);
}

#[test]
fn waiting_command_reports_its_new_position() {
    let cluster = Cluster::start();
    cluster.run(["acquire", "a", "--ttl=5m"]).expect_success();
    let _first = queue(&cluster, ["lock", "a", "--owner=first", "--", "true"]);
    let log = tempfile::NamedTempFile::new().unwrap();
    let mut second =
        cluster.command(["lock", "a", "--owner=second", "--", "true"]).stderr(log.reopen().unwrap()).spawn().unwrap();
    let has_reported = |text| std::fs::read_to_string(log.path()).unwrap().contains(text);
    eventually("the position is reported", || has_reported("position 2"));
    cluster.run(["cancel", "a", "--owner=first"]).expect_success();
    eventually("the new position is reported", || has_reported("position 1"));
    cluster.run(["cancel", "a", "--owner=second"]).expect_success();
    assert_eq!(second.wait().unwrap().code(), Some(65));
}

#[test]
fn command_whose_session_is_closed_during_a_pause_does_not_queue_again() {
    let cluster = Cluster::start();
    cluster.run(["acquire", "a", "--ttl=5m"]).expect_success();
    let waiter = queue(&cluster, ["lock", "a", "--ttl=3s", "--", "echo", "ran"]);
    let lock = cluster.get_lock("a");
    waiter.signal(Signal::STOP);
    cluster.run(["session", "close", lock["waiters"][0]["lease"].as_str().unwrap()]).expect_success();
    // This lock outlasts the waiter's TTL.
    cluster.run(["acquire", "timer", "--ttl=3s"]).expect_success();
    cluster.run(["lock", "timer", "--", "true"]).expect_success();
    waiter.signal(Signal::CONT);
    assert_fails(waiter.wait(), 65, "closed");
    assert_eq!(cluster.waiter_count("a"), 0);
}

#[test]
fn command_that_is_cancelled_while_it_reconnects_fails() {
    let cluster = Cluster::start();
    cluster.run(["acquire", "a", "--ttl=5m"]).expect_success();
    let waiter = queue(&cluster, ["lock", "a", "--owner=old", "--ttl=5m", "--", "echo", "ran"]);
    waiter.signal(Signal::STOP);
    let cluster = cluster.kill_and_restart();
    assert_eq!(cluster.run(["cancel", "a", "--owner=old", "-o", "json"]).json()["cancelled"], 1);
    waiter.signal(Signal::CONT);
    assert_fails(waiter.wait(), 65, "the wait for a was cancelled");
}
