//! Releases, by a lock's holder or by force.
//!
//! A release may find its grant ended. It matters why, because the release may have been sent before: by this node, if
//! the leader went away, or by a client without an answer. Then the first send may be what ended the grant.
//!
//! The tables know all grants that were released lately, but of the others only how the last one of each lock ended. So
//! this node looks other reasons up among the recent events (`watch`). Below [`LEVEL_RELEASES`] it does so for
//! releases, too.

use leasehold_consensus::{SubmitError, Submitted};
use leasehold_proto::v1;
use leasehold_state_machine::{
    FencingToken, ForceRelease, HeldLock, LEVEL_RELEASES, LossReason, Operation, Outcome, Release, Released,
    StateMachine,
};

use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::auth::audit::Act;
use crate::error::CallError;
use crate::watch::LossReasons;
use crate::{convert, validate};

/// The grants that a command is to end.
#[derive(Debug)]
pub(super) struct GrantsToEnd {
    tokens: Tokens,
    /// Index of the last entry that this node had applied before the command was sent.
    since: u64,
    /// The tables remember all releases since then.
    remembered: bool,
}

/// Most commands end one grant, which then costs no allocation.
#[derive(Debug)]
enum Tokens {
    One(FencingToken),
    Many(Box<[FencingToken]>),
}

impl Tokens {
    fn as_slice(&self) -> &[FencingToken] {
        match self {
            Self::One(token) => std::slice::from_ref(token),
            Self::Many(tokens) => tokens,
        }
    }
}

impl GrantsToEnd {
    pub(super) fn new(locks: &[HeldLock], state: &StateMachine) -> Self {
        let tokens = match locks {
            [lock] => Tokens::One(lock.token),
            locks => Tokens::Many(locks.iter().map(|lock| lock.token).collect()),
        };
        let remembered = state.level() >= LEVEL_RELEASES;
        Self { tokens, since: state.applied().map_or(0, |entry| entry.index), remembered }
    }

    /// Whether the outcome does not say how one of the grants ended.
    fn lacks_reason(submitted: &Result<Submitted, SubmitError>) -> bool {
        let Ok(Submitted::Certain(outcome) | Submitted::Ambiguous(outcome)) = submitted else { return false };
        match outcome {
            Outcome::Released(released) => released.iter().any(ended_unexplained),
            Outcome::ForceReleased(released) => ended_unexplained(released),
            _ => false,
        }
    }
}

fn ended_unexplained(lock: &Released) -> bool {
    !lock.released && !lock.still_held && lock.reason.is_none()
}

/// A release that was submitted and not answered.
#[derive(Debug)]
pub(crate) struct PendingRelease {
    /// Whether the request had a list of locks.
    listed: bool,
    grants: GrantsToEnd,
}

impl PendingRelease {
    /// Whether the answer needs [`Calls::explain_release`].
    pub(crate) fn lacks_reason(submitted: &Result<Submitted, SubmitError>) -> bool {
        GrantsToEnd::lacks_reason(submitted)
    }

    /// The answer to the caller.
    pub(crate) fn answer(self, submitted: Result<Submitted, SubmitError>) -> Result<v1::ReleaseResponse, CallError> {
        match resolve_release(submitted?)? {
            Outcome::Released(released) if released.len() == self.grants.tokens.as_slice().len() => {
                Ok(convert::released(&released, self.listed))
            }
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(CallError::ForeignOutcome { command: "Release" }),
        }
    }
}

/// Determines what an earlier attempt of a release did, from the reasons for which its grants ended.
pub(super) fn resolve_release(submitted: Submitted) -> Result<Outcome, SubmitError> {
    match submitted {
        Submitted::Ambiguous(Outcome::Released(mut locks)) => {
            // If one is still held, no attempt released anything.
            if !locks.iter().any(|lock| lock.still_held) {
                locks.iter_mut().for_each(|lock| credit_first_send(lock, LossReason::Released));
            }
            Ok(Outcome::Released(locks))
        }
        Submitted::Ambiguous(Outcome::ForceReleased(mut lock)) => {
            credit_first_send(&mut lock, LossReason::Forced);
            Ok(Outcome::ForceReleased(lock))
        }
        submitted => submitted.certain(),
    }
}

/// Of a command that was sent twice: a grant that the second send finds ended for `reason` was ended by the first.
fn credit_first_send(lock: &mut Released, reason: LossReason) {
    if !lock.released && lock.reason == Some(reason) {
        (lock.released, lock.reason) = (true, None);
    }
}

