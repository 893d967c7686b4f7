//! Tests that no descendant of a command outlives its lock, whichever process is killed or stopped.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};

use crate::support::processes::{HeartbeatProcess, child_pids, pids_under_lock, run_heartbeat_if_requested, uptime};
use crate::support::{BackgroundProcess, Cluster, eventually, is_alive, report_skipped};

/// The fraction of the TTL that a client relies on. The rest is the margin for clock drift.
const USABLE_TTL_FRACTION: f64 = 0.998;
/// Runs until it receives SIGKILL.
const SIGNAL_IGNORING_SCRIPT: &str = "trap '' TERM INT HUP; while :; do sleep 0.02; done";

#[test]
fn helper() {
    run_heartbeat_if_requested();
}

/// A shell that runs under the lock `a`. It starts a heartbeat process in a new Unix session, prints its token, and
/// runs `script`.
struct Fixture {
    cluster: Cluster,
    heartbeat: HeartbeatProcess,
    wrapper: BackgroundProcess,
    token: String,
}

impl Fixture {
    fn start(cluster: Cluster, ttl: &str, script: &str) -> Self {
        let heartbeat = HeartbeatProcess::new();
        // The heartbeat process inherits the shell's ignored signals.
        let script = format!(
            "trap '' TERM INT HUP; {}; trap - TERM INT HUP; echo $LEASEHOLD_TOKEN; {script}",
            heartbeat.start_script()
        );
        let mut wrapper =
            BackgroundProcess::start(&mut cluster.command(["lock", "a", "--ttl", ttl, "--", "sh", "-c", &script]));
        let token = wrapper.read_line();
        assert!(!token.is_empty(), "the helper did not start: {:?}", wrapper.wait());
        Self { cluster, heartbeat, wrapper, token }
    }

    fn reaper_pid(&self) -> Pid {
        match child_pids(self.wrapper.pid()).as_slice() {
            [reaper] => Pid::from_raw(*reaper).unwrap(),
            other => panic!("expected one child: {other:?}"),
        }
    }

    fn wait_until_all_processes_exit(&self) {
        eventually("the end of everything", || pids_under_lock(&self.cluster.endpoints, &self.token).is_empty());
    }
}

#[test]
fn grandchild_in_own_session_is_killed_when_command_exits() {
    let fixture = Fixture::start(Cluster::start(), "30s", "exit 4");
    let (token, cluster) = (fixture.token, fixture.cluster);
    assert_eq!(fixture.wrapper.wait().code, 4);
    assert!(pids_under_lock(&cluster.endpoints, &token).is_empty(), "no process outlives the wrapper");
    assert_eq!(cluster.holder_count("a"), 0, "the lock is free");
}

/// SIGTERM ends the shell, which orphans its child.
#[test]
fn lost_lock_kills_child_in_own_session_that_ignores_sigterm() {
    let script = r#"setsid sh -c 'trap "" TERM; echo $$ $LEASEHOLD_TOKEN; exec sleep 100' & wait"#;
    let cluster = Cluster::start();
    let mut wrapper =
        BackgroundProcess::start(&mut cluster.command(["lock", "a", "--ttl", "2s", "--", "sh", "-c", script]));
    let line = wrapper.read_line();
    let (child, token) = line.split_once(' ').unwrap();
    cluster.run(["force-release", "a", token, "--reason", "test"]).expect_success();
    eventually("the end of the child", || !is_alive(child.parse().unwrap()));
}

#[test]
fn killing_wrapper_kills_child_in_own_session() {
    let script = "setsid sh -c 'echo $$; exec sleep 100' & wait";
    let cluster = Cluster::start();
    let mut wrapper = BackgroundProcess::start(&mut cluster.command(["lock", "a", "--", "sh", "-c", script]));
    let child = wrapper.read_line().parse().unwrap();
    wrapper.signal(Signal::KILL);
    eventually("the end of the child", || !is_alive(child));
}

/// With the fallbacks, this also shows that the feature has selected them.
#[test]
fn daemon_outlives_lock_only_with_fallbacks() {
    let script = "setsid -f sh -c 'echo $$; exec sleep 100 >&- 2>&-' | cat";
    let pid = Cluster::start().run(["lock", "a", "--", "sh", "-c", script]).stdout.trim().parse().unwrap();
    let has_survived = is_alive(pid) && kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).is_ok();
    assert_eq!(has_survived, cfg!(feature = "posix-fallbacks"));
}

/// The lock is released only after the last descendant has exited, so the next holder never overlaps with one.
#[test]
fn lock_is_released_only_after_all_descendants_exit() {
    let mut fixture = Fixture::start(Cluster::start(), "30s", "echo end; exit 0");
    assert_eq!(fixture.wrapper.read_line(), "end");
    // The heartbeat process ignores SIGTERM, so it survives until the reaper sends SIGKILL.
    let next = fixture.cluster.run(["lock", "a", "--", "sh", "-c", "cut -d' ' -f1 /proc/uptime"]);
    assert_eq!(next.code, 0, "{next:?}");
    let acquired_at = Duration::from_secs_f64(next.stdout.trim().parse().unwrap());
    assert!(
        fixture.heartbeat.last_heartbeat().unwrap() <= acquired_at,
        "{:?} {acquired_at:?}",
        fixture.heartbeat.last_heartbeat()
    );
    assert_eq!(fixture.wrapper.wait().code, 0);
}

