//! Tests for `leasehold bench` against real nodes.

use std::process::Command;

use rustix::process::Signal;
use serde_json::Value;

use crate::MACHINE;
use crate::support::{BackgroundProcess, Cluster, RunOutput, TIMEOUT, eventually, leasehold, report_skipped, run};

fn bench(line: &str) -> Command {
    let mut command = leasehold();
    command.arg("bench").args(line.split_whitespace());
    command
}

/// Runs the benchmark that `command` builds, and checks that it succeeds. Other tests can starve it for seconds, so its
/// duration doubles for as long as it completes nothing, or `is_measured` returns false. `is_measured` receives every
/// report and its duration in seconds. Any other failure ends the test at once.
fn run_until_measured(command: impl Fn() -> Command, is_measured: impl Fn(&Value, u64) -> bool) -> RunOutput {
    let mut seconds = 1;
    loop {
        let run = run(command().args(["--seconds", &seconds.to_string(), "-o", "json"]));
        let is_empty = run.code == 69 && run.stderr.contains("no operations");
        assert!(run.code == 0 || is_empty, "{run:?}");
        if !run.stdout.is_empty() && is_measured(&run.json(), seconds) && !is_empty {
            return run;
        }
        assert!(seconds < TIMEOUT.as_secs(), "not measured within {seconds} s: {run:?}");
        seconds *= 2;
    }
}

/// Runs a workload, checks that its JSON report measures all `operations`, and returns the report.
fn run_and_check_bench(cluster: &Cluster, line: &str, operations: &[&str]) -> Value {
    let command = || bench(&format!("{line} --warm-up 100ms --endpoints {}", cluster.endpoints));
    let run = run_until_measured(command, |report, seconds| {
        assert_consistent_counts(report, seconds);
        operations.iter().all(|operation| report["latency_ms"][operation]["count"].as_u64().is_some_and(|n| n > 0))
    });
    let report = run.json();
    assert_measured(&report, operations);
    report
}

/// Returns the JSON output of `ls` and `session ls`.
fn remaining_locks_and_sessions(cluster: &Cluster) -> (Value, Value) {
    (cluster.run(["ls", "-o", "json"]).json(), cluster.run(["session", "ls", "-o", "json"]).json())
}

fn assert_no_locks_or_sessions(cluster: &Cluster) {
    let (locks, sessions) = remaining_locks_and_sessions(cluster);
    assert_eq!((locks.as_array().unwrap().len(), sessions.as_array().unwrap().len()), (0, 0), "{locks} {sessions}");
}

fn assert_consistent_counts(report: &Value, seconds: u64) {
    assert_eq!((&report["error_count"], &report["sessions_lost"]), (&0.into(), &0.into()), "{report}");
    let slots = report["over_time"]["counts"].as_array().unwrap();
    assert_eq!(slots.len() as u64, 10 * seconds, "{report}");
    assert_eq!(slots.iter().map(|slot| slot.as_u64().unwrap()).sum::<u64>(), report["count"].as_u64().unwrap());
}

fn assert_measured(report: &Value, operations: &[&str]) {
    assert!(report["count"].as_u64().unwrap() > 0 && report["throughput_per_s"].as_f64().unwrap() > 0.0, "{report}");
    for operation in operations {
        let latency = &report["latency_ms"][operation];
        let at = |key: &str| latency[key].as_f64().unwrap_or_else(|| panic!("{operation} {key} in {report}"));
        assert!(at("count") > 0.0 && at("p50") > 0.0 && at("p50") <= at("p99") && at("p99") <= at("max"), "{report}");
    }
}

#[test]
fn uncontended_bench_on_three_nodes_leaves_no_locks_or_sessions() {
    let _alone = MACHINE.blocking_write();
    let cluster = Cluster::start_three_nodes();
    for transport in ["", "--unary"] {
        for target in ["all", "leader", "follower"] {
            let line = format!("uncontended --concurrency 6 --connections 2 --target {target} {transport}");
            let report = run_and_check_bench(&cluster, &line, &["acquire", "release"]);
            let nodes = match target {
                "all" => 3,
                "leader" => 1,
                _ => 2,
            };
            assert_eq!(report["endpoints"].as_array().unwrap().len(), nodes, "{report}");
        }
    }
    assert_no_locks_or_sessions(&cluster);
}

