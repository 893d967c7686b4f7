//! Holds: one call that a client repeats to take locks, keep them, and hear of their loss (RULES.md, M95 to M98).
//!
//! Each send is one command. A call that is to last longer waits on this node for news of the hold, and counts no
//! renewal but that of its own command. So a node that is behind tells no time that the client does not have.

use std::time::Duration;

use leasehold_consensus::{SubmitError, Submitted};
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::hold_refused::Reason;
use leasehold_proto::v1::hold_response::State;
use leasehold_state_machine::{
    EndHold, Ended, Granted, Hold, LeaseRequest, LogTime, LossReason, Operation, Outcome, Refusal, RequestView,
    StateMachine, Wait,
};
use tokio::time::{Instant, timeout_at};

use super::followers::{Followed, Follower, News};
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::CallError;
use crate::{convert, validate};

/// An answer takes at most so long, so that proxies do not take the connection for dead.
const PATIENCE_MAX: Duration = Duration::from_secs(10);
/// What a client has to leave of each time that a node tells, in thousandths, because clocks differ. It is left out of
/// what clients of holds are told.
const MARGIN_PER_MILLE: u64 = 2;

/// A valid hold request.
pub(crate) struct CheckedHold {
    hold: Hold,
    ttl_ms: u64,
    /// How long the response may wait for a grant or a loss.
    patience: Duration,
    /// A try-lock on a lock that this node sees as held.
    may_be_busy: bool,
}

/// What the response to a submitted hold needs from its request.
pub(crate) struct PendingHold {
    namespace: String,
    names: Vec<String>,
    /// How long a waiting request keeps its queue position.
    place_ms: u64,
}

impl CheckedHold {
    /// Whether [`Self::into_command`] and [`Calls::hold_state`] can take the place of [`Calls::run_hold`].
    pub(crate) fn is_one_command(&self) -> bool {
        self.patience.is_zero() && !self.may_be_busy
    }

    pub(crate) fn into_command(self) -> (Operation, PendingHold) {
        let acquire = &self.hold.acquire;
        let pending = PendingHold {
            namespace: acquire.namespace.clone(),
            names: acquire.locks.iter().map(|lock| lock.name.clone()).collect(),
            place_ms: if let Wait::For { wait_ms } = acquire.wait { wait_ms } else { 0 },
        };
        (Operation::Hold(self.hold), pending)
    }
}

impl PendingHold {
    fn waiting(&self, ahead: u32) -> State {
        State::Waiting(v1::HoldWaiting { ttl_ms: safe(self.place_ms), ahead })
    }
}

