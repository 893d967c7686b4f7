//! Test support for running the real binary as a client and as a cluster of nodes. The tests of `bench` and
//! `chaos` in `tests/system` share it.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::process::{Child, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};
use leasehold_local_cluster::{
    LocalCluster, LocalClusterOptions, LocalNode, bind_five_digit_port, leasehold_variables,
};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::{NamedTempFile, TempDir};

use crate::binary;

pub(crate) mod processes;
pub(crate) mod signals;

/// The maximum time that a test waits before it fails. Generous enough for a heavily loaded machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns a command for the binary, with the inherited client settings removed from its environment.
pub(crate) fn leasehold() -> Command {
    signals::reset_for_children();
    let mut command = Command::new(binary());
    for name in leasehold_variables() {
        command.env_remove(name);
    }
    command.stdin(Stdio::null());
    command
}

/// Returns a `PATH` that starts with the binary's directory. Scripts call the binary by name, because its path may need
/// quoting.
pub(crate) fn path_with_binary() -> String {
    let directory = binary().parent().unwrap();
    format!("{}:{}", directory.display(), std::env::var("PATH").unwrap())
}

/// Returns a temporary file that contains a new secret, and its path.
pub(crate) fn generate_secret_file() -> (NamedTempFile, String) {
    let generated = run(leasehold().arg("secret"));
    assert_eq!(generated.code, 0, "{generated:?}");
    let mut file = NamedTempFile::new().unwrap();
    file.write_all(generated.stdout.as_bytes()).unwrap();
    let path = file.path().to_str().unwrap().to_owned();
    (file, path)
}

