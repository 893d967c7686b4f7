//! Tests for invalid input to each subcommand. It must exit with 64, name the flag and the limit, print nothing to
//! stdout, and change nothing.

use serde_json::json;

use crate::support::{Cluster, run};

/// Asserts exit code 64, an empty stdout, and an error message that contains all of `fragments`.
fn assert_usage_error(cluster: &Cluster, arguments: &[&str], fragments: &[&str]) {
    let run = run(cluster.command([]).args(arguments));
    assert_eq!(run.code, 64, "{arguments:?}: {run:?}");
    assert!(run.stdout.is_empty(), "{arguments:?}: {run:?}");
    for word in fragments {
        assert!(run.stderr.contains(word), "{arguments:?} does not mention {word}: {run:?}");
    }
}

fn assert_no_locks_or_sessions(cluster: &Cluster) {
    assert_eq!(cluster.run(["ls", "-o", "json"]).json(), json!([]));
    assert_eq!(cluster.run(["session", "ls", "-o", "json"]).json(), json!([]));
}

#[test]
fn acquire_lock_and_elect_reject_invalid_input() {
    let cluster = Cluster::start();
    let (name, owner, actor) = ("x".repeat(513), "o".repeat(257), "a".repeat(129));
    let (metadata, value) = ("m".repeat(1_025), "v".repeat(4_097));
    let many: Vec<String> = (0..65).map(|number| number.to_string()).collect();
    let many: Vec<&str> = ["acquire"].into_iter().chain(many.iter().map(String::as_str)).collect();
    let session = "00000000000000010000000000000001";
    assert_usage_error(&cluster, &["acquire"], &["<NAME>"]);
    assert_usage_error(&cluster, &["acquire", ""], &["NAME", "empty"]);
    assert_usage_error(&cluster, &["acquire", &name], &["NAME", "513", "512"]);
    assert_usage_error(&cluster, &["acquire", "a\u{7}b"], &["NAME", "control"]);
    assert_usage_error(&cluster, &["acquire", "a", "b", "a"], &["NAME 3", "twice"]);
    assert_usage_error(&cluster, &many, &["NAME", "65", "64"]);
    assert_usage_error(&cluster, &["acquire", "a", "--try", "--wait", "1s"], &["--try", "--wait"]);
    assert_usage_error(&cluster, &["acquire", "a", "--wait", "5M"], &["--wait", "month", "2m"]);
    assert_usage_error(&cluster, &["acquire", "a", "--ttl", "soon"], &["--ttl", "soon", "30s"]);
    assert_usage_error(&cluster, &["acquire", "a", "--ttl", "0s"], &["--ttl", "100"]);
    assert_usage_error(&cluster, &["acquire", "a", "--ttl", "30days"], &["--ttl", "1day"]);
    assert_usage_error(&cluster, &["acquire", "a", "--owner", ""], &["--owner"]);
    assert_usage_error(&cluster, &["acquire", "a", "--owner", &owner], &["--owner", "257", "256"]);
    assert_usage_error(&cluster, &["acquire", "a", "--metadata", &metadata], &["--metadata", "1025", "1024"]);
    assert_usage_error(&cluster, &["acquire", "a", "--value", &value], &["--value", "4097", "4096"]);
    assert_usage_error(&cluster, &["acquire", "a", "--lock-delay", "61s"], &["--lock-delay", "1m 1s", "maximum of 1m"]);
    assert_usage_error(
        &cluster,
        &["acquire", "a", "--shared", "--permits", "1", "--limit", "2"],
        &["--shared", "--permits"],
    );
    assert_usage_error(&cluster, &["acquire", "a", "--permits", "1"], &["--limit"]);
    assert_usage_error(&cluster, &["acquire", "a", "--limit", "1"], &["--permits"]);
    assert_usage_error(&cluster, &["acquire", "a", "--permits", "0", "--limit", "1"], &["--permits", "0"]);
    assert_usage_error(&cluster, &["acquire", "a", "--permits", "4", "--limit", "3"], &["--permits", "4", "3"]);
    assert_usage_error(&cluster, &["acquire", "a", "--permits", "many", "--limit", "3"], &["--permits", "many"]);
    assert_usage_error(&cluster, &["acquire", "a", "--session", "12"], &["--session", "32"]);
    assert_usage_error(
        &cluster,
        &["acquire", "a", "--session", "0000000000000000ffffffffffffffff"],
        &["--session", "zero"],
    );
    assert_usage_error(&cluster, &["acquire", "a", "--session", session, "--ttl", "9s"], &["--session", "--ttl"]);
    assert_usage_error(&cluster, &["acquire", "a", "--actor", "me"], &["--session"]);
    assert_usage_error(
        &cluster,
        &["acquire", "a", "--session", session, "--actor", &actor],
        &["--actor", "129", "128"],
    );
    assert_usage_error(&cluster, &["acquire", "a", "-o", "xml"], &["--output", "xml"]);
    assert_usage_error(&cluster, &["acquire", "a", "--namespace", "n\u{7}"], &["--namespace", "control"]);
    assert_usage_error(&cluster, &["acquire", "a", "--endpoints", "nonsense"], &["endpoints", "nonsense"]);
    assert_usage_error(&cluster, &["acquire", "a", "--timeout", "0s"], &["timeout"]);
    assert_usage_error(&cluster, &["lock", "a"], &["CMD"]);
    assert_usage_error(&cluster, &["lock", "--", "true"], &["<NAME>"]);
    assert_usage_error(&cluster, &["lock", "", "--", "echo", "ran"], &["NAME", "empty"]);
    assert_usage_error(&cluster, &["lock", "a", "--ttl", "1ms", "--", "echo", "ran"], &["--ttl", "100"]);
    assert_usage_error(
        &cluster,
        &["lock", "a", "--permits", "4", "--limit", "3", "--", "echo", "ran"],
        &["--permits", "3"],
    );
    assert_usage_error(&cluster, &["elect", "a"], &["CMD"]);
    assert_usage_error(&cluster, &["elect", "a", "--value", &value, "--", "echo", "ran"], &["--value", "4096"]);
    assert_usage_error(&cluster, &["elect", "a", "b", "--", "echo", "ran"], &["'b'"]);
    assert_no_locks_or_sessions(&cluster);
}

