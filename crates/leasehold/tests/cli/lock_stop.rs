//! Tests that a stop gives each process under a lock one signal, and that the lock outlasts them all.

use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};

use crate::lock_terminal::open_terminal;
use crate::support::processes::child_pids;
use crate::support::{BackgroundProcess, Cluster, eventually, is_alive, path_with_binary};

/// A job that counts its signals, and cleans up until it receives SIGHUP.
const JOB: &str = "count=0; trap 'count=$((count + 1)); echo signaled' TERM INT USR1 WINCH TTIN TTOU; trap 'is_done=1' HUP; echo ready $$; \
                   while [ -z \"$is_done\" ]; do sleep 0.02; done; echo finished after $count";
/// Runs the job as the child of a shell, which SIGTERM ends at once.
const BEHIND_SHELL: &str = r#"sh -c 'cd . && sh -c "$JOB"; exit $?'"#;
/// The reaper prints this 2 s after a stop has ended the command.
const WAITING_NOTICE: &str = "keeping the lock until these exit: sh (";

struct Job {
    cluster: Cluster,
    wrapper: BackgroundProcess,
    pid: i32,
}

impl Job {
    /// Runs `leasehold ARGUMENTS` with both outputs in one pipe, until the job is ready.
    fn start(arguments: &str) -> Self {
        Self::start_line(&format!("leasehold {arguments}"))
    }

    fn start_line(line: &str) -> Self {
        let cluster = Cluster::start();
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("exec {line} 2>&1")]).env("JOB", JOB);
        shell.env("PATH", path_with_binary()).env("LEASEHOLD_ENDPOINTS", &cluster.endpoints);
        let mut wrapper = BackgroundProcess::start(&mut shell);
        let pid = wrapper.read_line_containing("ready").trim_start_matches("ready ").parse().unwrap();
        Self { cluster, wrapper, pid }
    }

    fn wait_for_witness(&self) -> Pid {
        let find = || descendants(self.wrapper.pid().cast_signed()).into_iter().find(|pid| name(*pid) == "cat");
        eventually("the witness", || find().is_some());
        find().and_then(Pid::from_raw).unwrap()
    }

    /// Signals every process, as systemd does. The wrapper runs only after the job has handled its signal, because
    /// the kernel would merge two signals that are pending together.
    fn broadcast(&mut self, signal: Signal) {
        let wrapper = self.wrapper.pid().cast_signed();
        self.wait_for_witness();
        self.wrapper.signal(Signal::STOP);
        for pid in [wrapper].into_iter().chain(descendants(wrapper)) {
            let _has_exited = kill_process(Pid::from_raw(pid).unwrap(), signal);
        }
        self.wrapper.read_line_containing("signaled");
        self.wrapper.signal(Signal::CONT);
    }

    /// Lets the job finish, and returns its number of signals and the wrapper's exit code. SIGHUP is forwarded
    /// only after the earlier signals.
    fn finish(mut self) -> (u32, i32) {
        assert_eq!(self.cluster.holder_count("a"), 1, "the lock must outlast the job");
        self.wrapper.signal(Signal::HUP);
        let count = self.wrapper.read_line_containing("finished after").trim_start_matches("finished after ").parse();
        let code = self.wrapper.wait().code;
        assert_eq!(self.cluster.holder_count("a"), 0);
        (count.unwrap(), code)
    }
}

fn descendants(pid: i32) -> Vec<i32> {
    let children = child_pids(pid.cast_unsigned());
    children.into_iter().flat_map(|child| [child].into_iter().chain(descendants(child))).collect()
}

fn name(pid: i32) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default().trim_end().to_owned()
}

#[test]
fn job_behind_shell_gets_one_sigterm_and_finishes_under_the_lock() {
    for verb in ["lock a", "elect a", "lock a --signal-group"] {
        let mut job = Job::start(&format!("{verb} -- {BEHIND_SHELL}"));
        job.wrapper.signal(Signal::TERM);
        job.wrapper.read_line_containing(WAITING_NOTICE);
        assert_eq!(job.finish(), (1, 143), "{verb}");
    }
}

