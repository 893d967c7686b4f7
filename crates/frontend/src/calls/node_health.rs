//! Whether this node takes calls. One task looks at the node often, and every call reads the result cheaply.

use std::time::Duration;

use leasehold_consensus::{Node, Readiness};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::error::CallError;

/// How often the node is looked at.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// So many looks in a row must find the node behind before it refuses calls. A new leader needs a moment.
const LAGGING_POLLS_TO_REJECT: u32 = 5;

/// What calls, health checks and HTTP know about the node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct NodeHealth(watch::Receiver<HealthReport>);

/// What the last look found.
#[derive(Debug, Clone, PartialEq, Eq)]
struct HealthReport {
    /// What the health service and `/readyz` tell.
    readiness: Readiness,
    /// Why calls are refused. A node that knows no leader refuses none: it holds them for a bounded time.
    rejection: Option<RejectionCause>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RejectionCause {
    Lagging(String),
    /// Nobody knows yet who holds what: no answer about a lock would be true.
    Closed(String),
    Stopping,
}

/// Looks at the node, and tells every [`NodeHealth`].
pub(crate) struct HealthMonitor {
    sender: watch::Sender<HealthReport>,
    /// Looks in a row that found the node behind.
    lagging_polls: u32,
}

impl HealthMonitor {
    pub(crate) fn new() -> Self {
        let report = HealthReport { readiness: Readiness::NotReady("starting".into()), rejection: None };
        Self { sender: watch::Sender::new(report), lagging_polls: 0 }
    }

    pub(crate) fn health(&self) -> NodeHealth {
        NodeHealth(self.sender.subscribe())
    }

    /// Looks at the node until `stop`. From then on all calls are refused.
    pub(crate) async fn run(mut self, node: Node, stop: CancellationToken) {
        let leader = node.leader();
        loop {
            let has_leader = leader.borrow().is_some();
            self.record_readiness(node.readiness(), has_leader);
            tokio::select! {
                () = stop.cancelled() => break,
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
        self.publish(HealthReport {
            readiness: Readiness::NotReady("stopping".into()),
            rejection: Some(RejectionCause::Stopping),
        });
        // Dropping the sender ends the tasks that wait for changes.
    }

    fn record_readiness(&mut self, readiness: Readiness, has_leader: bool) {
        let reason = match &readiness {
            Readiness::NotReady(reason) if has_leader => Some(reason.clone()),
            Readiness::NotReady(_) | Readiness::Restricted(_) | Readiness::Closed(_) | Readiness::Ready => None,
        };
        self.lagging_polls = if reason.is_some() { self.lagging_polls.saturating_add(1) } else { 0 };
        let rejection = match &readiness {
            Readiness::Closed(reason) => Some(RejectionCause::Closed(reason.clone())),
            _ => reason.filter(|_| self.lagging_polls >= LAGGING_POLLS_TO_REJECT).map(RejectionCause::Lagging),
        };
        self.publish(HealthReport { readiness, rejection });
    }

    fn publish(&self, report: HealthReport) {
        self.sender.send_if_modified(|last| {
            let modified = *last != report;
            *last = report;
            modified
        });
    }
}

impl NodeHealth {
    /// Refuses a call while the node is too far behind, or stops.
    pub(crate) fn check(&self) -> Result<(), CallError> {
        match &self.0.borrow().rejection {
            None => Ok(()),
            Some(RejectionCause::Lagging(reason) | RejectionCause::Closed(reason)) => {
                Err(CallError::NotReady { reason: reason.clone() })
            }
            Some(RejectionCause::Stopping) => Err(CallError::Stopping),
        }
    }

    /// Refuses a call that would take a lock, while the node may not be the one whose locks count.
    pub(crate) fn check_can_grant(&self) -> Result<(), CallError> {
        match &self.0.borrow().readiness {
            Readiness::Restricted(reason) => Err(CallError::NotReady { reason: reason.clone() }),
            _ => Ok(()),
        }
    }

    /// Waits until the node refuses calls, and returns the error of those that it has accepted.
    pub(crate) async fn wait_until_rejecting(&self) -> CallError {
        let mut reports = self.0.clone();
        // Without reports the node is stopping.
        let _last = reports.wait_for(|report| report.rejection.is_some()).await.is_ok();
        self.check().err().unwrap_or(CallError::Stopping)
    }

    /// What the last look found.
    pub(crate) fn readiness(&self) -> Readiness {
        self.0.borrow().readiness.clone()
    }

    /// Waits for the next change. False: there will be none.
    pub(crate) async fn changed(&mut self) -> bool {
        self.0.changed().await.is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lagging() -> Readiness {
        Readiness::NotReady("apply is 900 entries behind".into())
    }

    #[test]
    fn calls_are_accepted_without_leader_but_rejected_while_lagging() {
        let mut monitor = HealthMonitor::new();
        let health = monitor.health();
        for _ in 0..20 {
            monitor.record_readiness(Readiness::NotReady("no leader".into()), false);
        }
        assert_eq!(health.check(), Ok(()));
        for _ in 0..LAGGING_POLLS_TO_REJECT {
            assert_eq!(health.check(), Ok(()), "a moment behind a new leader is no reason");
            monitor.record_readiness(lagging(), true);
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
        for _ in 0..LAGGING_POLLS_TO_REJECT {
            monitor.record_readiness(lagging(), true);
        }
        assert!(matches!(waiter.await.unwrap(), CallError::NotReady { reason } if reason.contains("behind")));
    }

    #[test]
    fn restricted_node_rejects_only_new_locks() {
        let mut monitor = HealthMonitor::new();
        for _ in 0..=LAGGING_POLLS_TO_REJECT {
            monitor.record_readiness(Readiness::Restricted("node 2 belongs to another cluster".into()), true);
        }
        let health = monitor.health();
        assert_eq!(health.check(), Ok(()), "holders renew and release");
        assert!(
            matches!(health.check_can_grant(), Err(CallError::NotReady { reason }) if reason.contains("another cluster"))
        );
        monitor.record_readiness(Readiness::Ready, true);
        assert_eq!(health.check_can_grant(), Ok(()));
    }

    /// Whoever held a lock of the lost cluster must not hear that it is free.
    #[test]
    fn calls_are_rejected_immediately_during_grace_period() {
        let mut monitor = HealthMonitor::new();
        monitor.record_readiness(Readiness::Closed("it starts granting locks in 41 min".into()), true);
        let rejection = monitor.health().check().unwrap_err().to_string();
        assert!(rejection.contains("it starts granting locks in 41 min"), "{rejection}");
    }
}
