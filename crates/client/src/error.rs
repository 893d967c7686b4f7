//! The client's error types.

use std::fmt;

use leasehold_proto::v1;
use tonic::Code;

use crate::loss::{Loss, describe_reason};

/// An error returned by the client. A lock that is held by another client is a normal result, not an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// An option has an invalid value.
    #[error("{field}: {problem}")]
    Options {
        /// The name of the option.
        field: &'static str,
        /// A description of the problem, including any limit.
        problem: String,
    },
    /// The request is invalid, and had no effect.
    #[error("{message}")]
    InvalidArgument {
        /// The invalid field.
        field: String,
        /// A description of the problem, including any limit.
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
        /// Whether the request exceeded a limit on capacity. If so, it may succeed after other requests finish.
        over_limit: bool,
    },
    /// No node could accept the request in time. It had no effect.
    #[error("unavailable: {message}")]
    Unavailable {
        /// The last error that the client encountered.
        message: String,
    },
    /// An attempt got no response, and any retry failed or was rejected. The request may have been applied, or may still
    /// be.
    #[error("outcome unknown, it may have been applied: {message}")]
    FateUnknown {
        /// Why the outcome is unknown.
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
    #[error("no longer held{}", reason.map(|reason| format!(": {}", describe_reason(reason))).unwrap_or_default())]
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

    /// Returns whether the request may or may not have been applied, that is, whether this is [`Error::FateUnknown`].
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        matches!(self, Self::FateUnknown { .. })
    }

    /// Returns whether a node reported that the lease or session does not exist.
    pub(crate) fn is_session_not_found(&self) -> bool {
        matches!(self, Self::Refused { reason, .. } if reason == NO_SESSION_REASON)
    }

    pub(crate) fn server(message: impl Into<String>) -> Self {
        Self::Server { message: message.into() }
    }

    pub(crate) fn unexpected_response(answer: &v1::answer::Answer) -> Self {
        Self::Server { message: format!("unexpected response {answer:?}") }
    }
}

/// A cycle of requests that wait for each other.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Deadlock {
    /// The requests in the cycle, starting with the one that was rejected. Each is blocked by the next, which either
    /// holds the requested lock or is ahead in its queue. The last is blocked by the first.
    pub cycle: Vec<v1::DeadlockStep>,
    /// The number of requests omitted from `cycle`. In the response to a retried request, `cycle` contains only the
    /// first two requests.
    pub more: u32,
}

impl From<v1::Deadlock> for Deadlock {
    fn from(deadlock: v1::Deadlock) -> Self {
        Self { cycle: deadlock.cycle, more: deadlock.more }
    }
}

impl fmt::Display for Deadlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, step) in self.cycle.iter().enumerate() {
            let waiter = if step.actor.is_empty() { &step.owner } else { &step.actor };
            write!(f, "{}{waiter} waits for {}", if index == 0 { "" } else { ", " }, step.name)?;
        }
        if self.more > 0 {
            write!(f, ", and {} more", self.more)?;
        } else if self.cycle.len() == 1 {
            f.write_str(", which it already holds: use `Client::reentrant` for nested calls")?;
        }
        Ok(())
    }
}

/// The error reason that a node returns if a session is not open.
const NO_SESSION_REASON: &str = "NO_SESSION";

/// Returns whether a node rejected the operation as unauthenticated or unauthorized. Such an operation has no effect.
pub(crate) fn is_access_denied(error: &v1::Error) -> bool {
    matches!(Code::from(error.code), Code::PermissionDenied | Code::Unauthenticated)
}
