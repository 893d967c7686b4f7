//! Tests for the `leasehold serve` and `leasehold dev` processes: startup and shutdown.

mod restore;
mod separate_nodes;
mod settings;

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{
    Cluster, eventually, eventually_with_message, generate_secret_file, http_get, report_skipped, wait_until_ready,
};

const FREE_PORTS: [&str; 6] =
    ["--listen", "127.0.0.1:0", "--peer-listen", "127.0.0.1:0", "--http-listen", "127.0.0.1:0"];

fn leasehold() -> Command {
    let mut command = crate::support::leasehold();
    command.env_remove("LEASEHOLD_LOG");
    command
}

/// Builds the command for a single-node cluster on free ports.
fn serve_command(data_dir: &Path) -> Command {
    serve_command_with_log_format("json", data_dir)
}

fn serve_command_with_log_format(format: &str, data_dir: &Path) -> Command {
    let mut command = leasehold();
    command.args(["serve", "--node-id", "1", "--peers", "1=127.0.0.1:1", "--bootstrap", "--log-format", format]);
    command.args(FREE_PORTS).arg("--data-dir").arg(data_dir);
    command
}

fn exit_code_and_stderr(command: &mut Command) -> (i32, String) {
    let Output { status, stdout, stderr } = command.output().unwrap();
    assert!(stdout.is_empty(), "stdout is for data");
    (status.code().unwrap(), String::from_utf8(stderr).unwrap())
}

/// A running node, which is killed on drop.
struct NodeProcess {
    child: Child,
    log: Option<BufReader<std::process::ChildStderr>>,
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        let _killed = self.child.kill();
        let _reaped = self.child.wait();
    }
}

impl NodeProcess {
    /// Starts the node and waits for its "node started" log line. Also returns the fields of that line.
    fn start(mut command: Command) -> (Self, serde_json::Value) {
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let log = child.stderr.take().map(BufReader::new);
        let mut server = Self { child, log };
        loop {
            let mut line = String::new();
            assert!(server.log.as_mut().unwrap().read_line(&mut line).unwrap() > 0, "exited during startup");
            let line: serde_json::Value = serde_json::from_str(&line).unwrap();
            if line["fields"]["message"] == "node started" {
                return (server, line["fields"].clone());
            }
        }
    }

    /// Sends `signal`, and returns the exit code and the rest of the log.
    fn stop_with_signal(&mut self, signal: Signal) -> (i32, String) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
        let mut rest = String::new();
        self.log.as_mut().unwrap().read_to_string(&mut rest).unwrap();
        (self.child.wait().unwrap().code().unwrap(), rest)
    }
}

#[test]
fn exhausted_file_limit_is_reported_without_panic() {
    // Enough file descriptors for the shell to exec the server, but too few for the runtime.
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -n 5; exec \"$0\" serve --node-id 1 --peers 1=127.0.0.1:1 --data-dir /nowhere"]);
    let (code, stderr) = exit_code_and_stderr(command.arg(env!("CARGO_BIN_EXE_leasehold")).stdin(Stdio::null()));
    assert_eq!(code, 70, "{stderr}");
    assert!(stderr.contains("Too many open files") && !stderr.contains("panicked"), "{stderr}");
}

#[test]
fn port_in_use_error_names_setting_and_address() {
    let dir = tempfile::tempdir().unwrap();
    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = occupied.local_addr().unwrap().to_string();
    for flag in ["listen", "peer-listen", "http-listen", "redis-listen"] {
        let mut command = leasehold();
        command.args(["serve", "--node-id", "1", "--peers", "1=127.0.0.1:1", "--data-dir"]).arg(dir.path());
        for other in ["listen", "peer-listen", "http-listen", "redis-listen"] {
            command.arg(format!("--{other}={}", if other == flag { &address } else { "127.0.0.1:0" }));
        }
        let (code, output) = exit_code_and_stderr(&mut command);
        assert_eq!(code, 64);
        assert!(output.contains(&format!("{flag}: cannot listen on {address}")), "{output}");
    }
}

