//! Ends the grace period of a restored cluster.
//!
//! The grace period ends only when its time has elapsed and all nodes in the leader's `--peers` are voters. The second
//! condition ensures that the node that restored the cluster never grants locks on its own, while its peers could
//! still be made part of another cluster.

use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::{Command, LEVEL_SERVING_MIN, Operation, RaiseCounters, codec, describe_grace_period};
use tokio::sync::oneshot;

use crate::apply::published::PublishedState;
use crate::cluster::changes::{MembershipChanger, is_joint};
use crate::leader::bootstrap_command::counter_after_grace_period;
use crate::leader::probe;
use crate::leader::queue::{Proposal, ProposerHandle, Reply};
use crate::raft::{Raft, membership};
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::types::{NodeNumber, format_node_numbers};

/// How often to check whether the grace period can end, if no entry is applied in the meantime.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Ends the grace period when it is due and this node is the leader.
pub(crate) struct GracePeriodMonitor {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) changer: Arc<MembershipChanger>,
    pub(crate) proposer: ProposerHandle,
    pub(crate) transport: Arc<Transport>,
}

impl GracePeriodMonitor {
    /// Returns once the cluster is bootstrapped and not in a grace period.
    pub(crate) async fn run(self) {
        let mut applied = self.published.watch_applied_index();
        loop {
            let _seen = *applied.borrow_and_update();
            let (is_bootstrapped, left_ms) = {
                let state = self.published.state.read();
                (state.cluster().is_some(), state.grace_period_left_ms())
            };
            match left_ms {
                None if is_bootstrapped => return,
                Some(0) if self.can_end_grace_period() => self.end_grace_period().await,
                _ => {}
            }
            // The sender lives as long as `published`.
            let _ = tokio::time::timeout(CHECK_INTERVAL, applied.changed()).await;
        }
    }

    fn can_end_grace_period(&self) -> bool {
        let is_stable = self.changer.committed_membership().is_some_and(|committed| !is_joint(committed.membership()));
        let serves = self.published.current_level() >= LEVEL_SERVING_MIN;
        serves && is_stable && missing_voters(&self.raft, &self.transport.address_book).is_empty()
    }

    async fn end_grace_period(&self) {
        if !self.raise_counters().await {
            return;
        }
        self.propose(Operation::EndGracePeriod).await;
        if self.published.state.read().grace_period_left_ms().is_none() {
            tracing::info!("the grace period has ended: the cluster now grants locks");
        }
    }

    /// Raises the token and lease counters from their provisional starting value to match the current time (RULES.md,
    /// M86). Returns whether the raise was applied.
    async fn raise_counters(&self) -> bool {
        probe::read_clocks(&self.raft, &self.published, &self.transport).await;
        self.transport.peer_clocks.wait_for_readings().await;
        let minimum = counter_after_grace_period(&self.published, &self.transport.peer_clocks);
        self.propose(Operation::RaiseCounters(RaiseCounters { minimum })).await;
        self.published.state.read().are_counters_at_least(minimum)
    }

    /// Proposes an operation and waits until it is applied or fails. The caller must check the state for the result.
    async fn propose(&self, operation: Operation) {
        let command = codec::encode_command(&Command::new(operation));
        let (reply, outcome) = oneshot::channel();
        self.proposer.propose(Proposal { command, reply: Reply::Local(reply) });
        let _outcome = outcome.await;
    }
}

/// Returns the nodes in this node's `--peers` that are not voters yet.
pub(crate) fn missing_voters(raft: &Raft, book: &AddressBook) -> Vec<NodeNumber> {
    let voters = membership::voter_node_numbers(raft);
    book.configured_nodes().into_iter().filter(|node| !voters.contains(node)).collect()
}

/// Describes when the cluster will start granting locks, for use in messages.
pub(crate) fn describe_remaining(left_ms: u64, missing: &[u64]) -> String {
    let nodes = format_node_numbers(missing);
    match (left_ms, missing) {
        (_, []) => describe_grace_period(left_ms.max(1)),
        (0, _) => format!("starts granting locks once these nodes in --peers have joined: {nodes}"),
        _ => format!("{}, if these nodes in --peers have joined by then: {nodes}", describe_grace_period(left_ms)),
    }
}

pub(crate) fn shorten_hint(left_ms: u64) -> &'static str {
    // A grace period includes its last millisecond, so one of length 0 has 1 ms left until log time advances.
    if left_ms <= 1 {
        return "";
    }
    ". If no client still holds locks from the lost cluster, run `leasehold cluster shorten-grace-period 0s`, or pass \
     their longest TTL"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_includes_remaining_time_and_missing_nodes() {
        assert_eq!(describe_remaining(41 * 60_000 - 5, &[]), "starts granting locks in 41 min");
        assert_eq!(
            describe_remaining(90_000, &[2, 3]),
            "starts granting locks in 90 s, if these nodes in --peers have joined by then: 2, 3"
        );
        assert_eq!(describe_remaining(0, &[3]), "starts granting locks once these nodes in --peers have joined: 3");
        assert_eq!(describe_remaining(0, &[]), "starts granting locks in 1 s");
        assert_eq!(describe_remaining(86_572_800, &[]), "starts granting locks in 25 h");
    }

    #[test]
    fn shortening_is_advised_only_if_it_has_an_effect() {
        assert_eq!([0, 1, 2].map(|left_ms| shorten_hint(left_ms).is_empty()), [true, true, false]);
    }
}
