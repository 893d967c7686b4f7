//! Tests that a lock stays held while a process of its job is left that cannot be named, listed or killed.

use std::process::Command;

use rustix::process::{Pid, Signal, geteuid, kill_process};

use crate::support::processes::child_pids;
use crate::support::{BackgroundProcess, Cluster, eventually, is_alive, path_with_binary, report_skipped};

/// An ordinary user who can start a process as another user but cannot signal it, as with `sudo`. The third capability
/// lets that user run a binary in root's home directory.
const AS_ORDINARY_USER: &str = "setpriv --reuid 65533 --regid 65533 --clear-groups \
                                --inh-caps +setuid,+setgid,+dac_override --ambient-caps +setuid,+setgid,+dac_override";
const OTHER_USERS_JOB: &str =
    "setpriv --reuid 65534 --regid 65534 --clear-groups sh -c 'echo ready $$; exec sleep 200'";
const SURVIVOR_NOTICE: &str = "still running after SIGKILL: ";

/// Runs a shell line with both outputs in one pipe. Returns it with the pid that its job prints after `ready`.
fn start(cluster: &Cluster, line: &str) -> (BackgroundProcess, i32) {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("exec {line} 2>&1")]);
    shell.env("PATH", path_with_binary()).env("LEASEHOLD_ENDPOINTS", &cluster.endpoints);
    let mut wrapper = BackgroundProcess::start(&mut shell);
    let pid = wrapper.read_line_containing("ready ").trim_start_matches("ready ").parse().unwrap();
    (wrapper, pid)
}

/// Returns whether this user can run commands behind `prefix`.
fn can_use(prefix: &str) -> bool {
    let probe = Command::new("sh").args(["-c", &format!("{prefix} true")]).output();
    let can_use = geteuid().is_root() && probe.is_ok_and(|output| output.status.success());
    if !can_use {
        report_skipped(&format!("`{prefix}` needs root; no process is hidden from `lock` or protected from it"));
    }
    can_use
}

/// Waits for twice the TTL of these tests, so that a lock that is no longer renewed is granted.
fn assert_stays_held(cluster: &Cluster) {
    assert_eq!(cluster.run(["lock", "a", "--wait", "6s", "--", "true"]).code, 75);
}

fn kill(pid: i32) {
    kill_process(Pid::from_raw(pid).unwrap(), Signal::KILL).unwrap();
}

/// Linux cuts a name such as `sauvegarde-du-été.sh` at 15 bytes, inside a character.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "writes to /proc")]
fn process_whose_name_is_not_utf8_is_stopped() {
    let cluster = Cluster::start();
    let job = r#"printf "sauvegarde-du-\303" >/proc/self/comm; trap "echo signaled; exit" TERM; echo ready $$; while :; do sleep 0.02; done"#;
    let (mut wrapper, pid) = start(&cluster, &format!(r#"leasehold lock a -- sh -c 'sh -c "$0"; exit $?' '{job}'"#));
    wrapper.signal(Signal::TERM);
    wrapper.read_line_containing("signaled");
    assert_eq!((wrapper.wait().code, is_alive(pid)), (143, false));
}

#[test]
fn process_that_cannot_be_killed_keeps_the_lock() {
    if !can_use(AS_ORDINARY_USER) {
        return;
    }
    let cluster = Cluster::start();
    let mut wrappers = Vec::new();
    for (name, flags) in [("a", "--max-hold 1s"), ("killed-wrapper", ""), ("killed-reaper", "")] {
        let line = format!("{AS_ORDINARY_USER} leasehold lock {name} --ttl 3s {flags} -- {OTHER_USERS_JOB}");
        let (mut wrapper, pid) = start(&cluster, &line);
        match name {
            "killed-wrapper" => {
                wrapper.signal(Signal::TERM);
                wrapper.read_line_containing(&format!("no permission to stop the command ({pid})"));
                wrapper.signal(Signal::KILL);
            }
            "killed-reaper" => kill(child_pids(wrapper.pid())[0]),
            _ => {}
        }
        let notice = wrapper.read_line_containing(SURVIVOR_NOTICE);
        assert!(notice.contains(&format!("sleep ({pid})")) && notice.contains("no permission"), "{name}: {notice}");
        wrappers.push((name, wrapper, pid));
    }
    assert_stays_held(&cluster);
    for ((name, wrapper, pid), code) in wrappers.into_iter().zip([76, 137, 70]) {
        assert_eq!(cluster.holder_count(name), 1, "{name}");
        kill(pid);
        assert_eq!(wrapper.wait().code, code, "{name}");
        eventually("the release", || cluster.holder_count(name) == 0);
    }
}

#[test]
#[cfg_attr(feature = "posix-fallbacks", ignore = "needs Linux's F_SETSIG")]
fn process_group_of_ordinary_user_dies_when_reaper_of_suspended_wrapper_is_killed() {
    if !can_use(AS_ORDINARY_USER) {
        return;
    }
    let cluster = Cluster::start();
    let job = "sh -c 'sleep 200 & echo ready $!; wait'";
    let (wrapper, pid) = start(&cluster, &format!("{AS_ORDINARY_USER} leasehold lock a -- {job}"));
    wrapper.signal(Signal::STOP);
    kill(child_pids(wrapper.pid())[0]);
    eventually("the end of the shell's child", || !is_alive(pid));
    wrapper.signal(Signal::CONT);
    assert_eq!((wrapper.wait().code, cluster.holder_count("a")), (70, 0));
}

#[test]
#[cfg_attr(feature = "posix-fallbacks", ignore = "needs a subreaper")]
fn process_that_cannot_be_listed_keeps_the_lock() {
    let without_proc = r#"unshare -m sh -c 'mount -t tmpfs none /proc && exec "$@"' -"#;
    if !can_use(without_proc) {
        return;
    }
    let cluster = Cluster::start();
    // The pipe keeps the command running until the daemon has left its process group.
    let daemon = r#"sh -c 'setsid -f sh -c "echo ready \$\$; exec sleep 200 >&- 2>&-" | cat'"#;
    let (mut wrapper, pid) = start(&cluster, &format!("{without_proc} leasehold lock a --ttl 3s -- {daemon}"));
    assert!(wrapper.read_line_containing(SURVIVOR_NOTICE).contains("cannot be listed"));
    assert_stays_held(&cluster);
    kill(pid);
    assert_eq!((wrapper.wait().code, cluster.holder_count("a")), (0, 0));
}
