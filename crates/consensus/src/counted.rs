//! What the instruction counts (`tests/instructions`) call in this crate: the queue of the proposer, its entries, and
//! both ends of forwarding, without a node around them.
//!
//! This exists only in builds with the feature `counted`. None of it is in the product.

use bytes::Bytes;
use futures_util::FutureExt as _;
use leasehold_proto::peer as pb;
use leasehold_state_machine::{LEVEL_MAX, LeaderStamp, LogTime, Outcome, codec};
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};

use crate::leader::forward::{self, ForwardedProposal, PendingReplies};
use crate::leader::proposer::batch::{COMMANDS_PER_ENTRY_MAX, PendingProposals};
use crate::leader::queue::{Proposal, ProposalResult, ProposerHandle, Reply};

/// The leader's part: a proposer's queue, and the answers to one other node.
pub struct LeaderHarness {
    handle: ProposerHandle,
    proposals: mpsc::Receiver<Proposal>,
    pending: PendingProposals,
    in_last_entry: Vec<Reply>,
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
    /// Nothing waits.
    #[must_use]
    pub fn new() -> Self {
        let (handle, proposals) = ProposerHandle::new();
        let (result_sender, results) = mpsc::unbounded_channel();
        Self {
            handle,
            proposals,
            pending: PendingProposals::default(),
            in_last_entry: Vec::new(),
            receivers: Vec::new(),
            result_sender,
            results,
        }
    }

    /// As calls on this node do: each queues its command, and waits.
    pub fn propose(&mut self, commands: &[Bytes]) {
        for command in commands {
            let (reply, receiver) = oneshot::channel();
            self.receivers.push(receiver);
            self.handle.propose(Proposal { command: command.clone(), reply: Reply::Local(reply) });
        }
    }

    /// As the proposer does: what is queued becomes the bytes of an entry.
    pub fn build_entry(&mut self, at: LogTime, leader: LeaderStamp) -> Bytes {
        self.take_queued();
        let taken = self.pending.take_batch(true, |_| 0);
        self.in_last_entry = taken.replies;
        codec::encode_batch(at, leader, &taken.commands)
    }

    /// How many commands are in the last entry. After this call no caller waits for them.
    pub fn in_last_entry(&mut self) -> usize {
        self.receivers.clear();
        std::mem::take(&mut self.in_last_entry).len()
    }

    /// What another node forwarded, from bytes into the queue.
    ///
    /// # Panics
    /// When the message is malformed.
    pub fn receive(&mut self, message: Vec<u8>) {
        let message = pb::ForwardRequest::decode(Bytes::from(message)).expect("a message that was just encoded");
        forward::propose_forwarded(message, || LEVEL_MAX, &self.handle, &self.result_sender)
            .expect("commands that were just encoded");
    }

    /// What is queued comes to these outcomes.
    pub fn complete(&mut self, outcomes: Vec<Outcome>) {
        self.take_queued();
        for (proposal, outcome) in self.pending.drain().zip(outcomes) {
            proposal.reply.send(ProposalResult::Applied(outcome));
        }
    }

    /// The outcomes of what was forwarded, as bytes.
    pub fn encode_response(&mut self) -> Vec<u8> {
        let mut completed = Vec::new();
        let _ = self.results.recv_many(&mut completed, COMMANDS_PER_ENTRY_MAX).now_or_never();
        let messages = forward::pack_results(&mut completed);
        assert_eq!(messages.len(), 1, "so few fit into one message");
        messages[0].encode_to_vec()
    }

    fn take_queued(&mut self) {
        let _ = self.proposals.recv_many(&mut self.pending.ready, COMMANDS_PER_ENTRY_MAX).now_or_never();
    }
}

/// The part of the node that forwards.
#[derive(Default)]
pub struct FollowerHarness {
    buffer: Vec<ForwardedProposal>,
    in_flight: PendingReplies,
    next_id: u64,
    receivers: Vec<oneshot::Receiver<ProposalResult>>,
}

impl FollowerHarness {
    /// Nothing was sent.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Calls on this node wait with these commands.
    pub fn enqueue(&mut self, commands: &[Bytes]) {
        for command in commands {
            let (reply, receiver) = oneshot::channel();
            self.receivers.push(receiver);
            self.buffer.push(ForwardedProposal { command: command.clone(), reply: Reply::Local(reply) });
        }
    }

    /// All that waits, as the bytes of one message.
    ///
    /// # Panics
    /// When it does not fit into one message.
    pub fn encode_request(&mut self) -> Vec<u8> {
        let mut messages = forward::pack_commands(&mut self.buffer, &mut self.in_flight, &mut self.next_id);
        assert_eq!(messages.len(), 1, "one message was expected");
        messages.pop().unwrap_or_default().encode_to_vec()
    }

    /// The leader's answer, from bytes to the calls that wait.
    ///
    /// # Panics
    /// When the message is malformed.
    pub fn handle_response(&mut self, response: Vec<u8>) {
        let message = pb::ForwardResponse::decode(Bytes::from(response)).expect("a message that was just encoded");
        forward::deliver_results(message, &mut self.in_flight);
    }

    /// What the calls were told.
    ///
    /// # Panics
    /// When one of them was not told an outcome.
    pub fn take_outcomes(&mut self) -> Vec<Outcome> {
        let take_outcome = |mut receiver: oneshot::Receiver<ProposalResult>| match receiver.try_recv() {
            Ok(ProposalResult::Applied(outcome)) => outcome,
            other => panic!("an outcome was expected, not {other:?}"),
        };
        self.receivers.drain(..).map(take_outcome).collect()
    }
}