#[test]
fn every_listener_backlog_holds_connection_burst() {
    const BURST: usize = 500;
    let limit = std::fs::read_to_string("/proc/sys/net/core/somaxconn").unwrap_or_default();
    if limit.trim().parse().unwrap_or(0) < BURST {
        return report_skipped("the listen backlog: net.core.somaxconn is too low");
    }
    let dir = tempfile::tempdir().unwrap();
    let config = dir.path().join("leasehold.toml");
    let dapr = "[[dapr.stores]]\nname = 'locks'\n[[dapr.listeners]]\ngrpc = '127.0.0.1:0'\nhttp = '127.0.0.1:0'\n";
    std::fs::write(&config, dapr).unwrap();
    let mut command = serve_command(&dir.path().join("data"));
    command.args(["--redis-listen", "stack_locks.localhost:0", "--config"]).arg(config);
    let (mut server, node) = NodeProcess::start(command);
    let mut lines = server.log.as_mut().unwrap().lines().map(Result::unwrap);
    let dapr = lines.find(|line| line.contains("Dapr-only listener started")).unwrap();
    let dapr = &serde_json::from_str::<serde_json::Value>(&dapr).unwrap()["fields"];
    // A stopped node accepts nothing, so each connection stays in the backlog, even after it is closed.
    kill_process(Pid::from_child(&server.child), Signal::STOP).unwrap();
    for listener in [&node["client"], &node["peer"], &node["http"], &node["redis"], &dapr["grpc"], &dapr["http"]] {
        let address = listener.as_str().unwrap().parse().unwrap();
        let connections = (0..BURST).map_while(|_| TcpStream::connect_timeout(&address, Duration::from_secs(10)).ok());
        assert_eq!(connections.count(), BURST, "{listener} of {node} and {dapr}");
    }
}

#[test]
fn unusable_data_dir_error_names_path() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let (code, output) = exit_code_and_stderr(&mut serve_command(file.path()));
    assert_eq!(code, 64);
    assert!(output.contains("data-dir:") && output.contains(&file.path().display().to_string()), "{output}");
}

#[test]
fn node_that_joins_without_the_secret_reports_why_its_peer_is_unreachable() {
    let dir = tempfile::tempdir().unwrap();
    let (_file, secret) = generate_secret_file();
    let cluster = Cluster::start_secured(1, &secret);
    let peer = cluster.listen_addresses()[1];
    let mut command = leasehold();
    command.args(["serve", "--node-id", "2", "--peers", &format!("1={peer},2=127.0.0.1:1"), "--log-format", "json"]);
    command.args(FREE_PORTS).arg("--data-dir").arg(dir.path());
    let (_node, fields) = NodeProcess::start(command);
    let readiness = || http_get(fields["http"].as_str().unwrap(), "/readyz");
    eventually_with_message(readiness, || readiness().contains(&format!("unreachable: node 1 at {peer}: ")));
}

#[test]
fn node_becomes_ready_and_exits_cleanly_on_signal() {
    let dir = tempfile::tempdir().unwrap();
    for signal in [Signal::TERM, Signal::INT] {
        // The second iteration reuses the data directory of the first.
        let (mut server, output) = NodeProcess::start(serve_command(&dir.path().join("node")));
        wait_until_ready(output["http"].as_str().unwrap());
        let (code, rest) = server.stop_with_signal(signal);
        assert_eq!(code, 0, "{rest}");
        assert!(rest.contains("\"stopped\""), "{rest}");
    }
}

/// A failed write to the log must not panic the task that shuts down the node.
#[test]
fn node_exits_cleanly_on_sigterm_after_stderr_is_closed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut server, _) = NodeProcess::start(serve_command(dir.path()));
    server.log = None;
    kill_process(Pid::from_child(&server.child), Signal::TERM).unwrap();
    eventually("it ends", || server.child.try_wait().unwrap().is_some());
    assert_eq!(server.child.wait().unwrap().code(), Some(0));
}

