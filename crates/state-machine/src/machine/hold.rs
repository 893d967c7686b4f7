//! A hold: an acquire whose sends renew its lease (RULES.md, M95 to M98).
//!
//! The client says which locks it wants, again and again, and is told how things are. Underneath are the request, the
//! wait and the lease of any acquire.

use std::borrow::Cow;

use super::state::StateMachine;
use crate::tables::ledger::BodyHash;
use crate::tables::rows::{self, Request, RequestState};
use crate::validate::{self, invalid};
use crate::{
    Acquire, Attempt, Denied, EARLY_RELEASES_SHARE, EndHold, Ended, FencingToken, Hold, LEVEL_HOLD_ORDER, LeaseRequest,
    LogTime, LossReason, Outcome, REMEMBER_EARLY_RELEASE_MS, Refusal, Released, RenewLease, Renewed, RequestId, Wait,
};

/// The attempt with which the end of a hold is remembered. No other one follows it.
const ENDED: Attempt = Attempt::MAX;

impl StateMachine {
    /// Renews the lease if the request has its locks. Otherwise this is the next attempt of the acquire, unless the
    /// client had the locks before.
    pub(super) fn hold(&mut self, hold: &Hold) -> Result<Outcome, Refusal> {
        let acquire = &hold.acquire;
        let LeaseRequest::Hold { ttl_ms } = acquire.lease else {
            return Err(invalid("lease", "must be a hold lease"));
        };
        let id = acquire.request;
        self.tables.set_current_client(id.client);
        self.touch_request(id);
        self.hand_over();
        let known = self.tables.requests().get(&id);
        if known.is_some_and(|known| !self.is_same_body(known, acquire, self.body_of(acquire))) {
            return Err(Refusal::BodyMismatch);
        }
        match known.map(|known| (known.attempt, known.body, &known.state)) {
            Some((_, _, RequestState::Granted { .. })) => self.keep(id, ttl_ms),
            Some((attempt, body, RequestState::Ended { reason, token, .. })) if attempt == ENDED || token.is_some() => {
                let ended = Ended { reason: *reason, token: rows::token(*token) };
                self.close_request(id, body, ended);
                Ok(Outcome::Ended(ended))
            }
            _ if hold.token.is_some() => Err(self.no_longer_held(hold)),
            Some(_) if self.level() >= LEVEL_HOLD_ORDER => self.ask_again(acquire),
            // Below that level, requests count in the order of their arrival.
            Some((attempt, ..)) if acquire.attempt == 0 || acquire.wait != Wait::Try => {
                self.acquire(&*as_attempt(acquire, (attempt + 1).min(ENDED - 1))?)
            }
            _ => self.acquire(&*as_attempt(acquire, acquire.attempt.max(1))?),
        }
    }

    /// Another request of a hold that does not have its locks. The one with the greatest `send` decides whether the
    /// hold waits, and with which TTL. A request without a `send`, or with the same one, counts as the newest.
    fn ask_again(&mut self, sent: &Acquire) -> Result<Outcome, Refusal> {
        let known = self.tables.requests().get(&sent.request).expect("the hold is known").clone();
        let is_late = (1..known.attempt).contains(&sent.attempt);
        let is_same_try = sent.attempt == known.attempt && sent.wait == Wait::Try;
        let acquire = as_attempt(sent, sent.attempt.max(known.attempt))?;
        match known.state {
            RequestState::Waiting { waiter, .. } => {
                validate::new_acquire(&acquire, &self.tables.limits(&acquire.namespace))?;
                match acquire.wait {
                    Wait::Try if !is_late => return Ok(self.leave_queue(&acquire, known.body, waiter)),
                    Wait::Try => {}
                    // As with a lease, every request extends the time, and none takes back what was promised.
                    Wait::For { wait_ms } => {
                        let deadline = self.queued(waiter).deadline.max(self.now().plus_ms(wait_ms));
                        self.tables.set_waiter_deadline(waiter, deadline);
                    }
                }
                if !is_late {
                    self.tables.set_waiter_lease(waiter, acquire.lease);
                }
                self.record_request(&acquire, Request { attempt: acquire.attempt, ..known });
                Ok(Outcome::Queued(self.queued(waiter)))
            }
            // The refusal stands. A copy must not take a lock that its client has given up on.
            RequestState::Held { .. } | RequestState::Refused { .. } if is_late || is_same_try => {
                self.acquire(&acquire)
            }
            _ if is_late => Err(Refusal::Superseded { attempt: sent.attempt, by: known.attempt }),
            _ => self.acquire_new(&acquire, self.body_of(&acquire)),
        }
    }

