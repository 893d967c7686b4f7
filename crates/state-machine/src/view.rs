//! What the tables answer to readers. Times are relative to the log time of the applied state.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Attempt, EndedOutcome, FencingToken, GrantOutcome, HolderView, LeaseId, LossReason, Mode, RequestId};

/// One lock as readers see it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LockView {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// In grant order.
    pub holders: Vec<HolderView>,
    /// How many hold it: `holders` may have only the first of them.
    pub holder_count: usize,
    /// In queue order.
    pub waiters: Vec<WaiterView>,
    /// The length of its queue: `waiters` may hold only its head.
    pub waiter_count: usize,
    /// Log time left of its lock-delay, in ms; 0 without one.
    pub delay_left_ms: u64,
    /// How it was last lost.
    pub last_lost: Option<LossView>,
}

/// A delay keeps the lock from others until its end is applied.
fn advance_delay(left_ms: u64, ms: u64) -> u64 {
    left_ms.saturating_sub(ms).max(left_ms.min(1))
}

impl LockView {
    /// The same lock so many ms later, if nothing happened to it since.
    #[must_use]
    pub fn advanced_by(mut self, ms: u64) -> Self {
        for holder in &mut self.holders {
            (holder.held_ms, holder.left_ms) = (holder.held_ms + ms, holder.left_ms.saturating_sub(ms));
        }
        for waiter in &mut self.waiters {
            (waiter.waited_ms, waiter.left_ms) = (waiter.waited_ms + ms, waiter.left_ms.saturating_sub(ms));
        }
        self.delay_left_ms = advance_delay(self.delay_left_ms, ms);
        if let Some(lost) = &mut self.last_lost {
            lost.ago_ms += ms;
        }
        self
    }
}

/// A lock that is waited for. Those with the longest wait come first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContendedLock {
    /// The number of the request that has waited longest. Later requests have greater numbers.
    pub oldest_waiter: u64,
    /// Name. A request can wait for several locks.
    pub name: String,
    /// Namespace. All locks of a request share it, so it never decides the order.
    pub namespace: Arc<str>,
}

/// A grant together with its lock.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantView {
    /// Namespace of the lock.
    pub namespace: String,
    /// Name of the lock.
    pub name: String,
    /// The grant.
    pub holder: HolderView,
    /// Length of the lock's queue.
    pub waiter_count: usize,
}

/// Who has a lock, in short: what an unlock by owner compares.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HolderSummary {
    /// Nobody: an acquire would get it, but for waiters that come before.
    Free,
    /// Nobody, and nobody gets it for so long: its lock-delay, in ms of log time.
    Delayed {
        /// Log time left, in ms.
        left_ms: u64,
    },
    /// One holder, in mode [`Mode::Exclusive`].
    Exclusive(ExclusiveHolder),
    /// Holders in another mode, so many.
    NonExclusive {
        /// At least 1.
        holders: usize,
    },
}

impl HolderSummary {
    /// The same so many ms later, if nothing happened since.
    #[must_use]
    pub fn advanced_by(mut self, ms: u64) -> Self {
        match &mut self {
            Self::Exclusive(ExclusiveHolder { left_ms, .. }) => *left_ms = left_ms.saturating_sub(ms),
            Self::Delayed { left_ms } => *left_ms = advance_delay(*left_ms, ms),
            Self::Free | Self::NonExclusive { .. } => {}
        }
        self
    }
}

/// See [`HolderSummary::One`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExclusiveHolder {
    /// The grant. Owner and lease are the same as long as the token is current.
    pub token: FencingToken,
    /// Who it says it is.
    pub owner: String,
    /// What the grant hangs on.
    pub lease: LeaseId,
    /// Whether that is a session, or a lease of the grant's own.
    pub is_session: bool,
    /// Grants that hang on the lease, this one included.
    pub lease_grant_count: usize,
    /// Log time left of the lease, in ms.
    pub left_ms: u64,
    /// See [`crate::StateMachine::renewals`].
    pub renewal_count: u32,
}

/// How a lock was lost. A conversion is no loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossView {
    /// The token that it was held under.
    pub token: FencingToken,
    /// Why.
    pub reason: LossReason,
    /// What a forced release said; empty otherwise.
    pub note: String,
    /// Log time since, in ms.
    pub ago_ms: u64,
}

