//! Converts the client history of one lock into operations with time intervals.
//!
//! Expiry is modeled as an operation. A grant may end once the TTL has passed since the last successful acquire,
//! session open or renewal, or once a call that would end it was invoked and its outcome is unknown. It must have ended
//! by the time a conflicting grant completes. These cases all have the same effect, so they are represented by a single
//! operation.
//!
//! A grant that appears only in a read was made to a client that never received the response. Waiters and such
//! unobserved holders are not modeled, so a denial that they could explain is skipped.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_reference::are_compatible;
use leasehold_state_machine::Mode;

use super::super::facts::{Facts, TokenHistory};
use super::super::intervals::BusyIntervals;
use super::leases::LeaseIndex;
use super::model::{LeaseNumber, Operation, TokenNumber};
use super::search::Interval;
use crate::clock::Moment;
use crate::history::{Acquire, Call, Record, Response};

/// The operations on one lock.
#[derive(Debug, Default)]
pub(super) struct LockHistory {
    pub(super) intervals: Vec<Interval>,
    /// The lock's fencing tokens, indexed by `TokenNumber`.
    pub(super) tokens: Vec<u64>,
    /// Number of denials that an unobserved waiter or holder could explain.
    pub(super) skipped_denials: usize,
}

/// A grant that appeared in the response to an acquire or a read.
struct KnownGrant<'a> {
    token: u64,
    mode: Mode,
    lease: Option<&'a str>,
    replaces: Option<u64>,
    begin: Moment,
    /// Upper bound on the time of the grant.
    granted_by: Moment,
    token_history: Option<&'a TokenHistory<'a>>,
}

const FOREVER: Moment = Moment(u64::MAX);

pub(super) fn build_lock_history<'a>(
    facts: &'a Facts<'a>,
    leases: &LeaseIndex<'a>,
    records: &[&'a Record],
) -> LockHistory {
    let known = known_grants(facts, records);
    let mut builder = LockHistoryBuilder {
        facts,
        leases,
        token_numbers: known.iter().enumerate().map(|(number, grant)| (grant.token, number as TokenNumber)).collect(),
        lease_numbers: BTreeMap::new(),
        history: LockHistory { tokens: known.iter().map(|grant| grant.token).collect(), ..LockHistory::default() },
    };
    let superseded_at = superseded_times(&known);
    for (grant, superseded_at) in known.iter().zip(superseded_at) {
        builder.add_grant(grant, superseded_at);
    }
    builder.leases();
    let blockers = unobserved_blockers(facts, leases, records);
    for record in records {
        builder.add_observation(record, &blockers);
    }
    builder.history
}

/// Returns all grants of the lock that any client observed, in token order.
fn known_grants<'a>(facts: &'a Facts<'a>, records: &[&'a Record]) -> Vec<KnownGrant<'a>> {
    let mut known: BTreeMap<u64, KnownGrant<'a>> = BTreeMap::new();
    for record in records {
        let Some(((acquire, token, lease), granted_by)) = record.as_grant().zip(record.completed_at) else { continue };
        let grant = known.entry(token).or_insert(KnownGrant {
            token,
            mode: acquire.mode,
            lease: Some(lease),
            replaces: acquire.replaces,
            begin: record.invoked_at,
            granted_by,
            token_history: facts.tokens.get(&token),
        });
        (grant.begin, grant.granted_by) = (grant.begin.min(record.invoked_at), grant.granted_by.min(granted_by));
    }
    for record in records {
        let Response::Read { holders, .. } = &record.response else { continue };
        let Some(completed_at) = record.completed_at else { continue };
        for holder in holders {
            let grant = known.entry(holder.token).or_insert(KnownGrant {
                token: holder.token,
                mode: holder.mode,
                lease: None,
                replaces: None,
                begin: Moment::default(),
                granted_by: completed_at,
                token_history: facts.tokens.get(&holder.token),
            });
            grant.granted_by = grant.granted_by.min(completed_at);
        }
    }
    known.into_values().collect()
}

