//! A test harness that applies entries to a state machine, and helpers for building commands.
#![allow(unreachable_pub, dead_code)]

use leasehold_state_machine::{
    Acquire, ApplyEffects, Batch, BootstrapCluster, Bounds, CancelAcquire, CancelOutcome, ClusterId, Command, EntryId,
    Event, EventKind, FencingToken, ForceRelease, GrantOutcome, HeldLock, LEVEL_MAX, LeaderStamp, LeaseId,
    LeaseRequest, Limits, LockRequest, LogTime, LossReason, Mode, OpenSession, Operation, Outcome, QueueOutcome,
    Rejection, Release, ReleaseOutcome, Renew, RenewLease, RenewOutcome, RequestId, StateMachine, Wait,
};

pub const COUNTER_START: u64 = 1000;
pub const NAMESPACE: &str = "app";

/// Returns bounds under which overdue items expire only when a command accesses them.
pub fn lazy_expiry_bounds() -> Bounds {
    Bounds { expiries_per_entry_max: 0, expiries_per_command: 0, ..Bounds::default() }
}

pub struct TestLog {
    pub machine: StateMachine,
    pub index: u64,
    pub leader: LeaderStamp,
    pub last_events: Vec<Event>,
}

impl TestLog {
    /// Returns a cluster bootstrapped at log time 0 with default limits.
    pub fn bootstrapped() -> Self {
        Self::bootstrapped_with_limits(Limits::default(), Bounds::default())
    }

    pub fn bootstrapped_with_limits(limits: Limits, bounds: Bounds) -> Self {
        Self::empty(bounds).bootstrap(limits, LEVEL_MAX)
    }

    pub fn bootstrapped_at_level(level: u32) -> Self {
        Self::empty(Bounds::default()).bootstrap(Limits::default(), level)
    }

    fn bootstrap(mut self, limits: Limits, level: u32) -> Self {
        let bootstrap = BootstrapCluster { cluster: ClusterId(7), counter_start: COUNTER_START, limits, level };
        assert_eq!(self.apply(0, Operation::Bootstrap(bootstrap)), Outcome::Bootstrapped);
        self
    }

    pub fn empty(bounds: Bounds) -> Self {
        let machine = StateMachine::new().with_bounds(bounds);
        Self { machine, index: 0, leader: LeaderStamp { term: 1, node: 1 }, last_events: Vec::new() }
    }

    pub fn now(&self) -> u64 {
        self.machine.now().0
    }

    /// Applies one entry with the timestamp `at`, assigned by the current leader.
    pub fn apply_entry(&mut self, at: u64, operations: Vec<Operation>) -> Vec<Outcome> {
        let leader = self.leader;
        self.apply_entry_stamped_by(at, leader, operations)
    }

    pub fn apply_entry_stamped_by(
        &mut self,
        at: u64,
        stamped_by: LeaderStamp,
        operations: Vec<Operation>,
    ) -> Vec<Outcome> {
        let commands = operations.into_iter().map(|operation| new_command(operation, None)).collect();
        self.apply_batch(at, stamped_by, commands)
    }

    pub fn apply_batch(&mut self, at: u64, stamped_by: LeaderStamp, commands: Vec<Command>) -> Vec<Outcome> {
        self.index += 1;
        let entry = EntryId { leader: self.leader, index: self.index };
        let ApplyEffects { outcomes, events } =
            self.machine.apply(entry, &Batch { time: LogTime(at), stamped_by, commands });
        self.last_events = events;
        outcomes
    }

    /// Applies an entry with a single command.
    pub fn apply(&mut self, at: u64, operation: Operation) -> Outcome {
        self.apply_entry(at, vec![operation]).remove(0)
    }

    pub fn tick(&mut self, at: u64) {
        self.apply_entry(at, vec![]);
    }

    pub fn expect_granted(&mut self, at: u64, operation: Operation) -> GrantOutcome {
        match self.apply(at, operation) {
            Outcome::Granted(granted) => granted,
            other => panic!("not granted: {other:?}"),
        }
    }

    pub fn expect_queued(&mut self, at: u64, operation: Operation) -> QueueOutcome {
        match self.apply(at, operation) {
            Outcome::Queued(queued) => queued,
            other => panic!("not queued: {other:?}"),
        }
    }

    pub fn expect_rejected(&mut self, at: u64, operation: Operation) -> Rejection {
        match self.apply(at, operation) {
            Outcome::Rejected(rejection) => rejection,
            other => panic!("not rejected: {other:?}"),
        }
    }

    pub fn cancel(&mut self, at: u64, request: RequestId, attempt: u32) -> CancelOutcome {
        match self.apply(at, cancel(request, attempt)) {
            Outcome::Cancelled(cancelled) => cancelled,
            other => panic!("not a cancel's outcome: {other:?}"),
        }
    }

    pub fn release(&mut self, at: u64, name: &str, token: FencingToken) -> ReleaseOutcome {
        match self.apply(at, release(name, token)) {
            Outcome::Released(mut released) => released.remove(0),
            other => panic!("not a release's outcome: {other:?}"),
        }
    }

