//! The queue of the proposer: commands on their way into the log, and the callers that hear what becomes of them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use leasehold_state_machine::Outcome;
use tokio::sync::{mpsc, oneshot};

/// The most commands that wait for an entry. Further ones are refused as busy.
pub(crate) const PENDING_MAX: usize = 65_536;
/// The most bytes of one encoded command.
pub(crate) const COMMAND_BYTES_MAX: usize = 2 << 20;

/// What became of one proposed command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ProposalResult {
    /// Applied.
    Applied(Outcome),
    /// This node does not lead. The command is in no log.
    NotLeader,
    /// Too many commands wait. The command is in no log.
    Busy,
    /// The command needs a higher format level than the leader has applied. It is in no log.
    LevelTooLow,
    /// The command was proposed, and then the leadership was lost. It may be applied or not.
    Unknown,
}

/// Where the fate of a command is reported.
pub(crate) enum Reply {
    /// A call on this node.
    Local(oneshot::Sender<ProposalResult>),
    /// A caller on this node that has many commands under way.
    Pipelined(ResultSender),
    /// The stream on which a follower forwarded the command, and the id of the command on that stream.
    Forwarded { id: u64, to: mpsc::UnboundedSender<(u64, ProposalResult)> },
}

/// The channel on which one caller hears the fates of its commands.
pub(crate) struct ResultChannel {
    sender: mpsc::UnboundedSender<(u64, ProposalResult)>,
    /// The caller no longer needs any command below this number.
    pub(crate) done_below: AtomicU64,
}

impl ResultChannel {
    pub(crate) fn new() -> (Arc<Self>, mpsc::UnboundedReceiver<(u64, ProposalResult)>) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Arc::new(Self { sender, done_below: AtomicU64::new(0) }), receiver)
    }
}

/// Reports the fate of one command to its caller. If this is dropped before, the fate is reported as unknown.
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
            // A caller that went away does not want to know.
            let _ = channel.sender.send((self.sequence, result));
        }
    }

    fn is_closed(&self) -> bool {
        self.channel
            .as_ref()
            .is_none_or(|to| to.sender.is_closed() || self.sequence < to.done_below.load(Ordering::Relaxed))
    }
}

impl Drop for ResultSender {
    fn drop(&mut self) {
        self.send(ProposalResult::Unknown);
    }
}

impl Reply {
    /// For what the leader proposes on its own.
    pub(crate) fn discard() -> Self {
        Self::Local(oneshot::channel().0)
    }

    pub(crate) fn send(self, result: ProposalResult) {
        // A caller that went away does not want to know.
        match self {
            Self::Local(reply) => drop(reply.send(result)),
            Self::Pipelined(mut sender) => sender.send(result),
            Self::Forwarded { id, to } => drop(to.send((id, result))),
        }
    }

    /// Whether the caller has gone away. Then the command may be dropped unsent.
    pub(crate) fn is_closed(&self) -> bool {
        match self {
            Self::Local(reply) => reply.is_closed(),
            Self::Pipelined(sender) => sender.is_closed(),
            Self::Forwarded { to, .. } => to.is_closed(),
        }
    }
}

/// One command on its way into the log.
pub(crate) struct Proposal {
    pub(crate) command: Bytes,
    pub(crate) reply: Reply,
}

/// The end of the queue where commands are put in. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ProposerHandle {
    proposals: mpsc::Sender<Proposal>,
}

impl ProposerHandle {
    /// Makes a queue. Returns both ends of it: the one for commands, and the one for the proposer.
    pub(crate) fn new() -> (Self, mpsc::Receiver<Proposal>) {
        let (proposals, receiver) = mpsc::channel(PENDING_MAX);
        (Self { proposals }, receiver)
    }

    /// Queues a command. Reports at once that this node is busy if the queue is full.
    pub(crate) fn propose(&self, proposal: Proposal) {
        match self.proposals.try_send(proposal) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(proposal)) => proposal.reply.send(ProposalResult::Busy),
            Err(mpsc::error::TrySendError::Closed(proposal)) => proposal.reply.send(ProposalResult::NotLeader),
        }
    }
}
