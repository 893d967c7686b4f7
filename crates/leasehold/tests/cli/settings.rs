//! Tests that an environment file has the same meaning whether it is read by a shell or by `docker run --env-file`,
//! which keeps quotes and whitespace.

use std::net::TcpListener;

use crate::support::{Cluster, RunOutput, leasehold, run};

#[test]
fn quoted_and_unquoted_namespace_variables_refer_to_same_lock() {
    let cluster = Cluster::start();
    let host = |subcommand: &[&str], namespace: &str| {
        run(cluster.command([]).args(subcommand).env("LEASEHOLD_NAMESPACE", namespace))
    };
    assert_eq!(host(&["acquire", "nightly", "--try"], "prod").code, 0);
    for raw in ["\"prod\"", "'prod'", "prod ", "prod\r"] {
        let second = host(&["acquire", "nightly", "--try"], raw);
        assert_eq!(second.code, 75, "{raw:?}: {second:?}");
        assert!(second.stderr.contains("LEASEHOLD_NAMESPACE"), "should warn about trimming: {second:?}");
    }
    let unbalanced = host(&["acquire", "nightly", "--try"], "\"prod");
    assert_eq!(unbalanced.code, 64, "{unbalanced:?}");
    assert!(
        unbalanced.stderr.contains("LEASEHOLD_NAMESPACE") && unbalanced.stderr.contains("write prod"),
        "{unbalanced:?}"
    );
    let comment = host(&["acquire", "nightly", "--try"], "prod # of the shop");
    assert!(comment.code == 64 && comment.stderr.contains("write prod"), "a comment is rejected: {comment:?}");
    assert_eq!(host(&["acquire", "nightly", "--try"], "").code, 0, "empty means the \"default\" namespace");
    assert_eq!(host(&["get", "nightly", "--namespace", "default"], "prod").code, 0);
}

#[test]
fn quoted_namespace_flag_is_inherited_verbatim_by_command() {
    let cluster = Cluster::start();
    let name = "'prod'";
    let inner = "\"$0\" get outer -o json";
    let program = env!("CARGO_BIN_EXE_leasehold");
    let output = cluster.run(["lock", "outer", "--namespace", name, "--", "sh", "-c", inner, program]);
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(output.json()["namespace"], name, "a nested client uses the lock's namespace");
}

/// Runs `serve` in `working_dir` with an occupied port, so that it exits right after creating its data directory.
fn serve_until_bind_fails(working_dir: &std::path::Path, data_dir: &str) -> RunOutput {
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = occupied.local_addr().unwrap().to_string();
    let mut command = leasehold();
    command.args(["serve", "--node-id", "1", "--peers", "1=127.0.0.1:1", "--listen", &address]);
    run(command.env("LEASEHOLD_DATA_DIR", data_dir).current_dir(working_dir))
}

fn list_dir(working_dir: &std::path::Path) -> Vec<String> {
    std::fs::read_dir(working_dir).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[test]
fn data_dir_variable_is_cleaned_or_rejected() {
    for raw in ["\"data\"", "'data'", "data ", "data\n"] {
        let working_dir = tempfile::tempdir().unwrap();
        let ended = serve_until_bind_fails(working_dir.path(), raw);
        assert!(ended.code == 64 && ended.stderr.contains("listen: "), "{raw:?}: {ended:?}");
        assert_eq!(list_dir(working_dir.path()), ["data"], "{raw:?}");
    }
    for (invalid, advice) in [
        ("~/data", "use the full path"),
        ("\"$HOME/data\"", "use the full path"),
        ("data\"", "write data"),
        ("data # here", "write data"),
    ] {
        let working_dir = tempfile::tempdir().unwrap();
        let ended = serve_until_bind_fails(working_dir.path(), invalid);
        assert_eq!(ended.code, 64, "{ended:?}");
        for expected in ["data-dir: ", advice, "LEASEHOLD_DATA_DIR"] {
            assert!(ended.stderr.contains(expected), "{expected}: {ended:?}");
        }
        assert!(list_dir(working_dir.path()).is_empty(), "{invalid}");
    }
}

/// Earlier versions created a directory with literal quotes in its name. The node must not abandon it for an empty one.
#[test]
fn existing_data_dir_with_quotes_in_name_stays_in_use() {
    let working_dir = tempfile::tempdir().unwrap();
    let data_dir = working_dir.path().join("\"data\"");
    std::fs::create_dir(&data_dir).unwrap();
    std::fs::write(data_dir.join("identity"), "").unwrap();
    let ended = serve_until_bind_fails(working_dir.path(), "\"data\"");
    assert!(ended.stderr.contains("keeps using it") && ended.stderr.contains("listen: "), "{ended:?}");
    assert_eq!(list_dir(working_dir.path()), ["\"data\""]);
}
