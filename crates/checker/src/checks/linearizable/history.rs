//! Converts the client history of one lock into operations with time intervals.
//!
//! The conversion is sound if every history of a correct cluster remains linearizable. Two invariants ensure that:
//!
//! 1. The interval of an operation contains the moment at which it really took effect. Where the history leaves that
//!    moment open, the interval is widened.
//! 2. Every observation is one that the model can explain. Any other is left out, such as a denial that a waiter may
//!    have caused.
//!
//! Widening and leaving out can hide a violation, but cannot create one.
//!
//! Each observed grant gets a `Grant` operation, and an operation that ends it:
//!
//! | The history has | The grant is ended by |
//! | --- | --- |
//! | A release or force-release that reported success | `Release` |
//! | A conversion that was granted | The `Grant` of that conversion |
//! | Neither | `EndGrant`, which stands for the expiry and for every call that may have ended the grant |
//!
//! A successful close of its lease also ends a grant. An `EndGrant` then has no effect.

use std::collections::{BTreeMap, BTreeSet};

use super::super::facts::{Facts, TokenHistory};
use super::super::intervals::BusyIntervals;
use super::blockers::unobserved_blockers;
use super::ending::Ending;
use super::grants::{ReportedGrant, reported_grants, superseded_times};
use super::leases::LeaseIndex;
use super::model::{LeaseKey, Operation, TokenIndex};
use super::search::TimedOperation;
use crate::clock::Moment;
use crate::history::{Acquire, Call, ObservedHolder, Record, Response};

/// The lease of every grant that only a read has shown. No close or renewal refers to it.
const UNKNOWN_LEASE: LeaseKey = LeaseKey::MAX;

/// The operations on one lock.
#[derive(Debug, Default)]
pub(super) struct LockHistory {
    pub(super) operations: Vec<TimedOperation>,
    /// The lock's fencing tokens, indexed by `TokenIndex`.
    pub(super) tokens: Vec<u64>,
    /// Number of denials that an unobserved waiter or holder could explain.
    pub(super) skipped_denials: usize,
}

/// Converts `records`, which must be all calls on one lock.
pub(super) fn build_lock_history<'a>(
    facts: &'a Facts<'a>,
    leases: &LeaseIndex<'a>,
    records: &[&'a Record],
) -> LockHistory {
    let grants = reported_grants(records);
    let mut builder = LockHistoryBuilder::new(facts, leases, &grants);
    for (grant, superseded_at) in grants.iter().zip(superseded_times(&grants)) {
        builder.add_grant(grant);
        builder.add_end_of_grant(grant, superseded_at);
    }
    builder.add_lease_operations();
    let blockers = unobserved_blockers(facts, records);
    for record in records {
        builder.add_observation(record, &blockers);
    }
    builder.history
}

struct LockHistoryBuilder<'a, 'b> {
    facts: &'a Facts<'a>,
    leases: &'b LeaseIndex<'a>,
    /// The index of every reported grant. The model has no other token.
    token_indexes: BTreeMap<u64, TokenIndex>,
    /// The leases of the grants that have been added so far.
    lease_keys: BTreeMap<&'a str, LeaseKey>,
    history: LockHistory,
}

