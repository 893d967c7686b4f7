//! What a node's error means for its address.
//!
//! A proxy cannot fail a single operation, only the whole stream. Its errors are therefore failures of the connection.

use std::time::Duration;

use leasehold_proto::v1;
use tonic::Code;

use super::constants::{SLOW_DOWN_DEFAULT, SLOW_DOWN_MAX};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// Any other node would respond in the same way.
    Final,
    /// Another node may serve the request.
    Failed,
    /// The node works, but gets too many requests. New acquires and reads wait for this long.
    SlowDown(Duration),
}

impl Verdict {
    pub(crate) fn of(error: &v1::Error) -> Self {
        match (error.reason.as_str(), Code::from(error.code)) {
            ("RATE_LIMITED" | "BUSY", _) => Self::SlowDown(match error.retry_after_ms {
                0 => SLOW_DOWN_DEFAULT,
                ms => Duration::from_millis(ms).min(SLOW_DOWN_MAX),
            }),
            (_, Code::Unavailable | Code::Unknown | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted) => {
                Self::Failed
            }
            _ => Self::Final,
        }
    }

    /// No error is final for a renewal: a lagging node may reject an access token that the others accept.
    pub(crate) fn of_renewal(error: &v1::Error) -> Self {
        match Self::of(error) {
            Self::Final => Self::Failed,
            verdict => verdict,
        }
    }
}
