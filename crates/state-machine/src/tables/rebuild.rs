//! Rebuilds derived state after rows are loaded, and checks the rows for consistency.

use std::collections::BTreeSet;

use super::change_tracker::DirtyState;
use super::deadlines::ExpiryItem;
use super::details::CowDetails;
use super::keys::{LockKey, QueueKey};
use super::permit_slots::{PermitSlot, Slots};
use super::restore_error::{RestoreError, inconsistency_error};
use super::rows::{Claim, Grant, GrantSlots, Lease, RequestState, RequestedLock};
use super::schema::Tables;
use super::stored_rows::{StoredGrant, StoredLease};
use crate::{FencingToken, LEVEL_STORED_LIMITS, LeaseId, LeaseRequest, Mode};

/// A decoded grant that has not been inserted yet.
pub(crate) type RestoredGrant = (FencingToken, StoredGrant);

impl Tables {
    /// Builds all indexes in dependency order.
    pub(crate) fn rebuild(&mut self, grants: Vec<RestoredGrant>) -> Result<(), RestoreError> {
        self.rebuild_leases()?;
        self.rebuild_requests()?;
        self.rebuild_grants(grants)?;
        self.rebuild_reservations()?;
        self.rebuild_waiters()?;
        self.check_losses()?;
        self.rebuild_delays()?;
        self.index_tracked_prefixes();
        self.access.check_consistency()?;
        self.check_owners()?;
        self.check_no_orphans()
    }

    /// Adds a lease without indexing it.
    pub(super) fn restore_lease(&mut self, id: LeaseId, lease: StoredLease<'static>) {
        let StoredLease { namespace, ttl_ms, deadline, renewal_state, force_release_count, session, sole_call } = lease;
        let session = session.map(|session| Box::new(session.into_owned()));
        let lease = Lease::new(self.find_or_insert_namespace(&namespace), ttl_ms, deadline, renewal_state);
        self.leases.insert_new(id, Lease { force_release_count, session, ..lease });
        self.sole_calls.extend(sole_call.map(|call| (id, call)));
    }

    fn rebuild_leases(&mut self) -> Result<(), RestoreError> {
        let ids: Vec<LeaseId> = self.leases.keys().copied().collect();
        for id in ids {
            let is_issued = id.is_session() || id.0 < u128::from(self.header.next_lease);
            ensure_consistent(is_issued, || format!("lease {id} was never issued"))?;
            let slot = self.leases.find(&id).expect("the id comes from this table");
            let lease = self.leases.value_at(slot);
            ensure_consistent(id.is_session() == lease.session.is_some(), || {
                format!("lease {id} has the wrong type of id")
            })?;
            self.index_lease(slot);
        }
        Ok(())
    }

    fn rebuild_requests(&mut self) -> Result<(), RestoreError> {
        for (id, request) in self.requests.iter() {
            match request.state {
                RequestState::Waiting { waiter, .. } => {
                    let has_waiter = self.waiters.get(&waiter).is_some_and(|waiter| waiter.claim.request == *id);
                    ensure_consistent(has_waiter, || format!("request {id} is waiting, but has no waiter"))?;
                }
                RequestState::Granted { first_token, lock_count, .. } => {
                    let end = first_token.0.checked_add(u64::from(lock_count));
                    let is_issued = end.is_some_and(|end| end <= self.header.next_token);
                    ensure_consistent(is_issued, || format!("request {id} has tokens that were never issued"))?;
                }
                RequestState::TryLockDenied { until }
                | RequestState::Rejected { until, .. }
                | RequestState::Ended { until, .. } => {
                    self.deadlines.insert(until, ExpiryItem::Request(*id));
                }
            }
        }
        for client in self.requests.instance_ids() {
            let instance = self.requests.instance_mut(client).expect("the id comes from this table");
            instance.indexed_deadline = instance.retain_until;
            self.deadlines.insert(instance.retain_until, ExpiryItem::ClientInstance(client));
        }
        Ok(())
    }

