//! What can go wrong with a call to a node, and with the node.

use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::Denial;

/// Why a command has no known outcome.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// No leader could be reached in time. The command has had and will have no effect.
    #[error("no leader{}; nothing was done", reason_suffix(.reason.as_deref()))]
    NoLeader {
        /// When to try again.
        retry_after: Duration,
        /// What is missing, if this node knows it.
        reason: Option<Arc<str>>,
    },
    /// This node is no member of its cluster yet. The command has had and will have no effect.
    #[error("this node is not ready: {reason}; nothing was done")]
    NotReady {
        /// What it waits for.
        reason: String,
    },
    /// Too many commands already wait. The command has had and will have no effect.
    #[error("too many commands are pending (limit: {pending}), so this request would time out; nothing was done")]
    Busy {
        /// Pending commands.
        pending: usize,
    },
    /// This node was cut off from the others for longer than the call may take. So it counted the call's deadline from
    /// a time that was long past. The command has had and will have no effect.
    #[error("the call timed out because this node was partitioned from the cluster; nothing was done, so try again")]
    StaleDeadline,
    /// The command was sent, and no outcome came back in time. It may have taken effect, or may do so later. The same
    /// request may be sent again through any node.
    #[error("timed out; it may have been applied")]
    OutcomeUnknown,
    /// The client lacks permission for the command.
    #[error(transparent)]
    Denied(Box<Denial>),
    /// The command is larger than a log entry may be.
    #[error("the request is {bytes} bytes, but the limit is {max}")]
    TooLarge {
        /// Encoded size.
        bytes: usize,
        /// The bound.
        max: usize,
    },
    /// The operation needs a higher format level than the cluster has. Nothing was done.
    #[error(
        "this operation needs format level {needed}, but the cluster is at level {level}: run `leasehold cluster \
         raise-level` once every node supports it; nothing was done"
    )]
    LevelTooLow {
        /// The level that the operation needs.
        needed: u32,
        /// The level in force.
        level: u32,
    },
    /// The node is stopping.
    #[error("this node is stopping")]
    Stopping,
}

/// Why a linearizable read was not possible.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No leader confirmed a read index in time.
    #[error("no leader confirmed the read in time{}", reason_suffix(.reason.as_deref()))]
    NoLeader {
        /// When to try again.
        retry_after: Duration,
        /// What is missing, if this node knows it.
        reason: Option<Arc<str>>,
    },
    /// There is a leader, but this node lags behind it, or is no member yet.
    #[error("this node is not ready: {reason}")]
    NotReady {
        /// What it waits for.
        reason: String,
    },
    /// The node is stopping.
    #[error("this node is stopping")]
    Stopping,
}

fn reason_suffix(reason: Option<&str>) -> String {
    reason.map_or_else(String::new, |reason| format!(": {reason}"))
}

/// Why a node does not start. The text names the file or the option, and says what to do.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A bad option.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// The data folder cannot be used.
    #[error("{0}")]
    Data(String),
    /// The cluster knows this node id by another data folder.
    #[error("{0}")]
    Identity(String),
    /// The data folder holds what needs a higher format level than this node supports. Nothing was changed in it.
    #[error("{0}")]
    UnsupportedLevel(String),
    /// The tables in the data folder were found to differ from the cluster's.
    #[error("{0}")]
    Diverged(String),
    /// openraft refused to start.
    #[error("failed to start Raft: {0}")]
    Raft(String),
}

/// Why a node stopped by itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StopReason {
    /// [`crate::Node::shutdown`].
    Shutdown,
    /// Storage failed (a failed fsync stops the node), or raft panicked.
    Fatal(String),
    /// The cluster knows this node id by another data folder.
    Identity(String),
    /// The cluster has a higher format level than this node supports. The node stopped before its tables could differ.
    UnsupportedLevel(String),
    /// The tables of this node differ from those of its cluster. The node must not serve with them again.
    Diverged(String),
    /// An older copy of a data folder was put back, and the cluster has gone on without the last entries of this node.
    /// At its next start, the node sets its data aside and joins anew.
    LogConflict(String),
}

/// An option that a node cannot start with.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct OptionsError {
    /// Name of the option.
    pub field: &'static str,
    /// What is wrong, with the limit.
    pub problem: String,
}
