//! A world: who asks for what, what may go wrong, and how far time goes.

use leasehold_state_machine::{Bounds, LEVEL_RESEND_TRACKING, Limits, Mode, REQUEST_RETENTION_MS};

use super::coverage::CoveragePoint;
use super::seeded::SeededBug;

/// Number of a lock in [`LOCKS`].
pub type LockIndex = u8;
/// Names of the locks.
pub const LOCK_NAMES: [&str; 2] = ["a", "b"];
/// The first lock.
pub const LOCK_A: LockIndex = 0;
/// The second lock.
pub const LOCK_B: LockIndex = 1;
/// One of the modes that need no numbers.
pub const EXCLUSIVE: Mode = Mode::Exclusive;
/// See [`EXCLUSIVE`].
pub const SHARED: Mode = Mode::Shared;

/// `permits` of two.
#[must_use]
pub fn permits(permits: u32) -> Mode {
    Mode::Permits { permits, limit: 2 }
}

/// A bounded world. All times are in steps of log time.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// Names it in reports and on the command line.
    pub name: &'static str,
    /// Who takes part.
    pub clients: Vec<ClientPlan>,
    /// How many steps time takes in all.
    pub steps_max: u8,
    /// Milliseconds of log time in one step.
    pub step_ms: u64,
    /// Whether an entry with a command may also move time by a step. If no bound on expiries is reached, that is the
    /// same as a tick before it.
    pub commands_advance_time: bool,
    /// Capacities of the machine's tables.
    pub bounds: Bounds,
    /// The format level of the nodes and of the machine. The default is the one below [`LEVEL_RESEND_TRACKING`]. That level
    /// only adds a note of second sends, which makes up to four times as many states.
    pub level: u32,
    /// Limits of the namespace.
    pub limits: Limits,
    /// Whether clients tell their lowest unanswered counter.
    pub sends_low_water_mark: bool,
    /// A mistake in the environment of the machine, which the rules must find.
    pub seeded_bug: Option<SeededBug>,
    /// What must happen somewhere in the world: otherwise it does not show what it is there for.
    pub required_coverage: Vec<CoveragePoint>,
}

impl Scenario {
    /// Ten milliseconds a step: nothing that is remembered of requests is forgotten within the world.
    #[must_use]
    pub fn new(name: &'static str, steps_max: u8, clients: Vec<ClientPlan>) -> Self {
        Self {
            name,
            clients,
            steps_max,
            step_ms: 10,
            commands_advance_time: false,
            bounds: Bounds::default(),
            level: LEVEL_RESEND_TRACKING - 1,
            limits: Limits { ttl_ms_min: 1, wait_ms_max: 1 << 30, ..Limits::default() },
            sends_low_water_mark: false,
            seeded_bug: None,
            required_coverage: Vec::new(),
        }
    }

    /// What it must show.
    #[must_use]
    pub fn must_cover(mut self, points: &[CoveragePoint]) -> Self {
        self.required_coverage.extend_from_slice(points);
        self
    }

    /// See [`Self::level`].
    #[must_use]
    pub fn at_level(mut self, level: u32) -> Self {
        self.level = level;
        self
    }

    /// Clients tell their lowest unanswered counter.
    #[must_use]
    pub fn with_low_water_marks(mut self) -> Self {
        self.sends_low_water_mark = true;
        self
    }

    /// Steps so long that three of them are just within what is remembered of requests, and four are beyond it.
    #[must_use]
    pub fn with_request_id_expiry(mut self) -> Self {
        self.step_ms = REQUEST_RETENTION_MS / 3;
        self.limits.ttl_ms_max = 1 << 30;
        self
    }

    /// At most so many may wait for a lock.
    #[must_use]
    pub fn with_queue_limit(mut self, waiters: u32) -> Self {
        self.limits.waiters_per_lock_max = waiters;
        self
    }

    /// At most so many due items go per entry.
    #[must_use]
    pub fn with_expiry_limit(mut self, items: usize) -> Self {
        self.bounds.expiries_per_entry_max = items;
        self.commands_advance_time = true;
        self
    }

