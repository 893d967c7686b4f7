//! The system under test. The `Target` trait allows other lock services to be tested under the same faults.

use std::collections::BTreeMap;
use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Command, ExitStatus, Stdio};

use anyhow::Result;
use leasehold_client::ClientOptions;
use leasehold_platform::net::Dialer;
use leasehold_proto::v1::StatusResponse;

use super::fault::Capability;
use super::net::can_redirect_dns;
use crate::checker::FinalNodeState;
use crate::cluster::{StatusClient, dialer_from_secret, dump_raft_log};
use crate::dump::NodeLog;

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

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
    /// The run's output directory, in which a target may create files.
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
    /// The target's default.
    #[default]
    Default,
    /// Retains the log until the node compacts it by size.
    Full,
    /// Takes frequent snapshots and retains very few entries.
    Short,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ElectionTiming {
    /// Interval between heartbeats.
    pub heartbeat_ms: u64,
    /// Minimum and maximum election timeout. A target with a single timeout setting uses the minimum.
    pub election_timeout_ms: (u64, u64),
}

impl fmt::Display for ElectionTiming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { heartbeat_ms, election_timeout_ms: (election_min, election_max) } = self;
        write!(f, "heartbeat {heartbeat_ms} ms, election {election_min} to {election_max} ms")
    }
}

#[derive(Debug, Clone, Default)]
pub struct StartOptions {
    /// The highest format level that the node supports.
    pub level_max: Option<u32>,
    /// The file that controls the node's test clock, if the target has one.
    pub clock_file: Option<PathBuf>,
    pub log_retention: LogRetention,
    /// Overrides the target's default timing.
    pub timing: Option<ElectionTiming>,
    /// Whether the node joins an existing cluster. Some targets need a flag for this.
    pub join_existing: bool,
}

/// The available targets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum TargetName {
    /// Leasehold.
    Leasehold,
    /// The locally installed etcd, for comparison.
    Etcd,
}

/// A clustered lock service under test.
pub trait Target: fmt::Debug + Send + Sync {
    /// Returns the identifier that is passed to client processes.
    fn name(&self) -> &'static str;
    fn display_name(&self) -> String;
    /// Returns the fault injection capabilities that this target provides.
    fn capabilities(&self) -> Vec<Capability>;
    /// Returns the command line that starts a node.
    fn node_command(&self, spec: &NodeSpec, options: &StartOptions) -> Result<Vec<String>>;
    /// Returns the dialer that clients use to connect to the nodes.
    fn dialer(&self) -> Dialer {
        Dialer::tcp()
    }
    /// Returns the node's status, or `None` if it does not respond.
    fn status<'a>(&'a self, node: &'a NodeSpec) -> BoxFuture<'a, Option<NodeStatus>>;
    /// Returns whether a node that was started with an empty data directory has rejoined the cluster.
    fn has_joined<'a>(&'a self, _node: &'a NodeSpec) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }
    /// Performs the operator steps required before a node is restarted with an empty data directory. The other nodes
    /// must be running.
    fn prepare_rejoin<'a>(&'a self, _node: &'a NodeSpec, _others: &'a [NodeSpec]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }
    /// Returns whether the cluster would remain available if any one node failed.
    fn tolerates_node_failure<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, bool>;
    /// Raises the cluster's format level. All nodes must support the new level.
    fn raise_level<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, Result<()>>;
    /// Returns whether `status` indicates a graceful shutdown after SIGTERM.
    fn is_clean_exit(&self, status: ExitStatus) -> bool {
        status.success()
    }
    /// Returns the final state that each running node reports. Fields that are derived from the logs are left unset.
    fn final_states<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, BTreeMap<u64, FinalNodeState>> {
        Box::pin(async move {
            let mut states = BTreeMap::new();
            for node in nodes {
                let leader = self.status(node).await.and_then(|status| status.leader);
                states.insert(node.id, FinalNodeState { leader, ..FinalNodeState::default() });
            }
            states
        })
    }
    /// Reads the Raft logs of the stopped nodes. The result is empty for a target whose logs cannot be read.
    fn read_logs(&self, nodes: &[NodeSpec]) -> Result<Vec<NodeLog>>;
}

/// Returns the leader and term if all nodes report the same leader and their applied indexes differ by at most
/// `lag_max`.
pub async fn agreed_leader_and_term(target: &dyn Target, nodes: &[NodeSpec], lag_max: u64) -> Option<(u64, u64)> {
    let mut statuses = Vec::new();
    for node in nodes {
        statuses.push(target.status(node).await?);
    }
    let leader = statuses.first()?.leader?;
    let applied = || statuses.iter().map(|status| status.applied_index);
    let agreed =
        statuses.iter().all(|status| status.leader == Some(leader)) && applied().max()? - applied().min()? <= lag_max;
    agreed.then_some((leader, statuses.iter().map(|status| status.term).max()?))
}

#[derive(Debug)]
pub struct LeaseholdTarget {
    binary: PathBuf,
    has_test_clock: bool,
    has_failpoints: bool,
    /// For an encrypted cluster, the secret file and a dialer that trusts it.
    encryption: Option<(PathBuf, Dialer)>,
}

