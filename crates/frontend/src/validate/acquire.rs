//! Checks an acquire: of new locks, with a lease of its own or under a session, or a convert.

use leasehold_proto::v1;
use leasehold_state_machine::{Acquire, LeaseRequest, Limits, LockRequest, Mode, RequestId, Wait};

use super::{attempt, rules, session_id, token, ttl_or_default};
use crate::error::CallError;

/// Checks an acquire. `request` and `lowest_unanswered` are those of the caller, or those that the node generated.
pub(crate) fn acquire(
    message: v1::AcquireRequest,
    namespace: String,
    request: RequestId,
    lowest_unanswered: u64,
    limits: &Limits,
) -> Result<Acquire, CallError> {
    let acquire = Acquire {
        request,
        attempt: attempt(message.attempt),
        lowest_unanswered,
        namespace,
        lease: lease(&message)?,
        locks: locks(message.locks)?,
        owner: message.owner,
        metadata: message.metadata,
        wait: message.wait_ms.map_or(Wait::Try, |wait_ms| Wait::For { wait_ms }),
        actor: (!message.actor.is_empty()).then_some(message.actor),
        lock_delay_ms: message.lock_delay_ms,
        value: message.value.into(),
    };
    rules::request_and_attempt(&acquire)?;
    rules::acquire(&acquire, limits)?;
    Ok(acquire)
}

fn lease(message: &v1::AcquireRequest) -> Result<LeaseRequest, CallError> {
    let lease = match (message.session.as_str(), message.replaces) {
        ("", 0) => return Ok(LeaseRequest::Own { ttl_ms: ttl_or_default(message.ttl_ms) }),
        ("", replaces) => LeaseRequest::Convert { token: token("replaces", replaces)? },
        (session, 0) => LeaseRequest::Session { session: session_id("session", session)? },
        (_, _) => {
            let problem = "must be omitted in a conversion (`replaces`): the new grant keeps the lease of the old one";
            return Err(CallError::invalid("session", problem));
        }
    };
    if message.ttl_ms != 0 {
        let problem = "must be 0 when `session` or `replaces` is set: the grant uses an existing lease";
        return Err(CallError::invalid("ttl_ms", problem));
    }
    Ok(lease)
}

pub(super) fn locks(requested: Vec<v1::LockRequest>) -> Result<Vec<LockRequest>, CallError> {
    let to_lock_request =
        |(i, lock): (usize, v1::LockRequest)| Ok(LockRequest { mode: mode(i, &lock)?, name: lock.name });
    requested.into_iter().enumerate().map(to_lock_request).collect()
}

fn mode(i: usize, lock: &v1::LockRequest) -> Result<Mode, CallError> {
    let invalid = |field: &str, problem: String| Err(CallError::invalid(format!("locks[{i}].{field}"), problem));
    match v1::Mode::try_from(lock.mode) {
        Err(_) => invalid("mode", format!("{} is not a valid mode", lock.mode)),
        Ok(v1::Mode::Permits) => Ok(Mode::Permits { permits: lock.permits, limit: lock.limit }),
        Ok(_) if lock.permits != 0 => invalid("permits", "requires MODE_PERMITS".into()),
        Ok(_) if lock.limit != 0 => invalid("limit", "requires MODE_PERMITS".into()),
        Ok(v1::Mode::Unspecified | v1::Mode::Exclusive) => Ok(Mode::Exclusive),
        Ok(v1::Mode::Shared) => Ok(Mode::Shared),
    }
}
