//! A local cluster for `demo` and `bench`. Each node is a child process running this binary on loopback, with a
//! temporary data directory.

use std::ffi::OsString;
use std::fs::OpenOptions;
use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::exit::Failure;

/// Environment variables that the nodes inherit: the log filter, and failpoints in builds that support them.
const INHERITED_ENV_VARS: [&str; 2] = ["LEASEHOLD_LOG", "LEASEHOLD_FAILPOINTS"];

/// Returns the names of the `LEASEHOLD_*` environment variables that the local nodes must not inherit, because they
/// configure the user's real nodes.
fn env_vars_to_remove() -> impl Iterator<Item = OsString> {
    let names = std::env::vars_os().map(|(name, _)| name);
    names.filter(|name| {
        let name = name.to_string_lossy();
        name.starts_with("LEASEHOLD_") && !INHERITED_ENV_VARS.contains(&&*name)
    })
}

/// The interval between checks that all nodes have started.
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(10);
const STARTUP_POLLS_MAX: usize = 200;
const CLIENT_PORT_DEFAULT: u16 = 7400;

#[derive(Debug, Clone, Copy)]
pub struct LocalClusterOptions<'a> {
    /// The name prefix of the temporary directory.
    pub dir_prefix: &'a str,
    /// The parent of the temporary directory. Defaults to the system's temporary directory.
    pub parent_dir: Option<&'a Path>,
    /// Whether to use the default ports (from 7400 for the first node, from 7410 for the second, and so on) if they are
    /// free.
    pub prefer_default_ports: bool,
    /// Whether to also listen for Redis clients.
    pub enable_redis: bool,
    /// Additional flags for `leasehold serve`.
    pub node_flags: &'a [&'a str],
}

/// A cluster of child processes. Dropping it kills the nodes and removes their data.
#[derive(Debug)]
pub struct LocalCluster {
    program: PathBuf,
    dir: TempDir,
    node_flags: Vec<String>,
    nodes: Vec<Node>,
}

/// The addresses of one node, each `HOST:PORT`.
#[derive(Debug, Clone)]
pub struct NodeAddresses {
    pub client: String,
    pub peer: String,
    pub http: String,
    pub redis: Option<String>,
}

#[derive(Debug)]
struct Node {
    id: u64,
    addresses: NodeAddresses,
    process: Option<Child>,
}

/// Binds consecutive ports from 7400 for the first node, from 7410 for the second, and so on.
fn bind_default_ports(count: u64, ports_per_node: u16) -> io::Result<Vec<TcpListener>> {
    let first = |node| CLIENT_PORT_DEFAULT + 10 * u16::try_from(node).unwrap_or_default();
    let ports = (0..count).flat_map(|node| (0..ports_per_node).map(move |port| first(node) + port));
    ports.map(|port| TcpListener::bind((Ipv4Addr::LOCALHOST, port))).collect()
}

