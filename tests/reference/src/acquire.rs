//! Acquire. A known id is answered from what is known of it. A new one is granted, queued or refused.

use leasehold_state_machine::{
    Acquire, DEADLOCK_REPEATED_MAX, EventKind, FencingToken, Held, LeaseId, LeaseRequest, LogTime, LossReason, Mode,
    Outcome, Queued, Refusal, Wait,
};

use crate::check::is_bad_wait;
use crate::rows::{Claim, GrantLease, LockKey, RequestState, Waiter};
use crate::{Model, invalid, limit_reached};

impl Model {
    pub(crate) fn acquire(&mut self, acquire: &Acquire) -> Outcome {
        let id = acquire.request;
        if id.counter == 0 {
            return invalid("request_id.counter");
        }
        if acquire.attempt == 0 {
            return invalid("attempt");
        }
        if acquire.lowest_unanswered > id.counter {
            return invalid("lowest_unanswered");
        }
        self.touch_request(id);
        if let Some(mark) = self.mark_above(id) {
            return Outcome::Refused(Refusal::AlreadyAnswered { counter: id.counter, mark });
        }
        if self.tables.records.contains_key(&id) { self.acquire_known(acquire) } else { self.acquire_new(acquire) }
    }

    fn acquire_known(&mut self, acquire: &Acquire) -> Outcome {
        let id = acquire.request;
        let record = self.tables.records[&id].clone();
        if self.is_of_another(&record, acquire) {
            return Outcome::Refused(Refusal::BodyMismatch);
        }
        let cancelled =
            matches!(&record.state, RequestState::Ended { ended, .. } if ended.reason == LossReason::Cancelled);
        if acquire.attempt < record.attempt && !cancelled {
            return Outcome::Refused(Refusal::Superseded { attempt: acquire.attempt, by: record.attempt });
        }
        let later = acquire.attempt > record.attempt;
        let attempt = record.attempt.max(acquire.attempt);
        let until = self.remember_until();
        match record.state {
            RequestState::Waiting(number) => self.wait_on(acquire, number, later),
            RequestState::Granted { .. } => {
                self.put_record(id, attempt, record.body, record.state);
                self.note_repeat(id);
                self.refresh_mark(id.client, acquire.lowest_unanswered);
                Outcome::Granted(self.granted(id))
            }
            RequestState::Held { .. } | RequestState::Refused { .. } if later => self.acquire_new(acquire),
            RequestState::Held { .. } => self.tell_held(acquire),
            RequestState::Refused { with, .. } => self.refuse_for_good(acquire, with),
            RequestState::Ended { ended, .. } if later && (cancelled || ended.token.is_none()) => {
                self.acquire_new(acquire)
            }
            RequestState::Ended { ended, .. } => {
                self.put_record(id, attempt, record.body, RequestState::Ended { ended, until });
                self.refresh_mark(id.client, acquire.lowest_unanswered);
                Outcome::Ended(ended)
            }
        }
    }

    /// Another send of a request that waits. A later attempt waits anew in its old place, or gives it up as a try.
    fn wait_on(&mut self, acquire: &Acquire, number: u64, later: bool) -> Outcome {
        if later {
            match acquire.wait {
                Wait::Try => {
                    self.end_wait(number, LossReason::Cancelled, false);
                    self.hand_over();
                    return self.tell_held(acquire);
                }
                Wait::For { wait_ms } if is_bad_wait(wait_ms, self.limits_of(&acquire.namespace)) => {
                    return invalid("wait_ms");
                }
                Wait::For { wait_ms } => {
                    self.tables.rearm(number, self.now + wait_ms);
                    self.put_record(
                        acquire.request,
                        acquire.attempt,
                        Some(self.body_of(acquire)),
                        RequestState::Waiting(number),
                    );
                    if !matches!(acquire.lease, LeaseRequest::Hold { .. }) {
                        self.emit_queued(acquire, number);
                    }
                }
            }
        } else {
            self.note_repeat(acquire.request);
        }
        self.refresh_mark(acquire.request.client, acquire.lowest_unanswered);
        self.tell_queued(number)
    }

