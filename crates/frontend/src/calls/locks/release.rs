//! Releases and force-releases.
//!
//! A release may find that its grant has already ended. The reason matters, because the release may be a retry, either
//! by this node after a leader failure or by a client that got no response. In that case the first attempt may have
//! ended the grant.
//!
//! The state records all recent releases. It records other loss reasons, such as expiry, only for the last grant of
//! each lock, so this node looks those up in its recent events (see `watch`).

use leasehold_consensus::{SubmitError, SubmitOutcome};
use leasehold_proto::v1;
use leasehold_state_machine::codec::exit_status_level;
use leasehold_state_machine::{
    FencingToken, ForceRelease, HeldLock, LossReason, Operation, Outcome, Release, ReleaseOutcome, Role, StateMachine,
};

use super::LockCalls;
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::calls::context::{CallTiming, SubmitReply};
use crate::error::{CallError, CallResult};
use crate::watch::LossReasons;
use crate::{convert, validate};

/// The grants that a release command targets.
#[derive(Debug)]
pub(super) struct ReleaseTargets {
    tokens: ReleaseTokens,
    /// Index of the last entry that this node had applied before the command was sent.
    index_at_submit: u64,
}

/// Avoids an allocation in the common case of a single grant.
#[derive(Debug)]
enum ReleaseTokens {
    One(FencingToken),
    Many(Box<[FencingToken]>),
}

impl ReleaseTokens {
    fn as_slice(&self) -> &[FencingToken] {
        match self {
            Self::One(token) => std::slice::from_ref(token),
            Self::Many(tokens) => tokens,
        }
    }
}

impl ReleaseTargets {
    pub(super) fn new(locks: &[HeldLock], state: &StateMachine) -> Self {
        let tokens = match locks {
            [lock] => ReleaseTokens::One(lock.token),
            locks => ReleaseTokens::Many(locks.iter().map(|lock| lock.token).collect()),
        };
        Self { tokens, index_at_submit: state.last_applied().map_or(0, |entry| entry.index) }
    }
}

/// Drops an exit status at a format level that would reject the release because of it (RULES.md, M125).
pub(super) fn recordable_exit_status(exit_status: Option<i32>, level: impl FnOnce() -> u32) -> Option<i32> {
    exit_status.filter(|status| level() >= exit_status_level(*status))
}

fn ended_without_reason(lock: &ReleaseOutcome) -> bool {
    !lock.released && !lock.still_held && lock.reason.is_none()
}

/// A submitted release whose response has not been built yet.
#[derive(Debug)]
pub(crate) struct PendingRelease {
    /// Whether the request used the `locks` field.
    has_lock_list: bool,
    targets: ReleaseTargets,
}

impl PendingRelease {
    /// Returns whether the outcome lacks the loss reason of a grant that has ended. If so, the response must be built
    /// with [`LockCalls::release_response_with_reasons`].
    pub(crate) fn lacks_loss_reason(submitted: &SubmitReply) -> bool {
        let Ok(SubmitOutcome::Certain(outcome) | SubmitOutcome::Ambiguous(outcome)) = submitted else { return false };
        match outcome {
            Outcome::Released(released) => released.iter().any(ended_without_reason),
            Outcome::ForceReleased(released) => ended_without_reason(released),
            _ => false,
        }
    }

    pub(crate) fn into_response(self, submitted: SubmitReply) -> CallResult<v1::ReleaseResponse> {
        match resolve_ambiguous_release(submitted?)? {
            Outcome::Released(released) if released.len() == self.targets.tokens.as_slice().len() => {
                Ok(convert::release_response(&released, self.has_lock_list))
            }
            other => Err(CallError::from_outcome(other, "Release")),
        }
    }
}

/// Infers the effect of an earlier attempt of a release from the loss reasons of its grants.
fn resolve_ambiguous_release(submitted: SubmitOutcome) -> Result<Outcome, SubmitError> {
    match submitted {
        SubmitOutcome::Ambiguous(Outcome::Released(mut locks)) => {
            // If any grant is still held, no attempt released anything.
            if !locks.iter().any(|lock| lock.still_held) {
                locks.iter_mut().for_each(|lock| attribute_to_first_attempt(lock, LossReason::Released));
            }
            Ok(Outcome::Released(locks))
        }
        SubmitOutcome::Ambiguous(Outcome::ForceReleased(mut lock)) => {
            attribute_to_first_attempt(&mut lock, LossReason::Forced);
            Ok(Outcome::ForceReleased(lock))
        }
        submitted => submitted.into_certain(),
    }
}

/// Marks a grant as released if a resent command found that it had ended for `reason`, because the first attempt must
/// have ended it.
fn attribute_to_first_attempt(lock: &mut ReleaseOutcome, reason: LossReason) {
    if !lock.released && lock.reason == Some(reason) {
        (lock.released, lock.reason) = (true, None);
    }
}

