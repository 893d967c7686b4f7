//! The reasons why a lock or session is lost.

use std::fmt;

use leasehold_proto::v1::LossReason;

const MAX_HOLD_NOTE: &str = "its maximum hold has passed";

/// Why a lock or its session was lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Loss {
    /// The lease or session was not renewed in time, according to this client's clock. The cluster grants the locks to
    /// other clients only after this point.
    Expired,
    /// The cluster reported that the grant has ended, or its [maximum hold](Self::is_max_hold) has passed.
    Ended {
        /// Why it ended, if known.
        reason: Option<LossReason>,
        /// The reason given for a force-release. Empty for the cluster's other reasons, and for a single lock with its
        /// own lease, because the client does not watch it.
        note: String,
    },
    /// The cluster reported that the session has ended, and all its grants with it.
    SessionEnded {
        /// Why it ended, if known.
        reason: Option<LossReason>,
    },
    /// This process closed the session or the client. Closing the client only signals the work to stop: its locks stay
    /// held until their guards are dropped, and a later loss replaces this reason.
    Closed,
}

impl Loss {
    /// A variant or field of its own would break the programs that match on all of them, so the note marks this loss.
    /// No loss from the cluster can equal it: the cluster sends a note only with [`LossReason::Forced`].
    pub(crate) fn max_hold() -> Self {
        Self::from_reason(LossReason::Expired, MAX_HOLD_NOTE)
    }

    /// Returns whether the lock was lost because its [maximum hold](crate::LockBuilder::max_hold) has passed.
    #[must_use]
    pub fn is_max_hold(&self) -> bool {
        matches!(self, Self::Ended { reason: Some(LossReason::Expired), note } if note == MAX_HOLD_NOTE)
    }

    /// Returns the loss for a grant that the cluster reported as ended.
    pub(crate) fn from_reason(reason: LossReason, note: &str) -> Self {
        Self::Ended { reason: reason_if_known(reason), note: note.to_owned() }
    }

    /// Returns whether the cluster reported the loss, in which case there is nothing to release.
    pub(crate) fn is_reported_by_cluster(&self) -> bool {
        matches!(self, Self::Ended { .. } | Self::SessionEnded { .. }) && !self.is_max_hold()
    }
}

/// Maps `Unspecified`, which means that the cluster no longer has the reason, to `None`.
pub(crate) fn reason_if_known(reason: LossReason) -> Option<LossReason> {
    (reason != LossReason::Unspecified).then_some(reason)
}

/// Formats a reason for display, for example `lease closed` for `LOSS_REASON_LEASE_CLOSED`.
pub(crate) fn describe_reason(reason: LossReason) -> String {
    reason.as_str_name().trim_start_matches("LOSS_REASON_").to_lowercase().replace('_', " ")
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (summary, reason, note) = match self {
            _ if self.is_max_hold() => return f.write_str(MAX_HOLD_NOTE),
            Self::Expired => return f.write_str("its lease was not renewed in time"),
            Self::Closed => return f.write_str("the client was closed"),
            Self::Ended { reason: Some(LossReason::Forced), note } => ("force-released", None, note.as_str()),
            Self::Ended { reason, note } => ("the grant has ended", *reason, note.as_str()),
            Self::SessionEnded { reason } => ("its session has ended", *reason, ""),
        };
        f.write_str(summary)?;
        if let Some(reason) = reason {
            write!(f, ": {}", describe_reason(reason))?;
        }
        if note.is_empty() { Ok(()) } else { write!(f, " ({note})") }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn display_includes_loss_kind_and_reason() {
        let forced = Loss::from_reason(LossReason::Forced, "host is gone");
        assert_eq!(forced.to_string(), "force-released (host is gone)");
        let closed = Loss::SessionEnded { reason: Some(LossReason::LeaseClosed) };
        assert_eq!(closed.to_string(), "its session has ended: lease closed");
        assert_eq!(Loss::from_reason(LossReason::Unspecified, ""), Loss::Ended { reason: None, note: String::new() });
    }
}
