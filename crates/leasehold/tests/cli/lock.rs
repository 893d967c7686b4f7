//! Tests for `leasehold lock NAME -- CMD` against a real node.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::Signal;

use crate::support::{BackgroundProcess, Cluster, assert_fails, eventually, is_alive, path_with_binary};

/// Prints "ready", then runs until it is signaled, at which point it prints "told" and exits with 7.
const SIGNAL_TRAP_SCRIPT: &str = "trap 'echo told; exit 7' TERM INT HUP; echo ready; while :; do sleep 0.02; done";

#[test]
fn command_receives_lock_variables_and_determines_exit_code() {
    let cluster = Cluster::start();
    let script = "echo $LEASEHOLD_LOCK $LEASEHOLD_TOKEN $LEASEHOLD_LEASE; cat; exit 3";
    let mut process =
        BackgroundProcess::start(cluster.command(["lock", "a", "--", "sh", "-c", script]).stdin(Stdio::piped()));
    process.child.stdin.take().unwrap().write_all(b"from stdin\n").unwrap();
    let line = process.read_line();
    let run = process.wait();
    assert_eq!((run.code, run.stdout.as_str()), (3, "from stdin\n"), "{run:?}");
    let words: Vec<&str> = line.split(' ').collect();
    assert_eq!((words.len(), words[0]), (3, "a"));
    words[1].parse::<u64>().unwrap();
    assert_eq!(cluster.run(["acquire", "a", "--try"]).code, 0, "it was released");
}

#[test]
fn lock_is_renewed_while_command_runs() {
    let cluster = Cluster::start();
    let mut process = BackgroundProcess::start(&mut cluster.command([
        "lock",
        "a",
        "--ttl",
        "3s",
        "--",
        "sh",
        "-c",
        SIGNAL_TRAP_SCRIPT,
    ]));
    assert_eq!(process.read_line(), "ready");
    // Wait for longer than the TTL, so that the lease must have been renewed.
    eventually("more than a ttl", || process.elapsed() > Duration::from_secs(5));
    let tried = cluster.run(["acquire", "a", "--try"]);
    process.signal(Signal::TERM);
    let run = process.wait();
    assert_eq!((tried.code, run.code), (75, 7), "{tried:?} {run:?}");
}

#[test]
fn lock_is_released_if_command_cannot_be_executed() {
    let cluster = Cluster::start();
    assert_eq!(cluster.run(["lock", "a", "--", "/nowhere/at/all"]).code, 127);
    assert_eq!(cluster.run(["lock", "a", "--", "/"]).code, 126);
    assert_eq!(cluster.run(["acquire", "a", "--try"]).code, 0);
}

/// In Consul #797, the wrapper exited but its command kept running.
#[test]
fn consul_797_signals_are_forwarded_to_command() {
    let cluster = Cluster::start();
    for signal in [Signal::TERM, Signal::INT, Signal::HUP] {
        let mut process =
            BackgroundProcess::start(&mut cluster.command(["lock", "a", "--", "sh", "-c", SIGNAL_TRAP_SCRIPT]));
        assert_eq!(process.read_line(), "ready");
        process.signal(signal);
        let run = process.wait();
        assert_eq!((run.code, run.stdout.as_str()), (7, "told\n"), "{signal:?}: {run:?}");
    }
    let mut process =
        BackgroundProcess::start(&mut cluster.command(["lock", "a", "--", "sh", "-c", "echo ready; exec sleep 1000"]));
    assert_eq!(process.read_line(), "ready");
    process.signal(Signal::TERM);
    assert_eq!(process.wait().code, 128 + 15);
}

/// In Consul #1210, the wrapper dumped core but its command kept running.
#[test]
fn consul_1210_sigquit_is_forwarded_to_command() {
    let cluster = Cluster::start();
    let script = "trap 'echo told; exit 7' QUIT; echo ready; while :; do sleep 0.02; done";
    let mut process = BackgroundProcess::start(&mut cluster.command(["lock", "a", "--", "sh", "-c", script]));
    assert_eq!(process.read_line(), "ready");
    process.signal(Signal::QUIT);
    let run = process.wait();
    assert_eq!((run.code, run.stdout.as_str()), (7, "told\n"), "{run:?}");
}

#[test]
fn signal_group_forwards_sigterm_to_whole_process_group() {
    let cluster = Cluster::start();
    let script = "trap 'wait; echo parent; exit 7' TERM; \
                  sh -c 'trap \"echo child; exit 0\" TERM; echo ready; while :; do sleep 0.02; done' & wait";
    for subcommand in ["lock", "elect"] {
        let args = [subcommand, "a", "--signal-group", "--", "sh", "-c", script];
        let mut process = BackgroundProcess::start(&mut cluster.command(args));
        assert_eq!(process.read_line(), "ready");
        process.signal(Signal::TERM);
        let run = process.wait();
        assert_eq!((run.code, run.stdout.as_str()), (7, "child\nparent\n"), "{run:?}");
    }
}

