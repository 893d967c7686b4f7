//! Whether this node takes calls. One task looks at the node often, and every call reads the result cheaply.

use std::time::Duration;

use leasehold_consensus::{Node, Readiness};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::error::CallError;

/// How often the node is looked at.
const INTERVAL: Duration = Duration::from_millis(100);
/// So many looks in a row must find the node behind before it refuses calls. A new leader needs a moment.
const LOOKS_TO_REFUSE: u32 = 5;

/// What calls, health checks and HTTP know about the node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct NodeHealth(watch::Receiver<Report>);

/// What the last look found.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Report {
    /// What the health service and `/readyz` tell.
    readiness: Readiness,
    /// Why calls are refused. A node that knows no leader refuses none: it holds them for a bounded time.
    refusal: Option<Refusal>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Refusal {
    Behind(String),
    /// Nobody knows yet who holds what: no answer about a lock would be true.
    Closed(String),
    Stopping,
}

/// Looks at the node, and tells every [`NodeHealth`].
pub(crate) struct HealthMonitor {
    sender: watch::Sender<Report>,
    /// Looks in a row that found the node behind.
    behind: u32,
}

impl HealthMonitor {
    pub(crate) fn new() -> Self {
        let report = Report { readiness: Readiness::NotReady("starting".into()), refusal: None };
        Self { sender: watch::Sender::new(report), behind: 0 }
    }

    pub(crate) fn health(&self) -> NodeHealth {
        NodeHealth(self.sender.subscribe())
    }

    /// Looks at the node until `stop`. From then on all calls are refused.
    pub(crate) async fn run(mut self, node: Node, stop: CancellationToken) {
        let leader = node.leader();
        loop {
            let has_leader = leader.borrow().is_some();
            self.look(node.readiness(), has_leader);
            tokio::select! {
                () = stop.cancelled() => break,
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
        self.report(Report { readiness: Readiness::NotReady("stopping".into()), refusal: Some(Refusal::Stopping) });
        // Dropping the sender ends the tasks that wait for changes.
    }

    fn look(&mut self, readiness: Readiness, has_leader: bool) {
        let why = match &readiness {
            Readiness::NotReady(why) if has_leader => Some(why.clone()),
            Readiness::NotReady(_) | Readiness::Restricted(_) | Readiness::Closed(_) | Readiness::Ready => None,
        };
        self.behind = if why.is_some() { self.behind.saturating_add(1) } else { 0 };
        let refusal = match &readiness {
            Readiness::Closed(why) => Some(Refusal::Closed(why.clone())),
            _ => why.filter(|_| self.behind >= LOOKS_TO_REFUSE).map(Refusal::Behind),
        };
        self.report(Report { readiness, refusal });
    }

    fn report(&self, report: Report) {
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
        match &self.0.borrow().refusal {
            None => Ok(()),
            Some(Refusal::Behind(why) | Refusal::Closed(why)) => Err(CallError::NotReady { why: why.clone() }),
            Some(Refusal::Stopping) => Err(CallError::Stopping),
        }
    }

    /// Refuses a call that would take a lock, while the node may not be the one whose locks count.
    pub(crate) fn check_grants(&self) -> Result<(), CallError> {
        match &self.0.borrow().readiness {
            Readiness::Restricted(why) => Err(CallError::NotReady { why: why.clone() }),
            _ => Ok(()),
        }
    }

    /// Waits until the node refuses calls, and returns the error of those that it has accepted.
    pub(crate) async fn refused(&self) -> CallError {
        let mut reports = self.0.clone();
        // Without reports the node is stopping.
        let _last = reports.wait_for(|report| report.refusal.is_some()).await.is_ok();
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

    fn behind() -> Readiness {
        Readiness::NotReady("apply is 900 entries behind".into())
    }

    #[test]
    fn calls_pass_without_leader_and_are_refused_far_behind() {
        let mut monitor = HealthMonitor::new();
        let health = monitor.health();
        for _ in 0..20 {
            monitor.look(Readiness::NotReady("no leader".into()), false);
        }
        assert_eq!(health.check(), Ok(()));
        for _ in 0..LOOKS_TO_REFUSE {
            assert_eq!(health.check(), Ok(()), "a moment behind a new leader is no reason");
            monitor.look(behind(), true);
        }
        assert!(matches!(health.check(), Err(CallError::NotReady { .. })));
        monitor.look(Readiness::Ready, true);
        assert_eq!(health.check(), Ok(()));
        assert_eq!(health.readiness(), Readiness::Ready);
    }

    #[tokio::test]
    async fn a_read_that_waits_for_the_node_ends_when_others_are_refused() {
        let mut monitor = HealthMonitor::new();
        let health = monitor.health();
        let waits = tokio::spawn(async move { health.refused().await });
        for _ in 0..LOOKS_TO_REFUSE {
            monitor.look(behind(), true);
        }
        assert!(matches!(waits.await.unwrap(), CallError::NotReady { why } if why.contains("behind")));
    }

    #[test]
    fn a_node_beside_another_cluster_refuses_only_new_locks() {
        let mut monitor = HealthMonitor::new();
        for _ in 0..=LOOKS_TO_REFUSE {
            monitor.look(Readiness::Restricted("node 2 belongs to another cluster".into()), true);
        }
        let health = monitor.health();
        assert_eq!(health.check(), Ok(()), "holders renew and release");
        assert!(matches!(health.check_grants(), Err(CallError::NotReady { why }) if why.contains("another cluster")));
        monitor.look(Readiness::Ready, true);
        assert_eq!(health.check_grants(), Ok(()));
    }

    /// Whoever held a lock of the lost cluster must not hear that it is free.
    #[test]
    fn a_cluster_that_has_not_opened_answers_nothing_from_the_first_moment() {
        let mut monitor = HealthMonitor::new();
        monitor.look(Readiness::Closed("it starts granting locks in 41 min".into()), true);
        let refusal = monitor.health().check().unwrap_err().to_string();
        assert!(refusal.contains("it starts granting locks in 41 min"), "{refusal}");
    }
}
