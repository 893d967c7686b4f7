//! Validates the fields of commands. Errors use the field names from the .proto file.
//!
//! The checks run by `apply` are authoritative. The APIs run them first to avoid writing a log entry for an invalid
//! request. The set of accepted inputs can change only with the format level. Error messages can change at any time,
//! because they are not stored in any row.

use std::collections::BTreeSet;
use std::fmt::Display;

use crate::{
    ACCESS_NAME_BYTES_MAX, ACCESS_PATTERNS_MAX, Acquire, HeldLock, LeaseRequest, Limits, LockRequest, Mode,
    NAMESPACE_BYTES_MAX, OpenSession, PRIORITY_MAX, RELEASES_MAX, RENEWALS_MAX, Rejection, Release, RenewLease,
    RequestId, Wait, has_control_chars,
};

pub(crate) fn invalid_field(field: impl Display, problem: impl Into<String>) -> Rejection {
    Rejection::Invalid { field: field.to_string(), problem: problem.into() }
}

pub(crate) fn limit_reached(limit: &str, max: u64) -> Rejection {
    Rejection::LimitReached { limit: limit.to_owned(), max }
}

/// Rejects a string that is empty, contains control characters or is longer than `bytes_max` bytes.
pub fn check_text(field: impl Display, text: &str, bytes_max: usize) -> Result<(), Rejection> {
    if text.is_empty() {
        return Err(invalid_field(field, "must not be empty"));
    }
    check_length(&field, text.len(), bytes_max)?;
    if has_control_chars(text) { Err(invalid_field(field, "must not contain control characters")) } else { Ok(()) }
}

#[inline]
fn check_length(field: impl Display, bytes: usize, max: usize) -> Result<(), Rejection> {
    if bytes <= max { Ok(()) } else { Err(too_long(&field, bytes, max)) }
}

#[cold]
fn too_long(field: &dyn Display, bytes: usize, max: usize) -> Rejection {
    invalid_field(field, format!("must be at most {max} bytes long, not {bytes}"))
}

/// Checks that a list has 1 to `max` items. Error messages also use `field` as the plural noun for the items.
pub fn check_count(field: &str, count: usize, max: usize) -> Result<(), Rejection> {
    match count {
        0 => Err(invalid_field(field, format!("must name at least one {}", field.trim_end_matches('s')))),
        _ if count > max => Err(invalid_field(field, format!("must name at most {max} {field}, not {count}"))),
        _ => Ok(()),
    }
}

pub fn check_namespace(namespace: &str) -> Result<(), Rejection> {
    check_text("namespace", namespace, NAMESPACE_BYTES_MAX)
}

/// Validates a principal's name and namespace patterns.
pub(crate) fn check_principal(name: &str, namespaces: &[String]) -> Result<(), Rejection> {
    check_text("name", name, ACCESS_NAME_BYTES_MAX)?;
    if !(1..=ACCESS_PATTERNS_MAX).contains(&namespaces.len()) {
        let problem = format!("must list 1 to {ACCESS_PATTERNS_MAX} patterns, not {}", namespaces.len());
        return Err(invalid_field("namespaces", problem));
    }
    for (index, pattern) in namespaces.iter().enumerate() {
        let name = pattern.strip_suffix('*').unwrap_or(pattern);
        if name.contains('*') {
            return Err(invalid_field(format!("namespaces[{index}]"), "may contain * only at the end"));
        }
        if !name.is_empty() || pattern.is_empty() {
            check_text(format_args!("namespaces[{index}]"), name, NAMESPACE_BYTES_MAX)?;
        }
    }
    Ok(())
}

/// Validates the name of a lock that may already be held. The length is not checked, because the limits may have been
/// lowered since the lock was acquired.
pub fn check_existing_lock(namespace: &str, name: &str) -> Result<(), Rejection> {
    check_text("namespace", namespace, usize::MAX)?;
    check_text("name", name, usize::MAX)
}

/// Validates the request id, attempt and low-water mark of an acquire.
pub fn check_id_and_attempt(acquire: &Acquire) -> Result<(), Rejection> {
    check_request_id(acquire.request)?;
    if acquire.attempt == 0 {
        return Err(invalid_field("attempt", "must be at least 1"));
    }
    if acquire.lowest_unanswered > acquire.request.counter {
        let problem = format!("must not exceed this request's counter ({})", acquire.request.counter);
        return Err(invalid_field("lowest_unanswered", problem));
    }
    Ok(())
}

