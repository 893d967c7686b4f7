//! Converts the client history of one lock into operations with time intervals.
//!
//! A grant whose end no client observed is ended by a single `EndGrant` operation, because all possible causes have the
//! same effect. That operation may take effect once the TTL has passed since the last successful acquire, session open
//! or renewal, or once a call with an unknown outcome may have ended the grant. It must take effect before a
//! conflicting grant completes.
//!
//! A grant that appears only in a read was made to a client that never received the response. Waiters and such
//! unobserved holders are not modeled, so a denial that they could explain is skipped.

use std::collections::{BTreeMap, BTreeSet};

use super::super::facts::Facts;
use super::super::intervals::BusyIntervals;
use super::blockers::unobserved_blockers;
use super::grants::{ReportedGrant, reported_grants, superseded_times};
use super::leases::LeaseIndex;
use super::model::{LeaseKey, Operation, TokenIndex};
use super::search::TimedOperation;
use crate::clock::Moment;
use crate::history::{Acquire, Call, Record, Response};

/// The operations on one lock.
#[derive(Debug, Default)]
pub(super) struct LockHistory {
    pub(super) operations: Vec<TimedOperation>,
    /// The lock's fencing tokens, indexed by `TokenIndex`.
    pub(super) tokens: Vec<u64>,
    /// Number of denials that an unobserved waiter or holder could explain.
    pub(super) skipped_denials: usize,
}

pub(super) const END_OF_TIME: Moment = Moment(u64::MAX);

pub(super) fn build_lock_history<'a>(
    facts: &'a Facts<'a>,
    leases: &LeaseIndex<'a>,
    records: &[&'a Record],
) -> LockHistory {
    let known = reported_grants(facts, records);
    let mut builder = LockHistoryBuilder {
        facts,
        leases,
        token_indexes: known.iter().enumerate().map(|(number, grant)| (grant.token, number as TokenIndex)).collect(),
        lease_keys: BTreeMap::new(),
        history: LockHistory { tokens: known.iter().map(|grant| grant.token).collect(), ..LockHistory::default() },
    };
    let superseded_at = superseded_times(&known);
    for (grant, superseded_at) in known.iter().zip(superseded_at) {
        builder.add_grant(grant, superseded_at);
    }
    builder.add_lease_operations();
    let blockers = unobserved_blockers(facts, leases, records);
    for record in records {
        builder.add_observation(record, &blockers);
    }
    builder.history
}

struct LockHistoryBuilder<'a, 'b> {
    facts: &'a Facts<'a>,
    leases: &'b LeaseIndex<'a>,
    token_indexes: BTreeMap<u64, TokenIndex>,
    lease_keys: BTreeMap<&'a str, LeaseKey>,
    history: LockHistory,
}