    fn rebuild_grants(&mut self, grants: Vec<RestoredGrant>) -> Result<(), RestoreError> {
        // The grants of one request have consecutive tokens, so a grant can often share the `CowDetails` of the
        // previous one.
        let mut details = CowDetails::default();
        for (token, grant) in grants {
            let lease = self.leases.find(&grant.lease);
            let lease = lease.ok_or_else(|| inconsistency_error(format!("grant {token} refers to a missing lease")))?;
            let is_inside = **self.namespace_of(self.leases.value_at(lease)) == *grant.lock.namespace();
            ensure_consistent(is_inside, || format!("grant {token} is outside its lease's namespace"))?;
            let admitted =
                self.has_room_for(&grant.lock, grant.mode, Slots(grant.permit_slot, &grant.details.slot_list));
            ensure_consistent(admitted, || format!("grant {token} conflicts with another grant on {:?}", grant.lock))?;
            let request_mismatch = || inconsistency_error(format!("grant {token} does not match its request"));
            let request = self.requests.find(&grant.request).ok_or_else(request_mismatch)?;
            if grant.details.is_shared {
                let is_omitted = grant.details == grant.details.with_fixed_fields(&CowDetails::default());
                let shared = self.shared_details.get_mut(&grant.request).filter(|_| is_omitted);
                let shared = shared.ok_or_else(request_mismatch)?;
                let merged = grant.details.with_fixed_fields(shared);
                if merged != *shared {
                    *shared = merged;
                }
                details = shared.clone();
            } else if grant.details != details {
                details = grant.details;
            }
            match &mut self.requests.row_mut(request).value.state {
                RequestState::Granted { first_token, lock_count, live_grant_count, .. }
                    if (first_token.0..first_token.0 + u64::from(*lock_count)).contains(&token.0) =>
                {
                    *live_grant_count += 1;
                }
                _ => return Err(request_mismatch()),
            }
            let restored = Grant {
                slots: GrantSlots { lease, request, ..GrantSlots::default() },
                mode: grant.mode,
                permit_slot: grant.permit_slot,
                granted_at: grant.granted_at,
                owner: self.owner_interner.intern(&grant.owner),
                details: details.clone(),
                dirty_state: DirtyState::default(),
            };
            self.index_grant(token, &grant.lock, restored);
        }
        Ok(())
    }

    fn rebuild_reservations(&mut self) -> Result<(), RestoreError> {
        for (token, reservation) in std::mem::take(&mut self.reservations).into_sorted() {
            let ended = token.0 < self.header.next_token && !self.grants.contains_key(&token);
            ensure_consistent(ended, || format!("reservation {token} belongs to a grant that never ended"))?;
            let admitted = self.has_room_for(&reservation.lock, reservation.mode, reservation.slots());
            ensure_consistent(admitted, || format!("reservation {token} conflicts with another use of its lock"))?;
            self.index_reservation(token, reservation);
        }
        Ok(())
    }

    /// Returns whether a grant or reservation has valid slots, and is compatible with those restored so far.
    fn has_room_for(&self, lock: &LockKey, mode: Mode, slots: Slots<'_>) -> bool {
        let lock = self.locks.get(lock);
        let mode = match mode {
            // The grant may stem from a stored limit that has since been lowered or removed.
            Mode::Permits { permits, .. } if self.header.level >= LEVEL_STORED_LIMITS => {
                Mode::Permits { permits, limit: u32::MAX }
            }
            _ => mode,
        };
        let has_valid_slots = match mode {
            _ if slots.is_empty() => true,
            Mode::Permits { permits, limit } => {
                let is_free = |slot: PermitSlot| lock.is_none_or(|lock| !lock.used_slots().contains(slot));
                slots.iter().count() == permits as usize
                    && slots.iter().is_sorted_by(|one, next| one.number() < next.number())
                    && slots.iter().all(|slot| slot.number() < limit && is_free(slot))
            }
            Mode::Exclusive | Mode::Shared => false,
        };
        has_valid_slots && lock.is_none_or(|lock| lock.occupancy().admits(mode))
    }

    fn rebuild_waiters(&mut self) -> Result<(), RestoreError> {
        // In queue order, so that no waiter goes ahead of another.
        let mut keys: Vec<_> = self.waiters.iter_unordered().map(|(id, waiter)| waiter.claim.queue_key(*id)).collect();
        keys.sort_unstable();
        for QueueKey { id, .. } in keys {
            ensure_consistent(id.0 < self.header.next_waiter, || format!("waiter {} has an unallocated number", id.0))?;
            let mut waiter = self.waiters.remove(&id).expect("the id comes from this table");
            self.intern_claim(&mut waiter.claim);
            let state = self.requests.get(&waiter.claim.request).map(|request| &request.state);
            let waits = matches!(state, Some(RequestState::Waiting { waiter, .. }) if *waiter == id);
            ensure_consistent(waits && !waiter.claim.locks.is_empty(), || {
                format!("waiter {} does not match its request", id.0)
            })?;
            self.check_claim_references(&waiter.claim)
                .and_then(|()| check_claim_locks(&waiter.claim))
                .map_err(|message| inconsistency_error(format!("waiter {}: {message}", id.0)))?;
            self.index_waiter(id, &waiter);
            self.waiters.insert(id, waiter);
        }
        Ok(())
    }

