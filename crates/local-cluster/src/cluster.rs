//! A cluster whose nodes are children of this process, with temporary data directories.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use leasehold_client::{ClientOptions, StatusResponse, cluster_status};
use leasehold_command_io::exit::Failure;
use leasehold_platform::net::Dialer;
use tempfile::TempDir;

use crate::faults::{Faults, node_faults};
use crate::node::{END_WITH_PARENT_FLAG, LocalNode, NodeAddresses};
use crate::process::NodeProcess;

/// The name of the Dapr lock store that `dev` and `demo` provide.
pub const DEMO_STORE_NAME: &str = "lockstore";
pub const NODES_MAX: u64 = 9;
pub(crate) const CLIENT_PORT_DEFAULT: u16 = 7400;
/// The distance between the first ports of two nodes.
const PORTS_PER_NODE: u64 = 10;
const STATUS_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Ports {
    #[default]
    Any,
    /// From this port for the first node, from ten higher for the second, and so on.
    From(u16),
    /// `From(7400)` if those ports are free, and otherwise `Any`.
    PreferDefault,
}

#[derive(Debug, Clone, Copy, Default)]
pub struct LocalClusterOptions<'a> {
    /// The name prefix of the temporary directory.
    pub dir_prefix: &'a str,
    /// The parent of the temporary directory. Defaults to the system's temporary directory.
    pub parent_dir: Option<&'a Path>,
    /// The server binary. Defaults to this executable, whose nodes are also killed if this process is.
    pub program: Option<&'a Path>,
    pub ports: Ports,
    /// Whether to also listen for Redis clients.
    pub enable_redis: bool,
    /// Whether the nodes follow [`LocalCluster::set_faults`]. Their connections to peers then pass through a proxy.
    pub enable_faults: bool,
    /// Additional flags for `leasehold serve`.
    pub node_flags: &'a [&'a str],
    /// The contents of every node's config file.
    pub config: Option<&'a str>,
}

/// A cluster of child processes. Dropping it kills the nodes and removes their data.
#[derive(Debug)]
pub struct LocalCluster {
    /// Sorted by id, from 1.
    pub nodes: Vec<LocalNode>,
    pub dir: TempDir,
}

impl LocalCluster {
    /// Creates the temporary directory and reserves the ports, without starting any node.
    pub fn prepare(count: u64, options: LocalClusterOptions<'_>) -> Result<Self, Failure> {
        let failed = |context: &str, error: io::Error| Failure::internal(format!("{context}: {error}"));
        let program = options.program.map_or_else(std::env::current_exe, |program| Ok(program.to_owned()));
        let program = program.map_err(|error| failed("cannot find the path of this executable", error))?;
        let parent = options.parent_dir.map_or_else(std::env::temp_dir, Path::to_owned);
        let no_dir = |error| failed(&format!("cannot create a directory in {}", parent.display()), error);
        // The config file may contain passwords.
        let mut builder = tempfile::Builder::new();
        builder.prefix(options.dir_prefix).permissions(Permissions::from_mode(0o700));
        let dir = builder.tempdir_in(&parent).map_err(no_dir)?;
        let create_nodes = |first_port: Option<u16>| -> io::Result<Vec<LocalNode>> {
            let node = |id: u64| {
                let port = first_port.map(|first| first_port_of(first, id).ok_or("a port is above 65535"));
                LocalNode::new(
                    id,
                    &program,
                    dir.path(),
                    port.transpose().map_err(io::Error::other)?,
                    options.enable_redis,
                )
            };
            (1..=count).map(node).collect()
        };
        let mut nodes = match options.ports {
            Ports::From(port) => create_nodes(Some(port))
                .map_err(|error| Failure::usage(format!("cannot use the ports from {port}: {error}")))?,
            ports => (ports == Ports::PreferDefault)
                .then(|| create_nodes(Some(CLIENT_PORT_DEFAULT)).ok())
                .flatten()
                .map_or_else(|| create_nodes(None), Ok)
                .map_err(|error| failed("no free port", error))?,
        };
        let mut flags: Vec<_> = options.node_flags.iter().map(Into::into).collect();
        if options.program.is_none() {
            flags.extend([END_WITH_PARENT_FLAG.into(), std::process::id().to_string().into()]);
        }
        if let Some(config) = options.config {
            let path = dir.path().join("leasehold.toml");
            std::fs::write(&path, config).map_err(|error| failed("cannot write the config file", error))?;
            flags.extend(["--config".into(), path.into()]);
        }
        let peers = peer_list(nodes.iter().map(|node| (node.id, &node.addresses.peer)));
        for node in &mut nodes {
            (node.flags, node.peers) = (flags.clone(), peers.clone());
        }
        let mut cluster = Self { nodes, dir };
        if options.enable_faults {
            node_faults::publish(cluster.dir.path(), &cluster.addresses(), &Faults::default())?;
            cluster.nodes.iter_mut().for_each(|node| node.enable_faults(cluster.dir.path()));
        }
        Ok(cluster)
    }

    /// Replaces the active faults, and waits until the nodes enforce them. This needs `enable_faults`.
    pub async fn set_faults(&self, faults: &Faults) -> Result<(), Failure> {
        node_faults::publish(self.dir.path(), &self.addresses(), faults)?;
        for node in &self.nodes {
            if let Some(process) = node.pid().and_then(NodeProcess::new) {
                node_faults::wait_for_ack(self.dir.path(), node.id, process).await?;
            }
        }
        Ok(())
    }

