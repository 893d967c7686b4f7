//! The binary under test: how its nodes are started and queried.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Result;
use leasehold_client::ClientOptions;
use leasehold_platform::net::Dialer;
use leasehold_proto::v1::StatusResponse;
use leasehold_testkit::checker::FinalNodeState;
use leasehold_testkit::cluster::{StatusClient, dialer_from_secret, dump_raft_log};
use leasehold_testkit::dump::NodeLog;

use super::fault::Capability;
use super::net::can_redirect_dns;

/// A node's addresses and directories.
#[derive(Debug, Clone)]
pub struct NodeSpec {
    /// The node id, starting at 1.
    pub id: u64,
    /// The IP address of the node's host.
    pub address: String,
    /// The name that other hosts connect to: a DNS name or the IP address.
    pub hostname: String,
    pub client_port: u16,
    pub peer_port: u16,
    pub http_port: u16,
    pub data_dir: PathBuf,
    /// Comma-separated `id=address:port` peer addresses of all nodes.
    pub peers: String,
    /// The run's output directory.
    pub run_dir: PathBuf,
}

impl NodeSpec {
    pub(super) fn log_dir(&self) -> PathBuf {
        self.data_dir.join("log")
    }

    /// Returns the `address:port` that clients connect to.
    #[must_use]
    pub fn client_address(&self) -> String {
        format!("{}:{}", self.address, self.client_port)
    }
}

/// The status that a node reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeStatus {
    pub term: u64,
    /// The leader according to this node, if any.
    pub leader: Option<u64>,
    /// Index of the last applied log entry.
    pub applied_index: u64,
}

/// How much of its Raft log a node retains.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogRetention {
    /// Retains the log until the node compacts it by size.
    #[default]
    Full,
    /// Takes frequent snapshots and retains very few entries.
    Short,
}

#[derive(Debug, Clone, Default)]
pub struct StartOptions {
    /// The highest format level that the node supports.
    pub level_max: Option<u32>,
    /// The file that controls the node's test clock, if the binary has one.
    pub clock_file: Option<PathBuf>,
    pub log_retention: LogRetention,
}

#[derive(Debug)]
pub struct Target {
    binary: PathBuf,
    has_test_clock: bool,
    has_failpoints: bool,
    /// For an encrypted cluster, the secret file and a dialer that trusts it.
    encryption: Option<(PathBuf, Dialer)>,
}

impl Target {
    /// Creates a target for `binary` and detects its test features.
    #[must_use]
    pub fn new(binary: &Path) -> Self {
        let help = Command::new(binary).args(["serve", "--test-clock", "x", "--help"]).stdin(Stdio::null()).output();
        let has_test_clock = help.is_ok_and(|output| output.status.success());
        // Detect failpoints by searching the binary for their HTTP route. The name of their environment variable would
        // not work: `leasehold dev` forwards that variable, so every build contains the name.
        let content = fs::read(binary).unwrap_or_default();
        let route = b"/failpoints/{name}";
        let has_failpoints = content.windows(route.len()).any(|window| window == route);
        Self { binary: binary.to_owned(), has_test_clock, has_failpoints, encryption: None }
    }

    /// Encrypts all connections with the secret in `secret_file`.
    pub fn with_encryption(self, secret_file: &Path) -> Result<Self> {
        Ok(Self { encryption: Some((secret_file.canonicalize()?, dialer_from_secret(secret_file)?)), ..self })
    }

    fn write_config(spec: &NodeSpec, options: &StartOptions) -> Result<PathBuf> {
        let tuning = match options.log_retention {
            LogRetention::Full => "[tuning]\nsnapshot-entries = 2000\nkeep-entries = 100000000\n",
            LogRetention::Short => "[tuning]\nsnapshot-entries = 200\nkeep-entries = 50\n",
        };
        let path = spec.run_dir.join(format!("leasehold-{}.toml", spec.id));
        fs::write(&path, tuning)?;
        Ok(path)
    }

    async fn fetch_status(&self, node: &NodeSpec) -> Option<StatusResponse> {
        StatusClient::fetch_with_dialer(&self.dialer(), &node.client_address()).await
    }

    pub(super) fn display_name(&self) -> String {
        if self.encryption.is_some() { "Leasehold, encrypted" } else { "Leasehold" }.into()
    }

    pub(super) fn dialer(&self) -> Dialer {
        self.encryption.as_ref().map_or_else(Dialer::tcp, |(_, dialer)| dialer.clone())
    }

