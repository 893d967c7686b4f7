//! The record of one client call and its outcome.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Api, Attempt, Mode, RequestId};
use crate::clock::Moment;

/// One call on one lock, as seen by the client. A multi-lock acquire or release produces one record per lock. A record
/// takes about 200 bytes, so millions of calls fit in memory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// The client that made the call.
    pub worker: u32,
    pub api: Api,
    /// `namespace/name`, or empty for calls on an entire session.
    pub lock: Arc<str>,
    /// When the call began.
    pub invoked_at: Moment,
    /// When the request was first sent, if known. Never before `invoked_at`.
    pub first_sent_at: Option<Moment>,
    /// When the response arrived, or `None` if it never did.
    pub completed_at: Option<Moment>,
    /// The request.
    pub call: Call,
    /// The outcome of the request.
    pub response: Response,
}

impl Record {
    /// Returns false for records that only describe client-side state rather than a call.
    #[must_use]
    pub fn is_api_call(&self) -> bool {
        !matches!(self.call, Call::AssumeHeld { .. } | Call::Wait { .. })
    }

    /// Returns the time from which lease TTLs are measured.
    #[must_use]
    pub fn sent_at(&self) -> Moment {
        self.first_sent_at.unwrap_or(self.invoked_at)
    }

    /// Returns the acquire, token and lease if this is a successful acquire.
    #[must_use]
    pub fn as_grant(&self) -> Option<(&Acquire, u64, &str)> {
        match (&self.call, &self.response) {
            (Call::Acquire(acquire), Response::Granted { token, lease, .. }) => Some((acquire, *token, lease)),
            _ => None,
        }
    }

    /// Returns the request id if this is a successful acquire that has one.
    #[must_use]
    pub fn granted_request(&self) -> Option<RequestId> {
        self.as_grant()?.0.request
    }

    /// Returns a `Call::AssumeHeld` record: at `moment`, the client assumed that it held the lock `name` in the default
    /// namespace.
    pub(crate) fn assumed_held(worker: u32, name: &str, token: u64, moment: Moment) -> Self {
        let (lock, call, response) = (format!("default/{name}").into(), Call::AssumeHeld { token }, Response::Held);
        Self {
            worker,
            api: Api::LockService,
            lock,
            invoked_at: moment,
            first_sent_at: None,
            completed_at: Some(moment),
            call,
            response,
        }
    }
}

/// The kinds of calls and outcomes that a workload should cover.
pub const COVERAGE_KINDS: [&str; 15] = [
    "granted",
    "granted to share",
    "granted permits",
    "granted several",
    "granted under a session",
    "granted with a lock-delay",
    "upgraded",
    "downgraded",
    "held",
    "deadlock",
    "wait ended",
    "cancelled",
    "forced",
    "session closed",
    "value set",
];

impl Record {
    /// Returns the `COVERAGE_KINDS` that this record counts toward.
    pub(super) fn coverage_kinds(&self) -> Vec<&'static str> {
        match (&self.call, &self.response) {
            (Call::Acquire(acquire), Response::Granted { .. }) => acquire.coverage_kinds(),
            (Call::Acquire(_), Response::Held) => vec!["held"],
            (Call::Acquire(_), Response::Deadlock) => vec!["deadlock"],
            (Call::Acquire(_), Response::WaitEnded) => vec!["wait ended"],
            (Call::Cancel(_), Response::Cancelled) => vec!["cancelled"],
            (Call::ForceRelease(_), Response::Released(true)) => vec!["forced"],
            (Call::CloseLease(_), Response::Closed(true)) => vec!["session closed"],
            (Call::SetValue { .. }, Response::ValueSet { .. }) => vec!["value set"],
            _ => Vec::new(),
        }
    }
}

impl Acquire {
    /// Returns whether the lock may stay unavailable after the grant has ended.
    pub(crate) fn may_block_after_end(&self) -> bool {
        self.lock_delay_ms > 0 || self.min_hold_ms > 0
    }

    fn coverage_kinds(&self) -> Vec<&'static str> {
        let candidates = [
            ("granted", true),
            ("granted to share", self.mode == Mode::Shared && self.replaces.is_none()),
            ("granted permits", matches!(self.mode, Mode::Permits { .. })),
            ("granted several", self.lock_count > 1),
            ("granted under a session", self.session.is_some()),
            ("granted with a lock-delay", self.lock_delay_ms > 0),
            ("upgraded", self.replaces.is_some() && self.mode == Mode::Exclusive),
            ("downgraded", self.replaces.is_some() && self.mode == Mode::Shared),
        ];
        candidates.into_iter().filter(|(_, applies)| *applies).map(|(kind, _)| kind).collect()
    }
}

/// The request of a recorded call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Acquire the lock, or convert an existing grant.
    Acquire(Acquire),
    /// Open a session.
    OpenSession(OpenSession),
    /// Renew a lease or a session.
    Renew(Renew),
    /// Release by token.
    Release(Release),
    /// Force-release a grant by token.
    ForceRelease(Release),
    /// Close a session or lease, ending everything attached to it.
    CloseLease(Arc<str>),
    /// Replace the value of the grant with this token.
    SetValue {
        /// The fencing token of the grant.
        token: u64,
        /// The version that the current value is expected to have.
        version: u64,
    },
    /// Cancel an acquire, or undo its grant. A granted conversion is not undone.
    Cancel(RequestId),
    /// Read the lock's holders.
    Get,
    /// Not a separate call: records how long the client waited after sending one attempt of a blocking acquire.
    /// `completed_at` is when the response arrived or the client stopped waiting.
    Wait {
        /// The id of the acquire.
        request: RequestId,
        /// The attempt number.
        attempt: Attempt,
    },
    /// Not a call: at this time, the client's guard reported from local state that it held the lock.
    AssumeHeld {
        /// The fencing token of the grant.
        token: u64,
    },
}

