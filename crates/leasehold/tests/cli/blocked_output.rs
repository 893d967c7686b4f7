//! Tests that a full pipe on stdout or stderr blocks no node, renewal or supervisor.

use std::io::{self, BufRead, BufReader, PipeReader, PipeWriter, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use leasehold_command_io::{output, output_queue};
use leasehold_local_cluster::{LocalCluster, LocalClusterOptions};
use rustix::io::ioctl_fionbio;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::processes::child_pids;
use crate::support::{Cluster, eventually, is_alive, leasehold, run, send_signal};

/// Makes `panicking_process` panic.
const PANIC_VARIABLE: &str = "LEASEHOLD_TEST_PANIC";

/// Returns a pipe that is full of newlines. Writes block for as long as the reader is kept and not read.
fn full_pipe() -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = io::pipe().unwrap();
    ioctl_fionbio(&writer, true).unwrap();
    for size in [4_096, 1] {
        while writer.write(&vec![b'\n'; size]).is_ok() {}
    }
    ioctl_fionbio(&writer, false).unwrap();
    (reader, writer)
}

/// A process whose stdout and stderr are a full pipe. It is killed on drop.
struct BlockedProcess {
    child: Child,
    _reader: PipeReader,
}

impl BlockedProcess {
    fn start(command: &mut Command) -> Self {
        let (reader, writer) = full_pipe();
        Self { child: command.stdout(writer.try_clone().unwrap()).stderr(writer).spawn().unwrap(), _reader: reader }
    }

    fn exit_code(mut self) -> Option<i32> {
        eventually("the exit", || self.child.try_wait().unwrap().is_some());
        self.child.wait().unwrap().code()
    }
}

impl Drop for BlockedProcess {
    fn drop(&mut self) {
        let _killed = self.child.kill();
        let _reaped = self.child.wait();
    }
}

/// Starts a node that logs to a full pipe, and waits until it has granted a lock.
fn start_node_with_blocked_log() -> (LocalCluster, PipeReader) {
    let program = Some(Path::new(env!("CARGO_BIN_EXE_leasehold")));
    let mut cluster = LocalCluster::prepare(1, LocalClusterOptions { program, ..Default::default() }).unwrap();
    let (reader, writer) = full_pipe();
    cluster.nodes[0].log_pipe = Some(writer);
    cluster.nodes[0].variables = vec![("LEASEHOLD_LOG", "info".to_owned())];
    cluster.start_all().unwrap();
    cluster.nodes[0].log_pipe = None;
    let endpoint = &cluster.nodes[0].addresses.client;
    eventually("a grant", || run(leasehold().args(["lock", "a", "--endpoints", endpoint, "--", "true"])).code == 0);
    (cluster, reader)
}

#[test]
fn node_grants_locks_and_stops_while_its_log_is_blocked() {
    let (mut cluster, _reader) = start_node_with_blocked_log();
    cluster.nodes[0].signal(Signal::TERM);
    eventually("the exit", || cluster.nodes[0].poll_exit().inspect(|status| assert!(status.success())).is_some());
}

#[test]
fn node_writes_queued_lines_in_order_once_its_log_is_read() {
    let (cluster, reader) = start_node_with_blocked_log();
    let mut lines = BufReader::new(reader).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.contains("node started")));
    cluster.nodes[0].signal(Signal::TERM);
    assert!(lines.any(|line| line.contains("shutdown requested")));
    assert!(lines.any(|line| line.ends_with("serve: stopped")));
}

#[test]
fn node_exits_although_its_last_message_is_blocked() {
    for flag in ["--no-such-flag", "--config=/nowhere/at/all"] {
        assert_eq!(BlockedProcess::start(leasehold().args(["serve", flag])).exit_code(), Some(64), "{flag}");
    }
}

#[test]
fn panicking_process() {
    if std::env::var_os(PANIC_VARIABLE).is_some() {
        output_queue::start_for_stderr();
        output::print_notice("earlier line");
        std::thread::spawn(|| panic!("on purpose")).join().unwrap_err();
        std::process::exit(3);
    }
}

