//! One node of a local cluster: its ports, its command line and its process.

use std::ffi::{OsStr, OsString};
use std::fs::{self, OpenOptions};
use std::io::{self, PipeWriter};
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::RangeInclusive;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use leasehold_os as os;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::TcpSocket;

use crate::faults::node_faults;

/// The flag of `serve` that takes the pid of this process, and kills the node when this process exits.
pub(crate) const END_WITH_PARENT_FLAG: &str = "--end-with-parent";
/// The only `LEASEHOLD_*` variables that a node inherits. The others configure the user's real nodes.
const INHERITED_VARIABLES: [&str; 2] = ["LEASEHOLD_LOG", "LEASEHOLD_FAILPOINTS"];
const FIVE_DIGIT_PORTS: RangeInclusive<u16> = 10_000..=u16::MAX;

/// Returns the names of this process's `LEASEHOLD_*` environment variables.
pub fn leasehold_variables() -> impl Iterator<Item = OsString> {
    std::env::vars_os().map(|(name, _)| name).filter(|name| name.as_encoded_bytes().starts_with(b"LEASEHOLD_"))
}

/// Binds a free port on loopback. It has five digits, so that `chaos` can replace one such port with another in a
/// response without changing its length.
pub fn bind_five_digit_port() -> io::Result<TcpSocket> {
    let socket = bind(0, true)?;
    if FIVE_DIGIT_PORTS.contains(&socket.local_addr()?.port()) {
        return Ok(socket);
    }
    // With `SO_REUSEADDR`, this would also succeed for a port that is already reserved.
    let socket = FIVE_DIGIT_PORTS.rev().find_map(|port| bind(port, false).ok()).ok_or(io::ErrorKind::AddrInUse)?;
    socket.set_reuseaddr(true).map(|()| socket)
}