#[test]
fn other_lock_commands_reject_invalid_input() {
    let cluster = Cluster::start();
    let (reason, value) = ("r".repeat(513), "v".repeat(4_097));
    assert_usage_error(&cluster, &["release", "a"], &["TOKEN"]);
    assert_usage_error(&cluster, &["release", "a", "not-a-token"], &["TOKEN", "not-a-token"]);
    assert_usage_error(&cluster, &["release", "a", "-1"], &["-1"]);
    assert_usage_error(&cluster, &["release", "a", "0"], &["TOKEN", "0"]);
    assert_usage_error(&cluster, &["release", "a", "1", "b"], &["TOKEN", "\"b\""]);
    assert_usage_error(&cluster, &["release", "", "1"], &["NAME", "empty"]);
    assert_usage_error(&cluster, &["renew", "zz"], &["LEASE", "16 or 32"]);
    assert_usage_error(&cluster, &["convert", "a", "1"], &["--to"]);
    assert_usage_error(
        &cluster,
        &["convert", "a", "1", "--to", "permits"],
        &["--to", "permits", "shared", "exclusive"],
    );
    assert_usage_error(&cluster, &["convert", "a", "0", "--to", "shared"], &["TOKEN"]);
    assert_usage_error(&cluster, &["convert", "a", "one", "--to", "shared"], &["<TOKEN>", "one"]);
    assert_usage_error(
        &cluster,
        &["convert", "a", "1", "--to", "shared", "--try", "--wait", "1s"],
        &["--try", "--wait"],
    );
    assert_usage_error(&cluster, &["force-release", "a", "1"], &["--reason"]);
    assert_usage_error(&cluster, &["force-release", "a", "1", "--reason", ""], &["--reason", "empty"]);
    assert_usage_error(&cluster, &["force-release", "a", "1", "--reason", &reason], &["--reason", "513", "512"]);
    assert_usage_error(&cluster, &["force-release", "a", "0", "--reason", "x"], &["TOKEN"]);
    assert_usage_error(&cluster, &["check", "a"], &["<TOKEN>"]);
    assert_usage_error(&cluster, &["check", "", "1"], &["NAME", "empty"]);
    assert_usage_error(&cluster, &["check", "a", "0"], &["TOKEN"]);
    assert_usage_error(&cluster, &["set-value", "a", "1", "v"], &["--version"]);
    assert_usage_error(&cluster, &["set-value", "a", "1", "v", "--version", "-1"], &["-1"]);
    assert_usage_error(&cluster, &["set-value", "a", "1", &value, "--version", "0"], &["VALUE", "4097", "4096"]);
    assert_usage_error(&cluster, &["get", ""], &["NAME", "empty"]);
    assert_usage_error(&cluster, &["ls", "a\u{7}"], &["PREFIX", "control"]);
    assert_usage_error(&cluster, &["watch", "a", "--name", "b"], &["PREFIX", "--name"]);
    assert_usage_error(
        &cluster,
        &["watch", "--name", "b", "--session", "00000000000000010000000000000001"],
        &["--name", "--session"],
    );
    assert_usage_error(&cluster, &["watch", "--session", "12"], &["--session", "32"]);
    assert_usage_error(&cluster, &["watch", "--after", "yesterday"], &["--after", "yesterday", "INDEX.ORDINAL"]);
    assert_usage_error(&cluster, &["watch", "--name", ""], &["NAME", "empty"]);
    assert_usage_error(&cluster, &["watch", "--events", "0"], &["--events", "0"]);
    assert_usage_error(&cluster, &["observe"], &["<NAME>"]);
    assert_usage_error(&cluster, &["observe", "", "--events", "1"], &["NAME", "empty"]);
    assert_no_locks_or_sessions(&cluster);
}

