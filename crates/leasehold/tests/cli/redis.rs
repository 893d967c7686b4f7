//! Tests for `leasehold redis`, and for the rejected Redis commands in `cluster status`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::bundle::unpack_bundle;
use crate::support::{Cluster, assert_fails, eventually, free_address, leasehold, run};

#[test]
fn databases_are_mapped_listed_unmapped_and_audited() {
    let mut cluster = Cluster::start();
    let [django, jobs] =
        [(1, "django"), (2, "jobs")].map(|(number, name)| json!({"database": number, "namespace": name}));
    assert_eq!(cluster.run(["redis", "map", "2", "jobs", "-o", "json"]).json(), jobs);
    for _ in 0..2 {
        assert_eq!(cluster.run(["redis", "map", "1", "django"]).stdout, "DATABASE  NAMESPACE\n1         django\n");
    }
    assert_eq!(cluster.run(["redis", "databases", "-o", "json"]).json(), json!([django, jobs]));
    assert_fails(cluster.run(["redis", "map", "1", "jobs"]), 64, "unmap it first");
    assert_fails(cluster.run(["redis", "map", "0", "jobs"]), 64, "database 0");
    assert_fails(cluster.run(["redis", "map", "256", "jobs"]), 64, "1 to 255");

    assert_eq!(cluster.run(["acquire", "a", "--namespace", "jobs", "--ttl", "1h"]).code, 0);
    assert_fails(cluster.run(["redis", "unmap", "2"]), 64, "has leases");
    assert_eq!(cluster.run(["redis", "unmap", "1", "-o", "json"]).json(), django);
    assert_eq!(cluster.run(["redis", "unmap", "1", "-o", "json"]).json(), json!({"database": 1, "namespace": null}));
    assert_eq!(cluster.run(["redis", "databases"]).stdout, "DATABASE  NAMESPACE\n2         jobs\n");

    let log = cluster.stop_all_and_read_logs(Signal::TERM).concat();
    for action in ["redis_map", "redis_unmap"] {
        assert!(log.lines().any(|line| [action, "django", "done"].iter().all(|word| line.contains(word))), "{log}");
    }
}

#[test]
fn database_cannot_be_unmapped_during_a_lock_delay() {
    let cluster = Cluster::start();
    cluster.run(["redis", "map", "1", "default"]).expect_success();
    cluster.run(["redis", "map", "2", "defaul"]).expect_success();
    let grant = cluster.run(["acquire", "a", "--lock-delay", "60s", "-o", "json"]).json();
    cluster.run(["force-release", "a", grant["token"].as_str().unwrap(), "--reason", "stuck"]).expect_success();
    assert_fails(cluster.run(["redis", "unmap", "1"]), 64, "has a lock delay");
    cluster.run(["redis", "unmap", "2"]).expect_success();
}

/// Opens the Redis port of a node, and sends it a `DEL` that its policy rejects, twice.
fn cause_rejections(cluster: &mut Cluster, node: usize) {
    let address = free_address();
    cluster.restart_node(node, &["--redis-listen", &address]);
    let mut connection = BufReader::new(TcpStream::connect(address).unwrap());
    let mut call = |command: &str| {
        connection.get_mut().write_all(format!("{command}\r\n").as_bytes()).unwrap();
        (&mut connection).lines().next().unwrap().unwrap()
    };
    assert_eq!(call("CLIENT SETNAME celery-worker"), "+OK");
    for _ in 0..2 {
        eventually("a rejection by policy", || call("DEL task").contains("del-without-owner-check"));
    }
}

#[test]
fn rejections_of_all_nodes_appear_in_status_and_logs_but_not_in_bundle() {
    let mut cluster = Cluster::start_three_nodes();
    assert_eq!(cluster.run(["acquire", "task", "--ttl", "1h"]).code, 0);
    cause_rejections(&mut cluster, 2);
    cause_rejections(&mut cluster, 3);
    let first_node = cluster.listen_addresses()[0];
    let status = |format| run(leasehold().args(["cluster", "status", "--endpoints", first_node, "-o", format]));
    let mut entry = Value::Null;
    eventually("the rejections of both nodes", || {
        entry = status("json").json()["redis_rejections"]["entries"][0].clone();
        entry["nodes"] == json!([2, 3])
    });
    assert_eq!((&entry["count"], &entry["client_name"]), (&json!(4), &json!("celery-worker")));

    let [log_path, bundle_path] = ["node-2.log", "bundle.tar.gz"].map(|name| cluster.dir.path().join(name));
    eventually("exactly one log line", || {
        let log = std::fs::read_to_string(&log_path).unwrap();
        log.lines().filter(|line| line.contains("celery-worker") && line.contains("redis.del-without")).count() == 1
    });
    let mut bundle = cluster.command(["debug", "bundle", "--http", cluster.listen_addresses()[5]]);
    assert_eq!(run(bundle.arg("--log").arg(log_path).arg("--out").arg(&bundle_path)).code, 0);
    assert!(!unpack_bundle(&bundle_path).1.contains("celery-worker"));

    cluster.signal_node(3, Signal::STOP);
    let expected = ["DEL from \"celery-worker\"", "2 times", "redis.del-without-owner-check", "node 3 (unreachable)"];
    eventually("a status without node 3", || {
        let text = status("table").stderr;
        expected.iter().all(|part| text.contains(part))
    });
}
