//! What an acquire asks for, and whether another send asks for the same.

use super::state::StateMachine;
use crate::tables::keys::LockKey;
use crate::tables::ledger::{BodyHash, salted_hash};
use crate::tables::rows::{Claim, Extra, Extras, Request, Wanted};
use crate::{Acquire, LEVEL_HOLD_ORDER, LeaseRequest, LockRequest, codec};

impl StateMachine {
    pub(super) fn claim(&mut self, acquire: &Acquire, wanted: Box<[Wanted]>) -> Claim {
        let mut owner = None;
        let mut actor = acquire.actor.as_deref();
        match acquire.lease {
            LeaseRequest::Session { session } if acquire.owner.is_empty() => {
                let session = self.tables.leases().get(&session).and_then(|lease| lease.session.as_ref());
                owner = session.map(|session| session.owner.clone());
            }
            LeaseRequest::Convert { token } if actor.is_none() => {
                actor = self.tables.grants().get(&token).and_then(|grant| grant.extras.actor());
            }
            _ => {}
        }
        let extra = Extra {
            actor: actor.map(Into::into),
            lock_delay_ms: acquire.lock_delay_ms,
            version: 0,
            value: acquire.value.as_ref().into(),
        };
        Claim {
            request: acquire.request,
            namespace: self.tables.intern_namespace(&acquire.namespace),
            wanted,
            lease: acquire.lease,
            owner: owner.unwrap_or_else(|| self.tables.share_owner(&acquire.owner)),
            extras: Extras::new(acquire.metadata.as_str().into(), extra),
        }
    }

    /// Hash of what must be the same in all sends of a request id. The attempt, the waiting time and the mark may differ.
    ///
    /// For a hold the ttl may differ, too, and so may the texts for people: nodes take the address of the client for the
    /// owner, and each may see another one.
    pub(super) fn body_of(&self, acquire: &Acquire) -> BodyHash {
        let Acquire { namespace, locks, owner, metadata, lease, actor, lock_delay_ms, value, .. } = acquire;
        if let LeaseRequest::Hold { .. } = lease {
            return self.body_of_hold(acquire, self.level() >= LEVEL_HOLD_ORDER);
        }
        let body = codec::encode(&(namespace, locks, owner, metadata, lease, actor, lock_delay_ms, value));
        salted_hash(body, self.salt())
    }

    fn body_of_hold(&self, acquire: &Acquire, sorts_locks: bool) -> BodyHash {
        let Acquire { namespace, locks, actor, lock_delay_ms, value, .. } = acquire;
        let mut locks: Vec<&LockRequest> = locks.iter().collect();
        if sorts_locks {
            locks.sort_unstable();
        }
        salted_hash(codec::encode(&(namespace, locks, actor, lock_delay_ms, value)), self.salt())
    }

    /// Whether an acquire with this hash is the known request. A hold that began below [`LEVEL_HOLD_ORDER`] was hashed
    /// with its locks in the order of the request.
    pub(super) fn is_same_body(&self, known: &Request, acquire: &Acquire, body: BodyHash) -> bool {
        let is_hold = matches!(acquire.lease, LeaseRequest::Hold { .. });
        known.body.is_none_or(|known| known == body || (is_hold && known == self.body_of_hold(acquire, false)))
    }
}

pub(super) fn wanted(acquire: &Acquire) -> Box<[Wanted]> {
    let key = |name: &str| LockKey::new(&acquire.namespace, name);
    acquire.locks.iter().map(|lock| Wanted { lock: key(&lock.name), mode: lock.mode }).collect()
}
