//! People who look at limits and change them.

use serde_json::{Value, json};

use crate::support::{Run, Server, keys, leasehold, run};

fn limits(server: &Server, arguments: &[&str]) -> Run {
    run(server.command(["limits"]).args(arguments))
}

/// One limit of an answer with `-o json`.
fn one<'a>(answer: &'a Value, name: &str) -> &'a Value {
    answer["limits"].as_array().unwrap().iter().find(|limit| limit["limit"] == name).unwrap()
}

/// The value that one node tells.
fn value_at(endpoint: &str, name: &str) -> Value {
    let told = run(leasehold().args(["limits", "get", "-o", "json", "--endpoints", endpoint]));
    assert_eq!(told.code, 0, "{told:?}");
    one(&told.json(), name)["value"].clone()
}

#[test]
fn two_people_change_limits_through_different_nodes_and_a_restart_keeps_both() {
    let server = Server::start_three();
    let endpoints: Vec<String> = server.endpoint.split(',').map(str::to_owned).collect();
    let set = |endpoint: &str, change: &str| {
        let mut command = leasehold();
        command.args(["limits", "set", change, "--endpoints", endpoint]);
        std::thread::spawn(move || run(&mut command))
    };
    // One of them is a follower at least.
    let people = [set(&endpoints[0], "leases-max=100_000"), set(&endpoints[1], "ttl-max=1h")];
    for person in people {
        let done = person.join().unwrap();
        assert_eq!(done.code, 0, "{done:?}");
    }
    let all_agree = || {
        for endpoint in &endpoints {
            assert_eq!(value_at(endpoint, "leases_max"), 100_000, "{endpoint}");
            assert_eq!(value_at(endpoint, "ttl_ms_max"), 3_600_000, "{endpoint}");
        }
    };
    all_agree();
    let server = server.restart(&[]);
    all_agree();
    let too_long = server.run(["acquire", "a", "--ttl", "2h"]);
    assert_eq!(too_long.code, 64, "{too_long:?}");
    assert!(too_long.stderr.contains("1h"), "{too_long:?}");
}

#[test]
fn a_limit_below_what_is_in_use_harms_no_holder_and_says_so() {
    let server = Server::start();
    let (token, lease) = server.acquire("a");
    server.acquire("b");
    let lowered = limits(&server, &["set", "--namespace", "default", "leases-max=1", "-o", "json"]);
    assert_eq!(lowered.code, 0, "{lowered:?}");
    assert!(lowered.stderr.contains("default exceeds the new leases-max (usage 2, limit 1)"), "{lowered:?}");
    let answer = lowered.json();
    let limit = one(&answer, "leases_max");
    assert_eq!((&limit["value"], &limit["value_before"], &limit["used"]), (&json!(1), &json!(4_000_000), &json!(2)));
    assert_eq!((&answer["namespace"], &limit["own"]), (&json!("default"), &json!(true)));

    let refused = server.run(["acquire", "c", "--try"]);
    assert!(refused.code != 0 && refused.stderr.contains("leases_max"), "{refused:?}");
    assert_eq!(server.run(["renew", &lease]).code, 0);
    assert_eq!(server.run(["release", "a", &token]).code, 0);
    let back = limits(&server, &["set", "--namespace", "default", "leases-max=default"]);
    assert!(back.code == 0 && back.stdout.contains("4,000,000"), "{back:?}");
    server.acquire("c");

    let for_all = run(server.command(["limits", "set", "leases-max=9"]).env("LEASEHOLD_NAMESPACE", "billing"));
    assert!(for_all.code == 0 && for_all.stderr.contains("applies to all namespaces"), "{for_all:?}");
    assert_eq!(value_at(&server.endpoint, "leases_max"), 9);
}