/// Returns, for each grant, the time by which it had ended because a later conflicting grant had completed.
fn superseded_times(known: &[KnownGrant<'_>]) -> Vec<Option<Moment>> {
    let mut earliest: BTreeMap<Mode, Moment> = BTreeMap::new();
    let mut superseded_at = vec![None; known.len()];
    for (grant, superseded_at) in known.iter().zip(&mut superseded_at).rev() {
        let others = earliest.iter().filter(|(mode, _)| !are_compatible(**mode, grant.mode));
        *superseded_at = others.map(|(_, granted)| *granted).min();
        let own = earliest.entry(grant.mode).or_insert(grant.granted_by);
        *own = grant.granted_by.min(*own);
    }
    superseded_at
}

struct LockHistoryBuilder<'a, 'b> {
    facts: &'a Facts<'a>,
    leases: &'b LeaseIndex<'a>,
    token_numbers: BTreeMap<u64, TokenNumber>,
    lease_numbers: BTreeMap<&'a str, LeaseNumber>,
    history: LockHistory,
}

impl<'a> LockHistoryBuilder<'a, '_> {
    fn add(&mut self, operation: Operation, begin: Moment, end: Option<Moment>) {
        self.history.intervals.push(Interval { operation, begin, end });
    }

    /// Adds an operation that spans the duration of a completed call.
    fn add_completed(&mut self, record: &Record, operation: Operation) {
        self.add(operation, record.invoked_at, record.completed_at);
    }

    fn lease_number(&mut self, lease: Option<&'a str>) -> LeaseNumber {
        let next = self.lease_numbers.len() as LeaseNumber;
        // An unknown lease gets a number that no real lease has.
        lease.map_or(LeaseNumber::MAX, |lease| *self.lease_numbers.entry(lease).or_insert(next))
    }

    /// Adds the operations for a grant and for the ways in which it may have ended.
    fn add_grant(&mut self, grant: &KnownGrant<'a>, superseded_at: Option<Moment>) {
        let token = self.token_numbers[&grant.token];
        let replaces = grant.replaces.and_then(|replaced| self.token_numbers.get(&replaced).copied());
        let lease = self.lease_number(grant.lease);
        let operation = Operation::Grant { token, mode: grant.mode, lease, replaces };
        self.add(operation, grant.begin, Some(grant.granted_by));
        let mut earliest_end = grant.lease.map_or(grant.begin, |lease| self.leases.earliest_expiry(lease, grant.begin));
        let (mut known_end, mut released) = (false, false);
        for &record in grant.token_history.into_iter().flat_map(|history| &history.release_calls) {
            match (&record.call, &record.response) {
                (Call::Release(_) | Call::ForceRelease(_), Response::Released(true)) => {
                    // Two calls may both report success, but the grant was released only once.
                    if released {
                        self.add_completed(record, Operation::IsNotHolder(token));
                    } else {
                        let first =
                            grant.token_history.map_or(record, |history| history.earliest_possible_release(record));
                        self.add(Operation::Release(token), first.invoked_at, record.completed_at);
                    }
                    (known_end, released) = (true, true);
                }
                // The conversion's own `Grant` operation ends this grant.
                (Call::Acquire(_), Response::Granted { .. }) => known_end = true,
                (_, Response::Failed { .. } | Response::Held | Response::Deadlock | Response::WaitEnded) => {}
                (_, response) => {
                    earliest_end = earliest_end.min(record.invoked_at);
                    if *response == Response::Released(false) {
                        self.add_completed(record, Operation::IsNotHolder(token));
                    }
                }
            }
        }
        earliest_end = earliest_end.min(grant.lease.map_or(FOREVER, |lease| self.leases.earliest_close(lease)));
        if !known_end {
            self.add(Operation::EndGrant(token), earliest_end, superseded_at.map(|at| at.max(earliest_end)));
        }
    }

    /// Adds the closes and renewals of the leases that held the lock.
    fn leases(&mut self) {
        for (lease, number) in self.lease_numbers.clone() {
            let Some(lease_facts) = self.leases.get(lease) else { continue };
            for record in &lease_facts.successful_closes {
                self.add_completed(record, Operation::CloseLease(number));
            }
            for record in &lease_facts.failed_renewals {
                self.add_completed(record, Operation::LeaseGone(number));
            }
            for record in &lease_facts.single_lock_renewals {
                self.add_completed(record, Operation::LeaseAlive(number));
            }
        }
    }

    /// Adds the read-only operation that a record implies, if any.
    fn add_observation(&mut self, record: &'a Record, blockers: &BusyIntervals) {
        let Some(completed_at) = record.completed_at else { return };
        match (&record.call, &record.response) {
            (Call::Get, Response::Read { holders, .. }) => {
                let shown: BTreeSet<TokenNumber> =
                    holders.iter().map(|holder| self.token_numbers[&holder.token]).collect();
                self.add_completed(record, Operation::Read(shown.into_iter().collect()));
            }
            (Call::SetValue { token, .. }, Response::ValueSet { .. }) => {
                if let Some(token) = self.token_numbers.get(token) {
                    self.add_completed(record, Operation::IsHolder(*token));
                }
            }
            (Call::AssumeHeld { token }, _) => {
                // Skip the assumption if a call that ends the grant had already started: the holder only finds out
                // later.
                let token_history = self.facts.tokens.get(token);
                let release_calls = token_history.into_iter().flat_map(|history| self.facts.ending_calls(history));
                if let Some(number) = self.token_numbers.get(token)
                    && release_calls.map(|record| record.invoked_at).min().is_none_or(|first| first > record.invoked_at)
                {
                    self.add_completed(record, Operation::IsHolder(*number));
                }
            }
            (Call::Acquire(acquire), Response::Held) if is_single_try_lock(acquire) => {
                if blockers.overlaps(record.invoked_at, completed_at) {
                    self.history.skipped_denials += 1;
                } else {
                    self.add_completed(record, Operation::Denied(acquire.mode));
                }
            }
            _ => {}
        }
    }
}

