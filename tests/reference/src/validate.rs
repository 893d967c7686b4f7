//! Validation of command fields, independent of any lock's state. If several fields are invalid, which one is reported
//! is unspecified.

use leasehold_state_machine::{Acquire, LeaseRequest, Limits, Mode, NAMESPACE_BYTES_MAX, Outcome, Rejection, Wait};

use crate::{Model, invalid_field};

/// Returns whether `text` is empty, too long, or contains control characters.
pub(crate) fn is_invalid_text(text: &str, bytes_max: usize) -> bool {
    text.is_empty() || text.len() > bytes_max || text.chars().any(char::is_control)
}

pub(crate) fn is_invalid_wait(wait_ms: u64, limits: &Limits) -> bool {
    wait_ms == 0 || wait_ms > limits.wait_ms_max
}

#[derive(Default)]
pub(crate) struct InvalidFields(Vec<String>);

impl InvalidFields {
    pub(crate) fn add_if(&mut self, is_invalid: bool, field: impl Into<String>) {
        if is_invalid {
            self.0.push(field.into());
        }
    }
}

impl Model {
    /// Rejects a command that has invalid fields. Reports the same field as the real state machine if that field is
    /// invalid, and otherwise the first.
    pub(crate) fn reject_invalid_fields(&self, fields: &InvalidFields) -> Option<Outcome> {
        let observed = match &self.observed_outcome {
            Some(Outcome::Rejected(Rejection::Invalid { field, .. })) => fields.0.iter().find(|name| *name == field),
            _ => None,
        };
        observed.or(fields.0.first()).map(|field| invalid_field(field.as_str()))
    }

    /// Returns all invalid fields of an acquire.
    pub(crate) fn validate_acquire(&self, acquire: &Acquire) -> InvalidFields {
        let limits = self.limits_of(&acquire.namespace);
        let mut fields = InvalidFields::default();
        validate_locks(acquire, limits, &mut fields);
        if is_conversion(acquire) {
            // A conversion inherits these fields from its grant and must not set them.
            fields.add_if(!acquire.owner.is_empty(), "owner");
            fields.add_if(!acquire.metadata.is_empty(), "metadata");
            fields.add_if(acquire.lock_delay_ms != 0, "lock_delay_ms");
            fields.add_if(acquire.min_hold_ms != 0, "min_hold_ms");
            fields.add_if(acquire.priority != 0, "priority");
            fields.add_if(!acquire.value.is_empty(), "value");
        } else {
            let inherits_owner = matches!(acquire.lease, LeaseRequest::Session { .. }) && acquire.owner.is_empty();
            fields.add_if(!inherits_owner && is_invalid_text(&acquire.owner, limits.owner_bytes_max as usize), "owner");
            fields.add_if(acquire.metadata.len() > limits.metadata_bytes_max as usize, "metadata");
            fields.add_if(acquire.lock_delay_ms > limits.lock_delay_ms_max, "lock_delay_ms");
            fields.add_if(acquire.min_hold_ms > limits.ttl_ms_max, "min_hold_ms");
            fields.add_if(acquire.priority.unsigned_abs() > 1_000, "priority");
            fields.add_if(acquire.value.len() > limits.value_bytes_max as usize, "value");
        }
        if let LeaseRequest::Dedicated { ttl_ms } | LeaseRequest::Hold { ttl_ms } = acquire.lease {
            fields.add_if(ttl_ms < limits.ttl_ms_min || ttl_ms > limits.ttl_ms_max, "ttl_ms");
        }
        fields.add_if(matches!(acquire.lease, LeaseRequest::Dedicated { .. }) && acquire.actor.is_some(), "actor");
        let is_invalid_actor = |actor: &str| is_invalid_text(actor, limits.actor_bytes_max as usize);
        fields.add_if(acquire.actor.as_deref().is_some_and(is_invalid_actor), "actor");
        if let Wait::For { wait_ms } = acquire.wait {
            fields.add_if(is_invalid_wait(wait_ms, limits), "wait_ms");
        }
        fields
    }
}

fn is_conversion(acquire: &Acquire) -> bool {
    matches!(acquire.lease, LeaseRequest::Convert { .. })
}

fn validate_locks(acquire: &Acquire, limits: &Limits, fields: &mut InvalidFields) {
    fields.add_if(is_invalid_text(&acquire.namespace, NAMESPACE_BYTES_MAX), "namespace");
    let locks = &acquire.locks;
    let locks_max = limits.locks_per_acquire_max.min(limits.locks_per_lease_max) as usize;
    let locks_max = if is_conversion(acquire) { 1 } else { locks_max };
    fields.add_if(locks.is_empty() || locks.len() > locks_max, "locks");
    for (index, lock) in locks.iter().enumerate() {
        let is_duplicate = locks[..index].iter().any(|other| other.name == lock.name);
        let is_invalid_name = is_duplicate || is_invalid_text(&lock.name, limits.name_bytes_max as usize);
        fields.add_if(is_invalid_name, format!("locks[{index}].name"));
        if let Mode::Permits { permits, limit } = lock.mode {
            fields.add_if(permits == 0 || permits > limit, format!("locks[{index}].permits"));
            fields.add_if(is_conversion(acquire), format!("locks[{index}].mode"));
        }
    }
}
