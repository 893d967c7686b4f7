//! Selects the pending commands for the next entry. Every node applies an entry as a unit, and all other commands wait
//! until it is done.
//!
//! Limiting entries to between 32 and 192 commands was tried and rejected: on two cores, it gave 0.82 to 0.99 times the
//! throughput of this code.

use bytes::Bytes;
use leasehold_state_machine::{LOG_TIME_STEP_MS_MAX, LogTime, codec};

use crate::leader::queue::{PROPOSALS_MAX, Proposal, ProposalResult, Reply};

pub(crate) const COMMANDS_PER_ENTRY_MAX: usize = 4_096;
/// The maximum total size of the commands in one entry, except that a single command may exceed it. An acquire can name
/// 64 locks, and an entry full of such commands takes about 40 ms to apply (see `largest/acquire` in the instruction
/// count benchmarks).
const ENTRY_BYTES_MAX: usize = 128 << 10;
/// The maximum close cost of one entry, unless a single lease exceeds it. The close cost is the number of grants and
/// waits that are ended by closing leases. Each takes a few microseconds.
const CLOSE_COST_PER_ENTRY_MAX: usize = 1_000;
/// The close cost (grants and waits ended) up to which an entry causes no noticeable delay.
const CHEAP_CLOSE_COST_MAX: usize = 16;
/// A postponed command is rejected this long before its request times out, so that the rejection arrives in time.
const OVERDUE_MARGIN_MS: u64 = 500;
/// The number of postponed commands at the head of the queue that `reject_overdue` never rejects. They get their turn
/// within `OVERDUE_MARGIN_MS`.
const OVERDUE_EXEMPT_COUNT: usize = 4;

/// Commands that are not in an entry yet.
#[derive(Default)]
pub(crate) struct PendingProposals {
    pub(crate) ready: Vec<Proposal>,
    /// Commands that close leases and would have made an entry end too many grants and waits. They never block other
    /// commands, however many there are.
    postponed: Vec<Proposal>,
}

/// The contents of one entry.
#[derive(Default)]
pub(crate) struct ProposalBatch {
    pub(crate) commands: Vec<Bytes>,
    pub(crate) replies: Vec<Reply>,
    /// Whether the entry ends more than [`CHEAP_CLOSE_COST_MAX`] grants and waits.
    pub(super) is_expensive: bool,
}

