//! Cleans up the holds of `Lock` calls that have broken off, or whose node has (RULES.md, M138).
//!
//! An abandoned hold expires unless a call repeats it, and every call that still serves it does so at once. None of the
//! judgements here therefore has to be right: it is safe to abandon any wait at any time.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_consensus::{Node, runtime};
use leasehold_state_machine::{ABANDONED_HOLDS_MAX, AbandonedHold, Operation};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::cancel::{QUEUED_CANCELS_MAX, submit_cleanup};
use super::cleanup_schedule::CleanupSchedule;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// The holds that this node is about to abandon.
#[derive(Debug, Clone)]
pub(super) struct AbandonQueue(mpsc::Sender<AbandonedHold>);

impl AbandonQueue {
    /// Starts the background task that submits the holds, until `stop` is canceled.
    pub(super) fn start(node: Node, stop: CancellationToken) -> Self {
        let (sender, holds) = mpsc::channel(QUEUED_CANCELS_MAX);
        runtime::spawn(stop.run_until_cancelled_owned(submit_batches(node, holds)));
        Self(sender)
    }

    pub(super) fn push(&self, hold: AbandonedHold) {
        // A closed queue means that the node is shutting down. The leader then cleans up after it.
        if let Err(mpsc::error::TrySendError::Full(hold)) = self.0.try_send(hold) {
            warn!(request = %hold.request, limit = QUEUED_CANCELS_MAX, "cleanup queue is full: left a request to expire");
        }
    }

    /// Abandons the waits of this node's earlier process, which the leader may have missed if the restart was quick.
    /// From then on, while this node leads, abandons the waits of every node that is not a responsive member. That must
    /// be repeated even for a removed node, whose calls extend their waits until it exits. The node must have caught up
    /// with the log.
    pub(super) async fn monitor_members(&self, node: &Node) {
        self.abandon_waits_of(node, node.id());
        // Not at the first poll, when a new leader may have no response from any member yet.
        let mut schedule = CleanupSchedule::new(1);
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let is_leader = *node.watch_leader().borrow() == Some(node.id());
            let mut absent = if is_leader { node.state().serving_nodes() } else { BTreeSet::new() };
            if !absent.is_empty() {
                let responsive = &node.other_members() - &node.silent_members();
                absent.retain(|serving| *serving != node.id() && !responsive.contains(serving));
            }
            schedule.record_poll(absent).into_iter().for_each(|serving| self.abandon_waits_of(node, serving));
        }
    }

    fn abandon_waits_of(&self, node: &Node, member: u64) {
        let holds = node.state().holds_served_by(member);
        if !holds.is_empty() {
            info!(
                node = member,
                waits = holds.len(),
                "a node has stopped serving Lock calls: removing those that are not repeated"
            );
        }
        holds.into_iter().for_each(|request| self.push(AbandonedHold { request, call: None }));
    }
}

async fn submit_batches(node: Node, mut holds: mpsc::Receiver<AbandonedHold>) {
    let mut batch = Vec::new();
    while holds.recv_many(&mut batch, ABANDONED_HOLDS_MAX).await > 0 {
        submit_cleanup(&node, Operation::AbandonHolds(std::mem::take(&mut batch)), ATTEMPT_TIMEOUT, None).await;
    }
}