/// Sends inline commands and reads `lines` lines of replies.
fn send_redis_commands(address: &str, commands: &str, lines: usize) -> Vec<String> {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    stream.write_all(commands.as_bytes()).unwrap();
    BufReader::new(stream).lines().take(lines).map(Result::unwrap).collect()
}

#[test]
fn redis_protocol_is_served_only_when_configured() {
    let dir = tempfile::tempdir().unwrap();
    let (_closed, output) = NodeProcess::start(serve_command(&dir.path().join("closed")));
    assert!(output.get("redis").is_none(), "{output}");

    let config = dir.path().join("leasehold.toml");
    std::fs::write(&config, "[redis]\nlisten = '127.0.0.1:1'\n[[redis.passwords]]\npassword = 'sesame'\n").unwrap();
    let mut command = serve_command(&dir.path().join("open"));
    command.arg("--config").arg(&config).env("LEASEHOLD_REDIS_LISTEN", "127.0.0.1:0");
    let (mut server, output) = NodeProcess::start(command);
    wait_until_ready(output["http"].as_str().unwrap());
    let address = output["redis"].as_str().unwrap();
    let replies = send_redis_commands(address, "GET k\r\nAUTH sesame\r\nSET k me NX PX 60000\r\nGET k\r\n", 5);
    assert_eq!(replies, ["-NOAUTH Authentication required.", "+OK", "+OK", "$2", "me"]);
    let (code, rest) = server.stop_with_signal(Signal::TERM);
    assert_eq!(code, 0, "{rest}");
    assert!(!rest.contains("sesame"), "{rest}");
}

#[test]
fn node_with_unsupported_format_level_exits_65_with_explanation() {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("node");
    let (mut server, output) = NodeProcess::start(serve_command(&data));
    wait_until_ready(output["http"].as_str().unwrap());
    assert_eq!(server.stop_with_signal(Signal::TERM).0, 0);
    let (code, output) = exit_code_and_stderr(serve_command(&data).args(["--level-max", "8"]));
    assert_eq!(code, 65, "{output}");
    assert!(output.contains("needs format level") && output.contains("supports level 8"), "{output}");
    let (mut server, output) = NodeProcess::start(serve_command(&data));
    wait_until_ready(output["http"].as_str().unwrap());
    assert_eq!(server.stop_with_signal(Signal::TERM).0, 0);
}

#[test]
fn two_processes_cannot_share_data_dir() {
    let dir = tempfile::tempdir().unwrap();
    let (_server, _) = NodeProcess::start(serve_command(dir.path()));
    let (code, output) = exit_code_and_stderr(&mut serve_command(dir.path()));
    assert_eq!(code, 70, "{output}");
    assert!(output.contains(&dir.path().display().to_string()), "{output}");
}

/// Runs a client subcommand and returns its stdout followed by its stderr.
fn run_client(endpoint: &str, subcommand: &[&str]) -> String {
    let Output { stdout, stderr, .. } = leasehold().args(subcommand).args(["--endpoints", endpoint]).output().unwrap();
    String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap()
}