    /// The request has its locks. An earlier attempt that comes late renews them, too, which does no harm.
    fn keep(&mut self, id: RequestId, ttl_ms: u64) -> Result<Outcome, Refusal> {
        let lease = self.lease_of(id).expect("a granted request has a grant");
        match self.renewal(&RenewLease { lease, ttl_ms: Some(ttl_ms), exact: None }, false) {
            Ok(renewal) => self.perform(&renewal),
            Err(Renewed::TtlOutOfRange { min_ms, max_ms }) => {
                return Err(validate::ttl_out_of_range(ttl_ms, min_ms, max_ms));
            }
            Err(_) => return Err(Refusal::Denied(Denied::NotOwner)),
        };
        Ok(Outcome::Granted(self.granted_now(id).expect("a granted request has a grant")))
    }

    /// The client had the locks, and the end of its request is no longer remembered.
    fn no_longer_held(&self, hold: &Hold) -> Refusal {
        let token = hold.token.unwrap_or_default();
        let reason = self.tables.losses().of_token(token).map(|(_, loss)| loss.reason);
        let name = hold.acquire.locks.first().map(|lock| lock.name.clone()).unwrap_or_default();
        Refusal::NotHeld { token, name, reason }
    }

    /// Ends a hold for good, whatever attempts still come. A repeated command is told the same.
    pub(super) fn end_hold(&mut self, end: &EndHold) -> Result<Outcome, Refusal> {
        let id = end.request;
        validate::request_id(id)?;
        self.tables.set_current_client(id.client);
        self.touch_request(id);
        self.hand_over();
        let known = self.tables.requests().get(&id).cloned();
        let body = known.as_ref().and_then(|known| known.body);
        let (reason, token) = match known.map(|known| known.state) {
            None => {
                self.check_room_for(id)?;
                (LossReason::Released, None)
            }
            Some(RequestState::Waiting { waiter, .. }) => {
                self.end_waiter(waiter, LossReason::Released, false);
                (LossReason::Released, None)
            }
            Some(RequestState::Granted { first, .. }) => {
                let tokens: Vec<FencingToken> = self.live_grants(id).map(|(token, _)| token).collect();
                for token in tokens {
                    self.end_grant(token, LossReason::Released, "");
                }
                (LossReason::Released, Some(first))
            }
            Some(RequestState::Held { .. } | RequestState::Refused { .. }) => (LossReason::Released, None),
            Some(RequestState::Ended { reason, token: Some(token), .. }) => (reason, Some(FencingToken(token.get()))),
            Some(RequestState::Ended { .. }) => (LossReason::Released, None),
        };
        self.close_request(id, body, Ended { reason, token });
        let reason = (reason != LossReason::Released).then_some(reason);
        // An unknown id may belong to a hold that expired long ago.
        let is_unknown = body.is_none() && self.level() >= LEVEL_HOLD_ORDER;
        Ok(Outcome::Released(vec![Released { released: reason.is_none() && !is_unknown, reason, still_held: false }]))
    }

    /// Remembers the end of a hold as that of its last possible attempt.
    fn close_request(&mut self, id: RequestId, body: Option<BodyHash>, ended: Ended) {
        if self.answered_mark(id).is_none() {
            let until = if body.is_none() { self.remember_early_release_until(id) } else { self.remember_until() };
            let state = RequestState::ended(ended.reason, ended.token, until);
            self.tables.put_request(id, Request::new(ENDED, body, state));
        }
        self.refresh_mark(id.client, 0);
    }

    /// Until when an id is remembered that was released before any of its requests arrived.
    fn remember_early_release_until(&self, id: RequestId) -> LogTime {
        if self.level() < LEVEL_HOLD_ORDER {
            return self.remember_until();
        }
        if self.tables.requests().len() < self.bounds.requests_max / EARLY_RELEASES_SHARE {
            return self.now().plus_ms(REMEMBER_EARLY_RELEASE_MS);
        }
        let promised = self.tables.requests().get(&id).and_then(Request::forget_after);
        promised.unwrap_or(LogTime(0)).max(self.remember_until())
    }
}

/// The same acquire as this attempt.
fn as_attempt(acquire: &Acquire, attempt: Attempt) -> Result<Cow<'_, Acquire>, Refusal> {
    match attempt {
        ENDED => Err(invalid("send", format!("must be at most {}", ENDED - 1))),
        _ if attempt == acquire.attempt => Ok(Cow::Borrowed(acquire)),
        _ => Ok(Cow::Owned(Acquire { attempt, ..acquire.clone() })),
    }
}
