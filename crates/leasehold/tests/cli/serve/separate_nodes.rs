//! Tests that nodes which were each started alone do not pass as one cluster.

use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use super::{NodeProcess, leasehold};
use crate::support::{
    BackgroundProcess, Cluster, RunOutput, assert_fails, eventually, free_address, generate_secret_file,
    report_skipped, run, wait_until_ready,
};

const CHECKS: [&[&str]; 3] = [&["health"], &["status"], &["can-stop", "1"]];
const DIFFERENT_CLUSTERS: &str = "the addresses belong to different clusters";

/// Starts a node without `peers` that serves clients at `address`, and returns it with its HTTP address.
fn start_alone(data_dir: &Path, address: &str, flags: &[&str]) -> (NodeProcess, String) {
    let mut command = leasehold();
    command.args(["serve", "--log-format=json", "--peer-listen=127.0.0.1:0", "--http-listen=127.0.0.1:0"]);
    command.args(["--listen", address]).args(flags).arg("--data-dir").arg(data_dir);
    let (node, fields) = NodeProcess::start(command);
    (node, fields["http"].as_str().unwrap().to_owned())
}

fn start_ready(data_dir: &Path, address: &str, flags: &[&str]) -> NodeProcess {
    let (node, http) = start_alone(data_dir, address, flags);
    wait_until_ready(&http);
    node
}

fn run_at(endpoints: &str, arguments: &[&str]) -> RunOutput {
    run(leasehold().arg("cluster").args(arguments).args(["--endpoints", endpoints]))
}

/// Repeats each command, because on a busy machine a node can respond too late to be compared.
fn assert_all_checks_fail(endpoints: &str, expected: &[&str]) {
    for arguments in CHECKS {
        eventually(&format!("{arguments:?} fails"), || {
            let output = run_at(endpoints, arguments);
            let is_named = expected.iter().all(|text| output.stderr.contains(text));
            output.code == 65 && output.stdout.is_empty() && output.stderr.contains(DIFFERENT_CLUSTERS) && is_named
        });
    }
}

fn describe_membership(address: &str) -> String {
    let status = run_at(address, &["status", "-o", "json"]).json();
    format!("{address} is in {}", status["cluster_id"].as_str().unwrap())
}

#[test]
fn init_beyond_loopback_needs_peers_unless_the_cluster_exists() {
    let (dir, (_file, secret), address) = (tempfile::tempdir().unwrap(), generate_secret_file(), free_address());
    let exposed = ["--secret-file", &secret, "--redis-listen=0.0.0.0:0"];
    let init = |flags: &[&str]| run_at(&address, &[&["init", "--secret-file", &secret], flags].concat());

    let checked = run(leasehold().args(["serve", "--check", "--data-dir"]).arg(dir.path()).args(exposed));
    assert!(checked.stderr.contains("`cluster init` needs both"), "{checked:?}");

    let node = start_alone(dir.path(), &address, &exposed);
    for flags in [&[][..], &["--without-backup"]] {
        assert_fails(init(flags), 65, "set node-id and peers on every node");
    }
    drop(node);

    let node = start_alone(dir.path(), &address, &[&exposed[..], &["--node-id=1", "--peers=1=127.0.0.1:0"]].concat());
    assert!(init(&[]).expect_success().stdout.starts_with("formed cluster"));
    drop(node);

    let _node = start_alone(dir.path(), &address, &exposed);
    assert!(init(&[]).expect_success().stdout.contains("already exists"));
    run_at(&address, &["health", "--wait=30s", "--secret-file", &secret]).expect_success();
}

#[test]
fn checks_fail_for_the_addresses_of_different_clusters() {
    let (first, second, empty) = (Cluster::start(), Cluster::start(), Cluster::start_empty(1, &[]));
    let with_first = |others: &[&str]| [&[first.endpoints.as_str()], others].concat().join(",");
    let expected = [describe_membership(&first.endpoints), describe_membership(&second.endpoints)];
    assert_all_checks_fail(&with_first(&[&second.endpoints, &free_address()]), &[&expected[0], &expected[1]]);

    // Another name of the same node, an empty node, a dead one and a frozen one show no second cluster.
    second.signal_all(Signal::STOP);
    let alias = first.endpoints.replace("127.0.0.1", "[::ffff:127.0.0.1]");
    let harmless = with_first(&[&alias, &empty.endpoints, &free_address(), &second.endpoints]);
    let codes = CHECKS.map(|arguments| run_at(&harmless, arguments).code);
    assert_eq!(codes, [0, 0, 75], "a single node cannot stop");
}

/// The cluster reports node 3 as down, and tolerates that.
#[test]
fn checks_fail_for_another_cluster_at_the_address_of_a_member() {
    let cluster = Cluster::start_three_nodes();
    let (dir, third) = (tempfile::tempdir().unwrap(), cluster.listen_addresses()[6]);
    cluster.signal_node(3, Signal::KILL);
    eventually("node 3 is down", || cluster.run(["cluster", "health"]).stdout.contains("node 3 is down"));
    let mut waiting = BackgroundProcess::start(&mut cluster.command(["cluster", "can-stop", "1", "--wait=1m"]));
    eventually("node 1 is queued", || {
        assert_eq!(waiting.child.try_wait().unwrap(), None);
        cluster.run(["get", "stopping", "--namespace", "leasehold"]).stdout.contains("node 1")
    });

    let _separate = start_ready(dir.path(), third, &[]);
    assert_all_checks_fail(&cluster.endpoints, &[&describe_membership(third)]);
    assert_fails(waiting.wait(), 65, DIFFERENT_CLUSTERS);
}

#[test]
fn checks_fail_for_different_clusters_behind_one_host_name() {
    let ipv4 = free_address();
    let [ipv6, name] = ["[::1]", "locks.localhost"].map(|host| ipv4.replace("127.0.0.1", host));
    if TcpListener::bind(&ipv6).is_err() {
        return report_skipped("a host name with two addresses: this machine has no IPv6");
    }
    let dir = tempfile::tempdir().unwrap();
    let _first = start_ready(&dir.path().join("first"), &ipv4, &[]);
    run_at(&name, &["health", "--wait=30s"]).expect_success();
    let _second = start_ready(&dir.path().join("second"), &ipv6, &[]);
    assert_all_checks_fail(&name, &[&format!("{name} (127.0.0.1) is in"), &format!("{name} (::1) is in")]);
}

#[test]
fn checks_fail_for_nodes_on_copies_of_one_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let [original, copy] = ["original", "copy"].map(|name| dir.path().join(name));
    let [first, second] = [free_address(), free_address()];
    assert_eq!(start_ready(&original, &first, &[]).stop_with_signal(Signal::TERM).0, 0);
    run(Command::new("cp").arg("-Rp").arg(&original).arg(&copy)).expect_success();
    let _nodes = [start_ready(&original, &first, &[]), start_ready(&copy, &second, &[])];
    assert_all_checks_fail(&format!("{first},{second}"), &[&first, &second, "copies of the same data"]);
}

#[test]
fn init_names_a_client_port_in_peers() {
    let (dir, other, address) = (tempfile::tempdir().unwrap(), Cluster::start_empty(1, &[]), free_address());
    let peers = format!("--peers=1=127.0.0.1:0,2={}", other.listen_addresses()[0]);
    let _node = start_alone(dir.path(), &address, &["--node-id=1", &peers]);
    eventually("init names the cause", || {
        run_at(&address, &["init", "--timeout=2s"]).stderr.contains("not a peer port")
    });
}
