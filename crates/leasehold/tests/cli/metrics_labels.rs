//! Tests for the opaque labels in `/metrics` of a cluster that requires tokens.

use std::io::Write as _;
use std::net::TcpStream;

use crate::support::{Cluster, eventually, generate_secret_file, http_get, wait_until_ready};

/// Starts a cluster that requires tokens, with the lock `payout` tracked and held in the namespace `billing`. Returns
/// the labels of the lock's series, as `tracked` shows them.
fn start(count: usize, secret: &str, level: &str) -> (Cluster, String) {
    let flags = ["--secret-file", secret, "--bootstrap-require-tokens", "--level-max", level];
    let cluster = Cluster::start_subset(count, count, &flags);
    http_addresses(&cluster).for_each(wait_until_ready);
    cluster.run(["track", "payout", "--namespace", "billing", "--secret-file", secret]).expect_success();
    cluster
        .run(["acquire", "payout", "--namespace", "billing", "--ttl", "1h", "--secret-file", secret])
        .expect_success();
    let tracked = cluster.run(["tracked", "-A", "-o", "json", "--secret-file", secret]).json();
    let [namespace, lock] = [0, 1].map(|index| tracked["metrics_labels"][index]["label"].as_str().unwrap());
    let has_row = |text: String, row: &[&str]| text.lines().any(|line| line.split_whitespace().eq(row.iter().copied()));
    assert!(has_row(cluster.run(["tracked", "-A", "--secret-file", secret]).stdout, &[lock, "billing", "payout"]));
    assert!(has_row(cluster.run(["limits", "get", "--secret-file", secret]).stdout, &[namespace, "billing"]));
    (cluster, format!("{{namespace=\"{namespace}\",lock=\"{lock}\"}}"))
}

fn http_addresses(cluster: &Cluster) -> impl Iterator<Item = &str> {
    cluster.listen_addresses().into_iter().skip(2).step_by(3)
}

fn assert_all_nodes_show(cluster: &Cluster, labels: &str) {
    for address in http_addresses(cluster) {
        eventually("the series of the lock", || {
            let page = http_get(address, "/metrics");
            assert!(!page.contains("billing") && !page.contains("payout"), "{page}");
            page.contains(&format!("leasehold_tracked_holders{labels} 1"))
        });
    }
}

#[test]
fn nodes_with_one_secret_agree_before_and_after_the_level_is_raised() {
    let (_file, secret) = generate_secret_file();
    let (cluster, labels) = start(3, &secret, "8");
    assert_all_nodes_show(&cluster, &labels);
    let cluster = cluster.restart(&["--secret-file", &secret]);
    eventually("level 9", || cluster.run(["cluster", "raise-level", "--secret-file", &secret]).code == 0);
    assert_all_nodes_show(&cluster, &labels);
}

#[test]
fn labels_differ_between_clusters_and_survive_a_new_secret() {
    let [(_first, secret), (_second, new_secret)] = [(); 2].map(|()| generate_secret_file());
    let (cluster, labels) = start(1, &secret, "9");
    assert_ne!(start(1, &new_secret, "9").1, labels);
    assert_all_nodes_show(&cluster.restart(&["--secret-file", &new_secret]), &labels);
}

#[test]
fn token_without_tls_reveals_no_names() {
    let (_file, secret) = generate_secret_file();
    let (cluster, labels) = start(1, &secret, "9");
    let token =
        cluster.run(["access", "grant", "prometheus", "--role", "read", "--namespace", "*", "--secret-file", &secret]);
    let header = format!("authorization: Bearer {}", token.expect_success().stdout.trim());
    let mut stream = TcpStream::connect(cluster.listen_addresses()[2]).unwrap();
    write!(stream, "GET /metrics HTTP/1.1\r\nhost: test\r\n{header}\r\nconnection: close\r\n\r\n").unwrap();
    let page = std::io::read_to_string(stream).unwrap();
    assert!(page.contains(&labels) && !page.contains("billing"), "{page}");
}
