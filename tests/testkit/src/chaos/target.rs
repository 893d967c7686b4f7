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

use super::fault::Need;
use super::net::names_are_possible;
use crate::checker::NodeEnd;
use crate::cluster::{StatusClient, free_port, trusting};
use crate::dump::NodeLog;

/// An answer that takes time.
pub type Answer<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Where one node lives.
#[derive(Debug, Clone)]
pub struct NodePlace {
    /// Its id, from 1.
    pub id: u64,
    /// The address of its host.
    pub address: String,
    /// By what others know its host: a name, or the address.
    pub name: String,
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
    pub folder: PathBuf,
}

impl NodePlace {
    /// Places on loopback, with everything in this folder.
    pub fn on_loopback(folder: &Path, nodes: u64) -> Result<Vec<Self>> {
        let place = |id| {
            let data_dir = folder.join(format!("node-{id}"));
            fs::create_dir_all(&data_dir)?;
            Ok(Self {
                id,
                address: "127.0.0.1".into(),
                name: "127.0.0.1".into(),
                client_port: free_port()?,
                peer_port: free_port()?,
                http_port: free_port()?,
                data_dir,
                peers: String::new(),
                folder: folder.to_owned(),
            })
        };
        let mut places = (1..=nodes).map(place).collect::<Result<Vec<_>>>()?;
        Self::introduce(&mut places);
        Ok(places)
    }

    /// Tells each of them where the peers of all are.
    pub(super) fn introduce(places: &mut [Self]) {
        let peer = |place: &Self| format!("{}={}:{}", place.id, place.name, place.peer_port);
        let peers = places.iter().map(peer).collect::<Vec<_>>().join(",");
        for place in places {
            place.peers.clone_from(&peers);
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
pub enum Logs {
    /// As much as by default.
    #[default]
    Default,
    /// All of it, so that it can be judged from its first entry on.
    Whole,
    /// Very little, behind frequent snapshots.
    Short,
}

/// The times of elections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Between two heartbeats.
    pub heartbeat_ms: u64,
    /// Least and longest wait for a heartbeat before an election. A target with one such time takes the least.
    pub election_ms: (u64, u64),
}

impl fmt::Display for Timing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { heartbeat_ms, election_ms: (least, longest) } = self;
        write!(f, "heartbeat {heartbeat_ms} ms, election {least} to {longest} ms")
    }
}

/// How a node is started.
#[derive(Debug, Clone, Default)]
pub struct StartAs {
    /// It supports format levels up to this one only.
    pub level_max: Option<u32>,
    /// A file that says how its clock goes, where the target reads one.
    pub clock_file: Option<PathBuf>,
    /// How much of its log it keeps.
    pub logs: Logs,
    /// Its times, where they are not the default ones.
    pub timing: Option<Timing>,
    /// It joins a formed cluster, which a target may have to be told.
    pub joins: bool,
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
    fn title(&self) -> String;
    /// Things that faults need and this target has.
    fn brings(&self) -> Vec<Need>;
    /// Program and arguments of a node.
    fn node_command(&self, place: &NodePlace, how: &StartAs) -> Result<Vec<String>>;
    /// How clients open connections to its nodes.
    fn dialer(&self) -> Dialer {
        Dialer::tcp()
    }
    /// What a node says; None when it does not answer.
    fn status<'a>(&'a self, node: &'a NodePlace) -> Answer<'a, Option<NodeStatus>>;
    /// Whether a node that was started with an empty folder has its place among the others again.
    fn has_joined<'a>(&'a self, _node: &'a NodePlace) -> Answer<'a, bool> {
        Box::pin(async { false })
    }
    /// What an operator does before this node is started again with an empty folder. `others` run.
    fn readmit<'a>(&'a self, _node: &'a NodePlace, _others: &'a [NodePlace]) -> Answer<'a, Result<()>> {
        Box::pin(async { Ok(()) })
    }
    /// Whether any one of these nodes can be lost without an end of the service.
    fn tolerates_a_loss<'a>(&'a self, nodes: &'a [NodePlace]) -> Answer<'a, bool>;
    /// Raises what the nodes may write, once all of them can.
    fn raise_level<'a>(&'a self, nodes: &'a [NodePlace]) -> Answer<'a, Result<()>>;
    /// Whether a node that was told to end has ended as it should.
    fn ended_in_order(&self, status: ExitStatus) -> bool {
        status.success()
    }
    /// How the running nodes end up, by their own words; without what their logs will tell.
    fn ends<'a>(&'a self, nodes: &'a [NodePlace]) -> Answer<'a, BTreeMap<u64, NodeEnd>> {
        Box::pin(async move {
            let mut ends = BTreeMap::new();
            for node in nodes {
                let leader = self.status(node).await.and_then(|status| status.leader);
                ends.insert(node.id, NodeEnd { leader, ..NodeEnd::default() });
            }
            ends
        })
    }
    /// What the logs of the stopped nodes say; empty for a target whose logs cannot be read.
    fn logs(&self, nodes: &[NodePlace]) -> Result<Vec<NodeLog>>;
}