/// The parent stops its child in its own way, as Celery and Terraform do. The child gets SIGTERM only as an orphan.
#[test]
fn child_is_signaled_only_after_its_parent_has_ended() {
    let parent = r#"trap "echo parent-signaled" TERM; sh -c "$JOB" & wait; wait"#;
    let mut job = Job::start(&format!(r#"lock a -- sh -c 'sh -c "$0"; exit $?' '{parent}'"#));
    job.wrapper.signal(Signal::TERM);
    job.wrapper.read_line_containing(WAITING_NOTICE);
    kill_process(Pid::from_raw(job.pid).unwrap(), Signal::HUP).unwrap();
    assert_eq!(job.wrapper.read_line_containing("finished after"), "finished after 0");

    let mut job = Job::start(r#"lock a -- sh -c 'sh -c "$0"; exit $?' 'sh -c "$JOB"; exit $?'"#);
    job.wrapper.signal(Signal::TERM);
    job.wrapper.read_line_containing(WAITING_NOTICE);
    assert_eq!(job.finish(), (1, 143));
}

#[test]
fn further_sigterm_is_forwarded_and_does_not_kill() {
    let mut job = Job::start(&format!("lock a -- {BEHIND_SHELL}"));
    for _ in 0..2 {
        job.wrapper.signal(Signal::TERM);
        job.wrapper.read_line_containing("signaled");
    }
    job.wrapper.read_line_containing(WAITING_NOTICE);
    assert_eq!(job.finish(), (2, 143));
}

#[test]
#[cfg_attr(feature = "posix-fallbacks", ignore = "needs a witness")]
fn stop_signal_to_every_process_is_not_forwarded() {
    for (flags, signal) in [("", Signal::TERM), ("--signal-group", Signal::TERM), ("", Signal::INT)] {
        let mut job = Job::start(&format!(r#"lock a {flags} -- sh -c "$JOB""#));
        job.broadcast(signal);
        assert_eq!(job.finish(), (1, 0), "{flags} {signal:?}");
    }
}

#[test]
#[cfg_attr(feature = "posix-fallbacks", ignore = "needs a witness")]
fn signal_to_every_process_is_not_repeated_for_job_behind_shell() {
    let mut job = Job::start(&format!("lock a -- {BEHIND_SHELL}"));
    job.broadcast(Signal::TERM);
    job.wrapper.read_line_containing(WAITING_NOTICE);
    // The next stop is for the wrapper alone.
    job.wrapper.signal(Signal::TERM);
    job.wrapper.read_line_containing("signaled");
    assert_eq!(job.finish(), (2, 143));
}

/// A signal that waited for the witness could be dropped, or merged with the next one.
#[test]
#[cfg_attr(feature = "posix-fallbacks", ignore = "needs a witness")]
fn signal_that_is_no_stop_is_forwarded_regardless_of_the_witness() {
    let mut job = Job::start(r#"lock a -- sh -c "$JOB""#);
    for signal in [Signal::USR1, Signal::WINCH, Signal::USR1] {
        kill_process(job.wait_for_witness(), signal).unwrap();
        job.wrapper.signal(signal);
        job.wrapper.read_line_containing("signaled");
    }
    assert_eq!(job.finish(), (3, 0));
}

/// gunicorn adds a worker for each SIGTTIN, and removes one for each SIGTTOU.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs setsid")]
fn sigttin_and_sigttou_are_forwarded_without_a_terminal() {
    let mut job = Job::start_line(r#"setsid leasehold lock a -- sh -c "$JOB""#);
    for signal in [Signal::TTIN, Signal::TTIN, Signal::TTOU] {
        job.wrapper.signal(signal);
        job.wrapper.read_line_containing("signaled");
    }
    assert_eq!(job.finish(), (3, 0));
}

/// Simulates `pkill leasehold`, and `kill $(pidof leasehold)`.
#[test]
fn signal_to_all_leasehold_processes_is_forwarded() {
    let mut job = Job::start(r#"lock a -- sh -c "$JOB""#);
    let wrapper = job.wrapper.pid().cast_signed();
    // Otherwise this could find the witness before its exec, and signal it long after that.
    if !cfg!(feature = "posix-fallbacks") {
        job.wait_for_witness();
    }
    let executable = |pid: i32| std::fs::read_link(format!("/proc/{pid}/exe")).ok();
    for pid in descendants(wrapper).into_iter().filter(|pid| executable(*pid) == executable(wrapper)) {
        kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap();
    }
    job.wrapper.signal(Signal::TERM);
    job.wrapper.read_line_containing("signaled");
    assert_eq!(job.finish(), (1, 0));
}

/// A shell starts a background job with SIGINT ignored, so only SIGTERM can end it.
#[test]
fn process_that_ignores_the_signal_of_the_stop_gets_sigterm() {
    let mut job = Job::start(r#"lock a -- sh -c 'sh -c "$JOB" & wait'"#);
    job.wrapper.signal(Signal::INT);
    job.wrapper.read_line_containing(WAITING_NOTICE);
    assert_eq!(job.finish(), (1, 130));
}

#[test]
fn job_finishes_under_the_lock_after_ctrl_c_has_ended_its_shell() {
    let cluster = Cluster::start();
    let mut terminal = open_terminal(&cluster);
    let job = r#"trap \"echo signaled-\$((1 + 1))\" TERM; trap exit HUP; echo ready-\$((1 + 1)); while :; do sleep 0.02; done"#;
    terminal.type_keys(&format!("leasehold lock a -- sh -c 'sh -c \"{job}\" & wait'\n"));
    terminal.expect("ready-2");
    terminal.type_keys("\x03");
    terminal.expect("signaled-2");
    terminal.expect(WAITING_NOTICE);
    assert_eq!(cluster.holder_count("a"), 1);
    let token = cluster.get_lock("a")["holders"][0]["token"].as_str().unwrap().to_owned();
    cluster.run(["force-release", "a", &token, "--reason", "test"]).expect_success();
    terminal.expect("lost a");
}

#[test]
fn killed_wrapper_and_lost_lock_still_end_a_stopping_job() {
    for is_killed in [true, false] {
        let mut job = Job::start(&format!("lock a --ttl 10m -- {BEHIND_SHELL}"));
        job.wrapper.signal(Signal::TERM);
        job.wrapper.read_line_containing("signaled");
        if is_killed {
            job.wrapper.signal(Signal::KILL);
        } else {
            let token = job.cluster.get_lock("a")["holders"][0]["token"].as_str().unwrap().to_owned();
            job.cluster.run(["force-release", "a", &token, "--reason", "test"]).expect_success();
        }
        assert_eq!(job.wrapper.wait().code, if is_killed { 137 } else { 76 });
        assert!(!is_alive(job.pid) && job.cluster.holder_count("a") == 0);
    }
}

#[test]
fn maximum_hold_still_ends_a_stopping_job() {
    let job = Job::start(&format!("lock a --ttl 6s --max-hold 2s -- {BEHIND_SHELL}"));
    job.wrapper.signal(Signal::TERM);
    assert_eq!((job.wrapper.wait().code, is_alive(job.pid)), (76, false));
}

/// A reload, a dump or a cancelled query is no stop, so what the command leaves behind later is killed.
#[test]
fn leftover_is_killed_after_a_signal_that_has_not_ended_the_command() {
    let helper = "trap : TERM HUP INT QUIT; echo ready $$; while :; do sleep 0.02; done";
    for signal in [Signal::HUP, Signal::INT, Signal::QUIT] {
        // A shell would start its background job with SIGINT and SIGQUIT ignored.
        let script = r#"ulimit -c 0; trap "exit 3" HUP INT QUIT; env --default-signal sh -c "$0" & wait"#;
        let job = Job::start(&format!("lock a -- sh -c '{script}' '{helper}'"));
        job.wrapper.signal(signal);
        assert_eq!((job.wrapper.wait().code, is_alive(job.pid)), (3, false), "{signal:?}");
    }
}

/// Shells and the JVM report a signal in their exit code, after their own cleanup.
#[test]
fn sigint_is_a_stop_if_the_command_exits_with_130() {
    let mut job = Job::start(r#"lock a -- sh -c 'trap "exit 130" INT; sh -c "$JOB" & wait'"#);
    job.wrapper.signal(Signal::INT);
    job.wrapper.read_line_containing(WAITING_NOTICE);
    assert_eq!(job.finish(), (1, 130));
}

#[test]
fn suspended_child_is_resumed_to_handle_the_stop() {
    let script = "env --default-signal sh -c \"$0\" & wait";
    let job = Job::start(&format!("lock a -- sh -c '{script}' 'echo ready $$; exec sleep 1000'"));
    kill_process(Pid::from_raw(job.pid).unwrap(), Signal::STOP).unwrap();
    job.wrapper.signal(Signal::INT);
    assert_eq!((job.wrapper.wait().code, is_alive(job.pid)), (130, false));
}
