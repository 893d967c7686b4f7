//! Builds synthetic histories and logs for the checker's tests.

use leasehold_state_machine::{
    Attempt, BootstrapCluster, CancelAcquire, CloseLease, CloseLeaseOutcome, ClusterId, Command, FencingToken,
    ForceRelease, GrantOutcome, GrantedLock, HeldLock, LEVEL_MAX, LeaderStamp, LeaseId, LeaseRequest, Limits,
    LockRequest, LogTime, LossReason, Mode, OpenSession, OpenSessionOutcome, Operation, Outcome, Principal,
    QueueOutcome, ReleaseOutcome, Renew, RenewLease, RenewOutcome, Wait,
};

use super::{CheckerInput, Invariant, check};
use crate::clock::Moment;
use crate::dump::{DumpEntry, DumpEntryKind, NodeLog};
use crate::history::{self, Acquire, Call, FaultRecord, ObservedHolder, Record, RequestId, Response, logged_request};

/// Returns a request id of client 7.
pub(super) fn request_id(counter: u64) -> RequestId {
    RequestId { client: 7, counter }
}

/// Builds checker input one call and one log entry at a time. All times are in ms. A grant's token is also used as its
/// request counter and its lease id.
#[derive(Clone, Default)]
pub(super) struct Fixture {
    input: CheckerInput,
    entries: Vec<DumpEntry>,
}

pub(super) fn lease_id_string(token: u64) -> String {
    LeaseId(token.into()).to_string()
}

pub(super) fn session_id() -> LeaseId {
    LeaseId(1 << 64)
}

/// Returns a try-lock of one exclusive lock with its own 1,000 ms lease.
pub(super) fn default_acquire(counter: u64) -> Acquire {
    Acquire { request: Some(request_id(counter)), ..Acquire::default() }
}

impl Fixture {
    pub(super) fn with_call(
        mut self,
        lock: &str,
        sent: u64,
        completed: Option<u64>,
        call: Call,
        response: Response,
    ) -> Self {
        self.input.history.records.push(Record {
            worker: 1,
            lock: format!("default/{lock}").into(),
            invoked_at: Moment::default().plus_ms(sent),
            first_sent_at: None,
            completed_at: completed.map(|completed| Moment::default().plus_ms(completed)),
            call,
            response,
        });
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
        let renew = history::Renew { lease: lease_id_string(token).into(), token: Some(token), ttl_ms: 1_000 };
        self.with_call(lock, sent, Some(completed), Call::Renew(renew), Response::Renewed { left_ms: 1_000 })
    }

    /// Adds a call that opens a session with a TTL of 1,000 ms.
    pub(super) fn with_session_open(self, sent: u64, completed: u64) -> Self {
        let open = history::OpenSession { session: session_id().to_string().into(), ttl_ms: 1_000 };
        self.with_call("", sent, Some(completed), Call::OpenSession(open), Response::Opened { left_ms: 1_000 })
    }

    /// Adds a retry of the session open that reports `left_ms` remaining.
    pub(super) fn with_retried_session_open(self, sent: u64, completed: u64, left_ms: u64) -> Self {
        let open = history::OpenSession { session: session_id().to_string().into(), ttl_ms: 1_000 };
        self.with_call("", sent, Some(completed), Call::OpenSession(open), Response::Opened { left_ms })
    }

    pub(super) fn with_session_renewal(self, sent: u64, completed: u64) -> Self {
        let renew = history::Renew { lease: session_id().to_string().into(), token: None, ttl_ms: 1_000 };
        self.with_call("", sent, Some(completed), Call::Renew(renew), Response::Renewed { left_ms: 1_000 })
    }

    /// Replaces the token of the last call, if that call was granted.
    pub(super) fn replace_last_token(mut self, other: u64) -> Self {
        if let Some(Record { response: Response::Granted { token, .. }, .. }) = self.input.history.records.last_mut() {
            *token = other;
        }
        self
    }

    /// Sets the slot and the echoed minimum hold of the last call, if that call was granted.
    pub(super) fn replace_last_slot_and_min_hold(mut self, new_slot: Option<u32>, echoed_ms: u64) -> Self {
        if let Some(Record { response: Response::Granted { slot, min_hold_ms, .. }, .. }) =
            self.input.history.records.last_mut()
        {
            (*slot, *min_hold_ms) = (new_slot, echoed_ms);
        }
        self
    }

    /// Replaces the request id of the last call.
    pub(super) fn replace_last_request_id(mut self, counter: u64) -> Self {
        if let Some(Record { call: Call::Acquire(acquire), .. }) = self.input.history.records.last_mut() {
            acquire.request = Some(request_id(counter));
        }
        self
    }

    pub(super) fn with_release(self, lock: &str, token: u64, sent: u64, completed: u64) -> Self {
        self.with_call(lock, sent, Some(completed), Call::Release(history::Release { token }), Response::Released(true))
    }

