//! An acquire is granted at once, queued or refused. A request id has one effect, however often it is sent.

use super::claim::wanted;
use super::state::StateMachine;
use crate::tables::keys::WaiterId;
use crate::tables::ledger::BodyHash;
use crate::tables::rows::{self, RememberedRefusal, Request, RequestState};
use crate::validate::{self, limit_reached};
use crate::{Acquire, Ended, LEVEL_REPEATS, LeaseId, LeaseRequest, LossReason, Outcome, Refusal, Wait};

impl StateMachine {
    pub(super) fn acquire(&mut self, acquire: &Acquire) -> Result<Outcome, Refusal> {
        validate::identity(acquire)?;
        let id = acquire.request;
        self.tables.set_current_client(id.client);
        self.touch_request(id);
        self.hand_over();
        if let Some(mark) = self.answered_mark(id) {
            return Err(Refusal::AlreadyAnswered { counter: id.counter, mark });
        }
        let body = self.body_of(acquire);
        match self.tables.requests().get(&id) {
            Some(known) if !self.is_same_body(known, acquire, body) => Err(Refusal::BodyMismatch),
            Some(known) => {
                let known = known.clone();
                match self.acquire_known(acquire, &known)? {
                    Some(outcome) => Ok(outcome),
                    None => self.acquire_new(acquire, body),
                }
            }
            None => self.acquire_new(acquire, body),
        }
    }

    /// Answers a known request id with its effect as it is now. None: it has no lasting effect, and this later attempt
    /// is tried like a new request.
    fn acquire_known(&mut self, acquire: &Acquire, known: &Request) -> Result<Option<Outcome>, Refusal> {
        let id = acquire.request;
        let later = acquire.attempt > known.attempt;
        if let RequestState::Ended { reason: LossReason::Cancelled, token, .. } = known.state {
            if later {
                return Ok(None);
            }
            let until = self.remember_until();
            let reason = LossReason::Cancelled;
            let state = RequestState::Ended { reason, token, until };
            self.record_request(acquire, Request { state, ..known.clone() });
            return Ok(Some(Outcome::Ended(Ended { reason, token: rows::token(token) })));
        }
        if acquire.attempt < known.attempt {
            return Err(Refusal::Superseded { attempt: acquire.attempt, by: known.attempt });
        }
        let outcome = match &known.state {
            RequestState::Granted { .. } => {
                let state = known.state.clone().asked_again(self.notes_repeats());
                self.record_request(acquire, Request { attempt: acquire.attempt, state, ..known.clone() });
                Outcome::Granted(self.granted_now(id).expect("a granted request has a grant"))
            }
            RequestState::Waiting { waiter, .. } => return self.wait_again(acquire, known, *waiter).map(Some),
            RequestState::Held { .. } | RequestState::Refused { .. } | RequestState::Ended { token: None, .. }
                if later =>
            {
                return Ok(None);
            }
            RequestState::Held { .. } => {
                let state = RequestState::Held { until: self.remember_until() };
                self.record_request(acquire, Request { state, ..known.clone() });
                Outcome::Held(self.held_answer(acquire, &wanted(acquire)))
            }
            RequestState::Refused { refusal, .. } => {
                return self.remember_refusal(acquire, known.body, (**refusal).clone()).map(Some);
            }
            RequestState::Ended { reason, token, .. } => {
                let (reason, token) = (*reason, *token);
                let state = RequestState::Ended { reason, token, until: self.remember_until() };
                self.record_request(acquire, Request { attempt: acquire.attempt, state, ..known.clone() });
                Outcome::Ended(Ended { reason, token: rows::token(token) })
            }
        };
        Ok(Some(outcome))
    }

    /// The request waits. A later attempt re-arms its deadline and keeps its place. A later try gives up the place.
    fn wait_again(&mut self, acquire: &Acquire, known: &Request, waiter: WaiterId) -> Result<Outcome, Refusal> {
        if acquire.attempt > known.attempt {
            validate::wait(acquire.wait, &self.tables.limits(&acquire.namespace))?;
            let Wait::For { wait_ms } = acquire.wait else {
                return Ok(self.leave_queue(acquire, known.body, waiter));
            };
            self.tables.set_waiter_deadline(waiter, self.now().plus_ms(wait_ms));
            // The event ends the calls of earlier attempts, so only this call still waits.
            let state = known.state.clone().asked_again(false);
            self.record_request(acquire, Request { attempt: acquire.attempt, state, ..known.clone() });
            // No call waits for the event of a hold, and its client sends again every few seconds.
            if !matches!(acquire.lease, LeaseRequest::Hold { .. }) {
                self.emit_queued(acquire, waiter);
            }
        } else {
            let state = known.state.clone().asked_again(self.notes_repeats());
            self.record_request(acquire, Request { state, ..known.clone() });
        }
        Ok(Outcome::Queued(self.queued(waiter)))
    }