    pub fn renew(&mut self, at: u64, lease: LeaseId, ttl_ms: Option<u64>) -> RenewOutcome {
        match self.apply(at, renew(lease, ttl_ms)) {
            Outcome::Renewed(mut renewed) => renewed.remove(0),
            other => panic!("not a renewal's outcome: {other:?}"),
        }
    }

    /// Returns the token of the first holder, if any.
    pub fn holder_token(&self, name: &str) -> Option<FencingToken> {
        self.machine.get_lock(NAMESPACE, name).and_then(|lock| lock.holders.first().map(|holder| holder.token))
    }

    pub fn waiters(&self, name: &str) -> Vec<RequestId> {
        self.machine.get_lock(NAMESPACE, name).map_or_else(Vec::new, |l| l.waiters.iter().map(|w| w.request).collect())
    }

    /// Returns the grants made by the last entry, in order.
    pub fn last_grants(&self) -> Vec<(RequestId, GrantOutcome)> {
        let grant = |event: &Event| match &event.kind {
            EventKind::Granted { request, grant, .. } => Some((*request, grant.clone())),
            _ => None,
        };
        self.last_events.iter().filter_map(grant).collect()
    }

    /// Replaces the state machine with a copy rebuilt from its rows.
    pub fn restore_from_rows(&mut self, bounds: Bounds) {
        let hash = self.machine.state_hash();
        let rows = self.machine.to_rows();
        let mut copy = StateMachine::from_rows(rows.clone()).expect("rows should restore").with_bounds(bounds);
        assert_eq!(copy.state_hash(), hash);
        assert_eq!(copy.to_rows(), rows);
        self.machine = copy;
    }
}

pub fn new_command(operation: Operation, not_after: Option<u64>) -> Command {
    Command { not_after: not_after.map(LogTime), ..Command::new(operation) }
}

pub fn req_id(client: u64, counter: u64) -> RequestId {
    RequestId { client, counter }
}

pub fn new_acquire(request: RequestId, names: &[&str], ttl_ms: u64, wait: Wait) -> Acquire {
    Acquire {
        request,
        attempt: 1,
        lowest_unanswered: 0,
        namespace: NAMESPACE.into(),
        locks: names.iter().map(|name| LockRequest { name: (*name).into(), mode: Mode::Exclusive }).collect(),
        owner: format!("owner-{}", request.client),
        metadata: String::new(),
        lease: LeaseRequest::Dedicated { ttl_ms },
        wait,
        ..Acquire::default()
    }
}

pub fn try_lock(request: RequestId, name: &str, ttl_ms: u64) -> Operation {
    Operation::Acquire(new_acquire(request, &[name], ttl_ms, Wait::Try))
}

pub fn lock_with_wait(request: RequestId, name: &str, ttl_ms: u64, wait_ms: u64) -> Operation {
    Operation::Acquire(new_acquire(request, &[name], ttl_ms, Wait::For { wait_ms }))
}

pub fn modify_acquire(operation: Operation, change: impl FnOnce(&mut Acquire)) -> Operation {
    match operation {
        Operation::Acquire(mut acquire) => {
            change(&mut acquire);
            Operation::Acquire(acquire)
        }
        other => other,
    }
}

pub fn with_attempt(operation: Operation, attempt: u32) -> Operation {
    modify_acquire(operation, |acquire| acquire.attempt = attempt)
}

pub fn cancel(request: RequestId, attempt: u32) -> Operation {
    Operation::CancelAcquire(CancelAcquire { request, attempt, unless_renewed: false })
}

pub fn release(name: &str, token: FencingToken) -> Operation {
    let locks = vec![HeldLock { name: name.into(), token }];
    Operation::Release(Release { namespace: NAMESPACE.into(), locks, all_or_nothing: false, exit_status: None })
}

/// Returns the outcome of a successful release.
pub fn released_outcome() -> ReleaseOutcome {
    ReleaseOutcome { released: true, reason: None, still_held: false }
}

/// Returns the outcome of releasing a grant that had already ended.
pub fn not_released_outcome(reason: Option<LossReason>) -> ReleaseOutcome {
    ReleaseOutcome { released: false, reason, still_held: false }
}

/// Returns the outcome of a successful renewal.
pub fn alive_outcome(left_ms: u64) -> RenewOutcome {
    RenewOutcome::Alive { left_ms, forced: 0 }
}

pub fn renew(lease: LeaseId, ttl_ms: Option<u64>) -> Operation {
    Operation::Renew(Renew { leases: vec![RenewLease { lease, ttl_ms, exact_for_token: None }], all_or_nothing: false })
}

pub fn open_session(session: LeaseId, ttl_ms: u64) -> Operation {
    let (owner, metadata) = ("opener".into(), String::new());
    Operation::OpenSession(OpenSession { session, namespace: NAMESPACE.into(), ttl_ms, owner, metadata })
}

pub fn force_release(name: &str, token: FencingToken) -> Operation {
    let reason = "maintenance".into();
    Operation::ForceRelease(ForceRelease { namespace: NAMESPACE.into(), name: name.into(), token, reason })
}
