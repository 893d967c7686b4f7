//! Forwards commands from this node to the leader, in batches over a single stream.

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

use crate::apply::commit_notices::UrgentCommitIndex;
use crate::apply::published::PublishedState;
use crate::leader::patience::{Patience, Stage, optional_sleep};
use crate::leader::queue::{COMMAND_BYTES_MAX, Proposal, ProposalQueue, ProposalResult, ProposerHandle, Reply};
use crate::transport::{ConnectionPurpose, Transport};
use crate::types::runtime::spawn;
use crate::types::{Member, RaftId};

const COMMANDS_PER_MESSAGE_MAX: usize = 1_024;
const MESSAGE_BYTES_MAX: usize = 1 << 20;
const MESSAGES_IN_FLIGHT_MAX: usize = 16;

/// Forwards commands to the current leader. Only one stream is open at a time. When the leader changes, the old stream
/// is closed first and its pending replies are dropped, so late responses from the former leader are ignored.
pub(crate) struct Forwarder {
    transport: Arc<Transport>,
    published: Arc<PublishedState>,
    stream: Mutex<Option<LeaderStream>>,
    progress: Arc<ForwardProgress>,
}

/// Log indexes shared between the callers and the stream task.
#[derive(Default)]
struct ForwardProgress {
    acknowledged_index: AtomicU64,
    urgent_commit: UrgentCommitIndex,
}

struct LeaderStream {
    leader: RaftId,
    member: Member,
    commands: ProposerHandle,
}

impl Forwarder {
    pub(crate) fn new(transport: Arc<Transport>, published: Arc<PublishedState>) -> Self {
        Self { transport, published, stream: Mutex::new(None), progress: Arc::default() }
    }

    /// Returns a committed log index that covers all commands whose outcomes have arrived, or 0 if the leader does not
    /// report one.
    pub(crate) fn acknowledged_index(&self) -> u64 {
        self.progress.acknowledged_index.load(Ordering::Acquire)
    }

    /// Requests that the leader report the commit of `index` immediately. It would otherwise delay that message in case
    /// another entry follows (`apply::commit_notices`).
    pub(crate) fn request_commit_notice(&self, index: u64) {
        self.progress.urgent_commit.raise_to(index);
    }

    /// Sends one command to the leader. If `reply` is dropped, the stream broke and the command's outcome is unknown.
    pub(crate) fn forward(&self, leader: RaftId, member: &Member, command: Bytes, reply: Reply) {
        let mut current = self.stream.lock();
        // Dropping the old sender ends the old stream's task, which drops all its pending replies.
        current.take_if(|stream| stream.leader != leader || stream.member != *member || stream.commands.is_closed());
        let stream = current.get_or_insert_with(|| {
            let (commands, receiver) = ProposerHandle::new();
            let (transport, progress) = (Arc::clone(&self.transport), Arc::clone(&self.progress));
            spawn(run_stream(transport, Arc::clone(&self.published), leader, member.clone(), receiver, progress));
            LeaderStream { leader, member: member.clone(), commands }
        });
        // A command that the queue rejects was never sent, so it had no effect. A closed queue means that the stream
        // just broke, and the caller retries on a new one.
        stream.commands.propose(Proposal { command, reply });
    }
}

/// The replies that await a response from the leader, by the command's id on the stream.
pub(crate) type PendingReplies = BTreeMap<u64, Reply>;

