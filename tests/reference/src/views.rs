//! The model's read-only views.

use std::collections::BTreeSet;

use leasehold_state_machine::{
    FencingToken, HOLDER_LIST_LEN_MAX, HolderView, LISTED_MAX, LeaseId, LockView, LogTime, LossReason, LossView,
    OpenSession, RequestId, RequestView, SessionGrantView, SessionView, TokenView, WaiterView,
};

use crate::Model;
use crate::end_records::LostGrant;
use crate::rows::{Grant, LockKey, RequestState, Waiter};
use crate::semaphores::Semaphore;

impl Model {
    #[must_use]
    pub fn now(&self) -> LogTime {
        LogTime(self.now)
    }

    #[must_use]
    pub fn level(&self) -> u32 {
        self.level
    }

    #[must_use]
    pub fn next_token(&self) -> FencingToken {
        FencingToken(self.next_token)
    }

    #[must_use]
    pub fn next_lease(&self) -> LeaseId {
        LeaseId(self.next_lease.into())
    }

    /// Returns the earliest deadline, including the end of the grace period.
    #[must_use]
    pub fn earliest_deadline(&self) -> Option<LogTime> {
        let grace_period_end = self.grace_period_end.filter(|until| *until >= self.now);
        let earliest = self.tables.earliest_deadline().map(|(deadline, _)| *deadline);
        let next_entry = self.semaphores.values().any(Semaphore::is_adjusting).then_some(0);
        earliest.into_iter().chain(grace_period_end).chain(next_entry).min().map(LogTime)
    }

    /// Returns the time left in the grace period, or `None` if there is none. Stays at 0 until `EndGracePeriod` is
    /// applied.
    #[must_use]
    pub fn grace_period_left_ms(&self) -> Option<u64> {
        self.grace_period_end.map(|until| (until + 1).saturating_sub(self.now))
    }

    /// Iterates over the token, namespace and lock name of every grant, in token order.
    pub fn held_locks(&self) -> impl Iterator<Item = (FencingToken, &str, &str)> {
        self.tables.grants.iter().map(|(token, grant)| (FencingToken(*token), &*grant.lock.0, &*grant.lock.1))
    }

    #[must_use]
    pub fn grant_view(&self, token: FencingToken) -> Option<HolderView> {
        self.tables.grants.get(&token.0).map(|grant| self.holder_view(token.0, grant))
    }

    /// Returns the namespace and name of the lock that an ended token belonged to, if that is still on record.
    #[must_use]
    pub fn lock_of_lost_token(&self, token: FencingToken) -> Option<(String, String)> {
        self.tables.lost_grants.lock_of_token(token.0).cloned()
    }

    pub fn tokens_of_lease(&self, lease: LeaseId) -> impl Iterator<Item = FencingToken> {
        self.tables.leases.get(&lease).into_iter().flat_map(|lease| &lease.grants).map(|token| FencingToken(*token))
    }

    /// Returns the command that opened a session, if the session is still open.
    #[must_use]
    pub fn open_session_command(&self, session: LeaseId) -> Option<&OpenSession> {
        self.tables.leases.get(&session)?.session.as_ref()
    }

    /// Iterates over all leases and sessions in ID order.
    pub fn leases(&self) -> impl Iterator<Item = LeaseId> {
        self.tables.leases.keys().copied()
    }

    #[must_use]
    pub fn lease_left_ms(&self, lease: LeaseId) -> Option<u64> {
        self.tables.leases.get(&lease).map(|lease| lease.deadline.saturating_sub(self.now))
    }

    #[must_use]
    pub fn renewal_count(&self, lease: LeaseId) -> u32 {
        self.tables.leases.get(&lease).map_or(0, |lease| lease.renewal_count)
    }

    /// Returns why a lease ended, if that is still on record.
    #[must_use]
    pub fn lease_end_reason(&self, lease: LeaseId) -> Option<LossReason> {
        let released = self.tables.released_leases.contains(&lease) && self.is_release_retained(lease);
        self.tables.ended_leases.reason(lease).or(released.then_some(LossReason::Released))
    }

    /// Returns `None` if the model has no state for the lock.
    #[must_use]
    pub fn lock_view(&self, namespace: &str, name: &str) -> Option<LockView> {
        let key = (namespace.to_owned(), name.to_owned());
        let holders: Vec<HolderView> =
            self.tables.holders(&key).map(|(token, grant)| self.holder_view(token, grant)).collect();
        let queue = self.tables.queue(&key).zip(1..);
        let waiters: Vec<WaiterView> =
            queue.map(|((waiter_id, _), position)| self.waiter_view(waiter_id, name, position)).collect();
        let last_lost = self.tables.lost_grants.get_by_lock(&key).map(|loss| self.loss_view(loss));
        let has_delay = self.tables.lock_delays.contains_key(&key);
        let reservations = self.reservation_views(&key);
        let is_in_use = !holders.is_empty() || !waiters.is_empty() || !reservations.is_empty();
        let exists = is_in_use || last_lost.is_some() || has_delay || self.stored_limit(&key).is_some();
        exists.then(|| LockView {
            namespace: key.0.clone(),
            name: key.1.clone(),
            waiter_count: waiters.len(),
            holder_count: holders.len(),
            longest_wait_ms: waiters.iter().map(|waiter| waiter.waited_ms).max().unwrap_or(0),
            holders,
            waiters,
            delay_left_ms: self.lock_delay_left_ms(&key),
            last_lost,
            reservations,
            semaphore: self.semaphore_view(&key),
        })
    }

