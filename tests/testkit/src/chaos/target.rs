//! The lock service under test. Other services can be tested with the same faults.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, File};
use std::future::Future;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::process::{Command, ExitStatus, Stdio};

use anyhow::{Result, ensure};
use leasehold_client::ClientOptions;
use leasehold_platform::net::Dialer;

use super::fault::Capability;
use super::net::names_are_possible;
use crate::checker::FinalNodeState;
use crate::cluster::{StatusClient, dialer_from_secret, free_port};
use crate::dump::NodeLog;

/// An answer that takes time.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Where one node lives.
#[derive(Debug, Clone)]
pub struct NodeSpec {
    /// Its id, from 1.
    pub id: u64,
    /// The address of its host.
    pub address: String,
    /// By what others know its host: a name, or the address.
    pub hostname: String,
    /// Where clients connect.
    pub client_port: u16,
    /// Where peers connect.
    pub peer_port: u16,
    /// Where HTTP is served.
    pub http_port: u16,
    /// Its data.
    pub data_dir: PathBuf,
    /// `id=address:port` of all nodes, for peers.
    pub peers: String,
    /// The run's folder, for files that a target wants to make.
    pub run_dir: PathBuf,
}

impl NodeSpec {
    /// Places on loopback, with everything in this folder.
    pub fn on_loopback(run_dir: &Path, nodes: u64) -> Result<Vec<Self>> {
        let spec = |id| {
            let data_dir = run_dir.join(format!("node-{id}"));
            fs::create_dir_all(&data_dir)?;
            Ok(Self {
                id,
                address: "127.0.0.1".into(),
                hostname: "127.0.0.1".into(),
                client_port: free_port()?,
                peer_port: free_port()?,
                http_port: free_port()?,
                data_dir,
                peers: String::new(),
                run_dir: run_dir.to_owned(),
            })
        };
        let mut specs = (1..=nodes).map(spec).collect::<Result<Vec<_>>>()?;
        Self::assign_peers(&mut specs);
        Ok(specs)
    }

    /// Tells each of them where the peers of all are.
    pub(super) fn assign_peers(specs: &mut [Self]) {
        let peer = |spec: &Self| format!("{}={}:{}", spec.id, spec.hostname, spec.peer_port);
        let peers = specs.iter().map(peer).collect::<Vec<_>>().join(",");
        for spec in specs {
            spec.peers.clone_from(&peers);
        }
    }

    /// `address:port` for clients.
    #[must_use]
    pub fn client_address(&self) -> String {
        format!("{}:{}", self.address, self.client_port)
    }
}

/// What a node says of itself and of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeStatus {
    /// The term that it knows.
    pub term: u64,
    /// The node that leads, if it knows one.
    pub leader: Option<u64>,
    /// The last entry of the log that it has applied.
    pub applied: u64,
}

/// How much of its log a node keeps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum LogRetention {
    /// As much as by default.
    #[default]
    Default,
    /// All of it, so that it can be judged from its first entry on.
    Full,
    /// Very little, behind frequent snapshots.
    Short,
}

/// The times of elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ElectionTiming {
    /// Between two heartbeats.
    pub heartbeat_ms: u64,
    /// Least and longest wait for a heartbeat before an election. A target with one such time takes the least.
    pub election_ms: (u64, u64),
}

impl fmt::Display for ElectionTiming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { heartbeat_ms, election_ms: (election_min, election_max) } = self;
        write!(f, "heartbeat {heartbeat_ms} ms, election {election_min} to {election_max} ms")
    }
}

/// How a node is started.
#[derive(Debug, Clone, Default)]
pub struct StartOptions {
    /// It supports format levels up to this one only.
    pub level_max: Option<u32>,
    /// A file that says how its clock goes, where the target reads one.
    pub clock_file: Option<PathBuf>,
    /// How much of its log it keeps.
    pub log_retention: LogRetention,
    /// Its times, where they are not the default ones.
    pub timing: Option<ElectionTiming>,
    /// It joins a formed cluster, which a target may have to be told.
    pub join_existing: bool,
}

