//! Tests for the `cluster` subcommands, completions and man pages.

use serde_json::json;

use crate::support::{Cluster, eventually, http_get, leasehold, run, sorted_keys};

#[test]
fn cluster_status_lists_leader_and_nodes() {
    let cluster = Cluster::start();
    let status = cluster.run(["cluster", "status", "-o", "json"]).json();
    for key in ["leader", "nodes", "term", "level", "cluster_id", "version"] {
        assert!(sorted_keys(&status).contains(&key), "{key} in {status}");
    }
    let node = &status["nodes"][0];
    for key in ["address", "applied", "id", "role", "up", "level_max", "agreed_at", "differs_at", "version"] {
        assert!(sorted_keys(node).contains(&key), "{key} in {node}");
    }
    assert_eq!((&status["leader"], &node["id"], &node["role"]), (&json!(1), &json!(1), &json!("leader")));
    assert_eq!((&node["address"], &node["up"]), (&json!(cluster.endpoints), &json!(true)));
    let peers = cluster.listen_addresses()[1];
    assert_eq!(node["peer_address"], peers);
    let table = cluster.run(["cluster", "status"]).stdout;
    assert!(table.contains("leader") && table.contains(peers), "{table}");
}

/// A fence that has seen a token of `leasehold chaos` must accept the cluster that ran before it again.
#[test]
fn running_cluster_overtakes_the_tokens_of_a_younger_one() {
    let next_token = |cluster: &Cluster| {
        let (token, _) = cluster.acquire("a");
        cluster.run(["release", "a", &token]).expect_success();
        token.parse::<u64>().unwrap()
    };
    let running = Cluster::start();
    next_token(&running);
    let highest = next_token(&Cluster::start());
    eventually("the running cluster grants a higher token", || next_token(&running) > highest);
}

#[test]
fn transfer_leader_moves_leadership_to_requested_node() {
    let cluster = Cluster::start_three_nodes();
    let transfer = |to: Option<u64>| {
        let to = to.map(|node| node.to_string());
        run(cluster.command(["cluster", "transfer-leader", "-o", "json"]).args(to))
    };
    let leader = || cluster.run(["cluster", "status", "-o", "json"]).json()["leader"].as_u64();
    let first = leader().unwrap();
    let next = first % 3 + 1;
    let moved = transfer(Some(next));
    assert_eq!((moved.code, &moved.json()["leader"]), (0, &json!(next)), "{moved:?}");
    eventually("all know it", || leader() == Some(next));
    let again = transfer(Some(next));
    assert_eq!((again.code, again.json()), (0, json!({ "leader": next, "leader_before": next })));
    assert!(again.stderr.contains("is already the leader"), "{again:?}");
    let best = transfer(None);
    assert_eq!((best.code, &best.json()["leader_before"]), (0, &json!(next)), "{best:?}");
    assert_ne!(best.json()["leader"], next);
    let unknown = transfer(Some(9));
    assert_eq!(unknown.code, 65, "{unknown:?}");
    assert!(unknown.stderr.contains("has no node 9; its members are node 1, node 2, node 3"), "{unknown:?}");

    let single_node = Cluster::start();
    let failed = single_node.run(["cluster", "transfer-leader"]);
    assert_eq!(failed.code, 65, "{failed:?}");
    assert!(failed.stderr.contains("no other node"), "{failed:?}");
}

#[test]
fn raise_level_rejects_level_that_members_do_not_support() {
    let cluster = Cluster::start();
    let level = cluster.run(["cluster", "status", "-o", "json"]).json()["level"].as_u64().unwrap();
    let raised = cluster.run(["cluster", "raise-level", "-o", "json"]);
    assert_eq!((raised.code, raised.json()), (0, json!({ "level": level, "level_before": level })), "nothing to do");
    let above = (level + 1).to_string();
    let rejected = cluster.run(["cluster", "raise-level", "--level", &above]);
    assert_eq!(rejected.code, 65, "{rejected:?}");
    assert!(rejected.stderr.contains("not supported by node 1"), "{rejected:?}");
}

