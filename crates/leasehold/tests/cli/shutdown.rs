//! How nodes end when they are told to.

use rustix::process::Signal;

use crate::support::Cluster;

/// Whoever reads the log for errors should find those that are some.
#[test]
fn graceful_shutdown_logs_no_errors() {
    for (start, signal) in [
        (Cluster::start as fn() -> Cluster, Signal::TERM),
        (Cluster::start, Signal::INT),
        (Cluster::start_three_nodes, Signal::TERM),
        (Cluster::start_three_nodes, Signal::INT),
    ] {
        let mut cluster = start();
        // So that log time goes on, and there are entries on their way.
        cluster.acquire("held");
        for log in cluster.stop_all_and_read_logs(signal) {
            assert!(log.contains("stopped") && !log.contains("ERROR"), "{signal:?}: {log}");
        }
    }
}
