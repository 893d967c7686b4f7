//! The error of a call, which all APIs share. [`status`] maps it to a gRPC code and a reason, and `reasons.txt`
//! explains each reason for the reference.

pub(crate) mod status;

use std::time::Duration;

use leasehold_consensus::{RaiseLevelError, ReadError, SubmitError, TransferLeaderError};
use leasehold_state_machine::{Attempt, Denial, DenialReason, LeaseId, Rejection, Revision};

/// Why a call failed. The `status` module says what each variant becomes on the wire.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// A field of the request is invalid. Nothing was done.
    #[error("{field}: {problem}")]
    Invalid {
        /// As in the .proto, for example `locks[0].name`.
        field: String,
        /// What is wrong, with the limit.
        problem: String,
    },
    /// The state machine refused the command. Nothing was done.
    #[error(transparent)]
    Rejected(Rejection),
    /// The client lacks permission. Nothing was done.
    #[error(transparent)]
    Denied(Box<Denial>),
    /// The command has no outcome.
    #[error(transparent)]
    Submit(SubmitError),
    /// A linearizable read was not possible.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// This node is behind the log, and takes no calls for now. Nothing was done.
    #[error("this node is not ready: {reason}; nothing was done")]
    NotReady {
        /// What the node says.
        reason: String,
    },
    /// A later attempt took over the request id.
    #[error("superseded by attempt {by} of the same request")]
    Superseded {
        /// That attempt.
        by: Attempt,
    },
    /// A wait ended because this node has known no leader for too long. Its place in the queue is kept until its
    /// deadline.
    #[error("lost contact with the leader while waiting; the request stays queued until its deadline")]
    WaitLeaderLost,
    /// The same for a call without a request id. Its client could not come back to its place in the queue.
    #[error(
        "lost contact with the leader while waiting; the request is being removed from the queue because it has no \
         request id"
    )]
    WaitDropped,
    /// A watch ended because this node has known no leader for too long. Other nodes may go on without this one.
    #[error(
        "the watch lost contact with the leader; connect to another node and resume after the last received revision"
    )]
    WatchLeaderLost,
    /// A wait took longer than any call may. Its place in the queue is kept until its deadline.
    #[error("the wait exceeded the maximum call duration; the request stays queued until its deadline")]
    WaitTooLong,
    /// The caller's deadline ended the call. Its wait is being cancelled.
    #[error("the call's deadline expired while waiting; the request is being removed from the queue")]
    ClientDeadline,
    /// The caller's deadline ended the call. Its wait goes on with its session.
    #[error(
        "the call's deadline expired; the request stays queued until its wait times out: retry with the same request \
         id, or cancel it"
    )]
    ClientDeadlineStillQueued,
    /// The session is open with another namespace, ttl, owner or metadata, or by another caller. Nothing was done.
    #[error(
        "session {session} is already open with a different namespace, ttl, owner or metadata, or by another \
         principal; nothing was done"
    )]
    SessionMismatch {
        /// Its id.
        session: LeaseId,
    },
    /// This node does not remember what followed a revision.
    #[error(
        "this node no longer has the events after revision {}; the oldest revision from which a watch can resume is \
         {}: read the current state and watch from there, or try another node", format_revision(.revision), format_revision(.oldest)
    )]
    RevisionCompacted {
        /// The revision that was asked for, or that the watch had reached.
        revision: Revision,
        /// The oldest revision after which a watch can begin here.
        oldest: Revision,
    },
    /// The log does not reach as far as this revision.
    #[error(
        "the log ends at index {applied}, before revision {}: is the revision from another cluster, or from before a \
         restore? Read the current state and watch from there", format_revision(.revision)
    )]
    RevisionAhead {
        /// The revision that was asked for.
        revision: Revision,
        /// Index of the last committed entry.
        applied: u64,
    },
    /// The client of a watch did not read fast enough.
    #[error(
        "the watch fell behind: it received all events up to revision {}, but this node only has events after \
         revision {}; connect to another node and resume after the last received revision, or read the current state \
         and start a new watch", format_revision(.revision), format_revision(.oldest)
    )]
    WatchTooSlow {
        /// All events up to this were sent, or did not concern the watch.
        revision: Revision,
        /// The oldest revision after which a watch can begin here.
        oldest: Revision,
    },
    /// The client stopped the watch.
    #[error("the watch was stopped by its client")]
    WatchStopped,
    /// The format level was not raised.
    #[error(transparent)]
    RaiseLevel(#[from] RaiseLevelError),
    /// The leadership was not transferred.
    #[error(transparent)]
    TransferLeader(#[from] TransferLeaderError),
    /// A node was not removed from the cluster. The text says what to do.
    #[error("{0}; nothing was done")]
    NodeNotRemoved(String),
    /// A change of access names a caller that there is not. The text says whether anything was done.
    #[error("{0}")]
    UnknownPrincipal(String),
    /// A change of access does not fit the callers that there are.
    #[error("{0}; nothing was done")]
    PrincipalConflict(String),
    /// Tokens cannot be required yet: whoever reaches the peer port of such a node can write into the log.
    #[error(
        "the peer ports of all nodes must reject plaintext before tokens can be required; restart these nodes with \
         `--plaintext deny`: {nodes}; nothing was done"
    )]
    PlaintextPeers {
        /// The nodes that still take it, or do not say.
        nodes: String,
    },
    /// A lock was to be taken from its holder, by somebody who has not proved to be an operator.
    #[error(
        "force-releasing locks requires an admin token (`leasehold access grant NAME --role admin`) or, \
         if the cluster does not require tokens, this node's console-password: send it as `Authorization: Bearer \
         ...`; nothing was done"
    )]
    AdminRequired,
    /// The node is stopping.
    #[error("this node is stopping")]
    Stopping,
    /// A bound of this node was reached. Nothing was done.
    #[error("this node has reached its {limit} limit of {max}; nothing was done")]
    LimitReached {
        /// The name of the limit.
        limit: &'static str,
        /// Its value.
        max: usize,
    },
    /// A bound of another node was reached, and all nodes hold the same locks. Nothing was done.
    #[error("node {node} has reached its {limit} limit (every node stores every lock); nothing was done")]
    NodeFull {
        /// The name of the limit.
        limit: &'static str,
        /// The number of the node.
        node: u64,
    },
    /// The connection has as many long calls as it may. Nothing was done.
    #[error(
        "this connection has reached its limit of {max} {resource} (the remaining capacity is reserved for renewals \
         and releases); nothing was done. Use a `Connect` stream, which supports thousands of waits and watches, or \
         open another connection"
    )]
    ConnectionFull {
        /// The name of the limit.
        limit: &'static str,
        /// What is open.
        resource: &'static str,
        /// Its value.
        max: usize,
    },
    /// An operation of a stream has the id of another one that is unanswered. Nothing was done.
    #[error("operation id {id} is already in use by a pending operation on this stream; nothing was done")]
    DuplicateOperation {
        /// The id.
        id: u64,
    },
    /// The lock changed hands after each look at it, before the command that followed. Nothing was done.
    #[error("gave up after {attempts} attempts because the lock changed hands during each one; nothing was done")]
    TooManyConflicts {
        /// How many looks there were.
        attempts: usize,
    },
    /// The outcome of another command came back. This is a defect.
    #[error("internal error: {command} returned the outcome of another command")]
    UnexpectedOutcome {
        /// The command that was submitted.
        command: &'static str,
    },
}