impl LockCalls {
    pub(crate) fn validate_release(
        &self,
        mut message: v1::ReleaseRequest,
        client: &ClientContext,
    ) -> CallResult<(Release, PendingRelease)> {
        self.context.check_health()?;
        let has_lock_list = !message.locks.is_empty();
        let namespace = validate::namespace(std::mem::take(&mut message.namespace))?;
        let locks = validate::release_request(&message)?;
        let state = self.context.state();
        self.statistics.count_call(&state, client, Role::Use, &namespace, locks.iter().map(|lock| &*lock.name));
        let targets = ReleaseTargets::new(&locks, &state);
        // The flag has no effect on a single lock.
        let all_or_nothing = message.all_or_nothing && locks.len() > 1;
        let exit_status = recordable_exit_status(message.exit_status, || state.level());
        Ok((Release { namespace, locks, all_or_nothing, exit_status }, PendingRelease { has_lock_list, targets }))
    }

    /// Fills in missing loss reasons from this node's recent events.
    pub(super) async fn fill_loss_reasons(
        &self,
        targets: &ReleaseTargets,
        submitted: SubmitReply,
        time: CallTiming,
    ) -> SubmitReply {
        if !PendingRelease::lacks_loss_reason(&submitted) {
            return submitted;
        }
        let mut submitted = submitted?;
        // This node may lag behind the leader.
        let is_caught_up = self.context.read_barrier(time).await.is_ok();
        let LossReasons { reasons, complete_after } = self.event_bus.loss_reasons(targets.tokens.as_slice()).await;
        let outcome = match &mut submitted {
            SubmitOutcome::Certain(outcome) => outcome,
            // The state would have recorded a release by the earlier attempt.
            SubmitOutcome::Ambiguous(outcome @ Outcome::Released(_)) => outcome,
            // The events cover everything since the first attempt.
            SubmitOutcome::Ambiguous(outcome) if is_caught_up && complete_after.index <= targets.index_at_submit => {
                outcome
            }
            SubmitOutcome::Ambiguous(_) => return Err(SubmitError::OutcomeUnknown),
        };
        let released = match outcome {
            Outcome::Released(released) => released.as_mut_slice(),
            Outcome::ForceReleased(released) => std::slice::from_mut(released),
            _ => &mut [],
        };
        for (lock, reason) in released.iter_mut().zip(reasons).filter(|(lock, _)| ended_without_reason(lock)) {
            lock.reason = reason;
        }
        Ok(submitted)
    }

    /// Builds the response to a release on a stream, after filling in missing loss reasons.
    pub(crate) async fn release_response_with_reasons(
        &self,
        release: PendingRelease,
        submitted: SubmitReply,
    ) -> CallResult<v1::ReleaseResponse> {
        let submitted =
            self.fill_loss_reasons(&release.targets, submitted, CallTiming::start(None, self.context.options())).await;
        release.into_response(submitted)
    }

    /// Releases locks by fencing token.
    pub(crate) async fn release(
        &self,
        message: v1::ReleaseRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ReleaseResponse> {
        let (release, pending) = self.validate_release(message, &client)?;
        let release = Operation::Release(release);
        let mut submitted = self.context.submit_audited(&client, release, time.deadline()).await;
        if PendingRelease::lacks_loss_reason(&submitted) {
            submitted = Box::pin(self.fill_loss_reasons(&pending.targets, submitted, time)).await;
        }
        pending.into_response(submitted)
    }

    pub(crate) async fn force_release(
        &self,
        message: v1::ForceReleaseRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::ForceReleaseResponse> {
        self.context.check_health()?;
        let namespace = validate::namespace(message.namespace)?;
        let limits = self.context.limits(&namespace);
        validate::lock_name("name", &message.name)?;
        let token = validate::fencing_token("token", message.token)?;
        validate::reason(&message.reason, &limits)?;
        let targets = ReleaseTargets::new(&[HeldLock { name: message.name.clone(), token }], &self.context.state());
        let force = ForceRelease { namespace, name: message.name, token, reason: message.reason };
        let audit = self.context.begin_audit(client, AuditAction::ForceRelease(force.clone()));
        let ended = async {
            self.context.check_may_administer(&client, &force.namespace)?;
            let force = Operation::ForceRelease(force);
            let submitted = self.context.submit_audited(&client, force, time.deadline()).await;
            match resolve_ambiguous_release(Box::pin(self.fill_loss_reasons(&targets, submitted, time)).await?)? {
                Outcome::ForceReleased(released) => Ok(convert::force_release_response(released)),
                other => Err(CallError::from_outcome(other, "ForceRelease")),
            }
        };
        audit.finish(ended.await, |ended| if ended.released { "done" } else { "not_held" })
    }
}
