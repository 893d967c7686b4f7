//! Checks requests before they are submitted. An error names the field as the .proto file does.
//!
//! The state machine checks the same again, and only its answer counts. The checks here give the better message.

mod acquire;
mod hold;
mod lease;
mod limits;
#[cfg(test)]
mod tests;

use std::fmt::Display;

use leasehold_proto::v1;
use leasehold_state_machine::{
    Attempt, FencingToken, HeldLock, LeaseId, Limit, Limits, NAMESPACE_BYTES_MAX, RELEASES_MAX, RequestId, Revision,
    TTL_MS_USUAL, has_control,
};

pub(crate) use self::acquire::acquire;
pub(crate) use self::hold::{hold, hold_id};
pub(crate) use self::lease::{open_session, renewals};
pub(crate) use self::limits::limit_changes;
use crate::watch::{Filter, Target};
use crate::{CallError, id_ranges};

/// The namespace of requests that name none.
const NAMESPACE_DEFAULT: &str = "default";
/// The time to live of requests that name none.
const TTL_MS_DEFAULT: u64 = TTL_MS_USUAL;
/// Locks or sessions in a page, if the request does not say.
pub(crate) const PAGE_SIZE_DEFAULT: usize = 100;
/// The most locks or sessions in a page.
pub(crate) const PAGE_SIZE_MAX: usize = 1_000;

/// Checks a text that others will see: it must not be empty, too long or unprintable. The field's name is only
/// formatted for an error.
fn text(field: impl Display, value: &str, bytes_max: u32) -> Result<(), CallError> {
    if value.is_empty() {
        return Err(CallError::invalid(field.to_string(), "must not be empty"));
    }
    length(&field, value.len(), bytes_max)?;
    if has_control(value) {
        return Err(CallError::invalid(field.to_string(), "must not contain control characters"));
    }
    Ok(())
}

fn length(field: impl Display, length: usize, bytes_max: u32) -> Result<(), CallError> {
    if length <= bytes_max as usize {
        return Ok(());
    }
    Err(CallError::invalid(field.to_string(), format!("must be at most {bytes_max} bytes long, not {length}")))
}

/// The namespace of a request. Empty means the default one.
pub(crate) fn namespace(value: String) -> Result<String, CallError> {
    if value.is_empty() {
        return Ok(NAMESPACE_DEFAULT.to_owned());
    }
    text("namespace", &value, NAMESPACE_BYTES_MAX as u32)?;
    Ok(value)
}

/// The namespace of a request about limits. None: it is about all of them.
pub(crate) fn namespace_or_all(value: String) -> Result<Option<String>, CallError> {
    if value.is_empty() { Ok(None) } else { namespace(value).map(Some) }
}

/// The name of a lock that may be held already. The limit in force counts only for an acquire: it may have been lowered
/// since the lock was taken.
pub(crate) fn lock_name(field: impl Display, value: &str) -> Result<(), CallError> {
    text(field, value, longest(Limit::NameBytesMax))
}

/// The most bytes that a text can ever have had.
pub(crate) fn longest(limit: Limit) -> u32 {
    u32::try_from(limit.range().highest).unwrap_or(u32::MAX)
}

/// The prefix of a list or a watch. Empty means all locks.
pub(crate) fn prefix(value: &str) -> Result<(), CallError> {
    if value.is_empty() { Ok(()) } else { lock_name("prefix", value) }
}

/// The size of a page.
pub(crate) fn page_size(value: u32) -> Result<usize, CallError> {
    list_length("page_size", value)
}

/// The number of items that a client requests in `field`.
pub(crate) fn list_length(field: &str, value: u32) -> Result<usize, CallError> {
    match value as usize {
        0 => Ok(PAGE_SIZE_DEFAULT),
        size if size <= PAGE_SIZE_MAX => Ok(size),
        size => Err(CallError::invalid(field, format!("{size} is above the maximum of {PAGE_SIZE_MAX}"))),
    }
}

