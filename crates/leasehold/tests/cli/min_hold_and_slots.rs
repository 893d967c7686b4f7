//! Tests of `--min-hold`, reservations and slots.

use rustix::process::Signal;

use crate::support::{BackgroundProcess, Cluster};

#[test]
fn min_hold_outlasts_terminated_command_until_force_release() {
    let cluster = Cluster::start();
    let script = "echo $LEASEHOLD_TOKEN; exec sleep 60";
    let job = ["lock", "a", "--owner", "cron", "--min-hold", "1h", "--", "sh", "-c", script];
    let mut job = BackgroundProcess::start(&mut cluster.command(job));
    let token = job.read_line();
    job.signal(Signal::TERM);
    job.wait();

    let explanation = format!("by the minimum hold of cron (token {token})");
    for wait in ["--try", "--wait=50ms"] {
        let acquire = cluster.run(["acquire", "a", wait, "-o", "json"]);
        assert!(acquire.json()["min_hold_left_ms"].as_u64() > Some(0), "{acquire:?}");
        for busy in [acquire, cluster.run(["lock", "a", wait, "--", "true"])] {
            assert!(busy.code == 75 && busy.stderr.contains(&explanation), "{busy:?}");
        }
    }
    for (command, label) in [("get", "reservation"), ("ls", "reserved")] {
        let table = cluster.run([command, "a"]).stdout;
        assert!(table.contains(label) && table.contains(&token), "{table}");
    }
    assert_eq!(cluster.get_lock("a")["reservations"][0]["token"], token);
    assert!(cluster.run(["release", "a", &token]).expect_success().stderr.contains("leasehold force-release"));
    assert_eq!(cluster.run(["force-release", "a", &token, "--reason", "rerun", "-o", "json"]).json()["released"], true);
    assert_eq!(cluster.run(["lock", "a", "--try", "--", "true"]).code, 0);
    assert!(!cluster.run(["release", "a", &token]).stderr.contains("leasehold force-release"));
}

#[test]
fn slots_and_min_holds_are_shown() {
    let cluster = Cluster::start();
    let acquire = |format| cluster.run(["acquire", "a", "--permits=1", "--limit=3", "--min-hold=5s", "-o", format]);
    let first = acquire("json").json();
    assert!(first["slot"] == 0 && first["grants"][0]["slot"] == 0 && first["min_hold_ms"] == 5_000, "{first}");
    for table in [acquire("table").stdout, cluster.run(["get", "a"]).stdout] {
        assert!(table.contains("SLOT  MIN HOLD") && table.contains("  1     5"), "{table}");
    }
    let table = cluster.run(["ls"]).stdout;
    assert!(table.contains("slots 0-1; min hold 5"), "{table}");
}

#[test]
fn command_does_not_run_if_cluster_cannot_keep_min_hold() {
    let too_long = Cluster::start().run(["lock", "a", "--min-hold", "25h", "--", "echo", "ran"]);
    assert!(too_long.stdout.is_empty() && too_long.stderr.contains("--min-hold"), "{too_long:?}");
}

#[test]
fn history_and_watches_show_reservations() {
    let cluster = Cluster::start();
    cluster.run(["track", "a"]).expect_success();
    cluster.run(["lock", "a", "--min-hold", "1h", "--", "true"]).expect_success();
    for (format, expected) in [("table", "reserved for"), ("json", "reserved_ms")] {
        let watch = cluster.run(["watch", "a", "--after", "1.0", "--events", "2", "-o", format]);
        for output in [watch, cluster.run(["history", "a", "-o", format])] {
            assert_eq!(output.stdout.matches(expected).count(), 1, "{output:?}");
        }
    }
    assert!(cluster.run(["tracked"]).stdout.contains("reserved for"));
}

#[test]
fn conflict_exit_code_replaces_only_the_code_of_a_skipped_run() {
    let cluster = Cluster::start();
    let job = |code| cluster.run(["lock", "job", "--try", "--min-hold", "1h", "-E", code, "--", "sh", "-c", "exit 75"]);
    assert_eq!(job("0").code, 75, "the command's own code");
    assert_eq!([job("0").code, job("3").code, job("256").code], [0, 3, 64]);
    assert_eq!(cluster.run(["lock", "job", "--wait", "1ms", "--conflict-exit-code=0", "--", "false"]).code, 0);
}
