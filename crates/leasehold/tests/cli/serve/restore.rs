//! Tests for what `leasehold serve` and its `--check` report about a backup.

use std::process::Command;

use rustix::process::Signal;

use super::{exit_code_and_stderr, serve_command};
use crate::support::{Cluster, eventually, generate_secret_file};

#[test]
fn compressed_backup_is_rejected_with_advice_to_decompress_it() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup.gz");
    std::fs::write(&backup, b"\x1f\x8b\x08\0").unwrap();
    let (code, output) =
        exit_code_and_stderr(serve_command(&dir.path().join("node")).args(["--check", "--rehearse-from"]).arg(backup));
    assert!(code == 64 && output.contains("decompress the file"), "{code}: {output}");
}

/// Runs `command` with `--check`, which must succeed, and returns its warnings.
fn check_warnings(command: &mut Command) -> String {
    let checked = command.arg("--check").output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
    String::from_utf8(checked.stderr).unwrap()
}

#[test]
fn node_without_tls_warns_of_a_backup_that_requires_tokens() {
    const WARNING: &str = "the backup requires tokens";
    let (_secret_file, secret) = generate_secret_file();
    let mut original = Cluster::start_with_flags(&["--secret-file", &secret, "--bootstrap-require-tokens"]);
    original.secret_file = Some(secret.clone());
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let save_backup = |name: &str| {
        std::fs::write(path(name), original.run(["cluster", "backup"]).expect_success().stdout).unwrap();
    };
    save_backup("required");
    original.run(["access", "require", "off"]).expect_success();
    save_backup("optional");
    assert_eq!(original.stop_first_node(), 0);

    let with_backup = |name: &str| {
        let mut command = serve_command(&path("data"));
        command.arg("--rehearse-from").arg(path(name));
        command
    };
    let warnings = check_warnings(&mut with_backup("required"));
    assert!(warnings.contains(&format!("rehearse-from: {WARNING}")), "{warnings}");
    assert!(!check_warnings(with_backup("required").args(["--secret-file", &secret])).contains(WARNING));
    assert!(!check_warnings(&mut with_backup("optional")).contains(WARNING));
    let mut rehearsal = Cluster::start_subset(1, 1, &["--rehearse-from", path("required").to_str().unwrap()]);
    eventually("the rehearsal requires tokens", || rehearsal.run(["cluster", "status"]).stderr.contains("valid token"));
    let logs = rehearsal.stop_all_and_read_logs(Signal::TERM);
    assert!(logs[0].contains(WARNING), "{logs:?}");
}

#[test]
fn node_serves_as_soon_as_the_end_of_the_grace_period_is_reported() {
    let original = Cluster::start_with_flags(&[]);
    let backup = original.dir.path().join("backup");
    std::fs::write(&backup, original.run(["cluster", "backup"]).expect_success().stdout).unwrap();
    let rehearsal = Cluster::start_subset(1, 1, &["--rehearse-from", backup.to_str().unwrap()]);
    eventually("the grace period", || rehearsal.run(["limits", "get"]).stderr.contains("granting locks in 25 h"));
    rehearsal.run(["cluster", "shorten-grace-period", "0s"]).expect_success();
    rehearsal.run(["limits", "get"]).expect_success();
}