#[derive(Debug)]
pub(crate) struct RunOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl RunOutput {
    #[track_caller]
    pub(crate) fn expect_success(self) -> Self {
        assert_eq!(self.code, 0, "{self:?}");
        self
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

#[track_caller]
pub(crate) fn assert_fails(output: RunOutput, code: i32, text: &str) {
    assert!(output.code == code && output.stderr.contains(text), "{output:?}");
}

/// Returns the exit code as a shell would report it.
fn exit_code(status: ExitStatus) -> i32 {
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap())
}

impl From<Output> for RunOutput {
    fn from(output: Output) -> Self {
        Self {
            code: exit_code(output.status),
            stdout: String::from_utf8(output.stdout).unwrap(),
            stderr: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

pub(crate) fn sorted_keys(value: &Value) -> Vec<&str> {
    let mut keys: Vec<&str> = value.as_object().unwrap().keys().map(String::as_str).collect();
    keys.sort_unstable();
    keys
}

pub(crate) fn run(command: &mut Command) -> RunOutput {
    command.output().unwrap().into()
}

/// Returns an address that refuses connections until a server listens on it. On Linux, its port stays reserved until
/// the tests end, so that the kernel does not assign it to another test.
pub(crate) fn free_address() -> String {
    let socket = bind_five_digit_port().unwrap();
    let address = socket.local_addr().unwrap().to_string();
    if cfg!(target_os = "linux") {
        std::mem::forget(socket);
    }
    address
}

pub(crate) fn http_get(address: &str, path: &str) -> String {
    try_http_get(address, path).unwrap()
}

fn try_http_get(address: &str, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.write_all(format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n").as_bytes())?;
    io::read_to_string(stream)
}

/// Waits until the node with this HTTP address accepts calls.
pub(crate) fn wait_until_ready(address: &str) {
    let probe = || try_http_get(address, "/readyz").unwrap_or_else(|error| error.to_string());
    eventually_with_message(probe, || probe().starts_with("HTTP/1.1 200"));
}

/// Starts a server that calls `respond` for each connection, and then closes it without a reset. Returns its address.
pub(crate) fn mock_server(respond: impl Fn(&TcpStream) + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    std::thread::spawn(move || {
        std::thread::scope(|scope| {
            for mut stream in listener.incoming().flatten() {
                let respond = &respond;
                scope.spawn(move || {
                    respond(&stream);
                    // The client may have closed the connection first.
                    let _ = stream.shutdown(Shutdown::Write);
                    let _ = io::copy(&mut stream, &mut io::sink());
                });
            }
        });
    });
    address
}

/// Polls `condition` until it is true. Panics after `TIMEOUT`.
pub(crate) fn eventually(description: &str, condition: impl FnMut() -> bool) {
    eventually_with_message(|| description.to_owned(), condition);
}

/// Like `eventually`, but builds the description only on failure.
pub(crate) fn eventually_with_message(description: impl Fn() -> String, mut condition: impl FnMut() -> bool) {
    let clock = Clock::system();
    let start = clock.now();
    while !condition() {
        assert!(clock.now().since(start) < TIMEOUT, "{}: timed out after {TIMEOUT:?}", description());
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The node processes of a test cluster. They are killed on drop.
#[derive(Debug)]
pub(crate) struct Cluster {
    nodes: Vec<LocalNode>,
    pub(crate) dir: TempDir,
    /// The client addresses of all nodes, in the format of `--endpoints`.
    pub(crate) endpoints: String,
    /// The secret file that client commands use for TLS.
    pub(crate) secret_file: Option<String>,
}

impl Cluster {
    /// Starts a single-node cluster and waits until it is ready.
    pub(crate) fn start() -> Self {
        Self::start_subset(1, 1, &[]).when_ready()
    }

    pub(crate) fn start_three_nodes() -> Self {
        Self::start_subset(3, 3, &[]).when_ready()
    }

    /// Like `start`, but with extra flags.
    pub(crate) fn start_with_flags(flags: &[&str]) -> Self {
        Self::start_subset(1, 1, flags).when_ready()
    }

    /// Bootstraps a cluster of `count` nodes that use the secret file at `secret`, and admit anonymous clients.
    pub(crate) fn start_secured(count: usize, secret: &str) -> Self {
        let mut cluster =
            Self::start_subset(count, count, &["--secret-file", secret, "--bootstrap-require-tokens=false"]);
        cluster.secret_file = Some(secret.to_owned());
        cluster.when_ready()
    }

    /// Starts `count` nodes that wait for `cluster init`.
    pub(crate) fn start_empty(count: usize, flags: &[&str]) -> Self {
        Self::start_subset(count, count, &[flags, &["--bootstrap=false"]].concat())
    }

    /// Restores `backup` on a single node without a grace period, and waits until the node is ready.
    pub(crate) fn restore(backup: &str, flags: &[&str]) -> Self {
        let cluster = Self::start_empty(1, flags);
        cluster.run(["cluster", "init", "--from", backup, "--grace-period", "0s"]).expect_success();
        cluster.when_ready()
    }

    /// A leader is not enough: a node can know one, and still reject calls.
    fn when_ready(self) -> Self {
        self.nodes.iter().for_each(|node| wait_until_ready(&node.addresses.http));
        self
    }

    /// Starts only the first `count` nodes of a new cluster of `total` nodes. Does not wait until they are ready.
    pub(crate) fn start_subset(count: usize, total: usize, flags: &[&str]) -> Self {
        signals::reset_for_children();
        let program = Some(binary());
        let options = LocalClusterOptions { program, node_flags: flags, ..Default::default() };
        let mut local = LocalCluster::prepare(total as u64, options).unwrap();
        local.nodes[count..].iter_mut().for_each(LocalNode::unblock_ports);
        local.nodes[..count].iter_mut().for_each(|node| node.start().unwrap());
        for node in &mut local.nodes[..count] {
            eventually("the port", || {
                assert_eq!(node.poll_exit(), None, "{}", node.log_text());
                TcpStream::connect(&node.addresses.client).is_ok()
            });
        }
        Self { endpoints: local.endpoints()[..count].join(","), nodes: local.nodes, dir: local.dir, secret_file: None }
    }

    /// Returns the data directory of the first node.
    pub(crate) fn data_dir(&self) -> String {
        self.nodes[0].data_dir.to_str().unwrap().to_owned()
    }

    /// Returns the client, peer and HTTP addresses of each node, in that order.
    pub(crate) fn listen_addresses(&self) -> Vec<&str> {
        let addresses = self.nodes.iter().map(|node| &node.addresses);
        addresses.flat_map(|node| [&*node.client, &node.peer, &node.http]).collect()
    }

    /// Builds a client command that connects to this cluster.
    pub(crate) fn command<const N: usize>(&self, arguments: [&str; N]) -> Command {
        let mut command = leasehold();
        command.args(arguments).env("LEASEHOLD_ENDPOINTS", &self.endpoints);
        if let Some(secret) = &self.secret_file {
            command.env("LEASEHOLD_SECRET_FILE", secret);
        }
        command
    }

    pub(crate) fn run<const N: usize>(&self, arguments: [&str; N]) -> RunOutput {
        run(&mut self.command(arguments))
    }

    /// Ids start at 1.
    pub(crate) fn node(&self, id: usize) -> &LocalNode {
        &self.nodes[id - 1]
    }

    /// Signals one node. Ids start at 1.
    pub(crate) fn signal_node(&self, id: usize, signal: Signal) {
        self.nodes[id - 1].signal(signal);
    }

    /// Signals all nodes.
    pub(crate) fn signal_all(&self, signal: Signal) {
        self.nodes.iter().for_each(|node| node.signal(signal));
    }

    /// Sends SIGTERM to the first node and returns its exit code.
    pub(crate) fn stop_first_node(&mut self) -> i32 {
        self.nodes[0].signal(Signal::TERM);
        self.nodes[0].wait().unwrap().code().unwrap()
    }

    /// Stops the nodes one at a time and returns their logs.
    pub(crate) fn stop_all_and_read_logs(&mut self, signal: Signal) -> Vec<String> {
        for node in &mut self.nodes {
            node.signal(signal);
            assert_eq!(node.wait().unwrap().code(), Some(0));
        }
        self.nodes.iter().map(LocalNode::log_text).collect()
    }

    /// Stops all nodes with SIGTERM, restarts them on their existing data with `flags`, and waits until they are ready.
    pub(crate) fn restart(mut self, flags: &[&str]) -> Self {
        self.signal_all(Signal::TERM);
        for node in &mut self.nodes {
            assert_eq!(node.wait().unwrap().code(), Some(0));
        }
        self.start_with_empty_logs(flags)
    }

    /// Kills all nodes with SIGKILL, restarts them on their existing data, and waits until they are ready.
    pub(crate) fn kill_and_restart(mut self) -> Self {
        self.signal_all(Signal::KILL);
        self.nodes.iter_mut().for_each(LocalNode::kill);
        self.start_with_empty_logs(&[])
    }

    fn start_with_empty_logs(mut self, flags: &[&str]) -> Self {
        for node in &mut self.nodes {
            std::fs::write(&node.log_path, "").unwrap();
            node.flags = flags.iter().map(Into::into).collect();
            node.start().unwrap();
        }
        self.when_ready()
    }

    /// Stops one node with SIGTERM and restarts it on its existing data with `flags`.
    pub(crate) fn restart_node_without_waiting(&mut self, id: usize, flags: &[&str]) {
        let node = &mut self.nodes[id - 1];
        node.signal(Signal::TERM);
        assert_eq!(node.wait().unwrap().code(), Some(0));
        node.flags = flags.iter().map(Into::into).collect();
        node.start().unwrap();
    }

    /// Restarts one node, and waits until there is a leader and all nodes are up.
    pub(crate) fn restart_node(&mut self, id: usize, flags: &[&str]) {
        self.restart_node_without_waiting(id, flags);
        let log = || self.nodes[id - 1].log_text();
        let description = || format!("all nodes, after node {id} logged:\n{}", log());
        eventually_with_message(description, || {
            let status = self.run(["cluster", "status", "-o", "json"]);
            if status.code != 0 {
                return false;
            }
            let status = status.json();
            status["leader"].is_u64() && status["nodes"].as_array().unwrap().iter().all(|node| node["up"] == true)
        });
    }

    /// Returns the JSON output of `leasehold get`.
    pub(crate) fn get_lock(&self, name: &str) -> Value {
        self.run(["get", name, "-o", "json"]).json()
    }

    pub(crate) fn waiter_count(&self, name: &str) -> usize {
        self.get_lock(name)["waiters"].as_array().unwrap().len()
    }

    pub(crate) fn holder_count(&self, name: &str) -> usize {
        self.get_lock(name)["holders"].as_array().unwrap().len()
    }

    /// Acquires a lock and returns its token and lease.
    pub(crate) fn acquire(&self, name: &str) -> (String, String) {
        let run = self.run(["acquire", name, "--try", "-o", "json"]);
        assert_eq!(run.code, 0, "{run:?}");
        let text = |key: &str| run.json()[key].as_str().unwrap().to_owned();
        (text("token"), text("lease"))
    }
}

pub(crate) fn send_signal(process: &Child, signal: Signal) {
    kill_process(Pid::from_child(process), signal).unwrap();
}

/// Returns whether the process is running. A zombie counts as exited.
pub(crate) fn is_alive(pid: i32) -> bool {
    if !cfg!(target_os = "linux") {
        let state = run(Command::new("ps").args(["-o", "stat=", "-p", &pid.to_string()]));
        return state.code == 0 && !state.stdout.trim_start().starts_with('Z');
    }
    let state = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    state.rsplit_once(')').is_some_and(|(_, rest)| !rest.trim_start().starts_with(['Z', 'X']))
}

/// A process that runs in the background, with its stdout and stderr captured.
#[derive(Debug)]
pub(crate) struct BackgroundProcess {
    pub(crate) child: Child,
    stdout: Option<BufReader<ChildStdout>>,
    started_at: Moment,
    clock: Clock,
}

impl BackgroundProcess {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let stdout = Some(BufReader::new(child.stdout.take().unwrap()));
        let clock = Clock::system();
        Self { child, stdout, started_at: clock.now(), clock }
    }

    pub(crate) fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.stdout.as_mut().unwrap().read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    /// Returns the next line that contains `text`, skipping all others.
    pub(crate) fn read_line_containing(&mut self, text: &str) -> String {
        loop {
            let mut line = String::new();
            let read = self.stdout.as_mut().unwrap().read_line(&mut line).unwrap();
            assert_ne!(read, 0, "the output ended before {text:?}");
            if line.contains(text) {
                return line.trim_end().to_owned();
            }
        }
    }

    pub(crate) fn signal(&self, signal: Signal) {
        send_signal(&self.child, signal);
    }

    pub(crate) fn take_stdout(&mut self) -> BufReader<ChildStdout> {
        self.stdout.take().unwrap()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.clock.now().since(self.started_at)
    }

    /// Waits for the process to exit and returns its remaining output.
    pub(crate) fn wait(mut self) -> RunOutput {
        let mut stdout = String::new();
        if let Some(mut rest) = self.stdout.take() {
            rest.read_to_string(&mut stdout).unwrap();
        }
        let mut stderr = String::new();
        self.child.stderr.take().unwrap().read_to_string(&mut stderr).unwrap();
        let code = exit_code(self.child.wait().unwrap());
        RunOutput { code, stdout, stderr }
    }
}

/// Reports a skipped test. Writes directly to stderr, because the test harness captures the output of passing tests.
pub(crate) fn report_skipped(reason: &str) {
    io::stderr().write_all(format!("SKIPPED: {reason}\n").as_bytes()).unwrap();
}
