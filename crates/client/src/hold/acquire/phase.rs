//! Keeps a waiter with a long TTL from blocking a lock for that TTL if it never receives its grant.
//!
//! Such a waiter is queued with a short TTL, and renews its grant with the full one. All attempts of a request must
//! have the same TTL (RULES.md, M20), so a try-lock with the full TTL comes first, under its own request id. It
//! acquires a free lock in one round trip, and lets the cluster reject the TTL before the wait.
//!
//! A grant under a session, or a conversion, uses a lease that other locks may depend on, and that is never shortened.
//!
//! A wait with a priority also starts with a try-lock. A node of 0.7.0 ignores the priority, and only a response shows
//! that.

use std::time::Duration;

use crate::hold::acquire::request::{AcquireSpec, LeaseSpec, Wait};

/// Every cluster accepts this TTL.
const QUEUED_TTL_MS_MAX: u64 = 30_000;

/// Determines the TTL of an acquire call's next request, and whether that request may be queued.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// The request is sent as the caller specified it.
    Unchanged,
    /// The try-lock that precedes the wait.
    Trying,
    /// The wait with the short TTL.
    Waiting,
}

impl Phase {
    pub(super) fn first(spec: &AcquireSpec, wait: Wait) -> Self {
        // The node rejects a wait of zero.
        let may_queue = !matches!(wait, Wait::Try | Wait::For(Duration::ZERO));
        let needs_try = spec.priority != 0 || Self::after_try(spec) == Self::Waiting;
        if may_queue && needs_try { Self::Trying } else { Self::Unchanged }
    }

    pub(super) fn after_try(spec: &AcquireSpec) -> Self {
        match spec.lease {
            LeaseSpec::OwnLease { ttl_ms } if ttl_ms > QUEUED_TTL_MS_MAX => Self::Waiting,
            _ => Self::Unchanged,
        }
    }

    /// Returns the `ttl_ms` and `wait_ms` to send in place of the caller's.
    pub(super) fn ttl_and_wait(self, ttl_ms: u64, wait_ms: Option<u64>) -> (u64, Option<u64>) {
        match self {
            Self::Unchanged => (ttl_ms, wait_ms),
            Self::Trying => (ttl_ms, None),
            Self::Waiting => (QUEUED_TTL_MS_MAX, wait_ms),
        }
    }
}
