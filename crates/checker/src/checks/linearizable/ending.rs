//! Classifies the calls that ended a grant or tried to: releases, force-releases, cancels and conversions.

use crate::history::{Call, Record, Response};

/// What the response to such a call shows about the grant.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// A release or a force-release reported success.
    Released,
    /// A conversion was granted. Its own `Grant` operation ends the grant that it replaces.
    Converted,
    /// A release found that the grant had ended. An earlier attempt of the same call may have ended it.
    AlreadyEnded,
    /// The call was rejected, or the conversion was denied or stopped waiting. The grant was not affected.
    NoEffect,
    /// The call may have ended the grant, or may still do so. Its response was lost, or does not show its effect, as
    /// with a cancel.
    Uncertain,
}

impl Ending {
    pub(super) fn of(record: &Record) -> Self {
        match (&record.call, &record.response) {
            (Call::Release(_) | Call::ForceRelease(_), Response::Released(true)) => Self::Released,
            (Call::Acquire(_), Response::Granted { .. }) => Self::Converted,
            (_, Response::Released(false)) => Self::AlreadyEnded,
            (_, Response::Failed { .. } | Response::Held | Response::Deadlock | Response::WaitEnded) => Self::NoEffect,
            // This is the safe default, because it rules out no order of the operations.
            _ => Self::Uncertain,
        }
    }

    /// Returns whether the call reported that it ended the grant.
    pub(super) fn is_reported_end(self) -> bool {
        matches!(self, Self::Released | Self::Converted)
    }

    /// Returns whether the call may have ended the grant without reporting it.
    pub(super) fn may_be_unreported_end(self) -> bool {
        matches!(self, Self::AlreadyEnded | Self::Uncertain)
    }
}
