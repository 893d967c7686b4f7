//! What people do in their first hours, and in crontabs and unit files: each is told what happens, and what to type
//! next.

use std::net::TcpListener;
use std::process::Command;

use rustix::process::Signal;

use crate::support::{Going, Server, eventually, leasehold, run};

#[test]
fn a_service_under_a_lock_hears_that_it_is_to_reload() {
    let server = Server::start();
    let script = "trap 'echo one' USR1; trap 'echo two' USR2; trap 'echo wide' WINCH; trap 'exit 7' TERM; echo ready; \
                  while :; do sleep 0.02; done";
    let mut going = Going::start(&mut server.command(["lock", "a", "--", "sh", "-c", script]));
    assert_eq!(going.line(), "ready");
    for (signal, heard) in [(Signal::USR1, "one"), (Signal::USR2, "two"), (Signal::WINCH, "wide")] {
        going.signal(signal);
        assert_eq!(going.line(), heard);
    }
    going.signal(Signal::TERM);
    assert_eq!(going.end().code, 7);
    assert_eq!(server.holders("a"), 0);
}

#[test]
fn a_wait_says_for_whom_and_a_signal_for_others_does_not_end_it() {
    let server = Server::start();
    let (token, _) = server.acquire("a");
    let going = Going::start(&mut server.command(["lock", "a", "--", "echo", "ran"]));
    eventually("the wait", || server.waiters("a") == 1);
    going.signal(Signal::USR1);
    // Longer than it takes to say who is in the way.
    eventually("the words", || going.age() > std::time::Duration::from_secs(2));
    assert_eq!(server.run(["release", "a", &token]).code, 0);
    let run = going.end();
    assert_eq!((run.code, run.stdout.as_str()), (0, "ran\n"), "{run:?}");
    for word in ["waiting: a is held by", &token, "position 1 in the queue", "--try"] {
        assert!(run.stderr.contains(word), "{word}: {run:?}");
    }
}

#[test]
fn a_lock_within_itself_is_refused_at_once() {
    let server = Server::start();
    let within = |outer: &[&str], inner: &[&str]| {
        let mut command = server.command(["lock", "a"]);
        command.args(outer).arg("--").arg(env!("CARGO_BIN_EXE_leasehold")).args(["lock"]).args(inner);
        run(command.args(["--", "echo", "inside"]))
    };
    let refused = within(&[], &["a"]);
    assert_eq!(refused.code, 75, "{refused:?}");
    assert!(refused.stderr.contains("a is already held") && refused.stdout.is_empty(), "{refused:?}");
    assert_eq!(within(&[], &["b"]).stdout, "inside\n");
    assert_eq!(within(&["--shared"], &["a", "--shared"]).stdout, "inside\n");
}

#[test]
fn a_short_job_is_held_for_as_long_as_asked_and_idle_hosts_are_silent() {
    let server = Server::start();
    let job = ["lock", "job", "--at-least", "3s", "--try", "--quiet", "--", "echo", "ran"];
    let mut first = Going::start(&mut server.command(job));
    assert_eq!(first.line(), "ran");
    let second = server.run(job);
    assert_eq!((second.code, second.stdout.as_str(), second.stderr.as_str()), (75, "", ""), "{second:?}");
    let first = first.end();
    assert_eq!((first.code, first.stderr.as_str()), (0, ""), "{first:?}");
    assert_eq!(server.run(job).code, 0);

    let mut told = Going::start(&mut server.command(["lock", "job", "--at-least", "1h", "--", "echo", "ran"]));
    assert_eq!(told.line(), "ran");
    told.signal(Signal::TERM);
    // By the command, where that had not ended yet.
    assert!([0, 128 + 15].contains(&told.end().code));
    assert_eq!(server.holders("job"), 0, "a signal ends the rest of it");
}

#[test]
fn what_a_command_leaves_behind_is_named_when_it_is_ended() {
    let server = Server::start();
    let run = server.run(["lock", "a", "--", "sh", "-c", "setsid sleep 1000 >/dev/null 2>&1 & echo started"]);
    assert_eq!((run.code, run.stdout.as_str()), (0, "started\n"), "{run:?}");
    assert!(run.stderr.contains("left processes behind") && run.stderr.contains("sleep ("), "{run:?}");
    // The last of a pipe may finish what it was told.
    let run = server.run(["lock", "a", "--", "sh", "-c", "{ sleep 0.05; echo late; } & exit 0"]);
    assert_eq!((run.stdout.as_str(), run.stderr.as_str()), ("late\n", ""), "{run:?}");
}

#[test]
fn names_that_look_alike_are_told_apart() {
    let server = Server::start();
    for (name, shown) in [("job\u{200b}", "job\\u{200b}"), ("a\u{a0}job", "a\\u{a0}job"), ("job ", "job\\u{20}")] {
        let acquired = server.run(["acquire", name, "--try"]);
        assert_eq!(acquired.code, 0, "{acquired:?}");
        assert!(acquired.stderr.contains("lock name"), "{acquired:?}");
        let listed = server.run(["ls"]).stdout;
        assert!(listed.lines().any(|line| line.starts_with(&format!("{shown} "))), "{listed}");
    }
}

