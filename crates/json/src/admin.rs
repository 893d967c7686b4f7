//! What an operator has ended.

use leasehold_proto::v1::LossReason;
use serde::Serialize;

use crate::reason_name;

/// The answer to a forced release.
#[derive(Debug, Serialize)]
pub struct ForceReleaseJson {
    released: bool,
    reason: Option<String>,
}

impl ForceReleaseJson {
    /// Returns the answer. `reason` says why the lock was no longer held, where that is remembered.
    #[must_use]
    pub fn new(released: bool, reason: LossReason) -> Self {
        Self { released, reason: reason_name(reason) }
    }
}

/// The answer to the close of a session.
#[derive(Debug, Serialize)]
pub struct CloseSessionJson {
    closed: bool,
    grants_ended: u32,
}

impl CloseSessionJson {
    /// Returns the answer. `closed` is false if the session was not open.
    #[must_use]
    pub fn new(closed: bool, grants_ended: u32) -> Self {
        Self { closed, grants_ended }
    }
}
