//! The model's state: rows in ordered maps, and all deadlines in one ordered set.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_state_machine::{LeaseId, RequestId};

use crate::end_records::{EndedLeases, LostGrants};
use crate::rows::{
    ExpiryItem, Grant, Lease, Lock, LockDelay, LockKey, LowWaterMark, RequestRecord, RequestState, Waiter,
};

/// The rows. The methods keep counts and deadlines consistent with them, but implement no locking rules.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tables {
    pub(crate) leases: BTreeMap<LeaseId, Lease>,
    pub(crate) grants: BTreeMap<u64, Grant>,
    /// Grants that ended before their minimum hold, by token.
    pub(crate) reservations: BTreeMap<u64, Grant>,
    /// The retention period in which each reservation was force-released, by token.
    pub(crate) forced_reservations: BTreeMap<u64, u64>,
    pub(crate) locks: BTreeMap<LockKey, Lock>,
    /// Keyed by waiter ID, which follows log order.
    pub(crate) waiters: BTreeMap<u64, Waiter>,
    pub(crate) requests: BTreeMap<RequestId, RequestRecord>,
    pub(crate) low_water_marks: BTreeMap<u64, LowWaterMark>,
    pub(crate) lock_delays: BTreeMap<LockKey, LockDelay>,
    pub(crate) lost_grants: LostGrants,
    pub(crate) ended_leases: EndedLeases,
    /// Dedicated leases that were released.
    pub(crate) released_leases: BTreeSet<LeaseId>,
    /// Locks with a non-empty queue.
    pub(crate) contended_locks: BTreeSet<LockKey>,
    /// Locks that lost a holder, waiter, reservation or lock delay since waiters were last granted. Only their waiters
    /// can have become grantable.
    pub(crate) locks_to_recheck: BTreeSet<LockKey>,
    /// Number of leases per namespace, including reservations and waiters that will create one.
    lease_counts: BTreeMap<String, u64>,
    /// Number of grants and queued lock requests that have a lock delay configured.
    potential_lock_delays: usize,
    deadlines: BTreeSet<(u64, ExpiryItem)>,
    last_waiter_id: u64,
    last_delay_sequence: u64,
}

impl Tables {
    pub(crate) fn earliest_deadline(&self) -> Option<&(u64, ExpiryItem)> {
        self.deadlines.first()
    }

    pub(crate) fn add_lease(&mut self, id: LeaseId, lease: Lease) {
        self.deadlines.insert((lease.deadline, ExpiryItem::Lease(id)));
        *self.lease_counts.entry(lease.namespace.clone()).or_default() += 1;
        self.leases.insert(id, lease);
    }

    pub(crate) fn remove_lease(&mut self, id: LeaseId) -> Option<Lease> {
        let lease = self.leases.remove(&id)?;
        assert!(lease.grants.is_empty() && lease.waiters.is_empty(), "lease {id} still has grants or waiters");
        self.deadlines.remove(&(lease.deadline, ExpiryItem::Lease(id)));
        self.decrement_lease_count(&lease.namespace);
        Some(lease)
    }

    pub(crate) fn set_lease_deadline(&mut self, id: LeaseId, deadline: u64) {
        let lease = self.leases.get_mut(&id).expect("the lease is alive");
        self.deadlines.remove(&(lease.deadline, ExpiryItem::Lease(id)));
        lease.deadline = deadline;
        self.deadlines.insert((deadline, ExpiryItem::Lease(id)));
    }

    pub(crate) fn lease_count_in(&self, namespace: &str) -> u64 {
        self.lease_counts.get(namespace).copied().unwrap_or(0)
    }

    fn decrement_lease_count(&mut self, namespace: &str) {
        *self.lease_counts.get_mut(namespace).expect("the namespace has a lease") -= 1;
    }

    pub(crate) fn add_grant(&mut self, token: u64, grant: Grant) {
        self.locks.entry(grant.lock.clone()).or_default().holders.insert(token);
        self.leases.get_mut(&grant.lease).expect("the grant's lease exists").grants.insert(token);
        self.potential_lock_delays += usize::from(grant.lock_delay_ms > 0);
        self.grants.insert(token, grant);
    }

