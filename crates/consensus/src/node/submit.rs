//! How an operation gets from this node to the leader's proposer.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use leasehold_state_machine::{
    CALL_MS_MAX, Command, Denied, LogTime, Operation, Outcome, Principal, Refusal, STEP_MS_MAX, codec,
};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::{Node, Parts, RETRY, Submitted};
use crate::leader::queue::{COMMAND_BYTES_MAX, Fate, PENDING_MAX, Proposal, Reply};
use crate::types::clock::{deadline_after, time_until};
use crate::types::{Member, ReadError, SubmitError};

/// What follows for a caller from the fate of its command.
pub(super) enum NextStep {
    /// The call is over.
    Answer(Result<Submitted, SubmitError>),
    /// The command is sent again, after a pause.
    SendAgain {
        /// This send may still take effect.
        in_doubt: bool,
    },
}

impl Node {
    /// Submits one operation of this node itself and waits for its outcome, until `deadline` at most.
    ///
    /// A follower forwards the operation to the leader. Without a leader the operation is held for a bounded time.
    /// Dropping the future does not undo the operation.
    pub fn submit(
        &self,
        operation: Operation,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + '_ {
        self.submit_for(None, operation, deadline).map(|submitted| submitted?.certain())
    }

    /// As [`Node::submit`], for a client. An ambiguous outcome is left to the caller.
    ///
    /// `caller` is what the client has proved to be. None: nothing, so it has no more rights than anybody. An
    /// operation that the client is not allowed costs no log entry.
    pub fn submit_for(
        &self,
        caller: Option<Principal>,
        operation: Operation,
        deadline: Instant,
    ) -> impl Future<Output = Result<Submitted, SubmitError>> + Send + '_ {
        let needed = operation.level();
        let may_be_denied = self.state().check_submission(caller.as_ref(), &operation).is_err();
        // The command is encoded before the first poll. There are very many of these futures, and they are smaller
        // without the operation.
        let command = self.parts.encode(caller, operation, deadline);
        async move {
            if needed > self.parts.published.level_in_force()
                && let Some(refused) = Box::pin(self.check_level(needed, deadline)).await?
            {
                return Ok(Submitted::Certain(Outcome::Refused(refused)));
            }
            let command = command?;
            if may_be_denied {
                Box::pin(self.check_permission(&command, deadline)).await?;
            }
            self.parts().submit_again(&command, deadline, false, false).await
        }
    }

    /// Refuses an operation that needs a higher format level than the cluster has. This node may not know yet that the
    /// level was raised, so it catches up before it refuses.
    async fn check_level(&self, needed: u32, deadline: Instant) -> Result<Option<Refusal>, SubmitError> {
        let published = &self.parts.published;
        self.catch_up(deadline).await?;
        let level = published.level_in_force();
        if needed <= level {
            Ok(None)
        } else if self.state().cluster().is_none() {
            // The level is known once the cluster is founded.
            Ok(Some(Refusal::NotFounded))
        } else {
            Err(SubmitError::Level { needed, level })
        }
    }

    /// Denies a command without a log entry. This node may not have applied a recent grant of access, so it catches up
    /// first. A command that passes is checked again when it is applied (M89).
    async fn check_permission(&self, command: &Bytes, deadline: Instant) -> Result<(), SubmitError> {
        self.catch_up(deadline).await?;
        let (principal, operation) = decode(command);
        let checked = self.state().check_submission(principal.as_ref(), &operation);
        checked.map_err(|why| self.parts.denied(principal, &operation, why))
    }

    async fn catch_up(&self, deadline: Instant) -> Result<(), SubmitError> {
        self.read_barrier(deadline).await.map(drop).map_err(|error| match error {
            ReadError::NoLeader { retry_after, why } => SubmitError::NoLeader { retry_after, why },
            ReadError::NotReady { why } => SubmitError::NotReady { why },
            ReadError::Stopping => SubmitError::Stopping,
        })
    }
}

/// Reverses [`Parts::encode`]. Only denials need this, so other commands do not pay for keeping the operation.
fn decode(command: &Bytes) -> (Option<Principal>, Operation) {
    let command = codec::decode_command(command).expect("this node has encoded the command");
    (command.principal.as_deref().and_then(Principal::from_text), command.operation)
}

impl Parts {
    fn denied(&self, principal: Option<Principal>, operation: &Operation, why: Denied) -> SubmitError {
        SubmitError::Denied(Box::new(self.published.state.read().operation_denial(principal.as_ref(), why, operation)))
    }

