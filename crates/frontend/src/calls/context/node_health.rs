//! Decides whether this node accepts calls. One task polls the node's readiness, and calls read the cached result.

use std::sync::{Arc, Weak};
use std::time::Duration;

use leasehold_consensus::{Node, Readiness};
use leasehold_state_machine::{LEVEL_SERVING_MIN, StateMachine};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::error::{CallError, CallResult};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of consecutive polls that must find the node lagging before it rejects calls. This tolerates the brief lag
/// after a leader change.
const LAGGING_POLLS_THRESHOLD: u32 = 5;
/// Number of such polls after which waiting and Redis clients are moved away. A burst of load makes all followers lag
/// for a moment, and moving clients would not help.
const STUCK_POLLS_THRESHOLD: u32 = 30;
/// How long calls are still accepted after the servers have stopped reading requests, so that those already received
/// can complete. It does not delay a stop that has none.
const STOP_GRACE_PERIOD: Duration = Duration::from_millis(500);

/// The node's health, as seen by calls and by the gRPC and HTTP health checks. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct NodeHealth {
    reports: watch::Receiver<HealthReport>,
    /// Weak, so that the channel closes when the monitor stops.
    sender: Weak<watch::Sender<HealthReport>>,
}

/// The result of the latest poll.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HealthReport {
    /// Reported by the gRPC health service and `/readyz`.
    readiness: Readiness,
    /// Why calls are rejected, or `None` if they are accepted. A node without a leader does not reject calls, but
    /// delays them for a limited time.
    rejection: Option<RejectionCause>,
    is_stuck: bool,
    is_cluster_unavailable: bool,
    is_stopping: bool,
}