    pub(crate) fn remove_grant(&mut self, token: u64) -> Option<Grant> {
        let grant = self.grants.remove(&token)?;
        self.locks.get_mut(&grant.lock).expect("a held lock exists").holders.remove(&token);
        self.leases.get_mut(&grant.lease).expect("the grant's lease exists").grants.remove(&token);
        self.potential_lock_delays -= usize::from(grant.lock_delay_ms > 0);
        self.clean_up_lock(&grant.lock);
        self.locks_to_recheck.insert(grant.lock.clone());
        Some(grant)
    }

    pub(crate) fn add_reservation(&mut self, token: u64, grant: Grant) {
        self.deadlines.insert((grant.min_hold_end(), ExpiryItem::Reservation(token)));
        *self.lease_counts.entry(grant.lock.0.clone()).or_default() += 1;
        self.reservations.insert(token, grant);
    }

    pub(crate) fn remove_reservation(&mut self, token: u64) {
        let grant = self.reservations.remove(&token).expect("the reservation exists");
        self.deadlines.remove(&(grant.min_hold_end(), ExpiryItem::Reservation(token)));
        self.decrement_lease_count(&grant.lock.0);
        self.locks_to_recheck.insert(grant.lock);
    }

    pub(crate) fn reservations_of(&self, key: &LockKey) -> impl Iterator<Item = (u64, &Grant)> {
        self.reservations.iter().filter(move |(_, grant)| grant.lock == *key).map(|(token, grant)| (*token, grant))
    }

    /// Iterates over a lock's holders and reservations.
    pub(crate) fn occupants(&self, key: &LockKey) -> impl Iterator<Item = (u64, &Grant)> {
        self.holders(key).chain(self.reservations_of(key))
    }

    pub(crate) fn get_lock(&self, key: &LockKey) -> Option<&Lock> {
        self.locks.get(key)
    }

    pub(crate) fn holders(&self, key: &LockKey) -> impl Iterator<Item = (u64, &Grant)> {
        let tokens = self.get_lock(key).into_iter().flat_map(|lock| &lock.holders);
        tokens.map(|token| (*token, &self.grants[token]))
    }

    pub(crate) fn queue(&self, key: &LockKey) -> impl Iterator<Item = (u64, &Waiter)> {
        let queue = self.get_lock(key).into_iter().flat_map(|lock| &lock.queue);
        queue.map(|waiter_id| (*waiter_id, &self.waiters[waiter_id]))
    }

    pub(crate) fn queue_length(&self, key: &LockKey) -> usize {
        self.get_lock(key).map_or(0, |lock| lock.queue.len())
    }

    /// Removes a lock that has no holders or waiters.
    fn clean_up_lock(&mut self, key: &LockKey) {
        if let Some(lock) = self.locks.get(key) {
            if lock.queue.is_empty() {
                self.contended_locks.remove(key);
            }
            if lock.queue.is_empty() && lock.holders.is_empty() {
                self.locks.remove(key);
            }
        }
    }

    /// Returns the ID that the next waiter gets.
    pub(crate) fn next_waiter_id(&self) -> u64 {
        self.last_waiter_id + 1
    }

    /// Adds a waiter to its queues, and returns its ID.
    pub(crate) fn add_waiter(&mut self, waiter: Waiter) -> u64 {
        self.last_waiter_id += 1;
        let waiter_id = self.last_waiter_id;
        for key in waiter.claim.lock_keys() {
            self.contended_locks.insert(key.clone());
            let queue = &mut self.locks.entry(key).or_default().queue;
            let position = queue.partition_point(|other| self.waiters[other].claim.is_ahead_of_new(&waiter.claim));
            queue.insert(position, waiter_id);
        }
        match waiter.claim.lease() {
            Some(lease) => {
                self.leases.get_mut(&lease).expect("the waiter's lease exists").waiters.insert(waiter_id);
            }
            None => *self.lease_counts.entry(waiter.claim.namespace.clone()).or_default() += 1,
        }
        self.potential_lock_delays += waiter.claim.lock_delay_count();
        self.deadlines.insert((waiter.deadline, ExpiryItem::Wait(waiter_id)));
        self.waiters.insert(waiter_id, waiter);
        waiter_id
    }