/// One waiter.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaiterView {
    /// From 1.
    pub position: u32,
    /// Its request.
    pub request: RequestId,
    /// Who it says it is.
    pub owner: String,
    /// How it wants to hold.
    pub mode: Mode,
    /// Log time since it queued, in ms.
    pub waited_ms: u64,
    /// Log time left of its wait, in ms.
    pub left_ms: u64,
    /// Its session, or the lease of the grant that it converts.
    pub lease: Option<LeaseId>,
    /// Task of the session; empty where none was named.
    pub actor: String,
    /// What it says about itself.
    pub metadata: String,
    /// The token of the grant that it would convert.
    pub converted_token: Option<FencingToken>,
}

/// One session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionView {
    /// Its id.
    pub session: LeaseId,
    /// Namespace of its locks.
    pub namespace: String,
    /// Who opened it.
    pub owner: String,
    /// What it says about itself.
    pub metadata: String,
    /// Its time to live, in ms.
    pub ttl_ms: u64,
    /// Log time left, in ms.
    pub left_ms: u64,
    /// Log time since it was opened, in ms.
    pub open_ms: u64,
    /// What hangs on it, in token order: the first [`LISTED_MAX`](crate::LISTED_MAX).
    pub grants: Vec<SessionGrantView>,
    /// How many hang on it.
    pub grant_count: usize,
    /// Its waiting requests, with those that would convert a grant of it.
    pub waits: usize,
    /// Grants under it that were ended by force since it was opened.
    pub forced: u64,
}

impl SessionView {
    /// The same session so many ms later, if nothing happened to it since.
    #[must_use]
    pub fn advanced_by(mut self, ms: u64) -> Self {
        (self.open_ms, self.left_ms) = (self.open_ms + ms, self.left_ms.saturating_sub(ms));
        self
    }
}

/// One lock that a session holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionGrantView {
    /// The lock.
    pub name: String,
    /// How it is held.
    pub mode: Mode,
    /// Its fencing token.
    pub token: FencingToken,
}

/// Whether a token is current.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenView {
    /// It is the token of a grant of this lock.
    Current {
        /// How the lock is held under it.
        mode: Mode,
        /// Log time left of its lease, in ms.
        left_ms: u64,
    },
    /// It was a token once, of this lock or of one that is forgotten.
    Ended {
        /// How it was lost, where remembered.
        loss: Option<LossView>,
    },
    /// It is, or was last known as, another lock's, or was never given out.
    Invalid,
}

impl TokenView {
    /// The same so many ms later, if nothing happened since.
    #[must_use]
    pub fn advanced_by(mut self, ms: u64) -> Self {
        match &mut self {
            Self::Current { left_ms, .. } => *left_ms = left_ms.saturating_sub(ms),
            Self::Ended { loss: Some(loss) } => loss.ago_ms += ms,
            Self::Ended { loss: None } | Self::Invalid => {}
        }
        self
    }
}

/// What became of a request id, for calls that may have missed their event (after a snapshot install).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestView {
    /// Never applied, or forgotten.
    Unknown,
    /// Waits.
    Waiting {
        /// The attempt applied last.
        attempt: Attempt,
    },
    /// Holds.
    Granted {
        /// The attempt applied last.
        attempt: Attempt,
        /// What it holds, with the time left now.
        granted: GrantOutcome,
    },
    /// Held or waited once.
    Ended {
        /// The attempt applied last.
        attempt: Attempt,
        /// Why it ended.
        ended: EndedOutcome,
    },
}

/// How much a state has in its tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TableSizes {
    /// Locks that are held, each as often as it is.
    pub grants: usize,
    /// Requests that wait.
    pub waits: usize,
    /// Locks that are held or awaited.
    pub locks: usize,
    /// Leases, sessions included.
    pub leases: usize,
    /// Open sessions.
    pub sessions: usize,
}

impl TableSizes {
    /// What takes most of the memory: grants and waits.
    #[must_use]
    pub fn grants_and_waits(&self) -> usize {
        self.grants + self.waits
    }
}

/// How full a limit of the whole cluster is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterUsage {
    /// Its name, as in refusals.
    pub limit: &'static str,
    /// How much there is.
    pub used: u64,
    /// Its value.
    pub max: u64,
}

/// How full a namespace is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamespaceUsage {
    /// Its name.
    pub namespace: Arc<str>,
    /// Its leases, with those that its waiters will make.
    pub leases: u64,
    /// The limit `leases_max` that is in force for it.
    pub leases_max: u64,
}