/// The parent stops its child with SIGUSR1. A signal to the group would reach the child first, and end it otherwise.
#[test]
fn only_sigterm_is_forwarded_to_command_alone() {
    let cluster = Cluster::start();
    let script = "trap 'kill -USR1 $!; wait; exit 7' TERM; trap 'wait; exit 7' HUP; sh -c 'trap \"echo asked; exit\" USR1; \
                  trap \"echo signaled; exit\" HUP; echo ready; while :; do sleep 0.02; done' & wait";
    for (signal, output) in [(Signal::TERM, "asked\n"), (Signal::HUP, "signaled\n")] {
        let mut process = BackgroundProcess::start(&mut cluster.command(["lock", "a", "--", "sh", "-c", script]));
        assert_eq!(process.read_line(), "ready");
        process.signal(signal);
        let run = process.wait();
        assert_eq!((run.code, run.stdout.as_str()), (7, output), "{run:?}");
    }
}

#[test]
fn max_hold_stops_command_while_the_wrapper_is_suspended() {
    let cluster = Cluster::start();
    let arguments = ["lock", "a", "--ttl", "1h", "--max-hold", "3s", "--", "sh", "-c", SIGNAL_TRAP_SCRIPT];
    let mut process = BackgroundProcess::start(&mut cluster.command(arguments));
    assert_eq!(process.read_line(), "ready");
    process.signal(Signal::STOP);
    assert_eq!(process.read_line(), "told");
    process.signal(Signal::CONT);
    assert_fails(process.wait(), 76, "lost a: its maximum hold of 3s has passed");
    assert_eq!(cluster.holder_count("a"), 0);
}

#[test]
fn max_hold_stops_command_and_exits_76() {
    let cluster = Cluster::start();
    // The second command needs SIGKILL. Both outlive their TTL first.
    for trap in ["echo told; exit 0", ""] {
        let script = format!("trap '{trap}' TERM; while :; do sleep 0.02; done");
        let run = cluster.run(["lock", "a", "--ttl", "3s", "--max-hold", "3500ms", "--", "sh", "-c", &script]);
        assert_eq!((run.code, run.stdout.is_empty(), cluster.holder_count("a")), (76, trap.is_empty(), 0), "{run:?}");
        assert!(run.stderr.contains("lost a: its maximum hold of 3s 500ms has passed"), "{run:?}");
    }
    assert_eq!(cluster.run(["lock", "a", "--max-hold", "1h", "--", "sh", "-c", "exit 3"]).code, 3);
    let contradictory = cluster.run(["lock", "a", "--max-hold", "1s", "--at-least", "2s", "--", "true"]);
    assert_fails(contradictory, 64, "--at-least is longer than --max-hold");
    let shared = cluster.run(["lock", "a", "--max-hold", "1h", "--session", &"1".repeat(32), "--", "true"]);
    assert!(shared.code != 0 && shared.stderr.contains("cannot be used with"), "{shared:?}");
}

/// Under a service manager there is no terminal or shell to signal the command, so the wrapper must forward the
/// signals.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn sigtstp_and_sigcont_are_forwarded_without_terminal() {
    let cluster = Cluster::start();
    // The script must not spawn anything when the stop signal arrives: a shell that is blocked in vfork does not stop,
    // while its child does.
    let script = "trap 'echo back; exit 3' CONT; sleep 60 & echo $$; wait";
    let lock = cluster.command(["lock", "a", "--", "sh", "-c", script]);
    // `setsid` execs the wrapper in a new session without a terminal.
    let mut detached = Command::new("setsid");
    detached.arg(lock.get_program()).args(lock.get_args());
    detached.envs(lock.get_envs().filter_map(|(name, value)| Some((name, value?))));
    let mut process = BackgroundProcess::start(&mut detached);
    let status = format!("/proc/{}/status", process.read_line());
    process.signal(Signal::TSTP);
    eventually("the stop", || std::fs::read_to_string(&status).unwrap().contains("State:\tT"));
    process.signal(Signal::CONT);
    let run = process.wait();
    assert_eq!((run.code, run.stdout.as_str()), (3, "back\n"), "{run:?}");
}

