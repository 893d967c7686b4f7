//! Attributes calls to their locks, namespace and principal. See [`crate::activity`].
//!
//! The mutexes that are used here may be locked under the state's read guard, but never the other way round.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher};
use std::sync::Arc;

use leasehold_state_machine::{Principal, RenewLease, Role, StateMachine};

use super::Statistics;
use crate::activity::{CallCounts, CallSource, CallTotals, FailedTries, FailedTriesReport};
use crate::auth::ClientContext;

/// The peer query whose response is a `FailedTriesReport`.
pub(super) const FAILED_TRIES_QUERY: &[u8] = b"failed-tries";
const ANONYMOUS: &str = "(anonymous)";
/// Bounds the time for which a call with thousands of locks blocks the counting of other calls.
const COUNTED_LOCKS_MAX: usize = 64;

/// The source under which a call was counted, or `None` if it was not counted.
pub(crate) type CountedCall = Option<Arc<CallSource>>;

impl Statistics {
    /// Counts a call, unless the client lacks `role` in the namespace.
    pub(crate) fn count_call<'a>(
        &self,
        state: &StateMachine,
        client: &ClientContext,
        role: Role,
        namespace: &str,
        locks: impl IntoIterator<Item = &'a str>,
    ) -> CountedCall {
        let mut hasher = self.activity_hasher.build_hasher();
        hasher.write(namespace.as_bytes());
        if let Some(Principal::Token(token)) = &client.principal {
            hasher.write(&token.0[..16]);
        }
        hasher.write_u64(state.access_version());
        hasher.write_u8(client.principal.is_some().into());
        hasher.write_u8(role as u8);
        let key = hasher.finish();
        let resolve = || {
            match namespace {
                "" => client.check_authenticated(state).ok()?,
                _ => state.check_access(client.principal.as_ref(), role, namespace).ok()?,
            }
            let principal = principal_name(state, client);
            Some(Arc::new(CallSource { key, namespace: namespace.to_owned(), principal: principal.to_owned() }))
        };
        self.activity.lock().record(key, resolve, locks.into_iter().take(COUNTED_LOCKS_MAX), CallCounts::CALL)
    }

    /// Counts a call that refers to a lease or request. If this node does not have it, only the principal is counted.
    pub(in crate::calls) fn count_call_on(
        &self,
        state: &StateMachine,
        client: &ClientContext,
        (namespace, lock): (Option<&str>, Option<&str>),
    ) {
        self.count_call(state, client, Role::Use, namespace.unwrap_or_default(), lock);
    }

    /// Counts a renewal as one call in the namespace of its first lease.
    pub(in crate::calls) fn count_renewal(&self, client: &ClientContext, leases: &[RenewLease]) {
        let state = self.context.state();
        let mut targets =
            leases.iter().take(COUNTED_LOCKS_MAX).map(|renewal| state.lease_target(renewal.lease)).peekable();
        let first = targets.peek().and_then(|(namespace, _)| *namespace);
        let locks = targets.filter_map(|(namespace, lock)| lock.filter(|_| namespace == first));
        self.count_call(&state, client, Role::Use, first.unwrap_or_default(), locks);
    }

    /// Records that a request has joined the queue of `lock`.
    pub(in crate::calls) fn count_queued(&self, call: &CountedCall, lock: &str) {
        self.count_result(call, [lock], CallCounts::CONTENDED);
    }

    /// Records that a try-lock failed because `lock` is held.
    pub(crate) fn count_failed_try(&self, call: &CountedCall, lock: &str) {
        self.count_result(call, [lock], CallCounts::CONTENDED);
        if let Some(source) = call
            && self.context.state().lock_history(&source.namespace, lock).is_some()
        {
            let tries = FailedTries { count: 1, last_unix_ms: self.context.node().unix_ms() };
            *self.failed_tries.lock().entry((source.namespace.clone(), lock.to_owned())).or_default() += tries;
        }
    }

    pub(crate) fn count_rate_limited<'a>(&self, call: &CountedCall, locks: impl IntoIterator<Item = &'a str>) {
        self.count_result(call, locks.into_iter().take(COUNTED_LOCKS_MAX), CallCounts::RATE_LIMITED);
    }

    fn count_result<'a>(&self, call: &CountedCall, locks: impl IntoIterator<Item = &'a str>, counts: CallCounts) {
        if let Some(source) = call {
            self.activity.lock().record(source.key, || call.clone(), locks, counts);
        }
    }

    pub(crate) fn call_totals(&self) -> CallTotals {
        self.activity.lock().totals()
    }

    pub(super) fn drop_untracked_failed_tries(&self) {
        let state = self.context.state();
        self.failed_tries.lock().retain(|(namespace, name), _| state.lock_history(namespace, name).is_some());
    }

    /// Returns this node's failed try-locks on tracked locks. The caller must not hold the state's read guard.
    pub(crate) fn local_failed_tries(&self) -> BTreeMap<(String, String), FailedTries> {
        self.drop_untracked_failed_tries();
        self.failed_tries.lock().clone()
    }

    /// Like [`Self::local_failed_tries`], but summed over all reachable nodes.
    pub(crate) async fn failed_tries(&self) -> BTreeMap<(String, String), FailedTries> {
        let (reports, _) = self.context.collect_reports::<FailedTriesReport>(FAILED_TRIES_QUERY).await;
        let mut sums = self.local_failed_tries();
        reports.into_iter().for_each(|report| report.add_to(&mut sums));
        sums
    }
}

pub(in crate::calls) fn principal_name<'a>(state: &'a StateMachine, client: &ClientContext) -> &'a str {
    client.principal.as_ref().map_or(ANONYMOUS, |principal| state.principal_name(principal))
}