#[test]
fn every_workload_reports_results_and_cleans_up() {
    let _alone = MACHINE.blocking_write();
    let cluster = Cluster::start();
    let svg = cluster.dir.path().join("contended.svg");
    let svg_flag = format!("--svg {}", svg.display());
    for (line, operations) in [
        (
            &*format!("contended --locks 2 --concurrency 8 --connections 2 {svg_flag}"),
            &["acquire", "release", "handover"][..],
        ),
        ("contended --concurrency 3 --unary", &["handover"]),
        ("try-busy --locks 70 --concurrency 8", &["held"]),
        ("mixed --locks 2 --concurrency 16", &["acquire", "release", "held", "handover", "get"]),
        ("sessions --sessions 50 --ttl 3s --renew-interval 100ms --connections 2", &["renew"]),
        ("expiry --ttl 1500ms --concurrency 4 --background 4", &["lag", "background"]),
    ] {
        run_and_check_bench(&cluster, line, operations);
        assert_no_locks_or_sessions(&cluster);
    }
    assert!(std::fs::read_to_string(svg).unwrap().contains("handover"));
}

#[test]
fn sigint_stops_bench_and_releases_its_locks() {
    let _alone = MACHINE.blocking_write();
    let cluster = Cluster::start();
    let mut command = cluster.command(["bench", "contended", "--concurrency", "4", "--seconds", "600"]);
    let process = BackgroundProcess::start(&mut command);
    eventually("the load", || {
        remaining_locks_and_sessions(&cluster).0.as_array().is_some_and(|locks| !locks.is_empty())
    });
    process.signal(Signal::INT);
    let ended = process.wait();
    assert_eq!((ended.code, &*ended.stdout), (130, ""), "{ended:?}");
    assert_no_locks_or_sessions(&cluster);
}

#[test]
fn bench_reports_unreachable_node_and_measures_remaining_nodes() {
    let _alone = MACHINE.blocking_write();
    let cluster = Cluster::start();
    let endpoints = format!("127.0.0.1:1,{}", cluster.endpoints);
    let line = format!("uncontended --endpoints {endpoints} --concurrency 4 --connections 2 --warm-up 0s");
    let run = run_until_measured(|| bench(&line), |_, _| true);
    assert_eq!(run.json()["errors"], serde_json::json!({ "connect: 127.0.0.1:1": 1 }), "{run:?}");
    assert!(run.stderr.contains("connect: 127.0.0.1:1, 1 times"), "{run:?}");
    assert_no_locks_or_sessions(&cluster);
}

#[test]
fn bench_stops_nodes_that_it_started() {
    let _alone = MACHINE.blocking_write();
    let report = run_until_measured(|| bench("uncontended --start --concurrency 2 --warm-up 0s"), |_, _| true).json();
    assert!(report["leader_cpu_percent"].as_f64().is_some_and(|percent| percent >= 0.0), "{report}");
    for endpoint in report["endpoints"].as_array().unwrap() {
        assert!(std::net::TcpStream::connect(endpoint.as_str().unwrap()).is_err(), "{report}");
    }
}

/// Builds `bench compare` with an empty `PATH`, so that no other system is found.
fn compare(line: &str) -> Command {
    let mut command = bench(&format!("compare {line}"));
    command.env("PATH", "");
    command
}

/// Compares Leasehold with `peers` for one round, and checks that each ratio is that of the two throughputs.
fn run_and_check_comparison(peers: &[&str], flags: &str) {
    let line = format!("--peers {} --concurrency 2 --warm-up 0s --rounds 1 {flags}", peers.join(","));
    let report = run_until_measured(|| compare(&line), |_, _| true).json();
    let throughput = |system: &str| report["systems"][system]["throughput_per_s"]["median"].as_f64().unwrap();
    for peer in peers {
        let (ratio, expected) = (&report["ratios"][peer]["median"], throughput("leasehold") / throughput(peer));
        // The report rounds its figures.
        assert!((ratio.as_f64().unwrap() - expected).abs() < 0.001 + 0.1 * expected, "{peer}: {report}");
    }
    for system in peers.iter().chain(&["leasehold"]) {
        let results = &report["systems"][system];
        assert_eq!(results["error_count"], 0, "{system}: {report}");
        assert!(results["latency_ms"]["acquire"]["p50"].as_f64().unwrap() > 0.0, "{system}: {report}");
    }
}

