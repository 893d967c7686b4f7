//! Clusters of real processes of the real binary, in a temporary folder, on loopback.
//!
//! Everything that a [`Cluster`] started is ended, by pid, when it is dropped. Waits are for conditions, never for a
//! time.

mod binary;
mod metrics;
mod node;
mod ports;
mod proxy;
mod status;

pub use binary::{client_example, leasehold_binary, leasehold_binary_with_failpoints, profile_dir};
pub use node::Node;
pub use ports::free_port;
pub use proxy::Proxy;
pub use status::{StatusClient, eventually};

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use leasehold_platform::net::Dialer;
use leasehold_platform::tls::{ClientTls, read_secrets};
use leasehold_proto::v1::StatusResponse;
use tempfile::TempDir;

use crate::checker::{FinalNodeState, Recovery};
use crate::clock::Moment;
use crate::disk::Disk;
use crate::dump::NodeLog;

/// How long a cluster may take to do what it should do within seconds: tests run on small and busy machines.
pub const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);

/// What a cluster is started with.
#[derive(Debug, Clone)]
pub struct ClusterOptions {
    /// How many nodes.
    pub nodes: u64,
    /// Lines of the `[tuning]` section of every node's config file.
    pub tuning: Vec<String>,
    /// More lines of that file, as they stand: other tables. None of either: no config file.
    pub config: Vec<String>,
    /// Whether every node opens its Redis door, see [`Node::redis_address`].
    pub redis: bool,
    /// Whether the nodes run the binary that has failpoints, see [`Node::failpoints`].
    pub failpoints: bool,
    /// Size of a disk of its own for every node, see [`crate::disk`].
    pub disk_bytes: Option<u64>,
    /// The file of the secret that encrypts the cluster.
    pub secret_file: Option<PathBuf>,
    /// More words on every node's command line.
    pub flags: Vec<String>,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        // Whole logs can be replayed from nothing.
        Self {
            nodes: 3,
            tuning: vec!["keep-entries = 10000000".into()],
            config: Vec::new(),
            redis: false,
            failpoints: false,
            disk_bytes: None,
            secret_file: None,
            flags: Vec::new(),
        }
    }
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    nodes: BTreeMap<u64, Node>,
    dialer: Dialer,
    dir: TempDir,
}

/// What [`Cluster::wait_ended`] saw first.
#[derive(Debug)]
pub enum ExitWaitOutcome<T> {
    /// A process ended.
    Exited {
        /// Of which node.
        id: u64,
        /// How.
        status: ExitStatus,
    },
    /// The other condition holds.
    ConditionMet(T),
}

/// Opens connections to the nodes that have the secret in this file.
pub fn dialer_from_secret(secret_file: &Path) -> Result<Dialer> {
    let tls = read_secrets(secret_file).and_then(|secrets| ClientTls::of_secrets(&secrets));
    Ok(Dialer::tcp().encrypted(&tls.map_err(Error::msg).with_context(|| secret_file.display().to_string())?))
}

/// Starts of a new cluster that may fail because somebody took one of its ports.
const PORT_CONFLICTS_MAX: usize = 5;

impl Cluster {
    /// Starts the nodes of a new cluster and waits until all of them know its leader.
    pub async fn start(options: ClusterOptions) -> Result<Self> {
        let mut port_conflicts = 0;
        loop {
            let mut cluster = Self::prepare(&options)?;
            for node in cluster.nodes.values_mut() {
                node.start()?;
            }
            match cluster.wait_until_ready().await {
                Ok(()) => return Ok(cluster),
                Err(_)
                    if port_conflicts < PORT_CONFLICTS_MAX && cluster.nodes.values().any(Node::has_port_conflict) =>
                {
                    port_conflicts += 1
                }
                Err(error) => return Err(error.context(cluster.log_tails())),
            }
        }
    }

