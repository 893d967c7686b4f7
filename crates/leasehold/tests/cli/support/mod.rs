//! The real binary, and a real node of it.
#![allow(clippy::unwrap_used, reason = "a test that gets no answer has failed")]

use std::io::{BufRead, BufReader, Read};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, ExitStatus, Output, Stdio};
use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

pub(crate) mod certificates;
pub(crate) mod processes;
pub(crate) mod pty;

/// Long enough for a machine that does ten other things; a test that waits so long has failed.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The binary, without what the environment says.
pub(crate) fn leasehold() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_leasehold"));
    for variable in [
        "ENDPOINTS",
        "NAMESPACE",
        "LOCK",
        "TOKEN",
        "TOKENS",
        "LEASE",
        "SECRET_FILE",
        "TLS_CA",
        "TLS_CERT",
        "TLS_KEY",
        "TOKEN_FILE",
    ] {
        command.env_remove(format!("LEASEHOLD_{variable}"));
    }
    command.stdin(Stdio::null());
    command
}

/// A `PATH` that has the binary first. Scripts call it by name, because its path may need quoting.
pub(crate) fn path_with_binary() -> String {
    let directory = Path::new(env!("CARGO_BIN_EXE_leasehold")).parent().unwrap();
    format!("{}:{}", directory.display(), std::env::var("PATH").unwrap())
}

/// What a run of the binary came to.
#[derive(Debug)]
pub(crate) struct RunOutput {
    pub(crate) code: i32,
    pub(crate) stdout: String,
    pub(crate) stderr: String,
}

impl RunOutput {
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.stdout).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }
}

/// As a shell tells it.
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

/// The names in a JSON object, in their order.
pub(crate) fn sorted_keys(value: &Value) -> Vec<&str> {
    let mut keys: Vec<&str> = value.as_object().unwrap().keys().map(String::as_str).collect();
    keys.sort_unstable();
    keys
}

pub(crate) fn run(command: &mut Command) -> RunOutput {
    command.output().unwrap().into()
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
                    let _ = std::io::copy(&mut stream, &mut std::io::sink());
                });
            }
        });
    });
    address
}

/// Waits for something that has no way to tell.
pub(crate) fn eventually(description: &str, condition: impl FnMut() -> bool) {
    eventually_with_message(|| description.to_owned(), condition);
}

