//! Tests for `cluster health` and `cluster can-stop`.

use std::time::{Duration, SystemTime};

use rustix::process::Signal;

use crate::certificates::CertificateAuthority;
use crate::support::{BackgroundProcess, Cluster, assert_fails, eventually, free_address, leasehold, run};

#[test]
fn health_and_can_stop_exit_codes_reflect_node_failures() {
    let mut cluster = Cluster::start_three_nodes();
    let healthy = cluster.run(["cluster", "health", "--wait", "30s", "-o", "json"]);
    assert_eq!((healthy.code, healthy.json()["health"].as_str()), (0, Some("healthy")), "{healthy:?}");
    eventually("node 2 can stop", || cluster.run(["cluster", "can-stop", "2"]).code == 0);
    assert_eq!(cluster.run(["cluster", "can-stop", "9"]).code, 65);
    assert_eq!(cluster.run(["cluster", "can-stop"]).code, 64, "ambiguous with several endpoints");

    cluster.stop_first_node();
    eventually("the cluster is degraded", || {
        let health = cluster.run(["cluster", "health"]);
        health.code == 75
            && health.stdout.starts_with("degraded: node 1 is down")
            && health.stderr.contains("node 1 at 127.0.0.1:")
    });
    let second = cluster.endpoints.split(',').nth(1).unwrap();
    eventually("node 2 is needed", || {
        let needed = cluster.run(["cluster", "can-stop", "--endpoints", second, "--wait", "1ms"]);
        needed.code == 75
            && needed.stdout.starts_with("node 2 cannot stop without a loss of quorum: node 1 is down")
            && needed.stdout.contains("leasehold cluster remove 1")
    });
    eventually("node 1 is not needed", || cluster.run(["cluster", "can-stop", "1"]).code == 0);

    cluster.signal_node(3, Signal::KILL);
    eventually("the cluster is unavailable", || cluster.run(["cluster", "health"]).code == 69);
    assert_eq!(cluster.run(["cluster", "can-stop", "2"]).code, 69);
    assert_eq!(cluster.run(["cluster", "status"]).code, 0);
}

#[test]
fn can_stop_waits_for_recovery_and_admits_one_node_at_a_time() {
    let cluster = Cluster::start_three_nodes();
    assert_eq!(cluster.run(["cluster", "health", "--wait", "30s"]).code, 0);
    cluster.signal_node(3, Signal::STOP);
    let first = cluster.endpoints.split(',').next().unwrap();
    let waiting =
        BackgroundProcess::start(&mut cluster.command(["cluster", "can-stop", "--endpoints", first, "--wait", "60s"]));
    eventually("node 1 is queued", || {
        cluster.run(["get", "stopping", "--namespace", "leasehold"]).stdout.contains("node 1")
    });
    cluster.signal_node(3, Signal::CONT);
    let admitted = waiting.wait();
    assert_eq!(admitted.code, 0, "{admitted:?}");
    eventually("node 2 waits for node 1", || {
        let second = cluster.run(["cluster", "can-stop", "2", "--wait", "1ms"]);
        second.code == 75 && second.stdout.contains("node 1 is about to stop")
    });
    let queue = cluster.run(["get", "stopping", "--namespace", "leasehold"]);
    assert!(
        !queue.stdout.contains("node 2") && !queue.stdout.contains("node +2"),
        "a command that times out leaves the queue: {queue:?}"
    );
}

#[test]
fn approved_stop_counts_against_removal_and_against_node_that_falls_sick_later() {
    let cluster = Cluster::start_three_nodes();
    assert_eq!(cluster.run(["cluster", "health", "--wait", "30s"]).code, 0);
    // The entry that an approval leaves, with a TTL that outlasts the test.
    let claim = ["acquire", "stopping", "--namespace", "leasehold", "--shared", "--owner", "node +3", "--ttl", "1h"];
    cluster.run(claim).expect_success();

    cluster.signal_node(2, Signal::STOP);
    let first = cluster.endpoints.split(',').next().unwrap();
    for wait in ["0s", "1ms"] {
        eventually("node 2 waits for node 3", || {
            let second = cluster.run(["cluster", "can-stop", "2", "--endpoints", first, "--wait", wait]);
            assert_ne!(second.code, 0, "{second:?}");
            second.stdout.contains("node 2 is down") && second.stdout.contains("node 3 is about to stop")
        });
    }

    cluster.signal_node(2, Signal::CONT);
    assert_eq!(cluster.run(["cluster", "health", "--wait", "30s"]).code, 0);
    let rejected = cluster.run(["cluster", "remove", "2"]);
    assert!(rejected.code == 65 && rejected.stderr.contains("node 3 is about to stop"), "{rejected:?}");
    cluster.run(["cluster", "remove", "2", "--force"]).expect_success();
}

