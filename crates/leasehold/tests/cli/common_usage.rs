//! Tests for common usage by new users, in crontabs and in unit files. Each message must explain what happened and what
//! to do next.

use std::net::TcpListener;
use std::process::Command;

use rustix::process::Signal;

use crate::support::{BackgroundProcess, Cluster, eventually, free_address, leasehold, run};

#[test]
fn lock_forwards_reload_signals_to_command() {
    let cluster = Cluster::start();
    let script = "trap 'echo one' USR1; trap 'echo two' USR2; trap 'echo wide' WINCH; trap 'exit 7' TERM; echo ready; \
                  while :; do sleep 0.02; done";
    let mut process = BackgroundProcess::start(&mut cluster.command(["lock", "a", "--", "sh", "-c", script]));
    assert_eq!(process.read_line(), "ready");
    for (signal, expected) in [(Signal::USR1, "one"), (Signal::USR2, "two"), (Signal::WINCH, "wide")] {
        process.signal(signal);
        assert_eq!(process.read_line(), expected);
    }
    process.signal(Signal::TERM);
    assert_eq!(process.wait().code, 7);
    assert_eq!(cluster.holder_count("a"), 0);
}

#[test]
fn waiting_lock_reports_holder_and_ignores_sigusr1() {
    let cluster = Cluster::start();
    let (token, _) = cluster.acquire("a");
    let process = BackgroundProcess::start(&mut cluster.command(["lock", "a", "--", "echo", "ran"]));
    eventually("the wait", || cluster.waiter_count("a") == 1);
    process.signal(Signal::USR1);
    // Wait until the message about the holder has been printed.
    eventually("the words", || process.elapsed() > std::time::Duration::from_secs(2));
    assert_eq!(cluster.run(["release", "a", &token]).code, 0);
    let run = process.wait();
    assert_eq!((run.code, run.stdout.as_str()), (0, "ran\n"), "{run:?}");
    for word in ["waiting: a is held by", &token, "position 1 in the queue", "--try"] {
        assert!(run.stderr.contains(word), "{word}: {run:?}");
    }
}

#[test]
fn nested_lock_on_same_name_fails_immediately() {
    let cluster = Cluster::start();
    let run_nested = |outer: &[&str], inner: &[&str]| {
        let mut command = cluster.command(["lock", "a"]);
        command.args(outer).arg("--").arg(env!("CARGO_BIN_EXE_leasehold")).args(["lock"]).args(inner);
        run(command.args(["--", "echo", "inside"]))
    };
    let rejected = run_nested(&[], &["a"]);
    assert_eq!(rejected.code, 75, "{rejected:?}");
    assert!(rejected.stderr.contains("a is already held") && rejected.stdout.is_empty(), "{rejected:?}");
    assert_eq!(run_nested(&[], &["b"]).stdout, "inside\n");
    assert_eq!(run_nested(&["--shared"], &["a", "--shared"]).stdout, "inside\n");
}

