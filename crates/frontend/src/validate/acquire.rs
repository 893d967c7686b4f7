//! Checks an acquire: of new locks, with a lease of its own or under a session, or a convert.

use leasehold_proto::v1;
use leasehold_state_machine::{Acquire, LeaseRequest, Limits, LockRequest, Mode, RequestId, Wait};

use super::{TTL_MS_DEFAULT, attempt, length, session_id, text, token, value};
use crate::CallError;

/// Checks an acquire. `request` and `lowest_unanswered` are those of the caller, or those that the node generated.
pub(crate) fn acquire(
    message: v1::AcquireRequest,
    namespace: String,
    request: RequestId,
    lowest_unanswered: u64,
    limits: &Limits,
) -> Result<Acquire, CallError> {
    if lowest_unanswered > request.counter {
        let problem = format!("{lowest_unanswered} is above this request's counter, {}", request.counter);
        return Err(CallError::invalid("lowest_unanswered", problem));
    }
    let lease = lease(&message, limits)?;
    let locks = locks(&message.locks, limits)?;
    match lease {
        LeaseRequest::Convert { .. } => convert(&message, &locks)?,
        LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => text("owner", &message.owner, limits.owner_bytes_max)?,
        // An empty owner means that of the session.
        LeaseRequest::Session { .. } if message.owner.is_empty() => {}
        LeaseRequest::Session { .. } => text("owner", &message.owner, limits.owner_bytes_max)?,
    }
    length("metadata", message.metadata.len(), limits.metadata_bytes_max)?;
    value(&message.value, limits)?;
    delay(message.lock_delay_ms, limits)?;
    let actor = (!message.actor.is_empty()).then_some(message.actor);
    if let Some(actor) = &actor {
        text("actor", actor, limits.actor_bytes_max)?;
        if matches!(lease, LeaseRequest::Own { .. }) {
            return Err(CallError::invalid(
                "actor",
                "identifies a task within a session, so it requires `session` or `replaces`",
            ));
        }
    }
    Ok(Acquire {
        request,
        attempt: attempt(message.attempt),
        lowest_unanswered,
        namespace,
        locks,
        owner: message.owner,
        metadata: message.metadata,
        lease,
        wait: wait(message.wait_ms, limits)?,
        actor,
        lock_delay_ms: message.lock_delay_ms,
        value: message.value.into(),
    })
}

/// Checks a lock-delay.
pub(super) fn delay(lock_delay_ms: u64, limits: &Limits) -> Result<(), CallError> {
    if lock_delay_ms <= limits.lock_delay_ms_max {
        return Ok(());
    }
    let problem = format!("{lock_delay_ms} is above the maximum of {}", limits.lock_delay_ms_max);
    Err(CallError::invalid("lock_delay_ms", problem))
}

fn lease(message: &v1::AcquireRequest, limits: &Limits) -> Result<LeaseRequest, CallError> {
    let lease = match (message.session.as_str(), message.replaces) {
        ("", 0) => {
            let ttl_ms = if message.ttl_ms == 0 { TTL_MS_DEFAULT } else { message.ttl_ms };
            super::lease::ttl("ttl_ms", ttl_ms, limits)?;
            return Ok(LeaseRequest::Own { ttl_ms });
        }
        ("", replaces) => LeaseRequest::Convert { token: token("replaces", replaces)? },
        (session, 0) => LeaseRequest::Session { session: session_id("session", session)? },
        (_, _) => {
            let problem = "must be omitted in a conversion (`replaces`): the new grant keeps the lease of the old one";
            return Err(CallError::invalid("session", problem));
        }
    };
    if message.ttl_ms != 0 {
        let problem = "must be 0 with `session` or `replaces`: the grant is attached to an existing lease";
        return Err(CallError::invalid("ttl_ms", problem));
    }
    Ok(lease)
}

