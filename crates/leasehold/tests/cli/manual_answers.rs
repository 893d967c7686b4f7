//! Runs the commands with which the manual answers an operator's questions, and checks what they promise.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use leasehold_markdown::code_blocks;

use crate::access::{SecuredCluster, temp_file_with};
use crate::support::{Cluster, RunOutput, path_with_binary, run};

const SECURITY_PAGE: &str = include_str!("../../../../docs/security.md");
const CONCEPTS_PAGE: &str = include_str!("../../../../docs/concepts.md");

/// Runs the first block of commands after `heading` in the cluster's directory, which also stands for /etc.
fn run_section(cluster: &Cluster, page: &str, heading: &str) -> RunOutput {
    let block = code_blocks(page).into_iter().find(|block| block.heading == heading && block.language == "sh");
    let commands = block.unwrap().text.replace("/etc/", "");
    let (settings, mut shell) = (cluster.command([]), Command::new("sh"));
    shell.args(["-ec", &commands]).current_dir(cluster.dir.path()).env_clear();
    shell.envs(settings.get_envs().filter_map(|(name, value)| Some((name, value?))));
    run(shell.env("PATH", path_with_binary()).env("DONE", "done"))
}

fn can_lock(fixture: &SecuredCluster, token: &str, namespace: &str) -> bool {
    fixture.run(Some(&temp_file_with(token)), &["lock", "job", "--try", "--namespace", namespace, "--", "true"]).code
        == 0
}

fn read_token(dir: &Path) -> String {
    fs::read_to_string(dir.join("token")).unwrap()
}

#[test]
fn credentials_of_someone_who_has_left_stop_working() {
    let fixture = SecuredCluster::start();
    let (cluster, dir) = (&fixture.cluster, fixture.cluster.dir.path().join("billing"));
    let own = fs::read_to_string(fixture.grant("alice", "billing")).unwrap();
    cluster
        .run(["access", "grant", "billing", "--namespace", "billing", "--client-dir", dir.to_str().unwrap()])
        .expect_success();
    let shared = read_token(&dir);
    assert!(can_lock(&fixture, &own, "billing") && can_lock(&fixture, &shared, "billing"));
    run_section(cluster, SECURITY_PAGE, "Someone has left").expect_success();
    assert_eq!(
        [own, shared, read_token(&dir)].map(|token| can_lock(&fixture, &token, "billing")),
        [false, false, true]
    );
}

#[test]
fn staging_has_its_own_locks() {
    let fixture = SecuredCluster::start();
    fixture.cluster.run(["acquire", "job", "--namespace", "production", "--ttl", "1h"]).expect_success();
    run_section(&fixture.cluster, SECURITY_PAGE, "Share the cluster with staging").expect_success();
    let token = read_token(&fixture.cluster.dir.path().join("staging"));
    assert_eq!(["staging", "default"].map(|namespace| can_lock(&fixture, &token, namespace)), [true, false]);
}

#[test]
fn next_host_retries_job_only_after_failure() {
    let cluster = Cluster::start();
    let job = cluster.dir.path().join("report");
    fs::write(&job, "#!/bin/sh\necho run >>runs\n[ $(wc -l <runs) -gt 1 ]\n").unwrap();
    fs::set_permissions(&job, fs::Permissions::from_mode(0o755)).unwrap();
    let codes =
        [(); 3].map(|()| run_section(&cluster, CONCEPTS_PAGE, "My job failed. Will another host retry it?").code);
    assert_eq!((codes, &*fs::read_to_string(cluster.dir.path().join("runs")).unwrap()), ([1, 0, 0], "run\nrun\n"));
}
