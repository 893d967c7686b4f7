//! Tests nodes that run, but cannot write new files or have no file descriptors for clients.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;

use rustix::process::{Pid, Resource, Rlimit, prlimit};

use crate::support::{
    Cluster, assert_fails, eventually, eventually_with_message, free_address, generate_secret_file, http_get,
};

const FILES_MAX: u64 = 256;
const CAUSE: &str = "out of file descriptors";

fn wait_for_health(cluster: &Cluster, code: i32, text: &str) {
    let health = || cluster.run(["cluster", "health"]);
    eventually_with_message(
        || format!("health reports {text:?}: {:?}", health()),
        || {
            let health = health();
            health.code == code && health.stdout.contains(text)
        },
    );
}

/// Lowers the node's limit, and opens more connections than it permits. Each one is used, so none can be evicted.
fn leak_connections(cluster: &Cluster, id: usize) -> Vec<TcpStream> {
    let node = cluster.node(id);
    let pid = Pid::from_raw(node.pid().unwrap().cast_signed());
    prlimit(pid, Resource::Nofile, Rlimit { current: Some(FILES_MAX), maximum: Some(FILES_MAX) }).unwrap();
    let leak = |_| {
        let mut stream = TcpStream::connect(&node.addresses.http).unwrap();
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).unwrap();
        assert_eq!(&status, b"HTTP/1.1 200");
        stream
    };
    (0..FILES_MAX).map(leak).collect()
}

#[test]
fn node_that_cannot_create_files_keeps_the_others_from_stopping() {
    let cluster = Cluster::start_three_nodes();
    wait_for_health(&cluster, 0, "healthy");
    // Unlike a lack of inodes or a read-only mount, this fault needs no privileges, and also affects root.
    let node = cluster.node(3);
    let (snapshots, moved) = (node.data_dir.join("snapshots"), node.data_dir.join("moved"));
    std::fs::rename(&snapshots, &moved).unwrap();
    wait_for_health(&cluster, 75, "node 3 cannot write new files");
    assert_eq!(cluster.run(["cluster", "can-stop", "1"]).code, 75);
    eventually("node 3 can stop", || cluster.run(["cluster", "can-stop", "3"]).code == 0);
    assert!(http_get(&node.addresses.http, "/metrics").contains("{problem=\"unwritable_disk\"} 1"));

    std::fs::rename(&moved, &snapshots).unwrap();
    wait_for_health(&cluster, 0, "healthy");
    assert_eq!(std::fs::read_dir(&snapshots).unwrap().count(), 0, "no test file is left");
}

#[test]
fn node_without_descriptors_for_clients_can_be_monitored_and_names_the_cause() {
    let (_file, secret) = generate_secret_file();
    for is_secured in [false, true] {
        let redis = free_address();
        let cluster = match is_secured {
            true => Cluster::start_secured(1, &secret),
            false => Cluster::start_with_flags(&["--redis-listen", &redis]),
        };
        let http = &cluster.node(1).addresses.http;
        let leaked = leak_connections(&cluster, 1);
        let connect = |address| TcpStream::connect(address).unwrap();
        let silent: Vec<_> = [http, &cluster.endpoints].into_iter().cycle().take(100).map(connect).collect();

        wait_for_health(&cluster, 75, "degraded: node 1 has no room for more connections");
        assert!(http_get(http, "/livez").starts_with("HTTP/1.1 200"));
        assert!(http_get(http, "/metrics").contains("{problem=\"connection_limit\"} 1"));
        for path in ["/readyz", "/v1/connect"] {
            let response = http_get(http, path);
            assert!(response.starts_with("HTTP/1.1 503") && response.contains(CAUSE), "{response}");
        }
        assert_fails(cluster.run(["get", "a", "--timeout", "3s"]), 69, CAUSE);
        if !is_secured {
            let mut stream = TcpStream::connect(&redis).unwrap();
            stream.write_all(b"PING\r\n").unwrap();
            assert_eq!(io::read_to_string(stream).unwrap(), "-ERR max number of clients reached\r\n");
        }

        drop((leaked, silent));
        wait_for_health(&cluster, 0, "healthy");
        cluster.acquire("a");
    }
}

#[test]
fn node_without_descriptors_for_clients_commits_and_must_be_restarted_first() {
    let mut cluster = Cluster::start_three_nodes();
    let _leaked = leak_connections(&cluster, 3);
    wait_for_health(&cluster, 75, "node 3 has no room for more connections");
    assert_eq!(cluster.run(["cluster", "can-stop", "1"]).code, 75);
    eventually("node 3 can stop", || cluster.run(["cluster", "can-stop", "3"]).code == 0);
    cluster.stop_first_node();
    cluster.acquire("the quorum includes node 3");
}