fn is_single_try_lock(acquire: &Acquire) -> bool {
    acquire.wait_ms.is_none() && acquire.lock_count == 1 && acquire.replaces.is_none()
}

/// Returns the intervals during which something outside the model may have blocked the lock: a waiter, a grant whose
/// response was lost, or a lock delay.
fn unobserved_blockers(facts: &Facts<'_>, leases: &LeaseIndex<'_>, records: &[&Record]) -> BusyIntervals {
    let mut blockers = Vec::new();
    for record in records {
        let Call::Acquire(acquire) = &record.call else { continue };
        let until = match &record.response {
            // Until it was granted, the request was either waiting or not blocking at all. Its lock delay may
            // follow the grant.
            Response::Granted { .. } if acquire.lock_delay_ms > 0 => FOREVER,
            Response::Granted { .. } if acquire.wait_ms.is_some() => record.completed_at.unwrap_or(FOREVER),
            Response::Granted { .. } => continue,
            Response::Held | Response::Failed { .. } if acquire.wait_ms.is_none() => continue,
            Response::Held | Response::Deadlock | Response::WaitEnded | Response::Failed { .. } => {
                record.completed_at.unwrap_or(FOREVER)
            }
            // The lease may have expired and started the lock delay.
            _ if acquire.lock_delay_ms > 0 => FOREVER,
            Response::Ended { .. } => record.completed_at.unwrap_or(FOREVER),
            _ => acquire.request.and_then(|request| leases.canceled_at(request)).unwrap_or(FOREVER),
        };
        blockers.push((record.invoked_at, until));
    }
    // A conversion inherits the lock delay of the grant it replaced. If that grant is unknown or itself a
    // conversion, assume that it has one.
    let delayed = |record: &&&Record| {
        let replaced = record.as_grant().and_then(|(acquire, ..)| acquire.replaces);
        replaced.is_some_and(|replaced| {
            let before = facts.tokens.get(&replaced).and_then(|history| history.acquire()?.as_grant());
            before.is_none_or(|(before, ..)| before.lock_delay_ms > 0 || before.replaces.is_some())
        })
    };
    blockers.extend(records.iter().filter(delayed).map(|record| (record.invoked_at, FOREVER)));
    BusyIntervals::new(blockers)
}
