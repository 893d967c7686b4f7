//! Tracks the current leader. Polls in background tasks because a request to a paused node takes a long time to fail.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use leasehold_local_cluster::LocalNode;
use leasehold_proto::v1::StatusResponse;
use leasehold_testkit::clock::Moment;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::target::Target;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Status samples older than this are ignored.
const STATUS_AGE_MAX: Duration = Duration::from_millis(1_000);

#[derive(Debug, Clone, Copy)]
struct StatusSample {
    sampled_at: Moment,
    term: u64,
    leader: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize)]
pub struct LeaderChange {
    /// When the change was first observed.
    pub observed_at: Moment,
    /// The new leader, or `None` if the nodes reported no leader.
    pub leader: Option<u64>,
}

#[derive(Debug, Default)]
struct LeaderObservations {
    samples: BTreeMap<u64, StatusSample>,
    changes: Vec<LeaderChange>,
}

/// Polls the nodes for the current leader until dropped.
#[derive(Debug)]
pub struct LeaderMonitor {
    observations: Arc<Mutex<LeaderObservations>>,
    _pollers: JoinSet<()>,
}

impl LeaderMonitor {
    /// Starts polling all nodes.
    #[must_use]
    pub fn start(target: &Arc<Target>, nodes: &[LocalNode]) -> Self {
        let observations = Arc::<Mutex<LeaderObservations>>::default();
        let mut pollers = JoinSet::new();
        for node in nodes {
            let (id, address) = (node.id, node.addresses.client.clone());
            let (target, observations) = (target.clone(), observations.clone());
            pollers.spawn(async move {
                loop {
                    if let Some(StatusResponse { term, leader, .. }) = target.status(&address).await {
                        record_sample(&observations, id, StatusSample { sampled_at: Moment::now(), term, leader });
                    }
                    sleep(POLL_INTERVAL).await;
                }
            });
        }
        Self { observations, _pollers: pollers }
    }

    /// Returns the current leader according to recent status responses.
    #[must_use]
    pub fn leader(&self) -> Option<u64> {
        current_leader(&self.observations.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns all leader changes observed so far.
    #[must_use]
    pub fn changes(&self) -> Vec<LeaderChange> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner).changes.clone()
    }
}

fn record_sample(observations: &Mutex<LeaderObservations>, node: u64, sample: StatusSample) {
    let mut observations = observations.lock().unwrap_or_else(PoisonError::into_inner);
    observations.samples.insert(node, sample);
    let leader = current_leader(&observations);
    if observations.changes.last().is_none_or(|last| last.leader != leader) {
        observations.changes.push(LeaderChange { observed_at: sample.sampled_at, leader });
    }
}

/// Returns the leader reported with the highest term. A deposed leader keeps reporting itself until it learns of a
/// newer term.
fn current_leader(observations: &LeaderObservations) -> Option<u64> {
    let now = Moment::now();
    let fresh = observations.samples.values().filter(|sample| now.duration_since(sample.sampled_at) < STATUS_AGE_MAX);
    fresh.max_by_key(|sample| (sample.term, sample.leader.is_some())).and_then(|sample| sample.leader)
}