    /// Checks that the session or grant that a claim refers to exists.
    fn check_claim_references(&self, claim: &Claim) -> Result<(), String> {
        match claim.lease {
            LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => Ok(()),
            LeaseRequest::Session { session } => match self.leases.get(&session) {
                Some(lease) if lease.session.is_some() && *self.namespace_of(lease) == claim.namespace => Ok(()),
                _ => Err(format!("its session {session} is not open in its namespace")),
            },
            LeaseRequest::Convert { token } => {
                let grant = self.grants.get(&token).filter(|grant| grant.mode == Mode::Shared);
                let same =
                    grant.is_some_and(|grant| claim.locks.len() == 1 && *self.lock_of(grant) == claim.locks[0].lock);
                let lock = self.locks.get(&claim.locks[0].lock);
                if same && lock.is_some_and(|lock| lock.pending_upgrade().is_none()) {
                    return Ok(());
                }
                Err(format!("token {token} is not a shared grant of this lock, or is already being converted"))
            }
        }
    }

    fn rebuild_delays(&mut self) -> Result<(), RestoreError> {
        for (lock, delay) in std::mem::take(&mut self.delays).into_sorted() {
            let new = !self.delays_by_number.contains_key(&delay.id) && delay.id < self.header.next_delay_id;
            ensure_consistent(new, || format!("lock delay of {lock:?} is duplicated or misnumbered"))?;
            let lock = self.intern_lock(lock);
            self.index_delay(lock.clone(), delay);
            self.delays.insert(lock, delay);
        }
        Ok(())
    }

    fn intern_claim(&self, claim: &mut Claim) {
        claim.namespace = self.intern_namespace(&claim.namespace);
        for requested in &mut claim.locks {
            requested.lock = self.intern_lock(requested.lock.clone());
        }
    }

    fn check_losses(&self) -> Result<(), RestoreError> {
        let next = self.header.next_sequence;
        for (lock, loss) in self.losses.sequence_numbers().filter_map(|sequence| self.losses.get_by_sequence(sequence))
        {
            ensure_consistent(loss.sequence < next, || format!("loss of {lock:?} has an unallocated number"))?;
            let ended = loss.token.0 < self.header.next_token && !self.grants.contains_key(&loss.token);
            ensure_consistent(ended, || format!("loss of {lock:?} refers to token {}, which never ended", loss.token))?;
        }
        for lease in self.released_leases.0.iter().flat_map(|(key, row)| row.iter_ones(*key)) {
            let lease = LeaseId(lease.into());
            let ended = lease.0 < u128::from(self.header.next_lease) && !self.leases.contains_key(&lease);
            ensure_consistent(ended, || format!("lease {lease} is marked released, but has not ended"))?;
        }
        let released = self.released_tokens.0.iter().chain(self.forced_reservations.0.iter());
        for (row_key, token) in released.flat_map(|(key, row)| row.iter_ones(key.row).map(|n| (*key, FencingToken(n))))
        {
            let ended = token.0 < self.header.next_token && !self.grants.contains_key(&token);
            let is_valid = ended && row_key.bucket <= self.current_time_bucket();
            ensure_consistent(is_valid, || format!("token {token} is marked released, but has not ended"))?;
        }
        let Some(last) = self.lease_ends.newest_sequence() else { return Ok(()) };
        ensure_consistent(last < next, || format!("lease end record {last} has an unallocated number"))
    }

    fn check_owners(&self) -> Result<(), RestoreError> {
        let last = self.access.version();
        let unknown = |subject: String, principal_id| format!("{subject} or its principal {principal_id} is unknown");
        for (lease, owner) in self.owners.leases.iter_unordered() {
            let exists = self.leases.contains_key(lease) && owner.principal_id <= last;
            ensure_consistent(exists, || unknown(format!("lease {lease}"), owner.principal_id))?;
        }
        for (waiter, owner) in self.owners.waiters.iter_unordered() {
            let exists = self.waiters.contains_key(waiter) && owner.principal_id <= last;
            ensure_consistent(exists, || unknown(format!("waiter {}", waiter.0), owner.principal_id))?;
        }
        Ok(())
    }

    /// Checks that every non-session lease and every granted request has a grant.
    fn check_no_orphans(&self) -> Result<(), RestoreError> {
        for (id, lease) in self.leases.iter() {
            ensure_consistent(id.is_session() || !lease.grants.is_empty(), || {
                format!("non-session lease {id} has no grants")
            })?;
        }
        for (id, request) in self.requests.iter() {
            let empty = matches!(request.state, RequestState::Granted { live_grant_count: 0, .. });
            ensure_consistent(!empty, || format!("request {id} holds nothing"))?;
        }
        Ok(())
    }
}

fn check_claim_locks(claim: &Claim) -> Result<(), String> {
    let mut seen = BTreeSet::new();
    for RequestedLock { lock, .. } in &claim.locks {
        if *lock.namespace() != *claim.namespace || !seen.insert(lock) {
            return Err(format!("{lock:?} is outside its namespace, or is requested twice"));
        }
    }
    Ok(())
}

fn ensure_consistent(condition: bool, message: impl FnOnce() -> String) -> Result<(), RestoreError> {
    if condition { Ok(()) } else { Err(inconsistency_error(message())) }
}