fn format_revision(revision: &Revision) -> String {
    match revision.ordinal {
        u32::MAX => format!("{} (entire revision)", revision.index),
        ordinal => format!("{}.{ordinal}", revision.index),
    }
}

impl From<SubmitError> for CallError {
    fn from(error: SubmitError) -> Self {
        match error {
            SubmitError::Denied(denial) => Self::Denied(denial),
            other => Self::Submit(other),
        }
    }
}

impl From<Denial> for CallError {
    fn from(denial: Denial) -> Self {
        Self::Denied(Box::new(denial))
    }
}

impl From<Rejection> for CallError {
    /// An invalid field is the same error whether the node or `apply` finds it.
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Invalid { field, problem } => Self::Invalid { field, problem },
            other => Self::Rejected(other),
        }
    }
}

impl CallError {
    /// An error about a field.
    pub(crate) fn invalid(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Invalid { field: field.into(), problem: problem.into() }
    }

    /// Adds the lock to a denial, for the audit log.
    pub(crate) fn with_lock(mut self, lock: Option<&str>) -> Self {
        if let Self::Denied(denial) = &mut self {
            denial.lock = lock.map(str::to_owned);
        }
        self
    }

    /// When to send the same request again. None: that does not help.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        const DEFAULT_RETRY_DELAY: Duration = Duration::from_millis(100);
        match self {
            Self::Submit(error) | Self::RaiseLevel(RaiseLevelError::Submit(error)) => match error {
                SubmitError::NoLeader { retry_after, .. } => Some(*retry_after),
                SubmitError::NotReady { .. }
                | SubmitError::Busy { .. }
                | SubmitError::StaleDeadline
                | SubmitError::Stopping
                | SubmitError::OutcomeUnknown => Some(DEFAULT_RETRY_DELAY),
                SubmitError::TooLarge { .. } | SubmitError::LevelTooLow { .. } | SubmitError::Denied(_) => None,
            },
            Self::Read(error)
            | Self::TransferLeader(TransferLeaderError::Read(error))
            | Self::RaiseLevel(RaiseLevelError::Read(error)) => match error {
                ReadError::NoLeader { retry_after, .. } => Some(*retry_after),
                ReadError::NotReady { .. } | ReadError::Stopping => Some(DEFAULT_RETRY_DELAY),
            },
            Self::Rejected(Rejection::NotFounded | Rejection::Quiet { .. })
            | Self::RaiseLevel(RaiseLevelError::Rejected(Rejection::NotFounded))
            | Self::NotReady { .. }
            | Self::WaitLeaderLost
            | Self::WaitDropped
            | Self::WatchLeaderLost
            | Self::WaitTooLong
            | Self::TooManyConflicts { .. }
            | Self::Stopping => Some(DEFAULT_RETRY_DELAY),
            Self::Denied(_)
            | Self::Rejected(
                Rejection::TooLate { .. }
                | Rejection::Invalid { .. }
                | Rejection::LimitReached { .. }
                | Rejection::WrongToken { .. }
                | Rejection::BodyMismatch
                | Rejection::AlreadyAnswered { .. }
                | Rejection::Superseded { .. }
                | Rejection::NoSession { .. }
                | Rejection::LimitConflict { .. }
                | Rejection::NotHeld { .. }
                | Rejection::Level { .. }
                | Rejection::Denied(_),
            )
            | Self::RaiseLevel(
                RaiseLevelError::Unreachable { .. }
                | RaiseLevelError::Unsupported { .. }
                | RaiseLevelError::Downgrade { .. }
                | RaiseLevelError::Rejected(_),
            )
            | Self::TransferLeader(_)
            | Self::NodeNotRemoved(_)
            | Self::PlaintextPeers { .. }
            | Self::UnknownPrincipal(_)
            | Self::PrincipalConflict(_)
            | Self::AdminRequired
            | Self::SessionMismatch { .. }
            | Self::RevisionCompacted { .. }
            | Self::RevisionAhead { .. }
            | Self::WatchTooSlow { .. }
            | Self::WatchStopped
            | Self::ClientDeadlineStillQueued
            | Self::Invalid { .. }
            | Self::Superseded { .. }
            | Self::ClientDeadline
            | Self::LimitReached { .. }
            | Self::NodeFull { .. }
            | Self::ConnectionFull { .. }
            | Self::DuplicateOperation { .. }
            | Self::UnexpectedOutcome { .. } => None,
        }
    }

    /// Why the caller has no right to this. None: that is not what failed.
    pub(crate) fn denial_reason(&self) -> Option<&DenialReason> {
        match self {
            Self::Denied(denial) => Some(&denial.reason),
            Self::Rejected(Rejection::Denied(denied)) => Some(denied),
            Self::AdminRequired => Some(&DenialReason::Unnamed),
            _ => None,
        }
    }

    /// Whether it may help to send the same request again.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.retry_after().is_some()
    }
}