    /// Decides what follows from `fate`, for a caller that waits until `deadline`. `maybe_sent` says whether an earlier
    /// send may have taken effect.
    pub(super) fn next_step(&self, command: &Bytes, fate: Fate, deadline: Instant, maybe_sent: bool) -> NextStep {
        match fate {
            Fate::Outcome(outcome) => {
                NextStep::Answer(self.judge(command, Submitted::new(outcome, maybe_sent), deadline))
            }
            Fate::Busy => NextStep::Answer(Err(SubmitError::Busy { pending: PENDING_MAX })),
            // The command is in no log. If the level was too low there, this node has applied the entry that raised it,
            // and the leader soon will.
            Fate::NotLeader | Fate::AboveLevel => NextStep::SendAgain { in_doubt: false },
            Fate::Unknown => NextStep::SendAgain { in_doubt: true },
        }
    }

    /// Turns an outcome into the answer for a caller that waits until `deadline`.
    ///
    /// A command can come too late although its caller still has time. Then this node counted from a moment that was
    /// long past for the other nodes, as after a partition. It must not give the command more time by itself: it may
    /// have been suspended since it took the call, and the caller may have gone on elsewhere.
    fn judge(&self, command: &Bytes, submitted: Submitted, deadline: Instant) -> Result<Submitted, SubmitError> {
        if let Submitted::Certain(outcome) | Submitted::Ambiguous(outcome) = &submitted
            && let Outcome::Refused(Refusal::TooLate { now, .. }) = outcome
        {
            self.reported_time.fetch_max(now.0, Ordering::AcqRel);
        }
        match submitted {
            Submitted::Ambiguous(Outcome::Refused(_)) => Err(SubmitError::FateUnknown),
            Submitted::Certain(Outcome::Refused(Refusal::TooLate { .. })) if time_until(deadline) > RETRY => {
                Err(SubmitError::Behind)
            }
            Submitted::Certain(Outcome::Refused(Refusal::Denied(why))) => {
                let (principal, operation) = decode(command);
                Err(self.denied(principal, &operation, why))
            }
            submitted => Ok(submitted),
        }
    }

    pub(super) fn encode(
        &self,
        caller: Option<Principal>,
        operation: Operation,
        deadline: Instant,
    ) -> Result<Bytes, SubmitError> {
        let remaining_ms = u64::try_from(time_until(deadline).as_millis()).unwrap_or(u64::MAX).min(CALL_MS_MAX);
        let now = self.published.now().max(LogTime(self.reported_time.load(Ordering::Acquire)));
        let not_after = match operation {
            Operation::CancelAcquire(_) | Operation::AbandonAcquire(_) | Operation::Tick => None,
            _ => Some(now.plus_ms(STEP_MS_MAX + remaining_ms)),
        };
        let principal = caller.map(|caller| caller.to_text());
        let command = codec::encode_command(&Command { principal, not_after, operation });
        if command.len() > COMMAND_BYTES_MAX {
            return Err(SubmitError::TooLarge { bytes: command.len(), max: COMMAND_BYTES_MAX });
        }
        Ok(command)
    }

    /// Submits an encoded command. `maybe_sent` says that an earlier send may have taken effect. With `pause` it waits
    /// first, because the leader was not ready for the earlier send.
    pub(super) async fn submit_again(
        &self,
        command: &Bytes,
        deadline: Instant,
        mut maybe_sent: bool,
        pause: bool,
    ) -> Result<Submitted, SubmitError> {
        let submitted = async {
            if pause {
                Box::pin(self.pause(deadline)).await?;
            }
            self.submit(command, deadline, &mut maybe_sent).await
        };
        match submitted.await {
            Err(_) if maybe_sent => Err(SubmitError::FateUnknown),
            result => result,
        }
    }

    /// Tries one leader after the other until an outcome comes back. Every command names what it acts on (request id,
    /// token, lease), so it does no harm to send it again.
    async fn submit(
        &self,
        command: &Bytes,
        deadline: Instant,
        maybe_sent: &mut bool,
    ) -> Result<Submitted, SubmitError> {
        let mut known = self.leadership.known();
        loop {
            let now = *known.borrow_and_update();
            let leader = match now {
                Some(leader) => leader,
                None => Box::pin(self.wait_for_leader(&mut known, deadline)).await?,
            };
            let (reply, fate) = oneshot::channel();
            if !self.send(leader, command, || Reply::Local(reply)) {
                Box::pin(self.pause(deadline)).await?;
                continue;
            }
            // Once this node stops it knows no leader, so this wait ends then, too.
            let elsewhere = async { known.wait_for(|known| *known != Some(leader)).await.map(drop) };
            tokio::select! {
                biased;
                // A reply that was dropped says nothing about the command.
                fate = fate => match self.next_step(command, fate.unwrap_or(Fate::Unknown), deadline, *maybe_sent) {
                    NextStep::Answer(answer) => return answer,
                    NextStep::SendAgain { in_doubt } => {
                        *maybe_sent |= in_doubt;
                        Box::pin(self.pause(deadline)).await?;
                    }
                },
                _ = elsewhere => *maybe_sent = true,
                () = tokio::time::sleep_until(deadline) => {
                    *maybe_sent = true;
                    return Err(SubmitError::FateUnknown);
                }
            }
            if self.stop.is_cancelled() {
                return Err(SubmitError::Stopping);
            }
        }
    }