impl PendingProposals {
    pub(super) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.postponed.is_empty()
    }

    pub(super) fn remaining_capacity(&self) -> usize {
        COMMANDS_PER_ENTRY_MAX.saturating_sub(self.ready.len())
    }

    pub(crate) fn drain(&mut self) -> impl Iterator<Item = Proposal> {
        self.postponed.drain(..).chain(self.ready.drain(..))
    }

    /// Rejects postponed commands that would not be proposed before their deadline. A rejection guarantees that the
    /// command had no effect, so the client can retry. A timeout would leave the outcome unknown.
    pub(super) fn reject_overdue(&mut self, now: LogTime) {
        // A command's `not_after` is its request's deadline plus `LOG_TIME_STEP_MS_MAX`.
        let soon = now.plus_ms(LOG_TIME_STEP_MS_MAX + OVERDUE_MARGIN_MS);
        let is_overdue = |proposal: &mut Proposal| {
            codec::decode_command(&proposal.command).is_ok_and(|command| command.not_after.is_some_and(|at| at < soon))
        };
        let scan_len = self.postponed.len().min(COMMANDS_PER_ENTRY_MAX);
        for proposal in self.postponed.extract_if(OVERDUE_EXEMPT_COUNT.min(scan_len)..scan_len, is_overdue) {
            proposal.reply.send(ProposalResult::Busy);
        }
    }

    /// Removes and returns the commands that fit into one entry. `close_cost` returns the number of grants and waits
    /// that a command ends by closing a lease.
    pub(crate) fn take_batch(&mut self, allow_expensive: bool, close_cost: impl Fn(&Bytes) -> usize) -> ProposalBatch {
        self.ready.retain(|proposal| !proposal.is_abandoned());
        self.postponed.retain(|proposal| !proposal.is_abandoned());
        let budget = if allow_expensive { CLOSE_COST_PER_ENTRY_MAX } else { CHEAP_CLOSE_COST_MAX };
        let mut total_cost = 0;
        let mut fits = |proposal: &Proposal| {
            let cost = close_cost(&proposal.command);
            // A single lease may exceed the budget by itself.
            let fits = cost == 0 || total_cost + cost <= budget || (allow_expensive && total_cost == 0);
            if fits {
                total_cost += cost;
            }
            fits
        };
        let scan_len = self.postponed.len().min(COMMANDS_PER_ENTRY_MAX);
        let resumed: Vec<_> = self.postponed.extract_if(..scan_len, |proposal| fits(proposal)).collect();
        let over_budget = self.ready.extract_if(.., |proposal| !fits(proposal));
        self.postponed.extend(over_budget);
        for proposal in self.postponed.drain(self.postponed.len().min(PROPOSALS_MAX)..) {
            proposal.reply.send(ProposalResult::Busy);
        }
        debug_assert!(allow_expensive || total_cost <= CHEAP_CLOSE_COST_MAX, "a cheap entry stays within its budget");
        self.ready.splice(..0, resumed);
        let (commands, replies) = self.take_within_size_limits();
        ProposalBatch { commands, replies, is_expensive: total_cost > CHEAP_CLOSE_COST_MAX }
    }

    fn take_within_size_limits(&mut self) -> (Vec<Bytes>, Vec<Reply>) {
        let mut bytes = 0;
        let fits = self.ready.iter().take(COMMANDS_PER_ENTRY_MAX).take_while(|proposal| {
            bytes += proposal.command.len();
            bytes <= ENTRY_BYTES_MAX || bytes == proposal.command.len()
        });
        let count = fits.count();
        debug_assert!(count > 0 || self.ready.is_empty(), "the first command always fits");
        self.ready.drain(..count).map(|proposal| (proposal.command, proposal.reply)).unzip()
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{CloseLease, Command, LeaseId, Operation};
    use tokio::sync::oneshot;

    use super::*;

    /// Returns pending commands with these names, and the receivers for their results.
    fn pending_proposals<T: Into<Bytes>>(
        names: impl IntoIterator<Item = T>,
    ) -> (PendingProposals, Vec<oneshot::Receiver<ProposalResult>>) {
        let proposal = |name: T| {
            let (reply, receiver) = oneshot::channel();
            (Proposal { command: name.into(), reply: Reply::Local(reply) }, receiver)
        };
        let (ready, receivers) = names.into_iter().map(proposal).unzip();
        (PendingProposals { ready, ..PendingProposals::default() }, receivers)
    }

    fn close_cost(command: &Bytes) -> usize {
        match &command[..3] {
            b"big" => CLOSE_COST_PER_ENTRY_MAX,
            b"sma" => 1,
            _ => 0,
        }
    }

    #[test]
    fn expensive_closes_are_serialized_without_blocking_other_commands() {
        let (mut queue, _receivers) = pending_proposals(["big-1", "big-2", "small", "other-1", "big-3", "other-2"]);
        let mut next = |allow_expensive| {
            let batch = queue.take_batch(allow_expensive, close_cost);
            (batch.commands, batch.is_expensive)
        };
        let commands = |names: &[&'static str]| names.iter().map(|name| Bytes::from(*name)).collect::<Vec<_>>();
        assert_eq!(next(true), (commands(&["big-1", "other-1", "other-2"]), true));
        assert_eq!(next(false), (commands(&["small"]), false));
        assert_eq!(next(false), (Vec::new(), false));
        assert_eq!(next(true), (commands(&["big-2"]), true));
        assert_eq!(next(true), (commands(&["big-3"]), true));
        assert_eq!(next(true), (Vec::new(), false));
    }

    #[test]
    fn postponed_command_is_rejected_as_busy_before_deadline() {
        let close = |deadline_ms: u64| {
            let operation = Operation::CloseLease(CloseLease { lease: LeaseId(1) });
            let not_after = Some(LogTime(deadline_ms + LOG_TIME_STEP_MS_MAX));
            codec::encode_command(&Command { not_after, ..Command::new(operation) })
        };
        let (mut queue, mut receivers) =
            pending_proposals([5_000, 5_000, 5_000, 5_000, 5_000, 5_000, 60_000, 5_000].map(close));
        assert_eq!(queue.take_batch(true, |_| CLOSE_COST_PER_ENTRY_MAX).commands.len(), 1);
        let mut rejected = |now_ms| {
            queue.reject_overdue(LogTime(now_ms));
            (1..receivers.len()).filter(|at| receivers[*at].try_recv() == Ok(ProposalResult::Busy)).collect::<Vec<_>>()
        };
        assert_eq!(rejected(4_000), [0; 0], "no deadline has passed");
        assert_eq!(rejected(4_600), [5, 7], "the head of the queue and a later deadline stay");
    }

    #[test]
    fn postponed_commands_do_not_consume_capacity() {
        let (mut queue, _receivers) = pending_proposals(std::iter::repeat_n("big", COMMANDS_PER_ENTRY_MAX));
        assert_eq!(queue.remaining_capacity(), 0);
        assert_eq!(queue.take_batch(true, close_cost).commands.len(), 1);
        assert_eq!(queue.remaining_capacity(), COMMANDS_PER_ENTRY_MAX);
        assert!(!queue.is_empty());
    }
}
