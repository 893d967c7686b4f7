//! Translates the requests of `MutexService` into hold requests.
//!
//! A handle is the request that renews the hold, encoded. It needs no state on the node that issued it, so it works on
//! every node. It needs no signature either: its holder could send the same request to `HoldService`.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use leasehold_proto::v1;
use prost::Message as _;

use super::{hold_id, ttl_or_default};
use crate::error::{CallError, CallResult};

/// Builds the hold request for a `Lock` call, as a try-lock under the secret `id`. It is validated like any other.
pub(crate) fn lock_request(message: v1::MutexLockRequest, id: u128) -> CallResult<v1::HoldRequest> {
    let v1::MutexLockRequest { name, ttl_ms, try_lock: _, namespace, owner, shared, limit } = message;
    let (mode, permits) = match (shared, limit) {
        (false, 0) => (v1::Mode::Unspecified, 0),
        (true, 0) => (v1::Mode::Shared, 0),
        (false, _) => (v1::Mode::Permits, 1),
        (true, _) => return Err(CallError::invalid("limit", "cannot be combined with `shared`")),
    };
    Ok(v1::HoldRequest {
        id: format!("{id:032x}"),
        locks: vec![v1::LockRequest { name, mode: mode.into(), permits, limit }],
        ttl_ms: ttl_or_default(ttl_ms.into()),
        namespace,
        owner,
        ..Default::default()
    })
}

/// Returns the handle of a hold that has been granted `token`.
pub(crate) fn encode_handle(hold: v1::HoldRequest, token: u64) -> String {
    URL_SAFE_NO_PAD.encode(renewal(hold, token).encode_to_vec())
}

/// Returns the request that renews a handle's hold. It has a token, so it never acquires the lock.
pub(crate) fn decode_handle(handle: &str) -> CallResult<v1::HoldRequest> {
    let bytes = URL_SAFE_NO_PAD.decode(handle.trim()).unwrap_or_default();
    match v1::HoldRequest::decode(&*bytes) {
        Ok(hold @ v1::HoldRequest { token: token @ 1.., .. }) if hold.locks.len() == 1 && hold_id(&hold.id).is_ok() => {
            Ok(renewal(hold, token))
        }
        // The handle is a secret, so the error does not include it.
        _ => Err(CallError::invalid("handle", "must be the `handle` of a Lock response, unchanged")),
    }
}

fn renewal(hold: v1::HoldRequest, token: u64) -> v1::HoldRequest {
    let v1::HoldRequest { namespace, id, locks, ttl_ms, .. } = hold;
    v1::HoldRequest { namespace, id, locks, ttl_ms, token, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: u128 = 0x6f96_19ff_8b86_d011_b42d_00cf_4fc9_64ff;
    /// Handles outlive an upgrade of their node, so later builds must still accept this one.
    const HANDLE: &str = "EiA2Zjk2MTlmZjhiODZkMDExYjQyZDAwY2Y0ZmM5NjRmZhoICgZvcmRlcnMwsOoBSKwC";

    fn hold() -> v1::HoldRequest {
        let message = v1::MutexLockRequest { name: "orders".into(), owner: "me".into(), ..Default::default() };
        lock_request(message, ID).unwrap()
    }

    #[test]
    fn handle_format_is_stable() {
        assert_eq!(encode_handle(hold(), 300), HANDLE);
        assert_eq!(decode_handle(HANDLE), Ok(v1::HoldRequest { token: 300, owner: String::new(), ..hold() }));
    }

    #[test]
    fn truncated_handle_is_rejected() {
        for length in 0..HANDLE.len() {
            assert!(decode_handle(&HANDLE[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn handle_without_token_is_rejected() {
        assert!(decode_handle(&encode_handle(hold(), 0)).is_err());
    }
}
