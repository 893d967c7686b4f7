//! Adds synthetic logs and faults to the fixture of histories.

use leasehold_state_machine::{
    Attempt, BootstrapCluster, CancelAcquire, CloseLease, CloseLeaseOutcome, ClusterId, Command, FencingToken,
    ForceRelease, GrantOutcome, GrantedLock, HeldLock, LEVEL_MAX, LeaderStamp, LeaseId, LeaseRequest, Limits,
    LockRequest, LogTime, LossReason, Mode, OpenSession, OpenSessionOutcome, Operation, Outcome, Principal,
    QueueOutcome, ReleaseOutcome, Renew, RenewLease, RenewOutcome, Wait,
};

use super::history_fixture::{HistoryFixture, NodeLogs, SESSION_ID};
pub(super) use super::history_fixture::{default_acquire, request_id, with_denial};
use super::{CheckerInput, Invariant, Report, check};
use crate::clock::Moment;
use crate::dump::{DumpEntry, DumpEntryKind, NodeLog};
use crate::history::{FaultRecord, History, Record, Response, logged_request};

/// Builds checker input one call and one log entry at a time.
pub(super) type Fixture = HistoryFixture<SyntheticLogs>;

#[derive(Clone, Default)]
pub(super) struct SyntheticLogs {
    finished: Vec<NodeLog>,
    /// The entries of the log that is being built.
    entries: Vec<DumpEntry>,
}

impl NodeLogs for SyntheticLogs {
    fn check(&self, history: &History) -> Report {
        check(&CheckerInput { history: history.clone(), node_logs: self.finished.clone(), ..CheckerInput::default() })
    }
}

pub(super) fn session_id() -> LeaseId {
    SESSION_ID.parse().unwrap()
}

impl Fixture {
    /// Replaces the token of the last call, if that call was granted.
    pub(super) fn replace_last_token(mut self, other: u64) -> Self {
        if let Some(Record { response: Response::Granted { token, .. }, .. }) = self.history.records.last_mut() {
            *token = other;
        }
        self
    }

    pub(super) fn with_fault(mut self, begin: u64, end: u64) -> Self {
        let (begin, end) = (Moment::default().plus_ms(begin), Some(Moment::default().plus_ms(end)));
        self.history.faults.push(FaultRecord { description: "kill -9".into(), node: Some(1), begin, end });
        self
    }

    /// Appends a log entry with a single command at log time `now`.
    pub(super) fn log_entry(self, now: u64, operation: Operation, outcome: Outcome) -> Self {
        self.log_entry_as(None, now, operation, outcome)
    }

    /// Like `log_entry`, but with the principal that submitted the command.
    pub(super) fn log_entry_as(self, by: Option<Principal>, now: u64, operation: Operation, outcome: Outcome) -> Self {
        let index = self.logs.entries.len() as u64 + 1;
        let commands = vec![Command { principal: by.map(|by| by.to_text()), ..Command::new(operation) }];
        self.log_raw_entry(DumpEntry { commands, outcomes: vec![outcome], ..normal_entry(index, now) })
    }

    pub(super) fn log_raw_entry(mut self, entry: DumpEntry) -> Self {
        self.logs.entries.push(entry);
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
        let entries = std::mem::take(&mut self.logs.entries).into_iter().map(Into::into).collect();
        self.logs.finished.push(NodeLog { node, entries, snapshot: None });
        self
    }

    /// Like `assert_holds`, but also asserts that the log matches the reference model, so that the test uses a log that
    /// could really occur.
    pub(super) fn assert_holds_with_valid_log(&self, invariant: Invariant) {
        assert_eq!(self.violations(Invariant::C1), Vec::<String>::new());
        self.assert_holds(invariant);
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
    let grants = [GrantedLock { name: lock.into(), mode, token: FencingToken(token), slots: Vec::new() }].into();
    Outcome::Granted(GrantOutcome { lease, grants, left_ms, confirm: false, forced: 0, min_hold_ms: 0 })
}

pub(super) fn queued_outcome(ahead: u32, deadline: u64) -> Outcome {
    Outcome::Queued(QueueOutcome { ahead, deadline: LogTime(deadline) })
}
