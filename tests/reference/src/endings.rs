//! How grants, waits and leases end.

use leasehold_state_machine::{Ended, EventKind, FencingToken, LeaseId, LossReason, REMEMBER_MS, RequestId};

use crate::Model;
use crate::losses::Loss;
use crate::rows::{Grant, RequestState, Waiter};

impl Model {
    /// Ends a lease with its grants in token order, then its waits in log order.
    pub(crate) fn end_lease(&mut self, id: LeaseId, reason: LossReason) {
        let Some(lease) = self.tables.leases.get(&id) else { return };
        for token in lease.grants.clone() {
            self.end_grant(token, reason, "");
        }
        // A lease of an acquire's own has ended with its last grant.
        let Some(lease) = self.tables.leases.get(&id) else { return };
        for number in lease.waiters.clone() {
            self.end_wait(number, reason, false);
        }
        self.finish_lease(id, reason);
    }

    fn finish_lease(&mut self, id: LeaseId, reason: LossReason) {
        let Some(lease) = self.tables.remove_lease(id) else { return };
        if id.is_session() {
            self.emit(&lease.namespace, EventKind::SessionEnded { lease: id, owner: lease.owner.into(), reason });
        }
        let max = self.bounds.losses_max;
        if reason == LossReason::Released && self.is_release_remembered(id) {
            self.tables.released.insert(id);
            return;
        }
        self.tables.lease_ends.remember(id, reason, max);
    }

    /// Whether the release of this lease is remembered. 1,024 leases share a group by their numbers. A group is
    /// remembered until `losses_max` more leases were made after it.
    pub(crate) fn is_release_remembered(&self, id: LeaseId) -> bool {
        let Ok(number) = u64::try_from(id.0) else { return false };
        let group_end = (number / 1_024 + 1) * 1_024;
        self.next_lease < group_end + self.bounds.losses_max as u64
    }

    /// A lease of an acquire's own ends with its last grant, and that of a hold with the first one that ends.
    pub(crate) fn end_grant(&mut self, token: u64, reason: LossReason, note: &str) {
        let Some(grant) = self.tables.remove_grant(token) else { return };
        let (namespace, name) = grant.lock.clone();
        self.emit(
            &namespace,
            EventKind::Lost {
                name,
                token: FencingToken(token),
                mode: grant.mode,
                lease: grant.lease,
                owner: grant.owner.as_str().into(),
                reason,
                note: note.to_owned(),
            },
        );
        let loss = Loss { token, reason, note: note.to_owned(), at: self.now };
        self.tables.losses.remember(&grant.lock, loss, self.bounds.losses_max);
        if grant.delay_ms > 0 && matches!(reason, LossReason::Expired | LossReason::Forced) {
            self.tables.delay(&grant.lock, self.now + grant.delay_ms);
        }
        if reason == LossReason::Forced {
            self.tables.leases.get_mut(&grant.lease).expect("a grant hangs on a lease").forced += 1;
        }
        self.end_request_without_grants(&grant, reason);
        self.end_upgrade_of(token, grant.lease, reason);
        let Some(lease) = self.tables.leases.get(&grant.lease) else { return };
        if lease.session.is_none() && lease.grants.is_empty() {
            self.finish_lease(grant.lease, reason);
        } else if lease.of_hold {
            self.end_lease(grant.lease, reason);
        }
    }

    /// A request ends with its last grant.
    pub(crate) fn end_request_without_grants(&mut self, grant: &Grant, reason: LossReason) {
        let request = grant.request;
        let Some(RequestState::Granted { first }) =
            self.tables.records.get(&request).map(|record| record.state.clone())
        else {
            return;
        };
        if self.tokens_of(request).is_empty() {
            self.record_end(request, Ended { reason, token: Some(FencingToken(first)) });
        }
    }

    fn end_upgrade_of(&mut self, token: u64, lease: LeaseId, reason: LossReason) {
        let waiters = self.tables.leases[&lease].waiters.clone();
        for number in waiters {
            if self.tables.waiters[&number].claim.converts() == Some(token) {
                self.end_wait(number, reason, false);
            }
        }
    }

    pub(crate) fn end_wait(&mut self, number: u64, reason: LossReason, timed_out: bool) {
        let Some(Waiter { claim, .. }) = self.tables.remove_waiter(number) else { return };
        let attempt = self.tables.records[&claim.request].attempt;
        let names = claim.locks.iter().map(|lock| lock.name.clone()).collect();
        let lease = claim.lease();
        self.emit(
            &claim.namespace,
            EventKind::WaitEnded {
                request: claim.request,
                attempt,
                reason,
                timed_out,
                names,
                owner: claim.owner.into(),
                lease,
            },
        );
        self.record_end(claim.request, Ended { reason, token: None });
    }

    /// Records that the request has ended, unless the mark of its instance refuses the id.
    fn record_end(&mut self, id: RequestId, ended: Ended) {
        if self.mark_above(id).is_some() {
            self.tables.remove_record(id);
        } else {
            self.tables.set_fate(id, RequestState::Ended { ended, until: self.now + REMEMBER_MS });
        }
    }

    /// The tokens that a request holds now. They all hang on one lease.
    pub(crate) fn tokens_of(&self, request: RequestId) -> Vec<u64> {
        let Some(RequestState::Granted { first }) =
            self.tables.records.get(&request).map(|record| record.state.clone())
        else {
            return Vec::new();
        };
        let grants = self.tables.grants.range(first..);
        // A request's tokens follow one another from the first on.
        let locks = self.tables.records[&request].body.as_ref().map_or(0, |body| body.asked.locks.len());
        let of_request = |(_, grant): &(&u64, &Grant)| grant.request == request;
        grants
            .take_while(|(token, _)| **token < first + locks as u64)
            .filter(of_request)
            .map(|(token, _)| *token)
            .collect()
    }
}