/// What there is to test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum TargetName {
    /// Leasehold itself.
    Leasehold,
    /// etcd, as this machine has it, for comparison.
    Etcd,
}

/// A lock service of several nodes.
pub trait Target: fmt::Debug + Send + Sync {
    /// Its name, as client processes are told it.
    fn name(&self) -> &'static str;
    /// Its name for people.
    fn display_name(&self) -> String;
    /// Things that faults need and this target has.
    fn capabilities(&self) -> Vec<Capability>;
    /// Program and arguments of a node.
    fn node_command(&self, spec: &NodeSpec, options: &StartOptions) -> Result<Vec<String>>;
    /// How clients open connections to its nodes.
    fn dialer(&self) -> Dialer {
        Dialer::tcp()
    }
    /// What a node says; None when it does not answer.
    fn status<'a>(&'a self, node: &'a NodeSpec) -> BoxFuture<'a, Option<NodeStatus>>;
    /// Whether a node that was started with an empty folder has its place among the others again.
    fn has_joined<'a>(&'a self, _node: &'a NodeSpec) -> BoxFuture<'a, bool> {
        Box::pin(async { false })
    }
    /// What an operator does before this node is started again with an empty folder. `others` run.
    fn prepare_rejoin<'a>(&'a self, _node: &'a NodeSpec, _others: &'a [NodeSpec]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }
    /// Whether any one of these nodes can be lost without an end of the service.
    fn tolerates_node_failure<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, bool>;
    /// Raises what the nodes may write, once all of them can.
    fn raise_level<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, Result<()>>;
    /// Whether a node that was told to end has ended as it should.
    fn is_clean_exit(&self, status: ExitStatus) -> bool {
        status.success()
    }
    /// How the running nodes end up, by their own words; without what their logs will tell.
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
    /// What the logs of the stopped nodes say; empty for a target whose logs cannot be read.
    fn read_logs(&self, nodes: &[NodeSpec]) -> Result<Vec<NodeLog>>;
}

/// The leader and its term, if all nodes name one leader and none has applied more than `lag_max` entries less than
/// another.
pub async fn agreed_leader_and_term(target: &dyn Target, nodes: &[NodeSpec], lag_max: u64) -> Option<(u64, u64)> {
    let mut statuses = Vec::new();
    for node in nodes {
        statuses.push(target.status(node).await?);
    }
    let leader = statuses.first()?.leader?;
    let applied = || statuses.iter().map(|status| status.applied);
    let agreed =
        statuses.iter().all(|status| status.leader == Some(leader)) && applied().max()? - applied().min()? <= lag_max;
    agreed.then_some((leader, statuses.iter().map(|status| status.term).max()?))
}

/// Leasehold itself.
#[derive(Debug)]
pub struct LeaseholdTarget {
    binary: PathBuf,
    has_test_clock: bool,
    has_failpoints: bool,
    /// The file of the secret that encrypts the cluster, and what trusts it.
    secret: Option<(PathBuf, Dialer)>,
}

impl LeaseholdTarget {
    /// This binary.
    #[must_use]
    pub fn new(binary: &Path) -> Self {
        let help = Command::new(binary).args(["serve", "--test-clock", "x", "--help"]).stdin(Stdio::null()).output();
        let has_test_clock = help.is_ok_and(|output| output.status.success());
        // Only a binary that has them has their route. Their variable is in every binary, for `dev` to pass on.
        let content = fs::read(binary).unwrap_or_default();
        let route = b"/failpoints/{name}";
        let has_failpoints = content.windows(route.len()).any(|window| window == route);
        Self { binary: binary.to_owned(), has_test_clock, has_failpoints, secret: None }
    }

