//! What a node and the commands protect without being configured to.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use crate::support::{Cluster, assert_fails, generate_secret_file, leasehold, run};

fn is_private(path: &Path) -> bool {
    fs::metadata(path).unwrap().permissions().mode() & 0o077 == 0
}

/// Returns everything below `dir`.
fn descendants(dir: &Path) -> Vec<PathBuf> {
    let children = fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path());
    children.flat_map(|child| [descendants(&child), vec![child]].concat()).collect()
}

#[test]
fn reachable_listener_requires_tls_or_insecure() {
    let (dir, (_file, secret)) = (tempfile::tempdir().unwrap(), generate_secret_file());
    let config = dir.path().join("leasehold.toml");
    for listener in [
        "listen = '0.0.0.0:1'",
        "peer-listen = '[::]:1'",
        "http-listen = '192.0.2.1:1'",
        "redis.listen = 'node.example:1'",
        "redis.listen = '127.0.0.1:2'\nredis.sentinel-listen = '0.0.0.0:1'",
        "dapr-store = 'locks'\n[[dapr.listeners]]\ngrpc = '0.0.0.0:1'\napp-id = 'app'",
        "dapr-store = 'locks'\n[[dapr.listeners]]\nhttp = '0.0.0.0:1'\napp-id = 'app'",
    ] {
        fs::write(&config, listener).unwrap();
        let check = |flags: &[&str]| {
            let mut command = leasehold();
            command.args(["serve", "--check", "--config"]).arg(&config).arg("--data-dir").arg(dir.path().join("data"));
            run(command.args(flags))
        };
        let rejected = check(&[]);
        assert!(rejected.stderr.contains("`leasehold secret`"), "{listener}: {rejected:?}");
        assert_fails(rejected, 64, "`insecure = true`");
        check(&["--insecure"]).expect_success();
        check(&["--secret-file", &secret]).expect_success();
    }
}

#[test]
fn new_cluster_with_tls_requires_tokens_but_an_existing_or_restored_one_keeps_its_setting() {
    let (_file, secret) = generate_secret_file();
    let flags = ["--secret-file", &secret];
    let ca_file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&ca_file, run(leasehold().args(["secret", "ca", &secret])).stdout).unwrap();
    let ca = ca_file.path().to_str().unwrap();

    let new = Cluster::start_with_flags(&flags);
    assert_fails(new.run(["get", "a", "--tls-ca", ca]), 65, "requires a token");

    let mut converted = Cluster::start();
    let (token, _) = converted.acquire("a");
    converted.restart_node(1, &flags);
    let force_release = converted.run(["force-release", "a", &token, "--reason", "stuck", "--tls-ca", ca]);
    assert_fails(force_release, 65, "the role admin");
    assert_fails(converted.run(["cluster", "backup", "--tls-ca", ca]), 65, "the role admin");
    converted.run(["release", "a", &token, "--tls-ca", ca]).expect_success();

    let backup = converted.dir.path().join("backup").display().to_string();
    converted.run(["cluster", "backup", "--file", &backup, "--secret-file", &secret]).expect_success();
    converted.stop_first_node();
    let restored = Cluster::start_empty(1, &flags);
    restored
        .run(["cluster", "init", "--from", &backup, "--grace-period=0s", "--secret-file", &secret])
        .expect_success();
    restored.run(["get", "a", "--tls-ca", ca]).expect_success();
}

#[test]
fn redirected_secrets_are_private_and_the_ca_certificate_is_not() {
    let (_file, secret) = generate_secret_file();
    let cluster = Cluster::start_secured(1, &secret);
    let output = cluster.dir.path().join("output");
    for (mut command, is_secret) in [
        (cluster.command(["secret"]), true),
        (cluster.command(["access", "grant", "billing", "--namespace", "billing"]), true),
        (cluster.command(["access", "rotate", "billing", "-o", "json"]), true),
        (cluster.command(["cluster", "backup"]), true),
        (cluster.command(["cluster", "backup", "--file", "-"]), true),
        (cluster.command(["cluster", "backup", "--file", "/dev/stdout"]), true),
        (cluster.command(["secret", "ca", &secret]), false),
    ] {
        let file = File::create(&output).unwrap();
        file.set_permissions(Permissions::from_mode(0o644)).unwrap();
        assert!(command.stdout(file).status().unwrap().success(), "{command:?}");
        assert!(fs::metadata(&output).unwrap().len() > 0, "{command:?}");
        assert_eq!(is_private(&output), is_secret, "{command:?}");
    }
}

#[test]
fn node_makes_new_and_earlier_state_private() {
    let mut cluster = Cluster::start();
    cluster.acquire("a");
    let data_dir = PathBuf::from(cluster.data_dir());
    let written = descendants(&data_dir);
    assert!(written.contains(&data_dir.join("log/mark")), "{written:?}");
    assert_eq!(written.iter().find(|path| !is_private(path)), None);

    let [log, checkpoint, foreign] = ["log", "checkpoint", "lost+found"].map(|name| data_dir.join(name));
    fs::create_dir(&foreign).unwrap();
    for dir in [&log, &checkpoint, &foreign] {
        fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
    }
    cluster.restart_node(1, &[]);
    assert!(is_private(&log) && is_private(&checkpoint) && !is_private(&foreign));
}
