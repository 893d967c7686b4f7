//! Finds the nodes that exit without a verb, and decides whether the scenario explains that.
//!
//! A node is designed to exit if its disk is full or hangs, or if it was removed from the cluster. Every other exit
//! fails the run. That includes a node that stops because its state has diverged, or because the cluster has lost log
//! entries: both mean that a guarantee was broken, even if no client noticed.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_checker::clock::Moment;
use leasehold_client::ClientOptions;
use leasehold_command_io::args::parse_duration;
use leasehold_command_io::exit::Failure;
use leasehold_local_cluster::{ClusterDir, UnrequestedExit};
use tokio::time::sleep;

use super::faults::Fault;
use super::resume::{NodeState, is_removed};
use super::run::from_wall_clock;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long after the exit of a removed node a lagging node may still list it.
const MEMBERSHIP_LAG: Duration = Duration::from_secs(2);
/// A node exits once a sync has taken 60 s. The journal's times are less exact than that.
const FATAL_SYNC_TIME: Duration = Duration::from_secs(59);
/// How long a node that has decided to exit may take to do so, and to be found.
const EXIT_TIME: Duration = Duration::from_secs(5);

pub(super) struct NodeExit {
    pub(super) node: u64,
    pub(super) at: Duration,
    pub(super) log_tail: String,
    /// What the scenario did to cause the exit.
    pub(super) explanation: Option<&'static str>,
}

pub(super) struct ExitWatcher<'a> {
    cluster: &'a ClusterDir,
    /// The number of exits before the run.
    earlier_count: usize,
    /// The indexes of the run's exits after which the node was no member. The scenario may add it again later.
    after_removal: BTreeSet<usize>,
}

impl<'a> ExitWatcher<'a> {
    pub(super) async fn new(cluster: &'a ClusterDir) -> Result<Self, Failure> {
        Ok(Self { cluster, earlier_count: cluster.unrequested_exits().await?.len(), after_removal: BTreeSet::new() })
    }

    /// Polls for exits, which makes their times exact, until it is dropped. [`Self::finish`] reports any error.
    pub(super) async fn watch(&mut self, options: &ClientOptions) -> ! {
        loop {
            sleep(POLL_INTERVAL).await;
            for (index, exit) in self.exits().await.unwrap_or_default().iter().enumerate() {
                let is_recent = exit.at.elapsed().is_ok_and(|age| age < MEMBERSHIP_LAG);
                let is_undecided = is_recent && !exit.is_disk_full && !self.after_removal.contains(&index);
                if is_undecided && is_removed(options, exit.node).await {
                    self.after_removal.insert(index);
                }
            }
        }
    }

    /// Returns the exits of the run. `nodes` are the states after the faults had ended.
    pub(super) async fn finish(
        self,
        start: Moment,
        faults: &[Fault],
        nodes: &[NodeState],
    ) -> Result<Vec<NodeExit>, Failure> {
        let explain = |(index, exit): (usize, UnrequestedExit)| {
            let (node, at) = (exit.node, from_wall_clock(exit.at, start));
            let explanation = if exit.is_disk_full {
                Some("its disk was full")
            } else if faults.iter().any(|fault| has_hung_disk(fault, node, at)) {
                Some("its disk had hung for a minute")
            } else if self.after_removal.contains(&index) || matches!(nodes[node as usize - 1], NodeState::Removed) {
                Some("it was removed from the cluster")
            } else {
                None
            };
            NodeExit { node, at, log_tail: exit.log_tail, explanation }
        };
        Ok(self.exits().await?.into_iter().enumerate().map(explain).collect())
    }

    async fn exits(&self) -> Result<Vec<UnrequestedExit>, Failure> {
        Ok(self.cluster.unrequested_exits().await?.into_iter().skip(self.earlier_count).collect())
    }
}

/// Returns whether `fault` had blocked a sync of this node for long enough that it exits at this time.
fn has_hung_disk(fault: &Fault, node: u64, at: Duration) -> bool {
    let amount = fault.text.rsplit(' ').next().unwrap_or_default();
    let blocks = amount == "hang" || parse_duration(amount).is_ok_and(|delay| delay >= FATAL_SYNC_TIME);
    // A fault from before the run has lasted for an unknown time.
    let mut spans = fault.spans.iter().filter(|(id, span)| *id == node && at <= span.end + EXIT_TIME);
    fault.verb == "disk"
        && blocks
        && spans.any(|(_, span)| span.start.is_zero() || span.start + FATAL_SYNC_TIME <= at.min(span.end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_that_has_hung_for_a_minute_explains_an_exit() {
        let explains = |text: &str, end, node, at| {
            let spans = vec![(2, Duration::from_secs(10)..Duration::from_secs(end))];
            let fault = Fault { verb: text.split(' ').next().unwrap().to_owned(), text: text.to_owned(), spans };
            has_hung_disk(&fault, node, Duration::from_secs(at))
        };
        assert!(explains("disk 2 hang", 100, 2, 70) && explains("disk 2 2m", 100, 2, 70));
        assert!(explains("disk 2 hang", 70, 2, 71), "healed while the node was exiting");
        assert!(!explains("disk 2 hang", 100, 2, 30), "too early");
        assert!(!explains("disk 2 hang", 13, 2, 70), "healed in time");
        assert!(!explains("disk 2 hang", 100, 1, 70), "another node");
        assert!(!explains("disk 2 200ms", 100, 2, 70) && !explains("delay 2 2m", 100, 2, 70));
    }
}
