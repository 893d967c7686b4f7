//! Indexes the leases in the client history once for all locks.

use std::collections::BTreeMap;

use super::super::facts::{Facts, LeaseHistory};
use super::super::unseen_requests::FOREVER;
use crate::clock::Moment;
use crate::history::{Call, Record, Response};

/// The client history of one lease or session, summarized.
#[derive(Default)]
pub(super) struct LeaseFacts<'a> {
    /// Once created, the lease lives at least until this time.
    guaranteed_until: Option<Moment>,
    /// The start of the earliest close call that may have closed the lease although it did not report success.
    earliest_close: Option<Moment>,
    pub(super) successful_closes: Vec<&'a Record>,
    /// Renewals that reported the lease as gone.
    pub(super) failed_renewals: Vec<&'a Record>,
    /// Successful renewals, if the lease covers exactly one lock.
    pub(super) single_lock_renewals: Vec<&'a Record>,
}

/// All leases by id.
pub(super) struct LeaseIndex<'a> {
    leases: BTreeMap<&'a str, LeaseFacts<'a>>,
}

impl<'a> LeaseIndex<'a> {
    pub(super) fn from_facts(facts: &Facts<'a>) -> Self {
        let leases = facts.leases.iter().map(|(lease, history)| (*lease, LeaseFacts::from_history(history)));
        Self { leases: leases.collect() }
    }

    pub(super) fn get(&self, lease: &str) -> Option<&LeaseFacts<'a>> {
        self.leases.get(lease)
    }

    /// Returns the earliest time at which the lease may have expired, for a grant requested at `begin`.
    pub(super) fn earliest_expiry(&self, lease: &str, begin: Moment) -> Moment {
        self.get(lease).and_then(|lease| lease.guaranteed_until).unwrap_or(begin).max(begin)
    }

    /// Returns the earliest time at which the lease may have been closed by a call that did not report success.
    pub(super) fn earliest_close(&self, lease: &str) -> Moment {
        self.get(lease).and_then(|lease| lease.earliest_close).unwrap_or(FOREVER)
    }
}

impl<'a> LeaseFacts<'a> {
    fn from_history(lease_history: &LeaseHistory<'a>) -> Self {
        let LeaseHistory { extending_calls, close_calls, guaranteed_until } = lease_history;
        let mut lease = Self { guaranteed_until: guaranteed_until.map(|(until, _)| until), ..Self::default() };
        // The acquire that created a lease specifies its number of locks. A session can hold any number.
        let mut grants = extending_calls.iter().filter_map(|record| record.as_grant());
        let is_single_lock = grants.any(|(acquire, ..)| acquire.lock_count == 1);
        for record in extending_calls {
            match (&record.call, &record.response) {
                (Call::Renew(_), Response::LeaseGone) => lease.failed_renewals.push(record),
                (Call::Renew(_), Response::Renewed { .. }) if is_single_lock => lease.single_lock_renewals.push(record),
                _ => {}
            }
        }
        for record in close_calls {
            match record.response {
                Response::Closed(true) => lease.successful_closes.push(record),
                Response::Failed { .. } => {}
                _ => lease.earliest_close = lease.earliest_close.into_iter().chain([record.invoked_at]).min(),
            }
        }
        lease
    }
}