pub fn check_request_id(id: RequestId) -> Result<(), Rejection> {
    if id.counter == 0 { Err(invalid_field("request_id.counter", "must be at least 1")) } else { Ok(()) }
}

/// Validates the wait time. The maximum also applies to requests in a session, because a multi-lock request that is
/// waiting for one lock blocks the requests queued behind it on its other locks (M11).
pub(crate) fn check_wait(wait: Wait, limits: &Limits) -> Result<(), Rejection> {
    match wait {
        Wait::For { wait_ms } if !(1..=limits.wait_ms_max).contains(&wait_ms) => {
            let max = limits.wait_ms_max;
            Err(invalid_field(
                "wait_ms",
                format!("{wait_ms} is not between 1 and {max}; omit it to try without waiting"),
            ))
        }
        _ => Ok(()),
    }
}

/// Runs the checks on a new acquire that do not depend on the state.
pub(crate) fn check_new_acquire(new: &Acquire, limits: &Limits) -> Result<(), Rejection> {
    check_namespace(&new.namespace)?;
    check_count("locks", new.locks.len(), limits.locks_per_lease_max as usize)?;
    check_acquire(new, limits)
}

/// Validates the fields of an acquire, whether new or resent.
pub fn check_acquire(acquire: &Acquire, limits: &Limits) -> Result<(), Rejection> {
    if let LeaseRequest::Dedicated { ttl_ms } | LeaseRequest::Hold { ttl_ms } = acquire.lease {
        check_ttl(ttl_ms, limits)?;
    }
    check_locks(&acquire.locks, limits)?;
    match acquire.lease {
        LeaseRequest::Convert { .. } => check_conversion(acquire)?,
        // An empty owner defaults to the session's owner.
        LeaseRequest::Session { .. } if acquire.owner.is_empty() => {}
        _ => check_text("owner", &acquire.owner, limits.owner_bytes_max as usize)?,
    }
    check_length("metadata", acquire.metadata.len(), limits.metadata_bytes_max as usize)?;
    if let Some(actor) = &acquire.actor {
        check_text("actor", actor, limits.actor_bytes_max as usize)?;
        if let LeaseRequest::Dedicated { .. } = acquire.lease {
            return Err(invalid_field(
                "actor",
                "identifies a task within a session, so it requires `session` or `replaces`",
            ));
        }
    }
    if acquire.lock_delay_ms > limits.lock_delay_ms_max {
        let problem = format!("{} is above the maximum of {}", acquire.lock_delay_ms, limits.lock_delay_ms_max);
        return Err(invalid_field("lock_delay_ms", problem));
    }
    check_min_hold(acquire, limits)?;
    if !(-PRIORITY_MAX..=PRIORITY_MAX).contains(&acquire.priority) {
        let problem = format!("{} is not between -{PRIORITY_MAX} and {PRIORITY_MAX}", acquire.priority);
        return Err(invalid_field("priority", problem));
    }
    check_value(&acquire.value, limits)?;
    check_wait(acquire.wait, limits)
}

fn check_min_hold(acquire: &Acquire, limits: &Limits) -> Result<(), Rejection> {
    let (min_hold_ms, max) = (acquire.min_hold_ms, limits.ttl_ms_max);
    if min_hold_ms > max {
        let problem = format!("{min_hold_ms} is above the maximum of {max}: use less, or raise the ttl-max limit");
        return Err(invalid_field("min_hold_ms", problem));
    }
    if min_hold_ms > 0 && matches!(acquire.lease, LeaseRequest::Convert { .. }) {
        return Err(invalid_field("min_hold_ms", "must be omitted in a conversion"));
    }
    Ok(())
}

fn check_locks(locks: &[LockRequest], limits: &Limits) -> Result<(), Rejection> {
    check_count("locks", locks.len(), limits.locks_per_acquire_max as usize)?;
    let mut names = BTreeSet::new();
    for (index, lock) in locks.iter().enumerate() {
        check_text(format_args!("locks[{index}].name"), &lock.name, limits.name_bytes_max as usize)?;
        let (field, problem) = match lock.mode {
            _ if locks.len() > 1 && !names.insert(lock.name.as_str()) => ("name", DUPLICATE_MESSAGE.into()),
            Mode::Permits { limit: 0, .. } => ("limit", "must be at least 1 with MODE_PERMITS".into()),
            Mode::Permits { permits: 0, .. } => ("permits", "must be at least 1 with MODE_PERMITS".into()),
            Mode::Permits { permits, limit } if permits > limit => {
                ("permits", format!("{permits} is above this request's limit of {limit}"))
            }
            _ => continue,
        };
        return Err(invalid_field(format_args!("locks[{index}].{field}"), problem));
    }
    Ok(())
}

