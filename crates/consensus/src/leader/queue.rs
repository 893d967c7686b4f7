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
pub(crate) enum Fate {
    /// Applied.
    Outcome(Outcome),
    /// This node does not lead. The command is in no log.
    NotLeader,
    /// Too many commands wait. The command is in no log.
    Busy,
    /// The command needs a higher format level than the leader has applied. It is in no log.
    AboveLevel,
    /// The command was proposed, and then the leadership was lost. It may be applied or not.
    Unknown,
}

/// Where the fate of a command is reported.
pub(crate) enum Reply {
    /// A call on this node.
    Local(oneshot::Sender<Fate>),
    /// A caller on this node that has many commands under way.
    Gathered(Sender),
    /// The stream on which a follower forwarded the command, and the id of the command on that stream.
    Forwarded { id: u64, to: mpsc::UnboundedSender<(u64, Fate)> },
}

/// The channel on which one caller hears the fates of its commands.
pub(crate) struct Fates {
    to: mpsc::UnboundedSender<(u64, Fate)>,
    /// The caller no longer needs any command below this number.
    pub(crate) done_below: AtomicU64,
}

impl Fates {
    pub(crate) fn new() -> (Arc<Self>, mpsc::UnboundedReceiver<(u64, Fate)>) {
        let (to, fates) = mpsc::unbounded_channel();
        (Arc::new(Self { to, done_below: AtomicU64::new(0) }), fates)
    }
}

/// Reports the fate of one command to its caller. If this is dropped before, the fate is reported as unknown.
pub(crate) struct Sender {
    number: u64,
    to: Option<Arc<Fates>>,
}

impl Sender {
    pub(crate) fn new(number: u64, to: Arc<Fates>) -> Self {
        Self { number, to: Some(to) }
    }

    fn tell(&mut self, fate: Fate) {
        if let Some(fates) = self.to.take() {
            // A caller that went away does not want to know.
            let _ = fates.to.send((self.number, fate));
        }
    }

    fn is_gone(&self) -> bool {
        self.to.as_ref().is_none_or(|to| to.to.is_closed() || self.number < to.done_below.load(Ordering::Relaxed))
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        self.tell(Fate::Unknown);
    }
}

impl Reply {
    /// For what the leader proposes on its own.
    pub(crate) fn to_nobody() -> Self {
        Self::Local(oneshot::channel().0)
    }

    pub(crate) fn send(self, fate: Fate) {
        // A caller that went away does not want to know.
        match self {
            Self::Local(reply) => drop(reply.send(fate)),
            Self::Gathered(mut sender) => sender.tell(fate),
            Self::Forwarded { id, to } => drop(to.send((id, fate))),
        }
    }

    /// Whether the caller has gone away. Then the command may be dropped unsent.
    pub(crate) fn is_gone(&self) -> bool {
        match self {
            Self::Local(reply) => reply.is_closed(),
            Self::Gathered(sender) => sender.is_gone(),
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
        let (proposals, receive) = mpsc::channel(PENDING_MAX);
        (Self { proposals }, receive)
    }

    /// Queues a command. Reports at once that this node is busy if the queue is full.
    pub(crate) fn propose(&self, proposal: Proposal) {
        match self.proposals.try_send(proposal) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(proposal)) => proposal.reply.send(Fate::Busy),
            Err(mpsc::error::TrySendError::Closed(proposal)) => proposal.reply.send(Fate::NotLeader),
        }
    }
}
