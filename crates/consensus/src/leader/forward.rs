//! Carries commands from this node to the leader: many in a message, and all on one stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use leasehold_failpoints::failpoint;
use leasehold_proto::peer as pb;
use leasehold_state_machine::codec;
use parking_lot::Mutex;
use pb::forwarded_outcome::Result as Wire;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::apply::commit_notices::Awaited;
use crate::leader::queue::{COMMAND_BYTES_MAX, Fate, PENDING_MAX, Proposal, ProposerHandle, Reply};
use crate::transport::{Purpose, Transport};
use crate::types::runtime::spawn;
use crate::types::{Member, slot_of};

const COMMANDS_PER_MESSAGE_MAX: usize = 1_024;
const MESSAGE_BYTES_MAX: usize = 1 << 20;
const MESSAGES_IN_FLIGHT_MAX: usize = 16;

pub(crate) struct Forwarded {
    pub(crate) command: Bytes,
    pub(crate) reply: Reply,
}

/// Forwards commands to the present leader. They go to one leader at a time. The stream to the former leader is closed
/// first. What that one still answers is ignored, because its replies are gone with the stream.
pub(crate) struct Forwarder {
    transport: Arc<Transport>,
    current: Mutex<Option<Current>>,
    progress: Arc<Progress>,
}

/// Log indexes that calls and the stream exchange.
#[derive(Default)]
struct Progress {
    acknowledged: AtomicU64,
    awaited: Awaited,
}

struct Current {
    leader: u64,
    member: Member,
    commands: mpsc::Sender<Forwarded>,
}

impl Forwarder {
    pub(crate) fn new(transport: Arc<Transport>) -> Self {
        Self { transport, current: Mutex::new(None), progress: Arc::default() }
    }

    /// A committed log index that includes the commands whose outcomes have arrived. 0 if the leader does not report it.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.progress.acknowledged.load(Ordering::Acquire)
    }

    /// Requests the commit notice for `index` now. The leader would delay it, in case another entry follows.
    pub(crate) fn request_commit_notice(&self, index: u64) {
        self.progress.awaited.raise(index);
    }

    /// Sends one command to the leader. If the reply is dropped, the stream broke, and the fate of the command is
    /// unknown.
    pub(crate) fn forward(&self, leader: u64, member: &Member, command: Bytes, reply: Reply) {
        let mut current = self.current.lock();
        let usable =
            current.as_ref().is_some_and(|c| c.leader == leader && c.member == *member && !c.commands.is_closed());
        if !usable {
            // Dropping the old sender ends the task of the old stream, and with it every reply that it owed.
            *current = None;
            let (commands, receive) = mpsc::channel(PENDING_MAX);
            spawn(run_stream(Arc::clone(&self.transport), leader, member.clone(), receive, Arc::clone(&self.progress)));
            *current = Some(Current { leader, member: member.clone(), commands });
        }
        if let Some(current) = current.as_ref()
            && let Err(error) = current.commands.try_send(Forwarded { command, reply })
        {
            // The command was never sent, so it has had no effect. If the channel is closed, the stream broke just now,
            // and the caller tries another one.
            let (refused, why) = match error {
                mpsc::error::TrySendError::Full(refused) => (refused, Fate::Busy),
                mpsc::error::TrySendError::Closed(refused) => (refused, Fate::NotLeader),
            };
            refused.reply.send(why);
        }
    }
}

/// The replies that are owed, by the id on the stream.
pub(crate) type Owed = BTreeMap<u64, Reply>;