/// A lease id.
pub(crate) fn lease_id(field: &str, value: &str) -> Result<LeaseId, CallError> {
    value.parse::<LeaseId>().map_err(|error| CallError::invalid(field, error.to_string()))
}

/// The id of a session.
pub(crate) fn session_id(field: &str, value: &str) -> Result<LeaseId, CallError> {
    match value.parse::<LeaseId>() {
        Ok(id) if id.is_session() => Ok(id),
        Ok(_) => {
            let problem = "must be 128 random bits: 32 hexadecimal digits, the first 16 not all zero";
            Err(CallError::invalid(field, problem))
        }
        Err(_) => {
            let problem = format!("must be 32 hexadecimal digits, but has {} characters", value.chars().count());
            Err(CallError::invalid(field, problem))
        }
    }
}

/// A fencing token.
pub(crate) fn token(field: &str, value: u64) -> Result<FencingToken, CallError> {
    if value == 0 {
        return Err(CallError::invalid(field, "must not be 0: token 0 is never issued"));
    }
    Ok(FencingToken(value))
}

/// The value of a grant.
pub(crate) fn value(value: &[u8], limits: &Limits) -> Result<(), CallError> {
    length("value", value.len(), limits.value_bytes_max)
}

/// Why a grant is ended by force.
pub(crate) fn reason(value: &str, limits: &Limits) -> Result<(), CallError> {
    text("reason", value, limits.reason_bytes_max)
}

/// The request id of a caller.
pub(crate) fn request_id(value: v1::RequestId) -> Result<RequestId, CallError> {
    if value.counter == 0 {
        return Err(CallError::invalid("request_id.counter", "must be at least 1"));
    }
    Ok(RequestId { client: id_ranges::of_client(value.client), counter: value.counter })
}

/// The number of an attempt, from 1. 0 means the first.
pub(crate) fn attempt(value: u32) -> Attempt {
    value.max(1)
}

/// The locks of a release: one in `name` and `token`, or several in `locks`.
pub(crate) fn releases(message: &v1::ReleaseRequest) -> Result<Vec<HeldLock>, CallError> {
    if message.locks.is_empty() {
        lock_name("name", &message.name)?;
        return Ok(vec![HeldLock { name: message.name.clone(), token: token("token", message.token)? }]);
    }
    for (field, given) in [("name", !message.name.is_empty()), ("token", message.token != 0)] {
        if given {
            return Err(CallError::invalid(field, "cannot be combined with `locks`"));
        }
    }
    let count = message.locks.len();
    if count > RELEASES_MAX {
        return Err(CallError::invalid("locks", format!("must name at most {RELEASES_MAX} locks, not {count}")));
    }
    let mut tokens = std::collections::BTreeSet::new();
    let one = |(i, lock): (usize, &v1::HeldLock)| {
        lock_name(format_args!("locks[{i}].name"), &lock.name)?;
        let field = format!("locks[{i}].token");
        let token = token(&field, lock.token)?;
        if !tokens.insert(token) {
            return Err(CallError::invalid(field, "named twice in this request"));
        }
        Ok(HeldLock { name: lock.name.clone(), token })
    };
    message.locks.iter().enumerate().map(one).collect()
}

/// What a watch is about, and the revision after which it begins.
pub(crate) fn watch(message: v1::WatchRequest) -> Result<(Filter, Option<Revision>), CallError> {
    use v1::watch_request::Target as RequestTarget;
    let namespace = namespace(message.namespace)?;
    let target = match message.target {
        None => Target::Namespace,
        Some(RequestTarget::Name(name)) => {
            lock_name("name", &name)?;
            Target::Lock(name)
        }
        Some(RequestTarget::Prefix(text)) => {
            prefix(&text)?;
            Target::Prefix(text)
        }
        Some(RequestTarget::Session(id)) => Target::Session(session_id("session", &id)?),
    };
    let after = message.after.map(|after| Revision { index: after.index, ordinal: after.ordinal });
    Ok((Filter { namespace, target }, after))
}
