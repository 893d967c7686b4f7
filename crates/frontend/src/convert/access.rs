//! Converts access entries to protobuf messages.

use leasehold_proto::v1;
use leasehold_state_machine::{AccessEntry, LogTime, Role};

use super::saturating_u32;

pub(crate) fn access_entry(entry: &AccessEntry, now: LogTime) -> v1::AccessEntry {
    let role = match entry.role {
        Role::Read => v1::AccessRole::Read,
        Role::Use => v1::AccessRole::Use,
        Role::Admin => v1::AccessRole::Admin,
    };
    v1::AccessEntry {
        name: entry.name.clone(),
        role: role.into(),
        namespaces: entry.namespaces.clone(),
        tokens: saturating_u32(entry.tokens.len()),
        configured: entry.configured,
        age_ms: entry.created_at.ms_until(now),
    }
}
