//! `Acquire`. A known request ID is resolved from its record. A new one is granted, queued or rejected.

use leasehold_state_machine::{
    Acquire, DEADLOCK_RECORDED_STEPS_MAX, EventKind, FencingToken, HeldOutcome, LeaseId, LeaseRequest, LogTime,
    LossReason, Mode, Outcome, QueueOutcome, Rejection, Wait,
};

use crate::rows::{Claim, LeaseTarget, LockKey, RequestState, Waiter};
use crate::validate::is_invalid_wait;
use crate::{Model, invalid_field, limit_reached};

impl Model {
    pub(crate) fn acquire(&mut self, acquire: &Acquire) -> Outcome {
        let id = acquire.request;
        if id.counter == 0 {
            return invalid_field("request_id.counter");
        }
        if acquire.attempt == 0 {
            return invalid_field("attempt");
        }
        if acquire.lowest_unanswered > id.counter {
            return invalid_field("lowest_unanswered");
        }
        self.expire_request_if_due(id);
        if let Some(low_water_mark) = self.low_water_mark_above(id) {
            return Outcome::Rejected(Rejection::BelowLowWaterMark { counter: id.counter, low_water_mark });
        }
        if self.tables.requests.contains_key(&id) {
            self.handle_resent_acquire(acquire)
        } else {
            self.handle_new_acquire(acquire)
        }
    }

    fn handle_resent_acquire(&mut self, acquire: &Acquire) -> Outcome {
        let id = acquire.request;
        let record = self.tables.requests[&id].clone();
        if self.is_body_mismatch(&record, acquire) {
            return Outcome::Rejected(Rejection::BodyMismatch);
        }
        if let Some(rejection) = self.reject_if_cancelled(id) {
            return rejection;
        }
        let cancelled =
            matches!(&record.state, RequestState::Ended { outcome, .. } if outcome.reason == LossReason::Cancelled);
        if acquire.attempt < record.attempt && !cancelled {
            return Outcome::Rejected(Rejection::Superseded {
                attempt: acquire.attempt,
                latest_attempt: record.attempt,
            });
        }
        let is_later_attempt = acquire.attempt > record.attempt;
        let attempt = record.attempt.max(acquire.attempt);
        match record.state {
            RequestState::Waiting(waiter_id) => self.update_wait(acquire, waiter_id, is_later_attempt),
            RequestState::Granted { .. } => {
                self.upsert_request(id, attempt, record.body, record.state);
                self.record_resend(id);
                self.update_low_water_mark(id.client, acquire.lowest_unanswered);
                Outcome::Granted(self.grant_outcome(id))
            }
            RequestState::Denied { .. } | RequestState::Rejected { .. } if is_later_attempt => {
                self.handle_new_acquire(acquire)
            }
            RequestState::Denied { .. } => self.deny_try_lock(acquire),
            RequestState::Rejected { outcome: recorded, .. } => self.record_rejection(acquire, recorded),
            RequestState::Ended { outcome, .. } if is_later_attempt && (cancelled || outcome.token.is_none()) => {
                self.handle_new_acquire(acquire)
            }
            RequestState::Ended { outcome, .. } => {
                self.upsert_request(id, attempt, record.body, self.ended_state(outcome));
                self.update_low_water_mark(id.client, acquire.lowest_unanswered);
                Outcome::Ended(outcome)
            }
        }
    }

    /// Handles a resend of a waiting request. A later attempt gets a new deadline and keeps its queue position, or
    /// leaves the queue if it is a try-lock.
    fn update_wait(&mut self, acquire: &Acquire, waiter_id: u64, is_later_attempt: bool) -> Outcome {
        if is_later_attempt {
            match acquire.wait {
                Wait::Try => {
                    self.end_wait(waiter_id, LossReason::Cancelled, false);
                    self.grant_unblocked_waiters();
                    return self.deny_try_lock(acquire);
                }
                Wait::For { wait_ms } if is_invalid_wait(wait_ms, self.limits_of(&acquire.namespace)) => {
                    return invalid_field("wait_ms");
                }
                Wait::For { wait_ms } => {
                    self.tables.set_waiter_deadline(waiter_id, self.now + wait_ms);
                    let body = Some(self.request_body(acquire));
                    self.upsert_request(acquire.request, acquire.attempt, body, RequestState::Waiting(waiter_id));
                    if !matches!(acquire.lease, LeaseRequest::Hold { .. }) {
                        self.emit_queued(acquire, waiter_id);
                    }
                }
            }
        } else {
            self.record_resend(acquire.request);
        }
        self.update_low_water_mark(acquire.request.client, acquire.lowest_unanswered);
        self.queued_outcome(waiter_id)
    }