/// Runs one stream to one leader, until it breaks or there is no more sender.
async fn run_stream(
    transport: Arc<Transport>,
    leader: u64,
    member: Member,
    mut commands: mpsc::Receiver<Forwarded>,
    progress: Arc<Progress>,
) {
    let mut awaited = progress.awaited.subscribe();
    let (send, receive) = mpsc::channel(MESSAGES_IN_FLIGHT_MAX);
    let request = transport.request(leader, &member, ReceiverStream::new(receive));
    let Ok(mut client) = transport.client_of(leader, &member, Purpose::Forward) else { return };
    let mut outcomes = match client.forward(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => {
            tracing::debug!(leader = slot_of(leader), %status, "cannot open a forwarding stream to the leader");
            // After a stale name lookup, this connection may lead to another node.
            transport.forget(&transport.book.address(leader, &member), Purpose::Forward);
            transport.book.doubt(leader);
            // Nothing was sent yet.
            commands.close();
            while let Ok(forwarded) = commands.try_recv() {
                forwarded.reply.send(Fate::NotLeader);
            }
            return;
        }
    };
    let mut owed = Owed::new();
    let mut next_id = 0;
    let mut buffer = Vec::new();
    loop {
        tokio::select! {
            received = commands.recv_many(&mut buffer, COMMANDS_PER_MESSAGE_MAX) => {
                if received == 0 {
                    return;
                }
                for message in pack(&mut buffer, &mut owed, &mut next_id) {
                    failpoint!("peer_forward::send::before", pass);
                    if send.send(message).await.is_err() {
                        return;
                    }
                }
            }
            Ok(()) = awaited.changed() => {
                let awaited_index = *awaited.borrow_and_update();
                if send.send(pb::ForwardRequest { commands: Vec::new(), awaited_index }).await.is_err() {
                    return;
                }
            }
            answer = outcomes.message() => match answer {
                Ok(Some(message)) => {
                    failpoint!("peer_forward::answer::after", pass);
                    // Before the outcomes are delivered, because a client may send its next call at once.
                    progress.acknowledged.store(message.applied_index, Ordering::Release);
                    settle(message, &mut owed);
                }
                Ok(None) => return,
                Err(status) => {
                    tracing::debug!(leader = slot_of(leader), %status, "the forwarding stream to the leader failed");
                    return;
                }
            },
        }
    }
}

/// Packs commands into messages of bounded size. Leaves out commands whose callers have gone away.
pub(crate) fn pack(buffer: &mut Vec<Forwarded>, owed: &mut Owed, next_id: &mut u64) -> Vec<pb::ForwardRequest> {
    let mut messages = Vec::with_capacity(1);
    let mut message = pb::ForwardRequest::default();
    let mut bytes = 0;
    for forwarded in buffer.drain(..) {
        if forwarded.reply.is_gone() {
            continue;
        }
        if bytes + forwarded.command.len() > MESSAGE_BYTES_MAX && !message.commands.is_empty() {
            messages.push(std::mem::take(&mut message));
            bytes = 0;
        }
        bytes += forwarded.command.len();
        message.commands.push(pb::ForwardedCommand { id: *next_id, command: forwarded.command });
        owed.insert(*next_id, forwarded.reply);
        *next_id += 1;
    }
    if !message.commands.is_empty() {
        messages.push(message);
    }
    messages
}

/// Hands the outcomes to the callers that wait for them.
pub(crate) fn settle(message: pb::ForwardResponse, owed: &mut Owed) {
    for answer in message.outcomes {
        if let Some(reply) = owed.remove(&answer.id) {
            reply.send(fate_from_pb(answer.result));
        }
    }
}

/// What the leader said about one command.
pub(crate) fn fate_from_pb(result: Option<Wire>) -> Fate {
    match result {
        Some(Wire::Outcome(bytes)) => match codec::decode(&bytes) {
            Ok(outcome) => Fate::Outcome(outcome),
            Err(error) => {
                tracing::error!(%error, "cannot decode the leader's response to a forwarded command");
                Fate::Unknown
            }
        },
        Some(Wire::NotProposed(refused)) => match refused.reason() {
            pb::not_proposed::Reason::Busy => Fate::Busy,
            pb::not_proposed::Reason::AboveLevel => Fate::AboveLevel,
            pb::not_proposed::Reason::NotLeader | pb::not_proposed::Reason::Unspecified => Fate::NotLeader,
        },
        Some(Wire::FateUnknown(_)) | None => Fate::Unknown,
    }
}