    /// With a mistake in it; nothing needs to be shown but that it is found.
    #[must_use]
    pub fn with_seeded_bug(mut self, seeded_bug: SeededBug) -> Self {
        self.seeded_bug = Some(seeded_bug);
        self.required_coverage.clear();
        self
    }

    /// Whether anything that is remembered of requests may be forgotten within the world.
    #[must_use]
    pub fn may_expire_request_ids(&self) -> bool {
        u64::from(self.steps_max) * self.step_ms >= REQUEST_RETENTION_MS
    }

    /// Whether entries leave due items for later ones.
    #[must_use]
    pub fn defers_expiries(&self) -> bool {
        self.bounds.expiries_per_entry_max < Bounds::default().expiries_per_entry_max
    }

    /// Whether every request names an actor: then no cycle of waits may stand.
    #[must_use]
    pub fn all_tasks_have_actors(&self) -> bool {
        self.clients.iter().flat_map(|client| &client.tasks).all(|task| task.actor.is_some())
    }

    pub(super) fn acquire_plan(&self, client: u8, task: u8, acquire_index: u8) -> &AcquirePlan {
        &self.clients[usize::from(client)].tasks[usize::from(task)].acquires[usize::from(acquire_index)]
    }

    pub(super) fn steps_to_ms(&self, steps: u8) -> u64 {
        u64::from(steps) * self.step_ms
    }
}

/// What one client may do.
#[derive(Debug, Clone, Default)]
pub struct ClientPlan {
    /// Its session, if it has one.
    pub session: Option<SessionPlan>,
    /// Its tasks, each with asks of its own.
    pub tasks: Vec<TaskPlan>,
    /// Renewals that it may send, of any of its leases.
    pub renewals_max: u8,
    /// It may stop for ever.
    pub may_crash: bool,
    /// It may close its session, or the lease of a grant.
    pub may_close: bool,
    /// It may look once who holds this lock, and end that grant by force.
    pub may_force_release: Option<LockIndex>,
}

/// See [`ClientPlan::session`].
#[derive(Debug, Clone, Copy)]
pub struct SessionPlan {
    /// Its time to live.
    pub ttl: u8,
    /// It is open when the world begins.
    pub initially_open: bool,
}

/// Asks that follow each other; what one got is kept while the next is asked.
#[derive(Debug, Clone)]
pub struct TaskPlan {
    /// Named in its requests.
    pub actor: Option<&'static str>,
    /// One after the other.
    pub acquires: Vec<AcquirePlan>,
}

/// One acquire, with what its client may do about it.
#[derive(Debug, Clone)]
pub struct AcquirePlan {
    /// What is asked for.
    pub locks: Vec<(LockIndex, Mode)>,
    /// What the grants hang on.
    pub lease: LeasePlan,
    /// How long it waits; 0: a try.
    pub wait_steps: u8,
    /// Sends of its id, at most.
    pub attempts_max: u8,
    /// See [`leasehold_state_machine::Acquire::lock_delay_ms`].
    pub lock_delay: u8,
    /// Its client may give up, by a cancel.
    pub may_cancel: bool,
    /// Its call may break: then the node cancels the attempt, and the client sends the next one elsewhere.
    pub may_abort: bool,
    /// How often its client may send each attempt, and the next one, before it has an answer. The client listens to all
    /// these calls, and any of them may break. Clients that hedge and proxies that repeat do so. 0: the client listens
    /// to one call.
    pub sends_per_attempt: u8,
    /// Its client may release what it got.
    pub may_release: bool,
    /// Only asked while the task holds something.
    pub only_while_holding: bool,
}

/// See [`Ask::lease`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeasePlan {
    /// A lease of its own with this ttl.
    Dedicated(u8),
    /// The client's session.
    Session,
    /// That of what the task holds, which is converted.
    Convert,
}

impl ClientPlan {
    /// A client without a session, with one task.
    #[must_use]
    pub fn without_session(acquires: Vec<AcquirePlan>) -> Self {
        Self { tasks: vec![TaskPlan { actor: None, acquires }], ..Self::default() }
    }

