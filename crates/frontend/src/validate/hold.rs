//! Validates `Hold` requests, which acquire or renew locks under a secret id that the client chooses. The request id is
//! derived from that secret.

use std::net::SocketAddr;

use leasehold_proto::v1;
use leasehold_state_machine::{Acquire, Attempt, FencingToken, Hold, LeaseRequest, RequestId, Wait};
use sha2::{Digest, Sha256};

use super::acquire::lock_requests;
use super::id_ranges;
use super::{WIDEST_LIMITS, rules, ttl_or_default};
use crate::error::{CallError, CallResult};

const HOLD_ID_DIGITS: usize = 32;
/// A random id has about 30 runs of equal digits. A version 4 UUID that is zero but for its last digit has 6.
const PATTERN_RUNS_MAX: usize = 7;

/// Returns whether an id is a constant, a small counter or a repeated pattern. Another process is likely to use the
/// same one, and both would then hold the lock, with the same fencing token.
///
/// A random id or UUID matches with a probability of 2^-64, and one that pads 64 random bits with about 10^-10.
fn is_plainly_not_random(digits: &[u8; HOLD_ID_DIGITS]) -> bool {
    let (first_half, second_half) = digits.split_at(HOLD_ID_DIGITS / 2);
    first_half == second_half || digits.chunk_by(u8::eq).count() <= PATTERN_RUNS_MAX
}

/// The secret id of a hold, as lower-case hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct HoldSecret([u8; HOLD_ID_DIGITS]);

impl HoldSecret {
    /// An error names `field`, and never includes the id.
    pub(super) fn parse(field: &str, id: &str) -> CallResult<Self> {
        let mut digits = [0; HOLD_ID_DIGITS];
        let mut count = 0;
        // Accept common UUID notations, such as `{6F9619FF-8B86-D011-B42D-00CF4FC964FF}`.
        for byte in id.trim().bytes().filter(|byte| !b"-{}".contains(byte)) {
            if !byte.is_ascii_hexdigit() || count == HOLD_ID_DIGITS {
                count = usize::MAX;
                break;
            }
            digits[count] = byte.to_ascii_lowercase();
            count += 1;
        }
        if count != HOLD_ID_DIGITS {
            return Err(CallError::invalid(field, "must be 128 random bits: 32 hexadecimal digits, or a UUID"));
        }
        if is_plainly_not_random(&digits) {
            let problem = "is not random, so two clients could hold the lock under it: generate 128 random bits for \
                           each use of a lock";
            return Err(CallError::invalid(field, problem));
        }
        Ok(Self(digits))
    }

    /// Derives the request id by hashing, so that it does not reveal the client's secret.
    pub(super) fn request(&self) -> RequestId {
        let hash = Sha256::new().chain_update(b"leasehold hold ").chain_update(self.0).finalize();
        let u64_at = |offset: usize| u64::from_be_bytes(std::array::from_fn(|byte| hash[offset + byte]));
        RequestId { client: id_ranges::hold_client_id(u64_at(0) as u16), counter: u64_at(8).max(1) }
    }

    /// Returns whether these are the digits of a UUID of version 3 or 5 (RFC 9562).
    pub(super) fn is_name_based_uuid(&self) -> bool {
        b"35".contains(&self.0[12]) && b"89ab".contains(&self.0[16])
    }

    pub(super) fn to_digits(self) -> String {
        self.0.map(char::from).iter().collect()
    }
}

pub(crate) fn hold_id(id: &str) -> CallResult<RequestId> {
    Ok(HoldSecret::parse("id", id)?.request())
}

