//! Locks keep moving: a request that no client can use does not stay in a queue, or keep a lock.
//!
//! Suppose that a node dies while a `Lock` call waits on it, and that the caller does not come back. The request is
//! then in the way of every later one, although no safety rule is broken. A client cannot tell that from a fair wait,
//! but a read shows how long each holder and waiter has been there. The rule is:
//!
//! **Each call keeps its request for at most its wait, its TTL and the time for cleanup.**
//!
//! Reads report these ages in log time, which stands still during an outage. The check therefore needs no knowledge of
//! the faults, and does not depend on the speed of the clients. It adds up the calls because a frozen node can deliver
//! any of them late.

use std::collections::BTreeMap;

use super::facts::Facts;
use super::report::{Invariant::Moving, Report};
use crate::history::{Api, Call, Record, RequestAge, Response};

/// How long a request that has lost its call waits for a repeat (M138).
const REPEAT_WAIT_MS: u64 = 3_000;
/// Time for the cluster to notice that a node is gone, and to commit the cleanup, on a busy machine. Without cleanup, a
/// wait lasts for 30 s.
const CLEANUP_MS: u64 = 4_000;
/// The number of a request's calls that are listed with a violation.
const WITNESS_CALLS_MAX: usize = 4;

/// The calls that may have kept one request, and for how long in all.
#[derive(Default)]
struct Lifetime<'a> {
    calls: Vec<&'a Record>,
    longest_ms: u64,
}

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let lifetimes = lifetimes(facts);
    for read in facts.records {
        let Response::Read { ages, .. } = &read.response else { continue };
        for RequestAge { owner, token, age_ms } in ages {
            // The requests of `LockService` share their owners, so only its holders can be told apart.
            let grant = token.and_then(|token| facts.tokens.get(&token)?.first_acquire());
            let lease = grant.filter(|grant| grant.api == Api::LockService).and_then(|grant| Some(grant.as_grant()?.2));
            let Some(Lifetime { calls, longest_ms }) = lifetimes.get(lease.unwrap_or(owner)) else { continue };
            report.check(Moving, age_ms <= longest_ms, || {
                let state = token.map_or_else(|| "was queued".to_owned(), |token| format!("had token {token}"));
                let message = format!(
                    "{}: a request of {owner} {state} after {age_ms} ms of log time, although its calls kept it for at \
                     most {longest_ms} ms",
                    read.lock
                );
                (message, calls.iter().copied().rev().take(WITNESS_CALLS_MAX).chain([read]).collect::<Vec<_>>())
            });
        }
    }
}

/// Returns the lifetime of each lease of `LockService`, and of each request with an owner of its own.
fn lifetimes<'a>(facts: &Facts<'a>) -> BTreeMap<&'a str, Lifetime<'a>> {
    let mut lifetimes: BTreeMap<&str, Lifetime<'_>> = BTreeMap::new();
    let mut add = |key: &'a str, call: &'a Record| {
        let (wait_ms, ttl_ms) = match &call.call {
            Call::Acquire(acquire) => (acquire.wait_ms.unwrap_or(0), acquire.ttl_ms),
            Call::OpenSession(open) => (0, open.ttl_ms),
            Call::Renew(renew) => (0, renew.ttl_ms),
            _ => return,
        };
        let lifetime = lifetimes.entry(key).or_default();
        let kept_ms = wait_ms.saturating_add(ttl_ms.max(REPEAT_WAIT_MS) + CLEANUP_MS);
        lifetime.longest_ms = lifetime.longest_ms.saturating_add(kept_ms);
        lifetime.calls.push(call);
    };
    for (lease, history) in &facts.leases {
        history.extending_calls.iter().for_each(|call| add(lease, call));
    }
    // A lease's history has only the acquires that returned it.
    for call in facts.records.iter().filter(|call| call.as_grant().is_none()) {
        if let Call::Acquire(acquire) = &call.call
            && let Some(owner) = &acquire.unique_owner
        {
            add(owner, call);
        }
    }
    lifetimes
}