    pub(super) fn with_force_release(self, lock: &str, token: u64, sent: u64, completed: u64) -> Self {
        self.with_call(
            lock,
            sent,
            Some(completed),
            Call::ForceRelease(history::Release { token }),
            Response::Released(true),
        )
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
        holders: &[(u64, history::Mode)],
    ) -> Self {
        let holders = holders.iter().map(|(token, mode)| ObservedHolder { token: *token, left_ms: 1, mode: *mode });
        let response = Response::Read { revision, holders: holders.collect() };
        self.with_call(lock, sent, Some(completed), Call::Get, response)
    }

    pub(super) fn with_fault(mut self, begin: u64, end: u64) -> Self {
        let (begin, end) = (Moment::default().plus_ms(begin), Some(Moment::default().plus_ms(end)));
        self.input.history.faults.push(FaultRecord { description: "kill -9".into(), node: Some(1), begin, end });
        self
    }

    /// Appends a log entry with a single command at log time `now`.
    pub(super) fn log_entry(self, now: u64, operation: Operation, outcome: Outcome) -> Self {
        self.log_entry_as(None, now, operation, outcome)
    }

    /// Like `log_entry`, but with the principal that submitted the command.
    pub(super) fn log_entry_as(self, by: Option<Principal>, now: u64, operation: Operation, outcome: Outcome) -> Self {
        let index = self.entries.len() as u64 + 1;
        let commands = vec![Command { principal: by.map(|by| by.to_text()), ..Command::new(operation) }];
        self.log_raw_entry(DumpEntry { commands, outcomes: vec![outcome], ..normal_entry(index, now) })
    }

    pub(super) fn log_raw_entry(mut self, entry: DumpEntry) -> Self {
        self.entries.push(entry);
        self
    }

    /// Appends the bootstrap entry. Tokens and lease ids start at 1.
    pub(super) fn log_bootstrap(self) -> Self {
        let limits = Limits::default();
        let found = BootstrapCluster { cluster: ClusterId(1), counter_start: 1, limits, level: LEVEL_MAX };
        self.log_entry(0, Operation::Bootstrap(found), Outcome::Bootstrapped)
    }

    /// Appends an acquire entry. `wait` is the wait time in ms, or `None` for a try-lock.
    pub(super) fn log_acquire(self, now: u64, lock: &str, counter: u64, wait: Option<u64>, outcome: Outcome) -> Self {
        self.log_entry(now, acquire_op(lock, counter, 1, wait), outcome)
    }

    pub(super) fn log_release(self, now: u64, lock: &str, token: u64, released: bool) -> Self {
        let locks = vec![HeldLock { name: lock.into(), token: FencingToken(token) }];
        let release = leasehold_state_machine::Release {
            namespace: "default".into(),
            locks,
            all_or_nothing: false,
            exit_status: None,
        };
        let reason = (!released).then_some(LossReason::Released);
        let released = ReleaseOutcome { released, reason, still_held: false };
        self.log_entry(now, Operation::Release(release), Outcome::Released(vec![released]))
    }

    pub(super) fn log_force_release(self, now: u64, lock: &str, token: u64) -> Self {
        let force = ForceRelease {
            namespace: "default".into(),
            name: lock.into(),
            token: FencingToken(token),
            reason: "why".into(),
        };
        let released = ReleaseOutcome { released: true, reason: None, still_held: false };
        self.log_entry(now, Operation::ForceRelease(force), Outcome::ForceReleased(released))
    }

    pub(super) fn log_open_session(self, now: u64) -> Self {
        let open = OpenSession {
            session: session_id(),
            namespace: "default".into(),
            ttl_ms: 1_000,
            owner: "o".into(),
            metadata: String::new(),
        };
        self.log_entry(now, Operation::OpenSession(open), Outcome::SessionOpened(OpenSessionOutcome { left_ms: 1_000 }))
    }

    pub(super) fn log_close_lease(self, now: u64, lease: LeaseId, grants_ended: u32) -> Self {
        let closed = CloseLeaseOutcome { closed: true, grants_ended };
        self.log_entry(now, Operation::CloseLease(CloseLease { lease }), Outcome::LeaseClosed(closed))
    }

    pub(super) fn log_renew(self, now: u64, token: u64) -> Self {
        self.log_renew_lease(now, LeaseId(token.into()))
    }

    /// Appends a successful renewal.
    pub(super) fn log_renew_lease(self, now: u64, lease: LeaseId) -> Self {
        let leases = vec![RenewLease { lease, ttl_ms: None, exact_for_token: None }];
        let renew = Renew { leases, all_or_nothing: false };
        let renewed = RenewOutcome::Alive { left_ms: 1_000, forced: 0 };
        self.log_entry(now, Operation::Renew(renew), Outcome::Renewed(vec![renewed]))
    }

    pub(super) fn log_tick(self, now: u64) -> Self {
        self.log_entry(now, Operation::Tick, Outcome::Done)
    }

