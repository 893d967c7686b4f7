//! The call error type that all APIs share. [`status`] maps it to a gRPC code and a reason, and `reasons.txt` documents
//! each reason for the reference manual.

pub(crate) mod status;

use std::time::Duration;

use leasehold_consensus::{InitError, RaiseLevelError, ReadError, SubmitError, TransferLeaderError};
use leasehold_proto::stop_queue;
use leasehold_state_machine::{Attempt, Denial, DenialReason, LeaseId, Outcome, Rejection, Revision, Role};

pub(crate) type CallResult<T> = Result<T, CallError>;

/// The reason why a call failed. The `status` module maps each variant to its wire representation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// A request field is invalid. The call had no effect.
    #[error("{field}: {problem}")]
    InvalidField {
        /// The field path as in the .proto file, for example `locks[0].name`.
        field: String,
        /// A description of the problem, including any limit that was exceeded.
        problem: String,
    },
    /// The state machine rejected the command. The call had no effect.
    #[error(transparent)]
    Rejected(Rejection),
    /// The client lacks permission. The call had no effect.
    #[error("{}", describe_denial(.0))]
    Denied(Box<Denial>),
    /// The call requires the cluster secret, but this node has none. The call had no effect.
    #[error(
        "this operation requires the cluster secret, but this node has none: generate one with `leasehold secret`, and \
         restart the nodes with --secret-file as in \"Convert a running cluster\" in docs/security.md"
    )]
    NoClusterSecret,
    /// Submitting the command did not produce an outcome.
    #[error(transparent)]
    Submit(SubmitError),
    /// A linearizable read was not possible.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// This node is temporarily not accepting calls, for example because it is lagging. The call had no effect.
    #[error("this node is not ready: {reason}; nothing was done")]
    NotReady {
        /// The reason that the node reported.
        reason: String,
    },
    /// A `Lock` call did not get its lock.
    #[error("lock '{name}' is busy{detail}")]
    LockBusy {
        /// The name of the lock.
        name: String,
        /// Who holds it, after a colon. Empty if that is unknown.
        detail: String,
    },
    /// The lock of a handle or a request id has been lost. This is final.
    #[error("{}: {cause}", describe_lost_lock(.name.as_deref()))]
    LockLost {
        /// The name of the lock, unless the call has only a request id.
        name: Option<String>,
        /// How the grant ended.
        cause: String,
    },
    /// A `Lock` call ended without a decision. Its request is removed, unless it is repeated.
    #[error("the lock was not acquired, because {cause}; repeat the call")]
    LockInterrupted {
        /// What ended the call.
        cause: &'static str,
    },
    /// A later attempt with the same request id replaced this one.
    #[error("superseded by attempt {by_attempt} of the same request")]
    Superseded {
        /// The number of the later attempt.
        by_attempt: Attempt,
    },
    /// A wait ended because this node has been without a leader for too long. The request keeps its queue position
    /// until its deadline.
    #[error("lost contact with the leader while waiting; the request stays queued until its deadline")]
    LeaderLostStillQueued,
    /// Like `LeaderLostStillQueued`, but for a call without a request id. The client cannot resume the wait, so the
    /// request is removed from the queue.
    #[error(
        "lost contact with the leader while waiting; the request is being removed from the queue because it has no \
         request id"
    )]
    LeaderLostDequeued,
    /// A watch ended because this node has been without a leader for too long. The other nodes may be making progress
    /// without it.
    #[error(
        "the watch lost contact with the leader; connect to another node and resume after the last received revision"
    )]
    WatchLeaderLost,
    /// A wait exceeded the maximum call duration. The request keeps its queue position until its deadline.
    #[error("the wait exceeded the maximum call duration; the request stays queued until its deadline")]
    WaitTooLong,
    /// The client's deadline expired, and the wait is being canceled.
    #[error("the call's deadline expired while waiting; the request is being removed from the queue")]
    DeadlineDequeued,
    /// The client's deadline expired, but the request stays queued, because it uses a session or converts a grant.
    #[error(
        "the call's deadline expired; the request stays queued until its wait times out: retry with the same request \
         id, or cancel it"
    )]
    DeadlineStillQueued,
    /// The session is already open with a different namespace, TTL, owner, metadata or principal. The call had no
    /// effect.
    #[error(
        "session {session} is already open with a different namespace, ttl, owner or metadata, or by another \
         principal; nothing was done"
    )]
    SessionMismatch {
        /// The session id.
        session: LeaseId,
    },
    /// A request differs from the first one of its hold. The call had no effect.
    #[error(
        "id: already in use by a hold with a different lock set, namespace, lock delay, minimum hold, value, actor or \
         principal: use a new id"
    )]
    HoldMismatch,
    /// This node no longer has the events after `revision`.
    #[error(
        "this node no longer has the events after revision {}; the oldest revision from which a watch can resume is \
         {}: read the current state and watch from there, or try another node", format_revision(.revision), format_revision(.oldest)
    )]
    RevisionCompacted {
        /// The revision that was requested, or that the watch had reached.
        revision: Revision,
        /// The oldest revision from which a watch can resume on this node.
        oldest: Revision,
    },
    /// The revision is beyond the end of the log, or from before a restore.
    #[error(
        "this cluster has not issued revision {}; its latest is {latest}: is the revision from another cluster, or \
         from before a restore? Read the current state and watch from there", format_revision(.revision)
    )]
    FutureRevision {
        /// The requested revision.
        revision: Revision,
        /// The revision of the last entry that this node has applied.
        latest: u64,
    },
    /// The client of a watch did not read fast enough.
    #[error(
        "the watch fell behind: it received all events up to revision {}, but this node only has events after \
         revision {}; connect to another node and resume after the last received revision, or read the current state \
         and start a new watch", format_revision(.revision), format_revision(.oldest)
    )]
    WatchTooSlow {
        /// The watch has delivered all matching events up to this revision.
        revision: Revision,
        /// The oldest revision from which a watch can resume on this node.
        oldest: Revision,
    },
    /// The client stopped the watch.
    #[error("the watch was stopped by its client")]
    WatchStopped,
    /// Forming or restoring the cluster failed.
    #[error(transparent)]
    Init(#[from] InitError),
    /// Raising the format level failed.
    #[error(transparent)]
    RaiseLevel(#[from] RaiseLevelError),
    /// The leadership transfer failed.
    #[error(transparent)]
    TransferLeader(#[from] TransferLeaderError),
    /// Removing a node from the cluster failed. The message explains how to proceed.
    #[error("{0}; nothing was done")]
    RemoveNode(String),
    /// The request refers to a principal that does not exist. The message states whether the call had any effect.
    #[error("{0}")]
    UnknownPrincipal(String),
    /// An access change conflicts with the existing principals.
    #[error("{0}; nothing was done")]
    PrincipalConflict(String),
    /// Tokens cannot be required while a peer port accepts plaintext, because anyone who can reach that port can write
    /// to the log.
    #[error(
        "the peer ports of all nodes must reject plaintext before tokens can be required; restart these nodes with \
         `--plaintext deny`: {nodes}; nothing was done"
    )]
    PlaintextPeers {
        /// The nodes that still accept plaintext, or whose setting is unknown.
        nodes: String,
    },
    /// A client tried to force-release a lock, cancel waiters or close a session over HTTP without credentials.
    #[error(
        "this call requires a token (`leasehold access grant NAME --role {0}`) or, if the cluster does not require \
         tokens, this node's console-password: send it as `Authorization: Bearer ...`; nothing was done"
    )]
    OperatorRequired(Role),
    /// The node is shutting down.
    #[error("this node is stopping")]
    Stopping,
    /// This node has reached one of its limits. The call had no effect.
    #[error("this node has reached its {limit} limit of {max}; nothing was done")]
    LimitReached {
        /// The name of the limit.
        limit: &'static str,
        /// The value of the limit.
        max: usize,
    },
    /// Another node has reached a limit that affects all nodes, because every node stores every lock. The call had no
    /// effect.
    #[error("node {node} has reached its {limit} limit (every node stores every lock); nothing was done")]
    NodeFull {
        /// The name of the limit.
        limit: &'static str,
        /// The node number.
        node: u64,
    },
    /// The connection has reached its limit of long-lived calls. The call had no effect.
    #[error(
        "this connection has reached its limit of {max} {resource} (the remaining capacity is reserved for renewals \
         and releases); nothing was done. Use a `Connect` stream, which supports thousands of waits and watches, or \
         open another connection"
    )]
    ConnectionFull {
        /// The name of the limit.
        limit: &'static str,
        /// The kind of call that is limited, for the message.
        resource: &'static str,
        /// The value of the limit.
        max: usize,
    },
    /// The waiting calls of this node have used up their part of its memory limit. The call had no effect.
    #[error(
        "the waiting calls on this node have used up their part of its memory-mib limit of {max_mib}: retry later or on \
         another node, or raise tuning.memory-mib; nothing was done"
    )]
    NoMemoryToWait {
        /// The value of the limit.
        max_mib: u64,
    },
    /// The calls in flight have used up their part of this node's memory limit. The call had no effect.
    #[error(
        "the calls in flight on this node have used up their part of its memory-mib limit of {max_mib}: retry; nothing \
         was done"
    )]
    TooManyCalls {
        /// The value of the limit.
        max_mib: u64,
    },
    /// A gRPC message is too large to be decoded. It had no effect.
    #[error("the request is larger than the limit of {max} bytes, uncompressed: send less data in one request")]
    RequestTooLarge {
        /// The value of the limit.
        max: usize,
    },
    /// A new acquire exceeds its principal's rate limit on this node. The call had no effect.
    #[error(
        "'{principal}' has reached its rate limit of {per_second} new acquires per second: retry later, or raise the \
         limit with `leasehold rate-limit set`; nothing was done"
    )]
    RateLimited {
        /// The name of the principal.
        principal: Box<str>,
        /// The value of the limit.
        per_second: u32,
        /// The time until this node accepts the next acquire.
        retry_after: Duration,
    },
    /// An operation reuses the id of a pending operation on the same stream. The call had no effect.
    #[error("operation id {id} is already in use by a pending operation on this stream; nothing was done")]
    DuplicateOperation {
        /// The operation id.
        id: u64,
    },
    /// On every attempt, the lock changed hands between the read and the command. The call had no effect.
    #[error("gave up after {attempts} attempts because the lock changed hands during each one; nothing was done")]
    TooManyConflicts {
        /// The number of attempts.
        attempts: usize,
    },
    /// The command returned the outcome of a different kind of command. This indicates a bug.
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

