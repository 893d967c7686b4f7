//! Submits an operation from this node to the leader's proposer.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::FutureExt;
use leasehold_state_machine::{
    CALL_MS_MAX, Command, DenialReason, LEVEL_SERVING_MIN, LOG_TIME_STEP_MS_MAX, LogTime, Operation, Outcome,
    Principal, RedisSender, Rejection, codec,
};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

use super::{Node, RETRY_INTERVAL, RaftInstance, SubmitOutcome};
use crate::leader::queue::{COMMAND_BYTES_MAX, PROPOSALS_MAX, Proposal, ProposalResult, Reply};
use crate::types::clock::{deadline_after, time_until};
use crate::types::{Member, RaftId, ReadError, SubmitError};

type SubmitResult = Result<SubmitOutcome, SubmitError>;

/// The client on whose behalf an operation is submitted.
#[derive(Debug, Clone, Copy)]
pub struct Sender {
    /// `None` for an anonymous client, which has only the rights granted to everyone.
    pub principal: Option<Principal>,
    pub redis: Option<RedisSender>,
}

impl From<Option<Principal>> for Sender {
    fn from(principal: Option<Principal>) -> Self {
        Self { principal, redis: None }
    }
}

/// The action to take after receiving a command's result.
pub(super) enum NextStep {
    /// Return this result to the caller.
    Respond(SubmitResult),
    /// Resend the command after a delay.
    Resend {
        /// Whether the attempt that just ended may still take effect.
        in_doubt: bool,
    },
}

impl Node {
    /// Submits an operation on this node's own behalf, and waits until `deadline` for its outcome.
    ///
    /// A follower forwards the operation to the leader. If there is no leader, the call waits a bounded time for one.
    /// Dropping the future does not undo the operation.
    pub fn submit(
        &self,
        operation: Operation,
        deadline: Instant,
    ) -> impl Future<Output = Result<Outcome, SubmitError>> + Send + '_ {
        self.submit_as(None, operation, deadline).map(|submitted| submitted?.into_certain())
    }

    /// Like [`Node::submit`], but on behalf of a client. The caller must handle an ambiguous outcome.
    ///
    /// An unauthorized operation is denied without a log entry.
    pub fn submit_as<S: Into<Sender>>(
        &self,
        sender: S,
        operation: Operation,
        deadline: Instant,
    ) -> impl Future<Output = SubmitResult> + Send + use<'_, S> {
        let sender = sender.into();
        let required_level = operation.required_level();
        let may_be_denied = self.state().check_submission(sender.principal.as_ref(), &operation).is_err();
        // Encode the command before the first poll. Many of these futures exist at the same time, and they are smaller
        // if they do not hold the operation.
        let command = self.instance.encode_command(sender, operation, deadline);
        async move {
            if required_level.max(LEVEL_SERVING_MIN) > self.instance.published.current_level()
                && let Some(rejection) = Box::pin(self.check_level(required_level, deadline)).await?
            {
                return Ok(SubmitOutcome::Certain(Outcome::Rejected(rejection)));
            }
            let command = command?;
            if may_be_denied {
                Box::pin(self.check_permission(&command, deadline)).await?;
            }
            self.instance().submit_encoded(&command, deadline, false, false).await
        }
    }

    /// Rejects an operation that requires a higher format level than the cluster has, and any operation at a level
    /// that does not serve. This node may not have applied a recent level change, so it catches up first.
    async fn check_level(&self, required_level: u32, deadline: Instant) -> Result<Option<Rejection>, SubmitError> {
        let published = &self.instance.published;
        self.wait_for_catch_up(deadline).await?;
        if let Some(reason) = self.instance.old_level_reason() {
            return Err(SubmitError::NotReady { reason });
        }
        let level = published.current_level();
        if required_level <= level {
            Ok(None)
        } else if self.state().cluster().is_none() {
            // The level is unknown until the cluster is bootstrapped.
            Ok(Some(Rejection::NotBootstrapped))
        } else {
            Err(SubmitError::LevelTooLow { needed: required_level, level })
        }
    }

    /// Checks permissions locally, so that a denied command costs no log entry. This node may not have applied a recent
    /// grant of access, so it catches up first. A command that passes is checked again when it is applied (M89).
    async fn check_permission(&self, command: &Bytes, deadline: Instant) -> Result<(), SubmitError> {
        self.wait_for_catch_up(deadline).await?;
        let (principal, operation) = decode_command(command);
        let checked = self.state().check_submission(principal.as_ref(), &operation);
        checked.map_err(|reason| self.instance.denial_error(principal, &operation, reason))
    }

    /// A read barrier that precedes a submission.
    pub async fn wait_for_catch_up(&self, deadline: Instant) -> Result<(), SubmitError> {
        self.read_barrier(deadline).await.map(drop).map_err(|error| match error {
            ReadError::NoLeader { retry_after, reason } => SubmitError::NoLeader { retry_after, reason },
            ReadError::NotReady { reason } => SubmitError::NotReady { reason },
            ReadError::Stopping => SubmitError::Stopping,
        })
    }
}