/// In Consul #2022, losing the lock killed the intermediate shell, but the command kept running. In Consul #9788, the
/// command was signaled 90 s after its lock had expired.
#[test]
fn consul_2022_9788_cluster_outage_kills_descendants_before_lease_expires() {
    let fixture = Fixture::start(Cluster::start_three_nodes(), "6s", SIGNAL_IGNORING_SCRIPT);
    fixture.cluster.signal_all(Signal::STOP);
    // An upper bound on the lease deadline, because no renewal can succeed from now on.
    let end = uptime() + Duration::from_secs(6).mul_f64(USABLE_TTL_FRACTION);
    fixture.wait_until_all_processes_exit();
    let last = fixture.heartbeat.last_heartbeat().unwrap();
    assert!(last < end, "alive at {last:?}, but the lease ended by {end:?}");
    fixture.cluster.signal_all(Signal::CONT);
    let run = fixture.wrapper.wait();
    assert_eq!(run.code, 76, "{run:?}");
    assert!(run.stderr.contains("its lease cannot be renewed"), "{run:?}");
}

#[test]
fn force_release_kills_all_descendants() {
    let fixture = Fixture::start(Cluster::start(), "60s", SIGNAL_IGNORING_SCRIPT);
    let forced = fixture.cluster.run(["force-release", "a", &fixture.token, "--reason", "host is gone"]);
    assert_eq!(forced.code, 0, "{forced:?}");
    fixture.wait_until_all_processes_exit();
    let run = fixture.wrapper.wait();
    assert_eq!(run.code, 76, "{run:?}");
    assert!(run.stderr.contains("force-released (host is gone)"), "should report the reason: {run:?}");
}

#[test]
fn killing_wrapper_kills_all_descendants_and_releases_lock() {
    let fixture = Fixture::start(Cluster::start(), "60s", SIGNAL_IGNORING_SCRIPT);
    fixture.wrapper.signal(Signal::KILL);
    fixture.wait_until_all_processes_exit();
    // The reaper releases the lock once all of the command's processes are gone.
    eventually("the release", || fixture.cluster.holder_count("a") == 0);
}

/// The wrapper closes its pipes, and is then starved of the CPU time that it needs to finish exiting.
#[test]
fn lock_is_released_when_killed_wrapper_is_slow_to_exit() {
    if ["taskset", "chrt"].iter().any(|program| Command::new(program).arg("--version").output().is_err()) {
        report_skipped("taskset or chrt is not installed; no wrapper is starved");
        return;
    }
    let fixture = Fixture::start(Cluster::start(), "60s", SIGNAL_IGNORING_SCRIPT);
    let (cpu, wrapper_pid) = (sched_getcpu(), fixture.wrapper.pid().to_string());
    let run = |program, words: &[&str]| assert!(Command::new(program).args(words).output().unwrap().status.success());
    for pid in [&wrapper_pid, &fixture.reaper_pid().as_raw_nonzero().to_string()] {
        run("taskset", &["--all-tasks", "--cpu-list", "--pid", &cpu.to_string(), pid]);
    }
    run("chrt", &["--all-tasks", "--idle", "--pid", "0", &wrapper_pid]);
    // The thread spins until `busy` is dropped, which also happens on a panic.
    let busy = Arc::new(());
    let busy_handle = Arc::downgrade(&busy);
    std::thread::spawn(move || {
        let mut cpu_set = CpuSet::new();
        cpu_set.set(cpu);
        sched_setaffinity(None, &cpu_set).unwrap();
        while busy_handle.strong_count() > 0 {
            std::hint::spin_loop();
        }
    });
    fixture.wrapper.signal(Signal::KILL);
    fixture.wait_until_all_processes_exit();
    drop(busy);
    eventually("the release", || fixture.cluster.holder_count("a") == 0);
}

#[test]
fn wrapper_kills_descendants_and_releases_lock_when_reaper_is_killed() {
    let fixture = Fixture::start(Cluster::start(), "60s", SIGNAL_IGNORING_SCRIPT);
    // At least the reaper, the command and the heartbeat process.
    assert!(pids_under_lock(&fixture.cluster.endpoints, &fixture.token).len() >= 3);
    kill_process(fixture.reaper_pid(), Signal::KILL).unwrap();
    let run = fixture.wrapper.wait();
    assert_eq!(run.code, 70, "{run:?}");
    assert!(run.stderr.contains("reaper"), "{run:?}");
    assert!(pids_under_lock(&fixture.cluster.endpoints, &fixture.token).is_empty());
    assert_eq!(fixture.cluster.holder_count("a"), 0);
}

