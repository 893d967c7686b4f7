//! Tests that `leasehold lock NAME --` is transparent: each script must give the same result with and without it.

use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use crate::support::{Cluster, RunOutput, report_skipped, run};

/// Pairs of a description and a script. `$UNDER` expands to `leasehold lock ... --`, or to nothing for the reference
/// run.
const SHELL_CASES: [(&str, &str); 22] = [
    ("its exit code", "$UNDER sh -c 'exit 3'"),
    ("no such program", "$UNDER /no/such/program 2>/dev/null; echo $?"),
    ("a file that is no program", "$UNDER /dev/null 2>/dev/null; echo $?"),
    ("its death by a signal of its own", "$UNDER sh -c 'kill -TERM $$'; echo $?"),
    // Compare only the last digits of the mask, because the C library ignores some internal signals.
    (
        "what it ignores",
        "trap '' PIPE HUP USR1 TSTP; $UNDER sed -n 's/SigIgn:.*\\(.......\\)$/\\1/p; /SigBlk/p' /proc/self/status",
    ),
    ("what it blocks", "env --block-signal=USR1,TERM,RTMIN $UNDER grep SigBlk /proc/self/status"),
    ("that it ignores nothing", "$UNDER sed -n 's/SigIgn:.*\\(.......\\)$/\\1/p' /proc/self/status"),
    ("its input and output", "echo one | $UNDER sh -c 'read x; echo $x; echo two >&2; cat'"),
    ("open files", "exec 7>out 8</dev/zero; $UNDER sh -c 'echo seven >&7; readlink /proc/$$/fd/8'; cat out"),
    (
        "that its reader waits for it only",
        "$UNDER sh -c 'echo a; exec >&-; while [ ! -e read ]; do sleep 0.01; done' | (cat; : >read)",
    ),
    (
        "that its writer sees it close",
        "(trap '' PIPE; while echo y; do sleep 0.01; done 2>/dev/null; : >seen) | $UNDER sh -c 'exec <&-; while [ ! -e seen ]; do sleep 0.01; done'",
    ),
    ("limits and masks", "umask 027; ulimit -n 99; nice -n 3 $UNDER sh -c 'umask; ulimit -n; nice; pwd'"),
    ("variables", "A='b  c' $UNDER sh -c 'echo \"$A\"'"),
    (
        "sockets of a service",
        "LISTEN_FDS=1 exec sh -c 'LISTEN_PID=$$ exec $UNDER sh -c \"[ \\$LISTEN_PID = \\$\\$ ] && echo \\$LISTEN_FDS\"'",
    ),
    (
        "the watchdog of a service",
        "exec sh -c 'WATCHDOG_PID=$$ exec $UNDER sh -c \"[ \\$WATCHDOG_PID = \\$\\$ ] && echo mine\"'",
    ),
    ("a process that is not meant", "LISTEN_PID=1 $UNDER sh -c 'echo $LISTEN_PID'"),
    ("timeout", "timeout 0.3 $UNDER sleep 1000; echo $?"),
    ("nohup and setsid", "nohup setsid -w $UNDER sh -c 'kill -HUP $$; echo on; exit 4' 2>/dev/null; echo $?"),
    ("no variables at all", "env -i $UNDER /bin/sh -c 'echo on'"),
    ("the first process of a container", "unshare -pf --mount-proc $UNDER sh -c '(sleep 0.01 &); exit 5'; echo $?"),
    (
        "a container without /proc",
        "unshare -m sh -c 'mount -t tmpfs none /proc && exec \"$@\"' - $UNDER sh -c 'exit 5'; echo $?",
    ),
    (
        "a container where nothing can be written",
        // Bind-mount /tmp rather than mounting a tmpfs over it, which would hide a checkout under /tmp.
        "unshare -m sh -c 'mount --rbind /tmp /tmp; for d in / /tmp; do mount -o remount,bind,ro $d; done; exec \"$@\"' - $UNDER sh -c 'exit 5'; echo $?",
    ),
];

const CATCHABLE_SIGNALS: &str = "TERM HUP USR1 USR2 ALRM VTALRM PROF IO URG ABRT WINCH";
const USES_FALLBACKS: bool = cfg!(feature = "posix-fallbacks");
const LINUX_SIGNALS: &str = if USES_FALLBACKS { "" } else { "PWR" };

/// Sends signals to the started process, first with a command that traps them, then with one that does not.
const SIGNAL_SCRIPT: &str = r#"
for signal in $SIGNALS; do
  mkfifo ready
  $UNDER sh -c 'trap "echo told; exit 7" $0; echo >ready; while :; do sleep 0.01; done' $signal & read x <ready
  kill -$signal $!; wait $!; echo "$signal: $?"; rm ready
done
ulimit -c 0
for signal in TERM HUP USR1 ALRM ABRT; do
  mkfifo ready
  $UNDER sh -c 'echo >ready; exec sleep 1000' & read x <ready
  kill -$signal $!; wait $!; echo "$signal: $?"; rm ready
done 2>/dev/null
"#;

/// Runs a script in a temporary directory, with `$UNDER` set to `wrapper`.
fn run_script(script: &str, wrapper: &str) -> RunOutput {
    let dir = tempfile::tempdir().unwrap();
    // Use a symlink, because the shell splits `$UNDER` at spaces and the binary's path may contain some.
    symlink(env!("CARGO_BIN_EXE_leasehold"), dir.path().join("leasehold")).unwrap();
    let mut shell = Command::new("sh");
    shell
        .args(["-c", script])
        .env("UNDER", wrapper)
        .env("SIGNALS", format!("{CATCHABLE_SIGNALS} {LINUX_SIGNALS}"))
        .current_dir(dir.path());
    let mut run = run(shell.stdin(Stdio::null()));
    run.stdout = run.stdout.replace(dir.path().to_str().unwrap(), "FOLDER");
    run
}

#[test]
fn command_behaves_identically_with_and_without_lock() {
    let cluster = Cluster::start();
    let wrapped = format!("./leasehold lock a --endpoints {} --", cluster.endpoints);
    let may_unshare = Command::new("unshare").args(["-m", "true"]).output().is_ok_and(|run| run.status.success());
    for (case, script) in SHELL_CASES.into_iter().chain([("signals", SIGNAL_SCRIPT)]) {
        if script.contains("unshare") && USES_FALLBACKS {
            report_skipped(&format!("{case}: the fallbacks do not support Linux containers"));
            continue;
        }
        if script.contains("unshare") && !may_unshare {
            report_skipped(&format!("{case}: this user may not make namespaces"));
            continue;
        }
        let (unwrapped, wrapped) = (run_script(script, ""), run_script(script, &wrapped));
        assert_eq!(
            (wrapped.code, &wrapped.stdout),
            (unwrapped.code, &unwrapped.stdout),
            "{case}: {wrapped:?}, alone {unwrapped:?}"
        );
    }
}
