//! Tracks entries that have been proposed and have not completed yet.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use openraft::errors::ClientWriteError::{
    ChangeMembershipError, ForwardToLeader, LogEntryDiscarded, PreconditionFailed,
};
use openraft::raft::ClientWriteResult;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::leader::leadership::Leadership;
use crate::leader::queue::{ProposalResult, Reply};
use crate::types::TypeConfig;

/// Counts the in-flight entries of one leadership.
#[derive(Default)]
pub(super) struct InFlightCounts {
    pub(super) entries: AtomicUsize,
    /// The total number of commands in those entries, without routine renewals and the proposer's own.
    pub(super) commands: AtomicUsize,
    /// The number of those entries that end many grants or waits by closing leases.
    pub(super) expensive_entries: AtomicUsize,
    pub(super) entry_finished: Notify,
}

/// One in-flight entry. It is counted until this value is dropped, regardless of what happens to the entry.
pub(super) struct EntryInFlight {
    pub(super) in_flight: Arc<InFlightCounts>,
    pub(super) command_count: usize,
    pub(super) is_expensive: bool,
    pub(super) replies: Vec<Reply>,
    pub(super) proposed_at: Instant,
    pub(super) leadership: Arc<Leadership>,
}

impl EntryInFlight {
    pub(super) fn complete(mut self, result: ClientWriteResult<TypeConfig>) {
        let replies = std::mem::take(&mut self.replies).into_iter();
        let failure = match result {
            Ok(response) => {
                debug_assert!(replies.len() <= response.data.0.len(), "every reply gets an outcome");
                self.leadership.commit_latency.record_since(self.proposed_at);
                for (reply, outcome) in replies.zip(response.data.0) {
                    reply.send(ProposalResult::Applied(outcome));
                }
                return;
            }
            Err(ForwardToLeader(_) | PreconditionFailed(_)) => ProposalResult::NotLeader,
            Err(LogEntryDiscarded(_) | ChangeMembershipError(_)) => ProposalResult::Unknown,
        };
        replies.for_each(|reply| reply.send(failure.clone()));
    }
}

impl Drop for EntryInFlight {
    fn drop(&mut self) {
        debug_assert!(self.in_flight.entries.load(Ordering::Acquire) > 0, "an entry is counted until it is dropped");
        self.in_flight.expensive_entries.fetch_sub(self.is_expensive.into(), Ordering::AcqRel);
        self.in_flight.commands.fetch_sub(self.command_count, Ordering::AcqRel);
        self.in_flight.entries.fetch_sub(1, Ordering::AcqRel);
        self.in_flight.entry_finished.notify_one();
        for reply in self.replies.drain(..) {
            reply.send(ProposalResult::Unknown);
        }
    }
}
