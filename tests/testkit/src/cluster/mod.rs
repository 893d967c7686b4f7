//! Clusters of real `leasehold` processes that run on loopback in a temporary directory.
//!
//! Dropping a [`Cluster`] kills every process that it started. All waits poll for a condition instead of sleeping for a
//! fixed time.

mod archive;
mod binary;
mod http;
mod node;
mod ports;
mod proxy;
mod status;

pub use archive::{ARCHIVE_ID, log_dir};
pub use binary::{client_example_binary, leasehold_binary, leasehold_binary_with_failpoints, profile_dir};
pub use http::send_http;
pub use node::{Node, dump_raft_log, last_lines, send_signal, terminate};
pub use ports::{LOCAL_CLUSTER_PORTS, free_port, free_port_block};
pub use proxy::Proxy;
pub use status::{StatusClient, eventually};

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use leasehold_local_cluster::{LocalCluster, LocalClusterOptions};
use leasehold_platform::net::Dialer;
use leasehold_platform::tls::{ClientTls, read_secrets};
use leasehold_proto::v1::StatusResponse;
use tempfile::TempDir;

use self::archive::SharedArchive;
use crate::checker::{FinalNodeState, Recovery};
use crate::clock::Moment;
use crate::disk::Disk;
use crate::dump::NodeLog;

/// Timeout for operations that normally take seconds. Generous, because tests run on small, busy machines.
pub const CLUSTER_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Clone)]
pub struct ClusterOptions {
    pub nodes: u64,
    /// Lines of the `[tuning]` section of every node's config file.
    pub tuning: Vec<String>,
    /// Lines appended verbatim to the config file, for other tables. If this and `tuning` are both empty, no config
    /// file is used.
    pub config_lines: Vec<String>,
    /// Whether every node serves the Redis API; see [`Node::redis_address`].
    pub redis: bool,
    /// Whether the nodes run the binary built with failpoints; see [`Node::failpoints`].
    pub failpoints: bool,
    /// If set, the nodes run this binary instead of the current build.
    pub binary: Option<PathBuf>,
    /// If set, each node gets its own disk of this many bytes; see [`crate::disk`].
    pub disk_bytes: Option<u64>,
    /// If set, connections are encrypted with the secret in this file.
    pub secret_file: Option<PathBuf>,
    /// Extra command-line arguments for every node.
    pub extra_args: Vec<String>,
}

impl Default for ClusterOptions {
    fn default() -> Self {
        // Retain the whole log so that it can be replayed from the first entry.
        Self {
            nodes: 3,
            tuning: vec!["keep-entries = 10000000".into()],
            config_lines: Vec::new(),
            redis: false,
            failpoints: false,
            binary: None,
            disk_bytes: None,
            secret_file: None,
            extra_args: Vec::new(),
        }
    }
}

/// A running cluster.
#[derive(Debug)]
pub struct Cluster {
    nodes: BTreeMap<u64, Node>,
    dialer: Dialer,
    archive: SharedArchive,
    dir: TempDir,
}

/// The event that ended [`Cluster::wait_for_exit_or_condition`].
#[derive(Debug)]
pub enum ExitOrCondition<T> {
    /// A node's process exited.
    Exited {
        id: u64,
        status: ExitStatus,
    },
    ConditionMet(T),
}

/// Returns a dialer that trusts the nodes that use the secret in `secret_file`.
pub fn dialer_from_secret(secret_file: &Path) -> Result<Dialer> {
    let tls = read_secrets(secret_file).and_then(|secrets| ClientTls::of_secrets(&secrets));
    Ok(Dialer::tcp().encrypted(&tls.map_err(Error::msg).with_context(|| secret_file.display().to_string())?))
}

impl Cluster {
    /// Starts a new cluster and waits until all nodes are bootstrapped and report the same leader.
    pub async fn start(options: ClusterOptions) -> Result<Self> {
        let mut cluster = Self::new_unstarted(&options)?;
        cluster.nodes.values_mut().try_for_each(Node::start)?;
        match cluster.wait_until_ready().await {
            Ok(()) => Ok(cluster),
            Err(error) => Err(error.context(cluster.log_tails())),
        }
    }

