//! JSON for watch events.

use std::num::NonZeroU64;

use leasehold_proto::v1::{EventType, Mode, Revision, WatchEvent};
use serde::Serialize;

use crate::{ModeJson, RevisionText, ValueJson, event_name, non_empty, reason_name};

/// An event of a lock or a session.
#[derive(Debug, Serialize)]
pub struct EventJson<'a> {
    r#type: String,
    revision: String,
    at_ms: u64,
    namespace: &'a str,
    name: Option<&'a str>,
    token: Option<String>,
    #[serde(rename = "replaced")]
    replaced_token: Option<String>,
    #[serde(flatten)]
    mode: Option<ModeJson>,
    lease: Option<&'a str>,
    owner: Option<&'a str>,
    reason: Option<String>,
    note: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    reserved_ms: Option<NonZeroU64>,
    #[serde(flatten)]
    value: Option<ValueJson>,
    #[serde(skip_serializing_if = "Option::is_none")]
    version: Option<u64>,
}

impl<'a> From<&'a WatchEvent> for EventJson<'a> {
    fn from(event: &'a WatchEvent) -> Self {
        let token = |token: u64| (token != 0).then(|| token.to_string());
        let has_mode = event.mode() != Mode::Unspecified;
        let sets_value = event.r#type() == EventType::ValueSet;
        Self {
            r#type: event_name(event.r#type()),
            revision: RevisionText(event.revision.unwrap_or_default()).to_string(),
            at_ms: event.at_ms,
            namespace: &event.namespace,
            name: non_empty(&event.name),
            token: token(event.token),
            replaced_token: token(event.replaced),
            mode: has_mode.then(|| ModeJson::new(event.mode(), event.permits, event.limit)),
            lease: non_empty(&event.lease),
            owner: non_empty(&event.owner),
            reason: reason_name(event.reason()),
            note: non_empty(&event.note),
            reserved_ms: NonZeroU64::new(event.reserved_ms),
            value: sets_value.then(|| event.value.as_slice().into()),
            version: sets_value.then_some(event.version),
        }
    }
}

/// A message about the watch itself.
#[derive(Debug, Serialize)]
pub struct WatchControlJson {
    r#type: &'static str,
    revision: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    after: Option<String>,
}

impl WatchControlJson {
    /// Returns the message that starts a watch. All events after `from` follow.
    #[must_use]
    pub fn started(from: Revision) -> Self {
        Self { r#type: "started", revision: RevisionText(from).to_string(), after: None }
    }

    /// Returns a gap message: the events between `after` and `from` are unavailable. All events after `from` follow.
    #[must_use]
    pub fn gap(after: Revision, from: Revision) -> Self {
        Self { r#type: "gap", after: Some(RevisionText(after).to_string()), ..Self::started(from) }
    }

    /// Returns a progress message: there are no further events up to `revision`.
    #[must_use]
    pub fn progress(revision: Revision) -> Self {
        Self { r#type: "progress", ..Self::started(revision) }
    }
}