#[test]
fn single_node_is_healthy_but_cannot_stop_and_both_checks_need_token() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_str().unwrap().to_owned();
    std::fs::write(path("secret"), run(leasehold().arg("secret")).stdout).unwrap();
    let cluster = Cluster::start_secured(1, &path("secret"));
    std::fs::write(path("ca.pem"), cluster.run(["secret", "ca", &path("secret")]).stdout).unwrap();
    let health = cluster.run(["cluster", "health", "--wait", "30s"]);
    assert!(health.code == 0 && health.stdout.contains("a single node and no redundancy"), "{health:?}");
    assert_eq!(cluster.run(["access", "require", "on"]).code, 0);
    let needed = cluster.run(["cluster", "can-stop", "--wait", "1h"]);
    assert!(needed.code == 75 && needed.stdout.contains("fewer than three nodes"), "{needed:?}");
    for command in ["health", "can-stop"] {
        let mut anonymous = cluster.command(["cluster", command, "--wait", "1h", "--tls-ca", &path("ca.pem")]);
        let rejected = run(anonymous.env_remove("LEASEHOLD_SECRET_FILE"));
        assert!(rejected.code == 65 && rejected.stderr.contains("--token-file"), "{rejected:?}");
    }
}

#[test]
fn can_stop_approves_nothing_that_its_token_cannot_check_or_reserve() {
    let directory = tempfile::tempdir().unwrap();
    let write = |name: &str, text: String| {
        let path = directory.path().join(name);
        std::fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    };
    let secret = write("secret", run(leasehold().arg("secret")).stdout);
    let cluster = Cluster::start_secured(3, &secret);
    let ca = write("ca.pem", cluster.run(["secret", "ca", &secret]).stdout);
    assert_eq!(cluster.run(["cluster", "health", "--wait", "30s"]).code, 0);
    for (name, role, namespace, wait, code, text) in [
        (
            "team",
            "use",
            "billing",
            "0s",
            69,
            "team has no access to namespace leasehold, only to billing. Use a credential",
        ),
        ("reader", "read", "leasehold", "1ms", 69, "the stop could not be reserved"),
        ("monitor", "read", "leasehold", "0s", 0, "can stop"),
        ("operator", "use", "leasehold", "30s", 0, "can stop"),
    ] {
        let token =
            write(name, cluster.run(["access", "grant", name, "--role", role, "--namespace", namespace]).stdout);
        eventually(text, || {
            let mut command = cluster.command(["cluster", "can-stop", "2", "--wait", wait]);
            let checked =
                run(command.args(["--tls-ca", &ca, "--token-file", &token]).env_remove("LEASEHOLD_SECRET_FILE"));
            assert!(checked.code != 0 || code == 0, "{name}: {checked:?}");
            assert!(!checked.stdout.contains("--namespace"), "{name}: {checked:?}");
            checked.code == code && checked.stdout.contains(text)
        });
    }
}

#[test]
fn can_stop_needs_no_reservation_while_the_cluster_grants_no_locks() {
    let cluster = Cluster::start_empty(3, &[]);
    cluster.run(["cluster", "init", "--without-backup", "--grace-period", "1h"]).expect_success();
    eventually("node 2 can stop", || cluster.run(["cluster", "can-stop", "2"]).code == 0);
    cluster.run(["cluster", "can-stop", "2", "--wait", "1m"]).expect_success();
}