/// See [`Call::Acquire`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// The request id, or `None` if the call had none.
    pub request: Option<RequestId>,
    /// Number of attempts with this request id.
    pub attempts: u32,
    /// The requested TTL of a new lease, or 0 if the grant uses an existing lease.
    pub ttl_ms: u64,
    /// The maximum wait, or `None` for a try-lock.
    pub wait_ms: Option<u64>,
    /// The requested lock mode.
    pub mode: Mode,
    /// The session that the grant is attached to, if any.
    pub session: Option<Arc<str>>,
    /// For a conversion, the token of the replaced grant. The new grant inherits its lease.
    pub replaces: Option<u64>,
    /// How long the lock cannot be granted after an expiry or a force-release.
    pub lock_delay_ms: u64,
    /// The requested minimum hold, or 0.
    #[serde(default)]
    pub min_hold_ms: u64,
    /// Number of locks in the request.
    pub lock_count: u32,
    /// The request's owner, if no other request has it. Reads show it, and it is the id of the request's lease.
    pub unique_owner: Option<Arc<str>>,
}

/// A try-lock of one exclusive lock with its own 1,000 ms lease.
impl Default for Acquire {
    fn default() -> Self {
        Self {
            request: None,
            attempts: 1,
            ttl_ms: 1_000,
            wait_ms: None,
            mode: Mode::Exclusive,
            session: None,
            replaces: None,
            lock_delay_ms: 0,
            min_hold_ms: 0,
            lock_count: 1,
            unique_owner: None,
        }
    }
}

/// See [`Call::OpenSession`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenSession {
    /// The session id.
    pub session: Arc<str>,
    /// The requested TTL.
    pub ttl_ms: u64,
}

/// See [`Call::Renew`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renew {
    /// The lease or session id.
    pub lease: Arc<str>,
    /// The token of the lease's first grant, or `None` for a session.
    pub token: Option<u64>,
    /// The requested TTL.
    pub ttl_ms: u64,
}

/// See [`Call::Release`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Release {
    /// The fencing token of the grant.
    pub token: u64,
}

/// The outcome of a recorded call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The lock was granted.
    Granted {
        /// The fencing token.
        token: u64,
        /// The lease id.
        lease: Arc<str>,
        /// The reported TTL, measured from when the request was first sent. 0 if `needs_confirmation` is set.
        left_ms: u64,
        /// Whether the grant followed a wait. The TTL then cannot be measured from when the request was sent.
        needs_confirmation: bool,
        /// The slot of a single permit.
        slot: Option<u32>,
        /// The minimum hold that the server echoed, or 0.
        #[serde(default)]
        min_hold_ms: u64,
    },
    /// A try-lock was denied.
    Held,
    /// The wait was rejected because it would have caused a deadlock.
    Deadlock,
    /// The session is open.
    Opened {
        /// The remaining TTL, measured from when the request was sent.
        left_ms: u64,
    },
    /// True if this call closed the lease or session, false if it did not exist.
    Closed(bool),
    /// The value was set.
    ValueSet {
        /// The new version.
        version: u64,
    },
    /// The call returned without a grant, and its request may still be queued.
    Waiting,
    /// The wait ended without a grant.
    WaitEnded,
    /// The request had been granted or queued, but that grant or wait has since ended.
    Ended {
        /// The reason reported by the server.
        reason: Arc<str>,
    },
    /// The lease was renewed.
    Renewed {
        /// The remaining TTL, measured from when the request was sent.
        left_ms: u64,
    },
    /// The lease has ended.
    LeaseGone,
    /// True if this release ended the grant.
    Released(bool),
    /// The cancel completed.
    Cancelled,
    /// The result of a read.
    Read {
        /// The log index that the result reflects.
        revision: u64,
        /// The lock's holders, in token order.
        holders: Vec<ObservedHolder>,
        /// The lock's holders and waiters.
        ages: Vec<RequestAge>,
    },
    /// The outcome is unknown: the call may have taken effect, or may still do so.
    Unknown,
    /// The call was rejected or definitely had no effect.
    Failed {
        /// The `reason` of the error, such as `RATE_LIMITED`.
        cause: Arc<str>,
        /// The error reported by the client.
        error: Arc<str>,
    },
}

impl Response {
    /// Returns a grant without a slot or a minimum hold. It needs confirmation if `left_ms` is 0.
    #[must_use]
    pub fn granted(token: u64, lease: Arc<str>, left_ms: u64) -> Self {
        Self::Granted { token, lease, left_ms, needs_confirmation: left_ms == 0, slot: None, min_hold_ms: 0 }
    }
}

/// A holder returned by a read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObservedHolder {
    /// The holder's fencing token.
    pub token: u64,
    /// The reported remaining TTL of the holder's lease.
    pub left_ms: u64,
    /// The mode in which the lock is held.
    pub mode: Mode,
}

/// How long a request had held a lock, or waited for it, at the time of a read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestAge {
    pub owner: Arc<str>,
    /// `None` for a waiter.
    pub token: Option<u64>,
    /// In log time.
    pub age_ms: u64,
}

/// A fault injected into the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultRecord {
    /// For example, `kill -9` or `SIGSTOP`.
    pub description: String,
    /// The affected node, or `None` if there are several.
    pub node: Option<u64>,
    /// When the fault was injected.
    pub begin: Moment,
    /// When the cluster was available again, or `None` if it never recovered.
    pub end: Option<Moment>,
}