/// Reverses [`RaftInstance::encode_command`]. Only a denied command needs its operation again, so decoding it here
/// saves keeping a copy of every operation.
fn decode_command(command: &Bytes) -> (Option<Principal>, Operation) {
    let command = codec::decode_command(command).expect("this node encoded the command");
    (command.principal.as_deref().and_then(Principal::from_text), command.operation)
}

impl RaftInstance {
    fn denial_error(&self, principal: Option<Principal>, operation: &Operation, reason: DenialReason) -> SubmitError {
        let denial = self.published.state.read().operation_denial(principal.as_ref(), reason, operation);
        SubmitError::Denied(Box::new(denial))
    }

    /// Determines the next step after `result`, for a caller that waits until `deadline`. `maybe_applied` is true if an
    /// earlier attempt may have taken effect.
    pub(super) fn next_step(
        &self,
        command: &Bytes,
        result: ProposalResult,
        deadline: Instant,
        maybe_applied: bool,
    ) -> NextStep {
        match result {
            ProposalResult::Applied(outcome) => {
                NextStep::Respond(self.interpret_outcome(command, SubmitOutcome::new(outcome, maybe_applied), deadline))
            }
            ProposalResult::Busy => NextStep::Respond(Err(SubmitError::Busy { pending: PROPOSALS_MAX })),
            // The command was not proposed, so resending is safe. `LevelTooLow` is temporary: this node has already
            // applied the entry that raises the format level, and the leader soon will.
            ProposalResult::NotLeader | ProposalResult::LevelTooLow => NextStep::Resend { in_doubt: false },
            ProposalResult::Unknown => NextStep::Resend { in_doubt: true },
        }
    }

    /// Converts an outcome into the result for a caller that waits until `deadline`.
    ///
    /// A command can be rejected as too late even though its caller still has time. This happens when this node
    /// computed `not_after` from a stale log time, for example after a partition. The node must not extend the deadline
    /// and retry by itself: it may have been suspended since it accepted the request, and the client may have moved on
    /// to another node.
    fn interpret_outcome(&self, command: &Bytes, submitted: SubmitOutcome, deadline: Instant) -> SubmitResult {
        let (SubmitOutcome::Certain(outcome) | SubmitOutcome::Ambiguous(outcome)) = &submitted;
        if let Outcome::Rejected(Rejection::DeadlineExceeded { now, .. }) = outcome {
            self.leader_log_time.fetch_max(now.0, Ordering::AcqRel);
        }
        match submitted {
            SubmitOutcome::Ambiguous(Outcome::Rejected(_)) => Err(SubmitError::OutcomeUnknown),
            SubmitOutcome::Certain(Outcome::Rejected(Rejection::DeadlineExceeded { .. }))
                if time_until(deadline) > RETRY_INTERVAL =>
            {
                Err(SubmitError::StaleDeadline)
            }
            SubmitOutcome::Certain(Outcome::Rejected(Rejection::Denied(reason))) => {
                let (principal, operation) = decode_command(command);
                Err(self.denial_error(principal, &operation, reason))
            }
            submitted => Ok(submitted),
        }
    }

