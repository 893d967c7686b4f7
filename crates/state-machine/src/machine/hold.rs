//! A hold: an acquire whose sends renew its lease (RULES.md, M95 to M98).
//!
//! The client says which locks it wants, again and again, and is told how things are. Underneath are the request, the
//! wait and the lease of any acquire.

use std::borrow::Cow;

use super::StateMachine;
use super::ledger::BodyHash;
use super::rows::{self, RequestState};
use super::validate::{self, invalid};
use crate::{
    Acquire, Attempt, Denied, EndHold, Ended, FencingToken, Hold, LeaseRequest, LossReason, Outcome, Refusal, Released,
    RenewLease, Renewed, RequestId, Wait,
};

/// The attempt with which the end of a hold is remembered. No other one follows it.
const ENDED: Attempt = Attempt::MAX;

impl StateMachine {
    /// Renews the lease if the request has its locks. Otherwise this is the next attempt of the acquire, unless the
    /// client had the locks before.
    pub(super) fn hold(&mut self, hold: &Hold) -> Result<Outcome, Refusal> {
        let acquire = &hold.acquire;
        let LeaseRequest::Hold { ttl_ms } = acquire.lease else {
            return Err(invalid("lease", "must be that of a hold"));
        };
        let id = acquire.request;
        self.tables.set_current_client(id.client);
        self.touch_request(id);
        self.hand_over();
        let known = self.tables.requests.get(&id).map(|known| (known.attempt, known.body, &known.state));
        let attempt = match known {
            Some((_, body, _)) if body.is_some_and(|body| body != self.body_of(acquire)) => {
                return Err(Refusal::BodyMismatch);
            }
            Some((_, _, RequestState::Granted { .. })) => return self.keep(id, ttl_ms),
            Some((attempt, body, RequestState::Ended { reason, token, .. })) if attempt == ENDED || token.is_some() => {
                let ended = Ended { reason: *reason, token: rows::token(*token) };
                self.close_request(id, body, ended);
                return Ok(Outcome::Ended(ended));
            }
            _ if hold.token.is_some() => return Err(self.no_longer_held(hold)),
            // A client that waits goes on with it by each send, even if it does not count them.
            Some((attempt, ..)) if acquire.attempt == 0 || acquire.wait != Wait::Try => (attempt + 1).min(ENDED - 1),
            _ => acquire.attempt.max(1),
        };
        if attempt == ENDED {
            return Err(invalid("send", format!("is above {}", ENDED - 1)));
        }
        let acquire: Cow<'_, Acquire> = if attempt == acquire.attempt {
            Cow::Borrowed(acquire)
        } else {
            Cow::Owned(Acquire { attempt, ..acquire.clone() })
        };
        self.acquire(&acquire)
    }

    /// The request has its locks. An earlier attempt that comes late renews them, too, which does no harm.
    fn keep(&mut self, id: RequestId, ttl_ms: u64) -> Result<Outcome, Refusal> {
        let lease = self.lease_of(id).expect("a granted request has a grant");
        match self.renewal(&RenewLease { lease, ttl_ms: Some(ttl_ms), exact: None }, false) {
            Ok(renewal) => self.perform(&renewal),
            Err(Renewed::TtlOutOfRange { min_ms, max_ms }) => {
                return Err(invalid("ttl_ms", format!("is {ttl_ms}, {min_ms} to {max_ms} are allowed")));
            }
            Err(_) => return Err(Refusal::Denied(Denied::NotOwner)),
        };
        Ok(Outcome::Granted(self.granted_now(id).expect("a granted request has a grant")))
    }

    /// The client had the locks, and the end of its request is no longer remembered.
    fn no_longer_held(&self, hold: &Hold) -> Refusal {
        let token = hold.token.unwrap_or_default();
        let reason = self.tables.losses.of_token(token).map(|(_, loss)| loss.reason);
        let name = hold.acquire.locks.first().map(|lock| lock.name.clone()).unwrap_or_default();
        Refusal::NotHeld { token, name, reason }
    }

    /// Ends a hold for good, whatever attempts still come. A repeated command is told the same.
    pub(super) fn end_hold(&mut self, end: &EndHold) -> Result<Outcome, Refusal> {
        let id = end.request;
        validate::request_id(id)?;
        self.touch_request(id);
        self.hand_over();
        let known = self.tables.requests.get(&id).cloned();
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
        let is_released = reason == LossReason::Released;
        Ok(Outcome::Released(vec![Released {
            released: is_released,
            reason: (!is_released).then_some(reason),
            still_held: false,
        }]))
    }

    /// Remembers the end of a hold as that of its last possible attempt.
    fn close_request(&mut self, id: RequestId, body: Option<BodyHash>, ended: Ended) {
        if self.answered_mark(id).is_none() {
            self.put_tombstone(id, ENDED, body, ended.reason, ended.token);
        }
        self.refresh_mark(id.client, 0);
    }
}