/// A cluster that was founded by an older build, with a lock in it.
#[test]
fn limits_can_be_changed_once_the_level_is_raised() {
    let old = Server::start_with(&["--level-max", "2"]);
    let (token, _) = old.acquire("a");
    let refused = limits(&old, &["set", "leases-max=5"]);
    assert_eq!(refused.code, 65, "{refused:?}");
    assert!(refused.stderr.contains("run `leasehold cluster raise-level`"), "{refused:?}");
    assert_eq!(value_at(&old.endpoint, "leases_max"), 4_000_000, "they can be seen at every level");

    let server = old.restart(&[]);
    assert_eq!(limits(&server, &["set", "leases-max=5"]).code, 65, "an upgrade alone does not raise it");
    assert_eq!(server.run(["cluster", "raise-level"]).code, 0);
    let done = limits(&server, &["set", "leases-max=5"]);
    assert_eq!(done.code, 0, "{done:?}");
    assert_eq!(value_at(&server.endpoint, "leases_max"), 5);
    assert_eq!(server.run(["check", "a", &token]).code, 0);
    let server = server.restart(&[]);
    assert_eq!(value_at(&server.endpoint, "leases_max"), 5);
    assert_eq!(server.run(["check", "a", &token]).code, 0);
}

#[test]
fn limits_show_their_use_and_what_they_can_be() {
    let server = Server::start();
    server.acquire("a");
    let answer = limits(&server, &["get", "-o", "json"]).json();
    assert_eq!(answer["namespace"], Value::Null);
    let leases = one(&answer, "leases_max");
    let expected =
        ["default", "highest", "limit", "lowest", "own", "unit", "used", "used_by", "value"].map(str::to_owned);
    assert_eq!(keys(leases), expected);
    assert_eq!((&leases["used"], &leases["used_by"]), (&json!(1), &json!("default")));
    assert_eq!(one(&answer, "requests_max")["used"], 1, "what the whole cluster shares");
    let table = limits(&server, &["get"]).stdout;
    for line in ["leases-max", "ttl-max", "1 (0 %) in default", "30s to 30days", "fixed"] {
        assert!(table.contains(line), "{line} in {table}");
    }
    for arguments in [&["get", "default"][..], &["get", "--namespace", "default"]] {
        let table = limits(&server, arguments).stdout;
        assert!(table.contains("1 (0 %)") && !table.contains("instances-max"), "{arguments:?}: {table}");
    }
}

#[test]
fn slips_are_refused_with_exit_code_64_and_change_nothing() {
    let server = Server::start();
    let before = limits(&server, &["get", "-o", "json"]).json()["limits"].as_array().unwrap()[..14].to_vec();
    for (arguments, words) in [
        (&["set"][..], &["LIMIT=VALUE"][..]),
        (&["set", "leases-max"], &["LIMIT=VALUE, such as leases-max=100000"]),
        (&["set", "lease-max=5"], &["did you mean leases-max?"]),
        (&["set", "ttl-max=2h", "leases-max=0"], &["leases-max: 0", "minimum of 1", "no lock could be acquired"]),
        (&["set", "ttl-max=5s"], &["ttl-max: 5s", "minimum of 30s", "this TTL by default"]),
        (&["set", "value-max=1MiB"], &["value-max: 1024KiB", "maximum of 4KiB"]),
        (&["set", "instances-max=5"], &["instances-max", "fixed at 1,000,000", "cannot be changed"]),
        (&["set", "leases-max=5", "leases_max=6"], &["leases-max", "twice"]),
        (&["set", "--namespace", "", "leases-max=5"], &["--namespace", "omit it to select all"]),
        (&["set", "--namespace=", "leases-max=5"], &["--namespace"]),
        (&["set", "--namespace", "a\u{7}", "leases-max=5"], &["--namespace", "control"]),
    ] {
        let refused = limits(&server, arguments);
        assert!(refused.code == 64 && refused.stdout.is_empty(), "{arguments:?}: {refused:?}");
        for word in words {
            assert!(refused.stderr.contains(word), "{arguments:?} says nothing of {word}: {refused:?}");
        }
    }
    assert_eq!(limits(&server, &["get", "-o", "json"]).json()["limits"].as_array().unwrap()[..14], before);
}