    /// The same with the secret in this file: all connections are encrypted.
    pub fn with_encryption(self, secret_file: &Path) -> Result<Self> {
        Ok(Self { secret: Some((secret_file.canonicalize()?, dialer_from_secret(secret_file)?)), ..self })
    }

    fn write_config(spec: &NodeSpec, options: &StartOptions) -> Result<PathBuf> {
        let mut tuning = String::from("[tuning]\n");
        tuning.push_str(match options.log_retention {
            LogRetention::Default => "",
            LogRetention::Full => "snapshot-entries = 2000\nkeep-entries = 100000000\n",
            LogRetention::Short => "snapshot-entries = 200\nkeep-entries = 50\n",
        });
        if let Some(ElectionTiming { heartbeat_ms, election_ms: (election_min, election_max) }) = options.timing {
            let times = [("heartbeat", heartbeat_ms), ("election-min", election_min), ("election-max", election_max)];
            tuning.extend(times.map(|(name, ms)| format!("{name} = \"{ms}ms\"\n")));
        }
        let path = spec.run_dir.join(format!("leasehold-{}.toml", spec.id));
        fs::write(&path, tuning)?;
        Ok(path)
    }

    fn dump_log(&self, spec: &NodeSpec, others: &[NodeLog]) -> Result<NodeLog> {
        let path = spec.run_dir.join(format!("node-{}.dump", spec.id));
        let mut command = Command::new(&self.binary);
        command.args(["debug", "log", "--data-dir"]).arg(&spec.data_dir);
        let output = command.stdin(Stdio::null()).stdout(File::create(&path)?).output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`debug log` of node {}: {}: {stderr}", spec.id, output.status);
        Ok(NodeLog::read_deduplicated(spec.id, BufReader::new(File::open(&path)?), others)?)
    }
}

impl Target for LeaseholdTarget {
    fn name(&self) -> &'static str {
        "leasehold"
    }

    fn display_name(&self) -> String {
        if self.secret.is_some() { "Leasehold, encrypted" } else { "Leasehold" }.into()
    }

    fn dialer(&self) -> Dialer {
        self.secret.as_ref().map_or_else(Dialer::tcp, |(_, dialer)| dialer.clone())
    }

    fn capabilities(&self) -> Vec<Capability> {
        let has = [
            (Capability::TestClock, self.has_test_clock),
            (Capability::Failpoints, self.has_failpoints),
            (Capability::FormatLevels, true),
            (Capability::Dns, names_are_possible()),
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
        if let Some((file, _)) = &self.secret {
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
            let status = StatusClient::fetch_with_dialer(&self.dialer(), &node.client_address()).await?;
            let applied = status.nodes.iter().find(|state| state.id == node.id).map_or(0, |state| state.applied);
            Some(NodeStatus { term: status.term, leader: status.leader, applied })
        })
    }

    fn has_joined<'a>(&'a self, node: &'a NodeSpec) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let Some(status) = StatusClient::fetch_with_dialer(&self.dialer(), &node.client_address()).await else {
                return false;
            };
            let local = status.nodes.iter().find(|state| state.id == node.id);
            status.leader.is_some()
                && status.trouble.is_empty()
                && local.is_some_and(|local| local.catching_up.is_none())
        })
    }

    fn tolerates_node_failure<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            for node in nodes {
                // The leader's word counts: a node that has just come up knows an old membership.
                if let Some(status) = StatusClient::fetch_with_dialer(&self.dialer(), &node.client_address()).await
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
        Box::pin(async move {
            leasehold_client::raise_level(&options, None).await?;
            Ok(())
        })
    }

    fn read_logs(&self, nodes: &[NodeSpec]) -> Result<Vec<NodeLog>> {
        let mut logs = Vec::new();
        for node in nodes {
            logs.push(self.dump_log(node, &logs)?);
        }
        NodeLog::propagate_commits(&mut logs);
        Ok(logs)
    }
}