#[test]
fn compare_names_package_of_missing_system() {
    for (peer, package) in [("etcd", "etcd-server"), ("redis", "redis-server"), ("zookeeper", "default-jre-headless")] {
        let run = run(&mut compare(&format!("--peers {peer} --seconds 1 --rounds 1")));
        assert_eq!((run.code, &*run.stdout), (69, ""), "{run:?}");
        assert!(run.stderr.contains(&format!("apt-get install {package}")), "{run:?}");
    }
}

#[test]
fn compare_rejects_invalid_options() {
    for (line, expected) in [
        ("--peers zookeeper --workload contended", "--peers: zookeeper"),
        ("--concurrency 4 --connections 8,64", "--connections: every value exceeds --concurrency (4)"),
        ("--peers grpc", "--peers: grpc has no locks"),
        (
            "--peers leasehold-redis --workload contended",
            "--peers: dapr-grpc, dapr-http, hold, leasehold-redis and disk require --workload uncontended",
        ),
        ("--peers consul", "consul"),
        ("--rounds 0", "--rounds"),
        ("--peers redis --dir /nowhere/at/all", "redis-server not found"),
    ] {
        let run = run(&mut compare(line));
        assert!([64, 69].contains(&run.code) && run.stdout.is_empty(), "{line}: {run:?}");
        assert!(run.stderr.contains(expected), "{line}: {run:?}");
    }
}

/// Requires no external programs.
#[test]
fn compare_measures_unary_calls_against_no_op_grpc_server() {
    let _alone = MACHINE.blocking_write();
    run_and_check_comparison(&["grpc"], "--unary --connections 1");
}

/// Requires no external programs.
#[test]
fn compare_measures_other_apis_and_disk_against_native_stream() {
    let _alone = MACHINE.blocking_write();
    run_and_check_comparison(&["dapr-grpc", "dapr-http", "hold", "leasehold-redis", "disk"], "--connections 2");
}

#[test]
fn compare_runs_systems_in_rounds_and_removes_their_data() {
    let _alone = MACHINE.blocking_write();
    let found = |program: &str| {
        std::env::split_paths(&std::env::var_os("PATH").unwrap()).any(|path| path.join(program).is_file())
    };
    let peers: Vec<&str> = [("etcd", "etcd"), ("redis", "redis-server")]
        .into_iter()
        .filter(|(_, program)| found(program))
        .map(|(peer, _)| peer)
        .collect();
    if peers.is_empty() {
        report_skipped("neither etcd nor redis-server is installed; nothing is compared");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let line = format!("compare --peers {} --concurrency 8 --connections 1,64", peers.join(","));
    let command = || {
        let mut command = bench(&line);
        command.args(["--warm-up", "100ms", "--rounds", "2", "--dir"]).arg(dir.path());
        command
    };
    let has_no_empty_round = |report: &Value, _| {
        peers.iter().all(|peer| report["ratios"][peer]["min"].as_f64().is_some_and(|min| min > 0.0))
    };
    let report = run_until_measured(command, has_no_empty_round).json();
    for peer in &peers {
        let ratio =
            |key: &str| report["ratios"][peer][key].as_f64().unwrap_or_else(|| panic!("{peer} {key} in {report}"));
        assert!(ratio("min") > 0.0 && ratio("min") <= ratio("median") && ratio("median") <= ratio("max"), "{report}");
    }
    for system in peers.iter().chain(&["leasehold"]) {
        let results = &report["systems"][system];
        assert_eq!(
            (results["rounds_per_s"].as_array().unwrap().len(), &results["error_count"]),
            (2, &0.into()),
            "{report}"
        );
        assert_eq!(
            (results["trials"].as_array().unwrap().len(), &results["connections"]),
            (1, &1.into()),
            "64 are above --concurrency"
        );
        assert!(results["latency_ms"]["acquire"]["p99"].as_f64().unwrap() > 0.0, "{report}");
        for field in ["version", "durability", "operations"] {
            assert!(!results[field].as_str().unwrap().is_empty(), "{field} of {system} in {report}");
        }
    }
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "all data is removed");
}
