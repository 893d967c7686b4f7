//! Who may hold together, who is granted next, and the grant itself.
//!
//! A waiter is granted when it fits at all its locks beside the holders and the waiters ahead, as if these held the
//! lock too.

use std::collections::BTreeSet;

use leasehold_state_machine::{
    EventKind, FencingToken, Granted, GrantedLock, LEVEL_HOLD_ORDER, LeaseId, LossReason, Mode, RequestId,
};

use crate::Model;
use crate::access::Who;
use crate::rows::{Claim, Grant, GrantLease, Lease, LockKey, RequestState};

/// Whether one more in this mode fits beside the others.
pub(crate) fn fits(mut others: impl Iterator<Item = Mode>, mode: Mode) -> bool {
    match mode {
        Mode::Exclusive => others.next().is_none(),
        Mode::Shared => others.all(|other| other == Mode::Shared),
        Mode::Permits { permits, limit } => {
            let mut taken = u64::from(permits);
            others.all(|other| match other {
                Mode::Permits { permits, .. } => {
                    taken += u64::from(permits);
                    taken <= u64::from(limit)
                }
                Mode::Exclusive | Mode::Shared => false,
            }) && taken <= u64::from(limit)
        }
    }
}

/// Whether two grants of one lock can be held together.
#[must_use]
pub fn go_together(a: Mode, b: Mode) -> bool {
    fits(std::iter::once(a), b)
}

impl Model {
    /// Whether a request fits at a lock, at its place in the queue. None: at the end.
    pub(crate) fn fits_at(&self, claim: &Claim, key: &LockKey, place: Option<u64>) -> bool {
        if self.tables.delays.contains_key(key) {
            return false;
        }
        let replaced = claim.converts();
        let holders = self.tables.holders(key).filter(|(token, _)| Some(*token) != replaced);
        let ahead = self.tables.queue(key).take_while(|(number, _)| Some(*number) != place);
        // An upgrade stands ahead of all that wait.
        let ahead = ahead.take(if replaced.is_some() { 0 } else { usize::MAX });
        let ahead = ahead.map(|(_, waiter)| waiter.claim.mode_at(&key.1));
        fits(holders.map(|(_, grant)| grant.mode).chain(ahead), claim.mode_at(&key.1))
    }

    /// Whether a request fits at all its locks. A downgrade needs no room.
    pub(crate) fn may_go(&self, claim: &Claim, place: Option<u64>) -> bool {
        let downgrade = claim.converts().is_some() && claim.locks[0].mode == Mode::Shared;
        downgrade || claim.keys().all(|key| self.fits_at(claim, &key, place))
    }

    /// Waiters at these locks that can be granted now, in log order.
    fn free_waiters(&self, freed: &BTreeSet<LockKey>) -> Vec<u64> {
        let mut free = Vec::new();
        for key in freed {
            for (number, waiter) in self.tables.queue(key) {
                if !self.fits_at(&waiter.claim, key, Some(number)) {
                    // If this one does not fit, none behind it does, because they count it as a holder.
                    break;
                }
                if self.may_go(&waiter.claim, Some(number)) {
                    free.push(number);
                }
            }
        }
        free.sort_unstable();
        free.dedup();
        free
    }

    /// Grants all that can be granted, in log order. A waiter that is due ends without a grant.
    pub(crate) fn hand_over(&mut self) {
        let mut freed = BTreeSet::new();
        while !self.tables.freed.is_empty() {
            freed.append(&mut self.tables.freed);
            for number in self.free_waiters(&freed) {
                if self.side_effects_left == 0 {
                    self.postpone(number);
                    continue;
                }
                self.touch_waiter(number);
                if !self.tables.freed.is_empty() {
                    // Those behind it may now come before the others that are left.
                    break;
                }
                if !self.is_still_welcome(number) {
                    self.count_side_effects(1);
                    self.end_wait(number, LossReason::Cancelled, false);
                    break;
                }
                let waiter = self.tables.remove_waiter(number).expect("it waits");
                self.count_side_effects(waiter.claim.locks.len());
                self.grant_claim(&waiter.claim, Some(waiter.deadline), waiter.taken_by);
                // A granted waiter counted as a holder before, so it frees nothing.
                self.tables.freed.clear();
            }
        }
    }

    /// Leaves a waiter to the next entry. Until then, the lock with the longest queue counts as held. Of several such
    /// locks this is the first.
    fn postpone(&mut self, number: u64) {
        let claim = self.tables.waiters[&number].claim.clone();
        if self.may_go(&claim, Some(number)) {
            let longest = claim.keys().map(|key| self.tables.queue_length(&key)).max();
            let first = claim.keys().find(|key| Some(self.tables.queue_length(key)) == longest);
            self.tables.delay(&first.expect("a request names a lock"), 0);
        }
    }