    /// Returns a namespace's locks that have a holder, a waiter, a reservation or a lock delay, in name order.
    #[must_use]
    pub fn locks(&self, namespace: &str) -> Vec<LockView> {
        let reserved = self.tables.reservations.values().map(|grant| &grant.lock);
        let keys: BTreeSet<&LockKey> =
            self.tables.locks.keys().chain(self.tables.lock_delays.keys()).chain(reserved).collect();
        keys.into_iter().filter(|key| key.0 == namespace).filter_map(|key| self.lock_view(&key.0, &key.1)).collect()
    }

    pub(crate) fn lock_delay_left_ms(&self, key: &LockKey) -> u64 {
        // The delay includes its last millisecond.
        self.tables.lock_delays.get(key).map_or(0, |delay| (delay.ends_at + 1).saturating_sub(self.now))
    }

    /// Returns the holders to list in the outcome of a denied try-lock.
    pub(crate) fn holders_for_denial(&self, key: &LockKey) -> Vec<HolderView> {
        let to_view = |(token, grant)| HolderView {
            principal: String::new(),
            slots: Vec::new(),
            min_hold_ms: 0,
            ..self.holder_view(token, grant)
        };
        self.tables.holders(key).take(HOLDER_LIST_LEN_MAX).map(to_view).collect()
    }

    fn holder_view(&self, token: u64, grant: &Grant) -> HolderView {
        HolderView {
            token: FencingToken(token),
            owner: grant.owner.clone(),
            lease: grant.lease,
            mode: grant.mode,
            held_ms: self.now - grant.granted_at,
            left_ms: self.lease_left_ms(grant.lease).unwrap_or(0),
            metadata: grant.metadata.clone(),
            actor: grant.actor.clone().unwrap_or_default(),
            version: grant.version,
            value: grant.value.clone(),
            principal: grant.principal.clone(),
            slots: grant.slots.clone(),
            min_hold_ms: grant.min_hold_ms,
        }
    }

    fn waiter_view(&self, waiter_id: u64, name: &str, position: u32) -> WaiterView {
        let waiter: &Waiter = &self.tables.waiters[&waiter_id];
        let claim = &waiter.claim;
        WaiterView {
            position,
            request: claim.request,
            owner: claim.owner.clone(),
            mode: claim.mode_for(name),
            waited_ms: self.now - waiter.queued_at,
            left_ms: waiter.deadline.saturating_sub(self.now),
            lease: claim.lease(),
            actor: claim.actor.clone().unwrap_or_default(),
            metadata: claim.metadata.clone(),
            converted_token: claim.converted_token().map(FencingToken),
            priority: claim.priority,
            is_oversized: self.is_oversized(waiter_id, claim),
        }
    }

    fn loss_view(&self, loss: &LostGrant) -> LossView {
        let LostGrant { token, reason, note, lost_at } = loss;
        LossView { token: FencingToken(*token), reason: *reason, note: note.clone(), ago_ms: self.now - lost_at }
    }

    #[must_use]
    pub fn session_view(&self, id: LeaseId) -> Option<SessionView> {
        let lease = self.tables.leases.get(&id)?;
        let open = lease.session.as_ref()?;
        let grants = lease.grants.iter().map(|token| {
            let grant = &self.tables.grants[token];
            SessionGrantView { name: grant.lock.1.clone(), mode: grant.mode, token: FencingToken(*token) }
        });
        Some(SessionView {
            session: id,
            namespace: open.namespace.clone(),
            owner: open.owner.clone(),
            metadata: open.metadata.clone(),
            ttl_ms: lease.ttl_ms,
            left_ms: lease.deadline.saturating_sub(self.now),
            open_ms: self.now - lease.created_at,
            grants: grants.take(LISTED_MAX).collect(),
            grant_count: lease.grants.len(),
            wait_count: lease.waiters.len(),
            forced: lease.forced_releases,
        })
    }

    /// Returns whether a token is current, has ended, or is invalid for this lock.
    #[must_use]
    pub fn check_token(&self, namespace: &str, name: &str, token: FencingToken) -> TokenView {
        let key = (namespace.to_owned(), name.to_owned());
        if self.check_token_matches_lock(&key, token.0).is_err() {
            return TokenView::Invalid;
        }
        if let Some(grant) = self.tables.grants.get(&token.0) {
            return TokenView::Current { mode: grant.mode, left_ms: self.lease_left_ms(grant.lease).unwrap_or(0) };
        }
        let loss = self.tables.lost_grants.get_by_lock(&key).filter(|loss| loss.token == token.0);
        TokenView::Ended { loss: loss.map(|loss| self.loss_view(loss)) }
    }

    /// Returns the status of a request. A rejected request has had no effect, so it is reported as unknown.
    #[must_use]
    pub fn request_view(&self, id: RequestId) -> RequestView {
        let Some(record) = self.tables.requests.get(&id) else { return RequestView::Unknown };
        let attempt = record.attempt;
        match &record.state {
            RequestState::Waiting(_) => RequestView::Waiting { attempt },
            RequestState::Granted { .. } => RequestView::Granted { attempt, grant: self.grant_outcome(id) },
            RequestState::Denied { .. } | RequestState::Rejected { .. } => {
                self.cancellation_of(id).cloned().map_or(RequestView::Unknown, RequestView::Cancelled)
            }
            RequestState::Ended { outcome, .. } => RequestView::Ended { attempt, outcome: *outcome },
        }
    }
}
