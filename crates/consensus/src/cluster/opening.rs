//! How a cluster opens that took the place of a lost one.
//!
//! The quiet time has to be over, and the nodes that the leader's settings list have to be voters. So two nodes that
//! were both told to found the cluster anew, and cannot see each other, never grant locks side by side.

use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::{Command, LEVEL_COUNTERS, Operation, RaiseCounters, codec, opens};
use tokio::sync::oneshot;

use crate::apply::published::PublishedState;
use crate::cluster::changes::{Changes, is_joint};
use crate::leader::bootstrap_command::opening_counter;
use crate::leader::probe;
use crate::leader::queue::{Proposal, ProposerHandle, Reply};
use crate::raft::{Raft, membership};
use crate::transport::Transport;
use crate::transport::address_book::AddressBook;
use crate::types::list;

/// How often it is looked whether the cluster can open, if no entry is applied meanwhile.
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Opens the cluster while this node leads.
pub(crate) struct Opening {
    pub(crate) raft: Raft,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) changes: Arc<Changes>,
    pub(crate) proposer: ProposerHandle,
    pub(crate) transport: Arc<Transport>,
}

impl Opening {
    /// Returns once the cluster is open.
    pub(crate) async fn run(self) {
        let mut applied = self.published.applied.subscribe();
        loop {
            let _seen = *applied.borrow_and_update();
            let (is_founded, left_ms) = {
                let state = self.published.state.read();
                (state.cluster().is_some(), state.quiet_left_ms())
            };
            match left_ms {
                None if is_founded => return,
                Some(0) if self.may_open() => self.open().await,
                _ => {}
            }
            // The sender lives as long as `shared`.
            let _ = tokio::time::timeout(LOOK_EVERY, applied.changed()).await;
        }
    }

    fn may_open(&self) -> bool {
        let settled = self.changes.settled().is_some_and(|now| !is_joint(now.membership()));
        settled && awaited(&self.raft, &self.transport.book).is_empty()
    }

    async fn open(&self) {
        if self.published.level_in_force() >= LEVEL_COUNTERS && !self.raise_counters().await {
            return;
        }
        self.propose(Operation::Open).await;
        if self.published.state.read().quiet_left_ms().is_none() {
            tracing::info!("the grace period has ended: the cluster now grants locks");
        }
    }

    /// Raises the counters from their provisional start (RULES.md, M86). Returns whether that was applied.
    async fn raise_counters(&self) -> bool {
        probe::read_clocks(&self.raft, &self.published, &self.transport).await;
        self.transport.clocks.settle().await;
        let to = opening_counter(&self.published, &self.transport.clocks);
        self.propose(Operation::RaiseCounters(RaiseCounters { to })).await;
        self.published.state.read().counts_from(to)
    }

    /// Returns once the command was applied or has failed. The state shows which.
    async fn propose(&self, operation: Operation) {
        let command = codec::encode_command(&Command { principal: None, not_after: None, operation });
        let (reply, outcome) = oneshot::channel();
        self.proposer.propose(Proposal { command, reply: Reply::Local(reply) });
        let _outcome = outcome.await;
    }
}

/// The nodes in this node's settings that are no voters yet.
pub(crate) fn awaited(raft: &Raft, book: &AddressBook) -> Vec<u64> {
    let voters = membership::voter_slots(raft);
    book.listed().into_iter().filter(|node| !voters.contains(node)).collect()
}

/// When the cluster opens, for people.
pub(crate) fn in_words(left_ms: u64, awaited: &[u64]) -> String {
    let nodes = list(awaited);
    match (left_ms, awaited) {
        (_, []) => opens(left_ms.max(1)),
        (0, _) => format!("starts granting locks once these nodes in --peers have joined: {nodes}"),
        _ => format!("{}, if these nodes in --peers have joined by then: {nodes}", opens(left_ms)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_told_what_is_missing() {
        assert_eq!(in_words(41 * 60_000 - 5, &[]), "starts granting locks in 41 min");
        assert_eq!(
            in_words(90_000, &[2, 3]),
            "starts granting locks in 90 s, if these nodes in --peers have joined by then: 2, 3"
        );
        assert_eq!(in_words(0, &[3]), "starts granting locks once these nodes in --peers have joined: 3");
        assert_eq!(in_words(0, &[]), "starts granting locks in 1 s");
        assert_eq!(in_words(86_572_800, &[]), "starts granting locks in 25 h");
    }
}