    pub(crate) fn queued_outcome(&self, waiter_id: u64) -> Outcome {
        let waiter = &self.tables.waiters[&waiter_id];
        let ahead_at = |key| self.tables.queue(&key).take_while(|(other, _)| *other != waiter_id).count();
        let ahead = waiter.claim.lock_keys().map(ahead_at).max().unwrap_or(0) as u32;
        Outcome::Queued(QueueOutcome { ahead, deadline: LogTime(waiter.deadline) })
    }

    pub(crate) fn handle_new_acquire(&mut self, acquire: &Acquire) -> Outcome {
        if let Some(rejection) = self.reject_invalid_fields(&self.validate_acquire(acquire)) {
            return rejection;
        }
        if let LeaseRequest::Convert { token } = acquire.lease {
            self.expire_grant_if_due(token.0);
            if let Err(rejection) = self.resolve_claim(acquire) {
                return rejection;
            }
        }
        if let LeaseRequest::Session { session } = acquire.lease {
            self.expire_lease_if_due(session);
            self.grant_unblocked_waiters();
        }
        for lock in &acquire.locks {
            self.expire_overdue_on_lock(&(acquire.namespace.clone(), lock.name.clone()), lock.mode);
        }
        self.grant_unblocked_waiters();
        if let Some(rejection) = self.check_request_capacity(acquire.request) {
            return rejection;
        }
        if let Some(rejection) = self.grace_period_rejection() {
            return self.record_rejection(acquire, rejection);
        }
        let claim = match self.resolve_claim(acquire) {
            Ok(claim) => claim,
            // The session may be opened later, and a duplicate of this attempt must not get the lock then. A token that
            // is not held can never be held again, so that rejection need not be recorded.
            Err(rejection @ Outcome::Rejected(Rejection::NoSession { .. })) => {
                return self.record_rejection(acquire, rejection);
            }
            Err(rejection) => return rejection,
        };
        if let Some(rejection) = self.check_permit_limit(&claim) {
            return self.record_rejection(acquire, rejection);
        }
        let is_grantable = self.is_grantable(&claim, None);
        if !is_grantable && acquire.wait == Wait::Try {
            return self.deny_try_lock(acquire);
        }
        let queue_rejection = || if is_grantable { None } else { self.check_enqueue(&claim) };
        if let Some(rejection) = self.check_capacity_limits(&claim).or_else(queue_rejection) {
            return self.record_rejection(acquire, rejection);
        }
        self.grant_or_enqueue(acquire, claim, is_grantable)
    }

    /// Grants or queues a request that has passed all checks.
    fn grant_or_enqueue(&mut self, acquire: &Acquire, claim: Claim, is_grantable: bool) -> Outcome {
        let id = acquire.request;
        self.record_attempt(acquire, RequestState::Waiting(0));
        if is_grantable {
            self.grant_claim(&claim, None, self.owner_identity());
            self.record_grants_of(id, 0);
            return Outcome::Granted(self.grant_outcome(id));
        }
        let Wait::For { wait_ms } = acquire.wait else { unreachable!("a try-lock never waits") };
        let deadline = self.now + wait_ms;
        let waiter =
            Waiter { claim, queued_at: self.now, deadline, acquired_by: self.owner_identity(), serving_node: None };
        let waiter_id = self.tables.add_waiter(waiter);
        self.tables.set_request_state(id, RequestState::Waiting(waiter_id));
        self.emit_queued(acquire, waiter_id);
        self.queued_outcome(waiter_id)
    }

