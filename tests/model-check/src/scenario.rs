//! Scenario definitions: what clients request, which faults can occur, and how far time advances.

use leasehold_state_machine::{Bounds, Limits, Mode, REQUEST_RETENTION_MS};

use super::coverage::CoveragePoint;
use super::lock_calls::RepeatedLockPlan;
use super::seeded::SeededBug;

/// An index into [`LOCK_NAMES`].
pub type LockIndex = u8;
pub const LOCK_NAMES: [&str; 2] = ["a", "b"];
pub const LOCK_A: LockIndex = 0;
pub const LOCK_B: LockIndex = 1;
pub const EXCLUSIVE: Mode = Mode::Exclusive;
pub const SHARED: Mode = Mode::Shared;

/// Returns a mode that requests `permits` out of a limit of two.
#[must_use]
pub fn permits_mode(permits: u32) -> Mode {
    Mode::Permits { permits, limit: 2 }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum OperatorAction {
    /// Stores a limit for [`LOCK_A`].
    SetLimit {
        slot_count: u32,
        excluded: Option<u32>,
    },
    UnsetLimit,
    /// Cancels the first request of this client, if it is queued for [`LOCK_A`].
    CancelWait {
        client: u8,
    },
}

/// A bounded scenario. All times are in steps of log time.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Identifies the scenario in reports and on the command line.
    pub name: &'static str,
    pub clients: Vec<ClientPlan>,
    /// If set, the scenario models the calls of a repeated `Lock` instead of `clients`.
    pub repeated_lock: Option<RepeatedLockPlan>,
    /// What an operator may do, at any time and any number of times.
    pub operator_actions: Vec<OperatorAction>,
    /// Total number of steps by which time can advance.
    pub steps_max: u8,
    /// Milliseconds of log time per step.
    pub step_ms: u64,
    /// Whether an entry with a command may also advance time by a step. This matters only if the limit on expiries per
    /// entry is reached; otherwise a preceding tick has the same effect.
    pub commands_advance_time: bool,
    /// Capacity bounds of the state machine.
    pub bounds: Bounds,
    pub limits: Limits,
    /// Whether clients send `lowest_unanswered`, their lowest request counter that has no response yet.
    pub sends_low_water_mark: bool,
    /// A bug injected outside the state machine, which the checks must detect.
    pub seeded_bug: Option<SeededBug>,
    /// Coverage points that the search must reach for the scenario to serve its purpose.
    pub required_coverage: Vec<CoveragePoint>,
}

impl Scenario {
    /// Creates a scenario with 10 ms steps, so that no request record expires within it.
    #[must_use]
    pub fn new(name: &'static str, steps_max: u8, clients: Vec<ClientPlan>) -> Self {
        Self {
            name,
            clients,
            repeated_lock: None,
            operator_actions: Vec::new(),
            steps_max,
            step_ms: 10,
            commands_advance_time: false,
            bounds: Bounds::default(),
            limits: Limits { ttl_ms_min: 1, wait_ms_max: 1 << 30, ..Limits::default() },
            sends_low_water_mark: false,
            seeded_bug: None,
            required_coverage: Vec::new(),
        }
    }

    #[must_use]
    pub fn with_repeated_lock(name: &'static str, steps_max: u8, step_ms: u64, plan: RepeatedLockPlan) -> Self {
        Self { repeated_lock: Some(plan), step_ms, ..Self::new(name, steps_max, Vec::new()) }
    }

    #[must_use]
    pub fn require_coverage(mut self, points: &[CoveragePoint]) -> Self {
        self.required_coverage.extend_from_slice(points);
        self
    }

    #[must_use]
    pub fn with_operator(self, actions: &[OperatorAction]) -> Self {
        Self { operator_actions: actions.to_vec(), ..self }
    }

    #[must_use]
    pub fn with_low_water_marks(self) -> Self {
        Self { sends_low_water_mark: true, ..self }
    }

    /// Lengthens the steps so that request records are retained for exactly three of them.
    #[must_use]
    pub fn with_request_id_expiry(mut self) -> Self {
        self.step_ms = REQUEST_RETENTION_MS / 3;
        self.limits.ttl_ms_max = 1 << 30;
        self
    }

    /// Limits the number of waiters per lock.
    #[must_use]
    pub fn with_queue_limit(mut self, waiters: u32) -> Self {
        self.limits.waiters_per_lock_max = waiters;
        self
    }

