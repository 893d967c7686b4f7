//! The proposer's input queue, and the channels that return each command's result to its caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use leasehold_state_machine::{Operation, Outcome, codec};
use tokio::sync::{mpsc, oneshot};

/// The maximum number of queued commands. Additional commands are rejected as busy.
pub(crate) const PROPOSALS_MAX: usize = 65_536;
/// The maximum size of one encoded command.
pub(crate) const COMMAND_BYTES_MAX: usize = 2 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProposalResult {
    Applied(Outcome),
    /// This node is not the leader. The command was not proposed.
    NotLeader,
    /// Too many commands are pending. The command was not proposed.
    Busy,
    /// The command requires a higher format level than the leader has applied. It was not proposed.
    LevelTooLow,
    /// Leadership was lost after the command was proposed. It may or may not be applied.
    Unknown,
}

/// The destination for a command's result.
pub(crate) enum Reply {
    /// A single request on this node.
    Local(oneshot::Sender<ProposalResult>),
    /// A caller on this node that has many commands in flight.
    Pipelined(ResultSender),
    /// The stream on which a follower forwarded the command, and the id of the command on that stream.
    Forwarded { id: u64, sender: mpsc::UnboundedSender<(u64, ProposalResult)> },
}

/// The channel on which one caller receives the results of its commands.
pub(crate) struct ResultChannel {
    sender: mpsc::UnboundedSender<(u64, ProposalResult)>,
    /// The caller no longer waits for any command with a sequence number below this.
    pub(crate) low_water_mark: AtomicU64,
}

impl ResultChannel {
    pub(crate) fn new() -> (Arc<Self>, mpsc::UnboundedReceiver<(u64, ProposalResult)>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Arc::new(Self { sender, low_water_mark: AtomicU64::new(0) }), receiver)
    }
}

/// Sends one command's result to its caller. Sends `Unknown` if it is dropped first.
pub(crate) struct ResultSender {
    sequence: u64,
    channel: Option<Arc<ResultChannel>>,
}

impl ResultSender {
    pub(crate) fn new(sequence: u64, to: Arc<ResultChannel>) -> Self {
        Self { sequence, channel: Some(to) }
    }

    fn send(&mut self, result: ProposalResult) {
        if let Some(channel) = self.channel.take() {
            // The caller may no longer be waiting.
            let _ = channel.sender.send((self.sequence, result));
        }
    }

    fn is_closed(&self) -> bool {
        self.channel
            .as_ref()
            .is_none_or(|to| to.sender.is_closed() || self.sequence < to.low_water_mark.load(Ordering::Relaxed))
    }
}

impl Drop for ResultSender {
    fn drop(&mut self) {
        self.send(ProposalResult::Unknown);
    }
}

impl Reply {
    /// Returns a reply that discards the result, for commands that the leader proposes itself.
    pub(crate) fn noop() -> Self {
        Self::Local(oneshot::channel().0)
    }

    pub(crate) fn send(self, result: ProposalResult) {
        // Ignore send errors: the caller may no longer be waiting.
        match self {
            Self::Local(reply) => drop(reply.send(result)),
            Self::Pipelined(mut sender) => sender.send(result),
            Self::Forwarded { id, sender: to } => drop(to.send((id, result))),
        }
    }

    /// Returns whether the caller has stopped waiting.
    fn is_closed(&self) -> bool {
        match self {
            Self::Local(reply) => reply.is_closed(),
            Self::Pipelined(sender) => sender.is_closed(),
            Self::Forwarded { sender: to, .. } => to.is_closed(),
        }
    }
}

/// A command to propose, and the destination for its result.
pub(crate) struct Proposal {
    pub(crate) command: Bytes,
    pub(crate) reply: Reply,
}

impl Proposal {
    /// Returns whether the command can be dropped, because its caller has stopped waiting. `Release` and `EndHold` stay
    /// queued: a process may exit right after it has sent one, and its lock would then stay held for the whole TTL.
    /// Nobody retries such a command, so a change of leader can still lose it.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.reply.is_closed() && !self.is_release()
    }

    #[cold]
    fn is_release(&self) -> bool {
        codec::decode_command(&self.command)
            .is_ok_and(|command| matches!(command.operation, Operation::Release(_) | Operation::EndHold(_)))
    }
}

/// The sending end of the proposer's queue, or of the queue for a forwarding stream. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ProposerHandle {
    proposals: mpsc::Sender<Proposal>,
}

impl ProposerHandle {
    /// Creates a queue. Returns the handle and the receiving end.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Proposal>) {
        let (proposals, receiver) = mpsc::channel(PROPOSALS_MAX);
        (Self { proposals }, receiver)
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.proposals.is_closed()
    }

    /// Queues a command. If the queue is full, replies with `Busy` immediately.
    pub(crate) fn propose(&self, proposal: Proposal) {
        match self.proposals.try_send(proposal) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(proposal)) => proposal.reply.send(ProposalResult::Busy),
            Err(mpsc::error::TrySendError::Closed(proposal)) => proposal.reply.send(ProposalResult::NotLeader),
        }
    }
}
