//! Events emitted while applying an entry.

use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::{
    Attempt, FencingToken, GrantOutcome, LeaseId, LockRequest, LogTime, LossReason, Mode, RequestId, Revision,
};

/// A state change, delivered to waiting calls and watches in apply order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// The position of the event in the log.
    pub revision: Revision,
    /// Log time of the entry.
    #[serde(rename = "at")]
    pub time: LogTime,
    /// The namespace of the affected locks.
    pub namespace: Arc<str>,
    pub kind: EventKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventKind {
    /// An acquire was granted, immediately or after a wait. For a conversion, this event follows
    /// [`EventKind::Converted`].
    Granted {
        request: RequestId,
        /// The attempt that was granted, which is the last one applied.
        attempt: Attempt,
        /// The grant. Its `confirm` field indicates whether the request was granted from the queue.
        #[serde(rename = "granted")]
        grant: GrantOutcome,
        owner: Arc<str>,
    },
    /// An acquire was queued, or a later attempt re-armed its wait.
    Queued {
        request: RequestId,
        /// The attempt that is now waiting. Calls of earlier attempts are superseded.
        attempt: Attempt,
        locks: Vec<LockRequest>,
        owner: Arc<str>,
        /// The request's session, or the lease of the grant being converted.
        lease: Option<LeaseId>,
    },
    /// A wait ended without a grant.
    WaitEnded {
        request: RequestId,
        attempt: Attempt,
        /// `Expired` if the deadline of the wait or its session passed, `Cancelled` if it was cancelled, or
        /// `LeaseClosed` if its session was closed. For an upgrade, this can also be the reason why the shared grant
        /// ended.
        reason: LossReason,
        /// Whether the wait reached its own deadline. If so, the same request id may queue again.
        timed_out: bool,
        names: Vec<String>,
        owner: Arc<str>,
        /// The request's session, or the lease of the grant being converted.
        lease: Option<LeaseId>,
    },
    /// A grant ended.
    #[serde(rename = "Lost")]
    GrantEnded {
        name: String,
        token: FencingToken,
        mode: Mode,
        lease: LeaseId,
        owner: Arc<str>,
        reason: LossReason,
        /// The reason given for a force-release; empty otherwise.
        note: String,
        /// The length of the reservation that the grant leaves (M105), or 0.
        #[serde(default)]
        reserved_ms: u64,
        /// The exit status that came with a release (M125).
        #[serde(default)]
        exit_status: Option<i32>,
    },
    /// A grant was converted, and `token` supersedes `old_token`.
    Converted {
        name: String,
        #[serde(rename = "replaced")]
        old_token: FencingToken,
        token: FencingToken,
        /// The new mode.
        mode: Mode,
        lease: LeaseId,
        owner: Arc<str>,
    },
    /// A grant's value was replaced.
    ValueSet { name: String, token: FencingToken, lease: LeaseId, version: u64, value: Bytes },
    /// A session was opened.
    SessionOpened { lease: LeaseId, owner: Arc<str> },
    /// A session ended. Emitted after the events for its grants and waits. A dedicated lease, which an acquire creates
    /// for itself, has no such event, because the events for its grants already signal its end.
    SessionEnded { lease: LeaseId, owner: Arc<str>, reason: LossReason },
    /// The wait of a hold was abandoned (M138). A call that still serves it must repeat it. Watches do not report this.
    WaitAbandoned { request: RequestId },
}

impl EventKind {
    /// Returns the lease or session that the event concerns, if one exists yet.
    #[must_use]
    pub fn lease(&self) -> Option<LeaseId> {
        match self {
            Self::Granted { grant, .. } => Some(grant.lease),
            Self::Queued { lease, .. } | Self::WaitEnded { lease, .. } => *lease,
            Self::GrantEnded { lease, .. }
            | Self::Converted { lease, .. }
            | Self::ValueSet { lease, .. }
            | Self::SessionOpened { lease, .. }
            | Self::SessionEnded { lease, .. } => Some(*lease),
            Self::WaitAbandoned { .. } => None,
        }
    }

    /// Returns whether the event concerns a lock whose name satisfies `predicate`. Always false for session events.
    pub fn any_name_matches(&self, predicate: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::Granted { grant, .. } => grant.grants.iter().any(|lock| predicate(&lock.name)),
            Self::Queued { locks, .. } => locks.iter().any(|lock| predicate(&lock.name)),
            Self::WaitEnded { names, .. } => names.iter().any(|name| predicate(name)),
            Self::GrantEnded { name, .. } | Self::Converted { name, .. } | Self::ValueSet { name, .. } => {
                predicate(name)
            }
            Self::SessionOpened { .. } | Self::SessionEnded { .. } | Self::WaitAbandoned { .. } => false,
        }
    }
}