/// Simulates `pkill -9 -f leasehold`. The parent-death signal ends only the shell, not its child.
#[test]
#[cfg_attr(any(feature = "posix-fallbacks", not(target_os = "linux")), ignore = "needs Linux's F_SETSIG")]
fn process_group_dies_when_wrapper_and_reaper_are_both_killed() {
    // The child ignores SIGIO, and closes every descriptor. Its sleep is bounded, in case nothing kills it.
    let child = r#"trap "" TERM INT HUP IO; echo $$; for n in {0..254}; do eval "exec $n>&-"; done; exec sleep 100"#;
    let script = format!("bash -c '{child}'; exit");
    let cluster = Cluster::start();
    for (verb, name, is_wrapper_first) in [("lock", "a", true), ("lock", "b", false), ("elect", "c", true)] {
        let mut wrapper = BackgroundProcess::start(&mut cluster.command([verb, name, "--", "sh", "-c", &script]));
        let child: i32 = wrapper.read_line().parse().unwrap();
        let is_sleeping = || fs::read_to_string(format!("/proc/{child}/comm")).unwrap() == "sleep\n";
        eventually("the child's exec", is_sleeping);
        let (wrapper_pid, reaper_pid) = (wrapper.pid().cast_signed(), child_pids(wrapper.pid())[0]);
        let pids = if is_wrapper_first { [wrapper_pid, reaper_pid] } else { [reaper_pid, wrapper_pid] };
        // Stop both first, so that neither process reacts to the other's death. The kernel resumes the reaper once it
        // is an orphan, so it can still exit before its signal.
        for signal in [Signal::STOP, Signal::KILL] {
            for pid in pids {
                let _has_exited = kill_process(Pid::from_raw(pid).unwrap(), signal);
            }
        }
        eventually(&format!("the end of the child of `{verb} {name}`"), || !is_alive(child));
        assert_eq!(wrapper.wait().code, 137);
    }
}

/// The outsider is no descendant, so it is not part of the job.
#[test]
#[cfg_attr(feature = "posix-fallbacks", ignore = "needs a subreaper")]
fn normal_exit_spares_outsider_in_the_process_group() {
    let cluster = Cluster::start();
    let mut command = cluster.command(["lock", "a", "--", "sh", "-c", "echo $$; exec cat"]);
    let mut wrapper = BackgroundProcess::start(command.stdin(Stdio::piped()));
    let group = wrapper.read_line().parse().unwrap();
    let outsider = BackgroundProcess::start(Command::new("sleep").arg("100").process_group(group));
    drop(wrapper.child.stdin.take());
    assert_eq!(wrapper.wait().code, 0);
    outsider.signal(Signal::TERM);
    assert_eq!(outsider.wait().code, 143, "the outsider must not have got SIGKILL");
}

/// A stopped wrapper can neither renew the lease nor notice that it is expiring.
#[test]
fn reaper_kills_descendants_before_expiry_while_wrapper_is_stopped() {
    let fixture = Fixture::start(Cluster::start(), "3s", SIGNAL_IGNORING_SCRIPT);
    fixture.wrapper.signal(Signal::STOP);
    let end = uptime() + Duration::from_secs(3).mul_f64(USABLE_TTL_FRACTION);
    fixture.wait_until_all_processes_exit();
    let last = fixture.heartbeat.last_heartbeat().unwrap();
    assert!(last < end, "alive at {last:?}, but the lease ended by {end:?}");
    fixture.wrapper.signal(Signal::CONT);
    assert_eq!(fixture.wrapper.wait().code, 76);
}

#[test]
fn wrapper_kills_descendants_before_expiry_while_reaper_is_stopped() {
    let fixture = Fixture::start(Cluster::start(), "3s", SIGNAL_IGNORING_SCRIPT);
    kill_process(fixture.reaper_pid(), Signal::STOP).unwrap();
    fixture.cluster.signal_all(Signal::STOP);
    let end = uptime() + Duration::from_secs(3).mul_f64(USABLE_TTL_FRACTION);
    fixture.wait_until_all_processes_exit();
    let last = fixture.heartbeat.last_heartbeat().unwrap();
    assert!(last < end, "alive at {last:?}, but the lease ended by {end:?}");
    fixture.cluster.signal_all(Signal::CONT);
    assert_eq!(fixture.wrapper.wait().code, 76);
}

/// Each process in the chain exits quickly and leaves an orphan behind, so a single scan of `/proc` would miss one.
#[test]
fn continuously_forking_orphans_are_killed() {
    let chain = "next() { [ $1 = 0 ] || (sleep 0.01; next $(($1 - 1)) &) }; next 3000; ";
    let fixture = Fixture::start(Cluster::start(), "60s", &format!("{chain}{SIGNAL_IGNORING_SCRIPT}"));
    fixture.wrapper.signal(Signal::KILL);
    fixture.wait_until_all_processes_exit();
}
