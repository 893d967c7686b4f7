//! Tests for `track`, `untrack` and `tracked`, and for the history of tracked locks.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::{BackgroundProcess, Cluster, assert_fails, eventually, http_get, run};

fn tracked(cluster: &Cluster) -> Value {
    cluster.run(["tracked", "-o", "json"]).json()
}

fn history(cluster: &Cluster, name: &str) -> Value {
    cluster.run(["history", name, "-o", "json"]).json()["entries"].take()
}

#[test]
fn patterns_are_tracked_replaced_untracked_and_audited() {
    let mut cluster = Cluster::start();
    assert!(cluster.run(["history", "unused"]).stderr.contains(r#"no history for "unused" in namespace "default""#));
    assert!(cluster.run(["history", "cron/a"]).stderr.contains("leasehold track"));
    let first = cluster.run(["track", "cron/*", "--held-max", "1h", "-o", "json"]);
    assert!(first.stderr.contains("/metrics") && first.json()["held_max_ms"] == 3_600_000, "{first:?}");
    let second = cluster.run(["track", "cron/*", "--no-metrics", "-o", "json"]);
    assert!(second.stderr.contains("replaced") && !second.stderr.contains("/metrics"), "{second:?}");
    assert_eq!(second.json()["since_unix_ms"], first.json()["since_unix_ms"]);
    assert_eq!(tracked(&cluster)["patterns"][0]["without_metrics"], true);

    for batch in 0..2 {
        run(cluster.command(["acquire"]).args((0..51).map(|job| format!("cron/{batch}/{job}")))).expect_success();
    }
    assert!(cluster.run(["tracked"]).stderr.contains("is full at 100 locks"));
    assert!(cluster.run(["untrack", "cron/0/0"]).expect_success().stderr.contains("history was deleted"));
    assert_eq!(cluster.run(["untrack", "cron/*", "-o", "json"]).json()["removed"], true);
    assert_eq!(tracked(&cluster)["locks"], json!([]));

    let log = cluster.stop_all_and_read_logs(Signal::TERM).concat();
    for words in [["track", "cron/*", "held_max_ms"], ["untrack", "cron/*", "done"]] {
        assert!(log.lines().any(|line| words.iter().all(|word| line.contains(word))), "{log}");
    }
}

#[test]
fn invalid_and_shell_expanded_patterns_are_reported() {
    let cluster = Cluster::start();
    assert_fails(cluster.run(["track", "cron/*/daily"]), 64, "only at the end");
    assert_fails(cluster.run(["track", "cron/a", "cron/b"]), 64, "in quotes");
    assert!(cluster.run(["track", &cluster.data_dir()]).expect_success().stderr.contains("in quotes"));
}

#[test]
fn exceeded_thresholds_and_failed_tries_are_shown() {
    let cluster = Cluster::start();
    for (name, max) in [("late", "1ms"), ("punctual", "1h")] {
        cluster.run(["track", name, "--expect-every", max, "--held-max", max, "--wait-max", max]).expect_success();
    }
    let (token, _) = cluster.acquire("late");
    cluster.acquire("punctual");
    assert_eq!(cluster.run(["acquire", "late", "--try"]).code, 75);
    let waiter = BackgroundProcess::start(&mut cluster.command(["acquire", "late", "--wait", "30s"]));
    eventually("all three states", || {
        let table = cluster.run(["tracked"]).stdout;
        table.contains("late      overdue, held too long, waiting too long")
            && table.contains("punctual  no outcome yet")
    });
    assert_eq!(tracked(&cluster)["locks"][0]["failed_tries"], 1);
    assert!(cluster.run(["history", "late"]).stderr.contains("since the nodes started: 1, most recently at 20"));
    cluster.run(["release", "late", &token]).expect_success();
    waiter.wait().expect_success();
}

#[test]
fn level_8_records_a_failure_but_no_success() {
    let cluster = Cluster::start_with_flags(&["--level-max", "8"]);
    cluster.run(["track", "job"]).expect_success();
    assert_eq!(cluster.run(["lock", "job", "untracked", "--", "./absent"]).code, 127);
    for name in ["job", "untracked"] {
        let run = history(&cluster, name)[0].take();
        assert_eq!((&run["reason"], &run["exit_status"]), (&json!("released"), &json!(127)), "{run}");
    }
    let table = cluster.run(["tracked"]).stdout;
    assert!(table.contains("last run failed") && table.contains("exit status 127"), "{table}");
    cluster.run(["lock", "job", "--", "true"]).expect_success();
    assert!(cluster.run(["tracked"]).stdout.contains("job   outcome unknown"), "0 needs level 9");
}

#[test]
fn state_is_ok_only_if_the_holder_reported_a_success() {
    let cluster = Cluster::start();
    cluster.run(["track", "job", "--expect-every", "1h"]).expect_success();
    let assert_shown = |state: &str, outcome: &str| {
        let table = cluster.run(["tracked"]).stdout;
        assert!(table.contains(&format!("job   {state}  ")) && table.contains(outcome), "{table}");
        tracked(&cluster)["locks"][0].take()
    };
    assert_shown("no outcome yet", "none in");

    cluster.run(["release", "job", &cluster.acquire("job").0]).expect_success();
    let unknown = assert_shown("outcome unknown", "released, outcome unknown");
    assert!(unknown["last_success_unix_ms"].is_null() && unknown["last_run_succeeded"] == false, "{unknown}");

    cluster.run(["lock", "job", "--", "true"]).expect_success();
    let success = assert_shown("ok", "succeeded");
    assert!(success["last_success_unix_ms"].is_u64() && success["runs"][0]["exit_status"] == 0, "{success}");

    let session = cluster.run(["session", "open", "-o", "json"]).json()["session"].take();
    cluster.run(["acquire", "job", "--session", session.as_str().unwrap()]).expect_success();
    assert_shown("ok", "still held");
    cluster.run(["session", "close", session.as_str().unwrap()]).expect_success();
    let closed = assert_shown("last run failed", "lease closed");
    assert_eq!(closed["last_success_unix_ms"], success["last_success_unix_ms"]);
}

#[test]
fn unknown_outcome_satisfies_expect_every() {
    let cluster = Cluster::start();
    cluster.run(["track", "job", "--expect-every", "2s"]).expect_success();
    eventually("a success is overdue", || tracked(&cluster)["locks"][0]["success_overdue"] == true);
    eventually("a plain release ends that", || {
        cluster.run(["release", "job", &cluster.acquire("job").0]).expect_success();
        tracked(&cluster)["locks"][0]["success_overdue"] == false
    });
}

#[test]
fn last_run_is_the_one_that_ended_last() {
    let cluster = Cluster::start();
    cluster.run(["track", "job"]).expect_success();
    let job = |script: &str| {
        let mut job = cluster.command(["lock", "job", "--permits", "1", "--limit", "2", "--", "sh", "-c", script]);
        job.current_dir(&cluster.dir);
        job
    };
    for (slow_status, quick_status, has_failed) in [(3, 0, true), (0, 3, false)] {
        let file = |name| cluster.dir.path().join(format!("{name}{slow_status}"));
        let script = format!(
            "touch started{slow_status}; until [ -e end{slow_status} ]; do sleep 0.05; done; exit {slow_status}"
        );
        let slow = BackgroundProcess::start(&mut job(&script));
        eventually("the slow run has started", || file("started").exists());
        assert_eq!(run(&mut job(&format!("exit {quick_status}"))).code, quick_status);
        std::fs::write(file("end"), "").unwrap();
        assert_eq!(slow.wait().code, slow_status);
        let table = cluster.run(["tracked"]).stdout;
        assert_eq!(table.contains("last run failed"), has_failed, "{table}");
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn interrupted_job_is_not_a_success() {
    let cluster = Cluster::start();
    cluster.run(["track", "*"]).expect_success();
    // The parent of the command is the reaper, whose parent is `leasehold lock`.
    let wrapper = "$(cut -d ' ' -f 4 /proc/$PPID/stat)";
    for (name, script, exit_status) in [
        ("terminated", format!("kill -TERM {wrapper}; exec sleep 60"), 143),
        ("killed", format!("kill -KILL {wrapper}; exec sleep 60"), 137),
        ("unsupervised", "kill -KILL $PPID; exec sleep 60".to_owned(), 70),
    ] {
        let job = BackgroundProcess::start(&mut cluster.command(["lock", name, "--", "sh", "-c", &script]));
        eventually("the grant has ended", || history(&cluster, name)[0]["reason"].is_string());
        assert_eq!(history(&cluster, name)[0]["exit_status"], exit_status, "{name}");
        drop(job);
    }
}

#[test]
fn history_and_times_survive_sigkill_of_all_nodes() {
    let cluster = Cluster::start_three_nodes();
    cluster.run(["track", "cron/*", "--expect-every", "25h"]).expect_success();
    cluster.run(["release", "cron/backup", &cluster.acquire("cron/backup").0]).expect_success();
    let (token, _) = cluster.acquire("cron/backup");
    cluster.run(["force-release", "cron/backup", &token, "--reason", "stuck"]).expect_success();
    let (locks, entries) = (tracked(&cluster)["locks"].take(), history(&cluster, "cron/backup"));
    assert!(locks[0]["last_released_unix_ms"].is_u64() && locks[0]["overdue"] == false, "{locks}");
    assert!(entries[0]["note"] == "stuck" && entries[1]["reason"] == "released", "{entries}");

    let cluster = cluster.kill_and_restart();
    assert_eq!(tracked(&cluster)["locks"], locks);
    assert_eq!(history(&cluster, "cron/backup"), entries);
}

/// Log time stops while the cluster is idle or down, so it would date the grant too early.
#[test]
fn grant_after_idle_period_is_dated_by_wall_clock() {
    const CLOCK_TOLERANCE_MS: u64 = 500;
    let cluster = Cluster::start();
    cluster.run(["track", "job", "--expect-every", "2s"]).expect_success();
    eventually("the job is overdue", || tracked(&cluster)["locks"][0]["overdue"] == true);
    let cluster = cluster.kill_and_restart();
    let earliest = tracked(&cluster)["now_unix_ms"].as_u64().unwrap() - CLOCK_TOLERANCE_MS;
    cluster.acquire("job");
    let after = tracked(&cluster);
    let latest = after["now_unix_ms"].as_u64().unwrap() + CLOCK_TOLERANCE_MS;
    let granted = after["locks"][0]["last_granted_unix_ms"].as_u64().unwrap();
    assert!((earliest..=latest).contains(&granted), "{earliest}: {after}");
}

#[test]
fn changing_patterns_does_not_publish_confidential_names() {
    let cluster = Cluster::start();
    cluster.run(["track", "jobs/*"]).expect_success();
    cluster.acquire("jobs/public");
    for (hidden, change) in [
        ("jobs/a/*", ["untrack", "jobs/a/*"]),
        ("jobs/b/*", ["track", "jobs/b/*"]),
        ("jobs/c/*", ["track", "jobs/c/a*"]),
    ] {
        cluster.run(["track", hidden, "--no-metrics"]).expect_success();
        cluster.acquire(&hidden.replace('*', "acme"));
        cluster.run(change).expect_success();
    }
    cluster.acquire("jobs/last");
    eventually("metrics that include all changes", || {
        let metrics = http_get(cluster.listen_addresses()[2], "/metrics");
        assert!(!metrics.contains("acme"), "{metrics}");
        metrics.contains("jobs/public") && metrics.contains("jobs/last")
    });
}