    /// Limits the number of items that expire per entry.
    #[must_use]
    pub fn with_expiry_limit(mut self, items: usize) -> Self {
        self.bounds.expiries_per_entry_max = items;
        self.commands_advance_time = true;
        self
    }

    /// Injects a seeded bug and clears the required coverage, since only detecting the bug matters.
    #[must_use]
    pub fn with_seeded_bug(mut self, seeded_bug: SeededBug) -> Self {
        self.seeded_bug = Some(seeded_bug);
        self.required_coverage.clear();
        self
    }

    /// Returns whether request records can expire within the scenario.
    #[must_use]
    pub fn can_request_ids_expire(&self) -> bool {
        u64::from(self.steps_max) * self.step_ms >= REQUEST_RETENTION_MS
    }

    /// Returns whether the limit on expiries per entry is lowered, so that some may be deferred to later entries.
    #[must_use]
    pub fn defers_expiries(&self) -> bool {
        self.bounds.expiries_per_entry_max < Bounds::default().expiries_per_entry_max
    }

    /// Returns whether no cycle of waits may ever exist. If every request has an actor, every deadlock must be detected.
    /// If no task holds a lock while it waits, the order of the queues must prevent them (M11).
    #[must_use]
    pub fn forbids_cycles(&self) -> bool {
        let tasks = || self.clients.iter().flat_map(|client| &client.tasks);
        tasks().all(|task| task.actor.is_some()) || tasks().all(|task| task.acquires.len() == 1)
    }

    pub(super) fn acquire_plan(&self, client: u8, task: u8, acquire_index: u8) -> &AcquirePlan {
        &self.clients[usize::from(client)].tasks[usize::from(task)].acquires[usize::from(acquire_index)]
    }

    /// Iterates over the acquires of all clients.
    pub(super) fn acquire_plans(&self) -> impl Iterator<Item = &AcquirePlan> {
        self.clients.iter().flat_map(|client| &client.tasks).flat_map(|task| &task.acquires)
    }

    pub(super) fn steps_to_ms(&self, steps: u8) -> u64 {
        u64::from(steps) * self.step_ms
    }
}

/// The actions that one client may take.
#[derive(Debug, Clone, Default)]
pub struct ClientPlan {
    pub session: Option<SessionPlan>,
    pub tasks: Vec<TaskPlan>,
    /// Maximum number of renewals across all of the client's leases.
    pub renewals_max: u8,
    pub may_crash: bool,
    /// Whether the client may close its session or a dedicated lease.
    pub may_close: bool,
    /// A lock whose holder or reservation the client may look up and force-release once.
    pub force_release_target: Option<LockIndex>,
}

#[derive(Debug, Clone, Copy)]
pub struct SessionPlan {
    pub ttl_steps: u8,
    pub initially_open: bool,
}

/// A sequence of acquires. The task keeps earlier grants while it makes later acquires.
#[derive(Debug, Clone)]
pub struct TaskPlan {
    pub actor: Option<&'static str>,
    pub acquires: Vec<AcquirePlan>,
}

/// One acquire, and the actions that its client may take on it.
#[derive(Debug, Clone)]
pub struct AcquirePlan {
    pub locks: Vec<(LockIndex, Mode)>,
    pub lease: LeasePlan,
    /// The wait timeout, in steps. 0 means a try-lock.
    pub wait_steps: u8,
    pub attempts_max: u8,
    /// The lock delay, in steps. See [`leasehold_state_machine::Acquire::lock_delay_ms`].
    pub lock_delay_steps: u8,
    /// The minimum hold, in steps. See [`leasehold_state_machine::Acquire::min_hold_ms`].
    pub min_hold_steps: u8,
    pub priority: i32,
    pub may_cancel: bool,
    /// Whether a call may be aborted. The node then cancels the attempt, and the client sends the next one to another
    /// node.
    pub may_abort: bool,
    /// How many times the client may send each attempt, as hedging clients and retrying proxies do. If nonzero, it may
    /// also send the next attempt before getting a response. It accepts a response on any of these calls, and any of
    /// them may be aborted. With 0, only one call is open at a time.
    pub sends_per_attempt_max: u8,
    pub may_release: bool,
    pub requires_held_lock: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeasePlan {
    /// A dedicated lease with this TTL.
    Dedicated(u8),
    /// The client's session.
    Session,
    /// The lease of the grant that the task converts.
    Convert,
}

impl ClientPlan {
    /// Creates a client with one task and no session.
    #[must_use]
    pub fn without_session(acquires: Vec<AcquirePlan>) -> Self {
        Self { tasks: vec![TaskPlan { actor: None, acquires }], ..Self::default() }
    }