/// Checks the fields that have other rules in a convert.
fn convert(message: &v1::AcquireRequest, locks: &[LockRequest]) -> Result<(), CallError> {
    if locks.len() != 1 {
        return Err(CallError::invalid(
            "locks",
            format!("a conversion must name exactly one lock, not {}", locks.len()),
        ));
    }
    if matches!(locks[0].mode, Mode::Permits { .. }) {
        let problem = "a conversion must be to MODE_SHARED or MODE_EXCLUSIVE; permits cannot be converted";
        return Err(CallError::invalid("locks[0].mode", problem));
    }
    let given = [
        ("owner", !message.owner.is_empty()),
        ("metadata", !message.metadata.is_empty()),
        ("lock_delay_ms", message.lock_delay_ms != 0),
        ("value", !message.value.is_empty()),
    ];
    match given.iter().find(|(_, given)| *given) {
        None => Ok(()),
        Some((field, _)) => Err(CallError::invalid(
            *field,
            "must be omitted in a conversion: the new grant inherits it from the old one",
        )),
    }
}

/// Checks how long an acquire waits. The bound is the same under a session, where the client re-arms the wait: a
/// request that waits for one lock holds back others at its other locks (M11).
fn wait(wait_ms: Option<u64>, limits: &Limits) -> Result<Wait, CallError> {
    match wait_ms {
        None => Ok(Wait::Try),
        Some(wait_ms) if (1..=limits.wait_ms_max).contains(&wait_ms) => Ok(Wait::For { wait_ms }),
        Some(wait_ms) => {
            let problem =
                format!("{wait_ms} is not between 1 and {}; omit it to try without waiting", limits.wait_ms_max);
            Err(CallError::invalid("wait_ms", problem))
        }
    }
}

pub(super) fn locks(requested: &[v1::LockRequest], limits: &Limits) -> Result<Vec<LockRequest>, CallError> {
    if requested.is_empty() {
        return Err(CallError::invalid("locks", "must name at least one lock"));
    }
    let max = limits.locks_per_acquire_max as usize;
    if requested.len() > max {
        return Err(CallError::invalid("locks", format!("must name at most {max} locks, not {}", requested.len())));
    }
    let mut locks: Vec<LockRequest> = Vec::with_capacity(requested.len());
    for (i, lock) in requested.iter().enumerate() {
        text(format_args!("locks[{i}].name"), &lock.name, limits.name_bytes_max)?;
        let mode = mode(i, lock)?;
        if locks.iter().any(|earlier| earlier.name == lock.name) {
            return Err(CallError::invalid(format!("locks[{i}].name"), "named twice in this request"));
        }
        locks.push(LockRequest { name: lock.name.clone(), mode });
    }
    Ok(locks)
}

fn mode(i: usize, lock: &v1::LockRequest) -> Result<Mode, CallError> {
    let bad = |field: &str, problem: String| Err(CallError::invalid(format!("locks[{i}].{field}"), problem));
    let (permits, limit) = (lock.permits, lock.limit);
    let plain = match v1::Mode::try_from(lock.mode) {
        Ok(v1::Mode::Unspecified | v1::Mode::Exclusive) => Mode::Exclusive,
        Ok(v1::Mode::Shared) => Mode::Shared,
        Ok(v1::Mode::Permits) if limit == 0 => return bad("limit", "must be at least 1 with MODE_PERMITS".into()),
        Ok(v1::Mode::Permits) if permits == 0 => return bad("permits", "must be at least 1 with MODE_PERMITS".into()),
        Ok(v1::Mode::Permits) if permits > limit => {
            return bad("permits", format!("{permits} is above the lock's limit of {limit}"));
        }
        Ok(v1::Mode::Permits) => return Ok(Mode::Permits { permits, limit }),
        Err(_) => return bad("mode", format!("{} is not a valid mode", lock.mode)),
    };
    for (field, value) in [("permits", permits), ("limit", limit)] {
        if value != 0 {
            return bad(field, "valid only with MODE_PERMITS".into());
        }
    }
    Ok(plain)
}
