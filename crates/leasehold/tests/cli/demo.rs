//! Tests for `leasehold demo`.

use rustix::process::Signal;

use crate::support::{BackgroundProcess, eventually, leasehold, run};

#[test]
fn demo_shows_lock_surviving_leader_failure_and_cleans_up() {
    let run = run(leasehold().args(["demo", "--exit"]));
    assert_eq!(run.code, 0, "{run:?}");
    let steps = [
        "elected leader",
        "alice acquired",
        "agrees",
        "bob is queued",
        "kill -9",
        "is the new leader",
        "released",
        "caught up",
    ];
    let mut rest = run.stdout.as_str();
    for step in steps {
        let at = rest.find(step).unwrap_or_else(|| panic!("{step:?} is not next in {run:?}"));
        rest = &rest[at..];
    }
    let data_dir = run.stdout.lines().next().unwrap().rsplit(' ').next().unwrap();
    assert!(!std::path::Path::new(data_dir).exists(), "{data_dir}");
}

#[test]
fn secure_demo_shows_rejected_clients() {
    let run = run(leasehold().args(["demo", "--exit", "--secure"]));
    assert_eq!(run.code, 0, "{run:?}");
    for step in [
        "caught up",
        "all traffic was encrypted",
        "without the secret is rejected",
        "the wrong secret is rejected",
        "acquires a lock in billing-eu",
        "denied access to other namespaces",
    ] {
        assert!(run.stdout.contains(step), "{step:?} is not in {run:?}");
    }
}

#[test]
fn demo_keeps_cluster_running_until_interrupted() {
    let mut process = BackgroundProcess::start(leasehold().arg("demo"));
    let export = process.read_line_containing("export LEASEHOLD_ENDPOINTS=");
    let endpoints = export.split_once('=').unwrap().1.to_owned();
    let status = run(leasehold().args(["cluster", "status", "--endpoints", &endpoints]));
    assert_eq!(status.code, 0, "{status:?}");
    process.signal(Signal::INT);
    assert_eq!(process.wait().code, 130);
    let first = endpoints.split(',').next().unwrap().to_owned();
    eventually("the end of the nodes", || std::net::TcpStream::connect(&first).is_err());
}