    /// Creates a client with one task and a session that is initially open.
    #[must_use]
    pub fn with_session(ttl_steps: u8, acquires: Vec<AcquirePlan>) -> Self {
        Self { session: Some(SessionPlan { ttl_steps, initially_open: true }), ..Self::without_session(acquires) }
    }

    /// Creates a client with a session and one named task for each list of acquires.
    #[must_use]
    pub fn with_actors(ttl_steps: u8, tasks: Vec<(&'static str, Vec<AcquirePlan>)>) -> Self {
        let tasks = tasks.into_iter().map(|(actor, acquires)| TaskPlan { actor: Some(actor), acquires }).collect();
        Self { session: Some(SessionPlan { ttl_steps, initially_open: true }), tasks, ..Self::default() }
    }

    #[must_use]
    pub fn with_unopened_session(self) -> Self {
        Self { session: self.session.map(|session| SessionPlan { initially_open: false, ..session }), ..self }
    }

    #[must_use]
    pub fn with_renewals(self, renewals: u8) -> Self {
        Self { renewals_max: renewals, ..self }
    }

    #[must_use]
    pub fn allow_crash(self) -> Self {
        Self { may_crash: true, ..self }
    }

    #[must_use]
    pub fn allow_close(self) -> Self {
        Self { may_close: true, ..self }
    }

    #[must_use]
    pub fn allow_force_release(self, lock: LockIndex) -> Self {
        Self { force_release_target: Some(lock), ..self }
    }
}

impl AcquirePlan {
    fn new(locks: &[(LockIndex, Mode)], lease: LeasePlan, wait_steps: u8) -> Self {
        Self {
            locks: locks.to_vec(),
            lease,
            wait_steps,
            attempts_max: 1,
            lock_delay_steps: 0,
            min_hold_steps: 0,
            priority: 0,
            may_cancel: false,
            may_abort: false,
            sends_per_attempt_max: 0,
            may_release: false,
            requires_held_lock: false,
        }
    }

    /// Returns whether a call for this acquire can be aborted.
    pub(super) fn is_abortable(&self) -> bool {
        self.may_abort || self.sends_per_attempt_max > 0
    }

    #[must_use]
    pub fn with_dedicated_lease(locks: &[(LockIndex, Mode)], ttl: u8, wait: u8) -> Self {
        Self::new(locks, LeasePlan::Dedicated(ttl), wait)
    }

    #[must_use]
    pub fn in_session(locks: &[(LockIndex, Mode)], wait: u8) -> Self {
        Self::new(locks, LeasePlan::Session, wait)
    }

    /// Creates a conversion of the task's grant on `lock` to `mode`.
    #[must_use]
    pub fn convert(lock: LockIndex, mode: Mode, wait: u8) -> Self {
        Self { requires_held_lock: true, ..Self::new(&[(lock, mode)], LeasePlan::Convert, wait) }
    }

    #[must_use]
    pub fn with_attempts(self, attempts: u8) -> Self {
        Self { attempts_max: attempts, ..self }
    }

    #[must_use]
    pub fn with_lock_delay(self, lock_delay_steps: u8) -> Self {
        Self { lock_delay_steps, ..self }
    }

    #[must_use]
    pub fn with_min_hold(self, min_hold_steps: u8) -> Self {
        Self { min_hold_steps, ..self }
    }

    #[must_use]
    pub fn with_priority(self, priority: i32) -> Self {
        Self { priority, ..self }
    }

    #[must_use]
    pub fn allow_cancel(self) -> Self {
        Self { may_cancel: true, ..self }
    }

    #[must_use]
    pub fn allow_abort(self) -> Self {
        Self { may_abort: true, ..self }
    }

    #[must_use]
    pub fn with_sends_per_attempt(self, sends: u8) -> Self {
        Self { sends_per_attempt_max: sends, ..self }
    }

    #[must_use]
    pub fn allow_release(self) -> Self {
        Self { may_release: true, ..self }
    }

    #[must_use]
    pub fn requires_held_lock(self) -> Self {
        Self { requires_held_lock: true, ..self }
    }
}
