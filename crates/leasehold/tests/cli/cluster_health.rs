//! `cluster health` and `cluster can-stop`.

use rustix::process::Signal;

use crate::support::{Going, Server, eventually, leasehold, run};

#[test]
fn exit_codes_follow_the_loss_of_nodes() {
    let mut server = Server::start_three();
    let healthy = server.run(["cluster", "health", "--wait", "30s", "-o", "json"]);
    assert_eq!((healthy.code, healthy.json()["health"].as_str()), (0, Some("healthy")), "{healthy:?}");
    eventually("node 2 can stop", || server.run(["cluster", "can-stop", "2"]).code == 0);
    assert_eq!(server.run(["cluster", "can-stop", "9"]).code, 65);
    assert_eq!(server.run(["cluster", "can-stop"]).code, 64, "several endpoints identify no node");

    server.stop();
    eventually("the cluster is degraded", || {
        let health = server.run(["cluster", "health"]);
        health.code == 75 && health.stdout.starts_with("degraded: node 1 is down")
    });
    let second = server.endpoint.split(',').nth(1).unwrap();
    eventually("node 2 is needed", || {
        let needed = server.run(["cluster", "can-stop", "--endpoints", second, "--wait", "1ms"]);
        needed.code == 75 && needed.stdout == "node 2 cannot stop without a loss of quorum: node 1 is down\n"
    });
    eventually("node 1 is not needed", || server.run(["cluster", "can-stop", "1"]).code == 0);

    server.signal_node(3, Signal::KILL);
    eventually("the cluster is unavailable", || server.run(["cluster", "health"]).code == 69);
    assert_eq!(server.run(["cluster", "can-stop", "2"]).code, 69);
    assert_eq!(server.run(["cluster", "status"]).code, 0);
}

#[test]
fn can_stop_waits_for_a_node_to_recover_and_admits_one_node_at_a_time() {
    let server = Server::start_three();
    assert_eq!(server.run(["cluster", "health", "--wait", "30s"]).code, 0);
    server.signal_node(3, Signal::STOP);
    let first = server.endpoint.split(',').next().unwrap();
    let waiting = Going::start(&mut server.command(["cluster", "can-stop", "--endpoints", first, "--wait", "60s"]));
    eventually("node 1 is queued", || {
        server.run(["get", "stopping", "--namespace", "leasehold"]).stdout.contains("node 1")
    });
    server.signal_node(3, Signal::CONT);
    let admitted = waiting.end();
    assert_eq!(admitted.code, 0, "{admitted:?}");
    eventually("node 2 waits for node 1", || {
        let second = server.run(["cluster", "can-stop", "2", "--wait", "1ms"]);
        second.code == 75 && second.stdout.contains("node 1 is about to stop")
    });
    let queue = server.run(["get", "stopping", "--namespace", "leasehold"]);
    assert!(!queue.stdout.contains("node 2"), "a command that times out leaves the queue: {queue:?}");
}

#[test]
fn single_node_is_healthy_but_cannot_stop_and_status_needs_the_required_token() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    std::fs::write(path("secret"), run(leasehold().arg("secret")).stdout).unwrap();
    let server = Server::start_secured(1, &path("secret"));
    std::fs::write(path("ca.pem"), server.run(["secret", "ca", &path("secret")]).stdout).unwrap();
    assert_eq!(server.run(["cluster", "health", "--wait", "30s"]).code, 0);
    assert_eq!(server.run(["access", "require", "on"]).code, 0);
    let needed = server.run(["cluster", "can-stop", "--wait", "1h"]);
    assert!(needed.code == 75 && needed.stdout.contains("fewer than three nodes"), "{needed:?}");
    for command in ["health", "can-stop"] {
        let mut anonymous = server.command(["cluster", command, "--wait", "1h", "--tls-ca", &path("ca.pem")]);
        let rejected = run(anonymous.env_remove("LEASEHOLD_SECRET_FILE"));
        assert!(rejected.code == 65 && rejected.stderr.contains("--token-file"), "{rejected:?}");
    }
}
