//! What can go wrong, and what an error of a node means for the caller.

use std::fmt;
use std::time::Duration;

use leasehold_proto::v1;
use tonic::Code;

use crate::loss::{Loss, in_words};

/// The errors of the client. A lock that is held by another client is a normal result, not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An option has an invalid value.
    #[error("{field}: {problem}")]
    Options {
        /// The name of the option.
        field: &'static str,
        /// What is wrong, including any limit.
        problem: String,
    },
    /// The request is invalid, and had no effect.
    #[error("{message}")]
    InvalidArgument {
        /// The invalid field.
        field: String,
        /// What is wrong, including any limit.
        message: String,
    },
    /// The cluster rejected the request, for example because of a stale token, an unknown lease or a limit. It had no
    /// effect.
    #[error("{message}")]
    Refused {
        /// The machine-readable reason, such as `STALE_TOKEN`.
        reason: String,
        /// The human-readable reason.
        message: String,
        /// Whether the request hit a limit that frees up as other requests finish.
        over_limit: bool,
    },
    /// No node could accept the request in time. It had no effect.
    #[error("unavailable: {message}")]
    Unavailable {
        /// The last problem that the client saw.
        message: String,
    },
    /// The request was sent but got no response. It may have been applied, or may still be.
    #[error("outcome unknown, it may have been applied: {message}")]
    FateUnknown {
        /// The last problem that the client saw.
        message: String,
    },
    /// Waiting would deadlock: a member of the cycle must release its lock first. The request has left the queue.
    #[error("deadlock: {0}")]
    Deadlock(Deadlock),
    /// The session ended before the locks were granted. Its pending requests are cancelled.
    #[error("the session was lost: {loss}")]
    SessionLost {
        /// Why the session was lost.
        loss: Loss,
    },
    /// The grant that the call refers to has ended.
    #[error("no longer held{}", reason.map(|reason| format!(": {}", in_words(reason))).unwrap_or_default())]
    NotHeld {
        /// Why it ended, if known.
        reason: Option<v1::LossReason>,
    },
    /// The client has reached its limit of requests in flight.
    #[error("too many requests in flight on this client (limit: {limit})")]
    TooMany {
        /// The maximum number of requests in flight.
        limit: usize,
    },
    /// The client was closed.
    #[error("the client is closed")]
    Closed,
    /// The node failed, or sent a response that this client does not understand.
    #[error("server error: {message}")]
    Server {
        /// The node's error message.
        message: String,
    },
}

impl Error {
    /// Returns whether the same request may succeed later.
    ///
    /// After [`Error::FateUnknown`], an acquire may find the lock held by the earlier request, until the client cancels
    /// that request in the background or its lease expires.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        match self {
            Self::Unavailable { .. } | Self::FateUnknown { .. } | Self::TooMany { .. } => true,
            Self::Refused { over_limit, .. } => *over_limit,
            Self::Options { .. }
            | Self::InvalidArgument { .. }
            | Self::Deadlock(_)
            | Self::SessionLost { .. }
            | Self::NotHeld { .. }
            | Self::Closed
            | Self::Server { .. } => false,
        }
    }

    /// Returns the error for a caller whose time is up.
    pub(crate) fn out_of_time(may_have_happened: bool, message: String) -> Self {
        if may_have_happened {
            // This is only true of the last send. An earlier one may have had its effect.
            let message = message.trim_end_matches("; nothing was done");
            Self::FateUnknown { message: format!("an attempt got no response; last error: {message}") }
        } else {
            Self::Unavailable { message }
        }
    }

    /// Returns whether a node said that the lease or session does not exist, or no longer.
    pub(crate) fn is_no_session(&self) -> bool {
        matches!(self, Self::Refused { reason, .. } if reason == NO_SESSION)
    }

    pub(crate) fn unexpected(answer: &v1::answer::Answer) -> Self {
        Self::Server { message: format!("unexpected response {answer:?}") }
    }
}

/// A cycle of requests that wait for each other.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Deadlock {
    /// Each request waits for its lock, which the next request holds or is queued for ahead of it. The last request
    /// waits for the first, which is the one that was rejected.
    pub cycle: Vec<v1::DeadlockStep>,
    /// The number of further requests in the cycle. A repeated response lists only the first two.
    pub more: u32,
}