/// Runs a stream to one leader until the stream breaks or the sender of `commands` is dropped.
async fn run_stream(
    transport: Arc<Transport>,
    published: Arc<PublishedState>,
    leader: RaftId,
    member: Member,
    mut commands: ProposalQueue,
    progress: Arc<ForwardProgress>,
) {
    let mut urgent_commit = progress.urgent_commit.subscribe();
    let (sender, receiver) = mpsc::channel(MESSAGES_IN_FLIGHT_MAX);
    let request = transport.request_to(leader, &member, ReceiverStream::new(receiver));
    let Ok(mut client) = transport.member_client(leader, &member, ConnectionPurpose::Forward) else { return };
    let mut outcomes = match client.forward(request).await {
        Ok(response) => response.into_inner(),
        Err(status) => {
            tracing::debug!(leader = leader.number(), %status, "cannot open a forwarding stream to the leader");
            transport.handle_rpc_error(leader, &member, ConnectionPurpose::Forward);
            // No command has been sent yet, so all of them can be retried safely.
            return commands.reject_all();
        }
    };
    let mut pending = PendingReplies::new();
    let mut next_id = 0;
    let (mut buffer, mut patience) = (Vec::new(), Patience::default());
    loop {
        let delay = (!buffer.is_empty()).then(|| patience.remaining(&buffer, Stage::Follower, &published));
        if delay.is_some_and(|delay| delay.is_zero()) {
            patience = Patience::default();
            for message in pack_commands(&mut buffer, &mut pending, &mut next_id) {
                failpoint!("peer_forward::send::before", pass);
                if sender.send(message).await.is_err() {
                    return;
                }
            }
            continue;
        }
        let room = COMMANDS_PER_MESSAGE_MAX - buffer.len();
        tokio::select! {
            received = commands.recv_many(&mut buffer, room) => {
                if received == 0 {
                    return;
                }
            }
            () = optional_sleep(delay) => {}
            Ok(()) = urgent_commit.changed() => {
                let awaited_index = *urgent_commit.borrow_and_update();
                if sender.send(pb::ForwardRequest { commands: Vec::new(), awaited_index }).await.is_err() {
                    return;
                }
            }
            answer = outcomes.message() => match answer {
                Ok(Some(message)) => {
                    failpoint!("peer_forward::answer::after", pass);
                    // Store this before delivering the outcomes, because a client may send its next request
                    // immediately.
                    progress.acknowledged_index.store(message.applied_index, Ordering::Release);
                    deliver_results(message, &mut pending);
                }
                Ok(None) => return,
                Err(status) => {
                    tracing::debug!(leader = leader.number(), %status, "the forwarding stream to the leader failed");
                    return;
                }
            },
        }
    }
}

/// Packs commands into messages of bounded size. Skips abandoned commands.
pub(crate) fn pack_commands(
    buffer: &mut Vec<Proposal>,
    pending: &mut PendingReplies,
    next_id: &mut u64,
) -> Vec<pb::ForwardRequest> {
    let mut messages = Vec::with_capacity(1);
    let mut message = pb::ForwardRequest::default();
    let mut bytes = 0;
    for forwarded in buffer.drain(..) {
        if forwarded.is_abandoned() {
            continue;
        }
        if bytes + forwarded.command.len() > MESSAGE_BYTES_MAX && !message.commands.is_empty() {
            messages.push(std::mem::take(&mut message));
            bytes = 0;
        }
        bytes += forwarded.command.len();
        message.commands.push(pb::ForwardedCommand { id: *next_id, command: forwarded.command });
        debug_assert!(!pending.contains_key(next_id), "a command id is never reused");
        pending.insert(*next_id, forwarded.reply);
        *next_id += 1;
    }
    if !message.commands.is_empty() {
        messages.push(message);
    }
    messages
}

pub(crate) fn deliver_results(message: pb::ForwardResponse, pending: &mut PendingReplies) {
    for outcome in message.outcomes {
        if let Some(reply) = pending.remove(&outcome.id) {
            reply.send(result_from_pb(outcome.result));
        }
    }
}