    /// Assigns the entries so far to `node`. Further entries start a new log.
    pub(super) fn finish_node_log(mut self, node: u64) -> Self {
        let entries = std::mem::take(&mut self.entries).into_iter().map(Into::into).collect();
        self.input.node_logs.push(NodeLog { node, entries, snapshot: None });
        self
    }

    /// Runs the checker and returns the violations of one invariant.
    pub(super) fn violations(&self, invariant: Invariant) -> Vec<String> {
        let report = check(&self.input);
        let violations = report.violations().iter().filter(|violation| violation.invariant == invariant);
        violations.map(ToString::to_string).collect()
    }

    /// Returns when each of the calls that show the first violation of an invariant began.
    pub(super) fn witness(&self, invariant: Invariant) -> Vec<u64> {
        let report = check(&self.input);
        let first = report.violations().iter().find(|violation| violation.invariant == invariant).unwrap();
        first.calls.iter().map(|call| call.invoked_at.0 / 1_000_000).collect()
    }

    pub(super) fn records(&self) -> &[Record] {
        &self.input.history.records
    }

    /// Asserts that the invariant was checked at least once and holds.
    pub(super) fn assert_holds(&self, invariant: Invariant) {
        let report = check(&self.input);
        assert!(report.checked_count(invariant) > 0, "nothing was checked: {report}");
        assert_eq!(self.violations(invariant), Vec::<String>::new());
    }

    /// Like `assert_holds`, but also asserts that the log matches the reference model, so that the test uses a log that
    /// could really occur.
    pub(super) fn assert_holds_with_valid_log(&self, invariant: Invariant) {
        assert_eq!(self.violations(Invariant::C1), Vec::<String>::new());
        self.assert_holds(invariant);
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

/// Returns a normal entry from leader 1 with no commands.
pub(super) fn normal_entry(index: u64, now: u64) -> DumpEntry {
    DumpEntry {
        index,
        term: 1,
        leader: 1,
        kind: DumpEntryKind::Normal,
        at: Some(now),
        stamped: Some(LeaderStamp { term: 1, node: 1 }),
        committed: true,
        commands: Vec::new(),
        outcomes: Vec::new(),
        now,
        hash: format!("{index:032x}"),
    }
}

/// Returns a blank entry from leader 1.
pub(super) fn blank_entry(index: u64, now: u64) -> DumpEntry {
    DumpEntry { kind: DumpEntryKind::Blank, at: None, stamped: None, ..normal_entry(index, now) }
}

pub(super) fn acquire_op(lock: &str, counter: u64, attempt: Attempt, wait: Option<u64>) -> Operation {
    acquire_op_with(lock, counter, attempt, wait, |_| {})
}

pub(super) fn acquire_op_with(
    lock: &str,
    counter: u64,
    attempt: Attempt,
    wait: Option<u64>,
    customize: impl FnOnce(&mut leasehold_state_machine::Acquire),
) -> Operation {
    let mut acquire = leasehold_state_machine::Acquire {
        request: logged_request(request_id(counter)),
        attempt,
        lowest_unanswered: 1,
        namespace: "default".into(),
        locks: vec![LockRequest { name: lock.into(), mode: Mode::Exclusive }],
        owner: "o".into(),
        lease: LeaseRequest::Dedicated { ttl_ms: 1_000 },
        wait: wait.map_or(Wait::Try, |wait_ms| Wait::For { wait_ms }),
        ..Default::default()
    };
    customize(&mut acquire);
    Operation::Acquire(acquire)
}

pub(super) fn cancel_op(counter: u64) -> Operation {
    Operation::CancelAcquire(CancelAcquire {
        request: logged_request(request_id(counter)),
        attempt: 1,
        unless_renewed: false,
    })
}

/// Returns the outcome of an acquire that was granted immediately.
pub(super) fn granted_outcome(lock: &str, token: u64) -> Outcome {
    granted_outcome_with(lock, token, Mode::Exclusive, LeaseId(token.into()), 1_000)
}

pub(super) fn granted_outcome_with(lock: &str, token: u64, mode: Mode, lease: LeaseId, left_ms: u64) -> Outcome {
    let grants = [GrantedLock { name: lock.into(), mode, token: FencingToken(token), slot: None }].into();
    Outcome::Granted(GrantOutcome { lease, grants, left_ms, confirm: false, forced: 0, min_hold_ms: 0 })
}

pub(super) fn queued_outcome(ahead: u32, deadline: u64) -> Outcome {
    Outcome::Queued(QueueOutcome { ahead, deadline: LogTime(deadline) })
}

/// Adds a denied try-lock of the lock `a`.
pub(super) fn with_denial(fixture: Fixture, sent: u64, done: u64) -> Fixture {
    fixture.with_call("a", sent, Some(done), Call::Acquire(default_acquire(900 + sent)), Response::Held)
}
