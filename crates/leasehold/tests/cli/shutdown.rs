//! Tests for the graceful shutdown of nodes.

use rustix::process::Signal;

use crate::support::Cluster;

/// An operator who searches the log for errors should find only real ones.
#[test]
fn graceful_shutdown_logs_no_errors() {
    for (start, signal) in [
        (Cluster::start as fn() -> Cluster, Signal::TERM),
        (Cluster::start, Signal::INT),
        (Cluster::start_three_nodes, Signal::TERM),
        (Cluster::start_three_nodes, Signal::INT),
    ] {
        let mut cluster = start();
        // Hold a lock, so that log time advances and entries are in flight.
        cluster.acquire("held");
        for log in cluster.stop_all_and_read_logs(signal) {
            assert!(log.contains("stopped") && !log.contains("ERROR"), "{signal:?}: {log}");
        }
    }
}