impl LeaseholdTarget {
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
        let mut tuning = String::from("[tuning]\n");
        tuning.push_str(match options.log_retention {
            LogRetention::Default => "",
            LogRetention::Full => "snapshot-entries = 2000\nkeep-entries = 100000000\n",
            LogRetention::Short => "snapshot-entries = 200\nkeep-entries = 50\n",
        });
        if let Some(ElectionTiming { heartbeat_ms, election_timeout_ms: (election_min, election_max) }) = options.timing
        {
            let times = [("heartbeat", heartbeat_ms), ("election-min", election_min), ("election-max", election_max)];
            tuning.extend(times.map(|(name, ms)| format!("{name} = \"{ms}ms\"\n")));
        }
        let path = spec.run_dir.join(format!("leasehold-{}.toml", spec.id));
        fs::write(&path, tuning)?;
        Ok(path)
    }

    async fn fetch_status(&self, node: &NodeSpec) -> Option<StatusResponse> {
        StatusClient::fetch_with_dialer(&self.dialer(), &node.client_address()).await
    }
}

impl Target for LeaseholdTarget {
    fn name(&self) -> &'static str {
        "leasehold"
    }

    fn display_name(&self) -> String {
        if self.encryption.is_some() { "Leasehold, encrypted" } else { "Leasehold" }.into()
    }

    fn dialer(&self) -> Dialer {
        self.encryption.as_ref().map_or_else(Dialer::tcp, |(_, dialer)| dialer.clone())
    }

    fn capabilities(&self) -> Vec<Capability> {
        let has = [
            (Capability::TestClock, self.has_test_clock),
            (Capability::Failpoints, self.has_failpoints),
            (Capability::FormatLevels, true),
            (Capability::Dns, can_redirect_dns()),
            (Capability::RejoinAfterWipe, true),
        ];
        has.into_iter().filter(|(_, has)| *has).map(|(capability, _)| capability).collect()
    }

    fn node_command(&self, spec: &NodeSpec, options: &StartOptions) -> Result<Vec<String>> {
        let mut argv: Vec<String> = vec![self.binary.display().to_string(), "serve".into()];
        argv.extend(["--config".into(), Self::write_config(spec, options)?.display().to_string()]);
        argv.extend(["--node-id".into(), spec.id.to_string()]);
        argv.extend(["--data-dir".into(), spec.data_dir.display().to_string()]);
        let address = &spec.address;
        argv.extend(["--listen".into(), spec.client_address()]);
        argv.extend(["--peer-listen".into(), format!("{address}:{}", spec.peer_port)]);
        argv.extend(["--http-listen".into(), format!("{address}:{}", spec.http_port)]);
        argv.extend(["--peers".into(), spec.peers.clone(), "--bootstrap".into()]);
        if let Some((file, _)) = &self.encryption {
            argv.extend(["--secret-file".into(), file.display().to_string()]);
        }
        if let Some(level) = options.level_max {
            argv.extend(["--level-max".into(), level.to_string()]);
        }
        if let Some(file) = options.clock_file.as_ref().filter(|_| self.has_test_clock) {
            argv.extend(["--test-clock".into(), file.display().to_string()]);
        }
        Ok(argv)
    }

    fn status<'a>(&'a self, node: &'a NodeSpec) -> BoxFuture<'a, Option<NodeStatus>> {
        Box::pin(async move {
            let status = self.fetch_status(node).await?;
            let applied_index = StatusClient::applied_index(&status, node.id).unwrap_or(0);
            Some(NodeStatus { term: status.term, leader: status.leader, applied_index })
        })
    }

    fn has_joined<'a>(&'a self, node: &'a NodeSpec) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Some(status) = self.fetch_status(node).await else { return false };
            let local = status.nodes.iter().find(|state| state.id == node.id);
            let is_caught_up = local.is_some_and(|local| local.catching_up.is_none());
            status.leader.is_some() && status.trouble.is_empty() && is_caught_up
        })
    }

    fn tolerates_node_failure<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            for node in nodes {
                // Trust only the leader: a node that has just started may report a stale membership.
                if let Some(status) = self.fetch_status(node).await
                    && status.leader == Some(node.id)
                {
                    return status.failures_tolerated.is_some_and(|failures| failures > 0);
                }
            }
            false
        })
    }

    fn raise_level<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, Result<()>> {
        let endpoints = nodes.iter().map(NodeSpec::client_address);
        let options = ClientOptions { dialer: self.dialer(), ..ClientOptions::new(endpoints) };
        Box::pin(async move { Ok(leasehold_client::raise_level(&options, None).await.map(drop)?) })
    }

    fn read_logs(&self, nodes: &[NodeSpec]) -> Result<Vec<NodeLog>> {
        let mut logs = Vec::new();
        for node in nodes {
            let path = node.run_dir.join(format!("node-{}.dump", node.id));
            logs.push(dump_raft_log(&self.binary, node.id, &node.data_dir, &path, &logs)?);
        }
        NodeLog::propagate_commits(&mut logs);
        Ok(logs)
    }
}
