//! Tests that old and new replicas of an application cannot end up with different locks for one resource.

use std::io::Write as _;
use std::net::TcpStream;

use crate::support::{
    Cluster, assert_fails, eventually, free_address, generate_secret_file, leasehold, run, wait_until_ready,
};

/// Sends a Dapr try-lock to a node's HTTP port, and returns the response.
fn dapr_lock(address: &str, headers: &str, resource: &str) -> String {
    let body = format!(r#"{{"resourceId":"{resource}","lockOwner":"replica","expiryInSeconds":600}}"#);
    let mut stream = TcpStream::connect(address).unwrap();
    let head = format!("host: test\r\nconnection: close\r\n{headers}content-length: {}", body.len());
    write!(stream, "POST /v1.0-alpha1/lock/locks HTTP/1.1\r\n{head}\r\n\r\n{body}").unwrap();
    std::io::read_to_string(stream).unwrap()
}

#[test]
fn new_cluster_rejects_dapr_calls_until_an_app_id_is_known() {
    let cluster = Cluster::start_with_flags(&["--dapr-store", "locks"]);
    let response = dapr_lock(cluster.listen_addresses()[2], "", "a");
    assert!(response.contains("ERR_TRY_LOCK") && response.contains("set dapr-app-id"), "{response}");
    dapr_lock(cluster.listen_addresses()[2], "dapr-app-id: orders\r\n", "a");
    assert_eq!(cluster.holder_count("lock||orders||a"), 1);

    let cluster = cluster.restart(&["--dapr-store", "locks", "--dapr-app-id", "orders"]);
    let response = dapr_lock(cluster.listen_addresses()[2], "", "a");
    assert!(response.contains(r#""success":false"#), "{response}");
}

#[test]
fn upgraded_cluster_keeps_the_default_app_id() {
    let cluster = Cluster::start_with_flags(&["--dapr-store", "locks", "--level-max", "8"]);
    dapr_lock(cluster.listen_addresses()[2], "", "a");
    let cluster = cluster.restart(&["--dapr-store", "locks"]);
    eventually("the highest level", || cluster.run(["cluster", "raise-level"]).code == 0);
    assert_eq!(cluster.run(["cluster", "status", "-o", "json"]).json()["level"], leasehold_state_machine::LEVEL_MAX);
    dapr_lock(cluster.listen_addresses()[2], "", "b");
    assert_eq!(["a", "b"].map(|name| cluster.holder_count(&format!("lock||default||{name}"))), [1, 1]);
}

#[test]
fn restore_without_a_backup_keeps_the_default_app_id() {
    let cluster = Cluster::start_subset(1, 1, &["--dapr-store", "locks", "--bootstrap=false"]);
    cluster.run(["cluster", "init", "--without-backup", "--grace-period", "0s"]).expect_success();
    eventually("a grant", || dapr_lock(cluster.listen_addresses()[2], "", "a").contains(r#""success":"#));
    assert_eq!(cluster.holder_count("lock||default||a"), 1);
}

#[test]
fn invalid_dapr_app_id_is_rejected_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let check = |flags: &[&str]| run(leasehold().args(["serve", "--check", "--data-dir"]).arg(dir.path()).args(flags));
    assert_fails(check(&["--dapr-app-id", "orders"]), 64, "dapr-app-id: applies only to dapr-store");
    assert_fails(check(&["--dapr-store", "locks", "--dapr-app-id", "a|b"]), 64, "dapr-app-id: must not contain");
}

#[test]
fn grant_rejects_a_token_that_moves_passwordless_redis_clients_of_any_node() {
    let (_file, secret) = generate_secret_file();
    let mut cluster = Cluster::start_secured(3, &secret);
    cluster.run(["access", "require", "off"]).expect_success();
    cluster.run(["access", "grant", "early", "--namespace", "billing"]).expect_success();

    // The command reaches node 1, and only node 3 has a Redis port.
    cluster.restart_node(3, &["--secret-file", &secret, "--redis-listen", &free_address()]);
    wait_until_ready(cluster.listen_addresses()[8]);
    let rejected = cluster.run(["access", "grant", "billing", "--namespace", "billing"]);
    assert_fails(rejected, 65, "--namespace billing,default");
    assert!(!cluster.run(["access", "ls"]).stdout.lines().any(|line| line.starts_with("billing")));
    cluster.run(["access", "grant", "billing", "--namespace", "billing,default"]).expect_success();
    cluster.run(["access", "grant", "prefix", "--namespace", "def*"]).expect_success();
    cluster.run(["access", "grant", "reader", "--namespace", "billing", "--role", "read"]).expect_success();
    cluster.run(["access", "grant", "native", "--namespace", "billing", "--not-for-redis"]).expect_success();

    cluster.run(["access", "require", "on"]).expect_success();
    cluster.run(["access", "grant", "late", "--namespace", "billing"]).expect_success();
}