pub(crate) fn result_from_pb(result: Option<Wire>) -> ProposalResult {
    match result {
        Some(Wire::Outcome(bytes)) => match codec::decode_outcome(&bytes) {
            Ok(outcome) => ProposalResult::Applied(outcome),
            Err(error) => {
                tracing::error!(%error, "cannot decode the leader's response to a forwarded command");
                ProposalResult::Unknown
            }
        },
        Some(Wire::NotProposed(not_proposed)) => match not_proposed.reason() {
            pb::not_proposed::Reason::Busy => ProposalResult::Busy,
            pb::not_proposed::Reason::AboveLevel => ProposalResult::LevelTooLow,
            pb::not_proposed::Reason::NotLeader | pb::not_proposed::Reason::Unspecified => ProposalResult::NotLeader,
        },
        Some(Wire::FateUnknown(_)) | None => ProposalResult::Unknown,
    }
}

/// Queues forwarded commands on the leader. If a command is malformed or too large, returns its size in bytes as the
/// error. Such a command must not reach the log, because it would stop every node.
pub(crate) fn propose_forwarded(
    message: pb::ForwardRequest,
    current_level: impl Fn() -> u32,
    proposer: &ProposerHandle,
    results: &mpsc::UnboundedSender<(u64, ProposalResult)>,
) -> Result<(), usize> {
    for forwarded in message.commands {
        let bytes = forwarded.command.len();
        let command = codec::decode_command(&forwarded.command).ok();
        let command = command.filter(|_| bytes <= COMMAND_BYTES_MAX).ok_or(bytes)?;
        let reply = Reply::Forwarded { id: forwarded.id, sender: results.clone() };
        // The sender checked the level against its own applied state, which may be ahead of or behind this node's.
        if command.required_level() > current_level() {
            reply.send(ProposalResult::LevelTooLow);
            continue;
        }
        proposer.propose(Proposal { command: forwarded.command, reply });
    }
    Ok(())
}

/// Packs the results of forwarded commands into messages of bounded size. A single result can be large, because a
/// rejection may list many holders.
pub(crate) fn pack_results(results: &mut Vec<(u64, ProposalResult)>) -> Vec<pb::ForwardResponse> {
    let mut messages = Vec::with_capacity(1);
    let mut message = pb::ForwardResponse { outcomes: Vec::with_capacity(results.len()), applied_index: 0 };
    let mut bytes = 0;
    for (id, result) in results.drain(..) {
        let outcome = result_to_pb(id, result);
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

pub(crate) fn result_to_pb(id: u64, proposal_result: ProposalResult) -> pb::ForwardedOutcome {
    let not_proposed = |reason: pb::not_proposed::Reason| Wire::NotProposed(pb::NotProposed { reason: reason.into() });
    let result = match proposal_result {
        ProposalResult::Applied(outcome) => Wire::Outcome(Bytes::from(codec::encode_outcome(&outcome))),
        ProposalResult::NotLeader => not_proposed(pb::not_proposed::Reason::NotLeader),
        ProposalResult::Busy => not_proposed(pb::not_proposed::Reason::Busy),
        ProposalResult::LevelTooLow => not_proposed(pb::not_proposed::Reason::AboveLevel),
        ProposalResult::Unknown => Wire::FateUnknown(true),
    };
    pb::ForwardedOutcome { id, result: Some(result) }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{Outcome, Rejection};

    use super::*;

    #[test]
    fn large_outcomes_are_split_across_messages() {
        let result = |length| {
            let rejection = Rejection::Invalid { field: "a".repeat(length), problem: String::new() };
            ProposalResult::Applied(Outcome::Rejected(rejection))
        };
        // The first two fit in one message. The third exceeds the message size limit by itself.
        let lengths = [MESSAGE_BYTES_MAX / 3, MESSAGE_BYTES_MAX / 2, 2 * MESSAGE_BYTES_MAX, 1];
        let mut results: Vec<(u64, ProposalResult)> = (0..).zip(lengths.map(result)).collect();
        let messages = pack_results(&mut results);
        let ids: Vec<Vec<u64>> =
            messages.iter().map(|m| m.outcomes.iter().map(|outcome| outcome.id).collect()).collect();
        assert_eq!(ids, [vec![0, 1], vec![2], vec![3]]);
        assert!(results.is_empty());
    }
}
