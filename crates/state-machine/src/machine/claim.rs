//! Builds a `Claim`, the stored form of an acquire, and the body hash that detects whether a resend has the same
//! content.

use super::state::{ClientIdentity, StateMachine};
use crate::codec::tail::Tail as _;
use crate::tables::change_tracker::{BodyHash, salted_body_hash};
use crate::tables::details::GrantDetails;
use crate::tables::keys::LockKey;
use crate::tables::rows::{Claim, Request, RequestedLock};
use crate::{
    Acquire, LEVEL_GRANT_PRINCIPALS, LEVEL_HOLD_SEND_ORDER, LEVEL_SHARED_DETAILS, LeaseRequest, LockRequest, codec,
};

impl StateMachine {
    pub(super) fn build_claim(&mut self, acquire: &Acquire, locks: Box<[RequestedLock]>) -> Claim {
        let mut owner = None;
        let mut actor = acquire.actor.as_deref();
        match acquire.lease {
            LeaseRequest::Session { session } if acquire.owner.is_empty() => {
                let session = self.tables.leases().get(&session).and_then(|lease| lease.session.as_ref());
                owner = session.map(|session| session.owner.clone());
            }
            LeaseRequest::Convert { token } if actor.is_none() => {
                actor = self.tables.grants().get(&token).and_then(|grant| grant.details.actor());
            }
            _ => {}
        }
        let principal = match self.identity {
            ClientIdentity::Principal(principal_id) if self.level() >= LEVEL_GRANT_PRINCIPALS => {
                self.tables.access().expect_entry(principal_id).name.clone()
            }
            _ => String::new(),
        };
        let is_worth_sharing = locks.len() > 1 && !(acquire.metadata.is_empty() && acquire.value.is_empty());
        let details = GrantDetails {
            metadata: acquire.metadata.clone(),
            actor: actor.map(Into::into),
            lock_delay_ms: acquire.lock_delay_ms,
            version: 0,
            value: acquire.value.as_ref().into(),
            principal,
            is_shared: is_worth_sharing && self.level() >= LEVEL_SHARED_DETAILS,
            min_hold_ms: acquire.min_hold_ms,
            update_id: 0,
            slot_list: Vec::new(),
        };
        Claim {
            request: acquire.request,
            namespace: self.tables.intern_namespace(&acquire.namespace),
            locks,
            lease: acquire.lease,
            owner: owner.unwrap_or_else(|| self.tables.intern_owner(&acquire.owner)),
            details: details.into(),
            priority: acquire.priority,
        }
    }

    /// Hashes the fields that must be identical in all sends of a request id. The attempt, wait time and low-water mark
    /// may differ.
    ///
    /// For a hold, the TTL, owner and metadata may differ too: nodes use the client's address as the owner, and each
    /// node may see a different address.
    pub(super) fn body_hash(&self, acquire: &Acquire) -> BodyHash {
        let Acquire { namespace, locks, owner, metadata, lease, actor, lock_delay_ms, value, .. } = acquire;
        if let LeaseRequest::Hold { .. } = lease {
            return self.hold_body_hash(acquire, self.level() >= LEVEL_HOLD_SEND_ORDER);
        }
        let body = codec::encode(&(namespace, locks, owner, metadata, lease, actor, lock_delay_ms, value));
        self.hash_encoded_body(body, acquire)
    }

    fn hold_body_hash(&self, acquire: &Acquire, sort_locks: bool) -> BodyHash {
        let Acquire { namespace, locks, actor, lock_delay_ms, value, .. } = acquire;
        let mut locks: Vec<&LockRequest> = locks.iter().collect();
        if sort_locks {
            locks.sort_unstable();
        }
        self.hash_encoded_body(codec::encode(&(namespace, locks, actor, lock_delay_ms, value)), acquire)
    }

    /// Hashes `body` followed by the acquire's extension fields, all of which must be identical in a resend.
    fn hash_encoded_body(&self, mut body: Vec<u8>, acquire: &Acquire) -> BodyHash {
        acquire.write_tail(&mut body);
        salted_body_hash(body, self.body_hash_salt())
    }

    /// Returns whether an acquire with this body hash matches the recorded request. A hold that began below
    /// [`LEVEL_HOLD_SEND_ORDER`] was hashed with its locks unsorted.
    pub(super) fn body_matches(&self, existing: &Request, acquire: &Acquire, body: BodyHash) -> bool {
        let is_hold = matches!(acquire.lease, LeaseRequest::Hold { .. });
        existing.body_hash.is_none_or(|hash| hash == body || (is_hold && hash == self.hold_body_hash(acquire, false)))
    }
}

pub(super) fn requested_locks(acquire: &Acquire) -> Box<[RequestedLock]> {
    let key = |name: &str| LockKey::new(&acquire.namespace, name);
    acquire.locks.iter().map(|lock| RequestedLock { lock: key(&lock.name), mode: lock.mode }).collect()
}