    /// Grants a request its locks. One that waited had its place until `place_until`.
    pub(crate) fn grant_claim(&mut self, claim: &Claim, place_until: Option<u64>, taken_by: Who) {
        if let GrantLease::Convert { token, .. } = claim.grant_lease {
            return self.convert(claim, token);
        }
        let lease = match claim.grant_lease {
            GrantLease::Own { ttl_ms } => self.lease_of_its_own(claim, ttl_ms, place_until.is_some(), taken_by),
            GrantLease::Hold { ttl_ms } => {
                let lease = self.lease_of_its_own(claim, ttl_ms, false, taken_by);
                self.tables.leases.get_mut(&lease).expect("it was made just now").of_hold = true;
                if let Some(until) = place_until.filter(|_| self.level >= LEVEL_HOLD_ORDER) {
                    self.tables.set_deadline(lease, until.min(self.now + ttl_ms));
                }
                lease
            }
            GrantLease::Session(lease) | GrantLease::Convert { lease, .. } => lease,
        };
        let first = self.next_token;
        for lock in &claim.locks {
            let grant = Grant {
                lock: (claim.namespace.clone(), lock.name.clone()),
                mode: lock.mode,
                lease,
                request: claim.request,
                since: self.now,
                owner: claim.owner.clone(),
                metadata: claim.metadata.clone(),
                actor: claim.actor.clone(),
                principal: claim.principal.clone(),
                delay_ms: claim.delay_ms,
                version: 0,
                value: claim.value.clone(),
                converted: false,
            };
            self.tables.add_grant(self.next_token, grant);
            self.next_token += 1;
        }
        self.tables.set_fate(claim.request, RequestState::Granted { first });
        self.emit_granted(claim);
    }

    fn lease_of_its_own(&mut self, claim: &Claim, ttl_ms: u64, confirm: bool, taken_by: Who) -> LeaseId {
        let id = LeaseId(self.next_lease.into());
        self.next_lease += 1;
        self.tables.add_lease(
            id,
            Lease {
                namespace: claim.namespace.clone(),
                owner: claim.owner.clone(),
                ttl_ms,
                deadline: self.now + ttl_ms,
                confirm,
                renewals: 0,
                since: self.now,
                forced: 0,
                of_hold: false,
                session: None,
                grants: Default::default(),
                waiters: Default::default(),
                taken_by,
                sender: None,
            },
        );
        id
    }

    /// Replaces a grant by one in another mode, under a new token.
    fn convert(&mut self, claim: &Claim, replaced: u64) {
        let mode = claim.locks[0].mode;
        let token = self.next_token;
        self.next_token += 1;
        let old = self.tables.grants[&replaced].clone();
        let new = Grant {
            mode,
            request: claim.request,
            since: self.now,
            actor: claim.actor.clone(),
            converted: true,
            ..old.clone()
        };
        // The new grant comes first, so that the lease is never empty.
        self.tables.add_grant(token, new);
        self.tables.remove_grant(replaced);
        let kind = EventKind::Converted {
            name: old.lock.1.clone(),
            replaced: FencingToken(replaced),
            token: FencingToken(token),
            mode,
            lease: old.lease,
            owner: old.owner.as_str().into(),
        };
        self.emit(&claim.namespace, kind);
        self.end_request_without_grants(&old, LossReason::Converted);
        self.tables.set_fate(claim.request, RequestState::Granted { first: token });
        self.emit_granted(claim);
    }

    fn emit_granted(&mut self, claim: &Claim) {
        let attempt = self.tables.records[&claim.request].attempt;
        let granted = self.granted(claim.request);
        let kind = EventKind::Granted { request: claim.request, attempt, granted, owner: claim.owner.as_str().into() };
        self.emit(&claim.namespace, kind);
    }

    /// What a request holds, with the time left now.
    pub(crate) fn granted(&self, request: RequestId) -> Granted {
        let tokens = self.tokens_of(request);
        let grants = tokens.iter().map(|token| (*token, &self.tables.grants[token]));
        let lease = self.tables.grants[&tokens[0]].lease;
        let row = &self.tables.leases[&lease];
        let locks = grants.map(|(token, grant)| GrantedLock {
            name: grant.lock.1.clone(),
            mode: grant.mode,
            token: FencingToken(token),
        });
        let left_ms = if row.confirm { 0 } else { row.deadline.saturating_sub(self.now) };
        Granted { lease, grants: locks.collect(), left_ms, confirm: row.confirm, forced: row.forced }
    }
}