fn bind(port: u16, can_share: bool) -> io::Result<TcpSocket> {
    let (socket, address) = (TcpSocket::new_v4()?, SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    socket.set_reuseaddr(can_share)?;
    socket.bind(address).map_err(|error| match error.kind() {
        kind @ io::ErrorKind::AddrInUse => io::Error::new(kind, format!("port {port} is in use")),
        kind => io::Error::new(kind, format!("{address}: {error}")),
    })?;
    Ok(socket)
}

/// The addresses of one node, each `HOST:PORT`.
#[derive(Debug, Clone, Default)]
pub struct NodeAddresses {
    pub client: String,
    pub peer: String,
    pub http: String,
    pub redis: Option<String>,
}

impl NodeAddresses {
    /// Returns the addresses of a node with consecutive ports.
    pub(crate) fn from_first_port(port: u16) -> Self {
        let [client, peer, http, redis] = [0, 1, 2, 3].map(|offset| format!("127.0.0.1:{}", port + offset));
        Self { client, peer, http, redis: Some(redis) }
    }
}

/// A `leasehold serve` process on loopback, which is killed on drop. Changes to the fields apply from the next start.
#[derive(Debug)]
pub struct LocalNode {
    pub id: u64,
    pub program: PathBuf,
    /// A command that replaces itself with the program that follows it, such as `nsenter`. Usually empty.
    pub wrapper: Vec<String>,
    pub data_dir: PathBuf,
    pub log_path: PathBuf,
    /// If set, the log goes here instead of to `log_path`.
    pub log_pipe: Option<PipeWriter>,
    pub addresses: NodeAddresses,
    /// The value of `--peers`.
    pub peers: String,
    /// Additional flags for `leasehold serve`.
    pub flags: Vec<OsString>,
    pub variables: Vec<(&'static str, String)>,
    /// Sockets that are bound, but do not listen. The node can listen on their ports, connections are refused while it
    /// is down, and the kernel assigns them to no other socket in the meantime. Outside Linux, they drop connections
    /// instead, and would keep the node from listening: see [`Self::unblock_ports`].
    reserved_ports: Vec<TcpSocket>,
    process: Option<Child>,
}

impl LocalNode {
    /// Creates a node whose data and log are in `dir`. It uses consecutive ports from `first_port`, or any free ports.
    pub fn new(id: u64, program: &Path, dir: &Path, first_port: Option<u16>, enable_redis: bool) -> io::Result<Self> {
        let mut node = Self {
            id,
            program: program.to_owned(),
            wrapper: Vec::new(),
            data_dir: dir.join(format!("node-{id}")),
            log_path: dir.join(format!("node-{id}.log")),
            log_pipe: None,
            addresses: NodeAddresses::default(),
            peers: String::new(),
            flags: Vec::new(),
            variables: Vec::new(),
            reserved_ports: Vec::new(),
            process: None,
        };
        let mut reserve = |offset| node.reserve(first_port.map_or(0, |first| first + offset));
        let (client, peer, http) = (reserve(0)?, reserve(1)?, reserve(2)?);
        node.addresses = NodeAddresses { client, peer, http, redis: enable_redis.then(|| reserve(3)).transpose()? };
        Ok(node)
    }

    /// Returns another free address, which stays reserved for this node.
    pub fn reserve_address(&mut self) -> io::Result<String> {
        self.reserve(0)
    }

    /// Makes the ports refuse connections, and lets the node listen on them. Outside Linux, that ends their reservation.
    pub fn unblock_ports(&mut self) {
        if !os::CAN_SHARE_PORTS {
            self.reserved_ports.clear();
        }
    }

    fn reserve(&mut self, port: u16) -> io::Result<String> {
        let socket = if port == 0 { bind_five_digit_port()? } else { bind(port, true)? };
        let address = socket.local_addr()?.to_string();
        self.reserved_ports.push(socket);
        Ok(address)
    }

    /// Starts the node on its existing data, unless it is running.
    pub fn start(&mut self) -> io::Result<()> {
        if self.process.is_none() {
            self.process = Some(self.command()?.spawn()?);
        }
        Ok(())
    }

    /// Starts the node with `command` instead of its own, for a test of a documented command line.
    pub fn start_with(&mut self, command: &mut Command) -> io::Result<()> {
        assert!(self.process.is_none(), "node {} is running", self.id);
        self.unblock_ports();
        self.process = Some(command.spawn()?);
        Ok(())
    }

    /// Makes the node follow the faults of the cluster in `dir`, from its next start.
    pub(crate) fn enable_faults(&mut self, dir: &Path) {
        self.flags.extend([node_faults::FLAG.into(), node_faults::path(dir, self.id).into()]);
    }

    /// Returns the command that starts the node, and lets it listen on its ports.
    pub(crate) fn command(&mut self) -> io::Result<Command> {
        let log: Stdio = match &self.log_pipe {
            Some(pipe) => pipe.try_clone()?.into(),
            None => OpenOptions::new().create(true).append(true).open(&self.log_path)?.into(),
        };
        let words: Vec<&OsStr> = self.wrapper.iter().map(AsRef::as_ref).chain([self.program.as_ref()]).collect();
        let mut command = Command::new(words[0]);
        command.args(&words[1..]);
        for name in leasehold_variables().filter(|name| !INHERITED_VARIABLES.iter().any(|kept| name == kept)) {
            command.env_remove(name);
        }
        let NodeAddresses { client, peer, http, redis } = &self.addresses;
        command.args(["serve", "--node-id", &self.id.to_string(), "--data-dir"]).arg(&self.data_dir);
        command.args(["--listen", client, "--peer-listen", peer, "--http-listen", http]);
        command.args(redis.iter().flat_map(|redis| ["--redis-listen", redis]));
        // As a variable, so that `flags` can override it.
        command.env("LEASEHOLD_BOOTSTRAP", "true");
        command.args(["--peers", &self.peers]).args(&self.flags).envs(self.variables.iter().cloned());
        // A node that ends with this process is shielded from the terminal's signals, so that this process controls its
        // shutdown. Any other child must receive Ctrl-C.
        if self.flags.iter().any(|flag| flag == END_WITH_PARENT_FLAG) {
            command.process_group(0);
        }
        self.unblock_ports();
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        os::withhold_descriptors(&mut command);
        Ok(command)
    }

    /// Returns the process id, or `None` if the node is not running.
    pub fn pid(&self) -> Option<u32> {
        self.process.as_ref().map(Child::id)
    }

    /// Signals the node if it is running.
    pub fn signal(&self, signal: Signal) {
        if let Some(process) = &self.process {
            // This cannot fail for a child that has not been waited for.
            let _ = kill_process(Pid::from_child(process), signal);
        }
    }

    /// Kills the node if it is running, and waits for it to exit.
    pub fn kill(&mut self) {
        self.signal(Signal::KILL);
        self.wait();
    }

    /// Waits for the node to exit. Returns `None` if it was not running.
    pub fn wait(&mut self) -> Option<ExitStatus> {
        self.process.take()?.wait().ok()
    }

    /// Returns the exit status once, if the node has exited.
    pub fn poll_exit(&mut self) -> Option<ExitStatus> {
        self.process.as_mut()?.try_wait().ok()??;
        self.wait()
    }

    pub fn log_text(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log_path).unwrap_or_default()).into_owned()
    }
}

impl Drop for LocalNode {
    fn drop(&mut self) {
        self.kill();
    }
}