/// Queues, at the leader, what another node forwarded. A command that is malformed or too large is an error, which
/// gives the size of the command in bytes. Such a command must not reach the log, because every node would stop at it.
pub(crate) fn receive(
    message: pb::ForwardRequest,
    level_in_force: impl Fn() -> u32,
    proposer: &ProposerHandle,
    to: &mpsc::UnboundedSender<(u64, Fate)>,
) -> Result<(), usize> {
    for forwarded in message.commands {
        let bytes = forwarded.command.len();
        let command = codec::decode_command(&forwarded.command).ok();
        let command = command.filter(|_| bytes <= COMMAND_BYTES_MAX).ok_or(bytes)?;
        let reply = Reply::Forwarded { id: forwarded.id, to: to.clone() };
        // The sender checked this by what it has applied. This node may have applied less, or more.
        if command.operation.level() > level_in_force() {
            reply.send(Fate::AboveLevel);
            continue;
        }
        proposer.propose(Proposal { command: forwarded.command, reply });
    }
    Ok(())
}

/// Packs the fates of forwarded commands into messages of bounded size. A refusal may list many holders.
pub(crate) fn pack_fates(settled: &mut Vec<(u64, Fate)>) -> Vec<pb::ForwardResponse> {
    let mut messages = Vec::with_capacity(1);
    let mut message = pb::ForwardResponse { outcomes: Vec::with_capacity(settled.len()), applied_index: 0 };
    let mut bytes = 0;
    for (id, fate) in settled.drain(..) {
        let outcome = fate_to_pb(id, fate);
        let size = if let Some(Wire::Outcome(outcome)) = &outcome.result { outcome.len() } else { 0 };
        if bytes + size > MESSAGE_BYTES_MAX && !message.outcomes.is_empty() {
            messages.push(std::mem::take(&mut message));
            bytes = 0;
        }
        bytes += size;
        message.outcomes.push(outcome);
    }
    messages.push(message);
    messages
}

/// What the leader answers to one forwarded command.
pub(crate) fn fate_to_pb(id: u64, fate: Fate) -> pb::ForwardedOutcome {
    let refused = |reason: pb::not_proposed::Reason| Wire::NotProposed(pb::NotProposed { reason: reason.into() });
    let result = match fate {
        Fate::Outcome(outcome) => Wire::Outcome(Bytes::from(codec::encode(&outcome))),
        Fate::NotLeader => refused(pb::not_proposed::Reason::NotLeader),
        Fate::Busy => refused(pb::not_proposed::Reason::Busy),
        Fate::AboveLevel => refused(pb::not_proposed::Reason::AboveLevel),
        Fate::Unknown => Wire::FateUnknown(true),
    };
    pb::ForwardedOutcome { id, result: Some(result) }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{Outcome, Refusal};

    use super::*;

    #[test]
    fn long_outcomes_go_in_several_messages() {
        let fate = |length| {
            let refusal = Refusal::Invalid { field: "a".repeat(length), problem: String::new() };
            Fate::Outcome(Outcome::Refused(refusal))
        };
        // The first two fit into one, the third is longer than any should be.
        let lengths = [MESSAGE_BYTES_MAX / 3, MESSAGE_BYTES_MAX / 2, 2 * MESSAGE_BYTES_MAX, 1];
        let mut settled: Vec<(u64, Fate)> = (0..).zip(lengths.map(fate)).collect();
        let messages = pack_fates(&mut settled);
        let ids: Vec<Vec<u64>> =
            messages.iter().map(|m| m.outcomes.iter().map(|outcome| outcome.id).collect()).collect();
        assert_eq!(ids, [vec![0, 1], vec![2], vec![3]]);
        assert!(settled.is_empty());
    }
}
