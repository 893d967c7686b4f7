//! Ends grants, waits and leases.

use leasehold_state_machine::{EndedOutcome, EventKind, FencingToken, LeaseId, LossReason, RequestId};

use crate::Model;
use crate::end_records::LostGrant;
use crate::rows::{Grant, RequestState, Waiter};

impl Model {
    /// Ends a lease, its grants in token order, and then its waits in log order.
    pub(crate) fn end_lease(&mut self, id: LeaseId, reason: LossReason) {
        let Some(lease) = self.tables.leases.get(&id) else { return };
        for token in lease.grants.clone() {
            self.end_grant(token, reason, "");
        }
        // A dedicated lease has already ended with its last grant.
        let Some(lease) = self.tables.leases.get(&id) else { return };
        for waiter_id in lease.waiters.clone() {
            self.end_wait(waiter_id, reason, false);
        }
        self.remove_ended_lease(id, reason);
    }

    fn remove_ended_lease(&mut self, id: LeaseId, reason: LossReason) {
        let Some(lease) = self.tables.remove_lease(id) else { return };
        if id.is_session() {
            self.emit(&lease.namespace, EventKind::SessionEnded { lease: id, owner: lease.owner.into(), reason });
        }
        let max = self.bounds.end_records_max;
        if reason == LossReason::Released && self.is_release_retained(id) {
            self.tables.released_leases.insert(id);
            return;
        }
        self.tables.ended_leases.record(id, reason, max);
    }

    /// Returns whether the release of this lease is still on record. Releases are recorded in blocks of 1,024
    /// consecutive lease IDs. A block is retained until `end_records_max` newer leases have been created.
    pub(crate) fn is_release_retained(&self, id: LeaseId) -> bool {
        let Ok(lease_number) = u64::try_from(id.0) else { return false };
        let group_end = (lease_number / 1_024 + 1) * 1_024;
        self.next_lease < group_end + self.bounds.end_records_max as u64
    }

    /// Ends a grant. A dedicated lease ends with its last grant, and a hold's lease ends as soon as any of its grants
    /// does.
    pub(crate) fn end_grant(&mut self, token: u64, reason: LossReason, note: &str) {
        let Some(grant) = self.tables.remove_grant(token) else { return };
        let exit_status = if reason == LossReason::Released { self.exit_status } else { None };
        self.record_grant_end(token, &grant, reason, note, exit_status);
        let reserved_ms = self.reserve_if_ended_early(token, &grant, reason);
        let (namespace, name) = grant.lock.clone();
        let Grant { mode, lease, .. } = grant;
        let owner = grant.owner.as_str().into();
        let kind = EventKind::GrantEnded {
            name,
            token: FencingToken(token),
            mode,
            lease,
            owner,
            reason,
            note: note.into(),
            reserved_ms,
            exit_status,
        };
        self.emit(&namespace, kind);
        let loss = LostGrant { token, reason, note: note.to_owned(), lost_at: self.now };
        self.tables.lost_grants.record(&grant.lock, loss, self.bounds.end_records_max);
        if grant.lock_delay_ms > 0 && matches!(reason, LossReason::Expired | LossReason::Forced) {
            self.tables.start_or_extend_delay(&grant.lock, self.now + grant.lock_delay_ms);
        }
        if reason == LossReason::Forced {
            self.tables.leases.get_mut(&grant.lease).expect("the grant's lease exists").forced_releases += 1;
        }
        self.end_request_if_last_grant(&grant, reason);
        self.end_pending_upgrade(token, grant.lease, reason);
        let Some(lease) = self.tables.leases.get(&grant.lease) else { return };
        if lease.session.is_none() && lease.grants.is_empty() {
            self.remove_ended_lease(grant.lease, reason);
        } else if lease.is_hold {
            self.end_lease(grant.lease, reason);
        }
    }

    pub(crate) fn end_request_if_last_grant(&mut self, grant: &Grant, reason: LossReason) {
        let request = grant.request;
        let Some(first_token) = self.first_token_of(request) else { return };
        if self.tokens_of(request).is_empty() {
            self.record_request_end(request, EndedOutcome { reason, token: Some(FencingToken(first_token)) });
        }
    }

    fn end_pending_upgrade(&mut self, token: u64, lease: LeaseId, reason: LossReason) {
        for waiter_id in self.tables.leases[&lease].waiters.clone() {
            if self.tables.waiters[&waiter_id].claim.converted_token() == Some(token) {
                self.end_wait(waiter_id, reason, false);
            }
        }
    }

    pub(crate) fn end_wait(&mut self, waiter_id: u64, reason: LossReason, timed_out: bool) {
        let Some(Waiter { claim, queued_at, .. }) = self.tables.remove_waiter(waiter_id) else { return };
        self.record_failed_wait(&claim, self.now - queued_at, reason);
        let attempt = self.tables.requests[&claim.request].attempt;
        let names = claim.locks.iter().map(|lock| lock.name.clone()).collect();
        let (request, lease, owner) = (claim.request, claim.lease(), claim.owner.into());
        self.emit(&claim.namespace, EventKind::WaitEnded { request, attempt, reason, timed_out, names, owner, lease });
        self.record_request_end(request, EndedOutcome { reason, token: None });
    }

    /// Records that the request has ended, unless its ID is below the low-water mark.
    pub(crate) fn record_request_end(&mut self, id: RequestId, ended: EndedOutcome) {
        if self.low_water_mark_above(id).is_some() {
            self.tables.remove_request(id);
        } else {
            self.tables.set_request_state(id, self.ended_state(ended));
        }
    }

    /// Returns `None` unless the request holds locks.
    fn first_token_of(&self, request: RequestId) -> Option<u64> {
        let RequestState::Granted { first_token } = self.tables.requests.get(&request)?.state else { return None };
        Some(first_token)
    }

    /// Returns the tokens that a request currently holds. They all belong to one lease.
    pub(crate) fn tokens_of(&self, request: RequestId) -> Vec<u64> {
        let Some(first_token) = self.first_token_of(request) else { return Vec::new() };
        // A request's tokens are consecutive.
        let locks = self.tables.requests[&request].body.as_ref().map_or(0, |body| body.acquire.locks.len());
        let grants = self.tables.grants.range(first_token..first_token + locks as u64);
        grants.filter(|(_, grant)| grant.request == request).map(|(token, _)| *token).collect()
    }
}
