use super::state::StateMachine;
use crate::containers::tokens::Tokens;
use crate::tables::ledger::{Stamp, salted_hash};
use crate::tables::rows::{HolderContact, Lease, Session};
use crate::{EventKind, LogTime, OpenSession, Opened, Outcome, Refusal, codec};
use crate::{validate, validate::invalid, validate::limit_reached};

impl StateMachine {
    /// Opens a session. A repeated command is told the time that is left, and renews nothing. The id of an ended
    /// session cannot be opened again, as far as the end is remembered.
    pub(super) fn open_session(&mut self, open: &OpenSession) -> Result<Outcome, Refusal> {
        let session = open.session;
        if !session.is_session() {
            return Err(invalid("session", "ids whose first 64 bits are zero are reserved"));
        }
        self.touch_lease(session);
        let body = salted_hash(codec::encode(open), self.salt());
        if let Some(lease) = self.tables.leases().get(&session) {
            return match &lease.session {
                Some(known) if known.body == body => {
                    Ok(Outcome::Opened(Opened { left_ms: self.now().ms_until(lease.deadline) }))
                }
                _ => Err(Refusal::BodyMismatch),
            };
        }
        if let Some(reason) = self.lease_end(session) {
            return Err(Refusal::NoSession { session, reason: Some(reason) });
        }
        let limits = self.tables.limits(&open.namespace);
        validate::open_session(open, &limits)?;
        self.check_open()?;
        if self.tables.leases_in(&open.namespace) >= limits.leases_max {
            return Err(limit_reached("leases_max", limits.leases_max));
        }
        if self.tables.leases().len() >= self.bounds.leases_max {
            return Err(limit_reached("cluster_leases_max", self.bounds.leases_max as u64));
        }
        let now = self.now();
        let namespace = self.tables.intern_namespace(&open.namespace);
        let lease = Lease {
            namespace: self.tables.find_or_add_namespace(&namespace),
            ttl_ms: open.ttl_ms,
            deadline: now.plus_ms(open.ttl_ms),
            contact: HolderContact::ANSWERED,
            forced: 0,
            session: Some(Box::new(Session {
                owner: open.owner.as_str().into(),
                metadata: open.metadata.as_str().into(),
                since: now,
                body,
                waits: std::collections::BTreeSet::new(),
                awaited: 0,
            })),
            grants: Tokens::None,
            indexed_deadline: LogTime(0),
            stamp: Stamp::default(),
        };
        self.tables.insert_lease(session, lease);
        if let Some(caller) = self.taker() {
            self.tables.put_lease_owner(session, caller);
        }
        self.emit(namespace, EventKind::SessionOpened { lease: session, owner: open.owner.as_str().into() });
        Ok(Outcome::Opened(Opened { left_ms: open.ttl_ms }))
    }
}
