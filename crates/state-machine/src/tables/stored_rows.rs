//! The stored form of leases, grants and requests.
//!
//! A stored lease contains its namespace, and a stored grant contains the keys of its lock, lease and request. In
//! memory, each key exists once and is referred to by slot, so a held lock uses at most 400 bytes (`tests/memory.rs`).
//! The stored form is built when a row is hashed or written.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::details::{Details, Extras};
use super::keys::LockKey;
use super::rows::{Grant, Lease, RenewalState, Request, Session};
use super::schema::{Leases, Namespaces};
use super::{locks::Locks, requests::Requests};
use crate::codec::tail::{self, tail};
use crate::{LEVEL_SHARED_DETAILS, LeaseId, LogTime, Mode, RequestId};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredLease<'a> {
    pub(crate) namespace: Arc<str>,
    pub(crate) ttl_ms: u64,
    pub(crate) deadline: LogTime,
    pub(crate) renewal_state: RenewalState,
    pub(crate) forced_releases: u32,
    pub(crate) session: Option<Cow<'a, Session>>,
}

tail!(StoredLease<'_> {});

impl Lease {
    pub(crate) fn encode(&self, namespaces: &Namespaces) -> Vec<u8> {
        tail::encode(&StoredLease {
            namespace: namespaces.row(self.namespace).key.clone(),
            ttl_ms: self.ttl_ms,
            deadline: self.deadline,
            renewal_state: self.renewal_state,
            forced_releases: self.forced_releases,
            session: self.session.as_deref().map(Cow::Borrowed),
        })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredGrant {
    pub(crate) lock: LockKey,
    pub(crate) lease: LeaseId,
    pub(crate) request: RequestId,
    pub(crate) mode: Mode,
    pub(crate) since: LogTime,
    pub(crate) owner: Arc<str>,
    pub(crate) extras: Extras,
}

tail!(StoredGrant: StoredGrant { extras, .. } => extras);

impl Grant {
    pub(crate) fn encode(&self, locks: &Locks, leases: &Leases, requests: &Requests) -> Vec<u8> {
        let extras = &self.extras;
        tail::encode(&StoredGrant {
            lock: locks.name_at(self.slots.lock).clone(),
            lease: leases.row(self.slots.lease).key,
            request: requests.row(self.slots.request).key,
            mode: self.mode,
            since: self.since,
            owner: self.owner.clone(),
            extras: if extras.is_shared { extras.with_fixed_fields(&Details::default()) } else { extras.clone() },
        })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredRequest<'a> {
    pub(super) request: Cow<'a, Request>,
    /// See [`Details::is_shared`].
    #[serde(skip)]
    pub(super) shared: Extras,
}

tail!(StoredRequest<'_> { 1 => shared since LEVEL_SHARED_DETAILS, });

impl Request {
    pub(super) fn encode(&self, shared: Option<&Extras>) -> Vec<u8> {
        tail::encode(&StoredRequest { request: Cow::Borrowed(self), shared: shared.cloned().unwrap_or_default() })
    }
}