#[test]
fn at_least_holds_lock_after_command_exits_and_quiet_prints_nothing() {
    let cluster = Cluster::start();
    let job = ["lock", "job", "--at-least", "3s", "--try", "--quiet", "--", "echo", "ran"];
    let mut first = BackgroundProcess::start(&mut cluster.command(job));
    assert_eq!(first.read_line(), "ran");
    let second = cluster.run(job);
    assert_eq!((second.code, second.stdout.as_str(), second.stderr.as_str()), (75, "", ""), "{second:?}");
    let first = first.wait();
    assert_eq!((first.code, first.stderr.as_str()), (0, ""), "{first:?}");
    assert_eq!(cluster.run(job).code, 0);

    let mut signaled =
        BackgroundProcess::start(&mut cluster.command(["lock", "job", "--at-least", "1h", "--", "echo", "ran"]));
    assert_eq!(signaled.read_line(), "ran");
    signaled.signal(Signal::TERM);
    // The code is 128 + 15 if the signal arrived before the command had exited.
    assert!([0, 128 + 15].contains(&signaled.wait().code));
    assert_eq!(cluster.holder_count("job"), 0, "a signal ends --at-least early");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs setsid")]
fn leftover_processes_are_reported_when_terminated() {
    let cluster = Cluster::start();
    let run = cluster.run(["lock", "a", "--", "sh", "-c", "setsid sleep 1000 >/dev/null 2>&1 & echo started"]);
    assert_eq!((run.code, run.stdout.as_str()), (0, "started\n"), "{run:?}");
    assert!(run.stderr.contains("left processes behind") && run.stderr.contains("sleep ("), "{run:?}");
    assert!(!run.stderr.contains("lock"), "`chaos` prints the same notice, and holds no lock: {run:?}");
    // The last process of a pipeline has time to finish its output.
    let run = cluster.run(["lock", "a", "--", "sh", "-c", "{ sleep 0.05; echo late; } & exit 0"]);
    assert_eq!((run.stdout.as_str(), run.stderr.as_str()), ("late\n", ""), "{run:?}");
}

#[test]
fn ls_escapes_invisible_characters_in_lock_names() {
    let cluster = Cluster::start();
    for (name, shown) in [("job\u{200b}", "job\\u{200b}"), ("a\u{a0}job", "a\\u{a0}job"), ("job ", "job\\u{20}")] {
        let acquired = cluster.run(["acquire", name, "--try"]);
        assert_eq!(acquired.code, 0, "{acquired:?}");
        assert!(acquired.stderr.contains("lock name"), "{acquired:?}");
        let listed = cluster.run(["ls"]).stdout;
        assert!(listed.lines().any(|line| line.starts_with(&format!("{shown} "))), "{listed}");
    }
}

#[test]
fn renew_accepts_lock_name_and_token() {
    let cluster = Cluster::start();
    let (token, lease) = cluster.acquire("a");
    let renewed = cluster.run(["renew", "a", &token, "--ttl", "90s", "-o", "json"]);
    assert_eq!((renewed.code, &renewed.json()["lease"]), (0, &lease.into()), "{renewed:?}");
    let stale = cluster.run(["renew", "a", "7"]);
    assert!(stale.code == 65 && stale.stderr.contains("not held with token 7"), "{stale:?}");
    let token_only = cluster.run(["renew", &token]);
    assert!(token_only.code == 65 && token_only.stderr.contains("if this is a fencing token"), "{token_only:?}");
}

#[test]
fn list_status_and_unlock_aliases_work() {
    let cluster = Cluster::start();
    let (token, _) = cluster.acquire("a");
    assert_eq!(cluster.run(["list", "-o", "json"]).json()[0]["name"], "a");
    assert_eq!(cluster.run(["status"]).code, 0);
    assert_eq!(cluster.run(["unlock", "a", &token]).code, 0);
}

#[test]
fn connection_refused_error_names_endpoint_and_its_source() {
    let closed_address = free_address();
    let by_flag = run(leasehold().args(["get", "a", "--endpoints", &closed_address]));
    let by_variable = run(leasehold().args(["cluster", "status"]).env("LEASEHOLD_ENDPOINTS", &closed_address));
    for (run, word) in [(by_flag, "--endpoints"), (by_variable, "from LEASEHOLD_ENDPOINTS")] {
        assert_eq!(run.code, 69, "{run:?}");
        assert!(
            run.stderr.contains(&format!("connection refused by {closed_address}")) && run.stderr.contains(word),
            "{run:?}"
        );
    }
}

#[test]
fn unformed_cluster_error_names_unreachable_nodes() {
    let cluster = Cluster::start_subset(1, 3, &[]);
    for subcommand in [&["cluster", "status"][..], &["acquire", "a", "--timeout", "300ms"]] {
        eventually("the node that is waited for", || {
            let run = run(cluster.command([]).args(subcommand));
            run.stderr.contains("cluster not formed yet: waiting for all peers") && run.stderr.contains("node 3 at")
        });
    }
}

#[test]
fn leader_transfers_leadership_on_sigterm() {
    let cluster = Cluster::start_three_nodes();
    let leader = || cluster.run(["cluster", "status", "-o", "json"]).json()["leader"].as_u64();
    let first = leader().unwrap();
    cluster.signal_node(usize::try_from(first).unwrap(), Signal::TERM);
    let log = cluster.dir.path().join(format!("node-{first}.log"));
    eventually("the successor", || {
        std::fs::read_to_string(&log).unwrap().contains("another node is now the leader; this node can stop")
    });
    eventually("another leader", || leader().is_some_and(|leader| leader != first));
    assert_eq!(cluster.run(["acquire", "a", "--try"]).code, 0);
}

#[test]
fn standalone_node_requires_only_data_dir() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let serve = |extra_flags: &[&str]| {
        let mut command = leasehold();
        command.args(["serve", "--data-dir"]).arg(&data).args([
            "--listen",
            "127.0.0.1:0",
            "--http-listen",
            "127.0.0.1:0",
        ]);
        command.args(extra_flags);
        command
    };
    let checked = run(serve(&["--check"]).arg("--redis-listen=127.0.0.1:0"));
    assert_eq!(checked.code, 0, "{checked:?}");
    assert!(checked.stdout.contains("configuration OK: node 1 of 1"), "{checked:?}");
    assert!(!data.exists(), "nothing was started");
    let incomplete = run(leasehold().arg("serve"));
    assert!(
        incomplete.code == 64
            && incomplete.stderr.contains("--data-dir DIR")
            && incomplete.stderr.contains("leasehold dev"),
        "{incomplete:?}"
    );
    let incomplete = run(leasehold().args(["serve", "--node-id", "2"]));
    assert!(
        incomplete.stderr.contains("data-dir: required for a cluster member (also missing: peers)"),
        "{incomplete:?}"
    );
}

#[test]
fn dev_uses_port_flag_and_policies_from_config_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("leasehold.toml");
    std::fs::write(&file, "node-id = 3\n[redis]\nset-without-ttl = 'allow'\n").unwrap();
    // `dev` needs four consecutive ports. Retry if another process binds one of them first.
    let mut dev = (0..20).find_map(|_| {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().min(65_000);
        let mut command = leasehold();
        command.args(["dev", "--port", &port.to_string(), "--config"]).arg(&file);
        let mut process = BackgroundProcess::start(&mut command);
        let is_ready = !process.read_line().is_empty();
        is_ready.then_some((port, process))
    });
    let (port, process) = dev.as_mut().unwrap();
    let endpoint = format!("127.0.0.1:{port}");
    assert_eq!(run(leasehold().args(["acquire", "a", "--endpoints", &endpoint])).code, 0);
    let mut redis = Command::new("bash");
    redis.args([
        "-c",
        &format!("exec 3<>/dev/tcp/127.0.0.1/{}; printf 'SET b me NX\\r\\n' >&3; head -n 1 <&3", *port + 3),
    ]);
    assert_eq!(run(&mut redis).stdout.trim_end(), "+OK", "the config allows a lock without a TTL");
    process.signal(Signal::HUP);
}