/// The leader and its term, if all nodes name one leader and none has applied more than `lag_max` entries less than
/// another.
pub async fn agreement(target: &dyn Target, nodes: &[NodePlace], lag_max: u64) -> Option<(u64, u64)> {
    let mut said = Vec::new();
    for node in nodes {
        said.push(target.status(node).await?);
    }
    let leader = said.first()?.leader?;
    let applied = || said.iter().map(|status| status.applied);
    let agreed =
        said.iter().all(|status| status.leader == Some(leader)) && applied().max()? - applied().min()? <= lag_max;
    agreed.then_some((leader, said.iter().map(|status| status.term).max()?))
}

/// Leasehold itself.
#[derive(Debug)]
pub struct Leasehold {
    binary: PathBuf,
    clock_knob: bool,
    failpoints: bool,
    /// The file of the secret that encrypts the cluster, and what trusts it.
    secret: Option<(PathBuf, Dialer)>,
}

impl Leasehold {
    /// This binary.
    #[must_use]
    pub fn new(binary: &Path) -> Self {
        let help = Command::new(binary).args(["serve", "--test-clock", "x", "--help"]).stdin(Stdio::null()).output();
        let clock_knob = help.is_ok_and(|output| output.status.success());
        // Only a binary that has them has their route. Their variable is in every binary, for `dev` to pass on.
        let content = fs::read(binary).unwrap_or_default();
        let route = b"/failpoints/{name}";
        let failpoints = content.windows(route.len()).any(|window| window == route);
        Self { binary: binary.to_owned(), clock_knob, failpoints, secret: None }
    }

    /// The same with the secret in this file: all connections are encrypted.
    pub fn encrypted(self, secret_file: &Path) -> Result<Self> {
        Ok(Self { secret: Some((secret_file.canonicalize()?, trusting(secret_file)?)), ..self })
    }

    fn config(place: &NodePlace, how: &StartAs) -> Result<PathBuf> {
        let mut tuning = String::from("[tuning]\n");
        tuning.push_str(match how.logs {
            Logs::Default => "",
            Logs::Whole => "snapshot-entries = 2000\nkeep-entries = 100000000\n",
            Logs::Short => "snapshot-entries = 200\nkeep-entries = 50\n",
        });
        if let Some(Timing { heartbeat_ms, election_ms: (least, longest) }) = how.timing {
            let times = [("heartbeat", heartbeat_ms), ("election-min", least), ("election-max", longest)];
            tuning.extend(times.map(|(name, ms)| format!("{name} = \"{ms}ms\"\n")));
        }
        let path = place.folder.join(format!("leasehold-{}.toml", place.id));
        fs::write(&path, tuning)?;
        Ok(path)
    }

    fn dump(&self, place: &NodePlace, others: &[NodeLog]) -> Result<NodeLog> {
        let path = place.folder.join(format!("node-{}.dump", place.id));
        let mut command = Command::new(&self.binary);
        command.args(["debug", "log", "--data-dir"]).arg(&place.data_dir);
        let output = command.stdin(Stdio::null()).stdout(File::create(&path)?).output()?;
        let problems = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`debug log` of node {}: {}: {problems}", place.id, output.status);
        Ok(NodeLog::read_beside(place.id, BufReader::new(File::open(&path)?), others)?)
    }
}