    /// Sets up a new cluster without starting its nodes.
    pub fn new_unstarted(options: &ClusterOptions) -> Result<Self> {
        let binary = if options.failpoints { leasehold_binary_with_failpoints()? } else { leasehold_binary()? };
        let binary = options.binary.as_deref().unwrap_or(binary);
        let has_config = !options.tuning.is_empty() || !options.config_lines.is_empty();
        let config = format!("[tuning]\n{}\n{}\n", options.tuning.join("\n"), options.config_lines.join("\n"));
        let local_options = LocalClusterOptions {
            dir_prefix: "leasehold-",
            program: Some(binary),
            enable_redis: options.redis,
            config: has_config.then_some(&config),
            ..LocalClusterOptions::default()
        };
        let LocalCluster { nodes: processes, dir } =
            LocalCluster::prepare(options.nodes, local_options).map_err(|failure| Error::msg(failure.message))?;
        let mut flags: Vec<&str> = options.extra_args.iter().map(String::as_str).collect();
        let mut dialer = Dialer::tcp();
        if let Some(file) = &options.secret_file {
            flags.extend(["--secret-file", file.to_str().context("the path of the secret is no text")?]);
            // As in a cluster that was converted to TLS. The tests that need tokens require them.
            flags.push("--bootstrap-require-tokens=false");
            dialer = dialer_from_secret(file)?;
        }
        let mut nodes = BTreeMap::new();
        for process in processes {
            let (id, mut node) = (process.id, Node::new(process));
            node.set_extra_args(&flags);
            if let Some(bytes) = options.disk_bytes {
                node.attach_disk(Disk::create(dir.path(), &format!("node-{id}"), bytes)?);
            }
            nodes.insert(id, node);
        }
        Ok(Self { nodes, dialer, archive: SharedArchive::default(), dir })
    }

    /// Returns the node with this id.
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    #[must_use]
    pub fn node(&self, id: u64) -> &Node {
        self.nodes.get(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    /// Returns the node with this id, for example to start or stop it.
    ///
    /// # Panics
    ///
    /// Panics if there is no such node.
    pub fn node_mut(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).unwrap_or_else(|| panic!("there is no node {id}"))
    }

    /// Adds a new node configured with `--join`, without starting it. The other nodes include it in their peer lists
    /// from their next start.
    pub fn add_node(&mut self) -> Result<u64> {
        let (last, sibling) = self.nodes.last_key_value().context("there is a node")?;
        let id = last + 1;
        let mut node = sibling.new_peer(id)?;
        node.set_extra_args(&["--join"]);
        self.nodes.insert(id, node);
        self.update_peer_lists();
        Ok(id)
    }

    /// Assigns every node a new peer port, effective from its next start.
    pub fn change_peer_ports(&mut self) -> Result<()> {
        self.nodes.values_mut().try_for_each(Node::change_peer_port)?;
        self.update_peer_lists();
        Ok(())
    }

    /// Assigns a stopped node new peer and client ports. Running nodes are not notified.
    pub fn change_node_ports(&mut self, id: u64) -> Result<()> {
        let node = self.node_mut(id);
        node.change_peer_port()?;
        node.change_client_port()?;
        self.update_peer_lists();
        Ok(())
    }

    /// Puts a proxy with the given round-trip time in front of every peer port. Call this before starting the nodes,
    /// and keep the returned proxies alive.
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

    /// Waits until the node is a voter with a Raft id other than `old_raft_id`. Returns the new Raft id.
    pub async fn wait_until_joined(&self, id: u64, old_raft_id: u64) -> Result<u64> {
        let joined = || async {
            let status = self.status(id).await?;
            status.leader?;
            let local = status.nodes.into_iter().find(|node| node.id == id)?;
            (local.member_id != old_raft_id && local.catching_up.is_none() && status.trouble.is_empty())
                .then_some(local.member_id)
        };
        self.wait_for(&format!("node {id} is a voter with a new data directory"), joined).await
    }

    /// Like [`eventually`], but the error includes the end of every node's output.
    async fn wait_for<T, F: Future<Output = Option<T>>>(&self, condition: &str, poll: impl FnMut() -> F) -> Result<T> {
        eventually(CLUSTER_TIMEOUT, condition, poll).await.with_context(|| self.log_tails())
    }

    #[must_use]
    pub fn ids(&self) -> Vec<u64> {
        self.nodes.keys().copied().collect()
    }

    /// Returns the client addresses of all nodes.
    #[must_use]
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.values().map(Node::client_address).collect()
    }

