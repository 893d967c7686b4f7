//! The words for values of the API: `MODE_SHARED` is `shared`.

use leasehold_proto::v1::{EventType, LossReason, Mode, Role};

/// Returns `None` for an empty text.
#[must_use]
pub fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Returns why something was lost, or `None` if that is not remembered.
#[must_use]
pub fn reason_name(reason: LossReason) -> Option<String> {
    (reason != LossReason::Unspecified).then(|| strip_enum_prefix(reason.as_str_name(), "LOSS_REASON_"))
}

/// Returns the word for a mode.
#[must_use]
pub fn mode_name(mode: Mode) -> String {
    strip_enum_prefix(mode.as_str_name(), "MODE_")
}

/// Returns the word for what a node is to its cluster.
#[must_use]
pub fn role_name(role: Role) -> String {
    strip_enum_prefix(role.as_str_name(), "ROLE_")
}

/// Returns the word for what has happened.
#[must_use]
pub fn event_name(event: EventType) -> String {
    strip_enum_prefix(event.as_str_name(), "EVENT_TYPE_")
}

/// Returns the name of an enum's value without the name of the enum.
#[must_use]
pub fn strip_enum_prefix(name: &str, prefix: &str) -> String {
    name.trim_start_matches(prefix).to_lowercase()
}