/// Builds a hold, whose limits are checked by admission.
pub(crate) fn hold_request(
    message: v1::HoldRequest,
    namespace: String,
    address: Option<SocketAddr>,
    wait_ms_max: u64,
) -> CallResult<Hold> {
    let request = hold_id(&message.id)?;
    let ttl_ms = ttl_or_default(message.ttl_ms);
    if message.send == Attempt::MAX {
        return Err(CallError::invalid("send", format!("must be at most {}", Attempt::MAX - 1)));
    }
    let actor = match (message.client.as_str(), message.actor.as_str()) {
        ("", _) | (_, "") => None,
        (client, actor) => Some(format!("{client}/{actor}")),
    };
    if let Some(actor) = &actor {
        rules::check_text("client and actor", actor, WIDEST_LIMITS.actor_bytes_max as usize)?;
    }
    let acquire = Acquire {
        request,
        attempt: message.send,
        lowest_unanswered: 0,
        namespace,
        locks: lock_requests(message.locks)?,
        owner: owner_or_default(message.owner, address),
        metadata: message.metadata,
        lease: LeaseRequest::Hold { ttl_ms },
        wait: message.wait_ms.map_or(Wait::Try, |_| hold_wait(ttl_ms, wait_ms_max)),
        actor: actor.map(Into::into),
        lock_delay_ms: message.lock_delay_ms,
        value: message.value.into(),
        min_hold_ms: message.min_hold_ms,
        priority: message.priority,
    };
    Ok(Hold { acquire, token: (message.token != 0).then_some(FencingToken(message.token)), call: None })
}

/// A waiting hold keeps its queue position for one TTL after each request.
pub(crate) fn hold_wait(ttl_ms: u64, wait_ms_max: u64) -> Wait {
    Wait::For { wait_ms: ttl_ms.min(wait_ms_max) }
}

/// The client's `address` is the default owner.
pub(super) fn owner_or_default(owner: String, address: Option<SocketAddr>) -> String {
    match address {
        Some(address) if owner.is_empty() => address.ip().to_canonical().to_string(),
        _ => owner,
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn hold_id_that_is_plainly_not_random_is_rejected() {
        for id in [
            "00000000-0000-0000-0000-000000000000",
            "FFFFFFFF-ffff-FFFF-ffff-FFFFFFFFFFFF",
            "00000000-0000-4000-8000-000000000001",
            "0000000000000000000000000012d687",
            "11111111-2222-3333-4444-555555555555",
            "deadbeefdeadbeefDEADBEEFdeadbeef",
            "0123456789abcdef0123456789abcdef",
        ] {
            let error = hold_id(id).unwrap_err().to_string();
            assert!(error.starts_with("id: is not random") && !error.contains(id), "{id}: {error}");
        }
    }

    #[test]
    fn random_hold_ids_are_accepted() {
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..20_000 {
            let bits: u128 = random.random();
            let uuid_v7 = 0x0199_9999_9999_7000_8000 << 48 | bits & 0x0fff_3fff_ffff_ffff_ffff;
            // As `leasehold bench` builds them.
            let with_counter = bits << 64 | 1;
            for id in [bits, uuid_v7, with_counter].map(|id| format!("{id:032x}")) {
                assert!(hold_id(&id).is_ok(), "{id}");
            }
        }
    }

    #[test]
    fn hold_id_accepts_uuid_formats_and_errors_omit_the_id() {
        let id = hold_id("6f9619ff8b86d011b42d00cf4fc964ff").unwrap();
        for same in ["6F9619FF-8B86-D011-B42D-00CF4FC964FF", " {6f9619ff-8b86-d011-b42d-00cf4fc964ff}\n"] {
            assert_eq!(hold_id(same).unwrap(), id, "{same}");
        }
        assert_ne!(hold_id("6f9619ff8b86d011b42d00cf4fc964fe").unwrap(), id);
        for bad in ["", "x", "6f9619ff8b86d011b42d00cf4fc964f", "6f9619ff8b86d011b42d00cf4fc964ff0", "orders"] {
            let error = hold_id(bad).unwrap_err().to_string();
            assert!(error.starts_with("id: ") && (bad.len() < 6 || !error.contains(bad)), "{error}");
        }
    }
}
