//! Builds synthetic histories, and asserts what the checks report about them.
//!
//! The test kit compiles this file too, and adds logs in tests/testkit/src/checker/fixture.rs. Import only from paths
//! that exist in both crates.

use super::{Invariant, Report};
use crate::clock::Moment;
use crate::history::{
    Acquire, Api, Call, History, Mode, ObservedHolder, OpenSession, Record, Release, Renew, RequestId, Response,
};

/// The id of the fixture's only session.
pub(super) const SESSION_ID: &str = "00000000000000010000000000000000";

/// The node logs that accompany a history, if any.
pub(super) trait NodeLogs {
    /// Runs every check that applies to the history and these logs.
    fn check(&self, history: &History) -> Report;
}

/// Builds a history one call at a time. All times are in ms. A grant's token is also used as its request counter and
/// its lease id.
#[derive(Clone, Default)]
pub(super) struct HistoryFixture<L> {
    pub(super) history: History,
    pub(super) logs: L,
}

impl<L: NodeLogs> HistoryFixture<L> {
    pub(super) fn with_call(
        mut self,
        lock: &str,
        sent: u64,
        completed: Option<u64>,
        call: Call,
        response: Response,
    ) -> Self {
        self.history.records.push(Record {
            worker: 1,
            api: Api::LockService,
            lock: format!("default/{lock}").into(),
            invoked_at: Moment::default().plus_ms(sent),
            first_sent_at: None,
            completed_at: completed.map(|completed| Moment::default().plus_ms(completed)),
            call,
            response,
        });
        self
    }

    /// Changes the API of the last call.
    pub(super) fn through(mut self, api: Api) -> Self {
        self.history.records.last_mut().unwrap().api = api;
        self
    }

    /// Adds an immediate grant with a TTL of 1,000 ms.
    pub(super) fn with_grant(self, lock: &str, token: u64, sent: u64, completed: u64) -> Self {
        self.with_custom_grant(lock, token, sent, completed, |_| {})
    }

    /// Like `with_grant`, but lets `customize` modify the acquire.
    pub(super) fn with_custom_grant(
        self,
        lock: &str,
        token: u64,
        sent: u64,
        completed: u64,
        customize: impl FnOnce(&mut Acquire),
    ) -> Self {
        let mut acquire = default_acquire(token);
        customize(&mut acquire);
        let lease =
            acquire.session.clone().unwrap_or_else(|| lease_id_string(acquire.replaces.unwrap_or(token)).into());
        let response = Response::granted(token, lease, 1_000);
        self.with_call(lock, sent, Some(completed), Call::Acquire(acquire), response)
    }

    pub(super) fn with_grant_after_wait(self, lock: &str, token: u64, sent: u64, completed: u64) -> Self {
        let acquire = Acquire { wait_ms: Some(30_000), ..default_acquire(token) };
        let response = Response::granted(token, lease_id_string(token).into(), 0);
        self.with_call(lock, sent, Some(completed), Call::Acquire(acquire), response)
    }

    pub(super) fn with_renewal(self, lock: &str, token: u64, sent: u64, completed: u64) -> Self {
        let renew = Renew { lease: lease_id_string(token).into(), token: Some(token), ttl_ms: 1_000 };
        self.with_call(lock, sent, Some(completed), Call::Renew(renew), Response::Renewed { left_ms: 1_000 })
    }

    /// Adds a call that opens a session with a TTL of 1,000 ms.
    pub(super) fn with_session_open(self, sent: u64, completed: u64) -> Self {
        let open = OpenSession { session: SESSION_ID.into(), ttl_ms: 1_000 };
        self.with_call("", sent, Some(completed), Call::OpenSession(open), Response::Opened { left_ms: 1_000 })
    }

    /// Adds a retry of the session open that reports `left_ms` remaining.
    pub(super) fn with_retried_session_open(self, sent: u64, completed: u64, left_ms: u64) -> Self {
        let open = OpenSession { session: SESSION_ID.into(), ttl_ms: 1_000 };
        self.with_call("", sent, Some(completed), Call::OpenSession(open), Response::Opened { left_ms })
    }

    pub(super) fn with_session_renewal(self, sent: u64, completed: u64) -> Self {
        let renew = Renew { lease: SESSION_ID.into(), token: None, ttl_ms: 1_000 };
        self.with_call("", sent, Some(completed), Call::Renew(renew), Response::Renewed { left_ms: 1_000 })
    }

