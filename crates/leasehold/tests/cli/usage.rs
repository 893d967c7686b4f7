//! Tests for help, usage errors and commands that have no cluster to connect to.

use std::time::Duration;

use leasehold_client::clock::Clock;

use crate::support::{Cluster, leasehold, run};

/// Port 1 is reserved for TCPMUX, which is not used in practice.
const CLOSED_ENDPOINT: &str = "127.0.0.1:1";

#[test]
fn help_and_version_print_to_stdout() {
    for flag in ["--help", "--version"] {
        let run = run(leasehold().arg(flag));
        assert_eq!(run.code, 0);
        assert!(run.stdout.contains("leasehold"), "{run:?}");
    }
    let subcommands = "acquire bench check cluster completions convert debug demo dev elect force-release get lock ls man observe \
                 release renew serve session set-value watch";
    let listed = run(leasehold().arg("--help")).stdout;
    for subcommand in subcommands.split_whitespace() {
        assert_eq!(run(leasehold().args([subcommand, "--help"])).code, 0, "{subcommand}");
        assert!(listed.contains(&format!("\n  {subcommand} ")), "{subcommand} in {listed}");
    }
    assert!(!listed.contains("reaper") && !listed.contains("launch"), "hidden commands are omitted: {listed}");
}

#[test]
fn misplaced_subcommand_gets_its_full_command() {
    for (line, tip) in [
        ("backup", "'leasehold cluster backup'"),
        ("cluster restore", "'leasehold cluster init --from'"),
        ("cluster top", "'leasehold top'"),
        ("access remove", "'revoke'"),
        ("aquire", "'acquire'"),
    ] {
        let run = run(leasehold().args(line.split(' ')));
        assert!(run.code == 64 && run.stderr.contains(tip) && !run.stderr.contains("cluster remove"), "{run:?}");
    }
}

#[test]
fn usage_errors_exit_64_with_empty_stdout() {
    let mistakes: [&[&str]; 6] = [
        &[],
        &["frobnicate"],
        &["acquire"],
        &["demo", "--nodes", "2"],
        &["serve", "--level-max", "99", "--node-id", "1", "--data-dir", "/nowhere", "--peers", "1=127.0.0.1:7401"],
        &["debug", "log", "--data-dir", "/nowhere/at/all"],
    ];
    for mistake in mistakes {
        let run = run(leasehold().args(mistake));
        assert_eq!(run.code, 64, "{mistake:?}: {run:?}");
        assert!(run.stdout.is_empty() && !run.stderr.is_empty(), "{mistake:?}: {run:?}");
    }
}

#[test]
fn commands_exit_69_promptly_without_cluster() {
    let subcommands = "acquire a | renew 0000000000000001 | release a 1 | release a 1 b 2 | get a | ls | check a 1 | lock a -- true \
                 | elect a -- true | convert a 1 --to shared | force-release a 1 --reason x | set-value a 1 v --version 0 \
                 | watch | observe a | session open | session ls | session close 00000000000000010000000000000001 \
                 | session get 00000000000000010000000000000001 | session keep-alive 00000000000000010000000000000001 \
                 | cluster status | cluster raise-level | cluster transfer-leader | limits get | limits set a=1 | bench uncontended \
                 | bench contended --locks 2 | cancel a --owner x | semaphore set a --limit 1 | semaphore ls";
    for subcommand in subcommands.split('|') {
        let subcommand: Vec<&str> = subcommand.split_whitespace().collect();
        let (name, rest) =
            subcommand.split_at(if ["bench", "cluster", "limits", "semaphore", "session"].contains(&subcommand[0]) {
                2
            } else {
                1
            });
        let clock = Clock::system();
        let start = clock.now();
        let run = run(leasehold().args(name).args(["--endpoints", CLOSED_ENDPOINT, "--timeout", "300ms"]).args(rest));
        assert_eq!(run.code, 69, "{subcommand:?}: {run:?}");
        assert!(run.stderr.contains("unavailable") && run.stderr.contains(CLOSED_ENDPOINT), "{run:?}");
        assert!(clock.now().since(start) < Duration::from_secs(10), "{subcommand:?}");
    }
}

#[test]
fn commands_exit_69_without_quorum() {
    let cluster = Cluster::start_subset(1, 3, &[]);
    let subcommands: [&[&str]; 4] =
        [&["acquire", "a", "--try"], &["acquire", "a"], &["get", "a"], &["release", "a", "1"]];
    for subcommand in subcommands {
        let run = run(cluster.command([]).args(subcommand).args(["--timeout", "1s"]));
        assert_eq!(run.code, 69, "{subcommand:?}: {run:?}");
    }
}