    /// A new cluster none of whose nodes was started yet.
    pub fn prepare(options: &ClusterOptions) -> Result<Self> {
        let binary = if options.failpoints { leasehold_binary_with_failpoints()? } else { leasehold_binary()? };
        let dir = tempfile::Builder::new().prefix("leasehold-").tempdir()?;
        let has_config = !options.tuning.is_empty() || !options.config.is_empty();
        let config = has_config.then(|| dir.path().join("leasehold.toml"));
        if let Some(config) = &config {
            let (tuning, extra_config) = (options.tuning.join("\n"), options.config.join("\n"));
            std::fs::write(config, format!("[tuning]\n{tuning}\n{extra_config}\n"))?;
        }
        let mut peers = Vec::new();
        for id in 1..=options.nodes {
            peers.push((id, free_port()?));
        }
        let peers_text = peers.iter().map(|(id, port)| format!("{id}=127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
        let mut flags: Vec<&str> = options.flags.iter().map(String::as_str).collect();
        let mut dialer = Dialer::tcp();
        if let Some(file) = &options.secret_file {
            flags.extend(["--secret-file", file.to_str().context("the path of the secret is no text")?]);
            dialer = dialer_from_secret(file)?;
        }
        let mut nodes = BTreeMap::new();
        for (id, peer_port) in peers {
            let mut node = Node::new(binary, dir.path(), id, peer_port, &peers_text, config.clone())?;
            node.set_extra_args(&flags);
            if options.redis {
                node.enable_redis()?;
            }
            if let Some(bytes) = options.disk_bytes {
                node.attach_disk(Disk::create(dir.path(), &format!("node-{id}"), bytes)?);
            }
            nodes.insert(id, node);
        }
        Ok(Self { nodes, dialer, dir })
    }

    /// One node.
    ///
    /// # Panics
    /// When there is no such node.
    #[must_use]
    pub fn node(&self, id: u64) -> &Node {
        self.nodes.get(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    /// One node, to start or end it.
    ///
    /// # Panics
    /// When there is no such node.
    pub fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    /// Adds a node that the cluster does not know, with `--join`. It is not started yet. The others have it in their
    /// settings from their next start on.
    pub fn add_node(&mut self) -> Result<u64> {
        let (last, sibling) = self.nodes.last_key_value().context("there is a node")?;
        let id = last + 1;
        let mut node = sibling.new_sibling(id)?;
        node.set_extra_args(&["--join"]);
        self.nodes.insert(id, node);
        self.update_peer_lists();
        Ok(id)
    }

    /// Gives every node another port for its peers, from its next start on.
    pub fn change_peer_ports(&mut self) -> Result<()> {
        for node in self.nodes.values_mut() {
            node.change_peer_port()?;
        }
        self.update_peer_lists();
        Ok(())
    }

    /// Gives a node that is down other ports for its peers and its clients. The others are not told.
    pub fn change_node_ports(&mut self, id: u64) -> Result<()> {
        let node = self.node_mut(id);
        node.change_peer_port()?;
        node.change_client_port()?;
        self.update_peer_lists();
        Ok(())
    }

    /// Puts a proxy with this round trip in front of every peer port. Call it before the nodes start, and keep the
    /// proxies.
    pub async fn add_peer_latency(&mut self, round_trip: Duration) -> Result<Vec<Proxy>> {
        let (mut proxies, mut peers) = (Vec::new(), Vec::new());
        for node in self.nodes.values() {
            let proxy = Proxy::start_with_latency(node.peer_address(), round_trip).await?;
            peers.push(format!("{}={}", node.id(), proxy.address()));
            proxies.push(proxy);
        }
        self.nodes.values_mut().for_each(|node| node.set_peers(&peers.join(",")));
        Ok(proxies)
    }

    fn update_peer_lists(&mut self) {
        let peers: Vec<String> =
            self.nodes.values().map(|node| format!("{}={}", node.id(), node.peer_address())).collect();
        for node in self.nodes.values_mut() {
            node.set_peers(&peers.join(","));
        }
    }

    /// Waits until a node is a voter under another Raft id than `before`. Returns that id.
    pub async fn wait_until_joined(&self, id: u64, old_raft_id: u64) -> Result<u64> {
        let joined = || async {
            let status = self.status(id).await?;
            status.leader?;
            let local = status.nodes.into_iter().find(|node| node.id == id)?;
            (local.member_id != old_raft_id && local.catching_up.is_none() && status.trouble.is_empty())
                .then_some(local.member_id)
        };
        let description = format!("node {id} is a voter with a new folder");
        eventually(CLUSTER_TIMEOUT, &description, joined).await.with_context(|| self.log_tails())
    }

    /// Ids of all nodes.
    #[must_use]
    pub fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    /// Where the clients of all nodes connect.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.values().map(Node::client_address).collect()
    }

    /// The folder of everything that the cluster writes.
    #[must_use]
    pub fn dir(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    /// What a node says of the cluster; None when it doesn't answer.
    pub async fn status(&self, id: u64) -> Option<StatusResponse> {
        StatusClient::fetch_with_dialer(&self.dialer, &self.node(id).client_address()).await
    }

    /// Waits until all running nodes name the same leader, and that leader says so itself.
    pub async fn wait_for_leader(&self) -> Result<u64> {
        eventually(CLUSTER_TIMEOUT, "all running nodes name one leader", || self.agreed_leader())
            .await
            .with_context(|| self.log_tails())
    }

    async fn agreed_leader(&self) -> Option<u64> {
        let mut leader = None;
        for node in self.nodes.values().filter(|node| node.is_responsive()) {
            let reported = StatusClient::fetch_with_dialer(&self.dialer, &node.client_address()).await?.leader?;
            if leader.is_some_and(|leader| leader != reported) || !self.node(reported).is_responsive() {
                return None;
            }
            leader = Some(reported);
        }
        leader
    }

    /// Waits until all running nodes have applied the same log, and name one leader. Under load, nodes that are asked
    /// in turn may never show the same index. After a while it is enough that all have what any had at the start.
    pub async fn wait_until_all_applied(&self) -> Result<u64> {
        let (started, at_start) = (Moment::now(), std::sync::OnceLock::new());
        let caught_up = || async {
            let leader = self.agreed_leader().await?;
            let mut applied = Vec::new();
            for node in self.nodes.values().filter(|node| node.is_responsive()) {
                let status = StatusClient::fetch_with_dialer(&self.dialer, &node.client_address()).await?;
                applied.push(status.nodes.iter().find(|state| state.id == node.id())?.applied);
            }
            let (least, most) = (applied.iter().copied().min(), applied.iter().copied().max());
            let has_caught_up = least >= *at_start.get_or_init(|| most) && started.elapsed() > CLUSTER_TIMEOUT / 10;
            (least == most || has_caught_up).then_some(leader)
        };
        eventually(CLUSTER_TIMEOUT, "all running nodes have applied the same", caught_up)
            .await
            .with_context(|| self.log_tails())
    }

    /// How the cluster is, for the checker: so many grants were made anew since all faults were removed at `healed`,
    /// which may have taken so long. Nodes are asked one after the other, and a tick may come in between: so until all
    /// say the same, or that time is over.
    pub async fn wait_for_final_state(&self, healed_at: Moment, time_limit: Duration, new_grants: u64) -> Recovery {
        loop {
            let nodes = self.node_states().await;
            let mut states = nodes.values();
            let first = states.next();
            if states.all(|end| Some(end) == first) || healed_at.elapsed() > time_limit {
                return Recovery { healed_at, converged_at: Moment::now(), time_limit, new_grants, nodes };
            }
            status::sleep_poll_interval().await;
        }
    }

    async fn node_states(&self) -> BTreeMap<u64, FinalNodeState> {
        let mut nodes = BTreeMap::new();
        for node in self.nodes.values().filter(|node| node.is_responsive()) {
            let status =
                StatusClient::fetch_with_dialer(&self.dialer, &node.client_address()).await.unwrap_or_default();
            let local = status.nodes.iter().find(|state| state.id == node.id());
            let end =
                FinalNodeState { leader: status.leader, applied: local.map_or(0, |local| local.applied), hash: None };
            nodes.insert(node.id(), end);
        }
        nodes
    }

    /// Waits until all running nodes have applied what any of them had applied when this began, and name one leader.
    /// Under clients at work this comes to an end sooner than [`Cluster::wait_until_all_applied`].
    pub async fn wait_until_caught_up(&self) -> Result<u64> {
        let target = tokio::sync::OnceCell::new();
        let caught_up = || async {
            let leader = self.agreed_leader().await?;
            let mut applied = Vec::new();
            for node in self.nodes.values().filter(|node| node.is_responsive()) {
                let status = StatusClient::fetch_with_dialer(&self.dialer, &node.client_address()).await?;
                applied.push(status.nodes.iter().find(|state| state.id == node.id())?.applied);
            }
            let most = applied.iter().copied().max()?;
            let target = *target.get_or_init(|| async { most }).await;
            applied.iter().all(|applied| *applied >= target).then_some(leader)
        };
        eventually(CLUSTER_TIMEOUT, "all running nodes have caught up", caught_up)
            .await
            .with_context(|| self.log_tails())
    }

    async fn wait_until_ready(&mut self) -> Result<()> {
        let started = Moment::now();
        while started.elapsed() < CLUSTER_TIMEOUT {
            if self.agreed_leader().await.is_some() {
                return Ok(());
            }
            if let Some(node) =
                self.nodes.values_mut().find_map(|node| node.exit_status().map(|status| (node.id(), status)))
            {
                bail!("node {} ended at once: {}", node.0, node.1);
            }
            status::sleep_poll_interval().await;
        }
        bail!("no leader within {CLUSTER_TIMEOUT:?}")
    }

    /// Cuts the power of these nodes, all at once: their processes are killed, and what they had not synced is gone.
    /// They are not started again.
    ///
    /// # Panics
    /// When the cluster was not started with disks.
    pub fn power_cut(&mut self, ids: &[u64]) -> Result<()> {
        for id in ids {
            self.node_mut(*id).send_kill()?;
        }
        for id in ids {
            self.node_mut(*id).kill()?;
        }
        for id in ids {
            self.node_mut(*id).disk_mut().cut_power()?;
        }
        for id in ids {
            self.node_mut(*id).disk_mut().restore_power()?;
        }
        Ok(())
    }

    /// Waits until the process of one of these nodes has ended by itself, or something else holds.
    pub async fn wait_for_exit_or<T, F: Future<Output = Option<T>>>(
        &mut self,
        ids: &[u64],
        mut condition: impl FnMut() -> F,
    ) -> Result<ExitWaitOutcome<T>> {
        let start = crate::clock::Moment::now();
        loop {
            for id in ids {
                if let Some(status) = self.node_mut(*id).exit_status() {
                    return Ok(ExitWaitOutcome::Exited { id: *id, status });
                }
            }
            if let Some(value) = condition().await {
                return Ok(ExitWaitOutcome::ConditionMet(value));
            }
            if start.elapsed() > CLUSTER_TIMEOUT {
                bail!("not within {CLUSTER_TIMEOUT:?}: one of the nodes {ids:?} ends\n{}", self.log_tails());
            }
            status::sleep_poll_interval().await;
        }
    }

    /// Ends all nodes in an orderly way, and reads their logs, except that of a node which is `gone`.
    pub fn stop_and_dump(&mut self, excluded: Option<u64>) -> Result<Vec<NodeLog>> {
        for node in self.nodes.values_mut() {
            node.resume();
            node.terminate()?;
        }
        let mut logs = Vec::new();
        for node in self.nodes.values().filter(|node| Some(node.id()) != excluded) {
            let log = node.dump_log_deduplicated(&logs)?;
            logs.push(log);
        }
        NodeLog::propagate_commits(&mut logs);
        Ok(logs)
    }

    /// The last words of every node, for an error.
    #[must_use]
    pub fn log_tails(&self) -> String {
        self.nodes.values().map(|node| format!("--- node {}\n{}\n", node.id(), node.log_tail())).collect()
    }
}