    pub(crate) fn tell_queued(&self, number: u64) -> Outcome {
        let waiter = &self.tables.waiters[&number];
        let ahead_at = |key| self.tables.queue(&key).take_while(|(other, _)| *other != number).count();
        let ahead = waiter.claim.keys().map(ahead_at).max().unwrap_or(0) as u32;
        Outcome::Queued(Queued { ahead, deadline: LogTime(waiter.deadline) })
    }

    pub(crate) fn acquire_new(&mut self, acquire: &Acquire) -> Outcome {
        if let Some(refused) = self.refuse_bad(&self.check_acquire(acquire)) {
            return refused;
        }
        if let LeaseRequest::Convert { token } = acquire.lease {
            self.touch_token(token.0);
            if let Err(refused) = self.resolve(acquire) {
                return refused;
            }
        }
        if let LeaseRequest::Session { session } = acquire.lease {
            self.touch_lease(session);
            self.hand_over();
        }
        for lock in &acquire.locks {
            self.touch_lock(&(acquire.namespace.clone(), lock.name.clone()), lock.mode);
        }
        self.hand_over();
        if let Some(refused) = self.no_room(acquire.request) {
            return refused;
        }
        if let Some(refused) = self.closed() {
            return self.refuse_for_good(acquire, refused);
        }
        let claim = match self.resolve(acquire) {
            Ok(claim) => claim,
            // The session may be opened later, and then a copy of this attempt must not get the lock. A token that is
            // not held never will be again, so its refusal is not recorded.
            Err(refused @ Outcome::Refused(Refusal::NoSession { .. })) => {
                return self.refuse_for_good(acquire, refused);
            }
            Err(refused) => return refused,
        };
        if let Some(refused) = self.limit_conflict(&claim) {
            return self.refuse_for_good(acquire, refused);
        }
        let free = self.may_go(&claim, None);
        if !free && acquire.wait == Wait::Try {
            return self.tell_held(acquire);
        }
        let refused = self.at_capacity(&claim).or_else(|| if free { None } else { self.may_not_queue(&claim) });
        if let Some(refused) = refused {
            return self.refuse_for_good(acquire, refused);
        }
        self.admit(acquire, claim, free)
    }

    /// Grants or queues a request that has passed all checks.
    fn admit(&mut self, acquire: &Acquire, claim: Claim, free: bool) -> Outcome {
        let id = acquire.request;
        let ahead = if claim.converts().is_some() { 0 } else { self.longest_queue(&claim) };
        self.put_record(id, acquire.attempt, Some(self.body_of(acquire)), RequestState::Waiting(0));
        self.refresh_mark(id.client, acquire.lowest_unanswered);
        if free {
            self.grant_claim(&claim, None, self.taker());
            return Outcome::Granted(self.granted(id));
        }
        let Wait::For { wait_ms } = acquire.wait else { unreachable!("a try does not wait") };
        let deadline = self.now + wait_ms;
        let is_upgrade = claim.converts().is_some();
        let waiter = Waiter { claim, since: self.now, deadline, taken_by: self.taker() };
        let number = self.tables.add_waiter(waiter, is_upgrade);
        self.tables.set_fate(id, RequestState::Waiting(number));
        self.emit_queued(acquire, number);
        Outcome::Queued(Queued { ahead, deadline: LogTime(deadline) })
    }

