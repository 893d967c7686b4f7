//! What the clients' histories say about leases and cancels, looked up once for all locks.

use std::collections::BTreeMap;

use leasehold_state_machine::RequestId;

use super::super::facts::{Facts, LeaseHistory};
use crate::clock::Moment;
use crate::history::{Call, Record, Response};

/// What is known of one lease or session.
#[derive(Default)]
pub(super) struct LeaseFacts<'a> {
    /// It lives until then at least, once it has begun.
    guaranteed_until: Option<Moment>,
    /// From when on somebody may have closed it without knowing.
    earliest_close: Option<Moment>,
    /// Calls that closed it.
    pub(super) successful_closes: Vec<&'a Record>,
    /// Answers that it is gone.
    pub(super) failed_renewals: Vec<&'a Record>,
    /// Answers that it lives, where it hangs on one lock alone.
    pub(super) single_lock_renewals: Vec<&'a Record>,
}

/// All leases, and the cancels.
pub(super) struct LeaseIndex<'a> {
    leases: BTreeMap<&'a str, LeaseFacts<'a>>,
    canceled_at: BTreeMap<RequestId, Moment>,
}

impl<'a> LeaseIndex<'a> {
    pub(super) fn from_facts(facts: &Facts<'a>) -> Self {
        let cancels = facts.records.iter().filter_map(|record| match (&record.call, &record.response) {
            (Call::Cancel(request), Response::Cancelled) => Some((*request, record.completed_at?)),
            _ => None,
        });
        let leases =
            facts.leases.iter().map(|(lease, lease_history)| (*lease, LeaseFacts::from_history(lease_history)));
        Self { leases: leases.collect(), canceled_at: cancels.collect() }
    }

    pub(super) fn get(&self, lease: &str) -> Option<&LeaseFacts<'a>> {
        self.leases.get(lease)
    }

    /// From when on a lease may have run out, for a grant that was asked for at `begin`.
    pub(super) fn earliest_expiry(&self, lease: &str, begin: Moment) -> Moment {
        self.get(lease).and_then(|lease| lease.guaranteed_until).unwrap_or(begin).max(begin)
    }

    /// From when on somebody may have closed it without hearing so.
    pub(super) fn earliest_close(&self, lease: &str) -> Moment {
        self.get(lease).and_then(|lease| lease.earliest_close).unwrap_or(Moment(u64::MAX))
    }

    /// By when the wait or the grant of a request was over because its cancel was answered.
    pub(super) fn canceled_at(&self, request: RequestId) -> Option<Moment> {
        self.canceled_at.get(&request).copied()
    }
}

impl<'a> LeaseFacts<'a> {
    fn from_history(lease_history: &LeaseHistory<'a>) -> Self {
        let mut lease =
            Self { guaranteed_until: lease_history.guaranteed_until.map(|(until, _)| until), ..Self::default() };
        // Its own acquire names how many locks it is for; a session is for any number.
        let is_single_lock = lease_history
            .extensions
            .iter()
            .any(|record| record.as_grant().is_some_and(|(acquire, ..)| acquire.lock_count == 1));
        for record in &lease_history.extensions {
            match (&record.call, &record.response) {
                (Call::Renew(_), Response::LeaseGone) => lease.failed_renewals.push(record),
                (Call::Renew(_), Response::Renewed { .. }) if is_single_lock => lease.single_lock_renewals.push(record),
                _ => {}
            }
        }
        for record in &lease_history.closes {
            match record.response {
                Response::Closed(true) => lease.successful_closes.push(record),
                Response::Failed { .. } => {}
                _ => {
                    lease.earliest_close =
                        Some(lease.earliest_close.map_or(record.invoked_at, |at| at.min(record.invoked_at)))
                }
            }
        }
        lease
    }
}