impl Calls {
    /// Checks a request to release locks.
    pub(crate) fn check_release(
        &self,
        mut message: v1::ReleaseRequest,
    ) -> Result<(Release, PendingRelease), CallError> {
        self.check_health()?;
        let listed = !message.locks.is_empty();
        let namespace = validate::namespace(std::mem::take(&mut message.namespace))?;
        let locks = validate::releases(&message)?;
        let grants = GrantsToEnd::new(&locks, &self.node.state());
        // For one lock it makes no difference.
        let all_or_nothing = message.all_or_nothing && locks.len() > 1;
        Ok((Release { namespace, locks, all_or_nothing }, PendingRelease { listed, grants }))
    }

    /// Adds the reasons that an outcome lacks, by the recent events of this node.
    pub(super) async fn explain(
        &self,
        grants: &GrantsToEnd,
        submitted: Result<Submitted, SubmitError>,
        time: CallTime,
    ) -> Result<Submitted, SubmitError> {
        if !GrantsToEnd::lacks_reason(&submitted) {
            return submitted;
        }
        let mut submitted = submitted?;
        // This node may not have applied yet what the leader has.
        let applied = self.barrier(time).await.is_ok();
        let LossReasons { reasons, after } = self.hub.loss_reasons(grants.tokens.as_slice()).await;
        let outcome = match &mut submitted {
            Submitted::Certain(outcome) => outcome,
            // The state would remember a release by the earlier attempt.
            Submitted::Ambiguous(outcome @ Outcome::Released(_)) if grants.remembered => outcome,
            // The events cover everything since the first attempt.
            Submitted::Ambiguous(outcome) if applied && after.index <= grants.since => outcome,
            Submitted::Ambiguous(_) => return Err(SubmitError::FateUnknown),
        };
        let released = match outcome {
            Outcome::Released(released) => released.as_mut_slice(),
            Outcome::ForceReleased(released) => std::slice::from_mut(released),
            _ => &mut [],
        };
        for (lock, reason) in released.iter_mut().zip(reasons).filter(|(lock, _)| ended_unexplained(lock)) {
            lock.reason = reason;
        }
        Ok(submitted)
    }

    /// Answers a release of a stream whose outcome lacks a reason.
    pub(crate) async fn explain_release(
        &self,
        release: PendingRelease,
        submitted: Result<Submitted, SubmitError>,
    ) -> Result<v1::ReleaseResponse, CallError> {
        let submitted = self.explain(&release.grants, submitted, CallTime::begin(None, &self.options)).await;
        release.answer(submitted)
    }

    /// Releases locks by their tokens.
    pub(crate) async fn release(
        &self,
        message: v1::ReleaseRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::ReleaseResponse, CallError> {
        let (release, pending) = self.check_release(message)?;
        let release = Operation::Release(release);
        let mut submitted = self.node.submit_for(caller.principal, release, time.deadline()).await;
        if PendingRelease::lacks_reason(&submitted) {
            submitted = Box::pin(self.explain(&pending.grants, submitted, time)).await;
        }
        pending.answer(submitted)
    }

    /// Ends a grant by force.
    pub(crate) async fn force_release(
        &self,
        message: v1::ForceReleaseRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::ForceReleaseResponse, CallError> {
        self.check_health()?;
        let namespace = validate::namespace(message.namespace)?;
        let limits = self.limits(&namespace);
        validate::lock_name("name", &message.name)?;
        let token = validate::token("token", message.token)?;
        validate::reason(&message.reason, &limits)?;
        let grants = GrantsToEnd::new(&[HeldLock { name: message.name.clone(), token }], &self.node.state());
        let force = ForceRelease { namespace, name: message.name, token, reason: message.reason };
        let act = self.begin_act(caller, Act::ForceRelease(force.clone()));
        let ended = self.end_by_force(force, &grants, time, caller).await;
        act.end(&ended, |ended| if ended.released { "done" } else { "not_held" });
        ended
    }

    async fn end_by_force(
        &self,
        force: ForceRelease,
        grants: &GrantsToEnd,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::ForceReleaseResponse, CallError> {
        let submitted = self.node.submit_for(caller.principal, Operation::ForceRelease(force), time.deadline()).await;
        let submitted = Box::pin(self.explain(grants, submitted, time)).await?;
        match resolve_release(submitted)? {
            Outcome::ForceReleased(released) => Ok(convert::force_released(released)),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(CallError::ForeignOutcome { command: "ForceRelease" }),
        }
    }
}
