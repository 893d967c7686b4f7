//! Tests for `leasehold limits`.

use serde_json::{Value, json};

use crate::support::{Cluster, RunOutput, leasehold, run, sorted_keys};

fn run_limits(cluster: &Cluster, arguments: &[&str]) -> RunOutput {
    run(cluster.command(["limits"]).args(arguments))
}

/// Finds a limit by name in the JSON output.
fn find_limit<'a>(response: &'a Value, name: &str) -> &'a Value {
    response["limits"].as_array().unwrap().iter().find(|limit| limit["limit"] == name).unwrap()
}

/// Returns the value of a limit as reported by one node.
fn limit_on_node(endpoint: &str, name: &str) -> Value {
    let output = run(leasehold().args(["limits", "get", "-o", "json", "--endpoints", endpoint]));
    assert_eq!(output.code, 0, "{output:?}");
    find_limit(&output.json(), name)["value"].clone()
}

#[test]
fn concurrent_limit_changes_on_different_nodes_survive_restart() {
    let cluster = Cluster::start_three_nodes();
    let endpoints: Vec<String> = cluster.endpoints.split(',').map(str::to_owned).collect();
    let set = |endpoint: &str, change: &str| {
        let mut command = leasehold();
        command.args(["limits", "set", change, "--endpoints", endpoint]);
        std::thread::spawn(move || run(&mut command))
    };
    // At least one of the two nodes is a follower.
    let handles = [set(&endpoints[0], "leases-max=100_000"), set(&endpoints[1], "ttl-max=1h")];
    for handle in handles {
        let done = handle.join().unwrap();
        assert_eq!(done.code, 0, "{done:?}");
    }
    let assert_all_nodes_agree = || {
        for endpoint in &endpoints {
            assert_eq!(limit_on_node(endpoint, "leases_max"), 100_000, "{endpoint}");
            assert_eq!(limit_on_node(endpoint, "ttl_ms_max"), 3_600_000, "{endpoint}");
        }
    };
    assert_all_nodes_agree();
    let cluster = cluster.restart(&[]);
    assert_all_nodes_agree();
    let too_long = cluster.run(["acquire", "a", "--ttl", "2h"]);
    assert_eq!(too_long.code, 64, "{too_long:?}");
    assert!(too_long.stderr.contains("1h"), "{too_long:?}");
}

#[test]
fn limit_below_current_usage_warns_and_keeps_existing_holders() {
    let cluster = Cluster::start();
    let (token, lease) = cluster.acquire("a");
    cluster.acquire("b");
    let lowered = run_limits(&cluster, &["set", "--namespace", "default", "leases-max=1", "-o", "json"]);
    assert_eq!(lowered.code, 0, "{lowered:?}");
    assert!(lowered.stderr.contains("default exceeds the new leases-max (usage 2, limit 1)"), "{lowered:?}");
    let response = lowered.json();
    let limit = find_limit(&response, "leases_max");
    assert_eq!((&limit["value"], &limit["value_before"], &limit["used"]), (&json!(1), &json!(4_000_000), &json!(2)));
    assert_eq!((&response["namespace"], &limit["own"]), (&json!("default"), &json!(true)));

    let rejected = cluster.run(["acquire", "c", "--try"]);
    assert!(rejected.code != 0 && rejected.stderr.contains("leases_max"), "{rejected:?}");
    assert_eq!(cluster.run(["renew", &lease]).code, 0);
    assert_eq!(cluster.run(["release", "a", &token]).code, 0);
    let reset = run_limits(&cluster, &["set", "--namespace", "default", "leases-max=default"]);
    assert!(reset.code == 0 && reset.stdout.contains("4,000,000"), "{reset:?}");
    cluster.acquire("c");

    let for_all = run(cluster.command(["limits", "set", "leases-max=9"]).env("LEASEHOLD_NAMESPACE", "billing"));
    assert!(for_all.code == 0 && for_all.stderr.contains("applies to all namespaces"), "{for_all:?}");
    assert_eq!(limit_on_node(&cluster.endpoints, "leases_max"), 9);
}

#[test]
fn limits_get_shows_usage_and_allowed_range() {
    let cluster = Cluster::start();
    cluster.acquire("a");
    let response = run_limits(&cluster, &["get", "-o", "json"]).json();
    assert_eq!(response["namespace"], Value::Null);
    let leases = find_limit(&response, "leases_max");
    let expected =
        ["default", "highest", "limit", "lowest", "own", "unit", "used", "used_by", "value"].map(str::to_owned);
    assert_eq!(sorted_keys(leases), expected);
    assert_eq!((&leases["used"], &leases["used_by"]), (&json!(1), &json!("default")));
    assert_eq!(find_limit(&response, "requests_max")["used"], 1, "a cluster-wide limit");
    let table = run_limits(&cluster, &["get"]).stdout;
    for line in ["leases-max", "ttl-max", "1 (0 %) in default", "30s to 30days", "fixed"] {
        assert!(table.contains(line), "{line} in {table}");
    }
    for arguments in [&["get", "default"][..], &["get", "--namespace", "default"]] {
        let table = run_limits(&cluster, arguments).stdout;
        assert!(table.contains("1 (0 %)") && !table.contains("instances-max"), "{arguments:?}: {table}");
    }
}

#[test]
fn invalid_limit_changes_exit_64_and_change_nothing() {
    let cluster = Cluster::start();
    let before = run_limits(&cluster, &["get", "-o", "json"]).json()["limits"].as_array().unwrap()[..14].to_vec();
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
        let rejected = run_limits(&cluster, arguments);
        assert!(rejected.code == 64 && rejected.stdout.is_empty(), "{arguments:?}: {rejected:?}");
        for word in words {
            assert!(rejected.stderr.contains(word), "{arguments:?} does not mention {word}: {rejected:?}");
        }
    }
    assert_eq!(run_limits(&cluster, &["get", "-o", "json"]).json()["limits"].as_array().unwrap()[..14], before);
}
