//! `OpenSession` and `CloseLease`.

use leasehold_state_machine::{
    CloseLeaseOutcome, EventKind, LeaseId, LossReason, NAMESPACE_BYTES_MAX, OpenSession, OpenSessionOutcome, Outcome,
    Rejection,
};

use crate::rows::Lease;
use crate::validate::{InvalidFields, is_invalid_text};
use crate::{Model, limit_reached};

impl Model {
    pub(crate) fn open_session(&mut self, open: &OpenSession) -> Outcome {
        // Check for a known ID first, so that a duplicate gets the same outcome even after the limits have changed.
        self.expire_lease_if_due(open.session);
        if let Some(lease) = self.tables.leases.get(&open.session) {
            if lease.session.as_ref() != Some(open) || lease.principal_id != self.principal_id() {
                return Outcome::Rejected(Rejection::BodyMismatch);
            }
            return Outcome::SessionOpened(OpenSessionOutcome { left_ms: lease.deadline - self.now });
        }
        if let Some(reason) = self.lease_end_reason(open.session) {
            return Outcome::Rejected(Rejection::NoSession { session: open.session, reason: Some(reason) });
        }
        if let Some(rejection) = self.reject_invalid_fields(&self.validate_session(open)) {
            return rejection;
        }
        if let Some(rejection) = self.grace_period_rejection() {
            return rejection;
        }
        let limits = self.limits_of(&open.namespace);
        if self.tables.lease_count_in(&open.namespace) >= limits.leases_max {
            return limit_reached("leases_max", limits.leases_max);
        }
        if self.tables.leases.len() >= self.bounds.leases_max {
            return limit_reached("cluster_leases_max", self.bounds.leases_max as u64);
        }
        let lease = Lease {
            session: Some(open.clone()),
            acquired_by: self.owner_identity(),
            principal_id: self.principal_id(),
            ..Lease::new(&open.namespace, &open.owner, open.ttl_ms, self.now)
        };
        self.tables.add_lease(open.session, lease);
        self.emit(&open.namespace, EventKind::SessionOpened { lease: open.session, owner: open.owner.as_str().into() });
        Outcome::SessionOpened(OpenSessionOutcome { left_ms: open.ttl_ms })
    }

    fn validate_session(&self, open: &OpenSession) -> InvalidFields {
        let limits = self.limits_of(&open.namespace);
        let mut invalid_fields = InvalidFields::default();
        invalid_fields.add_if(!open.session.is_session(), "session");
        invalid_fields.add_if(is_invalid_text(&open.namespace, NAMESPACE_BYTES_MAX), "namespace");
        invalid_fields.add_if(open.ttl_ms < limits.ttl_ms_min || open.ttl_ms > limits.ttl_ms_max, "ttl_ms");
        invalid_fields.add_if(is_invalid_text(&open.owner, limits.owner_bytes_max as usize), "owner");
        invalid_fields.add_if(open.metadata.len() > limits.metadata_bytes_max as usize, "metadata");
        invalid_fields
    }

    pub(crate) fn close_lease(&mut self, id: LeaseId) -> Outcome {
        self.expire_lease_if_due(id);
        let lease = self.tables.leases.get(&id);
        let (closed, grants_ended) = (lease.is_some(), lease.map_or(0, |lease| lease.grants.len() as u32));
        self.end_lease(id, LossReason::LeaseClosed);
        Outcome::LeaseClosed(CloseLeaseOutcome { closed, grants_ended })
    }
}