    /// The same under a session that is open from the start.
    #[must_use]
    pub fn with_session(ttl: u8, acquires: Vec<AcquirePlan>) -> Self {
        Self { session: Some(SessionPlan { ttl, initially_open: true }), ..Self::without_session(acquires) }
    }

    /// A client with a session, and a named task for each list of asks.
    #[must_use]
    pub fn with_actors(ttl: u8, tasks: Vec<(&'static str, Vec<AcquirePlan>)>) -> Self {
        let tasks = tasks.into_iter().map(|(actor, acquires)| TaskPlan { actor: Some(actor), acquires }).collect();
        Self { session: Some(SessionPlan { ttl, initially_open: true }), tasks, ..Self::default() }
    }

    /// Its session has to be opened.
    #[must_use]
    pub fn with_unopened_session(mut self) -> Self {
        self.session = self.session.map(|session| SessionPlan { initially_open: false, ..session });
        self
    }

    /// See [`Self::renewals`].
    #[must_use]
    pub fn with_renewals(mut self, renewals: u8) -> Self {
        self.renewals_max = renewals;
        self
    }

    /// See [`Self::crashes`].
    #[must_use]
    pub fn allow_crash(mut self) -> Self {
        self.may_crash = true;
        self
    }

    /// See [`Self::closes`].
    #[must_use]
    pub fn allow_close(mut self) -> Self {
        self.may_close = true;
        self
    }

    /// See [`Self::may_force_release`].
    #[must_use]
    pub fn allow_force_release(mut self, lock: LockIndex) -> Self {
        self.may_force_release = Some(lock);
        self
    }
}

impl AcquirePlan {
    fn new(locks: &[(LockIndex, Mode)], lease: LeasePlan, wait_steps: u8) -> Self {
        Self {
            locks: locks.to_vec(),
            lease,
            wait_steps,
            attempts_max: 1,
            lock_delay: 0,
            may_cancel: false,
            may_abort: false,
            sends_per_attempt: 0,
            may_release: false,
            only_while_holding: false,
        }
    }

    /// Whether a node may find a call of it broken.
    pub(super) fn is_abortable(&self) -> bool {
        self.may_abort || self.sends_per_attempt > 0
    }

    /// Locks under a lease of their own.
    #[must_use]
    pub fn with_dedicated_lease(locks: &[(LockIndex, Mode)], ttl: u8, wait: u8) -> Self {
        Self::new(locks, LeasePlan::Dedicated(ttl), wait)
    }

    /// Locks under the client's session.
    #[must_use]
    pub fn in_session(locks: &[(LockIndex, Mode)], wait: u8) -> Self {
        Self::new(locks, LeasePlan::Session, wait)
    }

    /// The lock that the task holds, in this mode.
    #[must_use]
    pub fn convert(lock: LockIndex, mode: Mode, wait: u8) -> Self {
        Self { only_while_holding: true, ..Self::new(&[(lock, mode)], LeasePlan::Convert, wait) }
    }

    /// See [`Self::attempts`].
    #[must_use]
    pub fn attempts_max(mut self, attempts: u8) -> Self {
        self.attempts_max = attempts;
        self
    }

    /// See [`Self::lock_delay`].
    #[must_use]
    pub fn with_lock_delay(mut self, lock_delay: u8) -> Self {
        self.lock_delay = lock_delay;
        self
    }

    /// See [`Self::cancels`].
    #[must_use]
    pub fn allow_cancel(mut self) -> Self {
        self.may_cancel = true;
        self
    }

    /// See [`Self::breaks`].
    #[must_use]
    pub fn allow_abort(mut self) -> Self {
        self.may_abort = true;
        self
    }

    /// See [`Self::sends`].
    #[must_use]
    pub fn with_sends_per_attempt(mut self, sends: u8) -> Self {
        self.sends_per_attempt = sends;
        self
    }

    /// See [`Self::releases`].
    #[must_use]
    pub fn allow_release(mut self) -> Self {
        self.may_release = true;
        self
    }

    /// See [`Self::nested`].
    #[must_use]
    pub fn only_while_holding(mut self) -> Self {
        self.only_while_holding = true;
        self
    }
}