impl LocalCluster {
    /// Creates the temporary directory and picks the ports, without starting any node.
    pub fn prepare(count: u64, options: LocalClusterOptions<'_>) -> Result<Self, Failure> {
        let failed = |context: &str, error: io::Error| Failure::internal(format!("{context}: {error}"));
        let program =
            std::env::current_exe().map_err(|error| failed("cannot find the path of this executable", error))?;
        let parent = options.parent_dir.map_or_else(std::env::temp_dir, Path::to_owned);
        let dir = tempfile::Builder::new()
            .prefix(options.dir_prefix)
            .tempdir_in(&parent)
            .map_err(|error| failed(&format!("cannot create a directory in {}", parent.display()), error))?;
        let ports_per_node: u16 = if options.enable_redis { 4 } else { 3 };
        let default_listeners =
            if options.prefer_default_ports { bind_default_ports(count, ports_per_node).ok() } else { None };
        // Keep all listeners open at the same time, so that the ports are distinct.
        let any_ports = (0..count * u64::from(ports_per_node)).map(|_| TcpListener::bind((Ipv4Addr::LOCALHOST, 0)));
        let no_port = |error| failed("no free port", error);
        let listeners = default_listeners.map_or_else(|| any_ports.collect(), Ok).map_err(no_port)?;
        let addresses = listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string()));
        let addresses = addresses.collect::<io::Result<Vec<_>>>().map_err(no_port)?;
        let node = |(id, addresses): (u64, &[String])| {
            let [client, peer, http, redis @ ..] = addresses else { return None };
            let (client, peer, http) = (client.clone(), peer.clone(), http.clone());
            let addresses = NodeAddresses { client, peer, http, redis: redis.first().cloned() };
            Some(Node { id, addresses, process: None })
        };
        let nodes = (1..).zip(addresses.chunks(ports_per_node.into())).filter_map(node).collect();
        let node_flags = options.node_flags.iter().map(ToString::to_string).collect();
        Ok(Self { program, dir, node_flags, nodes })
    }

    pub fn node_ids(&self) -> Vec<u64> {
        self.nodes.iter().map(|node| node.id).collect()
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.addresses().map(|addresses| addresses.client.clone()).collect()
    }

    pub fn addresses(&self) -> impl Iterator<Item = &NodeAddresses> {
        self.nodes.iter().map(|node| &node.addresses)
    }

    pub fn endpoint(&self, id: u64) -> Result<String, Failure> {
        let node = self.nodes.iter().find(|node| node.id == id);
        node.map(|node| node.addresses.client.clone())
            .ok_or_else(|| Failure::internal(format!("there is no node {id}")))
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Starts a node, reusing its existing data. Its log is written to a file in the cluster's directory.
    pub fn start_node(&mut self, id: u64) -> Result<(), Failure> {
        let failed = |error: io::Error| Failure::internal(format!("cannot start node {id}: {error}"));
        let peers: Vec<String> = self.nodes.iter().map(|node| format!("{}={}", node.id, node.addresses.peer)).collect();
        let log = OpenOptions::new().create(true).append(true).open(self.log_path(id)).map_err(failed)?;
        let data_dir = self.dir.path().join(format!("node-{id}"));
        let (program, flags) = (self.program.clone(), self.node_flags.clone());
        let node = self.node_mut(id)?;
        let mut command = Command::new(program);
        for variable in env_vars_to_remove() {
            command.env_remove(variable);
        }
        let NodeAddresses { client, peer, http, redis } = &node.addresses;
        let redis = redis.iter().flat_map(|redis| ["--redis-listen", redis]);
        let process = command
            .args(["serve", "--node-id", &id.to_string(), "--data-dir"])
            .arg(data_dir)
            .args(["--listen", client, "--peer-listen", peer, "--http-listen", http])
            .args(redis)
            .args(["--peers", &peers.join(","), "--bootstrap", "--end-with-parent"])
            .args(flags)
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(failed)?)
            .stderr(log)
            // A separate process group shields the node from terminal signals, so that this process controls its
            // shutdown.
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .map_err(failed)?;
        node.process = Some(process);
        Ok(())
    }

    /// Starts all nodes. Returns false if one exits during startup, for example because it cannot bind its ports.
    pub async fn start_all(&mut self) -> Result<bool, Failure> {
        for id in self.node_ids() {
            self.start_node(id)?;
        }
        for _ in 0..STARTUP_POLLS_MAX {
            if self.ensure_running().is_err() {
                return Ok(false);
            }
            let log = |id: &u64| std::fs::read_to_string(self.log_path(*id)).unwrap_or_default();
            if self.node_ids().iter().all(|id| log(id).contains("node started")) {
                break;
            }
            tokio::time::sleep(STARTUP_POLL_INTERVAL).await;
        }
        Ok(true)
    }

    fn log_path(&self, id: u64) -> PathBuf {
        self.dir.path().join(format!("node-{id}.log"))
    }

    fn node_mut(&mut self, id: u64) -> Result<&mut Node, Failure> {
        let node = self.nodes.iter_mut().find(|node| node.id == id);
        node.ok_or_else(|| Failure::internal(format!("there is no node {id}")))
    }

    /// Kills a node, waits for it to exit, and returns its process id.
    pub async fn kill_node(&mut self, id: u64) -> Result<u32, Failure> {
        let failed = |error: io::Error| Failure::internal(format!("cannot kill node {id}: {error}"));
        let mut process =
            self.node_mut(id)?.process.take().ok_or_else(|| Failure::internal(format!("node {id} is not running")))?;
        let pid = process.id().unwrap_or_default();
        process.kill().await.map_err(failed)?;
        Ok(pid)
    }

    /// Returns the process id of the node, or `None` if it is not running.
    pub fn pid(&self, id: u64) -> Option<u32> {
        let node = self.nodes.iter().find(|node| node.id == id)?;
        node.process.as_ref()?.id()
    }

    /// Returns an error if a node has exited unexpectedly.
    pub fn ensure_running(&mut self) -> Result<(), Failure> {
        for node in &mut self.nodes {
            if let Some(Ok(Some(status))) = node.process.as_mut().map(Child::try_wait) {
                return Err(Failure::internal(format!("node {} exited: {status}", node.id)));
            }
        }
        Ok(())
    }

    /// Kills all nodes and waits for them to exit.
    pub async fn kill_all(&mut self) {
        for node in &mut self.nodes {
            if let Some(mut process) = node.process.take() {
                // `kill` fails if the process has already exited, which is harmless.
                let _ = process.kill().await;
            }
        }
    }

    /// Keeps the directory for debugging instead of deleting it, and returns its path.
    pub fn keep_dir(self) -> PathBuf {
        self.dir.keep()
    }
}