/// Under `nohup` or in a script's background job, the command must inherit the ignored signals.
#[test]
fn ignored_signals_stay_ignored_in_wrapper_and_command() {
    let cluster = Cluster::start();
    let wrapper = "trap '' HUP INT; exec leasehold lock a -- sh -c \"$SCRIPT\"";
    let script = "kill -HUP $$; kill -INT $$; echo ready; read end; echo done";
    let mut shell = std::process::Command::new("sh");
    shell
        .args(["-c", wrapper])
        .env("PATH", path_with_binary())
        .env("SCRIPT", script)
        .env("LEASEHOLD_ENDPOINTS", &cluster.endpoints);
    let mut process = BackgroundProcess::start(shell.stdin(Stdio::piped()));
    assert_eq!(process.read_line(), "ready");
    process.signal(Signal::HUP);
    process.signal(Signal::INT);
    process.child.stdin.take().unwrap().write_all(b"now\n").unwrap();
    let run = process.wait();
    assert_eq!((run.code, run.stdout.as_str()), (0, "done\n"), "{run:?}");
}

/// The command inherits the descriptor itself, so any input that it does not read remains for the next reader.
#[test]
fn stdin_is_passed_through_unbuffered() {
    let cluster = Cluster::start();
    let lines = cluster.dir.path().join("lines");
    std::fs::write(&lines, "one\ntwo\n").unwrap();
    let script = "leasehold lock a -- sh -c 'read x; echo 1=$x'; read y; echo 2=$y";
    let mut shell = std::process::Command::new("sh");
    shell.args(["-c", script]).env("PATH", path_with_binary()).env("LEASEHOLD_ENDPOINTS", &cluster.endpoints);
    shell.stdin(std::fs::File::open(lines).unwrap());
    let run = crate::support::run(&mut shell);
    assert_eq!(run.stdout, "1=one\n2=two\n", "{run:?}");
}

/// In Consul #4439, a process that was waiting for the lock could not be interrupted.
#[test]
fn consul_4439_signal_while_waiting_cancels_request() {
    let cluster = Cluster::start();
    let (token, _) = cluster.acquire("a");
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143), (Signal::QUIT, 131)] {
        let process = BackgroundProcess::start(&mut cluster.command(["lock", "a", "--", "echo", "ran"]));
        eventually("the queue", || cluster.waiter_count("a") == 1);
        process.signal(signal);
        let run = process.wait();
        assert_eq!((run.code, run.stdout.as_str()), (code, ""), "{run:?}");
        assert_eq!(cluster.waiter_count("a"), 0, "the wait was cancelled before the process ended");
    }
    assert_eq!(cluster.run(["release", "a", &token]).code, 0);
}

#[test]
fn failed_acquire_exits_75_without_running_command() {
    let cluster = Cluster::start();
    cluster.acquire("a");
    for flags in [&["--try"][..], &["--wait", "200ms"]] {
        let run = crate::support::run(cluster.command(["lock", "a"]).args(flags).args(["--", "echo", "ran"]));
        assert_eq!((run.code, run.stdout.as_str()), (75, ""), "{run:?}");
        assert!(!run.stderr.is_empty());
    }
}

#[test]
fn leftover_processes_are_terminated_before_wrapper_exits() {
    let cluster = Cluster::start();
    let run = cluster.run(["lock", "a", "--", "sh", "-c", "sleep 1000 >/dev/null 2>&1 & echo $!"]);
    assert_eq!(run.code, 0, "{run:?}");
    assert!(!is_alive(run.stdout.trim().parse().unwrap()));
}

#[test]
fn command_can_exit_gracefully_when_lease_is_expiring() {
    let cluster = Cluster::start();
    let mut process = BackgroundProcess::start(&mut cluster.command([
        "lock",
        "a",
        "--ttl",
        "6s",
        "--",
        "sh",
        "-c",
        SIGNAL_TRAP_SCRIPT,
    ]));
    assert_eq!(process.read_line(), "ready");
    cluster.signal_all(Signal::STOP);
    assert_eq!(process.read_line(), "told");
    cluster.signal_all(Signal::CONT);
    assert_eq!(process.wait().code, 76, "lock loss overrides the command's exit code");
}

#[test]
fn release_by_another_client_terminates_command_and_exits_76() {
    let cluster = Cluster::start();
    // The wrapper detects the loss by the next renewal at the latest.
    let script = "trap 'echo told; exit 0' TERM; echo $LEASEHOLD_TOKEN; while :; do sleep 0.02; done";
    let mut process =
        BackgroundProcess::start(&mut cluster.command(["lock", "a", "--ttl", "3s", "--", "sh", "-c", script]));
    let token = process.read_line();
    assert_eq!(cluster.run(["release", "a", &token]).code, 0);
    let run = process.wait();
    assert_eq!((run.code, run.stdout.as_str()), (76, "told\n"), "{run:?}");
}
