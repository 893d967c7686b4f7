//! The JSON names of the API's enum values. For example, `MODE_SHARED` becomes `shared`.

use leasehold_proto::v1::{EventType, LossReason, Mode, Role};

/// Returns `None` for an empty string.
#[must_use]
pub fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Returns the JSON name of a loss reason, or `None` if the reason is unknown.
#[must_use]
pub fn reason_name(reason: LossReason) -> Option<String> {
    (reason != LossReason::Unspecified).then(|| strip_enum_prefix(reason.as_str_name(), "LOSS_REASON_"))
}

/// Returns the JSON name of a lock mode.
#[must_use]
pub fn mode_name(mode: Mode) -> String {
    strip_enum_prefix(mode.as_str_name(), "MODE_")
}

/// Returns the JSON name of a node's role.
#[must_use]
pub fn role_name(role: Role) -> String {
    strip_enum_prefix(role.as_str_name(), "ROLE_")
}

/// Returns the JSON name of an event type.
#[must_use]
pub fn event_name(event: EventType) -> String {
    strip_enum_prefix(event.as_str_name(), "EVENT_TYPE_")
}

/// Returns the name of an enum value in lower case, without `prefix`.
#[must_use]
pub fn strip_enum_prefix(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_lowercase()
}
