//! A command that never receives its grant blocks the lock for at most 30 s, whatever its TTL.

use rustix::process::Signal;

use crate::support::{BackgroundProcess, Cluster, assert_fails, eventually};

const SCRIPT: &str = "echo started; exec sleep 600";

/// Freezes the waiter until it has been granted the lock. Checks its lease then, and again once it has printed a line.
fn check_leases<const N: usize>(arguments: [&str; N]) {
    let cluster = Cluster::start();
    // The highest minimum that a cluster can have.
    cluster.run(["limits", "set", "ttl-min=30s"]).expect_success();
    let left_ms = || cluster.get_lock("a")["holders"][0]["left_ms"].as_u64().unwrap();
    let (token, _) = cluster.acquire("a");
    let mut waiter = BackgroundProcess::start(&mut cluster.command(arguments));
    eventually("the waiter", || cluster.waiter_count("a") == 1);
    waiter.signal(Signal::STOP);
    cluster.run(["release", "a", &token]).expect_success();
    let left_ms_while_frozen = left_ms();
    waiter.signal(Signal::CONT);
    assert!(left_ms_while_frozen <= 30_000, "{left_ms_while_frozen} ms are left");
    assert!(!waiter.read_line().is_empty());
    assert!(left_ms() > 1_800_000);
    waiter.signal(Signal::TERM);
    waiter.wait();
}

#[test]
fn acquire_gets_its_full_ttl_only_once_it_has_received_the_grant() {
    check_leases(["acquire", "a", "--ttl", "1h"]);
}

#[test]
fn lock_gets_its_full_ttl_only_once_it_has_received_the_grant() {
    check_leases(["lock", "a", "--ttl", "1h", "--", "sh", "-c", SCRIPT]);
}

#[test]
fn elect_gets_its_full_ttl_only_once_it_has_received_the_grant() {
    check_leases(["elect", "a", "--ttl", "1h", "--", "sh", "-c", SCRIPT]);
}

#[test]
fn acquire_reports_a_ttl_above_the_maximum_before_the_wait() {
    let cluster = Cluster::start();
    cluster.acquire("a");
    assert_fails(cluster.run(["acquire", "a", "--ttl", "2d", "--wait", "10s"]), 64, "--ttl: 2days is not between");
}