fn describe_lost_lock(name: Option<&str>) -> String {
    name.map_or_else(|| "the request holds no lock".into(), |name| format!("lock '{name}' is no longer held"))
}

fn describe_denial(denial: &Denial) -> String {
    match &denial.reason {
        // The state machine's text also covers a cluster without a secret, which has its own error here.
        DenialReason::SecretRequired => {
            "this operation requires the cluster secret: pass the nodes' secret file with --secret-file, or a node's \
             certificate with --tls-cert and --tls-key"
                .to_owned()
        }
        // The usual remedy can be another namespace, but `cluster can-stop` has a fixed one. It adds its own remedy.
        DenialReason::MissingRole { namespace, .. } if namespace == stop_queue::NAMESPACE => {
            denial.describe_missing_role().unwrap_or_default()
        }
        _ => denial.to_string(),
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
    /// Maps an invalid field to the same error regardless of whether the frontend or `apply` detected it.
    fn from(rejection: Rejection) -> Self {
        match rejection {
            Rejection::Invalid { field, problem } => Self::InvalidField { field, problem },
            other => Self::Rejected(other),
        }
    }
}

impl CallError {
    pub(crate) fn invalid(field: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::InvalidField { field: field.into(), problem: problem.into() }
    }

    /// Converts an outcome that `command` does not return on success: a rejection, or the outcome of another command.
    pub(crate) fn from_outcome(outcome: Outcome, command: &'static str) -> Self {
        if let Outcome::Rejected(rejection) = outcome { rejection.into() } else { Self::UnexpectedOutcome { command } }
    }

    /// Adds the lock name to a denial, for the audit log.
    pub(crate) fn with_lock(mut self, lock: Option<&str>) -> Self {
        if let Self::Denied(denial) = &mut self {
            denial.lock = lock.map(str::to_owned);
        }
        self
    }

    /// Returns the suggested delay before a retry, or `None` if retrying would not help.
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
            Self::Rejected(Rejection::NotBootstrapped | Rejection::GracePeriod { .. })
            | Self::RaiseLevel(RaiseLevelError::Rejected(Rejection::NotBootstrapped))
            | Self::NotReady { .. }
            | Self::LeaderLostStillQueued
            | Self::LeaderLostDequeued
            | Self::LockInterrupted { .. }
            | Self::WatchLeaderLost
            | Self::WaitTooLong
            | Self::TooManyConflicts { .. }
            | Self::TooManyCalls { .. }
            | Self::Init(InitError::Unavailable(_))
            | Self::Stopping => Some(DEFAULT_RETRY_DELAY),
            Self::RateLimited { retry_after, .. } => Some(DEFAULT_RETRY_DELAY.max(*retry_after)),
            Self::Denied(_)
            | Self::Rejected(
                Rejection::DeadlineExceeded { .. }
                | Rejection::Invalid { .. }
                | Rejection::LimitReached { .. }
                | Rejection::WrongToken { .. }
                | Rejection::BodyMismatch
                | Rejection::BelowLowWaterMark { .. }
                | Rejection::Superseded { .. }
                | Rejection::NoSession { .. }
                | Rejection::PermitLimitConflict { .. }
                | Rejection::MixedPermitLimits { .. }
                | Rejection::WaitCancelled { .. }
                | Rejection::NotHeld { .. }
                | Rejection::FormatLevel { .. }
                | Rejection::ClosedToRedis { .. }
                | Rejection::OutdatedAccessVersion { .. }
                | Rejection::Denied(_),
            )
            | Self::RaiseLevel(
                RaiseLevelError::Unreachable { .. }
                | RaiseLevelError::Unsupported { .. }
                | RaiseLevelError::Downgrade { .. }
                | RaiseLevelError::Rejected(_),
            )
            | Self::TransferLeader(_)
            | Self::Init(InitError::Rejected(_))
            | Self::RemoveNode(_)
            | Self::PlaintextPeers { .. }
            | Self::UnknownPrincipal(_)
            | Self::PrincipalConflict(_)
            | Self::OperatorRequired(_)
            | Self::NoClusterSecret
            | Self::SessionMismatch { .. }
            | Self::HoldMismatch
            | Self::RevisionCompacted { .. }
            | Self::FutureRevision { .. }
            | Self::WatchTooSlow { .. }
            | Self::WatchStopped
            | Self::LockBusy { .. }
            | Self::LockLost { .. }
            | Self::DeadlineStillQueued
            | Self::InvalidField { .. }
            | Self::Superseded { .. }
            | Self::DeadlineDequeued
            | Self::LimitReached { .. }
            | Self::NodeFull { .. }
            | Self::ConnectionFull { .. }
            | Self::NoMemoryToWait { .. }
            | Self::RequestTooLarge { .. }
            | Self::DuplicateOperation { .. }
            | Self::UnexpectedOutcome { .. } => None,
        }
    }

    /// Returns the reason for a permission denial, or `None` for any other error.
    pub(crate) fn denial_reason(&self) -> Option<&DenialReason> {
        match self {
            Self::Denied(denial) => Some(&denial.reason),
            Self::Rejected(Rejection::Denied(denied)) => Some(denied),
            Self::OperatorRequired(_) => Some(&DenialReason::TokenRequired),
            Self::NoClusterSecret => Some(&DenialReason::SecretRequired),
            _ => None,
        }
    }

    /// Returns whether retrying the same request may succeed.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.retry_after().is_some()
    }
}