    /// Builds a claim from the request's fields alone.
    fn claim_from_request(&self, acquire: &Acquire) -> Claim {
        Claim {
            request: acquire.request,
            namespace: acquire.namespace.clone(),
            locks: acquire.locks.clone(),
            owner: acquire.owner.clone(),
            metadata: acquire.metadata.clone(),
            actor: acquire.actor.clone().map(Into::into),
            principal: self.principal_name(),
            lock_delay_ms: acquire.lock_delay_ms,
            min_hold_ms: acquire.min_hold_ms,
            priority: acquire.priority,
            value: acquire.value.clone(),
            lease_target: match acquire.lease {
                LeaseRequest::Dedicated { ttl_ms } => LeaseTarget::Dedicated { ttl_ms },
                LeaseRequest::Hold { ttl_ms } => LeaseTarget::Hold { ttl_ms },
                LeaseRequest::Session { session } => LeaseTarget::Session(session),
                LeaseRequest::Convert { token } => LeaseTarget::Convert { token: token.0, lease: LeaseId::default() },
            },
        }
    }

    /// Builds a claim, looking up its session or the grant that it converts.
    fn resolve_claim(&self, acquire: &Acquire) -> Result<Claim, Outcome> {
        let mut claim = self.claim_from_request(acquire);
        match claim.lease_target {
            LeaseTarget::Dedicated { .. } | LeaseTarget::Hold { .. } => {}
            LeaseTarget::Session(session) => {
                let Some(lease) = self.tables.leases.get(&session).filter(|lease| lease.session.is_some()) else {
                    let reason = self.lease_end_reason(session);
                    return Err(Outcome::Rejected(Rejection::NoSession { session, reason }));
                };
                if lease.namespace != acquire.namespace {
                    return Err(invalid_field("session"));
                }
                if claim.owner.is_empty() {
                    claim.owner.clone_from(&lease.owner);
                }
            }
            LeaseTarget::Convert { token, .. } => self.resolve_conversion(&mut claim, token)?,
        }
        Ok(claim)
    }

    fn resolve_conversion(&self, claim: &mut Claim, token: u64) -> Result<(), Outcome> {
        let key = (claim.namespace.clone(), claim.locks[0].name.clone());
        self.check_token_matches_lock(&key, token)?;
        let Some(grant) = self.tables.grants.get(&token) else {
            let (token, name, reason) = (FencingToken(token), key.1.clone(), self.loss_reason(&key, token));
            return Err(Outcome::Rejected(Rejection::NotHeld { token, name, reason }));
        };
        if grant.mode == claim.locks[0].mode || matches!(grant.mode, Mode::Permits { .. }) {
            return Err(invalid_field("locks[0].mode"));
        }
        if grant.min_hold_ms > 0 {
            return Err(invalid_field("replaces"));
        }
        if claim.actor.is_some() && claim.actor != grant.actor {
            return Err(invalid_field("actor"));
        }
        claim.owner.clone_from(&grant.owner);
        claim.metadata.clone_from(&grant.metadata);
        claim.actor.clone_from(&grant.actor);
        claim.lease_target = LeaseTarget::Convert { token, lease: grant.lease };
        Ok(())
    }

    /// Rejects a permit limit that differs from the lock's current one, unless a limit is stored.
    fn check_permit_limit(&self, claim: &Claim) -> Option<Outcome> {
        for lock in &claim.locks {
            let Mode::Permits { limit: requested, .. } = lock.mode else { continue };
            let key = (claim.namespace.clone(), lock.name.clone());
            if self.stored_limit(&key).is_none()
                && let Some(limit) = self.requested_limits(&key).find(|limit| *limit != requested)
            {
                let name = lock.name.clone();
                return Some(Outcome::Rejected(Rejection::PermitLimitConflict { name, limit, requested }));
            }
        }
        None
    }

    /// Rejects a request that would exceed a capacity limit now or when granted. A conversion needs no capacity.
    fn check_capacity_limits(&self, claim: &Claim) -> Option<Outcome> {
        let limits = self.limits_of(&claim.namespace);
        let counts_as_lease = claim.lease().is_none() || claim.min_hold_ms > 0;
        if counts_as_lease && self.tables.lease_count_in(&claim.namespace) >= limits.leases_max {
            return Some(limit_reached("leases_max", limits.leases_max));
        }
        if let LeaseTarget::Session(session) = claim.lease_target {
            let lease = &self.tables.leases[&session];
            let waiters = lease.waiters.iter().map(|waiter_id| &self.tables.waiters[waiter_id].claim);
            // An upgrade's lock is already counted with the grant that it converts.
            let waiters = waiters.filter(|claim| claim.converted_token().is_none());
            let queued: usize = waiters.map(|claim| claim.locks.len()).sum();
            let locks = lease.grants.len() + queued + claim.locks.len();
            let max = u64::from(limits.locks_per_lease_max);
            if locks as u64 > max {
                return Some(limit_reached("locks_per_lease_max", max));
            }
        }
        if claim.min_hold_ms > 0 && self.tables.reservations.len() >= self.bounds.reservations_max {
            return Some(limit_reached("reservations_max", self.bounds.reservations_max as u64));
        }
        let max = self.bounds.lock_delays_max;
        let is_over_limit =
            claim.lock_delay_ms > 0 && self.tables.reserved_lock_delay_count() + claim.locks.len() > max;
        is_over_limit.then(|| limit_reached("lock_delays_max", max as u64))
    }

