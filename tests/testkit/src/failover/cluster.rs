//! Three nodes of a target on loopback.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rustix::process::Signal;
use tempfile::TempDir;

use super::Stages;
use crate::chaos::locker::Locker;
use crate::chaos::node::{NodeProcess, Wrapping, empty_folder};
use crate::chaos::target::{NodePlace, StartAs, Target, Timing, agreement};
use crate::clock::Moment;
use crate::cluster::{PATIENCE, eventually};

const NODES: u64 = 3;
/// How long a lost disk may take to heal.
const HEALED_MAX: Duration = Duration::from_secs(100);
/// A node takes part again when it lags behind the others by no more entries.
const LAG_MAX: u64 = 300;
/// Between two looks at a process that is to end.
const LOOK_EVERY: Duration = Duration::from_millis(5);

/// A running cluster. Dropping it ends its nodes.
#[derive(Debug)]
pub struct Cluster {
    target: Arc<dyn Target>,
    places: Vec<NodePlace>,
    nodes: Vec<NodeProcess>,
    timing: Option<Timing>,
    _folder: TempDir,
}

impl Cluster {
    /// Starts the nodes with these times, or with the target's default times, and waits until all of them take part.
    pub async fn start(target: Arc<dyn Target>, timing: Option<Timing>) -> Result<Self> {
        let folder = tempfile::Builder::new().prefix("leasehold-failover-").tempdir()?;
        let places = NodePlace::on_loopback(folder.path(), NODES)?;
        let how = StartAs { timing, ..StartAs::default() };
        let node = |place: &NodePlace| NodeProcess::new(place.clone(), how.clone(), Wrapping::default());
        let nodes = places.iter().map(node).collect();
        let mut cluster = Self { target, places, nodes, timing, _folder: folder };
        for id in 1..=NODES {
            cluster.start_node(id)?;
        }
        cluster.settle().await.with_context(|| cluster.last_words())?;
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
        format!("{} ({timing})", self.target.title())
    }

    /// A client of all nodes.
    pub async fn locker<L: Locker>(&self, number: usize) -> Result<L> {
        let endpoints: Vec<String> = self.places.iter().map(NodePlace::client_address).collect();
        L::connect(&endpoints, &self.target.dialer(), number).await
    }

    /// Waits until all nodes take part and name one leader, and returns that.
    pub async fn settle(&self) -> Result<u64> {
        Ok(self.agreement().await?.0)
    }

    /// The term in force, which grows with every election.
    pub async fn term(&self) -> Result<u64> {
        Ok(self.agreement().await?.1)
    }

    async fn agreement(&self) -> Result<(u64, u64)> {
        eventually(PATIENCE, "all nodes take part", || agreement(&*self.target, &self.places, LAG_MAX)).await
    }

    fn node(&mut self, id: u64) -> Result<&mut NodeProcess> {
        self.nodes.iter_mut().find(|node| node.place.id == id).with_context(|| format!("there is no node {id}"))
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
        let told = Moment::now();
        while self.node(id)?.ended()?.is_none() {
            ensure!(told.elapsed() < PATIENCE, "node {id} does not end");
            tokio::time::sleep(LOOK_EVERY).await;
        }
        self.start_node(id)
    }

    /// Throws the data of a node away that does not run.
    pub fn empty(&mut self, id: u64) -> Result<()> {
        empty_folder(&self.node(id)?.place.data_dir)
    }

    /// Starts a node that was emptied, by the steps of the target. Returns when the cluster tolerates a loss again.
    pub async fn readmit(&mut self, id: u64) -> Result<()> {
        let place = self.node(id)?.place.clone();
        let others: Vec<NodePlace> = self.places.iter().filter(|other| other.id != id).cloned().collect();
        self.target.readmit(&place, &others).await?;
        self.node(id)?.how.joins = true;
        self.start_node(id)?;
        let healed = || async { self.target.tolerates_a_loss(&self.places).await.then_some(()) };
        eventually(HEALED_MAX, "the cluster tolerates a loss again", healed).await.with_context(|| self.last_words())
    }

    /// Stops a node where it is, by SIGSTOP, or lets it go on, by SIGCONT.
    pub fn freeze(&mut self, id: u64, frozen: bool) -> Result<()> {
        self.node(id)?.signal(if frozen { Signal::STOP } else { Signal::CONT })
    }

    /// Where the time went after node `ended` ended at this moment, if the logs of the others tell.
    #[must_use]
    pub fn stages(&self, ended: u64, at: Moment) -> Option<Stages> {
        let others = self.nodes.iter().filter(|node| node.place.id != ended);
        let logs: Vec<(u64, String)> = others.map(|node| (node.place.id, node.log_text())).collect();
        Stages::read(&logs, at)
    }

    fn last_words(&self) -> String {
        let words = |node: &NodeProcess| format!("--- node {}\n{}\n", node.place.id, node.words().unwrap_or_default());
        self.nodes.iter().map(words).collect()
    }
}
