//! Converts requests into commands. Errors use the field names of the .proto file.
//!
//! Only the form of a message is checked here. The rules for commands are in [`rules`].

mod acquire;
mod hold;
pub(crate) mod id_ranges;
mod lease;
mod limits;
mod mutex;
mod settings;
#[cfg(test)]
mod tests;

use std::fmt::Display;
use std::sync::LazyLock;

use leasehold_proto::v1;
use leasehold_state_machine::{
    Attempt, FencingToken, HeldLock, LeaseId, Limit, Limits, RELEASES_MAX, RequestId, Revision, TTL_MS_DEFAULT,
    validate as rules,
};

pub(crate) use self::acquire::acquire_request;
pub(crate) use self::hold::{hold_id, hold_request, hold_wait};
pub(crate) use self::lease::{open_session_request, renewals};
pub(crate) use self::limits::limit_changes;
pub(crate) use self::mutex::{MutexHold, UnlockTarget};
pub(crate) use self::rules::{check_acquire, check_reason as reason, check_value};
pub(crate) use self::settings::setting_change;
use crate::error::{CallError, CallResult};
use crate::watch::{WatchFilter, WatchTarget};

const DEFAULT_NAMESPACE: &str = "default";
/// Number of items per page if the request does not specify one.
pub(crate) const PAGE_SIZE_DEFAULT: usize = 100;
pub(crate) const PAGE_SIZE_MAX: usize = 1_000;

/// The most permissive limits that an operator can set. Every request that was ever accepted is within them.
pub(crate) static WIDEST_LIMITS: LazyLock<Limits> = LazyLock::new(|| {
    let mut limits = Limits::default();
    for limit in Limit::ALL {
        limit.set(&mut limits, if limit == Limit::TtlMsMin { limit.range().min } else { limit.range().max });
    }
    limits
});

/// Returns the default TTL if `ttl_ms` is 0.
fn ttl_or_default(ttl_ms: u64) -> u64 {
    if ttl_ms == 0 { TTL_MS_DEFAULT } else { ttl_ms }
}

/// Validates a namespace. An empty string selects the default namespace.
pub(crate) fn namespace(value: String) -> CallResult<String> {
    if value.is_empty() {
        return Ok(DEFAULT_NAMESPACE.to_owned());
    }
    rules::check_namespace(&value)?;
    Ok(value)
}

/// Validates the namespace of a request about limits. Returns `None`, meaning all namespaces, for an empty string.
pub(crate) fn namespace_or_all(value: String) -> CallResult<Option<String>> {
    if value.is_empty() { Ok(None) } else { namespace(value).map(Some) }
}

/// Validates the name of a lock that may already be held. The current length limit applies only to acquires, because it
/// may have been lowered since the lock was acquired.
pub(crate) fn lock_name(field: impl Display, value: &str) -> CallResult<()> {
    Ok(rules::check_text(field, value, limit_upper_bound(Limit::NameBytesMax) as usize)?)
}

/// Returns the highest value that `limit` can be set to, and thus the longest that any stored string can be.
pub(crate) fn limit_upper_bound(limit: Limit) -> u32 {
    u32::try_from(limit.range().max).unwrap_or(u32::MAX)
}

/// Validates the prefix of a list or watch request. An empty prefix matches all locks.
pub(crate) fn prefix(value: &str) -> CallResult<()> {
    if value.is_empty() { Ok(()) } else { lock_name("prefix", value) }
}

pub(crate) fn page_size(value: u32) -> CallResult<usize> {
    item_count("page_size", value)
}

/// Validates the number of items requested in `field`. 0 selects the default.
pub(crate) fn item_count(field: &str, value: u32) -> CallResult<usize> {
    match value as usize {
        0 => Ok(PAGE_SIZE_DEFAULT),
        size if size <= PAGE_SIZE_MAX => Ok(size),
        size => Err(CallError::invalid(field, format!("{size} is above the maximum of {PAGE_SIZE_MAX}"))),
    }
}