    /// What the request itself asks for.
    fn asked(&self, acquire: &Acquire) -> Claim {
        Claim {
            request: acquire.request,
            namespace: acquire.namespace.clone(),
            locks: acquire.locks.clone(),
            owner: acquire.owner.clone(),
            metadata: acquire.metadata.clone(),
            actor: acquire.actor.clone(),
            principal: self.sender_name(),
            delay_ms: acquire.lock_delay_ms,
            value: acquire.value.clone(),
            grant_lease: match acquire.lease {
                LeaseRequest::Own { ttl_ms } => GrantLease::Own { ttl_ms },
                LeaseRequest::Hold { ttl_ms } => GrantLease::Hold { ttl_ms },
                LeaseRequest::Session { session } => GrantLease::Session(session),
                LeaseRequest::Convert { token } => GrantLease::Convert { token: token.0, lease: LeaseId::default() },
            },
        }
    }

    /// The same with its session or its grant looked up.
    fn resolve(&self, acquire: &Acquire) -> Result<Claim, Outcome> {
        let mut claim = self.asked(acquire);
        match claim.grant_lease {
            GrantLease::Own { .. } | GrantLease::Hold { .. } => {}
            GrantLease::Session(session) => {
                let Some(lease) = self.tables.leases.get(&session).filter(|lease| lease.session.is_some()) else {
                    let reason = self.lease_end(session);
                    return Err(Outcome::Refused(Refusal::NoSession { session, reason }));
                };
                if lease.namespace != acquire.namespace {
                    return Err(invalid("session"));
                }
                if claim.owner.is_empty() {
                    claim.owner.clone_from(&lease.owner);
                }
            }
            GrantLease::Convert { token, .. } => self.resolve_convert(&mut claim, token)?,
        }
        Ok(claim)
    }

    fn resolve_convert(&self, claim: &mut Claim, token: u64) -> Result<(), Outcome> {
        let key = (claim.namespace.clone(), claim.locks[0].name.clone());
        self.check_authority(&key, token)?;
        let Some(grant) = self.tables.grants.get(&token) else {
            let (token, name, reason) = (FencingToken(token), key.1.clone(), self.why_lost(&key, token));
            return Err(Outcome::Refused(Refusal::NotHeld { token, name, reason }));
        };
        if grant.mode == claim.locks[0].mode || matches!(grant.mode, Mode::Permits { .. }) {
            return Err(invalid("locks[0].mode"));
        }
        if claim.actor.is_some() && claim.actor != grant.actor {
            return Err(invalid("actor"));
        }
        claim.owner.clone_from(&grant.owner);
        claim.metadata.clone_from(&grant.metadata);
        claim.actor.clone_from(&grant.actor);
        claim.grant_lease = GrantLease::Convert { token, lease: grant.lease };
        Ok(())
    }

    /// Refuses another limit of permits than the lock has.
    fn limit_conflict(&self, claim: &Claim) -> Option<Outcome> {
        for lock in &claim.locks {
            let Mode::Permits { limit: asked, .. } = lock.mode else { continue };
            let key = (claim.namespace.clone(), lock.name.clone());
            let holders = self.tables.holders(&key).map(|(_, grant)| grant.mode);
            let waiters = self.tables.queue(&key).map(|(_, waiter)| waiter.claim.mode_at(&key.1));
            for mode in holders.chain(waiters) {
                if let Mode::Permits { limit, .. } = mode
                    && limit != asked
                {
                    let name = lock.name.clone();
                    return Some(Outcome::Refused(Refusal::LimitConflict { name, limit, asked }));
                }
            }
        }
        None
    }