#[test]
fn a_lock_is_renewed_by_its_name_and_token() {
    let server = Server::start();
    let (token, lease) = server.acquire("a");
    let renewed = server.run(["renew", "a", &token, "--ttl", "90s", "-o", "json"]);
    assert_eq!((renewed.code, &renewed.json()["lease"]), (0, &lease.into()), "{renewed:?}");
    let stale = server.run(["renew", "a", "7"]);
    assert!(stale.code == 65 && stale.stderr.contains("not held with token 7"), "{stale:?}");
    let alone = server.run(["renew", &token]);
    assert!(alone.code == 65 && alone.stderr.contains("if this is a fencing token"), "{alone:?}");
}

#[test]
fn verbs_of_other_tools_are_understood() {
    let server = Server::start();
    let (token, _) = server.acquire("a");
    assert_eq!(server.run(["list", "-o", "json"]).json()[0]["name"], "a");
    assert_eq!(server.run(["status"]).code, 0);
    assert_eq!(server.run(["unlock", "a", &token]).code, 0);
}

#[test]
fn where_nobody_listens_it_says_so_at_once_and_what_to_do() {
    let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
    let by_flag = run(leasehold().args(["get", "a", "--endpoints", &free]));
    let by_variable = run(leasehold().args(["cluster", "status"]).env("LEASEHOLD_ENDPOINTS", &free));
    for (run, word) in [(by_flag, "--endpoints"), (by_variable, "from LEASEHOLD_ENDPOINTS")] {
        assert_eq!(run.code, 69, "{run:?}");
        assert!(run.stderr.contains(&format!("connection refused by {free}")) && run.stderr.contains(word), "{run:?}");
    }
}

#[test]
fn without_a_majority_the_silent_are_named() {
    let server = Server::start_some_of(1, 3, &[]);
    for verb in [&["cluster", "status"][..], &["acquire", "a", "--timeout", "300ms"]] {
        eventually("the node that is waited for", || {
            let run = run(server.command([]).args(verb));
            run.stderr.contains("cluster not formed yet: waiting for all peers") && run.stderr.contains("node 3 at")
        });
    }
}

#[test]
fn a_leader_that_is_told_to_stop_hands_over_first() {
    let server = Server::start_three();
    let leader = || server.run(["cluster", "status", "-o", "json"]).json()["leader"].as_u64();
    let first = leader().unwrap();
    server.signal_node(usize::try_from(first).unwrap(), Signal::TERM);
    let log = server.folder.path().join(format!("log-{first}"));
    eventually("the successor", || {
        std::fs::read_to_string(&log).unwrap().contains("another node is now the leader; this node can stop")
    });
    eventually("another leader", || leader().is_some_and(|leader| leader != first));
    assert_eq!(server.run(["acquire", "a", "--try"]).code, 0);
}

#[test]
fn a_node_that_keeps_its_data_takes_one_setting() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    let serve = |more: &[&str]| {
        let mut command = leasehold();
        command.args(["serve", "--data-dir"]).arg(&data).args([
            "--listen",
            "127.0.0.1:0",
            "--http-listen",
            "127.0.0.1:0",
        ]);
        command.args(more);
        command
    };
    let checked = run(serve(&["--check"]).arg("--redis-listen=127.0.0.1:0"));
    assert_eq!(checked.code, 0, "{checked:?}");
    assert!(checked.stdout.contains("configuration OK: node 1 of 1"), "{checked:?}");
    assert!(!data.exists(), "nothing was started");
    let lacking = run(leasehold().arg("serve"));
    assert!(
        lacking.code == 64 && lacking.stderr.contains("--data-dir DIR") && lacking.stderr.contains("leasehold dev"),
        "{lacking:?}"
    );
    let lacking = run(leasehold().args(["serve", "--node-id", "2"]));
    assert!(lacking.stderr.contains("data-dir: required for a cluster member (also missing: peers)"), "{lacking:?}");
}

#[test]
fn dev_takes_its_ports_and_the_policies_of_a_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("leasehold.toml");
    std::fs::write(&file, "node-id = 3\n[redis]\nset-without-ttl = 'allow'\n").unwrap();
    // Four in a row; another process may take one before the node does.
    let mut dev = (0..20).find_map(|_| {
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port().min(65_000);
        let mut command = leasehold();
        command.args(["dev", "--port", &port.to_string(), "--config"]).arg(&file);
        let mut going = Going::start(&mut command);
        let is_ready = !going.line().is_empty();
        is_ready.then_some((port, going))
    });
    let (port, going) = dev.as_mut().unwrap();
    let endpoint = format!("127.0.0.1:{port}");
    assert_eq!(run(leasehold().args(["acquire", "a", "--endpoints", &endpoint])).code, 0);
    let mut redis = Command::new("bash");
    redis.args([
        "-c",
        &format!("exec 3<>/dev/tcp/127.0.0.1/{}; printf 'SET b me NX\\r\\n' >&3; head -n 1 <&3", *port + 3),
    ]);
    assert_eq!(run(&mut redis).stdout.trim_end(), "+OK", "a lock without end, as the file allows");
    going.signal(Signal::HUP);
}