pub(crate) fn lease_id(field: &str, value: &str) -> CallResult<LeaseId> {
    value.parse::<LeaseId>().map_err(|error| CallError::invalid(field, error.to_string()))
}

pub(crate) fn session_id(field: &str, value: &str) -> CallResult<LeaseId> {
    match value.parse::<LeaseId>() {
        Ok(id) if id.is_session() => Ok(id),
        Ok(_) => {
            let problem = "must be 32 random hexadecimal digits (128 bits), and the first 16 must not all be zero";
            Err(CallError::invalid(field, problem))
        }
        Err(_) => {
            let problem = format!("must be 32 hexadecimal digits (0-9, a-f); got {} characters", value.chars().count());
            Err(CallError::invalid(field, problem))
        }
    }
}

/// Validates a fencing token.
pub(crate) fn fencing_token(field: &str, value: u64) -> CallResult<FencingToken> {
    if value == 0 {
        return Err(CallError::invalid(field, "must not be 0: token 0 is never issued"));
    }
    Ok(FencingToken(value))
}

/// Validates a client-supplied request id, and remaps it if it is in a reserved range.
pub(crate) fn request_id(value: v1::RequestId) -> CallResult<RequestId> {
    // Two clients that both left the field unset would receive the same grant.
    if value.client == 0 {
        return Err(CallError::invalid("request_id.client", "must not be 0: generate 64 random bits for each process"));
    }
    let id = RequestId { client: id_ranges::remap_if_reserved(value.client), counter: value.counter };
    rules::check_request_id(id)?;
    Ok(id)
}

/// Normalizes an attempt number. Attempts start at 1, and 0 is treated as the first.
pub(crate) fn attempt(value: u32) -> Attempt {
    value.max(1)
}

/// Validates the locks of a release request: either one in `name` and `token`, or a list in `locks`.
pub(crate) fn release_request(message: &v1::ReleaseRequest) -> CallResult<Vec<HeldLock>> {
    if message.locks.is_empty() {
        lock_name("name", &message.name)?;
        return Ok(vec![HeldLock { name: message.name.clone(), token: fencing_token("token", message.token)? }]);
    }
    for (field, is_set) in [("name", !message.name.is_empty()), ("token", message.token != 0)] {
        if is_set {
            return Err(CallError::invalid(field, "cannot be combined with `locks`"));
        }
    }
    // Check the count before doing any per-item work.
    rules::check_count("locks", message.locks.len(), RELEASES_MAX)?;
    let to_held_lock = |(i, lock): (usize, &v1::HeldLock)| {
        lock_name(format_args!("locks[{i}].name"), &lock.name)?;
        Ok(HeldLock { name: lock.name.clone(), token: fencing_token(&format!("locks[{i}].token"), lock.token)? })
    };
    let locks: Vec<_> = message.locks.iter().enumerate().map(to_held_lock).collect::<CallResult<_>>()?;
    rules::check_release_list(&locks)?;
    Ok(locks)
}

/// Validates a watch request. Returns its filter and the revision to start after.
pub(crate) fn watch_request(message: v1::WatchRequest) -> CallResult<(WatchFilter, Option<Revision>)> {
    use v1::watch_request::Target as RequestTarget;
    let namespace = namespace(message.namespace)?;
    let target = match message.target {
        None => WatchTarget::Namespace,
        Some(RequestTarget::Name(name)) => {
            lock_name("name", &name)?;
            WatchTarget::Lock(name)
        }
        Some(RequestTarget::Prefix(text)) => {
            prefix(&text)?;
            WatchTarget::Prefix(text)
        }
        Some(RequestTarget::Session(id)) => WatchTarget::Session(session_id("session", &id)?),
    };
    let after = message.after.map(|after| Revision { index: after.index, ordinal: after.ordinal });
    Ok((WatchFilter { namespace, target }, after))
}