impl Target for Leasehold {
    fn name(&self) -> &'static str {
        "leasehold"
    }

    fn title(&self) -> String {
        if self.secret.is_some() { "Leasehold, encrypted" } else { "Leasehold" }.into()
    }

    fn dialer(&self) -> Dialer {
        self.secret.as_ref().map_or_else(Dialer::tcp, |(_, dialer)| dialer.clone())
    }

    fn brings(&self) -> Vec<Need> {
        let has = [
            (Need::ClockKnob, self.clock_knob),
            (Need::Failpoints, self.failpoints),
            (Need::FormatLevels, true),
            (Need::Names, names_are_possible()),
            (Need::KnownFolder, true),
        ];
        has.into_iter().filter(|(_, has)| *has).map(|(need, _)| need).collect()
    }

    fn node_command(&self, place: &NodePlace, how: &StartAs) -> Result<Vec<String>> {
        let mut words: Vec<String> = vec![self.binary.display().to_string(), "serve".into()];
        words.extend(["--config".into(), Self::config(place, how)?.display().to_string()]);
        words.extend(["--node-id".into(), place.id.to_string()]);
        words.extend(["--data-dir".into(), place.data_dir.display().to_string()]);
        let address = &place.address;
        words.extend(["--listen".into(), place.client_address()]);
        words.extend(["--peer-listen".into(), format!("{address}:{}", place.peer_port)]);
        words.extend(["--http-listen".into(), format!("{address}:{}", place.http_port)]);
        words.extend(["--peers".into(), place.peers.clone(), "--bootstrap".into()]);
        if let Some((file, _)) = &self.secret {
            words.extend(["--secret-file".into(), file.display().to_string()]);
        }
        if let Some(level) = how.level_max {
            words.extend(["--level-max".into(), level.to_string()]);
        }
        if let Some(file) = how.clock_file.as_ref().filter(|_| self.clock_knob) {
            words.extend(["--test-clock".into(), file.display().to_string()]);
        }
        Ok(words)
    }

    fn status<'a>(&'a self, node: &'a NodePlace) -> Answer<'a, Option<NodeStatus>> {
        Box::pin(async move {
            let status = StatusClient::ask_by(&self.dialer(), &node.client_address()).await?;
            let applied = status.nodes.iter().find(|state| state.id == node.id).map_or(0, |state| state.applied);
            Some(NodeStatus { term: status.term, leader: status.leader, applied })
        })
    }

    fn has_joined<'a>(&'a self, node: &'a NodePlace) -> Answer<'a, bool> {
        Box::pin(async move {
            let Some(status) = StatusClient::ask_by(&self.dialer(), &node.client_address()).await else { return false };
            let own = status.nodes.iter().find(|state| state.id == node.id);
            status.leader.is_some() && status.trouble.is_empty() && own.is_some_and(|own| own.catching_up.is_none())
        })
    }

    fn tolerates_a_loss<'a>(&'a self, nodes: &'a [NodePlace]) -> Answer<'a, bool> {
        Box::pin(async move {
            for node in nodes {
                // The leader's word counts: a node that has just come up knows an old membership.
                if let Some(status) = StatusClient::ask_by(&self.dialer(), &node.client_address()).await
                    && status.leader == Some(node.id)
                {
                    return status.failures_tolerated.is_some_and(|failures| failures > 0);
                }
            }
            false
        })
    }

    fn raise_level<'a>(&'a self, nodes: &'a [NodePlace]) -> Answer<'a, Result<()>> {
        let endpoints = nodes.iter().map(NodePlace::client_address);
        let options = ClientOptions { dialer: self.dialer(), ..ClientOptions::new(endpoints) };
        Box::pin(async move {
            leasehold_client::raise_level(&options, None).await?;
            Ok(())
        })
    }

    fn logs(&self, nodes: &[NodePlace]) -> Result<Vec<NodeLog>> {
        let mut logs = Vec::new();
        for node in nodes {
            logs.push(self.dump(node, &logs)?);
        }
        NodeLog::share_commits(&mut logs);
        Ok(logs)
    }
}
