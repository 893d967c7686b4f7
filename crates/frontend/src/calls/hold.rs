//! Holds: one call that a client repeats to take locks, keep them, and hear of their loss (RULES.md, M95 to M98).
//!
//! Each send is one command. A call that is to last longer waits on this node for news of the hold, and counts no
//! renewal but that of its own command. So a node that is behind tells no time that the client does not have.

use std::time::Duration;

use leasehold_consensus::Submitted;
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
use crate::caller::Caller;
use crate::{CallError, convert, validate};

/// An answer takes at most so long, so that proxies do not take the connection for dead.
const PATIENCE_MAX: Duration = Duration::from_secs(10);
/// What a client has to leave of each time that a node tells, in thousandths, because clocks differ. It is left out of
/// what clients of holds are told.
const MARGIN_PER_MILLE: u64 = 2;

/// A hold that was checked.
struct Asked {
    hold: Hold,
    ttl_ms: u64,
    /// How long the answer may take.
    patience: Duration,
}

impl Calls {
    /// Takes locks, or keeps them.
    pub(crate) async fn hold(
        &self,
        message: v1::HoldRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::HoldResponse, CallError> {
        self.check_health()?;
        let asked = self.check_hold(message, &caller)?;
        if let Some(refused) = self.refuse_busy(&asked.hold, time, &caller).await? {
            return Ok(answer(refused));
        }
        let state = Box::pin(self.hold_on(asked, time, caller)).await?;
        Ok(answer(state))
    }

    fn check_hold(&self, message: v1::HoldRequest, caller: &Caller) -> Result<Asked, CallError> {
        let wait = Duration::from_millis(message.wait_ms.unwrap_or(0));
        let hold = {
            let namespace = validate::namespace(message.namespace.clone())?;
            let state = self.node.state();
            validate::hold(message, &namespace, caller.address, &state.limits(&namespace))?
        };
        if hold.token.is_none() {
            self.check_grants(hold.acquire.request)?;
            if hold.acquire.attempt <= 1 {
                self.memory.check()?;
            }
        }
        let LeaseRequest::Hold { ttl_ms } = hold.acquire.lease else { unreachable!("it was made so") };
        let patience = wait.min(Duration::from_millis(ttl_ms / 3)).min(PATIENCE_MAX);
        Ok(Asked { hold, ttl_ms, patience })
    }

    /// Answers a try on a held lock without a log entry, where "held" is all that the log could say (M23).
    async fn refuse_busy(&self, hold: &Hold, time: CallTime, caller: &Caller) -> Result<Option<State>, CallError> {
        let may_be_busy = hold.token.is_none()
            && hold.acquire.wait == Wait::Try
            && self.node.state().busy(&hold.acquire, LogTime(0)).is_some();
        if !may_be_busy || !Box::pin(self.stays_busy(&hold.acquire, time)).await {
            return Ok(None);
        }
        let held = self.busy(&hold.acquire, time, caller).await?;
        Ok(held.map(|held| self.refused(caller, convert::held(held))))
    }

    async fn hold_on(&self, asked: Asked, time: CallTime, caller: Caller) -> Result<State, CallError> {
        let Asked { hold, ttl_ms, patience } = asked;
        let request = hold.acquire.request;
        // Before the command is submitted, because this node may apply the grant before the outcome comes back.
        let waiting = if hold.acquire.wait == Wait::Try || hold.token.is_some() || patience.is_zero() {
            None
        } else {
            Some(self.followers.follow(Followed::Request(request))?)
        };
        let _share = waiting.as_ref().map(|_| self.quotas.waits.take(self.standing(caller.principal))).transpose()?;
        // For how long a waiting request keeps its place.
        let place_ms = if let Wait::For { wait_ms } = hold.acquire.wait { wait_ms } else { 0 };
        let has_it = hold.token.is_some();
        let end = time.begun() + patience;
        let names = hold.acquire.locks.iter().map(|lock| lock.name.clone()).collect::<Vec<_>>();
        let namespace = hold.acquire.namespace.clone();
        let waiting = waiting.map(|follower| (follower, hold.clone()));
        let operation = Operation::Hold(hold);
        match self.node.submit_for(caller.principal, operation, time.deadline()).await?.certain()? {
            Outcome::Granted(granted) if has_it && !patience.is_zero() => {
                let follower = self.followers.follow(Followed::Lease(granted.lease));
                // From here on nothing is missed, and what came before stands in the tables.
                let known = self.node.state().request(request);
                if let RequestView::Ended { ended, .. } = known {
                    return Ok(self.lost(ended, &namespace, &names));
                }
                let held = holding(&granted, &names, granted.left_ms);
                // The renewal is committed. If the call cannot wait (`waits_max`, or shutdown), it returns at once.
                let Ok(follower) = follower else { return Ok(held) };
                Ok(until_lost(follower, end, held).await)
            }
            Outcome::Granted(granted) => Ok(holding(&granted, &names, granted.left_ms)),
            Outcome::Queued(queued) => {
                let kept = |ahead| State::Waiting(v1::HoldWaiting { ttl_ms: safe(place_ms), ahead });
                let Some((mut follower, hold)) = waiting else { return Ok(kept(queued.ahead)) };
                Ok(match timeout_at(end, follower.news()).await {
                    // The lease lasts as long as the queue position, which this request extended by the whole TTL.
                    Ok(News::Granted(granted, at))
                        if ttl_ms <= place_ms && at.plus_ms(granted.left_ms) >= queued.deadline =>
                    {
                        holding(&granted, &names, ttl_ms)
                    }
                    Ok(News::Granted(granted, _)) => {
                        let granted = self.extend(hold, granted, &caller).await;
                        holding(&granted, &names, ttl_ms.min(granted.left_ms))
                    }
                    Ok(News::WaitEnded(LossReason::Released)) => lost(Some(LossReason::Released), String::new()),
                    Ok(News::WaitEnded(_)) => State::Waiting(v1::HoldWaiting::default()),
                    // Waiters ahead may have left meanwhile.
                    _ => kept(self.node.state().ahead_of(request).map_or(queued.ahead, |now| now.min(queued.ahead))),
                })
            }
            Outcome::Ended(ended) => Ok(self.lost(ended, &namespace, &names)),
            Outcome::Held(held) => Ok(self.refused(&caller, convert::held(held))),
            Outcome::Deadlock(deadlock) => Ok(self.refused(&caller, convert::deadlock(deadlock))),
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
        self.check_health()?;
        let request = validate::hold_id(&message.id)?;
        if caller.principal.is_none() {
            // The log takes a command without a name for one of a node.
            caller.check_known(&self.node.state())?;
        }
        let end = Operation::EndHold(EndHold { request });
        let outcome = match self.node.submit_for(caller.principal, end, time.deadline()).await? {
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

fn answer(state: State) -> v1::HoldResponse {
    v1::HoldResponse { state: Some(state) }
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