#[test]
fn audit_lines_are_json_even_with_text_log_format() {
    let dir = tempfile::tempdir().unwrap();
    let mut command = serve_command_with_log_format("text", dir.path());
    command.env("LEASEHOLD_LOG", "leasehold::serve=info,audit=info");
    let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
    let log = child.stderr.take().map(BufReader::new);
    let mut server = NodeProcess { child, log };
    let mut startup_log = String::new();
    while !startup_log.contains("node started") {
        assert!(server.log.as_mut().unwrap().read_line(&mut startup_log).unwrap() > 0, "{startup_log}");
    }
    let endpoint = startup_log.split("client=").nth(1).and_then(|rest| rest.split(' ').next()).unwrap().to_owned();
    let token = run_client(&endpoint, &["acquire", "a", "--ttl", "60s", "-o", "json"]);
    let token = serde_json::from_str::<serde_json::Value>(&token).unwrap()["token"].as_str().unwrap().to_owned();
    run_client(&endpoint, &["force-release", "a", &token, "--reason", "it hangs"]);
    run_client(&endpoint, &["cluster", "raise-level", "--level", "99"]);
    run_client(&endpoint, &["cluster", "remove", "1"]);
    run_client(&endpoint, &["cluster", "transfer-leader", "9"]);
    run_client(&endpoint, &["limits", "set", "--namespace", "billing", "leases-max=5000", "ttl-max=default"]);
    let (code, log) = server.stop_with_signal(Signal::TERM);
    assert_eq!(code, 0, "{log}");
    let log = startup_log + &log;
    let lines = log.lines().filter(|line| line.starts_with('{'));
    let lines: Vec<serde_json::Value> = lines.map(|line| serde_json::from_str(line).unwrap()).collect();
    let audit_line = |action: &str| {
        let found: Vec<_> = lines.iter().filter(|line| line["act"] == action).collect();
        assert_eq!(found.len(), 1, "{action}: {log}");
        found[0].clone()
    };
    assert_eq!((lines.len(), &audit_line("form_cluster")["node"]), (6, &1.into()), "{log}");
    let forced = audit_line("force_release");
    assert_eq!(
        (&forced["lock"], &forced["reason"], &forced["result"]),
        (&"a".into(), &"it hangs".into(), &"done".into())
    );
    assert!(forced["peer"].as_str().unwrap().starts_with("127.0.0.1:"), "{forced}");
    assert!(forced["api"] == "connect", "{forced}");
    let rejected = audit_line("raise_level");
    assert_eq!((&rejected["level"], &rejected["target"]), (&99.into(), &"audit".into()));
    assert!(rejected["why"].as_str().unwrap().contains("not supported"), "{rejected}");
    let transfer = audit_line("transfer_leader");
    assert!(transfer["node"] == 9 && transfer["why"].as_str().unwrap().contains("no node 9"), "{transfer}");
    let limits = audit_line("set_limits");
    let fields = (&limits["namespace"], &limits["limits"], &limits["result"]);
    assert_eq!(fields, (&"billing".into(), &"leases_max=5000 ttl_ms_max=default".into(), &"done".into()));
}

#[test]
fn dev_prints_instructions_and_removes_data_on_exit() {
    let dir = tempfile::tempdir().unwrap();
    let mut child =
        leasehold().arg("dev").env("TMPDIR", dir.path()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut out = BufReader::new(child.stdout.take().unwrap());
    let mut line = String::new();
    out.read_line(&mut line).unwrap();
    assert!(line.contains("is ready"), "{line}");
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1);
    let mut text = String::new();
    while !text.contains("redis-cli -p ") {
        assert!(out.read_line(&mut text).unwrap() > 0, "{text}");
    }
    let port = text.split("redis-cli -p ").nth(1).unwrap().split(' ').next().unwrap();
    assert_eq!(send_redis_commands(&format!("127.0.0.1:{port}"), "SET a-lock me NX PX 60000\r\n", 1), ["+OK"]);
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let mut rest = String::new();
    out.read_to_string(&mut rest).unwrap();
    assert!(text.contains(" acquire my-lock"), "{text}{rest}");
    let password = text.split("Password ").nth(1).unwrap().lines().next().unwrap();
    let mut log = String::new();
    child.stderr.take().unwrap().read_to_string(&mut log).unwrap();
    assert!(password.len() == 16 && !log.contains(password), "{text}{log}");
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0, "the data is gone");
}

#[test]
fn new_data_dir_is_accessible_only_to_owner() {
    let dir = tempfile::tempdir().unwrap();
    let [missing, empty] = ["missing/data", "empty"].map(|name| dir.path().join(name));
    std::fs::create_dir(&empty).unwrap();
    let make_world_readable =
        |path: &Path| std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
    let mode_after_start = |path: &Path| {
        drop(NodeProcess::start(serve_command(path)));
        std::fs::metadata(path).unwrap().permissions().mode() & 0o777
    };
    make_world_readable(&empty);
    assert_eq!((mode_after_start(&missing), mode_after_start(&empty)), (0o700, 0o700));
    make_world_readable(&empty);
    assert_eq!(mode_after_start(&empty), 0o755, "a directory with data keeps the mode that its operator set");
}