#[test]
fn panic_is_written_after_earlier_lines_and_does_not_block() {
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.args(["--exact", "blocked_output::panicking_process", "--nocapture"]).env(PANIC_VARIABLE, "1");
    let stderr = run(&mut command).stderr;
    assert!(stderr.starts_with("earlier line\nthread '<unnamed>' panicked at "), "{stderr}");
    assert!(stderr.contains("\non purpose\n"), "{stderr}");

    // The test harness writes to stdout, so only stderr can be blocked.
    let (reader, writer) = full_pipe();
    let child = command.stdout(Stdio::null()).stderr(writer).spawn().unwrap();
    assert_eq!(BlockedProcess { child, _reader: reader }.exit_code(), Some(3));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn dev_cluster_restarts_node_and_stops_while_its_output_is_blocked() {
    let dir = tempfile::tempdir().unwrap();
    let dev = BlockedProcess::start(leasehold().args(["dev", "--nodes", "2"]).env("TMPDIR", dir.path()));
    eventually("the banner", || is_blocked_on_pipe(dev.child.id()));
    let nodes = child_pids(dev.child.id());
    kill_process(Pid::from_raw(nodes[0]).unwrap(), Signal::KILL).unwrap();
    eventually("the restart", || child_pids(dev.child.id()).iter().any(|pid| !nodes.contains(pid)));
    send_signal(&dev.child, Signal::TERM);
    assert_eq!(dev.exit_code(), Some(0));
}

/// Returns whether a thread of the process waits for room in a pipe.
fn is_blocked_on_pipe(pid: u32) -> bool {
    let mut threads = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    threads.any(|thread| std::fs::read_to_string(thread.path().join("wchan")).unwrap_or_default().contains("pipe_w"))
}

/// Returns the pid that a command writes to `file`.
fn wait_for_pid(file: &Path) -> i32 {
    let read = || std::fs::read_to_string(file).ok()?.trim().parse().ok();
    eventually("the command", || read().is_some());
    read().unwrap()
}

#[test]
fn lock_kills_command_and_exits_after_loss_while_stderr_is_blocked() {
    let cluster = Cluster::start();
    let script = "trap '' TERM; echo $$ >pid; exec sleep 600";
    let mut command = cluster.command(["lock", "a", "--ttl", "10m", "--", "sh", "-c", script]);
    let lock = BlockedProcess::start(command.current_dir(cluster.dir.path()));
    let pid = wait_for_pid(&cluster.dir.path().join("pid"));
    let holder = cluster.get_lock("a")["holders"][0].clone();
    cluster.run(["force-release", "a", holder["token"].as_str().unwrap(), "--reason", "test"]).expect_success();
    assert_eq!(lock.exit_code(), Some(76));
    assert!(!is_alive(pid));
}

#[test]
fn reaper_kills_leftover_process_while_stderr_is_blocked() {
    let cluster = Cluster::start();
    let mut command = cluster.command(["lock", "a", "--ttl", "10m", "--", "sh", "-c", "sleep 600 & echo $! >pid"]);
    assert_eq!(BlockedProcess::start(command.current_dir(cluster.dir.path())).exit_code(), Some(0));
    assert!(!is_alive(wait_for_pid(&cluster.dir.path().join("pid"))));
    assert_eq!(cluster.holder_count("a"), 0);
}

#[test]
fn lock_is_released_if_command_cannot_run_while_stderr_is_blocked() {
    let cluster = Cluster::start();
    assert_eq!(BlockedProcess::start(&mut cluster.command(["lock", "a", "--", "/nowhere"])).exit_code(), Some(127));
    assert_eq!(cluster.holder_count("a"), 0);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads /proc")]
fn lock_runs_command_although_its_waiting_notice_is_blocked() {
    let cluster = Cluster::start();
    let token = cluster.run(["acquire", "a", "--ttl", "10m", "-o", "json"]).json()["token"].clone();
    let lock = BlockedProcess::start(&mut cluster.command(["lock", "a", "--", "sh", "-c", "exit 7"]));
    eventually("the notice", || is_blocked_on_pipe(lock.child.id()));
    cluster.run(["release", "a", token.as_str().unwrap()]).expect_success();
    assert_eq!(lock.exit_code(), Some(7));
}