#[test]
fn status_and_raise_level_report_next_upgrade_step() {
    let mut cluster = Cluster::start_subset(3, 3, &["--level-max", "8"]);
    let wait_until_healthy =
        |cluster: &Cluster| assert_eq!(cluster.run(["cluster", "health", "--wait", "30s"]).code, 0);
    wait_until_healthy(&cluster);
    assert!(!cluster.run(["cluster", "status"]).stderr.contains("raise-level"));
    for id in [1, 2] {
        cluster.restart_node(id, &[]);
        wait_until_healthy(&cluster);
    }
    for command in ["status", "raise-level"] {
        let blocked = cluster.run(["cluster", command]);
        assert!(blocked.code == 0 && blocked.stderr.contains("by node 3 (up to level 8): upgrade"), "{blocked:?}");
    }
    cluster.restart_node(3, &[]);
    wait_until_healthy(&cluster);
    let status = cluster.run(["cluster", "status"]);
    assert!(status.stderr.contains("run `leasehold cluster raise-level` to finish"), "{status:?}");
    let metrics = http_get(cluster.listen_addresses()[2], "/metrics");
    let level_max = format!("\nleasehold_format_level_supported {}\n", leasehold_state_machine::LEVEL_MAX);
    assert!(metrics.contains("\nleasehold_format_level 8\n") && metrics.contains(&level_max), "{metrics}");
    let raised = cluster.run(["cluster", "raise-level"]);
    assert_eq!((raised.code, raised.stderr.as_str()), (0, ""));
}

#[test]
fn cluster_info_metric_distinguishes_an_empty_cluster_from_a_restored_one() {
    let assert_info = |cluster: &Cluster, is_restored: bool| {
        cluster.run(["cluster", "health", "--wait", "30s"]).expect_success();
        let id = &cluster.run(["cluster", "status", "-o", "json"]).json()["cluster_id"];
        let expected = format!("\nleasehold_cluster_info{{cluster_id={id},restored=\"{is_restored}\"}} 1\n");
        let metrics = http_get(cluster.listen_addresses()[2], "/metrics");
        assert!(metrics.contains(&expected), "no {expected} in {metrics}");
    };
    let mut original = Cluster::start();
    assert_info(&original, false);
    let backup = original.dir.path().join("backup").to_str().unwrap().to_owned();
    original.run(["cluster", "backup", "--file", &backup]).expect_success();
    original.stop_first_node();
    assert_info(&Cluster::restore(&backup, &[]), true);
}

#[test]
fn status_metrics_and_version_page_report_build_id() {
    let cluster = Cluster::start();
    let node = &cluster.run(["cluster", "status", "-o", "json"]).json()["nodes"][0];
    let (version, build) = (env!("CARGO_PKG_VERSION"), env!("SOURCE_HASH"));
    assert_eq!((&node["version"], &node["build"]), (&json!(version), &json!(build)));
    assert!(cluster.run(["cluster", "status"]).stdout.contains(&format!("{version}+{build}")));
    let commit = env!("SOURCE_COMMIT");
    assert_eq!(
        run(leasehold().arg("--version")).stdout.trim(),
        format!("leasehold {version} (commit {commit}, build {build})")
    );
    assert!(
        http_get(cluster.listen_addresses()[2], "/metrics")
            .contains(&format!(r#"commit="{commit}",build="{build}"}} 1"#))
    );
    assert!(http_get(cluster.listen_addresses()[2], "/version").contains(&format!(r#""build":"{build}""#)));
}

#[test]
fn completions_include_public_commands_only() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let script = run(leasehold().args(["completions", shell]));
        assert_eq!(script.code, 0, "{script:?}");
        for word in ["force-release", "lock-delay", "keep-alive", "raise-level"] {
            assert!(script.stdout.contains(word), "{shell}: {word}");
        }
        assert!(!script.stdout.contains("reaper"), "{shell}: hidden commands are omitted");
    }
    let unknown = run(leasehold().args(["completions", "ksh"]));
    assert_eq!(unknown.code, 64, "{unknown:?}");
    // Check that the script is valid bash syntax.
    let script = run(leasehold().args(["completions", "bash"])).stdout;
    let checked = std::process::Command::new("bash").args(["-n", "-c", &script]).output();
    if let Ok(checked) = checked {
        assert!(checked.status.success(), "{checked:?}");
    }
}

#[test]
fn man_generates_page_per_public_command() {
    let temp_dir = tempfile::tempdir().unwrap();
    let dir = temp_dir.path().join("man1");
    let written = run(leasehold().arg("man").arg("--dir").arg(&dir));
    assert_eq!((written.code, written.stdout.as_str()), (0, ""), "{written:?}");
    for page in ["leasehold", "leasehold-lock", "leasehold-force-release", "leasehold-session-keep-alive"] {
        let text = std::fs::read_to_string(dir.join(format!("{page}.1"))).unwrap();
        assert!(text.contains(".TH") && text.contains(".SH NAME"), "{page}");
    }
    assert!(!dir.join("leasehold-reaper.1").exists());
    let all = run(leasehold().arg("man"));
    let pages = std::fs::read_dir(&dir).unwrap().count();
    assert_eq!(all.stdout.matches(".TH").count(), pages, "stdout has all pages");
    let failed = run(leasehold().args(["man", "--dir", "/proc/nowhere"]));
    assert_eq!(failed.code, 64, "{failed:?}");
    assert!(failed.stderr.contains("--dir"), "{failed:?}");
}