    /// Starts a new cluster and waits until it has formed.
    pub async fn launch(count: u64, mut options: LocalClusterOptions<'_>, dialer: &Dialer) -> Result<Self, Failure> {
        loop {
            let mut cluster = Self::prepare(count, options)?;
            cluster.start_all()?;
            match cluster.wait_for_status(dialer, is_formed).await {
                Ok(_) => return Ok(cluster),
                // Another cluster may have reserved the default ports at the same time.
                Err(_) if options.ports == Ports::PreferDefault => options.ports = Ports::Any,
                Err(failure) => return Err(failure),
            }
        }
    }

    /// Starts the nodes that are not running.
    pub fn start_all(&mut self) -> Result<(), Failure> {
        let start = |node: &mut LocalNode| {
            node.start().map_err(|error| Failure::internal(format!("cannot start node {}: {error}", node.id)))
        };
        self.nodes.iter_mut().try_for_each(start)
    }

    /// Waits until all nodes are up. Returns the leader.
    pub async fn wait_for_leader(&mut self, dialer: &Dialer) -> Result<u64, Failure> {
        Ok(self.wait_for_status(dialer, |_| true).await?.leader.unwrap_or_default())
    }

    /// Waits for a status in which there is a leader, all nodes are up, and `condition` holds.
    pub async fn wait_for_status(
        &mut self,
        dialer: &Dialer,
        condition: impl Fn(&StatusResponse) -> bool,
    ) -> Result<StatusResponse, Failure> {
        let options = ClientOptions { dialer: dialer.clone(), ..ClientOptions::new(self.endpoints()) };
        let poll = async {
            loop {
                self.ensure_running()?;
                // The node that serves the request may hang, or not listen yet.
                if let Ok(Ok(status)) = tokio::time::timeout(STATUS_TIMEOUT / 20, cluster_status(&options)).await
                    && status.leader.is_some()
                    && status.nodes.iter().filter(|node| node.up).count() == self.nodes.len()
                    && condition(&status)
                {
                    // The response may be from another cluster that took the ports.
                    return self.ensure_running().map(|()| status);
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let result = tokio::time::timeout(STATUS_TIMEOUT, poll).await;
        result
            .map_err(|_| Failure::unavailable(format!("the local cluster was not ready within {STATUS_TIMEOUT:?}")))?
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.addresses.client.clone()).collect()
    }

    pub fn addresses(&self) -> Vec<NodeAddresses> {
        self.nodes.iter().map(|node| node.addresses.clone()).collect()
    }

    /// Panics if there is no node with this id.
    pub fn node(&self, id: u64) -> &LocalNode {
        &self.nodes[id as usize - 1]
    }

    /// Panics if there is no node with this id.
    pub fn node_mut(&mut self, id: u64) -> &mut LocalNode {
        &mut self.nodes[id as usize - 1]
    }

    /// Returns an error if a node has exited unexpectedly.
    pub fn ensure_running(&mut self) -> Result<(), Failure> {
        for node in &mut self.nodes {
            if let Some(status) = node.poll_exit() {
                let log = node.log_text();
                let last_line = log.lines().last().unwrap_or_default();
                return Err(Failure::internal(format!("node {} exited ({status}): {last_line}", node.id)));
            }
        }
        Ok(())
    }

    pub fn kill_all(&mut self) {
        self.nodes.iter_mut().for_each(LocalNode::kill);
    }

    /// Kills the nodes, but keeps the directory for debugging. Returns its path.
    pub fn keep_dir(self) -> PathBuf {
        self.dir.keep()
    }
}

/// Returns the first of a node's four ports, or `None` if the last one would be above 65535.
pub(crate) fn first_port_of(cluster_port: u16, id: u64) -> Option<u16> {
    u16::try_from(u64::from(cluster_port) + PORTS_PER_NODE * (id - 1) + 3).ok().map(|last| last - 3)
}

/// Returns the value of `--peers` for these ids and peer addresses.
pub(crate) fn peer_list<'a>(peers: impl Iterator<Item = (u64, &'a String)>) -> String {
    peers.map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(",")
}

/// Returns whether all nodes have applied the same entries, including the first leader's bootstrap entry.
pub fn is_formed(status: &StatusResponse) -> bool {
    !status.cluster_id.is_empty() && status.nodes.iter().all(|node| node.applied == status.nodes[0].applied)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn cluster_is_formed_once_all_nodes_have_applied_bootstrap_entry() {
        let status = |cluster_id: &str, applied: [u64; 3]| {
            let mut status = StatusResponse { cluster_id: cluster_id.to_owned(), ..Default::default() };
            status.nodes.resize_with(3, Default::default);
            status.nodes.iter_mut().zip(applied).for_each(|(node, applied)| node.applied = applied);
            status
        };
        assert!(!is_formed(&status("", [1, 1, 1])));
        assert!(!is_formed(&status("7", [2, 2, 1])));
        assert!(is_formed(&status("7", [2, 2, 2])));
    }

    #[test]
    fn reserved_port_refuses_connections_until_its_node_listens() {
        let mut cluster = LocalCluster::prepare(1, LocalClusterOptions::default()).unwrap();
        let address = &cluster.node(1).addresses.client.clone();
        let other = tokio::net::TcpSocket::new_v4().unwrap().bind(address.parse().unwrap());
        assert_eq!(other.unwrap_err().kind(), io::ErrorKind::AddrInUse);
        cluster.node_mut(1).unblock_ports();
        assert_eq!(TcpStream::connect(address).unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        let _node = TcpListener::bind(address).unwrap();
        TcpStream::connect(address).unwrap();
    }
}
