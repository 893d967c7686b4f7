//! The stored form of leases, grants and requests.
//!
//! A stored lease contains its namespace, and a stored grant contains the keys of its lock, lease and request. In
//! memory, each key exists once and is referred to by slot, so a held lock uses at most 400 bytes (`tests/memory.rs`).
//! The stored form is built when a row is hashed or written.

use std::borrow::Cow;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::details::{CowDetails, GrantDetails};
use super::keys::LockKey;
use super::permit_slots::PermitSlot;
use super::rows::{Grant, Lease, RenewalState, Request, Session};
use super::schema::{LeaseTable, NamespaceTable};
use super::{locks::LockTable, requests::RequestTable};
use crate::codec::tail::{self, tail};
use crate::{
    LEVEL_LOCK_CALLS, LEVEL_PERMIT_SLOTS, LEVEL_SHARED_DETAILS, LeaseId, LockCallId, LogTime, Mode, RequestId,
};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredLease<'a> {
    pub(crate) namespace: Arc<str>,
    pub(crate) ttl_ms: u64,
    pub(crate) deadline: LogTime,
    pub(crate) renewal_state: RenewalState,
    pub(crate) force_release_count: u32,
    pub(crate) session: Option<Cow<'a, Session>>,
    #[serde(skip)]
    pub(crate) sole_call: Option<LockCallId>,
}

tail!(StoredLease<'_> { 1 => sole_call since LEVEL_LOCK_CALLS, });

impl Lease {
    pub(crate) fn encode(&self, namespaces: &NamespaceTable, sole_call: Option<&LockCallId>) -> Vec<u8> {
        tail::encode(&StoredLease {
            namespace: namespaces.row(self.namespace).key.clone(),
            ttl_ms: self.ttl_ms,
            deadline: self.deadline,
            renewal_state: self.renewal_state,
            force_release_count: self.force_release_count,
            session: self.session.as_deref().map(Cow::Borrowed),
            sole_call: sole_call.copied(),
        })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredGrant {
    pub(crate) lock: LockKey,
    pub(crate) lease: LeaseId,
    pub(crate) request: RequestId,
    pub(crate) mode: Mode,
    pub(crate) granted_at: LogTime,
    pub(crate) owner: Arc<str>,
    pub(crate) details: CowDetails,
    #[serde(skip)]
    pub(crate) permit_slot: Option<PermitSlot>,
}

tail!(StoredGrant { ..details, 64 => permit_slot since LEVEL_PERMIT_SLOTS, });

impl Grant {
    pub(crate) fn encode(&self, locks: &LockTable, leases: &LeaseTable, requests: &RequestTable) -> Vec<u8> {
        let extras = &self.details;
        tail::encode(&StoredGrant {
            lock: locks.name_at(self.slots.lock).clone(),
            lease: leases.row(self.slots.lease).key,
            request: requests.row(self.slots.request).key,
            mode: self.mode,
            permit_slot: self.permit_slot,
            granted_at: self.granted_at,
            owner: self.owner.clone(),
            details: if extras.is_shared { extras.with_fixed_fields(&GrantDetails::default()) } else { extras.clone() },
        })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StoredRequest<'a> {
    pub(super) request: Cow<'a, Request>,
    /// The details that all of the request's grants share. See `GrantDetails::is_shared`.
    #[serde(skip)]
    pub(super) shared_details: CowDetails,
}

tail!(StoredRequest<'_> { 1 => shared_details since LEVEL_SHARED_DETAILS, });

impl Request {
    pub(super) fn encode(&self, shared: Option<&CowDetails>) -> Vec<u8> {
        tail::encode(&StoredRequest {
            request: Cow::Borrowed(self),
            shared_details: shared.cloned().unwrap_or_default(),
        })
    }
}
