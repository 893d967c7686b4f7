//! Rejects the requests that every cluster rejects, whatever its limits.

use leasehold_proto::v1::watch_request::Target;
use leasehold_proto::v1::{self, operation::Operation};
use tonic::Code;

use super::events::rejection;

const NAME_BYTES_MAX: usize = 512;
const OWNER_BYTES_MAX: usize = 256;
const ACTOR_BYTES_MAX: usize = 128;
const METADATA_BYTES_MAX: usize = 1_024;
const VALUE_BYTES_MAX: usize = 4_096;
const LOCKS_PER_ACQUIRE_MAX: usize = 64;
const TTL_MS_MIN: u64 = 100;
const TTL_MS_MAX: u64 = 30 * 24 * 3_600_000;
const LOCK_DELAY_MS_MAX: u64 = 3_600_000;

type Validated = Result<(), Box<v1::Error>>;

pub(super) fn validate(operation: &Operation) -> Validated {
    match operation {
        Operation::Acquire(acquire) => validate_acquire(acquire),
        Operation::Get(v1::GetRequest { name, .. })
        | Operation::Watch(v1::WatchRequest { target: Some(Target::Name(name)), .. }) => validate_name("name", name),
        Operation::SetValue(set) => at_most("value", set.value.len(), VALUE_BYTES_MAX, "bytes"),
        Operation::OpenSession(open) => at_most("owner", open.owner.len(), OWNER_BYTES_MAX, "bytes"),
        _ => Ok(()),
    }
}

fn validate_acquire(acquire: &v1::AcquireRequest) -> Validated {
    at_most("locks", acquire.locks.len(), LOCKS_PER_ACQUIRE_MAX, "locks")?;
    for (index, lock) in acquire.locks.iter().enumerate() {
        let field = format!("locks[{index}].name");
        validate_name(&field, &lock.name)?;
        if acquire.locks[..index].iter().any(|earlier| earlier.name == lock.name) {
            return Err(invalid(&field, "is listed twice"));
        }
        if lock.mode() == v1::Mode::Permits && !(1..=lock.limit).contains(&lock.permits) {
            return Err(invalid(&format!("locks[{index}].permits"), "must be between 1 and the limit"));
        }
    }
    if acquire.ttl_ms != 0 && !(TTL_MS_MIN..=TTL_MS_MAX).contains(&acquire.ttl_ms) {
        return Err(invalid("ttl_ms", &format!("must be between {TTL_MS_MIN} and {TTL_MS_MAX}")));
    }
    if acquire.wait_ms == Some(0) {
        return Err(invalid("wait_ms", "must be at least 1"));
    }
    at_most("owner", acquire.owner.len(), OWNER_BYTES_MAX, "bytes")?;
    at_most("actor", acquire.actor.len(), ACTOR_BYTES_MAX, "bytes")?;
    at_most("metadata", acquire.metadata.len(), METADATA_BYTES_MAX, "bytes")?;
    at_most("value", acquire.value.len(), VALUE_BYTES_MAX, "bytes")?;
    if acquire.priority.unsigned_abs() > 1_000 {
        return Err(invalid("priority", "must be between -1000 and 1000"));
    }
    at_most("min_hold_ms", acquire.min_hold_ms, TTL_MS_MAX, "ms")?;
    at_most("lock_delay_ms", acquire.lock_delay_ms, LOCK_DELAY_MS_MAX, "ms")
}

fn validate_name(field: &str, name: &str) -> Validated {
    if name.is_empty() || name.contains(char::is_control) {
        return Err(invalid(field, "must not be empty or contain control characters"));
    }
    at_most(field, name.len(), NAME_BYTES_MAX, "bytes")
}

fn at_most<T: PartialOrd + std::fmt::Display>(field: &str, value: T, max: T, unit: &str) -> Validated {
    if value <= max { Ok(()) } else { Err(invalid(field, &format!("must be at most {max} {unit}"))) }
}

pub(super) fn invalid(field: &str, problem: &str) -> Box<v1::Error> {
    rejection(Code::InvalidArgument, "INVALID_ARGUMENT", field, problem)
}
