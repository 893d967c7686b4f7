//! Read-only views of the state. Reads never expire anything, so a grant that is due appears held until an entry ends
//! it.

use std::borrow::Cow;
use std::ops::Bound;

use bytes::Bytes;

use super::state::StateMachine;
use crate::containers::table::Row;
use crate::tables::keys::{LockKey, WaiterId};
use crate::tables::queue::Lock;
use crate::tables::rows::{self, Claim, LossRecord, RequestState, RequestedLock, Waiter};
use crate::{
    Attempt, EndedOutcome, ExclusiveHolder, FencingToken, HolderSummary, HolderView, LISTED_MAX, LeaseId, Limits,
    LockView, LossReason, LossView, Mode, QueueOutcome, RequestId, RequestView, SessionGrantView, SessionView,
    TableSizes, TokenView, WaiterView,
};

impl StateMachine {
    /// Returns how the hold with this first token was lost, as far as that is still recorded: its namespace, the reason,
    /// and the note of a force-release. Only one of its locks has that note.
    #[must_use]
    pub fn hold_loss(&self, first_token: FencingToken) -> Option<(&str, LossReason, &str)> {
        let losses = self.tables.losses();
        let (lock, first) = losses.get_by_token(first_token)?;
        let following = (0..u64::from(Limits::default().locks_per_acquire_max))
            .map_while(|offset| losses.get_by_token(FencingToken(first_token.0 + offset)));
        let mut together = following.take_while(|(other, loss)| {
            (other.namespace(), loss.reason, loss.lost_at) == (lock.namespace(), first.reason, first.lost_at)
        });
        let note = together.find_map(|(_, loss)| loss.note.as_deref());
        Some((lock.namespace(), first.reason, note.unwrap_or_default()))
    }

    #[must_use]
    pub fn table_sizes(&self) -> TableSizes {
        let tables = &self.tables;
        TableSizes {
            grants: tables.grants().len(),
            waits: tables.waiters().len(),
            locks: tables.locks().len(),
            leases: tables.leases().len(),
            sessions: *tables.session_count(),
        }
    }

    /// Returns the queued requests of the clients that match `client_filter`, each with its latest attempt.
    #[must_use]
    pub fn waiting_requests_of(&self, client_filter: impl Fn(u64) -> bool) -> Vec<(RequestId, Attempt)> {
        let requests = self.tables.requests().iter_for_clients(client_filter);
        let waiting = requests.filter(|row| matches!(row.value.state, RequestState::Waiting { .. }));
        let mut waiting: Vec<_> = waiting.map(|row| (row.key, row.value.attempt)).collect();
        waiting.sort_unstable();
        waiting
    }