#[test]
fn grace_period_of_a_cluster_that_was_never_restored_is_not_reported_as_over() {
    let mut cluster = Cluster::start_with_flags(&[]);
    assert_fails(cluster.run(["cluster", "shorten-grace-period", "0s"]), 65, "was not restored");
    let log = cluster.stop_all_and_read_logs(Signal::TERM).remove(0);
    let mut audited = log.lines().filter(|line| line.contains("shorten_grace_period"));
    assert!(audited.any(|line| line.contains(r#""result":"no_effect""#)), "{log}");
}

#[test]
fn address_that_does_not_respond_is_named_if_its_node_is_up() {
    let mut cluster = Cluster::start_three_nodes();
    let first = cluster.endpoints.split(',').next().unwrap().to_owned();
    // Nothing listens there, as behind a firewall.
    let (blocked, unknown) = (free_address(), free_address());
    cluster.restart_node(2, &["--advertise", &blocked]);
    let check = |arguments: &[&str], second: &str| {
        run(cluster.command(["cluster"]).args(arguments).args(["--endpoints", &format!("{first},{second}")]))
    };
    let healthy = check(&["health", "--wait", "30s"], &unknown);
    assert!(healthy.code == 0 && healthy.stderr.contains(&unknown), "{healthy:?}");
    for address in [blocked.clone(), blocked.replace("127.0.0.1", "localhost")] {
        let problem = format!("node 2 is up, but does not respond at {address}");
        for arguments in [&["health"][..], &["can-stop", "1"]] {
            let rejected = check(arguments, &address);
            assert!(rejected.code == 75 && rejected.stdout.contains(&problem), "{rejected:?}");
        }
        eventually("node 3 can stop", || {
            let approved = check(&["can-stop", "3"], &address);
            approved.code == 0 && approved.stderr.contains(&problem)
        });
    }
}

#[test]
fn nodes_above_the_cluster_size_are_removed_once_they_stop() {
    let size = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&size, "3\r\n").unwrap();
    let cluster = Cluster::start_subset(3, 3, &["--cluster-size-file", size.path().to_str().unwrap()]);
    assert_eq!(cluster.run(["cluster", "health", "--wait", "30s"]).code, 0);
    cluster.run(["cluster", "transfer-leader", "2"]).expect_success();
    let (token, _) = cluster.acquire("kept");
    // As in a scale-down to one pod: one of the others stops, and the hook of the last keeps it running.
    cluster.signal_node(3, Signal::KILL);
    let endpoints: Vec<_> = cluster.endpoints.split(',').collect();
    let mut hook = cluster.command(["cluster", "can-stop", "--endpoints", endpoints[1], "--wait", "1h"]);
    let _hook = BackgroundProcess::start(&mut hook);
    std::fs::write(&size, "1").unwrap();
    eventually("only node 1 is left", || {
        let status = cluster.run(["cluster", "status", "--endpoints", endpoints[0], "-o", "json"]);
        status.code == 0 && status.json()["nodes"].as_array().unwrap().len() == 1
    });
    cluster.run(["check", "kept", &token, "--endpoints", endpoints[0]]).expect_success();
}

#[test]
fn health_and_log_warn_of_certificate_that_expires_within_a_week() {
    let ca = CertificateAuthority::new();
    let flags = |name, days: u64| {
        #[expect(clippy::disallowed_methods, reason = "certificates expire in real time")]
        let end = SystemTime::now() + Duration::from_secs(days * 86_400 + 43_200);
        let flags = ca.issue(name, |params| params.not_after = end.into());
        [&flags[..], &["--plaintext=allow".to_owned(), "--bootstrap-require-tokens=false".to_owned()]].concat()
    };
    let [valid, expiring] = [flags("valid", 7), flags("expiring", 6)];
    let mut cluster = Cluster::start_subset(3, 3, &valid.iter().map(String::as_str).collect::<Vec<_>>());
    let first = cluster.endpoints.split(',').next().unwrap().to_owned();
    let health =
        |cluster: &Cluster| cluster.run(["cluster", "health", "--wait", "30s", "--endpoints", &first]).expect_success();
    assert!(!health(&cluster).stderr.contains("certificate"));
    cluster.restart_node(2, &expiring.iter().map(String::as_str).collect::<Vec<_>>());
    let (warned, warning) = (health(&cluster), "the certificate of node 2, or a CA in its chain, expires in 6 days");
    assert!(warned.stdout.starts_with("healthy") && warned.stderr.contains(warning), "{warned:?}");
    eventually("the JSON, which the console also reads, has the warning", || {
        let status = cluster.run(["cluster", "status", "-o", "json"]).json();
        status["advice"].as_str().is_some_and(|advice| advice.contains(warning))
    });
    let logs = cluster.stop_all_and_read_logs(Signal::TERM);
    assert!(logs[1].contains(warning) && !logs[0].contains("expires in"), "{logs:?}");
}
