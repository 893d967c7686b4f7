//! The hold behind a lock of `MutexService`, and its handle.
//!
//! A handle is the `HoldRequest` that renews the hold, encoded. It needs no state on the node that issued it, so it
//! works on every node. It needs no signature either: its holder could send the same request to `HoldService`.

use std::net::SocketAddr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use leasehold_proto::v1;
use leasehold_state_machine::{
    Acquire, Attempt, FencingToken, Hold, LeaseRequest, Limits, LockRequest, Mode, RequestId, Wait,
};
use prost::Message as _;

use super::acquire::lock_requests;
use super::hold::{HoldSecret, owner_or_default};
use super::{DEFAULT_NAMESPACE, rules, ttl_or_default};
use crate::error::{CallError, CallResult};

/// What all requests of the hold have in common. Admission checks it against the limits.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct MutexHold {
    /// The secret from which `request` is derived.
    id: HoldSecret,
    pub(crate) request: RequestId,
    pub(crate) namespace: String,
    pub(crate) lock: LockRequest,
    pub(crate) ttl_ms: u64,
    owner: String,
    value: Bytes,
    min_hold_ms: u64,
    priority: i32,
}

impl MutexHold {
    /// Builds the hold of a `Lock` call, under its `request_id` or else a `random` one.
    pub(crate) fn new(
        message: v1::MutexLockRequest,
        random: impl FnOnce() -> u128,
        address: Option<SocketAddr>,
    ) -> CallResult<Self> {
        let v1::MutexLockRequest {
            name,
            request_id,
            ttl_ms,
            try_lock: _,
            namespace,
            owner,
            shared,
            limit,
            value,
            min_hold_ms,
            priority,
        } = message;
        let mode = match (shared, limit) {
            (false, 0) => Mode::Exclusive,
            (true, 0) => Mode::Shared,
            (false, _) => Mode::Permits { permits: 1, limit },
            (true, _) => return Err(CallError::invalid("limit", "cannot be combined with `shared`")),
        };
        let id = parse_request_id(&if request_id.is_empty() { format!("{:032x}", random()) } else { request_id })?;
        Ok(Self {
            request: id.request(),
            id,
            namespace: super::namespace(namespace)?,
            lock: LockRequest { name, mode },
            ttl_ms: ttl_or_default(ttl_ms.into()),
            owner: owner_or_default(owner, address),
            value: value.into(),
            min_hold_ms: min_hold_ms.into(),
            priority,
        })
    }

    /// Returns the hold of a handle, and the token that it was granted.
    pub(crate) fn from_handle(handle: &str, address: Option<SocketAddr>) -> CallResult<(Self, FencingToken)> {
        // The handle is a secret, so the error does not include it.
        Self::decode(handle, address)
            .ok_or_else(|| CallError::invalid("handle", "must be the `handle` of a Lock response, unchanged"))
    }

    fn decode(handle: &str, address: Option<SocketAddr>) -> Option<(Self, FencingToken)> {
        let bytes = URL_SAFE_NO_PAD.decode(handle.trim()).ok()?;
        let v1::HoldRequest { namespace, id, locks, ttl_ms, token, value, min_hold_ms, priority, .. } =
            v1::HoldRequest::decode(&*bytes).ok()?;
        let [lock] = lock_requests(locks).ok()?.try_into().ok()?;
        let id = HoldSecret::parse("handle", &id).ok()?;
        let hold = Self {
            request: id.request(),
            id,
            namespace: super::namespace(namespace).ok()?,
            lock,
            ttl_ms: ttl_or_default(ttl_ms),
            owner: owner_or_default(String::new(), address),
            value: value.into(),
            min_hold_ms,
            priority,
        };
        // Without a token, a renewal would acquire the lock.
        (token != 0).then_some((hold, FencingToken(token)))
    }

    /// Returns the handle of the hold, which has been granted `token`. It omits defaults, to stay short.
    pub(crate) fn handle(&self, token: FencingToken) -> String {
        let Self { id, namespace, lock: LockRequest { name, mode }, ttl_ms, value, min_hold_ms, priority, .. } = self;
        let (name, ttl_ms, min_hold_ms, priority) = (name.clone(), *ttl_ms, *min_hold_ms, *priority);
        let lock = match *mode {
            Mode::Exclusive => v1::LockRequest { name, ..Default::default() },
            Mode::Shared => v1::LockRequest { name, mode: v1::Mode::Shared.into(), ..Default::default() },
            Mode::Permits { permits, limit } => {
                v1::LockRequest { name, mode: v1::Mode::Permits.into(), permits, limit }
            }
        };
        let namespace = if namespace == DEFAULT_NAMESPACE { String::new() } else { namespace.clone() };
        let renewal = v1::HoldRequest {
            namespace,
            id: id.to_digits(),
            locks: vec![lock],
            ttl_ms,
            token: token.0,
            value: value.to_vec(),
            min_hold_ms,
            priority,
            ..Default::default()
        };
        URL_SAFE_NO_PAD.encode(renewal.encode_to_vec())
    }

