//! Tests of commands and tasks that wait for a lock that they already hold.

use std::time::Duration;

use leasehold_client::Fake;

use crate::support::{Cluster, RunOutput, path_with_binary, run};

fn run_nested(cluster: &Cluster, arguments: &str) -> RunOutput {
    run(cluster.command([]).args(arguments.split(' ')).env("PATH", path_with_binary()))
}

#[test]
fn wait_for_lock_of_any_enclosing_command_fails() {
    let cluster = Cluster::start();
    for arguments in [
        "lock a -- leasehold lock b -- leasehold lock a",
        "lock a --permits 2 --limit 2 -- leasehold lock a --permits 1 --limit 2",
        "lock a -- leasehold lock a --permits 1 --limit 2",
    ] {
        let nested = run_nested(&cluster, &format!("{arguments} --quiet --wait 10s -- true"));
        assert!(nested.code == 75 && nested.stderr.contains("enclosing `leasehold lock`"), "{arguments}: {nested:?}");
    }
}

#[test]
fn nested_command_gets_its_own_slot_or_none() {
    let cluster = Cluster::start();
    let permit = "lock a --permits 1 --limit 2 --";
    let second = run_nested(&cluster, &format!("{permit} leasehold {permit} printenv LEASEHOLD_SLOT LEASEHOLD_SLOTS"));
    assert_eq!((&*second.stdout, &*second.stderr), ("1\n1 a\n", ""));
    let plain = run_nested(&cluster, &format!("{permit} leasehold lock b -- printenv LEASEHOLD_SLOT LEASEHOLD_SLOTS"));
    assert_eq!((plain.code, &*plain.stdout), (1, ""));
}

#[tokio::test(start_paused = true)]
async fn warning_tells_own_task_from_other_task_of_process() {
    let log = tempfile::NamedTempFile::new().unwrap();
    let _logging =
        tracing::subscriber::set_default(tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish());
    // With only one subscriber, another test's thread could cache the warning's call site as disabled.
    let _second_subscriber = tracing::Dispatch::new(tracing_subscriber::registry());
    let warnings = || std::fs::read_to_string(log.path()).unwrap().matches("Client::reentrant").count();
    let fake = Fake::new();
    let client = fake.client("a");
    let wait = || client.lock("x").acquire_timeout(Duration::from_secs(5));
    let guard = wait().await.unwrap().unwrap();
    tokio::spawn(wait()).await.unwrap().unwrap();
    assert_eq!(warnings(), 0);
    assert!(std::fs::read_to_string(log.path()).unwrap().contains("this process already holds"));
    wait().await.unwrap();
    assert_eq!(warnings(), 1);
    guard.release().await.unwrap();
    fake.make_busy("x");
    wait().await.unwrap();
    assert_eq!(warnings(), 1);
}