    /// Returns the HTTP addresses of all nodes.
    #[must_use]
    pub fn http_endpoints(&self) -> Vec<String> {
        self.nodes.values().map(Node::http_address).collect()
    }

    #[must_use]
    pub fn dialer(&self) -> Dialer {
        self.dialer.clone()
    }

    /// Returns the directory that contains all of the cluster's files.
    #[must_use]
    pub fn dir(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    /// Returns the cluster status reported by a node, or `None` if it does not respond.
    pub async fn status(&self, id: u64) -> Option<StatusResponse> {
        StatusClient::fetch_with_dialer(&self.dialer, &self.node(id).client_address()).await
    }

    /// Returns the last log index that a node has applied, or `None` if it does not respond.
    pub async fn applied_index(&self, id: u64) -> Option<u64> {
        StatusClient::applied_index(&self.status(id).await?, id)
    }

    /// Waits until all running nodes, including the leader itself, are bootstrapped and report the same leader.
    pub async fn wait_for_leader(&self) -> Result<u64> {
        self.wait_for("all running nodes name one leader", || self.agreed_leader()).await
    }

    async fn agreed_leader(&self) -> Option<u64> {
        let mut leader = None;
        for node in self.nodes.values().filter(|node| node.is_responsive()) {
            // A new cluster elects a leader first. Its id and format level are set by a later entry.
            let reported = self.status(node.id()).await.filter(|status| !status.cluster_id.is_empty())?.leader?;
            if leader.is_some_and(|leader| leader != reported) || !self.node(reported).is_responsive() {
                return None;
            }
            leader = Some(reported);
        }
        leader
    }

    /// Returns the applied index of every running node, or `None` if one of them does not respond.
    async fn applied_indexes(&self) -> Option<Vec<u64>> {
        let mut applied = Vec::new();
        for node in self.nodes.values().filter(|node| node.is_responsive()) {
            applied.push(self.applied_index(node.id()).await?);
        }
        Some(applied)
    }

    /// Waits until all running nodes report the same leader and applied index. Returns the leader's id.
    ///
    /// Nodes are polled in turn, so under load they may never report the same index. After a tenth of the timeout, it
    /// is therefore enough for all nodes to have reached the highest index seen at the start.
    pub async fn wait_until_all_applied(&self) -> Result<u64> {
        let (started, at_start) = (Moment::now(), std::sync::OnceLock::new());
        let caught_up = || async {
            let leader = self.agreed_leader().await?;
            let applied = self.applied_indexes().await?;
            let (least, most) = (applied.iter().copied().min(), applied.iter().copied().max());
            let has_caught_up = least >= *at_start.get_or_init(|| most) && started.elapsed() > CLUSTER_TIMEOUT / 10;
            (least == most || has_caught_up).then_some(leader)
        };
        self.wait_for("all running nodes have applied the same", caught_up).await
    }

    /// Returns the cluster's final state for the progress check. `healed_at` is when the last fault was removed,
    /// `time_limit` is the time allowed for recovery, and `new_grants` is the number of grants since `healed_at`.
    ///
    /// A tick may be applied between two status requests, so this polls until all nodes agree or `time_limit` has
    /// elapsed.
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
            let status = self.status(node.id()).await.unwrap_or_default();
            let applied_index = StatusClient::applied_index(&status, node.id()).unwrap_or(0);
            nodes.insert(node.id(), FinalNodeState { leader: status.leader, applied_index, state_hash: None });
        }
        nodes
    }

    /// Waits until all running nodes report the same leader and have reached the highest applied index seen at the
    /// start. Under load, this returns sooner than [`Cluster::wait_until_all_applied`].
    pub async fn wait_until_caught_up(&self) -> Result<u64> {
        let target = tokio::sync::OnceCell::new();
        let caught_up = || async {
            let leader = self.agreed_leader().await?;
            let applied = self.applied_indexes().await?;
            let most = applied.iter().copied().max()?;
            let target = *target.get_or_init(|| async { most }).await;
            applied.iter().all(|applied| *applied >= target).then_some(leader)
        };
        self.wait_for("all running nodes have caught up", caught_up).await
    }

    /// Waits until all nodes accept calls and report the same leader.
    pub async fn wait_until_ready(&mut self) -> Result<()> {
        let started = Moment::now();
        while started.elapsed() < CLUSTER_TIMEOUT {
            let readiness = futures_util::future::join_all(self.nodes.values().map(Node::is_ready)).await;
            if !readiness.contains(&false) && self.agreed_leader().await.is_some() {
                return Ok(());
            }
            if let Some((id, status)) = self.nodes.iter_mut().find_map(|(id, node)| Some((id, node.poll_exit()?))) {
                bail!("node {id} ended at once: {status}");
            }
            status::sleep_poll_interval().await;
        }
        bail!("the nodes are not ready within {CLUSTER_TIMEOUT:?}")
    }

    /// Simulates a simultaneous power cut: kills the nodes and discards their unsynced writes. Does not restart them.
    ///
    /// # Panics
    ///
    /// Panics if the cluster was started without disks.
    pub fn cut_power(&mut self, ids: &[u64]) -> Result<()> {
        for id in ids {
            self.node_mut(*id).send_sigkill();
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

    /// Waits until one of the given nodes exits on its own or `condition` returns a value.
    pub async fn wait_for_exit_or_condition<T, F: Future<Output = Option<T>>>(
        &mut self,
        ids: &[u64],
        mut condition: impl FnMut() -> F,
    ) -> Result<ExitOrCondition<T>> {
        let start = crate::clock::Moment::now();
        loop {
            for id in ids {
                if let Some(status) = self.node_mut(*id).poll_exit() {
                    return Ok(ExitOrCondition::Exited { id: *id, status });
                }
            }
            if let Some(value) = condition().await {
                return Ok(ExitOrCondition::ConditionMet(value));
            }
            if start.elapsed() > CLUSTER_TIMEOUT {
                bail!("not within {CLUSTER_TIMEOUT:?}: one of the nodes {ids:?} ends\n{}", self.log_tails());
            }
            status::sleep_poll_interval().await;
        }
    }

    /// Shuts down all nodes gracefully and reads the Raft log of every node.
    pub fn stop_and_dump_logs(&mut self) -> Result<Vec<NodeLog>> {
        for node in self.nodes.values_mut() {
            node.resume();
            node.terminate()?;
        }
        let mut logs = Vec::new();
        for node in self.nodes.values() {
            logs.push(node.dump_log_deduplicated(&logs)?);
        }
        NodeLog::propagate_commits(&mut logs);
        Ok(logs)
    }

    /// From now on, keeps the entries that the nodes purge, for [`Cluster::dump_archived_log`].
    pub fn enable_archive(&mut self) {
        self.nodes.values_mut().for_each(|node| node.set_archive(self.archive.clone()));
    }

    /// Returns the complete log, which shares its entries with `others`. All nodes must have stopped gracefully, so that
    /// their logs record the last commit.
    pub async fn dump_archived_log(&self, others: &[NodeLog]) -> Result<NodeLog> {
        self.nodes.values().for_each(Node::archive_log);
        let data_dir = self.dir.path().join("archive");
        self.archive.write(&data_dir).await?;
        let binary = self.nodes.values().next().context("there is a node")?.binary();
        dump_raft_log(binary, ARCHIVE_ID, &data_dir, &data_dir.with_extension("dump"), others)
    }

    /// Returns the end of every node's output, for error messages.
    #[must_use]
    pub fn log_tails(&self) -> String {
        self.nodes.values().map(|node| format!("--- node {}\n{}\n", node.id(), node.log_tail())).collect()
    }
}