    pub(crate) fn remove_waiter(&mut self, waiter_id: u64) -> Option<Waiter> {
        let waiter = self.waiters.remove(&waiter_id)?;
        for key in waiter.claim.lock_keys() {
            self.locks.get_mut(&key).expect("a contended lock exists").queue.retain(|other| *other != waiter_id);
            self.clean_up_lock(&key);
            self.locks_to_recheck.insert(key);
        }
        match waiter.claim.lease() {
            Some(lease) => {
                self.leases.get_mut(&lease).expect("the waiter's lease exists").waiters.remove(&waiter_id);
            }
            None => self.decrement_lease_count(&waiter.claim.namespace),
        }
        self.potential_lock_delays -= waiter.claim.lock_delay_count();
        self.deadlines.remove(&(waiter.deadline, ExpiryItem::Wait(waiter_id)));
        Some(waiter)
    }

    pub(crate) fn set_waiter_deadline(&mut self, waiter_id: u64, deadline: u64) {
        let waiter = self.waiters.get_mut(&waiter_id).expect("the waiter exists");
        self.deadlines.remove(&(waiter.deadline, ExpiryItem::Wait(waiter_id)));
        waiter.deadline = deadline;
        self.deadlines.insert((deadline, ExpiryItem::Wait(waiter_id)));
    }

    pub(crate) fn set_request(&mut self, id: RequestId, record: RequestRecord) {
        self.remove_request(id);
        if let Some(until) = record.state.retention_deadline() {
            self.deadlines.insert((until, ExpiryItem::Request(id)));
        }
        self.requests.insert(id, record);
    }

    pub(crate) fn set_request_state(&mut self, id: RequestId, state: RequestState) {
        if let Some(record) = self.requests.get(&id).cloned() {
            let was_resent =
                record.was_resent && matches!(state, RequestState::Waiting(_) | RequestState::Granted { .. });
            self.set_request(id, RequestRecord { state, was_resent, ..record });
        }
    }

    pub(crate) fn remove_request(&mut self, id: RequestId) {
        if let Some(until) = self.requests.remove(&id).and_then(|record| record.state.retention_deadline()) {
            self.deadlines.remove(&(until, ExpiryItem::Request(id)));
        }
    }

    pub(crate) fn set_low_water_mark(&mut self, client: u64, mark: LowWaterMark) {
        self.remove_low_water_mark(client);
        self.deadlines.insert((mark.retention_deadline, ExpiryItem::LowWaterMark(client)));
        self.low_water_marks.insert(client, mark);
    }

    pub(crate) fn remove_low_water_mark(&mut self, client: u64) {
        if let Some(mark) = self.low_water_marks.remove(&client) {
            self.deadlines.remove(&(mark.retention_deadline, ExpiryItem::LowWaterMark(client)));
        }
    }

    /// If the lock already has a delay, the later deadline wins.
    pub(crate) fn start_or_extend_delay(&mut self, key: &LockKey, ends_at: u64) {
        if self.lock_delays.get(key).is_some_and(|delay| delay.ends_at >= ends_at) {
            return;
        }
        self.end_lock_delay(key);
        self.last_delay_sequence += 1;
        let sequence = self.last_delay_sequence;
        self.deadlines.insert((ends_at, ExpiryItem::LockDelay(sequence, key.clone())));
        self.lock_delays.insert(key.clone(), LockDelay { ends_at, sequence });
    }

    pub(crate) fn end_lock_delay(&mut self, key: &LockKey) {
        if let Some(LockDelay { ends_at, sequence }) = self.lock_delays.remove(key) {
            self.deadlines.remove(&(ends_at, ExpiryItem::LockDelay(sequence, key.clone())));
            self.locks_to_recheck.insert(key.clone());
        }
    }

    /// Returns the number of active and potential lock delays.
    pub(crate) fn reserved_lock_delay_count(&self) -> usize {
        self.lock_delays.len() + self.potential_lock_delays
    }
}
