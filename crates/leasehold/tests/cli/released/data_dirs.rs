//! Starts this build on the data directories of a release, and takes them through an upgrade.

use leasehold_state_machine::{LEVEL_MAX, LEVEL_REPORTED_SUCCESS, LEVEL_SERVING_MIN, LEVEL_SETTINGS};
use serde_json::{Value, json};

use super::archive::{Archive, Nodes};
use super::recorded::{assert_matches, assert_same_sections, parse_backup};
use crate::support::{assert_fails, eventually_with_message, run, wait_until_ready};

/// Returns the command that printed a file, and the JSON pointer of the part to compare.
fn command_of(file: &str) -> (&'static [&'static str], &'static str) {
    match file {
        "three-ls.json" => (&["ls"], ""),
        "three-ls-team-b.json" => (&["ls", "--namespace", "team-b"], ""),
        "three-sessions.json" => (&["session", "ls"], ""),
        "three-bulk-5.json" => (&["get", "bulk-5"], ""),
        "three-reserved.json" => (&["get", "reserved"], ""),
        "three-limits-team-b.json" => (&["limits", "get", "team-b"], ""),
        "three-tracked.json" => (&["tracked"], ""),
        "three-history-churn.json" => (&["history", "churn", "--limit", "50"], "/entries"),
        "three-history-failing.json" => (&["history", "failing"], "/entries"),
        "three-status.json" => (&["cluster", "status"], "/cluster_id"),
        "secured-ls.json" => (&["ls", "--namespace", "billing-eu"], ""),
        "secured-access.json" => (&["access", "ls"], ""),
        "secured-tracked.json" => (&["tracked", "--namespace", "billing-eu"], ""),
        _ => panic!("no command is known for {file}"),
    }
}

fn assert_recorded_outputs(archive: &Archive, nodes: &Nodes, id: u64, cluster: &str) {
    // These are responses of the HTTP API. `ls` shows the same grants.
    let responses = ["three-hold.json", "three-mutex.json"];
    let is_output = |file: &String| file.ends_with(".json") && !responses.contains(&file.as_str());
    let files: Vec<String> = archive.names(&format!("{cluster}-")).into_iter().filter(is_output).collect();
    assert!(files.contains(&format!("{cluster}-ls.json")), "{files:?}");
    for file in files {
        let (arguments, part) = command_of(&file);
        let actual = nodes.run_at(id, &[arguments, &["-o", "json"]].concat()).expect_success().json();
        let mut recorded: Value = serde_json::from_str(&archive.read(&file)).unwrap();
        if let Some(Value::Array(history)) = recorded.get_mut("entries") {
            // A tracked lock stores its newest 50 grants. The release had the older ones only in memory.
            history.truncate(50);
        }
        for lock in recorded.get_mut("locks").and_then(Value::as_array_mut).into_iter().flatten() {
            // These releases stored no difference between a success and a release without a result. Its time is still
            // compared, as `last_released_unix_ms`.
            if archive.level < LEVEL_REPORTED_SUCCESS
                && let Some(last_success) = lock.get_mut("last_success_unix_ms")
            {
                *last_success = Value::Null;
            }
        }
        assert_matches(actual.pointer(part).unwrap(), recorded.pointer(part).unwrap(), &format!("node {id}: {file}"));
    }
}

/// Runs `check` on every node: at the lowest format level that serves, and again after `raise-level` and a crash of
/// all nodes.
fn check_through_upgrade(archive: &Archive, cluster: &str, check: impl Fn(&Nodes, u64)) -> Nodes {
    let check_all_nodes = |nodes: &Nodes, level: u32| {
        for id in 1..=3 {
            assert_recorded_outputs(archive, nodes, id, cluster);
            check(nodes, id);
            assert_eq!(nodes.run_at(id, &["cluster", "status", "-o", "json"]).json()["level"], level);
        }
    };
    let mut nodes = archive.prepare_cluster(cluster);
    nodes.start();
    check_all_nodes(&nodes, archive.level.max(LEVEL_SERVING_MIN));
    nodes.run_at(1, &["cluster", "raise-level"]).expect_success();
    nodes.local.kill_all();
    nodes.start();
    check_all_nodes(&nodes, LEVEL_MAX);
    nodes
}

