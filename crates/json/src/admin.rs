//! JSON for the results of administrative actions.

use leasehold_proto::v1::LossReason;
use serde::Serialize;

use crate::reason_name;

/// The result of a force-release.
#[derive(Debug, Serialize)]
pub struct ForceReleaseJson {
    released: bool,
    reason: Option<String>,
}

impl ForceReleaseJson {
    /// `reason` is why the lock was no longer held, if known.
    #[must_use]
    pub fn new(released: bool, reason: LossReason) -> Self {
        Self { released, reason: reason_name(reason) }
    }
}

/// The result of closing a session.
#[derive(Debug, Serialize)]
pub struct CloseSessionJson {
    pub closed: bool,
    pub grants_ended: u32,
}

/// The result of cancelling the waiters of an owner.
#[derive(Debug, Serialize)]
pub struct CancelJson {
    pub cancelled: u32,
    /// The waiters that are still queued, because they belong to another principal.
    pub denied: u32,
}
