//! Three nodes of a target on loopback.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tempfile::TempDir;

use super::FailoverStages;
use crate::chaos::locker::Locker;
use crate::chaos::node::{LaunchWrapper, NodeProcess, clear_dir};
use crate::chaos::target::{ElectionTiming, NodeSpec, StartOptions, Target, agreed_leader_and_term};
use crate::clock::Moment;
use crate::cluster::{CLUSTER_TIMEOUT, eventually};

const NODES: u64 = 3;
/// How long a lost disk may take to heal.
const HEAL_TIMEOUT: Duration = Duration::from_secs(100);
/// A node takes part again when it lags behind the others by no more entries.
const LAG_MAX: u64 = 300;
/// Between two looks at a process that is to end.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A running cluster. Dropping it ends its nodes.
#[derive(Debug)]
pub struct TargetCluster {
    target: Arc<dyn Target>,
    specs: Vec<NodeSpec>,
    nodes: Vec<NodeProcess>,
    timing: Option<ElectionTiming>,
    _dir: TempDir,
}

impl TargetCluster {
    /// Starts the nodes with these times, or with the target's default times, and waits until all of them take part.
    pub async fn start(target: Arc<dyn Target>, timing: Option<ElectionTiming>) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("leasehold-failover-").tempdir()?;
        let specs = NodeSpec::on_loopback(dir.path(), NODES)?;
        let options = StartOptions { timing, ..StartOptions::default() };
        let node = |spec: &NodeSpec| NodeProcess::new(spec.clone(), options.clone(), LaunchWrapper::default());
        let nodes = specs.iter().map(node).collect();
        let mut cluster = Self { target, specs, nodes, timing, _dir: dir };
        for id in 1..=NODES {
            cluster.start_node(id)?;
        }
        cluster.wait_for_leader().await.with_context(|| cluster.log_tails())?;
        Ok(cluster)
    }

    /// Ids of all nodes.
    pub fn ids(&self) -> impl Iterator<Item = u64> + use<> {
        1..=NODES
    }

    /// What it is called in a report.
    #[must_use]
    pub fn name(&self) -> String {
        let timing = self.timing.map_or("default timing".to_owned(), |timing| timing.to_string());
        format!("{} ({timing})", self.target.display_name())
    }

    /// A client of all nodes.
    pub async fn connect_locker<L: Locker>(&self, number: usize) -> Result<L> {
        let endpoints: Vec<String> = self.specs.iter().map(NodeSpec::client_address).collect();
        L::connect(&endpoints, &self.target.dialer(), number).await
    }

    /// Waits until all nodes take part and name one leader, and returns that.
    pub async fn wait_for_leader(&self) -> Result<u64> {
        Ok(self.wait_for_agreement().await?.0)
    }

    /// The term in force, which grows with every election.
    pub async fn term(&self) -> Result<u64> {
        Ok(self.wait_for_agreement().await?.1)
    }

    async fn wait_for_agreement(&self) -> Result<(u64, u64)> {
        eventually(CLUSTER_TIMEOUT, "all nodes take part", || {
            agreed_leader_and_term(&*self.target, &self.specs, LAG_MAX)
        })
        .await
    }

    fn node(&mut self, id: u64) -> Result<&mut NodeProcess> {
        self.nodes.iter_mut().find(|node| node.spec.id == id).with_context(|| format!("there is no node {id}"))
    }

    /// kill -9.
    pub fn kill(&mut self, id: u64) -> Result<()> {
        self.node(id)?.kill()
    }

    /// Starts a node that does not run.
    pub fn start_node(&mut self, id: u64) -> Result<()> {
        let target = self.target.clone();
        self.node(id)?.start(&*target)
    }

    /// Ends a node in an orderly way and starts it again at once, as a service manager does.
    pub async fn restart(&mut self, id: u64) -> Result<()> {
        self.node(id)?.signal(Signal::TERM)?;
        let signaled_at = Moment::now();
        while self.node(id)?.try_wait()?.is_none() {
            ensure!(signaled_at.elapsed() < CLUSTER_TIMEOUT, "node {id} does not end");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        self.start_node(id)
    }

    /// Throws the data of a node away that does not run.
    pub fn wipe(&mut self, id: u64) -> Result<()> {
        clear_dir(&self.node(id)?.spec.data_dir)
    }

    /// Starts a node that was emptied, by the steps of the target. Returns when the cluster tolerates a loss again.
    pub async fn rejoin(&mut self, id: u64) -> Result<()> {
        let spec = self.node(id)?.spec.clone();
        let others: Vec<NodeSpec> = self.specs.iter().filter(|other| other.id != id).cloned().collect();
        self.target.prepare_rejoin(&spec, &others).await?;
        self.node(id)?.options.join_existing = true;
        self.start_node(id)?;
        let healed = || async { self.target.tolerates_node_failure(&self.specs).await.then_some(()) };
        eventually(HEAL_TIMEOUT, "the cluster tolerates a loss again", healed).await.with_context(|| self.log_tails())
    }

    /// Stops a node where it is, by SIGSTOP, or lets it go on, by SIGCONT.
    pub fn set_frozen(&mut self, id: u64, frozen: bool) -> Result<()> {
        self.node(id)?.signal(if frozen { Signal::STOP } else { Signal::CONT })
    }

    /// Where the time went after node `ended` ended at this moment, if the logs of the others tell.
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