const DUPLICATE_MESSAGE: &str = "appears twice in this request";

/// Checks that a conversion names exactly one lock and omits the fields that it inherits from the grant.
fn check_conversion(acquire: &Acquire) -> Result<(), Rejection> {
    if acquire.locks.len() != 1 {
        return Err(invalid_field(
            "locks",
            format!("a conversion must name exactly one lock, not {}", acquire.locks.len()),
        ));
    }
    if matches!(acquire.locks[0].mode, Mode::Permits { .. }) {
        let problem = "a conversion must be to MODE_SHARED or MODE_EXCLUSIVE; permits cannot be converted";
        return Err(invalid_field("locks[0].mode", problem));
    }
    if acquire.priority != 0 {
        return Err(invalid_field("priority", "must be omitted in a conversion, which goes ahead of the whole queue"));
    }
    let inherited = [
        ("owner", acquire.owner.is_empty()),
        ("metadata", acquire.metadata.is_empty()),
        ("lock_delay_ms", acquire.lock_delay_ms == 0),
        ("value", acquire.value.is_empty()),
    ];
    match inherited.into_iter().find(|(_, empty)| !empty) {
        Some((field, _)) => {
            Err(invalid_field(field, "must be omitted in a conversion, which keeps the current setting"))
        }
        None => Ok(()),
    }
}

pub(crate) fn check_ttl(ttl_ms: u64, limits: &Limits) -> Result<(), Rejection> {
    let (min, max) = (limits.ttl_ms_min, limits.ttl_ms_max);
    if (min..=max).contains(&ttl_ms) { Ok(()) } else { Err(ttl_out_of_range(ttl_ms, min, max)) }
}

#[must_use]
pub fn ttl_out_of_range(ttl_ms: u64, min_ms: u64, max_ms: u64) -> Rejection {
    invalid_field("ttl_ms", format!("{ttl_ms} is not between {min_ms} and {max_ms}"))
}

pub fn check_value(value: &[u8], limits: &Limits) -> Result<(), Rejection> {
    check_length("value", value.len(), limits.value_bytes_max as usize)
}

pub fn check_reason(reason: &str, limits: &Limits) -> Result<(), Rejection> {
    check_text("reason", reason, limits.reason_bytes_max as usize)
}

/// Validates the fields of a new session, except its id.
pub fn check_open_session(open: &OpenSession, limits: &Limits) -> Result<(), Rejection> {
    check_namespace(&open.namespace)?;
    check_ttl(open.ttl_ms, limits)?;
    check_text("owner", &open.owner, limits.owner_bytes_max as usize)?;
    check_length("metadata", open.metadata.len(), limits.metadata_bytes_max as usize)
}

pub(crate) fn check_release(release: &Release) -> Result<(), Rejection> {
    if let [held] = release.locks.as_slice() {
        return check_existing_lock(&release.namespace, &held.name);
    }
    check_text("namespace", &release.namespace, usize::MAX)?;
    check_release_list(&release.locks)
}

/// Validates the list of locks in a release.
pub fn check_release_list(locks: &[HeldLock]) -> Result<(), Rejection> {
    check_count("locks", locks.len(), RELEASES_MAX)?;
    let mut tokens = BTreeSet::new();
    for (index, held) in locks.iter().enumerate() {
        check_text(format_args!("locks[{index}].name"), &held.name, usize::MAX)?;
        if !tokens.insert(held.token) {
            return Err(invalid_field(format_args!("locks[{index}].token"), DUPLICATE_MESSAGE));
        }
    }
    Ok(())
}

/// Validates the list of leases in a renewal.
pub fn check_renewals(leases: &[RenewLease]) -> Result<(), Rejection> {
    check_count("leases", leases.len(), RENEWALS_MAX)?;
    let Some(index) = leases.iter().position(|renewal| renewal.exact_for_token.is_some() && renewal.ttl_ms.is_none())
    else {
        return Ok(());
    };
    let problem = "required with `exact_for_token`: specify the lease's exact remaining TTL";
    Err(invalid_field(format_args!("leases[{index}].ttl_ms"), problem))
}
