//! The commands of holds.

use std::num::NonZeroU64;

use serde::{Deserialize, Serialize};

use super::Acquire;
use crate::codec::tail::tail;
use crate::{FencingToken, LEVEL_LOCK_CALLS, RequestId};

/// See [`crate::Operation::Hold`]. The client repeats this one command to acquire the locks, keep its queue position,
/// renew the lease and detect that the lease has ended. The outcomes are those of an acquire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// The underlying acquire, with [`crate::LeaseRequest::Hold`]. Nodes derive the request id from the client's secret
    /// hold id. The attempt number is the `send` field of the client's request; 0 means that the request counts as the
    /// latest attempt.
    pub acquire: Acquire,
    /// The fencing token, if the client has already received one for this hold. If set, the command can only renew the
    /// locks, never acquire them again.
    pub token: Option<FencingToken>,
    /// Set if a node sends the command for a `Lock` call, instead of a client for itself.
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub call: Option<LockCall>,
}

tail!(Hold { ..acquire, 32 => call since LEVEL_LOCK_CALLS, });

/// The `Lock` call for which a node sends a [`Hold`]. Several calls, on any nodes, may serve one hold.
///
/// A call returns a grant only if that is the outcome of one of its own commands (M137).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockCall {
    pub id: LockCallId,
    /// The number of the node that serves the call. A wider type would enlarge every [`crate::Command`].
    pub node: u32,
    /// Whether an earlier command of this call has been applied. The hold then has a record, unless the call has been
    /// paused for so long that its `Unlock` may have been forgotten (M139).
    pub is_resumed: bool,
}

/// A random number that a node chooses for each `Lock` call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LockCallId(pub NonZeroU64);

/// One hold of [`crate::Operation::AbandonHolds`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbandonedHold {
    pub request: RequestId,
    /// The call that has ended without returning a grant. Only its own node can know that, so the cleanup for another
    /// node names none, and affects only waits.
    pub call: Option<LockCallId>,
}

/// See [`crate::Operation::EndHold`]. A hold that is ended before its first request arrives never acquires anything.
/// The outcome is that of releasing a single lock: it reports failure if the locks were already lost, and failure
/// without a reason if the id is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndHold {
    pub request: RequestId,
    /// As in [`crate::Release`].
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub exit_status: Option<i32>,
    /// If set, the command leaves any later use of the id alone (M140).
    #[serde(default, with = "crate::codec::tail::text_only", skip_serializing_if = "crate::codec::tail::is_default")]
    pub token: Option<FencingToken>,
}

tail!(EndHold { ..exit_status, 2 => token since LEVEL_LOCK_CALLS, });