    /// Sets the slot and the echoed minimum hold of the last call, if that call was granted.
    pub(super) fn replace_last_slot_and_min_hold(mut self, new_slot: Option<u32>, echoed_ms: u64) -> Self {
        if let Some(Record { response: Response::Granted { slot, min_hold_ms, .. }, .. }) =
            self.history.records.last_mut()
        {
            *slot = new_slot;
            *min_hold_ms = echoed_ms;
        }
        self
    }

    /// Replaces the request id of the last call.
    pub(super) fn replace_last_request_id(mut self, counter: u64) -> Self {
        if let Some(Record { call: Call::Acquire(acquire), .. }) = self.history.records.last_mut() {
            acquire.request = Some(request_id(counter));
        }
        self
    }

    pub(super) fn with_release(self, lock: &str, token: u64, sent: u64, completed: u64) -> Self {
        self.with_call(lock, sent, Some(completed), Call::Release(Release { token }), Response::Released(true))
    }

    pub(super) fn with_force_release(self, lock: &str, token: u64, sent: u64, completed: u64) -> Self {
        self.with_call(lock, sent, Some(completed), Call::ForceRelease(Release { token }), Response::Released(true))
    }

    pub(super) fn with_assume_held(self, lock: &str, token: u64, at: u64) -> Self {
        self.with_call(lock, at, Some(at), Call::AssumeHeld { token }, Response::Held)
    }

    pub(super) fn with_read(
        self,
        lock: &str,
        sent: u64,
        completed: u64,
        revision: u64,
        holders: &[(u64, Mode)],
    ) -> Self {
        let holders = holders.iter().map(|(token, mode)| ObservedHolder { token: *token, left_ms: 1, mode: *mode });
        let response = Response::Read { revision, holders: holders.collect(), ages: Vec::new() };
        self.with_call(lock, sent, Some(completed), Call::Get, response)
    }

    /// Runs the checker and returns the violations of one invariant.
    pub(super) fn violations(&self, invariant: Invariant) -> Vec<String> {
        let report = self.logs.check(&self.history);
        let violations = report.violations().iter().filter(|violation| violation.invariant == invariant);
        violations.map(ToString::to_string).collect()
    }

    /// Returns when each of the calls that show the first violation of an invariant began.
    pub(super) fn witness(&self, invariant: Invariant) -> Vec<u64> {
        let report = self.logs.check(&self.history);
        let first = report.violations().iter().find(|violation| violation.invariant == invariant).unwrap();
        first.calls.iter().map(|call| call.invoked_at.0 / 1_000_000).collect()
    }

    pub(super) fn records(&self) -> &[Record] {
        &self.history.records
    }

    /// Asserts that the invariant was checked at least once and holds.
    pub(super) fn assert_holds(&self, invariant: Invariant) {
        let report = self.logs.check(&self.history);
        assert!(report.checked_count(invariant) > 0, "nothing was checked: {report}");
        assert_eq!(self.violations(invariant), Vec::<String>::new());
    }

    /// Asserts that the invariant is violated and that the first message contains all `fragments`.
    pub(super) fn assert_violated(&self, invariant: Invariant, fragments: &[&str]) {
        let violations = self.violations(invariant);
        let first = violations.first().unwrap_or_else(|| panic!("no violation of {invariant} found"));
        for fragment in fragments {
            assert!(first.contains(fragment), "`{fragment}` missing from: {first}");
        }
    }
}

/// Returns a request id of client 7.
pub(super) fn request_id(counter: u64) -> RequestId {
    RequestId { client: 7, counter }
}

/// Returns the id of the lease that was created with the grant of `token`, as a node formats it.
pub(super) fn lease_id_string(token: u64) -> String {
    format!("{token:016x}")
}

/// Returns a try-lock of one exclusive lock with its own 1,000 ms lease.
pub(super) fn default_acquire(counter: u64) -> Acquire {
    Acquire { request: Some(request_id(counter)), ..Acquire::default() }
}

/// Adds a denied try-lock of the lock `a`.
pub(super) fn with_denial<L: NodeLogs>(fixture: HistoryFixture<L>, sent: u64, done: u64) -> HistoryFixture<L> {
    fixture.with_call("a", sent, Some(done), Call::Acquire(default_acquire(900 + sent)), Response::Held)
}