    fn check_enqueue(&self, claim: &Claim) -> Option<Outcome> {
        if let Some(deadlock) = self.find_upgrade_deadlock(claim) {
            return Some(Outcome::Deadlock(deadlock));
        }
        let max = self.limits_of(&claim.namespace).waiters_per_lock_max;
        if self.longest_queue_len(claim) >= max {
            return Some(limit_reached("waiters_per_lock_max", max.into()));
        }
        self.find_deadlock(claim).map(Outcome::Deadlock)
    }

    fn record_attempt(&mut self, acquire: &Acquire, state: RequestState) {
        self.upsert_request(acquire.request, acquire.attempt, Some(self.request_body(acquire)), state);
        self.update_low_water_mark(acquire.request.client, acquire.lowest_unanswered);
    }

    /// Records the rejection, so that this attempt and earlier ones stay rejected.
    fn record_rejection(&mut self, acquire: &Acquire, rejection: Outcome) -> Outcome {
        let mut recorded = rejection.clone();
        if let Outcome::Deadlock(deadlock) = &mut recorded {
            let omitted = deadlock.cycle.drain(deadlock.cycle.len().min(DEADLOCK_RECORDED_STEPS_MAX)..).count();
            deadlock.more += omitted as u32;
        }
        let state = RequestState::Rejected { outcome: recorded, retention_deadline: self.retention_deadline() };
        self.record_attempt(acquire, state);
        rejection
    }

    pub(crate) fn deny_try_lock(&mut self, acquire: &Acquire) -> Outcome {
        self.record_attempt(acquire, RequestState::Denied { retention_deadline: self.retention_deadline() });
        Outcome::Held(self.denial_outcome(acquire))
    }

    /// Builds the `Held` outcome for the first lock that blocks the request. By the time a denied try-lock is resent,
    /// all its locks may be free. The first requested lock is reported then.
    fn denial_outcome(&self, acquire: &Acquire) -> HeldOutcome {
        let claim = self.claim_from_request(acquire);
        let keys: Vec<LockKey> = claim.lock_keys().collect();
        let key = keys.iter().find(|key| !self.is_grantable_on_lock(&claim, key, None)).unwrap_or(&keys[0]);
        let requester_lease = match acquire.lease {
            LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => None,
            LeaseRequest::Session { session } => Some(session),
            LeaseRequest::Convert { token } => self.tables.grants.get(&token.0).map(|grant| grant.lease),
        };
        HeldOutcome {
            name: key.1.clone(),
            holders: self.holders_for_denial(key),
            waiter_count: self.tables.queue_length(key) as u32,
            by_self: self.tables.holders(key).any(|(_, grant)| Some(grant.lease) == requester_lease),
            delay_left_ms: self.lock_delay_left_ms(key),
            min_hold_left_ms: self.reservation_views(key).first().map_or(0, |first| first.left_ms),
        }
    }

    fn longest_queue_len(&self, claim: &Claim) -> u32 {
        claim.lock_keys().map(|key| self.tables.queue_length(&key)).max().unwrap_or(0) as u32
    }

    fn emit_queued(&mut self, acquire: &Acquire, waiter_id: u64) {
        let claim = self.tables.waiters[&waiter_id].claim.clone();
        let (request, attempt, lease) = (claim.request, acquire.attempt, claim.lease());
        let kind = EventKind::Queued { request, attempt, locks: claim.locks, owner: claim.owner.into(), lease };
        self.emit(&claim.namespace, kind);
    }
}