    pub(super) fn encode_command(
        &self,
        sender: Sender,
        operation: Operation,
        deadline: Instant,
    ) -> Result<Bytes, SubmitError> {
        let remaining_ms = u64::try_from(time_until(deadline).as_millis()).unwrap_or(u64::MAX).min(CALL_MS_MAX);
        let now = self.published.log_clock.applied().max(LogTime(self.leader_log_time.load(Ordering::Acquire)));
        let not_after = match operation {
            Operation::CancelAcquire(_)
            | Operation::AbandonAcquire(_)
            | Operation::AbandonHolds(_)
            | Operation::Tick => None,
            _ => Some(now.plus_ms(LOG_TIME_STEP_MS_MAX + remaining_ms)),
        };
        let principal = sender.principal.map(|principal| principal.to_text());
        let command = codec::encode_command(&Command { principal, not_after, operation, redis_sender: sender.redis });
        if command.len() > COMMAND_BYTES_MAX {
            return Err(SubmitError::TooLarge { bytes: command.len(), max: COMMAND_BYTES_MAX });
        }
        Ok(command)
    }

    /// Submits an encoded command. `maybe_applied` is true if an earlier attempt may have taken effect. If `pause` is
    /// set, sleeps first, because the leader was not ready for the earlier attempt.
    pub(super) async fn submit_encoded(
        &self,
        command: &Bytes,
        deadline: Instant,
        mut maybe_applied: bool,
        pause: bool,
    ) -> SubmitResult {
        let submitted = async {
            if pause {
                Box::pin(self.wait_for_retry(deadline_after(RETRY_INTERVAL), deadline)).await?;
            }
            self.submit_with_retries(command, deadline, &mut maybe_applied).await
        };
        match submitted.await {
            Err(_) if maybe_applied => Err(SubmitError::OutcomeUnknown),
            result => result,
        }
    }

    /// Retries with successive leaders until an outcome arrives. Resending is safe, because every command identifies
    /// its target by request id, token or lease.
    async fn submit_with_retries(&self, command: &Bytes, deadline: Instant, maybe_applied: &mut bool) -> SubmitResult {
        let mut known = self.leadership.known_leader();
        loop {
            let current_leader = *known.borrow_and_update();
            let leader = match current_leader {
                Some(leader) => leader,
                None => Box::pin(self.wait_for_leader(&mut known, deadline)).await?,
            };
            let (reply, result) = oneshot::channel();
            let retry_at = deadline_after(RETRY_INTERVAL);
            if !self.send_command(leader, command, || Reply::Local(reply)) {
                Box::pin(self.wait_for_retry(retry_at, deadline)).await?;
                continue;
            }
            // A node that stops clears its leader, so this wait also ends on shutdown.
            let leader_changed = async { known.wait_for(|known| *known != Some(leader)).await.map(drop) };
            tokio::select! {
                biased;
                // A dropped reply means that the outcome is unknown.
                result = result => match self.next_step(command, result.unwrap_or(ProposalResult::Unknown), deadline, *maybe_applied) {
                    NextStep::Respond(answer) => return answer,
                    NextStep::Resend { in_doubt } => {
                        *maybe_applied |= in_doubt;
                        Box::pin(self.wait_for_retry(retry_at, deadline)).await?;
                    }
                },
                _ = leader_changed => *maybe_applied = true,
                () = tokio::time::sleep_until(deadline) => {
                    *maybe_applied = true;
                    return Err(SubmitError::OutcomeUnknown);
                }
            }
            if self.stop.is_cancelled() {
                return Err(SubmitError::Stopping);
            }
        }
    }

    /// Sends a command to `leader`. Returns false if openraft no longer considers that node the leader.
    pub(super) fn send_command(&self, leader: RaftId, command: &Bytes, reply: impl FnOnce() -> Reply) -> bool {
        if leader == *self.raft.node_id() {
            self.proposer.propose(Proposal { command: command.clone(), reply: reply() });
            return true;
        }
        let forward = |target: RaftId, member: &Member| {
            (target == leader).then(|| self.forwarder.forward(target, member, command.clone(), reply()))
        };
        self.leadership.with_current_leader(forward).flatten().is_some()
    }

    async fn wait_for_leader(
        &self,
        known: &mut watch::Receiver<Option<RaftId>>,
        deadline: Instant,
    ) -> Result<RaftId, SubmitError> {
        if let Some(reason) = self.joining_reason() {
            return Err(SubmitError::NotReady { reason });
        }
        let leader_deadline = deadline_after(self.options.tuning.leader_wait_max);
        let known = async { known.wait_for(Option::is_some).await.ok().and_then(|leader| *leader) };
        tokio::select! {
            leader = tokio::time::timeout_at(deadline.min(leader_deadline), known) => {
                leader.ok().flatten().ok_or_else(|| self.no_leader_submit_error())
            }
            () = self.stop.cancelled() => Err(SubmitError::Stopping),
        }
    }