impl From<v1::Deadlock> for Deadlock {
    fn from(deadlock: v1::Deadlock) -> Self {
        Self { cycle: deadlock.cycle, more: deadlock.more }
    }
}

impl fmt::Display for Deadlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, step) in self.cycle.iter().enumerate() {
            let who = if step.actor.is_empty() { &step.owner } else { &step.actor };
            write!(f, "{}{who} waits for {}", if at == 0 { "" } else { ", " }, step.name)?;
        }
        if self.more > 0 {
            write!(f, ", and {} more", self.more)?;
        }
        Ok(())
    }
}

/// The reason that a node gives if the token to be converted is no longer current.
const NOT_HELD: &str = "NOT_HELD";
/// The reason that a node gives if a session is not open.
const NO_SESSION: &str = "NO_SESSION";

/// Returns whether a node has refused an operation because its caller has no right to it. Nothing was done.
pub(crate) fn is_denial(error: &v1::Error) -> bool {
    matches!(Code::from(error.code), Code::PermissionDenied | Code::Unauthenticated)
}

/// What to do about an error that a node answered.
#[derive(Debug)]
pub(crate) enum Verdict {
    /// Return this error to the caller.
    Final(Error),
    /// Send the request again, to another node.
    Again {
        /// Whether the send may have had its effect.
        may_have_happened: bool,
        /// How long the node advises to wait, or zero.
        after: Duration,
        message: String,
    },
}

impl From<v1::Error> for Verdict {
    fn from(error: v1::Error) -> Self {
        let v1::Error { code, message, reason, field, retry_after_ms, revision: _ } = error;
        if reason == NOT_HELD {
            return Self::Final(Error::NotHeld { reason: None });
        }
        let after = Duration::from_millis(retry_after_ms);
        let refused = |over_limit| {
            let text = if message.is_empty() { reason.clone() } else { message.clone() };
            Self::Final(Error::Refused { reason: reason.clone(), message: text, over_limit })
        };
        match Code::from(code) {
            Code::InvalidArgument | Code::OutOfRange => Self::Final(Error::InvalidArgument { field, message }),
            Code::Unavailable => Self::Again { may_have_happened: false, after, message },
            Code::Unknown | Code::DeadlineExceeded | Code::Cancelled | Code::Aborted => {
                Self::Again { may_have_happened: true, after, message }
            }
            Code::FailedPrecondition
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::Unauthenticated => refused(false),
            Code::ResourceExhausted => refused(true),
            Code::Ok | Code::Internal | Code::Unimplemented | Code::DataLoss => {
                Self::Final(Error::Server { message: format!("{message} ({reason})") })
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wire(code: Code) -> v1::Error {
        let (message, reason, field) = ("m".into(), "R".into(), "f".into());
        v1::Error { code: code.into(), message, reason, field, retry_after_ms: 7, revision: None }
    }

    #[test]
    fn unavailable_is_sent_again_and_did_not_happen() {
        let Verdict::Again { may_have_happened, after, .. } = Verdict::from(wire(Code::Unavailable)) else {
            panic!("must be sent again")
        };
        assert!(!may_have_happened);
        assert_eq!(after, Duration::from_millis(7));
    }

    #[test]
    fn deadline_exceeded_may_have_happened() {
        assert!(matches!(Verdict::from(wire(Code::DeadlineExceeded)), Verdict::Again { may_have_happened: true, .. }));
    }

    #[test]
    fn bad_input_and_refusals_are_final() {
        let Verdict::Final(error) = Verdict::from(wire(Code::InvalidArgument)) else { panic!("must be final") };
        assert_eq!(error, Error::InvalidArgument { field: "f".into(), message: "m".into() });
        assert!(!error.is_retryable());
        let Verdict::Final(error) = Verdict::from(wire(Code::ResourceExhausted)) else { panic!("must be final") };
        assert!(error.is_retryable());
        assert!(matches!(Verdict::from(wire(Code::NotFound)), Verdict::Final(Error::Refused { .. })));
    }
}
