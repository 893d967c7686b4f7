//! A three-node cluster of the system under test (Leasehold or etcd), on loopback.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tempfile::TempDir;

use super::FailoverStages;
use crate::chaos::locker::Locker;
use crate::chaos::net::ChaosNetwork;
use crate::chaos::node::{LaunchWrapper, NodeProcess, clear_dir};
use crate::chaos::target::{ElectionTiming, NodeSpec, StartOptions, Target, agreed_leader_and_term};
use crate::chaos::testbed::node_specs;
use crate::clock::Moment;
use crate::cluster::{CLUSTER_TIMEOUT, eventually};

/// How long recovery from a lost disk may take.
const HEAL_TIMEOUT: Duration = Duration::from_secs(100);
/// A node counts as caught up when it lags by at most this many entries.
const LAG_ENTRIES_MAX: u64 = 300;
/// Interval between checks for a process's exit.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

const NODE_COUNT: u64 = 3;

/// A running cluster. Dropping it kills the nodes.
#[derive(Debug)]
pub struct TargetCluster {
    target: Arc<dyn Target>,
    node_specs: Vec<NodeSpec>,
    nodes: Vec<NodeProcess>,
    election_timing: Option<ElectionTiming>,
    _dir: TempDir,
}

impl TargetCluster {
    /// Starts the nodes with `election_timing`, or with the target's default timing, and waits until all have joined.
    pub async fn start(target: Arc<dyn Target>, election_timing: Option<ElectionTiming>) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("leasehold-failover-").tempdir()?;
        let specs = node_specs(NODE_COUNT, dir.path(), &ChaosNetwork::loopback(), false, &[])?;
        let options = StartOptions { timing: election_timing, ..StartOptions::default() };
        let node = |spec: &NodeSpec| NodeProcess::new(spec.clone(), options.clone(), LaunchWrapper::default());
        let nodes = specs.iter().map(node).collect();
        let mut cluster = Self { target, node_specs: specs, nodes, election_timing, _dir: dir };
        for id in 1..=NODE_COUNT {
            cluster.start_node(id)?;
        }
        cluster.wait_for_leader().await.with_context(|| cluster.log_tails())?;
        Ok(cluster)
    }

    pub fn ids(&self) -> impl Iterator<Item = u64> + use<> {
        1..=NODE_COUNT
    }

    /// Returns the name used in reports.
    #[must_use]
    pub fn name(&self) -> String {
        let timing = self.election_timing.map_or("default timing".to_owned(), |timing| timing.to_string());
        format!("{} ({timing})", self.target.display_name())
    }

    /// Connects a client that has all nodes as endpoints.
    pub async fn connect_locker<L: Locker>(&self, number: usize) -> Result<L> {
        let endpoints: Vec<String> = self.node_specs.iter().map(NodeSpec::client_address).collect();
        L::connect(&endpoints, &self.target.dialer(), number).await
    }

    /// Waits until all nodes are caught up and report the same leader. Returns the leader's id.
    pub async fn wait_for_leader(&self) -> Result<u64> {
        Ok(self.wait_for_leader_and_term().await?.0)
    }

    /// Returns the current term, which increases with every election.
    pub async fn term(&self) -> Result<u64> {
        Ok(self.wait_for_leader_and_term().await?.1)
    }

    async fn wait_for_leader_and_term(&self) -> Result<(u64, u64)> {
        let agreement = || agreed_leader_and_term(&*self.target, &self.node_specs, LAG_ENTRIES_MAX);
        eventually(CLUSTER_TIMEOUT, "all nodes take part", agreement).await
    }

    fn node(&mut self, id: u64) -> Result<&mut NodeProcess> {
        self.nodes.iter_mut().find(|node| node.spec.id == id).with_context(|| format!("there is no node {id}"))
    }

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, id: u64) -> Result<()> {
        self.node(id)?.kill()
    }

    /// Starts a stopped node.
    pub fn start_node(&mut self, id: u64) -> Result<()> {
        let target = self.target.clone();
        self.node(id)?.start(&*target)
    }

    /// Shuts a node down gracefully and restarts it immediately, as a service manager would.
    pub async fn restart(&mut self, id: u64) -> Result<()> {
        self.node(id)?.signal(Signal::TERM)?;
        let signaled_at = Moment::now();
        while self.node(id)?.try_wait()?.is_none() {
            ensure!(signaled_at.elapsed() < CLUSTER_TIMEOUT, "node {id} does not end");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.start_node(id)
    }

    /// Deletes the data of a stopped node.
    pub fn wipe(&mut self, id: u64) -> Result<()> {
        clear_dir(&self.node(id)?.spec.data_dir)
    }

    /// Restarts a wiped node using the target's rejoin procedure. Returns once the cluster can tolerate a node failure
    /// again.
    pub async fn rejoin(&mut self, id: u64) -> Result<()> {
        let spec = self.node(id)?.spec.clone();
        let others: Vec<NodeSpec> = self.node_specs.iter().filter(|other| other.id != id).cloned().collect();
        self.target.prepare_rejoin(&spec, &others).await?;
        self.node(id)?.options.join_existing = true;
        self.start_node(id)?;
        let healed = || async { self.target.tolerates_node_failure(&self.node_specs).await.then_some(()) };
        eventually(HEAL_TIMEOUT, "the cluster tolerates a loss again", healed).await.with_context(|| self.log_tails())
    }

    /// Pauses a node with SIGSTOP or resumes it with SIGCONT.
    pub fn set_frozen(&mut self, id: u64, frozen: bool) -> Result<()> {
        self.node(id)?.signal(if frozen { Signal::STOP } else { Signal::CONT })
    }

    /// Returns the stages of the failover after `old_leader` failed at `at`, if the surviving nodes' logs show them.
    #[must_use]
    pub fn failover_stages(&self, old_leader: u64, at: Moment) -> Option<FailoverStages> {
        let others = self.nodes.iter().filter(|node| node.spec.id != old_leader);
        let logs: Vec<(u64, String)> = others.map(|node| (node.spec.id, node.log_text())).collect();
        FailoverStages::from_logs(&logs, at)
    }

    fn log_tails(&self) -> String {
        let log_tail =
            |node: &NodeProcess| format!("--- node {}\n{}\n", node.spec.id, node.log_tail().unwrap_or_default());
        self.nodes.iter().map(log_tail).collect()
    }
}
