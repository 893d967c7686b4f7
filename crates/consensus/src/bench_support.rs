//! Harnesses for the instruction-count benchmarks (`tests/instructions`). They exercise the proposer's queue, batching
//! and both ends of forwarding without a running node.
//!
//! Compiled only with the `counted` feature, and not part of release builds.

use bytes::Bytes;
use futures_util::FutureExt as _;
use leasehold_proto::peer as pb;
use leasehold_state_machine::{LEVEL_MAX, LeaderStamp, LogTime, Outcome, codec};
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};

use crate::leader::forward::{self, PendingReplies};
use crate::leader::proposer::batch::{COMMANDS_PER_ENTRY_MAX, PendingProposals};
use crate::leader::queue::{Proposal, ProposalQueue, ProposalResult, ProposerHandle, Reply};

/// The leader's side: the proposer's queue, and the responses to one follower.
pub struct LeaderHarness {
    proposer: ProposerHandle,
    proposals: ProposalQueue,
    pending: PendingProposals,
    last_entry_replies: Vec<Reply>,
    receivers: Vec<oneshot::Receiver<ProposalResult>>,
    result_sender: mpsc::UnboundedSender<(u64, ProposalResult)>,
    results: mpsc::UnboundedReceiver<(u64, ProposalResult)>,
}

impl Default for LeaderHarness {
    fn default() -> Self {
        Self::new()
    }
}

impl LeaderHarness {
    /// Creates a harness with an empty queue.
    #[must_use]
    pub fn new() -> Self {
        let (proposer, proposals) = ProposerHandle::new();
        let (result_sender, results) = mpsc::unbounded_channel();
        Self {
            proposer,
            proposals,
            pending: PendingProposals::default(),
            last_entry_replies: Vec::new(),
            receivers: Vec::new(),
            result_sender,
            results,
        }
    }

    /// Queues the commands as if they were requests on this node.
    pub fn propose(&mut self, commands: &[Bytes]) {
        for command in commands {
            let (reply, receiver) = oneshot::channel();
            self.receivers.push(receiver);
            self.proposer.propose(Proposal { command: command.clone(), reply: Reply::Local(reply) });
        }
    }

    /// Encodes the queued commands as one entry, as the proposer does.
    pub fn build_entry(&mut self, at: LogTime, leader: LeaderStamp) -> Bytes {
        self.collect_proposals();
        let taken = self.pending.take_batch(true, |_| 0);
        self.last_entry_replies = taken.replies;
        codec::encode_batch(at, leader, &taken.commands)
    }

    /// Returns the number of commands in the last entry, and drops their reply channels.
    pub fn take_last_entry_len(&mut self) -> usize {
        self.receivers.clear();
        std::mem::take(&mut self.last_entry_replies).len()
    }

    /// Decodes a forwarded message and queues its commands.
    ///
    /// # Panics
    /// If the message is malformed.
    pub fn handle_request(&mut self, message: Vec<u8>) {
        let message = pb::ForwardRequest::decode(Bytes::from(message)).expect("the message was just encoded");
        forward::propose_forwarded(message, || LEVEL_MAX, &self.proposer, &self.result_sender)
            .expect("the commands were just encoded");
    }

    /// Completes the queued commands with these outcomes.
    pub fn complete(&mut self, outcomes: Vec<Outcome>) {
        self.collect_proposals();
        for (proposal, outcome) in self.pending.drain().zip(outcomes) {
            proposal.reply.send(ProposalResult::Applied(outcome));
        }
    }

    /// Encodes the outcomes of the forwarded commands as one response.
    pub fn encode_response(&mut self) -> Vec<u8> {
        let mut completed = Vec::new();
        let _ = self.results.recv_many(&mut completed, COMMANDS_PER_ENTRY_MAX).now_or_never();
        let messages = forward::pack_results(&mut completed);
        assert_eq!(messages.len(), 1, "should fit in one message");
        messages[0].encode_to_vec()
    }

    fn collect_proposals(&mut self) {
        let _ = self.proposals.recv_many(&mut self.pending.ready, COMMANDS_PER_ENTRY_MAX).now_or_never();
    }
}

/// The forwarding node's side.
#[derive(Default)]
pub struct FollowerHarness {
    buffer: Vec<Proposal>,
    in_flight: PendingReplies,
    next_id: u64,
    receivers: Vec<oneshot::Receiver<ProposalResult>>,
}

impl FollowerHarness {
    /// Creates a harness with no pending commands.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Queues the commands for forwarding, as if they were requests on this node.
    pub fn enqueue(&mut self, commands: &[Bytes]) {
        for command in commands {
            let (reply, receiver) = oneshot::channel();
            self.receivers.push(receiver);
            self.buffer.push(Proposal { command: command.clone(), reply: Reply::Local(reply) });
        }
    }

    /// Encodes all queued commands as one message.
    ///
    /// # Panics
    /// If they do not fit into one message.
    pub fn encode_request(&mut self) -> Vec<u8> {
        let mut messages = forward::pack_commands(&mut self.buffer, &mut self.in_flight, &mut self.next_id);
        assert_eq!(messages.len(), 1, "expected one message");
        messages.pop().unwrap_or_default().encode_to_vec()
    }

    /// Decodes the leader's response and delivers the results to the pending requests.
    ///
    /// # Panics
    /// If the message is malformed.
    pub fn handle_response(&mut self, response: Vec<u8>) {
        let message = pb::ForwardResponse::decode(Bytes::from(response)).expect("the message was just encoded");
        forward::deliver_results(message, &mut self.in_flight);
    }

    /// Returns the outcomes that the requests have received.
    ///
    /// # Panics
    /// If a request has not received an outcome.
    pub fn take_outcomes(&mut self) -> Vec<Outcome> {
        let take_outcome = |mut receiver: oneshot::Receiver<ProposalResult>| match receiver.try_recv() {
            Ok(ProposalResult::Applied(outcome)) => outcome,
            other => panic!("expected an outcome, got {other:?}"),
        };
        self.receivers.drain(..).map(take_outcome).collect()
    }
}