    #[must_use]
    pub fn capabilities(&self) -> Vec<Capability> {
        let has = [
            (Capability::TestClock, self.has_test_clock),
            (Capability::Failpoints, self.has_failpoints),
            (Capability::FormatLevels, true),
            (Capability::Dns, can_redirect_dns()),
        ];
        has.into_iter().filter(|(_, has)| *has).map(|(capability, _)| capability).collect()
    }

    pub(super) fn node_command(&self, spec: &NodeSpec, options: &StartOptions) -> Result<Vec<String>> {
        let mut argv: Vec<String> = vec![self.binary.display().to_string(), "serve".into()];
        argv.extend(["--config".into(), Self::write_config(spec, options)?.display().to_string()]);
        argv.extend(["--node-id".into(), spec.id.to_string()]);
        argv.extend(["--data-dir".into(), spec.data_dir.display().to_string()]);
        let address = &spec.address;
        argv.extend(["--listen".into(), spec.client_address()]);
        argv.extend(["--peer-listen".into(), format!("{address}:{}", spec.peer_port)]);
        argv.extend(["--http-listen".into(), format!("{address}:{}", spec.http_port)]);
        argv.extend(["--peers".into(), spec.peers.clone()]);
        if let Some((file, _)) = &self.encryption {
            argv.extend(["--secret-file".into(), file.display().to_string()]);
        } else {
            argv.push("--insecure".into());
        }
        if let Some(level) = options.level_max {
            argv.extend(["--level-max".into(), level.to_string()]);
        }
        if let Some(file) = options.clock_file.as_ref().filter(|_| self.has_test_clock) {
            argv.extend(["--test-clock".into(), file.display().to_string()]);
        }
        Ok(argv)
    }

    /// Returns `None` if the node does not respond.
    pub(super) async fn status(&self, node: &NodeSpec) -> Option<NodeStatus> {
        let status = self.fetch_status(node).await?;
        let applied_index = StatusClient::applied_index(&status, node.id).unwrap_or(0);
        Some(NodeStatus { term: status.term, leader: status.leader, applied_index })
    }

    /// Returns whether a node that was started with an empty data directory has rejoined the cluster.
    pub(super) async fn has_joined(&self, node: &NodeSpec) -> bool {
        let Some(status) = self.fetch_status(node).await else { return false };
        let local = status.nodes.iter().find(|state| state.id == node.id);
        let is_caught_up = local.is_some_and(|local| local.catching_up.is_none());
        status.leader.is_some() && status.trouble.is_empty() && is_caught_up
    }

    /// Returns whether all nodes report the same leader and the same applied index.
    pub(super) async fn has_converged(&self, nodes: &[NodeSpec]) -> bool {
        let mut states = BTreeSet::new();
        for node in nodes {
            let Some(NodeStatus { leader: Some(leader), applied_index, .. }) = self.status(node).await else {
                return false;
            };
            states.insert((leader, applied_index));
        }
        states.len() == 1
    }

    /// Runs `cluster init` once. It fails while a node is still starting.
    pub(super) async fn init(&self, nodes: &[NodeSpec]) -> Result<()> {
        Ok(leasehold_client::init_cluster(&self.operator_options(nodes), None).await.map(drop)?)
    }

    fn operator_options(&self, nodes: &[NodeSpec]) -> ClientOptions {
        ClientOptions { dialer: self.dialer(), ..ClientOptions::new(nodes.iter().map(NodeSpec::client_address)) }
    }

    pub(super) async fn raise_level(&self, nodes: &[NodeSpec]) -> Result<()> {
        Ok(leasehold_client::raise_level(&self.operator_options(nodes), None).await.map(drop)?)
    }

    /// Returns the final state that each running node reports. Fields that are derived from the logs are left unset.
    pub(super) async fn final_states(&self, nodes: &[NodeSpec]) -> BTreeMap<u64, FinalNodeState> {
        let mut states = BTreeMap::new();
        for node in nodes {
            let leader = self.status(node).await.and_then(|status| status.leader);
            states.insert(node.id, FinalNodeState { leader, ..FinalNodeState::default() });
        }
        states
    }

    /// Reads the Raft logs of the stopped nodes.
    pub(super) fn read_logs(&self, nodes: &[NodeSpec]) -> Result<Vec<NodeLog>> {
        let mut logs = Vec::new();
        for node in nodes {
            let path = node.run_dir.join(format!("node-{}.dump", node.id));
            logs.push(dump_raft_log(&self.binary, node.id, &node.data_dir, &path, &logs)?);
        }
        NodeLog::propagate_commits(&mut logs);
        Ok(logs)
    }
}
