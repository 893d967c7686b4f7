//! Tests for what `leasehold serve` and its `--check` report about a backup.

use std::path::Path;
use std::process::Command;

use rustix::process::Signal;

use super::{NodeProcess, exit_code_and_stderr, leasehold, serve_command};
use crate::support::{Cluster, eventually, free_address, generate_secret_file, wait_until_ready};

#[test]
fn compressed_backup_is_rejected_with_advice_to_decompress_it() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup.gz");
    std::fs::write(&backup, b"\x1f\x8b\x08\0").unwrap();
    let (code, output) = exit_code_and_stderr(serve_command(&dir.path().join("node")).arg("--restore").arg(backup));
    assert!(code == 64 && output.contains("decompress the file"), "{code}: {output}");
}

/// Runs `command` with `--check`, which must succeed, and returns its warnings.
fn check_warnings(command: &mut Command) -> String {
    let checked = command.arg("--check").output().unwrap();
    assert!(checked.status.success(), "{checked:?}");
    String::from_utf8(checked.stderr).unwrap()
}

#[test]
fn serve_check_reports_the_old_cluster_whenever_a_start_would_wait_for_it() {
    let mut original = Cluster::start();
    let dir = tempfile::tempdir().unwrap();
    let (backup, data_dir) = (dir.path().join("backup"), dir.path().join("data"));
    std::fs::write(&backup, original.run(["cluster", "backup"]).expect_success().stdout).unwrap();
    let with_backup = |flag: &str, data_dir: &Path| {
        let mut command = serve_command(data_dir);
        command.arg(flag).arg(&backup);
        command
    };
    let assert_reported = |reason: &str| {
        for setting in ["restore", "bootstrap-from"] {
            let warnings = check_warnings(&mut with_backup(&format!("--{setting}"), &data_dir));
            let prefix = format!("{setting}: a start would wait: ");
            assert!(warnings.lines().any(|line| line.contains(&prefix) && line.contains(reason)), "{warnings}");
        }
    };
    let assert_no_wait = |command: &mut Command| {
        let warnings = check_warnings(command);
        assert!(!warnings.contains("would wait"), "{command:?}: {warnings}");
    };
    assert_reported("is still running");
    assert!(!data_dir.exists(), "a check creates nothing");
    let (mut waiting, _) = NodeProcess::start(with_backup("--bootstrap-from", &data_dir));
    let record = data_dir.join("seen-serving");
    eventually("the node records that the cluster serves", || record.exists());
    waiting.stop_with_signal(Signal::TERM);

    // A rehearsal, a member and a node that can join all start without waiting.
    assert_no_wait(&mut with_backup("--rehearse-from", &data_dir));
    assert_no_wait(&mut with_backup("--bootstrap-from", Path::new(&original.data_dir())));
    let peers = format!("1={},2={}", original.listen_addresses()[1], free_address());
    let mut joining = leasehold();
    joining.args(["serve", "--node-id", "2", "--peers", &peers, "--data-dir"]).arg(&data_dir);
    assert_no_wait(joining.arg("--bootstrap-from").arg(&backup));

    assert_eq!(original.stop_first_node(), 0);
    assert_reported("was seen serving at");
    std::fs::remove_file(record).unwrap();
    assert_no_wait(&mut with_backup("--bootstrap-from", &data_dir));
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

    for setting in ["rehearse-from", "bootstrap-from", "restore"] {
        let with_backup = |name: &str| {
            let mut command = serve_command(&path("data"));
            command.arg(format!("--{setting}")).arg(path(name));
            command
        };
        let warnings = check_warnings(&mut with_backup("required"));
        assert!(warnings.contains(&format!("{setting}: {WARNING}")), "{warnings}");
        assert!(!check_warnings(with_backup("required").args(["--secret-file", &secret])).contains(WARNING));
        assert!(!check_warnings(&mut with_backup("optional")).contains(WARNING));
    }
    let mut rehearsal = Cluster::start_subset(1, 1, &["--rehearse-from", path("required").to_str().unwrap()]);
    eventually("the rehearsal requires tokens", || rehearsal.run(["cluster", "status"]).stderr.contains("valid token"));
    let logs = rehearsal.stop_all_and_read_logs(Signal::TERM);
    assert!(logs[0].contains(WARNING), "{logs:?}");
}

#[test]
fn serve_check_reports_same_restore_problems_as_startup() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let restore = |data_dir: &str| {
        let mut command = serve_command(&path(data_dir));
        command.arg("--holders-stopped").arg("--restore").arg(path("backup"));
        command
    };
    let run_until_ready = |command: Command| {
        let (server, started) = NodeProcess::start(command);
        wait_until_ready(started["http"].as_str().unwrap());
        (server, started)
    };
    let (mut lost, started) = run_until_ready(serve_command(&path("lost")));
    let endpoint = started["client"].as_str().unwrap();
    let backup = leasehold().args(["cluster", "backup", "--endpoints", endpoint]).output().unwrap();
    std::fs::write(path("backup"), backup.stdout).unwrap();

    let peers = format!("1={},2=127.0.0.1:1", started["peer"].as_str().unwrap());
    let mut peer_of_lost = leasehold();
    peer_of_lost.args(["serve", "--node-id", "2", "--bootstrap", "--peers", &peers, "--data-dir"]).arg(path("new"));
    let warning = check_warnings(peer_of_lost.arg("--restore").arg(path("backup")));
    assert!(warning.contains("would wait") && warning.contains("still running"), "{warning}");
    lost.stop_with_signal(Signal::TERM);

    std::fs::write(path("clock"), "0 -3600").unwrap();
    let warning = check_warnings(restore("new").arg("--test-clock").arg(path("clock")));
    assert!(warning.contains("would wait") && warning.contains("behind the backup's timestamp"), "{warning}");
    assert!(!check_warnings(&mut restore("new")).contains("would wait"));
    assert!(!path("new").exists(), "a check creates nothing");

    run_until_ready(serve_command(&path("unrelated"))).0.stop_with_signal(Signal::TERM);
    for data_dir in ["lost", "unrelated"] {
        let (code, error) = exit_code_and_stderr(restore(data_dir).arg("--check"));
        let (start_code, start_error) = exit_code_and_stderr(&mut restore(data_dir));
        assert!(error.contains("not restored from this backup") && start_error.contains(error.trim()), "{error}");
        assert_eq!(code, start_code);
    }

    run_until_ready(restore("new")).0.stop_with_signal(Signal::TERM);
    let restored = check_warnings(restore("new").arg("--test-clock").arg(path("clock")));
    assert!(!restored.contains("would wait"), "{restored}");
}
