use super::state::StateMachine;
use crate::tables::change_tracker::salted_body_hash;
use crate::tables::rows::{Lease, RenewalState, Session};
use crate::{EventKind, OpenSession, OpenSessionOutcome, Outcome, Rejection, codec};
use crate::{validate, validate::invalid_field, validate::limit_reached};

impl StateMachine {
    /// Opens a session. A repeated command returns the remaining TTL without renewing the session. The id of an ended
    /// session cannot be reused while its end is still recorded.
    pub(super) fn open_session(&mut self, open: &OpenSession) -> Result<Outcome, Rejection> {
        let session = open.session;
        if !session.is_session() {
            return Err(invalid_field("session", "ids whose first 64 bits are zero are reserved"));
        }
        self.expire_lease_if_due(session);
        let body_hash = salted_body_hash(codec::encode(open), self.body_hash_salt());
        if let Some(lease) = self.tables.leases().get(&session) {
            return match &lease.session {
                Some(existing) if existing.body_hash == body_hash => {
                    Ok(Outcome::SessionOpened(OpenSessionOutcome { left_ms: self.now().ms_until(lease.deadline) }))
                }
                _ => Err(Rejection::BodyMismatch),
            };
        }
        if let Some(reason) = self.lease_end_reason(session) {
            return Err(Rejection::NoSession { session, reason: Some(reason) });
        }
        let limits = self.tables.limits(&open.namespace);
        validate::check_open_session(open, &limits)?;
        self.check_not_in_grace_period()?;
        if self.tables.lease_count_in(&open.namespace) >= limits.leases_max {
            return Err(limit_reached("leases_max", limits.leases_max));
        }
        if self.tables.leases().len() >= self.bounds.leases_max {
            return Err(limit_reached("cluster_leases_max", self.bounds.leases_max as u64));
        }
        let now = self.now();
        let namespace = self.tables.intern_namespace(&open.namespace);
        let slot = self.tables.find_or_insert_namespace(&namespace);
        let mut lease = Lease::new(slot, open.ttl_ms, now.plus_ms(open.ttl_ms), RenewalState::CONFIRMED);
        lease.session = Some(Box::new(Session {
            owner: open.owner.as_str().into(),
            metadata: open.metadata.as_str().into(),
            opened_at: now,
            body_hash,
            waits: std::collections::BTreeSet::new(),
            queued_lock_count: 0,
        }));
        self.tables.insert_lease(session, lease);
        if let Some(principal_id) = self.acquiring_principal() {
            self.tables.set_lease_owner(session, principal_id);
        }
        self.emit_event(namespace, EventKind::SessionOpened { lease: session, owner: open.owner.as_str().into() });
        Ok(Outcome::SessionOpened(OpenSessionOutcome { left_ms: open.ttl_ms }))
    }
}