impl<'a, 'b> LockHistoryBuilder<'a, 'b> {
    fn new(facts: &'a Facts<'a>, leases: &'b LeaseIndex<'a>, grants: &[ReportedGrant<'a>]) -> Self {
        let tokens: Vec<u64> = grants.iter().map(|grant| grant.token).collect();
        let token_indexes = tokens.iter().copied().zip(0..).collect();
        let history = LockHistory { tokens, ..LockHistory::default() };
        Self { facts, leases, token_indexes, lease_keys: BTreeMap::new(), history }
    }

    fn add_grant(&mut self, grant: &ReportedGrant<'a>) {
        let token = self.token_indexes[&grant.token];
        // If no client observed the replaced grant, the model lacks it, and the conversion is an ordinary grant.
        let replaces = grant.replaced_token.and_then(|replaced| self.token_indexes.get(&replaced).copied());
        let lease = grant.lease.map_or(UNKNOWN_LEASE, |lease| self.assign_lease_key(lease));
        let operation = Operation::Grant { token, mode: grant.mode, lease, replaces };
        self.add_operation(operation, grant.earliest_grant_time, Some(grant.latest_grant_time));
    }

    /// Adds the operation that ends a grant, as in the table above.
    fn add_end_of_grant(&mut self, grant: &ReportedGrant<'a>, superseded_at: Option<Moment>) {
        let token = self.token_indexes[&grant.token];
        let no_calls = TokenHistory::default();
        let calls = self.facts.tokens.get(&grant.token).unwrap_or(&no_calls);
        self.add_releases(token, calls);
        if calls.ending_calls.iter().any(|record| Ending::of(record).is_reported_end()) {
            return;
        }
        let begin = self.earliest_unreported_end(grant, calls);
        // The grant must end before a conflicting one is made, and need never end otherwise. If the conflicting grant
        // was complete before `begin`, the lock had two holders. The interval then shrinks to `begin`, so that the
        // search finds no place for that `Grant`.
        let end = superseded_at.map(|superseded_at| superseded_at.max(begin));
        self.add_operation(Operation::EndGrant(token), begin, end);
    }

    /// Adds an operation for each release of a grant that got a response.
    ///
    /// A grant is released once, but several calls can report that success: a retry after a change of leader may report
    /// the effect of an earlier call. One of them therefore becomes the `Release`, and its interval starts with the
    /// earliest call that may have had the effect. The others show only that the grant had ended when they completed.
    fn add_releases(&mut self, token: TokenIndex, calls: &TokenHistory<'a>) {
        let first_success = calls.ending_calls.iter().position(|record| Ending::of(record) == Ending::Released);
        for (position, &record) in calls.ending_calls.iter().enumerate() {
            match Ending::of(record) {
                Ending::Released if Some(position) == first_success => {
                    let begin = calls.earliest_possible_release(record).invoked_at;
                    self.add_operation(Operation::Release(token), begin, record.completed_at);
                }
                Ending::Released | Ending::AlreadyEnded => {
                    self.add_completed_call(record, Operation::ObserveNonHolder(token));
                }
                Ending::Converted | Ending::NoEffect | Ending::Uncertain => {}
            }
        }
    }

    /// Returns the earliest time at which a grant may have ended although no call reported it. That is when its lease
    /// may have expired, or when a call began that may have ended the grant or closed its lease.
    fn earliest_unreported_end(&self, grant: &ReportedGrant<'a>, calls: &TokenHistory<'a>) -> Moment {
        let by_lease = match grant.lease {
            Some(lease) => {
                let expiry = self.leases.earliest_expiry(lease, grant.earliest_grant_time);
                expiry.min(self.leases.earliest_close(lease))
            }
            // The TTL is unknown, so the grant may have ended as soon as it was made.
            None => grant.earliest_grant_time,
        };
        let possible_ends = calls.ending_calls.iter().filter(|record| Ending::of(record).may_be_unreported_end());
        possible_ends.map(|record| record.invoked_at).fold(by_lease, Moment::min)
    }

    /// Adds the closes and renewals of the leases that held the lock. All grants must have been added.
    fn add_lease_operations(&mut self) {
        for (lease, key) in self.lease_keys.clone() {
            let Some(lease_facts) = self.leases.get(lease) else { continue };
            for record in &lease_facts.successful_closes {
                self.add_completed_call(record, Operation::CloseLease(key));
            }
            for record in &lease_facts.failed_renewals {
                self.add_completed_call(record, Operation::LeaseGone(key));
            }
            // A session, or a lease of several locks, outlives the release of this lock. Its renewal shows nothing
            // about this lock.
            for record in &lease_facts.single_lock_renewals {
                self.add_completed_call(record, Operation::LeaseAlive(key));
            }
        }
    }

    /// Adds the read-only operation that a record implies, if any.
    fn add_observation(&mut self, record: &Record, blockers: &BusyIntervals) {
        let Some(completed_at) = record.completed_at else { return };
        match (&record.call, &record.response) {
            (Call::Get, Response::Read { holders, .. }) => self.add_read(record, holders),
            // Only the holder can set the value.
            (Call::SetValue { token, .. }, Response::ValueSet { .. }) => self.add_observed_holder(record, *token),
            // Once a call such as a force-release has begun, the grant may end before its holder is notified. The
            // holder is then wrong through no fault of the cluster.
            (Call::AssumeHeld { token }, _) if !self.has_ending_call_begun(*token, record.invoked_at) => {
                self.add_observed_holder(record, *token);
            }
            (Call::Acquire(acquire), Response::Held) if is_plain_try_lock(acquire) => {
                if blockers.overlaps(record.invoked_at, completed_at) {
                    self.history.skipped_denials += 1;
                } else {
                    self.add_completed_call(record, Operation::Denied(acquire.mode));
                }
            }
            _ => {}
        }
    }

    fn add_read(&mut self, record: &Record, holders: &[ObservedHolder]) {
        // Every holder in a completed read is a reported grant, so it has an index.
        let tokens: BTreeSet<TokenIndex> = holders.iter().map(|holder| self.token_indexes[&holder.token]).collect();
        self.add_completed_call(record, Operation::Read(tokens.into_iter().collect()));
    }

    /// Adds that `token` held the lock at some moment during the call, unless the model lacks that grant.
    fn add_observed_holder(&mut self, record: &Record, token: u64) {
        if let Some(&index) = self.token_indexes.get(&token) {
            self.add_completed_call(record, Operation::ObserveHolder(index));
        }
    }

    /// Returns whether any call that ends the grant or closes its lease had begun by `moment`, whatever its outcome.
    fn has_ending_call_begun(&self, token: u64, moment: Moment) -> bool {
        let Some(calls) = self.facts.tokens.get(&token) else { return false };
        self.facts.calls_ending_grant(calls).any(|record| record.invoked_at <= moment)
    }

    /// Returns the key of a lease, and assigns the next one if it has none.
    fn assign_lease_key(&mut self, lease: &'a str) -> LeaseKey {
        let next = self.lease_keys.len() as LeaseKey;
        *self.lease_keys.entry(lease).or_insert(next)
    }

    /// Adds an operation that spans the duration of a completed call.
    fn add_completed_call(&mut self, record: &Record, operation: Operation) {
        self.add_operation(operation, record.invoked_at, record.completed_at);
    }

    fn add_operation(&mut self, operation: Operation, begin: Moment, end: Option<Moment>) {
        self.history.operations.push(TimedOperation { operation, begin, end });
    }
}

/// Returns whether the model can explain a denial of this acquire. A request for several locks may be denied because of
/// another lock, and the model's `Denied` has no notion of a wait or of a grant that would be replaced.
fn is_plain_try_lock(acquire: &Acquire) -> bool {
    acquire.wait_ms.is_none() && acquire.lock_count == 1 && acquire.replaces.is_none()
}