    /// Returns the command for one request of the hold. With a `token`, it only renews that grant.
    pub(crate) fn command(&self, attempt: Attempt, wait: Wait, token: Option<FencingToken>) -> Hold {
        let acquire = Acquire {
            request: self.request,
            attempt,
            lowest_unanswered: 0,
            namespace: self.namespace.clone(),
            locks: vec![self.lock.clone()],
            owner: self.owner.clone(),
            metadata: Default::default(),
            lease: LeaseRequest::Hold { ttl_ms: self.ttl_ms },
            wait,
            actor: None,
            lock_delay_ms: 0,
            value: self.value.clone(),
            min_hold_ms: self.min_hold_ms,
            priority: self.priority,
        };
        Hold { acquire, token, call: None }
    }

    /// Checks the lock's name as admission does, but reports it as `name`: a `Lock` request has no field `locks`.
    pub(crate) fn check_name(&self, limits: &Limits) -> CallResult<()> {
        Ok(rules::check_text("name", &self.lock.name, limits.name_bytes_max as usize)?)
    }
}

/// What an `Unlock` ends.
#[derive(Debug)]
pub(crate) struct UnlockTarget {
    pub(crate) request: RequestId,
    /// The name of the lock and the token of its grant, if the call has a handle.
    pub(crate) grant: Option<(String, FencingToken)>,
    /// The request of the call's id, if that is not the one of its handle. A node of 0.7.0 ignores the id of a `Lock`,
    /// so during an upgrade, a repeated `Lock` can leave both.
    pub(crate) other_request: Option<RequestId>,
}

impl UnlockTarget {
    pub(crate) fn new(handle: &str, request_id: &str) -> CallResult<Self> {
        let id = (!request_id.is_empty()).then(|| parse_request_id(request_id)).transpose()?;
        if handle.is_empty() {
            let id = id.ok_or_else(|| CallError::invalid("handle", "required, unless `request_id` is set"))?;
            return Ok(Self { request: id.request(), grant: None, other_request: None });
        }
        let (hold, token) = MutexHold::from_handle(handle, None)?;
        let other_request = id.filter(|id| *id != hold.id).map(|id| id.request());
        Ok(Self { request: hold.request, grant: Some((hold.lock.name, token)), other_request })
    }
}

fn parse_request_id(id: &str) -> CallResult<HoldSecret> {
    let secret = HoldSecret::parse("request_id", id)?;
    // One in 32 random ids has the same digits, so only the notation shows that the id is a UUID.
    if id.contains('-') && secret.is_name_based_uuid() {
        let problem = "is a UUID of version 3 or 5, which is derived from a name, so two hosts could hold the lock \
                       under it: generate a random UUID (version 4) for each use of a lock";
        return Err(CallError::invalid("request_id", problem));
    }
    Ok(secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: u128 = 0x6f96_19ff_8b86_d011_b42d_00cf_4fc9_64ff;
    /// Handles outlive an upgrade of their node, so later builds must still accept this one.
    const HANDLE: &str = "EiA2Zjk2MTlmZjhiODZkMDExYjQyZDAwY2Y0ZmM5NjRmZhoICgZvcmRlcnMwsOoBSKwC";

    const TOKEN: FencingToken = FencingToken(300);

    fn hold(message: v1::MutexLockRequest) -> MutexHold {
        MutexHold::new(v1::MutexLockRequest { name: "orders".into(), ..message }, || ID, None).unwrap()
    }

    #[test]
    fn handle_format_is_stable() {
        let with_owner = v1::MutexLockRequest { owner: "me".into(), ..Default::default() };
        assert_eq!(hold(with_owner).handle(TOKEN), HANDLE);
        assert_eq!(MutexHold::from_handle(HANDLE, None), Ok((hold(Default::default()), TOKEN)));
    }

    #[test]
    fn handle_keeps_all_that_a_renewal_must_repeat() {
        for message in [
            v1::MutexLockRequest { namespace: "billing".into(), shared: true, ..Default::default() },
            v1::MutexLockRequest { namespace: "default".into(), limit: 3, ttl_ms: 900, ..Default::default() },
            v1::MutexLockRequest { value: b"host:80".into(), min_hold_ms: 5, ..Default::default() },
        ] {
            let handle = hold(message.clone()).handle(TOKEN);
            assert_eq!(MutexHold::from_handle(&handle, None), Ok((hold(message), TOKEN)));
        }
    }

    #[test]
    fn truncated_handle_is_rejected() {
        for length in 0..HANDLE.len() {
            assert!(MutexHold::from_handle(&HANDLE[..length], None).is_err(), "{length}");
        }
    }

    #[test]
    fn handle_without_token_is_rejected() {
        let handle = hold(Default::default()).handle(FencingToken(0));
        assert!(MutexHold::from_handle(&handle, None).is_err());
    }
}
