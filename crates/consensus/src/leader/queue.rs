//! The proposer's input queue, and the channels that return each command's result to its caller.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

use bytes::Bytes;
use leasehold_state_machine::{Hold, Operation, Outcome, codec};
use tokio::sync::{mpsc, oneshot};

/// The maximum number of queued commands. Additional commands are rejected as busy.
pub(crate) const PROPOSALS_MAX: usize = 65_536;
/// With more queued commands than this, renewals get a queue of their own.
const BACKLOG_MIN: usize = 1_024;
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

    #[cold]
    fn is_renewal(&self) -> bool {
        codec::decode_command(&self.command).is_ok_and(|command| {
            matches!(command.operation, Operation::Renew(_) | Operation::Hold(Hold { token: Some(_), .. }))
        })
    }
}

/// The sending end of the proposer's queue, or of the queue for a forwarding stream. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ProposerHandle {
    proposals: mpsc::Sender<Proposal>,
    renewals: mpsc::Sender<Proposal>,
}

/// The receiving end. Commands leave it in order, except that renewals overtake a backlog (M142): a late acquire costs
/// time, whereas a late renewal costs a lock.
pub(crate) struct ProposalQueue {
    proposals: mpsc::Receiver<Proposal>,
    renewals: mpsc::Receiver<Proposal>,
}

impl ProposerHandle {
    /// Creates a queue. Returns the handle and the receiving end.
    pub(crate) fn new() -> (Self, ProposalQueue) {
        let (proposals, receiver) = mpsc::channel(PROPOSALS_MAX);
        let (renewals, renewal_receiver) = mpsc::channel(PROPOSALS_MAX);
        (Self { proposals, renewals }, ProposalQueue { proposals: receiver, renewals: renewal_receiver })
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.proposals.is_closed()
    }

    /// Queues a command. If the queue is full, replies with `Busy` immediately.
    pub(crate) fn propose(&self, proposal: Proposal) {
        let overtakes = self.proposals.capacity() < PROPOSALS_MAX - BACKLOG_MIN && proposal.is_renewal();
        let queue = if overtakes { &self.renewals } else { &self.proposals };
        match queue.try_send(proposal) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(proposal)) => proposal.reply.send(ProposalResult::Busy),
            Err(mpsc::error::TrySendError::Closed(proposal)) => proposal.reply.send(ProposalResult::NotLeader),
        }
    }
}

impl ProposalQueue {
    /// Waits for commands, and appends up to `limit` of them. Returns 0 once the handles are gone. Cancel safe.
    pub(crate) async fn recv_many(&mut self, buffer: &mut Vec<Proposal>, limit: usize) -> usize {
        poll_fn(|context| match self.renewals.poll_recv_many(context, buffer, limit.div_ceil(2)) {
            // The rest of the room goes to the other commands, so that renewals cannot starve them.
            Poll::Ready(count @ 1..) => Poll::Ready(count + self.take_ready(buffer, limit - count)),
            _ => self.proposals.poll_recv_many(context, buffer, limit),
        })
        .await
    }

    /// Appends up to `limit` commands that are queued in order, and returns their number.
    pub(crate) fn take_ready(&mut self, buffer: &mut Vec<Proposal>, limit: usize) -> usize {
        let before = buffer.len();
        buffer.extend(std::iter::from_fn(|| self.proposals.try_recv().ok()).take(limit));
        buffer.len() - before
    }

    /// Rejects all queued and later commands, none of which has been proposed.
    pub(crate) fn reject_all(self) {
        for mut receiver in [self.proposals, self.renewals] {
            receiver.close();
            while let Ok(proposal) = receiver.try_recv() {
                proposal.reply.send(ProposalResult::NotLeader);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{Command, Renew};

    use super::*;

    #[tokio::test]
    async fn renewals_overtake_only_a_backlog_and_are_accepted_when_the_queue_is_full() {
        let (handle, mut queue) = ProposerHandle::new();
        let renewal = Operation::Renew(Renew { leases: Vec::new(), all_or_nothing: false });
        let [renewal, other] =
            [renewal, Operation::Tick].map(|operation| codec::encode_command(&Command::new(operation)));
        let propose = |command: &Bytes, count| {
            (0..count).for_each(|_| handle.propose(Proposal { command: command.clone(), reply: Reply::noop() }));
        };
        let mut next_four = async || {
            let mut buffer = Vec::new();
            queue.recv_many(&mut buffer, 4).await;
            buffer.iter().map(Proposal::is_renewal).collect::<Vec<_>>()
        };
        propose(&other, 3);
        propose(&renewal, 1);
        assert_eq!(next_four().await, [false, false, false, true]);
        propose(&other, PROPOSALS_MAX);
        propose(&renewal, 3);
        assert_eq!(next_four().await, [true, true, false, false]);
        assert_eq!(next_four().await, [true, false, false, false]);
    }
}