    /// Returns the effective limits of a namespace.
    #[must_use]
    pub fn limits(&self, namespace: &str) -> Cow<'_, Limits> {
        self.tables.limits(namespace)
    }

    /// Returns a lock with all its holders and waiters, or `None` if it has no holder, waiter, lock delay, stored
    /// limit or recorded loss.
    #[must_use]
    pub fn get_lock(&self, namespace: &str, name: &str) -> Option<LockView> {
        self.get_lock_truncated(namespace, name, usize::MAX)
    }

    /// Like `get_lock`, but lists at most `listed_max` holders and `listed_max` waiters.
    #[must_use]
    pub fn get_lock_truncated(&self, namespace: &str, name: &str, listed_max: usize) -> Option<LockView> {
        let key = LockKey::new(namespace, name);
        let lock = self.tables.locks().get(&key);
        (lock.is_some() || self.tables.stored_limit(&key).is_some() || self.tables.losses().get_by_lock(&key).is_some())
            .then(|| self.lock_view(&key, lock, listed_max))
    }

    #[must_use]
    pub fn holder_summary(&self, namespace: &str, name: &str) -> HolderSummary {
        let key = LockKey::new(namespace, name);
        let Some(lock) = self.tables.locks().get(&key) else { return HolderSummary::Free };
        let non_exclusive = |holder_count| HolderSummary::NonExclusive { holder_count };
        match lock.holders() {
            [] => match self.reservation_views(&key).next_back().map_or(0, |last| last.left_ms) {
                0 if !lock.is_delayed() => HolderSummary::Free,
                reserved_ms => HolderSummary::Delayed { left_ms: reserved_ms.max(self.delay_left_ms(&key)) },
            },
            [token] => self.exclusive_holder(*token).map_or(non_exclusive(1), HolderSummary::Exclusive),
            holder_count => non_exclusive(holder_count.len()),
        }
    }

    fn exclusive_holder(&self, token: FencingToken) -> Option<ExclusiveHolder> {
        let grant = self.tables.grants().get(&token).filter(|grant| grant.mode == Mode::Exclusive)?;
        let Row { key: id, value: lease } = self.tables.lease_of(grant);
        Some(ExclusiveHolder {
            token,
            owner: grant.owner.to_string(),
            lease: *id,
            is_session: lease.session.is_some(),
            lease_grant_count: lease.grants.as_slice().len(),
            left_ms: self.now().ms_until(lease.deadline),
            renewal_count: lease.renewal_state.renewal_count(),
            version: grant.details.version,
            value: grant.details.value.clone(),
        })
    }

    #[must_use]
    pub fn waiter_count(&self, namespace: &str, name: &str) -> usize {
        self.tables.locks().get(&LockKey::new(namespace, name)).map_or(0, Lock::waiter_count)
    }

    /// Returns the remaining TTL of a lease, in ms of log time.
    #[must_use]
    pub fn lease_left_ms(&self, lease: LeaseId) -> Option<u64> {
        self.tables.leases().get(&lease).map(|lease| self.now().ms_until(lease.deadline))
    }

    /// Returns the TTL with which a lease was last renewed or created, in ms.
    #[must_use]
    pub fn lease_ttl_ms(&self, lease: LeaseId) -> Option<u64> {
        self.tables.leases().get(&lease).map(|lease| lease.ttl_ms)
    }

    /// Returns the lock delay that a current grant would start if it expired or were force-released, in ms.
    #[must_use]
    pub fn lock_delay_ms(&self, token: FencingToken) -> Option<u64> {
        self.tables.grants().get(&token).map(|grant| grant.details.lock_delay_ms)
    }

    /// Returns how many times a lease has been renewed, for [`crate::ConditionalRenew`], or 0 if the lease does not
    /// exist. Below [`crate::LEVEL_RENEWAL_COUNTS`], only the first renewal is counted.
    #[must_use]
    pub fn renewal_count(&self, lease: LeaseId) -> u32 {
        self.tables.leases().get(&lease).map_or(0, |lease| lease.renewal_state.renewal_count())
    }

    /// Returns the reason why a lease or session ended, if it is still recorded.
    #[must_use]
    pub fn lease_end_reason(&self, lease: LeaseId) -> Option<LossReason> {
        self.tables.lease_end_reason(lease, self.bounds.end_records_max)
    }

    /// Returns the status of a fencing token for the given lock.
    #[must_use]
    pub fn check_token(&self, namespace: &str, name: &str, token: FencingToken) -> TokenView {
        let lock = LockKey::new(namespace, name);
        if token.0 == 0 || token.0 >= self.tables.header().next_token {
            return TokenView::Invalid;
        }
        if let Some(grant) = self.tables.grants().get(&token) {
            let left_ms = self.now().ms_until(self.tables.lease_of(grant).value.deadline);
            let current = *self.tables.lock_of(grant) == lock;
            return if current { TokenView::Current { mode: grant.mode, left_ms } } else { TokenView::Invalid };
        }
        match self.tables.losses().get_by_token(token) {
            Some((lost, _)) if *lost != lock => TokenView::Invalid,
            Some((_, loss)) => TokenView::Ended { loss: Some(self.loss_view(loss)) },
            None => TokenView::Ended { loss: None },
        }
    }

    /// Returns a session, or `None` if it is not open.
    #[must_use]
    pub fn get_session(&self, session: LeaseId) -> Option<SessionView> {
        let lease = self.tables.leases().get(&session)?;
        let session_row = lease.session.as_ref()?;
        let grant = |token: &FencingToken| {
            let grant = self.tables.grants().get(token)?;
            let name = self.tables.lock_of(grant).name().to_owned();
            Some(SessionGrantView { name, mode: grant.mode, token: *token })
        };
        let upgrades = lease.grants.as_slice().iter().filter(|token| self.tables.pending_upgrade_of(**token).is_some());
        Some(SessionView {
            session,
            namespace: self.tables.namespace_of(lease).to_string(),
            owner: session_row.owner.to_string(),
            metadata: session_row.metadata.to_string(),
            ttl_ms: lease.ttl_ms,
            left_ms: self.now().ms_until(lease.deadline),
            open_ms: session_row.opened_at.ms_until(self.now()),
            grants: lease.grants.as_slice().iter().take(LISTED_MAX).filter_map(grant).collect(),
            grant_count: lease.grants.as_slice().len(),
            wait_count: session_row.waits.len() + upgrades.count(),
            forced: lease.force_release_count.into(),
        })
    }

    /// Iterates over the open sessions of a namespace in id order, starting after `after`.
    pub fn session_ids(&self, namespace: &str, after: Option<LeaseId>) -> impl Iterator<Item = LeaseId> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let found = self.tables.namespace(namespace).into_iter();
        found.flat_map(move |found| found.sessions.range((from, Bound::Unbounded))).copied()
    }

    /// Returns the first `max` of [`Self::session_ids`]. Only for tests, because each view can have a thousand grants.
    #[must_use]
    pub fn list_sessions(&self, namespace: &str, after: Option<LeaseId>, max: usize) -> Vec<SessionView> {
        self.session_ids(namespace, after).take(max).filter_map(|session| self.get_session(session)).collect()
    }

    /// Returns the status of a request. A rejected request had no effect, so it is reported as unknown.
    #[must_use]
    pub fn request_status(&self, request: RequestId) -> RequestView {
        let Some(record) = self.tables.requests().get(&request) else { return RequestView::Unknown };
        let attempt = record.attempt;
        match record.state {
            RequestState::Waiting { .. } => RequestView::Waiting { attempt },
            RequestState::Granted { .. } => match self.current_grant_outcome(request) {
                Some(grant) => RequestView::Granted { attempt, grant },
                None => RequestView::Unknown,
            },
            RequestState::TryLockDenied { .. } | RequestState::Rejected { .. } => {
                record.state.cancellation().cloned().map_or(RequestView::Unknown, RequestView::Cancelled)
            }
            RequestState::Ended { reason, token, .. } => {
                RequestView::Ended { attempt, outcome: EndedOutcome { reason, token: rows::to_fencing_token(token) } }
            }
        }
    }

    /// Returns the number of waiters ahead of a request, or `None` if it is not queued.
    #[must_use]
    pub fn count_waiters_ahead(&self, request: RequestId) -> Option<u32> {
        Some(self.queue_outcome(self.tables.requests().waiter_of(&request)?).ahead)
    }

    pub(super) fn holder_view(&self, token: FencingToken) -> Option<HolderView> {
        let grant = self.tables.grants().get(&token)?;
        let Row { key: id, value: lease } = self.tables.lease_of(grant);
        Some(HolderView {
            token,
            owner: grant.owner.to_string(),
            lease: *id,
            mode: grant.mode,
            held_ms: grant.granted_at.ms_until(self.now()),
            left_ms: self.now().ms_until(lease.deadline),
            metadata: grant.details.metadata.clone(),
            actor: grant.details.actor().unwrap_or_default().to_owned(),
            version: grant.details.version,
            value: Bytes::copy_from_slice(&grant.details.value),
            principal: grant.details.principal.clone(),
            slots: grant.permit_slots().numbers(),
            min_hold_ms: grant.details.min_hold_ms,
        })
    }

    /// Returns the remaining lock delay in ms of log time, or 0 if there is none.
    pub(super) fn delay_left_ms(&self, lock: &LockKey) -> u64 {
        // The deadline is inclusive.
        self.tables.delays().get(lock).map_or(0, |delay| self.now().ms_until(delay.until.plus_ms(1)))
    }

    fn loss_view(&self, loss: &LossRecord) -> LossView {
        let note = loss.note.as_deref().unwrap_or_default().to_owned();
        LossView { token: loss.token, reason: loss.reason, note, ago_ms: loss.lost_at.ms_until(self.now()) }
    }

    pub(super) fn lock_view(&self, key: &LockKey, lock: Option<&Lock>, listed_max: usize) -> LockView {
        let holders = lock.map_or(&[][..], |lock| lock.holders());
        let oldest = lock.and_then(Lock::oldest_waiter).and_then(|id| self.tables.waiters().get(&id));
        LockView {
            namespace: key.namespace().to_owned(),
            name: key.name().to_owned(),
            holders: holders.iter().take(listed_max).filter_map(|token| self.holder_view(*token)).collect(),
            holder_count: holders.len(),
            waiters: lock.map_or_else(Vec::new, |lock| self.waiter_views(key, lock, listed_max)),
            waiter_count: lock.map_or(0, Lock::waiter_count),
            longest_wait_ms: oldest.map_or(0, |waiter| waiter.queued_at.ms_until(self.now())),
            delay_left_ms: self.delay_left_ms(key),
            last_lost: self.tables.losses().get_by_lock(key).map(|loss| self.loss_view(loss)),
            reservations: self.reservation_views(key).take(listed_max).collect(),
            semaphore: self.semaphore_view(key),
        }
    }

    fn waiter_views(&self, key: &LockKey, lock: &Lock, max: usize) -> Vec<WaiterView> {
        let view = |(position, id): (u32, WaiterId)| {
            let waiter = self.tables.waiters().get(&id).expect("a queued waiter exists");
            let claim = &waiter.claim;
            let held = claim.converted_token().and_then(|token| self.tables.grants().get(&token));
            WaiterView {
                position,
                request: claim.request,
                owner: self.tables.owner_of(claim).to_string(),
                mode: claim.mode_of(key).expect("a waiter names the locks that it is queued for"),
                waited_ms: waiter.queued_at.ms_until(self.now()),
                left_ms: self.now().ms_until(waiter.deadline),
                lease: self.tables.lease_of_claim(claim),
                actor: claim.details.actor().unwrap_or_default().to_owned(),
                metadata: held.map_or(&claim.details, |grant| &grant.details).metadata.clone(),
                converted_token: claim.converted_token(),
                priority: claim.priority,
                is_oversized: self.tables.is_oversized(id, claim),
            }
        };
        (1..).zip(lock.waiters()).take(max).map(view).collect()
    }

    /// Returns the queue position and deadline of a waiter.
    pub(super) fn queue_outcome(&self, id: WaiterId) -> QueueOutcome {
        let Waiter { claim, deadline, .. } = self.tables.waiters().get(&id).expect("a waiting request has a waiter");
        QueueOutcome { ahead: self.count_ahead(id, claim), deadline: *deadline }
    }

    /// Returns the number of waiters ahead of a waiter, in the queue that has the most.
    pub(super) fn count_ahead(&self, id: WaiterId, claim: &Claim) -> u32 {
        let ahead = |requested: &RequestedLock| {
            self.tables.locks().get(&requested.lock).map_or(0, |lock| lock.count_waiters_ahead(claim.queue_key(id)))
        };
        u32::try_from(claim.locks.iter().map(ahead).max().unwrap_or(0)).unwrap_or(u32::MAX)
    }
}