    /// Sends a command to a leader. Returns false if openraft now knows another leader, or none.
    pub(super) fn send(&self, leader: u64, command: &Bytes, reply: impl FnOnce() -> Reply) -> bool {
        if leader == *self.raft.node_id() {
            self.proposer.propose(Proposal { command: command.clone(), reply: reply() });
            return true;
        }
        let forward = |target: u64, member: &Member| {
            (target == leader).then(|| self.forwarder.forward(target, member, command.clone(), reply()))
        };
        self.leadership.with_target(forward).flatten().is_some()
    }

    async fn wait_for_leader(
        &self,
        known: &mut watch::Receiver<Option<u64>>,
        deadline: Instant,
    ) -> Result<u64, SubmitError> {
        if let Some(why) = self.joining() {
            return Err(SubmitError::NotReady { why });
        }
        let patience = deadline_after(self.options.tuning.leader_wait_max);
        let known = async { known.wait_for(Option::is_some).await.ok().and_then(|leader| *leader) };
        tokio::select! {
            leader = tokio::time::timeout_at(deadline.min(patience), known) => {
                leader.ok().flatten().ok_or_else(|| self.no_leader())
            }
            () = self.stop.cancelled() => Err(SubmitError::Stopping),
        }
    }

    async fn pause(&self, deadline: Instant) -> Result<(), SubmitError> {
        if time_until(deadline) <= RETRY {
            return Err(self.no_leader());
        }
        tokio::time::sleep(RETRY).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{LeaseId, LogTime, OpenSession};
    use tempfile::TempDir;

    use super::*;
    use crate::testing::{self, SOON};

    fn open(session: u128) -> Operation {
        let (namespace, owner, metadata) = ("default".to_owned(), "o".to_owned(), String::new());
        Operation::OpenSession(OpenSession {
            session: LeaseId(session << 64 | 1),
            namespace,
            ttl_ms: 60_000,
            owner,
            metadata,
        })
    }

    /// Its node had not heard of anything for longer than the call may take, so its clock stood.
    #[tokio::test]
    async fn a_command_that_was_late_from_the_start_is_its_callers_to_send_again() {
        let folder = TempDir::new().unwrap();
        let (node, _) = testing::start(folder.path()).await;
        // With a lease time goes on.
        node.submit(open(1), deadline_after(SOON)).await.unwrap();
        let mut applied = node.applied();
        let goes_on = applied.wait_for(|_| node.state().now() > LogTime(0));
        tokio::time::timeout(SOON, goes_on).await.expect("time goes on").unwrap();
        let late = codec::encode_command(&Command { principal: None, not_after: Some(LogTime(0)), operation: open(2) });
        let told = |maybe_sent| node.parts.submit_again(&late, deadline_after(SOON), maybe_sent, false);
        assert_eq!(told(false).await, Err(SubmitError::Behind));
        assert_eq!(told(true).await, Err(SubmitError::FateUnknown), "an earlier send may have been in time");
        assert!(node.state().session(LeaseId(2 << 64 | 1)).is_none(), "nothing was done");
        node.shutdown().await;
    }

    /// Seed 746 of the simulation: a release took effect, and its caller was told that its token is unknown.
    #[tokio::test]
    async fn a_denial_of_a_second_send_says_nothing_of_the_first() {
        let folder = TempDir::new().unwrap();
        let (node, _) = testing::start(folder.path()).await;
        let denied = Outcome::Refused(Refusal::Denied(Denied::Unknown));
        let now = deadline_after(SOON);
        let command = node.parts.encode(None, open(1), now).unwrap();
        let told = |maybe_sent| node.parts.judge(&command, Submitted::new(denied.clone(), maybe_sent), now);
        assert!(matches!(told(false), Err(SubmitError::Denied(_))));
        assert_eq!(told(true), Err(SubmitError::FateUnknown));
        node.shutdown().await;
    }

    #[tokio::test]
    async fn calls_count_from_the_latest_time_that_is_known() {
        let folder = TempDir::new().unwrap();
        let (node, _) = testing::start(folder.path()).await;
        let refused = Outcome::Refused(Refusal::TooLate { not_after: LogTime(0), now: LogTime(70_000) });
        let now = deadline_after(std::time::Duration::ZERO);
        let refused = Submitted::Certain(refused);
        assert_eq!(node.parts.judge(&Bytes::new(), refused.clone(), now), Ok(refused), "its call is over");
        let command = codec::decode_command(&node.parts.encode(None, open(1), now).unwrap()).unwrap();
        assert_eq!(command.not_after, Some(LogTime(70_000 + STEP_MS_MAX)));
        node.shutdown().await;
    }
}
