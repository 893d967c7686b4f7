//! An acquire is granted at once, queued or refused. A request id has one effect, however often it is sent.
//!
//! Every wait ends after `wait_ms_max`, also under a session, and its client arms it again. A blocked request for
//! several locks keeps all of them idle, so all requests have the same bound.

use super::StateMachine;
use super::{validate, validate::limit_reached};
use crate::tables::keys::{LockKey, WaiterId};
use crate::tables::ledger::{BodyHash, Stamp, salted_hash};
use crate::tables::rows;
use crate::tables::rows::{Claim, Extra, Extras, RememberedRefusal, Request, RequestState, Waiter, Wanted};
use crate::{
    Acquire, Ended, EventKind, HELD_HOLDERS_MAX, Held, HolderView, LEVEL_HOLD_ORDER, LEVEL_REPEATS, LeaseId,
    LeaseRequest, LockRequest, LossReason, Outcome, Queued, Refusal, Wait, codec,
};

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
        match self.tables.requests.get(&id) {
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

    /// Ends a wait because its client now only tries.
    pub(super) fn leave_queue(&mut self, acquire: &Acquire, body: Option<BodyHash>, waiter: WaiterId) -> Outcome {
        self.end_waiter(waiter, LossReason::Cancelled, false);
        self.hand_over();
        let state = RequestState::Held { until: self.remember_until() };
        self.record_request(acquire, Request::new(acquire.attempt, body, state));
        Outcome::Held(self.held_answer(acquire, &wanted(acquire)))
    }

    /// The position and the deadline of a waiter.
    pub(super) fn queued(&self, id: WaiterId) -> Queued {
        let Waiter { claim, deadline, .. } = self.tables.waiters.get(&id).expect("a waiting request has a waiter");
        let ahead = |wanted: &Wanted| self.tables.locks.get(&wanted.lock).map_or(0, |lock| lock.count_ahead_of(id));
        let ahead = claim.wanted.iter().map(ahead).max().unwrap_or(0);
        Queued { ahead: u32::try_from(ahead).unwrap_or(u32::MAX), deadline: *deadline }
    }

    /// Tries a request that has had no effect so far. Everything is checked before anything changes. A refusal that
    /// could turn out differently later is remembered.
    pub(super) fn acquire_new(&mut self, acquire: &Acquire, body: BodyHash) -> Result<Outcome, Refusal> {
        validate::acquire(acquire, &self.tables.limits(&acquire.namespace))?;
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
            .all(|wanted| self.tables.locks.get(&wanted.lock).is_none_or(|lock| lock.admits_newcomer(wanted.mode)));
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

    /// Refuses a try because a lock is held. This is an ordinary answer.
    pub(super) fn refuse_as_held(&mut self, acquire: &Acquire, wanted: &[Wanted], body: BodyHash) -> Outcome {
        let state = RequestState::Held { until: self.remember_until() };
        self.record_request(acquire, Request::new(acquire.attempt, Some(body), state));
        Outcome::Held(self.held_answer(acquire, wanted))
    }

    /// Queues the request, unless a queue is full or the wait would close a cycle.
    pub(super) fn start_wait(&mut self, acquire: &Acquire, claim: Claim, body: BodyHash) -> Result<Outcome, Refusal> {
        let waiters_max = self.tables.limits(&acquire.namespace).waiters_per_lock_max;
        if self.longest_queue(&claim.wanted) >= waiters_max {
            let refusal = limit_reached("waiters_per_lock_max", u64::from(waiters_max));
            return self.remember_refusal(acquire, Some(body), RememberedRefusal::Refused(refusal));
        }
        if let Some(deadlock) = self.tables.deadlock(&claim, &mut self.search_steps_left) {
            return self.remember_refusal(acquire, Some(body), RememberedRefusal::Deadlock(deadlock));
        }
        Ok(self.enqueue(acquire, claim, body))
    }

    /// Refuses the request and remembers the answer. A copy of this attempt, or a delayed earlier one, gets nothing
    /// even if things have changed, because no caller waits for it. A later attempt is tried anew. Of a long cycle only
    /// the first steps are remembered.
    pub(super) fn remember_refusal(
        &mut self,
        acquire: &Acquire,
        body: Option<BodyHash>,
        refusal: RememberedRefusal,
    ) -> Result<Outcome, Refusal> {
        let remembered = match &refusal {
            RememberedRefusal::Refused(_) => refusal.clone(),
            RememberedRefusal::Deadlock(deadlock) => RememberedRefusal::Deadlock(deadlock.to_repeat()),
        };
        let state = RequestState::Refused { refusal: Box::new(remembered), until: self.remember_until() };
        self.record_request(acquire, Request::new(acquire.attempt, body, state));
        match refusal {
            RememberedRefusal::Refused(refusal) => Err(refusal),
            RememberedRefusal::Deadlock(deadlock) => Ok(Outcome::Deadlock(deadlock)),
        }
    }

    fn check_session(&self, session: LeaseId, acquire: &Acquire) -> Result<(), Refusal> {
        let Some(lease) = self.tables.leases.get(&session).filter(|lease| lease.session.is_some()) else {
            return Err(Refusal::NoSession { session, reason: self.lease_end(session) });
        };
        let namespace = self.tables.namespace_of(lease);
        if **namespace != *acquire.namespace {
            return Err(validate::invalid("session", format!("was opened in another namespace, {namespace}")));
        }
        Ok(())
    }

    /// The refusal for the first lock that is in use with another limit of permits.
    pub(super) fn limit_conflict(&self, wanted: &[Wanted]) -> Option<Refusal> {
        wanted.iter().find_map(|wanted| {
            let asked = wanted.mode.limit()?;
            let limit = self.tables.locks.get(&wanted.lock)?.conflicting_limit(wanted.mode)?;
            let name = wanted.lock.name().to_owned();
            Some(Refusal::LimitConflict { name, limit, asked })
        })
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
        (delays > 0 && self.tables.lock_delays + delays > delays_max)
            .then(|| limit_reached("lock_delays_max", delays_max as u64))
    }

    fn enqueue(&mut self, acquire: &Acquire, mut claim: Claim, body: BodyHash) -> Outcome {
        for wanted in &mut claim.wanted {
            wanted.lock = self.tables.intern_lock(wanted.lock.clone());
        }
        let Wait::For { wait_ms } = acquire.wait else { unreachable!("a try does not queue") };
        let since = self.now();
        let deadline = since.plus_ms(wait_ms);
        let ahead = if claim.converts().is_some() { 0 } else { self.longest_queue(&claim.wanted) };
        let id = WaiterId(self.tables.header.next_waiter);
        self.tables.header.next_waiter += 1;
        self.tables.insert_waiter(id, Waiter { claim, since, deadline, stamp: Stamp::default() });
        if let Some(caller) = self.taker() {
            self.tables.put_waiter_owner(id, caller);
        }
        let state = RequestState::Waiting { waiter: id, asked_again: false };
        self.record_request(acquire, Request::new(acquire.attempt, Some(body), state));
        self.emit_queued(acquire, id);
        Outcome::Queued(Queued { ahead, deadline })
    }

    /// Hash of what must be the same in all sends of a request id. The attempt, the waiting time and the mark may differ.
    ///
    /// For a hold the ttl may differ, too, and so may the texts for people: nodes take the address of the client for the
    /// owner, and each may see another one.
    pub(super) fn body_of(&self, acquire: &Acquire) -> BodyHash {
        let Acquire { namespace, locks, owner, metadata, lease, actor, lock_delay_ms, value, .. } = acquire;
        if let LeaseRequest::Hold { .. } = lease {
            return self.body_of_hold(acquire, self.level() >= LEVEL_HOLD_ORDER);
        }
        let body = codec::encode(&(namespace, locks, owner, metadata, lease, actor, lock_delay_ms, value));
        salted_hash(body, self.salt())
    }

    fn body_of_hold(&self, acquire: &Acquire, sorts_locks: bool) -> BodyHash {
        let Acquire { namespace, locks, actor, lock_delay_ms, value, .. } = acquire;
        let mut locks: Vec<&LockRequest> = locks.iter().collect();
        if sorts_locks {
            locks.sort_unstable();
        }
        salted_hash(codec::encode(&(namespace, locks, actor, lock_delay_ms, value)), self.salt())
    }

    /// Whether an acquire with this hash is the known request. A hold that began below [`LEVEL_HOLD_ORDER`] was hashed
    /// with its locks in the order of the request.
    pub(super) fn is_same_body(&self, known: &Request, acquire: &Acquire, body: BodyHash) -> bool {
        let is_hold = matches!(acquire.lease, LeaseRequest::Hold { .. });
        known.body.is_none_or(|known| known == body || (is_hold && known == self.body_of_hold(acquire, false)))
    }

    fn notes_repeats(&self) -> bool {
        self.level() >= LEVEL_REPEATS
    }

    /// Stores what is known of the request now, and refreshes the mark of its client instance.
    pub(super) fn record_request(&mut self, acquire: &Acquire, request: Request) {
        self.tables.put_request(acquire.request, request);
        self.refresh_mark(acquire.request.client, acquire.lowest_unanswered);
    }

    pub(super) fn claim(&mut self, acquire: &Acquire, wanted: Box<[Wanted]>) -> Claim {
        let mut owner = None;
        let mut actor = acquire.actor.as_deref();
        match acquire.lease {
            LeaseRequest::Session { session } if acquire.owner.is_empty() => {
                let session = self.tables.leases.get(&session).and_then(|lease| lease.session.as_ref());
                owner = session.map(|session| session.owner.clone());
            }
            LeaseRequest::Convert { token } if actor.is_none() => {
                actor = self.tables.grants.get(&token).and_then(|grant| grant.extras.actor());
            }
            _ => {}
        }
        let extra = Extra {
            actor: actor.map(Into::into),
            lock_delay_ms: acquire.lock_delay_ms,
            version: 0,
            value: acquire.value.as_ref().into(),
        };
        Claim {
            request: acquire.request,
            namespace: self.tables.intern_namespace(&acquire.namespace),
            wanted,
            lease: acquire.lease,
            owner: owner.unwrap_or_else(|| self.tables.owner_texts.share(&acquire.owner)),
            extras: Extras::new(acquire.metadata.as_str().into(), extra),
        }
    }

    /// Ends the holders, waiters and lock-delays of these locks that are due, and hands over what that frees. Once an
    /// entry has no room left for side effects, the others count as alive until a later entry ends them.
    pub(super) fn touch_locks(&mut self, wanted: &[Wanted]) {
        // The usual case, and a lock can have very many holders.
        if self.nothing_due() {
            return;
        }
        let entry = self.tables.header.applied.map_or(0, |entry| entry.index);
        for wanted in wanted {
            if self.side_effects_left > 0 {
                self.touch_delay(&wanted.lock);
            }
            let Some(lock) = self.tables.locks.get_mut(&wanted.lock) else { continue };
            for token in lock.holders_to_check(entry, self.bounds.holders_touched_max) {
                if self.side_effects_left > 0 {
                    self.touch_grant(token);
                }
            }
            // A new request stands behind the waiters, so they matter only if the holders leave room for it. But an
            // upgrade that waits blocks another upgrade.
            let Some(lock) = self.tables.locks.get_mut(&wanted.lock) else { continue };
            let upgrade = lock.upgrade();
            let queued = if lock.excludes(wanted.mode) {
                Vec::new()
            } else {
                lock.waiters_to_check(entry, self.bounds.holders_touched_max)
            };
            for waiter in upgrade.into_iter().chain(queued) {
                // An upgrade that waits is checked in any case, because another one is refused for it.
                if self.side_effects_left > 0 || upgrade == Some(waiter) {
                    self.touch_waiter(waiter);
                }
            }
        }
        self.hand_over();
    }

    /// The length of the longest queue of these locks.
    fn longest_queue(&self, wanted: &[Wanted]) -> u32 {
        let waiters = |wanted: &Wanted| self.tables.locks.get(&wanted.lock).map_or(0, |lock| lock.waiter_count());
        wanted.iter().map(waiters).max().map_or(0, |length| u32::try_from(length).unwrap_or(u32::MAX))
    }

    /// Describes the holders of the first lock that blocks the request, or of the first lock if none does.
    pub(super) fn held_answer(&mut self, acquire: &Acquire, wanted: &[Wanted]) -> Held {
        let holders_max = if self.held_bytes_left == 0 { 1 } else { HELD_HOLDERS_MAX };
        let held = self.describe_holders(acquire, wanted, holders_max);
        let said = |holder: &HolderView| holder.owner.len() + holder.metadata.len() + holder.value.len();
        let bytes = held.holders.iter().map(said).sum();
        self.held_bytes_left = self.held_bytes_left.saturating_sub(bytes);
        held
    }

    pub(super) fn describe_holders(&self, acquire: &Acquire, wanted: &[Wanted], holders_max: usize) -> Held {
        let asking = self.tables.lease_of_request(acquire.lease);
        let blocked = |wanted: &&Wanted| {
            self.tables.locks.get(&wanted.lock).is_some_and(|lock| !lock.admits_newcomer(wanted.mode))
        };
        let key = &wanted.iter().find(blocked).unwrap_or(&wanted[0]).lock;
        let lock = self.tables.locks.get(key);
        let tokens = lock.map_or(&[][..], |lock| lock.holders());
        let waiters = lock.map_or(0, |lock| lock.waiter_count());
        Held {
            name: key.name().to_owned(),
            holders: tokens.iter().take(holders_max).filter_map(|token| self.holder_view(*token)).collect(),
            waiters: u32::try_from(waiters).unwrap_or(u32::MAX),
            by_self: asking.is_some_and(|lease| self.tables.holds(lease, key)),
            delay_left_ms: self.delay_left_ms(key),
        }
    }

    fn emit_queued(&mut self, acquire: &Acquire, waiter: WaiterId) {
        let claim = &self.tables.waiters.get(&waiter).expect("a request that queues has a waiter").claim;
        let kind = EventKind::Queued {
            request: acquire.request,
            attempt: acquire.attempt,
            locks: acquire.locks.clone(),
            owner: self.tables.owner_of(claim),
            lease: self.tables.lease_of_claim(claim),
        };
        let namespace = claim.namespace.clone();
        self.emit(namespace, kind);
    }
}

pub(super) fn wanted(acquire: &Acquire) -> Box<[Wanted]> {
    let key = |name: &str| LockKey::new(&acquire.namespace, name);
    acquire.locks.iter().map(|lock| Wanted { lock: key(&lock.name), mode: lock.mode }).collect()
}