    /// Refuses a request that has no room, now or when it is granted. A convert needs none.
    fn at_capacity(&self, claim: &Claim) -> Option<Outcome> {
        let limits = self.limits_of(&claim.namespace);
        match claim.grant_lease {
            GrantLease::Own { .. } | GrantLease::Hold { .. }
                if self.tables.leases_in(&claim.namespace) >= limits.leases_max =>
            {
                return Some(limit_reached("leases_max", limits.leases_max));
            }
            GrantLease::Session(session) => {
                let lease = &self.tables.leases[&session];
                let waiters = lease.waiters.iter().map(|number| &self.tables.waiters[number].claim);
                // The lock of an upgrade counts with the grant that it converts.
                let awaited = waiters.filter(|claim| claim.converts().is_none()).map(|claim| claim.locks.len());
                let locks = lease.grants.len() + awaited.sum::<usize>() + claim.locks.len();
                let max = u64::from(limits.locks_per_lease_max);
                if locks as u64 > max {
                    return Some(limit_reached("locks_per_lease_max", max));
                }
            }
            GrantLease::Own { .. } | GrantLease::Hold { .. } | GrantLease::Convert { .. } => {}
        }
        let max = self.bounds.lock_delays_max;
        let over = claim.delay_ms > 0 && self.tables.delays_in_sight() + claim.locks.len() > max;
        over.then(|| limit_reached("lock_delays_max", max as u64))
    }

    fn may_not_queue(&self, claim: &Claim) -> Option<Outcome> {
        if let Some(rival) = self.rival_upgrade(claim) {
            return Some(Outcome::Deadlock(rival));
        }
        let max = self.limits_of(&claim.namespace).waiters_per_lock_max;
        if self.longest_queue(claim) >= max {
            return Some(limit_reached("waiters_per_lock_max", max.into()));
        }
        self.deadlock(claim).map(Outcome::Deadlock)
    }

    /// Records the refusal, so that this attempt and earlier ones stay refused.
    fn refuse_for_good(&mut self, acquire: &Acquire, refused: Outcome) -> Outcome {
        let mut with = refused.clone();
        if let Outcome::Deadlock(deadlock) = &mut with {
            let left_out = deadlock.cycle.drain(deadlock.cycle.len().min(DEADLOCK_REPEATED_MAX)..).count();
            deadlock.more += left_out as u32;
        }
        let state = RequestState::Refused { with, until: self.remember_until() };
        self.put_record(acquire.request, acquire.attempt, Some(self.body_of(acquire)), state);
        self.refresh_mark(acquire.request.client, acquire.lowest_unanswered);
        refused
    }

    pub(crate) fn tell_held(&mut self, acquire: &Acquire) -> Outcome {
        let state = RequestState::Held { until: self.remember_until() };
        self.put_record(acquire.request, acquire.attempt, Some(self.body_of(acquire)), state);
        self.refresh_mark(acquire.request.client, acquire.lowest_unanswered);
        Outcome::Held(self.in_the_way(acquire))
    }

    /// The first lock that blocks the request now. For a repeated answer that may be none, then the first lock.
    fn in_the_way(&self, acquire: &Acquire) -> Held {
        let claim = self.asked(acquire);
        let keys: Vec<LockKey> = claim.keys().collect();
        let key = keys.iter().find(|key| !self.fits_at(&claim, key, None)).unwrap_or(&keys[0]);
        let asks = match acquire.lease {
            LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => None,
            LeaseRequest::Session { session } => Some(session),
            LeaseRequest::Convert { token } => self.tables.grants.get(&token.0).map(|grant| grant.lease),
        };
        Held {
            name: key.1.clone(),
            holders: self.held_by(key),
            waiters: self.tables.queue_length(key) as u32,
            by_self: self.tables.holders(key).any(|(_, grant)| Some(grant.lease) == asks),
            delay_left_ms: self.delay_left_ms(key),
        }
    }

    fn longest_queue(&self, claim: &Claim) -> u32 {
        claim.keys().map(|key| self.tables.queue_length(&key)).max().unwrap_or(0) as u32
    }

    fn emit_queued(&mut self, acquire: &Acquire, number: u64) {
        let claim = self.tables.waiters[&number].claim.clone();
        let lease = claim.lease();
        let kind = EventKind::Queued {
            request: claim.request,
            attempt: acquire.attempt,
            locks: claim.locks,
            owner: claim.owner.into(),
            lease,
        };
        self.emit(&claim.namespace, kind);
    }
}