impl<'a> LockHistoryBuilder<'a, '_> {
    fn add_operation(&mut self, operation: Operation, begin: Moment, end: Option<Moment>) {
        self.history.operations.push(TimedOperation { operation, begin, end });
    }

    /// Adds an operation that spans the duration of a completed call.
    fn add_completed_call(&mut self, record: &Record, operation: Operation) {
        self.add_operation(operation, record.invoked_at, record.completed_at);
    }

    fn lease_key(&mut self, lease: Option<&'a str>) -> LeaseKey {
        let next = self.lease_keys.len() as LeaseKey;
        // An unknown lease gets a number that no real lease has.
        lease.map_or(LeaseKey::MAX, |lease| *self.lease_keys.entry(lease).or_insert(next))
    }

    /// Adds the operations for a grant and for the ways in which it may have ended.
    fn add_grant(&mut self, grant: &ReportedGrant<'a>, superseded_at: Option<Moment>) {
        let token = self.token_indexes[&grant.token];
        let replaces = grant.replaced_token.and_then(|replaced| self.token_indexes.get(&replaced).copied());
        let lease = self.lease_key(grant.lease);
        let operation = Operation::Grant { token, mode: grant.mode, lease, replaces };
        self.add_operation(operation, grant.earliest_grant_time, Some(grant.latest_grant_time));
        let mut earliest_end = grant
            .lease
            .map_or(grant.earliest_grant_time, |lease| self.leases.earliest_expiry(lease, grant.earliest_grant_time));
        let (mut known_end, mut released) = (false, false);
        for &record in grant.token_history.into_iter().flat_map(|history| &history.ending_calls) {
            match (&record.call, &record.response) {
                (Call::Release(_) | Call::ForceRelease(_), Response::Released(true)) => {
                    // Two calls may both report success, but the grant was released only once.
                    if released {
                        self.add_completed_call(record, Operation::ObserveNonHolder(token));
                    } else {
                        let first =
                            grant.token_history.map_or(record, |history| history.earliest_possible_release(record));
                        self.add_operation(Operation::Release(token), first.invoked_at, record.completed_at);
                    }
                    (known_end, released) = (true, true);
                }
                // The conversion's own `Grant` operation ends this grant.
                (Call::Acquire(_), Response::Granted { .. }) => known_end = true,
                (_, Response::Failed { .. } | Response::Held | Response::Deadlock | Response::WaitEnded) => {}
                (_, response) => {
                    earliest_end = earliest_end.min(record.invoked_at);
                    if *response == Response::Released(false) {
                        self.add_completed_call(record, Operation::ObserveNonHolder(token));
                    }
                }
            }
        }
        earliest_end = earliest_end.min(grant.lease.map_or(END_OF_TIME, |lease| self.leases.earliest_close(lease)));
        if !known_end {
            self.add_operation(Operation::EndGrant(token), earliest_end, superseded_at.map(|at| at.max(earliest_end)));
        }
    }

    /// Adds the closes and renewals of the leases that held the lock.
    fn add_lease_operations(&mut self) {
        for (lease, number) in self.lease_keys.clone() {
            let Some(lease_facts) = self.leases.get(lease) else { continue };
            for record in &lease_facts.successful_closes {
                self.add_completed_call(record, Operation::CloseLease(number));
            }
            for record in &lease_facts.failed_renewals {
                self.add_completed_call(record, Operation::LeaseGone(number));
            }
            for record in &lease_facts.single_lock_renewals {
                self.add_completed_call(record, Operation::LeaseAlive(number));
            }
        }
    }

    /// Adds the read-only operation that a record implies, if any.
    fn add_observation(&mut self, record: &'a Record, blockers: &BusyIntervals) {
        let Some(completed_at) = record.completed_at else { return };
        match (&record.call, &record.response) {
            (Call::Get, Response::Read { holders, .. }) => {
                let shown: BTreeSet<TokenIndex> =
                    holders.iter().map(|holder| self.token_indexes[&holder.token]).collect();
                self.add_completed_call(record, Operation::Read(shown.into_iter().collect()));
            }
            (Call::SetValue { token, .. }, Response::ValueSet { .. }) => {
                if let Some(token) = self.token_indexes.get(token) {
                    self.add_completed_call(record, Operation::ObserveHolder(*token));
                }
            }
            (Call::AssumeHeld { token }, _) => {
                // Skip the assumption if a call that ends the grant had already started, because the holder is only
                // notified later.
                let token_history = self.facts.tokens.get(token);
                let release_calls =
                    token_history.into_iter().flat_map(|history| self.facts.calls_ending_grant(history));
                if let Some(number) = self.token_indexes.get(token)
                    && release_calls.map(|record| record.invoked_at).min().is_none_or(|first| first > record.invoked_at)
                {
                    self.add_completed_call(record, Operation::ObserveHolder(*number));
                }
            }
            (Call::Acquire(acquire), Response::Held) if is_single_try_lock(acquire) => {
                if blockers.overlaps(record.invoked_at, completed_at) {
                    self.history.skipped_denials += 1;
                } else {
                    self.add_completed_call(record, Operation::Denied(acquire.mode));
                }
            }
            _ => {}
        }
    }
}

fn is_single_try_lock(acquire: &Acquire) -> bool {
    acquire.wait_ms.is_none() && acquire.lock_count == 1 && acquire.replaces.is_none()
}