/// The same; `what` is asked for when it has failed.
pub(crate) fn eventually_with_message(description: impl Fn() -> String, mut condition: impl FnMut() -> bool) {
    let clock = Clock::system();
    let start = clock.now();
    while !condition() {
        assert!(clock.now().since(start) < TIMEOUT, "{}: not within {TIMEOUT:?}", description());
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Nodes of one cluster.
#[derive(Debug)]
pub(crate) struct Cluster {
    nodes: Vec<Child>,
    /// How each was started, without the flags of the test.
    arguments: Vec<Vec<String>>,
    pub(crate) dir: TempDir,
    /// Of all nodes, as `--endpoints` takes them.
    pub(crate) endpoints: String,
    /// The file by which the binary reaches them over TLS.
    pub(crate) secret_file: Option<String>,
}

impl Cluster {
    /// Starts one, a cluster of its own, and waits until it leads.
    pub(crate) fn start() -> Self {
        Self::wait_for_leader(Self::start_subset(1, 1, &[]))
    }

    /// Starts a cluster of three.
    pub(crate) fn start_three_nodes() -> Self {
        Self::wait_for_leader(Self::start_subset(3, 3, &[]))
    }

    /// Starts one with these flags.
    pub(crate) fn start_with_flags(flags: &[&str]) -> Self {
        Self::wait_for_leader(Self::start_subset(1, 1, flags))
    }

    /// Starts a cluster with this secret from the start.
    pub(crate) fn start_secured(count: usize, secret: &str) -> Self {
        let mut cluster = Self::start_subset(count, count, &["--secret-file", secret]);
        cluster.secret_file = Some(secret.to_owned());
        Self::wait_for_leader(cluster)
    }

    fn wait_for_leader(cluster: Self) -> Self {
        eventually("a leader", || {
            let status = cluster.run(["cluster", "status", "-o", "json"]);
            status.code == 0 && status.json()["leader"].is_u64()
        });
        cluster
    }

    /// Starts the first `count` of `all` nodes that want to form a cluster, without the others.
    pub(crate) fn start_subset(count: usize, total: usize, flags: &[&str]) -> Self {
        // Another process may take a port between our look and the node's bind: then it is tried again.
        for _ in 0..10 {
            let listeners: Vec<_> = (0..3 * total).map(|_| TcpListener::bind("127.0.0.1:0").unwrap()).collect();
            let address = |listener: &TcpListener| listener.local_addr().unwrap().to_string();
            let addresses: Vec<String> = listeners.iter().map(address).collect();
            drop(listeners);
            let dir = tempfile::tempdir().unwrap();
            let (client, peer, http) = (&addresses[..total], &addresses[total..2 * total], &addresses[2 * total..]);
            let listed: Vec<String> = (1..).zip(peer).map(|(id, peer)| format!("{id}={peer}")).collect();
            let arguments = |at: usize| {
                let id = (at + 1).to_string();
                let data_dir = dir.path().join(format!("data-{id}")).to_str().unwrap().to_owned();
                let serve = ["serve", "--node-id", &id, "--bootstrap", "--peers", &listed.join(",")].map(str::to_owned);
                let listen = ["--listen", &client[at], "--peer-listen", &peer[at], "--http-listen", &http[at]];
                serve.into_iter().chain(listen.map(str::to_owned)).chain(["--data-dir".to_owned(), data_dir]).collect()
            };
            let arguments: Vec<Vec<String>> = (0..count).map(arguments).collect();
            let nodes = start_nodes(&dir, &arguments, flags);
            let mut cluster = Self { nodes, arguments, endpoints: client[..count].join(","), dir, secret_file: None };
            if cluster.nodes.iter_mut().zip(client).all(|(node, client)| wait_until_listening(node, client)) {
                return cluster;
            }
        }
        panic!("no node starts");
    }

    /// The data folder of the first node.
    pub(crate) fn data_dir(&self) -> String {
        self.dir.path().join("data-1").to_str().unwrap().to_owned()
    }

    /// All ports of all nodes, those for peers and HTTP included.
    pub(crate) fn ports(&self) -> Vec<&str> {
        let is_port = |flag: &str| ["--listen", "--peer-listen", "--http-listen"].contains(&flag);
        let pairs = self.arguments.iter().flat_map(|words| words.windows(2));
        pairs.filter(|pair| is_port(&pair[0])).map(|pair| pair[1].as_str()).collect()
    }

    /// The binary, talking to these nodes.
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

    /// To one node, by its id.
    pub(crate) fn signal_node(&self, id: usize, signal: Signal) {
        send_signal(&self.nodes[id - 1], signal);
    }

    /// To all nodes.
    pub(crate) fn signal(&self, signal: Signal) {
        self.nodes.iter().for_each(|node| send_signal(node, signal));
    }

    /// Ends the first node as an operator would, and waits for that.
    pub(crate) fn stop_first_node(&mut self) -> i32 {
        send_signal(&self.nodes[0], Signal::TERM);
        self.nodes[0].wait().unwrap().code().unwrap()
    }

    /// Ends each node in its turn, and returns what they have logged.
    pub(crate) fn stop_all_and_read_logs(&mut self, signal: Signal) -> Vec<String> {
        for node in &mut self.nodes {
            send_signal(node, signal);
            assert_eq!(node.wait().unwrap().code(), Some(0));
        }
        let log = |id| std::fs::read_to_string(self.dir.path().join(format!("log-{id}"))).unwrap();
        (1..=self.nodes.len()).map(log).collect()
    }

    /// Ends all nodes as an operator would, and starts them again on their data, with these flags.
    pub(crate) fn restart(mut self, flags: &[&str]) -> Self {
        self.signal(Signal::TERM);
        for node in &mut self.nodes {
            assert_eq!(node.wait().unwrap().code(), Some(0));
        }
        self.nodes = start_nodes(&self.dir, &self.arguments, flags);
        Self::wait_for_leader(self)
    }

    /// Ends one node as an operator would, and starts it again on its data, with these flags.
    pub(crate) fn restart_node_without_waiting(&mut self, id: usize, flags: &[&str]) {
        let node = &mut self.nodes[id - 1];
        send_signal(node, Signal::TERM);
        assert_eq!(node.wait().unwrap().code(), Some(0));
        let log = std::fs::File::options().append(true).open(self.dir.path().join(format!("log-{id}"))).unwrap();
        *node = leasehold().args(&self.arguments[id - 1]).args(flags).stderr(log).spawn().unwrap();
    }

    /// Does the same, and waits until all nodes are up.
    pub(crate) fn restart_node(&mut self, id: usize, flags: &[&str]) {
        self.restart_node_without_waiting(id, flags);
        eventually("all nodes", || {
            let status = self.run(["cluster", "status", "-o", "json"]);
            if status.code != 0 {
                return false;
            }
            let status = status.json();
            status["leader"].is_u64() && status["nodes"].as_array().unwrap().iter().all(|node| node["up"] == true)
        });
    }

    /// What `get` says of a lock.
    pub(crate) fn get(&self, name: &str) -> Value {
        self.run(["get", name, "-o", "json"]).json()
    }

    /// How many wait for `name`.
    pub(crate) fn waiter_count(&self, name: &str) -> usize {
        self.get(name)["waiters"].as_array().unwrap().len()
    }

    /// How many hold `name`.
    pub(crate) fn holder_count(&self, name: &str) -> usize {
        self.get(name)["holders"].as_array().unwrap().len()
    }

    /// Takes a lock; its token and lease.
    pub(crate) fn acquire(&self, name: &str) -> (String, String) {
        let run = self.run(["acquire", name, "--try", "-o", "json"]);
        assert_eq!(run.code, 0, "{run:?}");
        let text = |key: &str| run.json()[key].as_str().unwrap().to_owned();
        (text("token"), text("lease"))
    }
}

fn start_nodes(dir: &TempDir, arguments: &[Vec<String>], flags: &[&str]) -> Vec<Child> {
    let start = |(id, arguments): (usize, &Vec<String>)| {
        let log = std::fs::File::create(dir.path().join(format!("log-{id}"))).unwrap();
        leasehold().args(arguments).args(flags).stderr(log).spawn().unwrap()
    };
    (1..).zip(arguments).map(start).collect()
}

/// Waits until a node takes connections; false if it has ended.
fn wait_until_listening(node: &mut Child, client: &str) -> bool {
    let mut ended = None;
    eventually("the port", || {
        ended = node.try_wait().unwrap();
        ended.is_some() || TcpStream::connect(client).is_ok()
    });
    ended.is_none()
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for node in &mut self.nodes {
            // It has ended already, or ends now.
            let _ = node.kill();
            let _ = node.wait();
        }
    }
}

pub(crate) fn send_signal(process: &Child, signal: Signal) {
    kill_process(Pid::from_child(process), signal).unwrap();
}

/// A zombie that nobody has waited for yet has ended.
pub(crate) fn is_alive(pid: i32) -> bool {
    let state = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    state.rsplit_once(')').is_some_and(|(_, rest)| !rest.trim_start().starts_with(['Z', 'X']))
}

/// A run of the binary that goes on.
#[derive(Debug)]
pub(crate) struct BackgroundProcess {
    pub(crate) child: Child,
    stdout: Option<BufReader<ChildStdout>>,
    started: Moment,
    clock: Clock,
}

impl BackgroundProcess {
    pub(crate) fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let stdout = Some(BufReader::new(child.stdout.take().unwrap()));
        let clock = Clock::system();
        Self { child, stdout, started: clock.now(), clock }
    }

    pub(crate) fn read_line(&mut self) -> String {
        let mut line = String::new();
        self.stdout.as_mut().unwrap().read_line(&mut line).unwrap();
        line.trim_end().to_owned()
    }

    /// Reads up to the line that contains `text`.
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

    /// What it writes, for the caller to read or to close.
    pub(crate) fn take_stdout(&mut self) -> BufReader<ChildStdout> {
        self.stdout.take().unwrap()
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.clock.now().since(self.started)
    }

    /// Waits for its end.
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

/// Reports a test that did not run. It writes past the harness, which hides what a passing test prints.
pub(crate) fn report_skipped(reason: &str) {
    std::io::Write::write_all(&mut std::io::stderr(), format!("SKIPPED: {reason}\n").as_bytes()).unwrap();
}