impl Calls {
    /// Takes locks, or keeps them.
    pub(crate) async fn hold(
        &self,
        message: v1::HoldRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::HoldResponse, CallError> {
        let checked = self.check_hold(message, &caller)?;
        Ok(v1::HoldResponse { state: Some(self.run_hold(checked, time, caller).await?) })
    }

    pub(crate) fn check_hold(&self, message: v1::HoldRequest, caller: &Caller) -> Result<CheckedHold, CallError> {
        self.check_health()?;
        let wait = Duration::from_millis(message.wait_ms.unwrap_or(0));
        let namespace = validate::namespace(message.namespace.clone())?;
        let state = self.node.state();
        let hold = validate::hold(message, &namespace, caller.address, &state.limits(&namespace))?;
        let may_be_busy =
            hold.token.is_none() && hold.acquire.wait == Wait::Try && state.busy(&hold.acquire, LogTime(0)).is_some();
        drop(state);
        if hold.token.is_none() {
            self.check_grants(hold.acquire.request)?;
            if hold.acquire.attempt <= 1 {
                self.memory.check()?;
            }
        }
        let LeaseRequest::Hold { ttl_ms } = hold.acquire.lease else { unreachable!("it was made so") };
        let patience = wait.min(Duration::from_millis(ttl_ms / 3)).min(PATIENCE_MAX);
        Ok(CheckedHold { hold, ttl_ms, patience, may_be_busy })
    }

    pub(crate) async fn run_hold(
        &self,
        checked: CheckedHold,
        time: CallTime,
        caller: Caller,
    ) -> Result<State, CallError> {
        // The rare paths are boxed, to keep the future of the common one small.
        if checked.may_be_busy
            && let Some(refused) = Box::pin(self.refuse_busy(&checked.hold, time, &caller)).await?
        {
            return Ok(refused);
        }
        if !checked.patience.is_zero() {
            return Box::pin(self.long_poll(checked, time, caller)).await;
        }
        let (operation, pending) = checked.into_command();
        let submitted = self.node.submit_for(caller.principal, operation, time.deadline()).await;
        self.hold_state(&pending, submitted, &caller)
    }

    /// Answers a try on a held lock without a log entry, where "held" is all that the log could say (M23).
    async fn refuse_busy(&self, hold: &Hold, time: CallTime, caller: &Caller) -> Result<Option<State>, CallError> {
        if !self.stays_busy(&hold.acquire, time).await {
            return Ok(None);
        }
        let held = self.busy(&hold.acquire, time, caller).await?;
        Ok(held.map(|held| self.refused(caller, convert::held(held))))
    }

    /// Submits a hold, and then waits for its grant or its loss.
    async fn long_poll(&self, checked: CheckedHold, time: CallTime, caller: Caller) -> Result<State, CallError> {
        let CheckedHold { ref hold, ttl_ms, patience, .. } = checked;
        let (request, has_it) = (hold.acquire.request, hold.token.is_some());
        // Before the command is submitted, because this node may apply the grant before the outcome comes back.
        let waiting =
            if has_it { None } else { Some((self.followers.follow(Followed::Request(request))?, hold.clone())) };
        let _share = waiting.as_ref().map(|_| self.quotas.waits.take(self.standing(caller.principal))).transpose()?;
        let end = time.begun() + patience;
        let (operation, pending) = checked.into_command();
        let PendingHold { namespace, names, place_ms } = &pending;
        match (self.node.submit_for(caller.principal, operation, time.deadline()).await, waiting) {
            (Ok(Submitted::Certain(Outcome::Granted(granted))), None) => {
                let follower = self.followers.follow(Followed::Lease(granted.lease));
                // From here on nothing is missed, and what came before stands in the tables.
                let known = self.node.state().request(request);
                if let RequestView::Ended { ended, .. } = known {
                    return Ok(self.lost(ended, namespace, names));
                }
                let held = holding(&granted, names, granted.left_ms);
                // The renewal is committed. If the call cannot wait (`waits_max`, or shutdown), it returns at once.
                let Ok(follower) = follower else { return Ok(held) };
                Ok(until_lost(follower, end, held).await)
            }
            (Ok(Submitted::Certain(Outcome::Queued(queued))), Some((mut follower, hold))) => {
                Ok(match timeout_at(end, follower.news()).await {
                    // The lease lasts as long as the queue position, which this request extended by the whole TTL.
                    Ok(News::Granted(granted, at))
                        if ttl_ms <= *place_ms && at.plus_ms(granted.left_ms) >= queued.deadline =>
                    {
                        holding(&granted, names, ttl_ms)
                    }
                    Ok(News::Granted(granted, _)) => {
                        let granted = self.extend(hold, granted, &caller).await;
                        holding(&granted, names, ttl_ms.min(granted.left_ms))
                    }
                    Ok(News::WaitEnded(LossReason::Released)) => lost(Some(LossReason::Released), String::new()),
                    Ok(News::WaitEnded(_)) => State::Waiting(v1::HoldWaiting::default()),
                    // Waiters ahead may have left meanwhile.
                    _ => pending.waiting(self.node.state().ahead_of(request).unwrap_or(u32::MAX).min(queued.ahead)),
                })
            }
            (submitted, _) => self.hold_state(&pending, submitted, &caller),
        }
    }

    /// The state of a hold right after its command.
    pub(crate) fn hold_state(
        &self,
        pending: &PendingHold,
        submitted: Result<Submitted, SubmitError>,
        caller: &Caller,
    ) -> Result<State, CallError> {
        match submitted?.certain()? {
            Outcome::Granted(granted) => Ok(holding(&granted, &pending.names, granted.left_ms)),
            Outcome::Queued(queued) => Ok(pending.waiting(queued.ahead)),
            Outcome::Ended(ended) => Ok(self.lost(ended, &pending.namespace, &pending.names)),
            Outcome::Held(held) => Ok(self.refused(caller, convert::held(held))),
            Outcome::Deadlock(deadlock) => Ok(self.refused(caller, convert::deadlock(deadlock))),
            Outcome::Refused(Refusal::NotHeld { reason, .. }) => Ok(lost(reason, String::new())),
            // A later send counts, and this one was on its way for long.
            Outcome::Refused(Refusal::Superseded { .. }) => Ok(State::Waiting(v1::HoldWaiting::default())),
            Outcome::Refused(Refusal::BodyMismatch) => {
                let problem = "already in use by a hold with a different lock set, namespace, lock delay, actor or \
                     principal: use a new id";
                Err(CallError::invalid("id", problem))
            }
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(CallError::ForeignOutcome { command: "Hold" }),
        }
    }

    /// Extends a grant from the queue to the full TTL, because its client is still waiting for the answer. If that
    /// fails, the client gets the shorter time, and its next request extends it.
    async fn extend(&self, hold: Hold, granted: Granted, caller: &Caller) -> Granted {
        // The wait may have used up the time of the call.
        let time = CallTime::begin(None, self.options());
        let renewal = Operation::Hold(Hold { token: granted.grants.first().map(|grant| grant.token), ..hold });
        match self.node.submit_for(caller.principal, renewal, time.deadline()).await {
            Ok(Submitted::Certain(Outcome::Granted(extended))) => extended,
            _ => granted,
        }
    }

    fn refused(&self, caller: &Caller, response: v1::AcquireResponse) -> State {
        let reason = match self.mask_acquired(caller, response).result {
            Some(AcquireResult::Held(held)) => Some(Reason::Held(held)),
            Some(AcquireResult::Deadlock(deadlock)) => Some(Reason::Deadlock(deadlock)),
            _ => None,
        };
        State::Refused(v1::HoldRefused { reason })
    }

    fn lost(&self, ended: Ended, namespace: &str, names: &[String]) -> State {
        let note = ended.token.and_then(|first| {
            let tokens = first.0..first.0 + names.len() as u64;
            let state = self.node.state();
            names.iter().find_map(|name| note_of(&state, namespace, name, &tokens))
        });
        lost(Some(ended.reason), note.unwrap_or_default())
    }

    /// Ends a hold, also one that is not known yet.
    pub(crate) async fn end_hold(
        &self,
        message: v1::EndHoldRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::EndHoldResponse, CallError> {
        let end = self.check_end_hold(&message, &caller)?;
        end_hold_response(self.node.submit_for(caller.principal, end, time.deadline()).await)
    }

    pub(crate) fn check_end_hold(&self, message: &v1::EndHoldRequest, caller: &Caller) -> Result<Operation, CallError> {
        self.check_health()?;
        let request = validate::hold_id(&message.id)?;
        if caller.principal.is_none() {
            // The log takes a command without a name for one of a node.
            caller.check_known(&self.node.state())?;
        }
        Ok(Operation::EndHold(EndHold { request }))
    }
}

pub(crate) fn end_hold_response(submitted: Result<Submitted, SubmitError>) -> Result<v1::EndHoldResponse, CallError> {
    let outcome = match submitted? {
        // Every attempt of `EndHold` reports how the hold ended, even if an earlier attempt ended it.
        Submitted::Ambiguous(outcome @ Outcome::Released(_)) => outcome,
        submitted => submitted.certain()?,
    };
    match outcome {
        Outcome::Released(released) => {
            let one = released.first();
            let reason = convert::loss_reason(one.and_then(|one| one.reason)).into();
            Ok(v1::EndHoldResponse { released: one.is_some_and(|one| one.released), reason })
        }
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => Err(CallError::ForeignOutcome { command: "EndHold" }),
    }
}

/// Waits until locks are lost that the client has.
async fn until_lost(mut follower: Follower, end: Instant, held: State) -> State {
    match timeout_at(end, follower.news()).await {
        Ok(News::Lost { reason, note }) => lost(Some(reason), note),
        _ => held,
    }
}

fn note_of(state: &StateMachine, namespace: &str, name: &str, tokens: &std::ops::Range<u64>) -> Option<String> {
    let loss = state.lock_head(namespace, name, 0)?.last_lost?;
    (tokens.contains(&loss.token.0) && !loss.note.is_empty()).then_some(loss.note)
}

/// The grants in the order of `names`, which may differ between the requests of a hold.
fn holding(granted: &Granted, names: &[String], ttl_ms: u64) -> State {
    let mut grants = convert::grants(&granted.grants);
    grants.sort_by_key(|grant| names.iter().position(|name| *name == grant.name));
    State::Held(v1::HoldHeld { grants, ttl_ms: safe(ttl_ms) })
}

fn lost(reason: Option<LossReason>, note: String) -> State {
    State::Lost(v1::HoldLost { reason: convert::loss_reason(reason).into(), note })
}

/// What a client may count of a time.
fn safe(ttl_ms: u64) -> u64 {
    ttl_ms.saturating_sub((ttl_ms * MARGIN_PER_MILLE).div_ceil(1_000))
}