    /// Tries a request that has had no effect so far. Everything is checked before anything changes. A refusal that
    /// could turn out differently later is remembered.
    pub(super) fn acquire_new(&mut self, acquire: &Acquire, body: BodyHash) -> Result<Outcome, Refusal> {
        validate::new_acquire(acquire, &self.tables.limits(&acquire.namespace))?;
        let wanted = wanted(acquire);
        let session = match acquire.lease {
            LeaseRequest::Convert { token } => return self.convert(acquire, wanted, token, body),
            LeaseRequest::Session { session } => Some(session),
            LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => None,
        };
        if let Some(session) = session {
            self.touch_lease(session);
            // `touch_locks` does nothing if nothing can be due. A node that started later can know this when others do
            // not yet, because its deadline index is new. So the locks that were just freed are handed over here, on
            // all nodes alike.
            self.hand_over();
        }
        self.touch_locks(&wanted);
        self.check_room_for(acquire.request)?;
        if let Err(refusal) = self.check_open() {
            return self.remember_refusal(acquire, Some(body), RememberedRefusal::Refused(refusal));
        }
        if let Some(session) = session {
            match self.check_session(session, acquire) {
                Err(refusal @ Refusal::NoSession { .. }) => {
                    return self.remember_refusal(acquire, Some(body), RememberedRefusal::Refused(refusal));
                }
                checked => checked?,
            }
        }
        if let Some(refusal) = self.limit_conflict(&wanted) {
            return self.remember_refusal(acquire, Some(body), RememberedRefusal::Refused(refusal));
        }
        let at_once = wanted
            .iter()
            .all(|wanted| self.tables.locks().get(&wanted.lock).is_none_or(|lock| lock.admits_newcomer(wanted.mode)));
        if !at_once && acquire.wait == Wait::Try {
            return Ok(self.refuse_as_held(acquire, &wanted, body));
        }
        if let Some(refusal) = self.reached_limit(acquire, session, wanted.len()) {
            return self.remember_refusal(acquire, Some(body), RememberedRefusal::Refused(refusal));
        }
        let claim = self.claim(acquire, wanted);
        if at_once {
            let granted = self.grant(claim, acquire.attempt, Some(body), None);
            self.own_lease(acquire.lease, granted.lease, self.taker());
            // After the grant, so that the client always has a known request. Otherwise its entry in the table of
            // requests would be removed and made again each time.
            self.refresh_mark(acquire.request.client, acquire.lowest_unanswered);
            return Ok(Outcome::Granted(granted));
        }
        self.start_wait(acquire, claim, body)
    }

    fn check_session(&self, session: LeaseId, acquire: &Acquire) -> Result<(), Refusal> {
        let Some(lease) = self.tables.leases().get(&session).filter(|lease| lease.session.is_some()) else {
            return Err(Refusal::NoSession { session, reason: self.lease_end(session) });
        };
        let namespace = self.tables.namespace_of(lease);
        if **namespace != *acquire.namespace {
            return Err(validate::invalid("session", format!("was opened in a different namespace ({namespace})")));
        }
        Ok(())
    }

    /// The refusal for the first limit that leaves no room for the request, whether it would hold or wait.
    fn reached_limit(&self, acquire: &Acquire, session: Option<LeaseId>, locks: usize) -> Option<Refusal> {
        let limits = self.tables.limits(&acquire.namespace);
        match session {
            None if self.tables.leases_in(&acquire.namespace) >= limits.leases_max => {
                return Some(limit_reached("leases_max", limits.leases_max));
            }
            Some(session) if self.tables.locks_under(session) + locks > limits.locks_per_lease_max as usize => {
                return Some(limit_reached("locks_per_lease_max", u64::from(limits.locks_per_lease_max)));
            }
            _ => {}
        }
        let delays_max = self.bounds.lock_delays_max;
        let delays = if acquire.lock_delay_ms == 0 { 0 } else { locks };
        (delays > 0 && *self.tables.lock_delays() + delays > delays_max)
            .then(|| limit_reached("lock_delays_max", delays_max as u64))
    }

    fn notes_repeats(&self) -> bool {
        self.level() >= LEVEL_REPEATS
    }
}