pub(super) fn locks_and_limits_are_kept(archive: &Archive) {
    let nodes = check_through_upgrade(archive, "three", |nodes, id| {
        if archive.path("three.backup").exists() {
            let actual = parse_backup(&nodes.run_at(id, &["cluster", "backup"]).expect_success().stdout);
            let sections = ["cluster", "limits", "namespaces", "settings", "redis-moves"];
            assert_same_sections(&actual, &parse_backup(&archive.read("three.backup")), &sections);
        }
    });
    let locks: Vec<Value> = serde_json::from_str(&archive.read("three-ls.json")).unwrap();
    let token_of = |grant: &Value| grant["token"].as_str().unwrap().parse::<u64>().unwrap();
    let highest = locks.iter().flat_map(|lock| lock["holders"].as_array().unwrap()).map(token_of).max().unwrap();

    let held = locks.iter().find(|lock| lock["name"] == "bulk-10").unwrap();
    let try_lock = || nodes.run_at(1, &["acquire", "bulk-10", "--try", "-o", "json"]);
    assert_eq!(try_lock().code, 75, "the lock is still held");
    nodes.run_at(1, &["release", "bulk-10", &token_of(&held["holders"][0]).to_string()]).expect_success();
    assert!(token_of(&try_lock().expect_success().json()) > highest);
}

pub(super) fn majority_serves_without_the_third_node(archive: &Archive) {
    let mut nodes = archive.prepare_cluster("three");
    let http = |nodes: &Nodes, id| nodes.local.node(id).addresses.http.clone();
    let level = |nodes: &Nodes, id| nodes.run_at(id, &["cluster", "status", "-o", "json"]).json()["level"].clone();
    nodes.start_node(2);
    if archive.level < LEVEL_SERVING_MIN {
        let reason = format!("the cluster is at format level {}", archive.level);
        // A command would report the missing majority instead of the node's own response.
        let hold = json!({ "id": "9f8e7d6c5b4a39281706f5e4d3c2b1a7", "lock": "early" });
        let response = || nodes.post_at(2, "/v1/hold", &hold).unwrap_or_else(|error| error.to_string());
        eventually_with_message(response, || response().contains(&reason));
    }
    nodes.start_node(3);
    for id in [2, 3] {
        wait_until_ready(&http(&nodes, id));
        assert_eq!(level(&nodes, id), archive.level.max(LEVEL_SERVING_MIN));
        assert_recorded_outputs(archive, &nodes, id, "three");
    }
    assert_eq!(nodes.run_at(2, &["acquire", "bulk-10", "--try"]).code, 75, "the lock is still held");
    nodes.run_at(2, &["acquire", "early", "--try", "--ttl", "1h"]).expect_success();

    // The third node replays the raise.
    nodes.start_node(1);
    nodes.wait_until_ready();
    assert_eq!(nodes.run_at(1, &["acquire", "early", "--try"]).code, 75);
    assert_eq!(level(&nodes, 1), level(&nodes, 2));
}

pub(super) fn principals_are_kept(archive: &Archive) {
    let token_files = archive.names("secured-token-");
    assert_eq!(token_files.len(), 3);
    check_through_upgrade(archive, "secured", |nodes, id| {
        let list = || {
            let mut command = nodes.command_at(id, &["ls", "--namespace", "billing-eu"]);
            command.env("LEASEHOLD_TLS_CA", archive.path("secured-ca.pem"));
            command
        };
        assert_fails(run(&mut list()), 65, "requires a token");
        for file in &token_files {
            run(list().env("LEASEHOLD_TOKEN_FILE", archive.path(file))).expect_success();
        }
        if archive.level >= LEVEL_SETTINGS {
            let backup = parse_backup(&nodes.run_at(id, &["cluster", "backup"]).expect_success().stdout);
            let rate_limit = json!({ "kind": "rate-limit", "principal": "use-billing", "per_second": 100 });
            assert!(backup["settings"].as_array().unwrap().contains(&rate_limit), "{backup}");
        }
    });
}