    /// Does not yield if `retry_at` has passed. Commands that are polled late are thus resent in the order of their
    /// polls, regardless of how their attempts ended. Redis pipelines rely on this.
    async fn wait_for_retry(&self, retry_at: Instant, deadline: Instant) -> Result<(), SubmitError> {
        if time_until(deadline) <= RETRY_INTERVAL {
            return Err(self.no_leader_submit_error());
        }
        if !time_until(retry_at).is_zero() {
            tokio::time::sleep_until(retry_at).await;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{LeaseId, LogTime, OpenSession};
    use tempfile::TempDir;

    use super::*;
    use crate::testing::{self, TEST_TIMEOUT};

    fn open_session(session: u128) -> Operation {
        let (namespace, owner, metadata) = ("default".to_owned(), "o".to_owned(), String::new());
        Operation::OpenSession(OpenSession {
            session: LeaseId(session << 64 | 1),
            namespace,
            ttl_ms: 60_000,
            owner,
            metadata,
        })
    }

    /// Simulates a node that was out of contact for longer than the request's timeout, so that its log time is stale.
    #[tokio::test]
    async fn command_with_stale_deadline_is_not_retried_by_node() {
        let dir = TempDir::new().unwrap();
        let (node, _) = testing::start_node(dir.path()).await;
        // Log time advances only while there is a lease.
        node.submit(open_session(1), deadline_after(TEST_TIMEOUT)).await.unwrap();
        let mut applied = node.watch_applied();
        let time_advanced = applied.wait_for(|_| node.state().now() > LogTime(0));
        tokio::time::timeout(TEST_TIMEOUT, time_advanced).await.expect("log time should advance").unwrap();
        let late = codec::encode_command(&Command {
            redis_sender: None,
            principal: None,
            not_after: Some(LogTime(0)),
            operation: open_session(2),
        });
        let result_for =
            |maybe_applied| node.instance.submit_encoded(&late, deadline_after(TEST_TIMEOUT), maybe_applied, false);
        assert_eq!(result_for(false).await, Err(SubmitError::StaleDeadline));
        assert_eq!(result_for(true).await, Err(SubmitError::OutcomeUnknown), "an earlier send may have been applied");
        assert!(node.state().get_session(LeaseId(2 << 64 | 1)).is_none(), "nothing was applied");
        node.shutdown().await;
    }

    /// Found by simulation seed 746: a release took effect, but the client got an "unknown access token" error from the
    /// retry.
    #[tokio::test]
    async fn denial_after_resend_is_unknown_outcome() {
        let dir = TempDir::new().unwrap();
        let (node, _) = testing::start_node(dir.path()).await;
        let denied = Outcome::Rejected(Rejection::Denied(DenialReason::UnknownToken));
        let now = deadline_after(TEST_TIMEOUT);
        let command = node.instance.encode_command(None.into(), open_session(1), now).unwrap();
        let result_for = |maybe_applied| {
            node.instance.interpret_outcome(&command, SubmitOutcome::new(denied.clone(), maybe_applied), now)
        };
        assert!(matches!(result_for(false), Err(SubmitError::Denied(_))));
        assert_eq!(result_for(true), Err(SubmitError::OutcomeUnknown));
        node.shutdown().await;
    }

    #[tokio::test]
    async fn not_after_is_based_on_latest_reported_log_time() {
        let dir = TempDir::new().unwrap();
        let (node, _) = testing::start_node(dir.path()).await;
        let rejection = Outcome::Rejected(Rejection::DeadlineExceeded { not_after: LogTime(0), now: LogTime(70_000) });
        let now = deadline_after(std::time::Duration::ZERO);
        let rejection = SubmitOutcome::Certain(rejection);
        assert_eq!(
            node.instance.interpret_outcome(&Bytes::new(), rejection.clone(), now),
            Ok(rejection),
            "its deadline passed"
        );
        assert_eq!(node.instance.leader_log_time.load(Ordering::Acquire), 70_000);
        let command =
            codec::decode_command(&node.instance.encode_command(None.into(), open_session(1), now).unwrap()).unwrap();
        assert_eq!(command.not_after, Some(LogTime(70_000 + LOG_TIME_STEP_MS_MAX)));
        node.shutdown().await;
    }
}