#[test]
fn session_and_cluster_commands_reject_invalid_input() {
    let cluster = Cluster::start();
    let (owner, metadata) = ("o".repeat(257), "m".repeat(1_025));
    assert_usage_error(&cluster, &["session"], &["Usage"]);
    assert_usage_error(&cluster, &["session", "open", "--ttl", "1ms"], &["--ttl", "100"]);
    assert_usage_error(&cluster, &["session", "open", "--owner", ""], &["--owner"]);
    assert_usage_error(&cluster, &["session", "open", "--owner", &owner], &["--owner", "257", "256"]);
    assert_usage_error(&cluster, &["session", "open", "--metadata", &metadata], &["--metadata", "1025", "1024"]);
    assert_usage_error(&cluster, &["session", "open", "--id", "nonsense"], &["--id", "32"]);
    assert_usage_error(&cluster, &["session", "keep-alive"], &["<ID>"]);
    assert_usage_error(&cluster, &["session", "keep-alive", "12"], &["<ID>", "32"]);
    assert_usage_error(&cluster, &["session", "close", "12"], &["<ID>", "32"]);
    assert_usage_error(&cluster, &["session", "get", "12"], &["<ID>", "32"]);
    assert_usage_error(&cluster, &["session", "ls", "all"], &["'all'"]);
    assert_usage_error(&cluster, &["cluster", "raise-level", "--level", "0"], &["--level", "0"]);
    assert_usage_error(&cluster, &["cluster", "raise-level", "--level", "high"], &["--level", "high"]);
    assert_usage_error(&cluster, &["completions"], &["<SHELL>"]);
    assert_no_locks_or_sessions(&cluster);
}

#[test]
fn renew_rejects_invalid_ttl() {
    let cluster = Cluster::start();
    let (token, lease) = cluster.acquire("a");
    assert_usage_error(&cluster, &["renew", &lease, "--ttl", "1ms"], &["--ttl", "1ms is not between 100ms"]);
    assert_usage_error(&cluster, &["renew", &lease, "--ttl", "soon"], &["--ttl", "soon"]);
    assert_eq!(cluster.run(["check", "a", &token]).code, 0, "the lease is unchanged");
}

/// A well-formed request that refers to a nonexistent session or grant is not a usage error.
#[test]
fn unknown_session_or_token_exits_65() {
    let cluster = Cluster::start();
    let session = "00000000000000010000000000000001";
    let cases: [&[&str]; 7] = [
        &["acquire", "a", "--session", session],
        &["lock", "a", "--session", session, "--", "echo", "ran"],
        &["session", "keep-alive", session],
        &["session", "get", session],
        &["convert", "a", "7", "--to", "shared"],
        &["renew", session],
        &["check", "a", "7"],
    ];
    for arguments in cases {
        let run = run(cluster.command([]).args(arguments));
        assert_eq!(run.code, 65, "{arguments:?}: {run:?}");
        assert!(!run.stderr.is_empty() && !run.stdout.contains("ran"), "{arguments:?}: {run:?}");
    }
}