impl HealthReport {
    fn is_unavailable(&self) -> bool {
        matches!(self.rejection, Some(RejectionCause::Unavailable(_)))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RejectionCause {
    Lagging(String),
    /// The current holders are not known yet, for example after a restore, so no response about a lock could be
    /// trusted.
    Unavailable(String),
    Stopping,
}

/// Polls the node and publishes the result to every [`NodeHealth`].
pub(crate) struct HealthMonitor {
    sender: Arc<watch::Sender<HealthReport>>,
    /// Number of consecutive polls that found the node lagging.
    lagging_polls: u32,
    is_cluster_unavailable: bool,
    is_stopping: bool,
}

impl HealthMonitor {
    pub(crate) fn new() -> Self {
        let report = HealthReport {
            readiness: Readiness::NotReady("starting".into()),
            rejection: None,
            is_stuck: false,
            is_cluster_unavailable: false,
            is_stopping: false,
        };
        Self {
            sender: Arc::new(watch::Sender::new(report)),
            lagging_polls: 0,
            is_cluster_unavailable: false,
            is_stopping: false,
        }
    }

    pub(crate) fn health(&self) -> NodeHealth {
        NodeHealth { reports: self.sender.subscribe(), sender: Arc::downgrade(&self.sender) }
    }

    /// Fails the health checks once `shutdown` is canceled. Polls the node until `stop` is canceled too, and rejects all
    /// calls shortly afterward.
    pub(crate) async fn run(mut self, node: Node, shutdown: CancellationToken, stop: CancellationToken) {
        let leader = node.watch_leader();
        self.record_readiness(node.readiness(), false);
        while !(self.is_stopping && stop.is_cancelled()) {
            tokio::select! {
                biased;
                () = shutdown.cancelled(), if !self.is_stopping => self.is_stopping = true,
                () = stop.cancelled(), if self.is_stopping => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
            let has_leader = leader.borrow().is_some();
            self.is_cluster_unavailable = has_leader && rejects_all_calls(&node.state());
            self.record_readiness(node.readiness(), has_leader);
        }
        // The handle keeps the data directory locked.
        drop(node);
        tokio::time::sleep(STOP_GRACE_PERIOD).await;
        self.sender.send_modify(|report| report.rejection = Some(RejectionCause::Stopping));
        // Dropping the sender ends the tasks that wait for changes.
    }

    fn record_readiness(&mut self, readiness: Readiness, has_leader: bool) {
        let reason = match &readiness {
            Readiness::NotReady(reason) if has_leader => Some(reason.clone()),
            Readiness::NotReady(_) | Readiness::NoNewGrants(_) | Readiness::Unavailable(_) | Readiness::Ready => None,
        };
        self.lagging_polls = if reason.is_some() { self.lagging_polls.saturating_add(1) } else { 0 };
        let rejection = match &readiness {
            Readiness::Unavailable(reason) => Some(RejectionCause::Unavailable(reason.clone())),
            _ => reason.filter(|_| self.lagging_polls >= LAGGING_POLLS_THRESHOLD).map(RejectionCause::Lagging),
        };
        let is_stuck = self.lagging_polls >= STUCK_POLLS_THRESHOLD;
        let Self { is_cluster_unavailable, is_stopping, .. } = *self;
        self.publish(HealthReport { readiness, rejection, is_stuck, is_cluster_unavailable, is_stopping });
    }

    fn publish(&self, report: HealthReport) {
        self.sender.send_if_modified(|last| {
            let modified = *last != report;
            *last = report;
            modified
        });
    }
}

fn rejects_all_calls(state: &StateMachine) -> bool {
    state.cluster().is_some() && (state.grace_period_left_ms().is_some() || state.level() < LEVEL_SERVING_MIN)
}

impl NodeHealth {
    /// Returns an error if the node is lagging, unavailable or shutting down.
    pub(crate) fn check(&self) -> CallResult<()> {
        match &self.reports.borrow().rejection {
            None => Ok(()),
            Some(RejectionCause::Lagging(reason) | RejectionCause::Unavailable(reason)) => {
                Err(CallError::NotReady { reason: reason.clone() })
            }
            Some(RejectionCause::Stopping) => Err(CallError::Stopping),
        }
    }

    /// Returns whether the node has lagged for so long that its clients should move to another node.
    pub(crate) fn is_lagging(&self) -> bool {
        self.reports.borrow().is_stuck
    }

    /// Returns whether the replicated state makes every node reject calls, as during the grace period after a restore.
    pub(crate) fn is_cluster_unavailable(&self) -> bool {
        self.reports.borrow().is_cluster_unavailable
    }

    /// Returns an error if the node must not grant locks, because configured peers belong to another cluster that may
    /// be the authoritative one.
    pub(crate) fn check_can_grant(&self) -> CallResult<()> {
        match &self.reports.borrow().readiness {
            Readiness::NoNewGrants(reason) => Err(CallError::NotReady { reason: reason.clone() }),
            _ => Ok(()),
        }
    }

    /// Waits until the node starts rejecting calls, and returns the error for calls that are already in progress.
    pub(crate) async fn wait_until_rejecting(&self) -> CallError {
        let mut reports = self.reports.clone();
        // A closed channel means that the node is shutting down.
        let _last = reports.wait_for(|report| report.rejection.is_some()).await.is_ok();
        self.check().err().unwrap_or(CallError::Stopping)
    }

    /// Repeats the poll if the latest one found the node unavailable. Otherwise a client that has just seen the grace
    /// period end, or the node join, would be rejected for a reason that no longer holds.
    ///
    /// Any result but ready or unavailable is left to the monitor, which counts its polls.
    pub(crate) fn refresh(&self, poll: impl FnOnce() -> Readiness) {
        if !self.reports.borrow().is_unavailable() {
            return;
        }
        let readiness = poll();
        let rejection = match &readiness {
            Readiness::Ready => None,
            Readiness::Unavailable(reason) => Some(RejectionCause::Unavailable(reason.clone())),
            Readiness::NotReady(_) | Readiness::NoNewGrants(_) => return,
        };
        let Some(sender) = self.sender.upgrade() else { return };
        sender.send_if_modified(|report| {
            // The monitor may have published meanwhile, for example that the node is stopping.
            let is_outdated = report.is_unavailable() && report.rejection != rejection;
            if is_outdated {
                (report.readiness, report.rejection) = (readiness, rejection);
            }
            is_outdated
        });
    }

    /// Returns the readiness found by the latest poll.
    pub(crate) fn readiness(&self) -> Readiness {
        let report = self.reports.borrow();
        if report.is_stopping { Readiness::NotReady("stopping".into()) } else { report.readiness.clone() }
    }

    /// Waits for the next change. Returns false if the monitor has stopped.
    pub(crate) async fn changed(&mut self) -> bool {
        self.reports.changed().await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lagging_readiness() -> Readiness {
        Readiness::NotReady("apply is 900 entries behind".into())
    }

    #[test]
    fn only_sustained_lag_moves_clients() {
        let mut monitor = HealthMonitor::new();
        for poll in 1..=STUCK_POLLS_THRESHOLD {
            monitor.record_readiness(lagging_readiness(), true);
            assert_eq!(monitor.health().is_lagging(), poll == STUCK_POLLS_THRESHOLD);
        }
    }

    #[test]
    fn draining_node_still_withholds_grants() {
        let mut monitor = HealthMonitor { is_stopping: true, ..HealthMonitor::new() };
        monitor.record_readiness(Readiness::NoNewGrants("foreign cluster".into()), true);
        assert_eq!(monitor.health().readiness(), Readiness::NotReady("stopping".into()));
        assert!(monitor.health().check_can_grant().is_err());
    }

    #[test]
    fn calls_are_accepted_without_leader_but_rejected_while_lagging() {
        let mut monitor = HealthMonitor::new();
        let health = monitor.health();
        for _ in 0..20 {
            monitor.record_readiness(Readiness::NotReady("no leader".into()), false);
        }
        assert_eq!(health.check(), Ok(()));
        for _ in 0..LAGGING_POLLS_THRESHOLD {
            assert_eq!(health.check(), Ok(()), "brief lag is tolerated");
            monitor.record_readiness(lagging_readiness(), true);
        }
        assert!(matches!(health.check(), Err(CallError::NotReady { .. })));
        monitor.record_readiness(Readiness::Ready, true);
        assert_eq!(health.check(), Ok(()));
        assert_eq!(health.readiness(), Readiness::Ready);
    }

    #[tokio::test]
    async fn wait_until_rejecting_returns_once_node_is_lagging() {
        let mut monitor = HealthMonitor::new();
        let health = monitor.health();
        let waiter = tokio::spawn(async move { health.wait_until_rejecting().await });
        for _ in 0..LAGGING_POLLS_THRESHOLD {
            monitor.record_readiness(lagging_readiness(), true);
        }
        assert!(matches!(waiter.await.unwrap(), CallError::NotReady { reason } if reason.contains("behind")));
    }

    #[test]
    fn no_new_grants_state_rejects_only_acquires() {
        let mut monitor = HealthMonitor::new();
        for _ in 0..=LAGGING_POLLS_THRESHOLD {
            monitor.record_readiness(Readiness::NoNewGrants("node 2 belongs to another cluster".into()), true);
        }
        let health = monitor.health();
        assert_eq!(health.check(), Ok(()), "renew and release still work");
        assert!(
            matches!(health.check_can_grant(), Err(CallError::NotReady { reason }) if reason.contains("another cluster"))
        );
        monitor.record_readiness(Readiness::Ready, true);
        assert_eq!(health.check_can_grant(), Ok(()));
    }

    /// A client that held a lock in the lost cluster must not see that lock reported as free.
    #[test]
    fn calls_are_rejected_immediately_during_grace_period() {
        let mut monitor = HealthMonitor::new();
        monitor.record_readiness(Readiness::Unavailable("it starts granting locks in 41 min".into()), true);
        let rejection = monitor.health().check().unwrap_err().to_string();
        assert!(rejection.contains("it starts granting locks in 41 min"), "{rejection}");
    }

    #[test]
    fn refresh_ends_a_rejection_only_if_the_node_is_ready() {
        let mut monitor = HealthMonitor::new();
        let health = monitor.health();
        monitor.record_readiness(Readiness::Unavailable("in 25 h".into()), true);
        health.refresh(|| Readiness::Unavailable("in 10 min".into()));
        for readiness in [lagging_readiness(), Readiness::NoNewGrants("foreign cluster".into())] {
            health.refresh(|| readiness);
            assert_eq!(health.check(), Err(CallError::NotReady { reason: "in 10 min".into() }));
        }
        health.refresh(|| Readiness::Ready);
        assert_eq!((health.check(), health.readiness()), (Ok(()), Readiness::Ready));
        health.refresh(|| panic!("a call to a node that serves must not poll it"));
    }
}
