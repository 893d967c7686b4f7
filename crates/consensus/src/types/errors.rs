//! Errors of requests to a node, and reasons why a node fails to start or stops.

use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::Denial;

/// An error from submitting a command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// No leader could be reached in time. The command was not applied and never will be.
    #[error("no leader{}; nothing was done", reason_suffix(.reason.as_deref()))]
    NoLeader {
        /// The suggested delay before a retry.
        retry_after: Duration,
        /// The cause, if known.
        reason: Option<Arc<str>>,
    },
    /// This node is lagging or is not yet a member of its cluster. The command was not applied and never will be.
    #[error("this node is not ready: {reason}; nothing was done")]
    NotReady {
        /// The condition that the node is waiting for.
        reason: String,
    },
    /// Too many commands are pending. The command was not applied and never will be.
    #[error("too many commands are pending (limit: {pending}), so this request would time out; nothing was done")]
    Busy {
        /// The limit on pending commands.
        pending: usize,
    },
    /// This node was partitioned for longer than the request's timeout, so it computed the deadline from a stale log
    /// time. The command was not applied and never will be.
    #[error("the call timed out because this node was partitioned from the cluster; nothing was done, so try again")]
    StaleDeadline,
    /// The command was sent, but no outcome was received in time. It may have been applied, or may be applied later.
    /// The same request can be retried through any node.
    #[error("timed out; it may have been applied")]
    OutcomeUnknown,
    /// The client lacks permission for the command.
    #[error(transparent)]
    Denied(Box<Denial>),
    /// The command exceeds the size limit of a log entry.
    #[error("the request is {bytes} bytes, but the limit is {max}")]
    TooLarge {
        /// The encoded size, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// The operation needs a higher format level than the cluster's. The command was not applied.
    #[error(
        "this operation needs format level {needed}, but the cluster is at level {level}: run `leasehold cluster \
         raise-level` once every node supports it; nothing was done"
    )]
    LevelTooLow {
        /// The level that the operation needs.
        needed: u32,
        /// The cluster's current level.
        level: u32,
    },
    #[error("this node is stopping")]
    Stopping,
}

/// The reason why a linearizable read failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed a read index in time.
    #[error("no leader confirmed the read in time{}", reason_suffix(.reason.as_deref()))]
    NoLeader {
        /// The suggested delay before a retry.
        retry_after: Duration,
        /// The cause, if known.
        reason: Option<Arc<str>>,
    },
    /// There is a leader, but this node is lagging or is not yet a member.
    #[error("this node is not ready: {reason}")]
    NotReady {
        /// The condition that the node is waiting for.
        reason: String,
    },
    #[error("this node is stopping")]
    Stopping,
}

fn reason_suffix(reason: Option<&str>) -> String {
    reason.map_or_else(String::new, |reason| format!(": {reason}"))
}

/// The reason why a node failed to start. The message names the file or option, and suggests a remedy.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// An option is invalid.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// The data directory cannot be used.
    #[error("{0}")]
    Data(String),
    /// The data directory belongs to another node or cluster, or has been replaced.
    #[error("{0}")]
    Identity(String),
    /// The data directory needs a higher format level than this node supports. It was left unchanged.
    #[error("{0}")]
    UnsupportedLevel(String),
    /// The state in the data directory was found to differ from the cluster's.
    #[error("{0}")]
    Diverged(String),
    /// openraft failed to start.
    #[error("failed to start Raft: {0}")]
    Raft(String),
}

/// The reason why a node stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopReason {
    /// [`crate::Node::shutdown`] was called.
    Shutdown,
    /// Storage failed, for example in an fsync, or Raft panicked.
    Fatal(String),
    /// This node's data directory was removed from the membership, or the cluster has been replaced.
    Identity(String),
    /// The cluster's format level is higher than this node supports. The node stopped before its state could diverge.
    UnsupportedLevel(String),
    /// This node's state differs from the cluster's, and must not be served again.
    Diverged(String),
    /// A data directory was rolled back, and the cluster has continued without this node's last entries. At its next
    /// start, the node moves its data aside and rejoins.
    LogConflict(String),
}

/// An invalid node option.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct OptionsError {
    /// Name of the option.
    pub field: &'static str,
    /// A description of the problem, including the violated limit.
    pub problem: String,
}
