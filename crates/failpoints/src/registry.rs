//! What happens at each failpoint of this process, and how often the process passed it.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Signal, getpid, kill_process};

use crate::action::{Action, Plan};
use crate::{Kind, POINTS};

/// Arms failpoints from the start of a process: `NAME=ACTION;NAME=ACTION`.
pub const ENV_VAR: &str = "LEASEHOLD_FAILPOINTS";

/// Why a failpoint cannot be set.
#[derive(Debug, thiserror::Error)]
pub enum SetError {
    /// There is no failpoint of that name.
    #[error("there is no failpoint {0}")]
    UnknownFailpoint(String),
    /// The text is no action.
    #[error("{0}")]
    InvalidAction(String),
    /// The action cannot happen at that place.
    #[error("failpoint {name} cannot do {action}: the code there is of the kind {kind:?}")]
    UnsupportedAction {
        /// The failpoint.
        name: &'static str,
        /// What was asked for.
        action: String,
        /// What the place is.
        kind: Kind,
    },
}

/// A failpoint at a moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// Its name.
    pub name: &'static str,
    /// What happens there, as it is written; `off`.
    pub action: String,
    /// How often the process passed it.
    pub hits: u64,
    /// How often the action was taken since it was set.
    pub fired: u64,
    /// How many threads wait there.
    pub paused: u64,
}

#[derive(Debug)]
struct FailpointState {
    hits: AtomicU64,
    is_armed: AtomicBool,
    plan_state: Mutex<PlanState>,
    plan_changed: Condvar,
}

#[derive(Debug)]
struct PlanState {
    plan: Option<Plan>,
    hits_since_set: u64,
    fired: u64,
    paused: u64,
    /// Counts how often the plan was set. A thread that waits goes on when this has changed.
    version: u64,
}

static STATES: [FailpointState; POINTS.len()] = [const { FailpointState::new() }; POINTS.len()];

enum HitOutcome {
    Continue,
    Fail(Errno),
    Skip,
}

impl FailpointState {
    const fn new() -> Self {
        let armed = PlanState { plan: None, hits_since_set: 0, fired: 0, paused: 0, version: 0 };
        Self {
            hits: AtomicU64::new(0),
            is_armed: AtomicBool::new(false),
            plan_state: Mutex::new(armed),
            plan_changed: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, PlanState> {
        self.plan_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, plan: Option<Plan>) {
        let mut armed = self.lock();
        *armed = PlanState { plan, hits_since_set: 0, fired: 0, paused: armed.paused, version: armed.version + 1 };
        self.is_armed.store(plan.is_some(), Ordering::Release);
        self.plan_changed.notify_all();
    }

    /// Waits until another plan is set, or for a time.
    fn wait_for_plan_change(&self, version: u64, time: Option<Duration>) {
        let is_unchanged = |armed: &mut PlanState| armed.version == version;
        let mut armed = self.lock();
        armed.paused += 1;
        let mut armed = match time {
            Some(time) => {
                self.plan_changed
                    .wait_timeout_while(armed, time, is_unchanged)
                    .unwrap_or_else(PoisonError::into_inner)
                    .0
            }
            None => self.plan_changed.wait_while(armed, is_unchanged).unwrap_or_else(PoisonError::into_inner),
        };
        armed.paused -= 1;
    }
}

fn hit(index: usize) -> HitOutcome {
    let state = &STATES[index];
    state.hits.fetch_add(1, Ordering::Relaxed);
    if !state.is_armed.load(Ordering::Acquire) {
        return HitOutcome::Continue;
    }
    let (plan, version) = {
        let mut armed = state.lock();
        let Some(plan) = armed.plan else { return HitOutcome::Continue };
        armed.hits_since_set += 1;
        if armed.hits_since_set <= plan.after || plan.times.is_some_and(|times| armed.fired >= times) {
            return HitOutcome::Continue;
        }
        armed.fired += 1;
        (plan, armed.version)
    };
    // These happen often and do no harm. They would only fill the log.
    if !matches!(plan.action, Action::Skip | Action::Delay(_)) {
        tracing::warn!(failpoint = POINTS[index].name, action = %plan, "a failpoint fires");
    }
    match plan.action {
        Action::Abort => kill_self(),
        Action::Error(errno) => return HitOutcome::Fail(errno),
        Action::Skip => return HitOutcome::Skip,
        Action::Delay(time) => run_blocking(|| state.wait_for_plan_change(version, Some(time))),
        Action::Pause => run_blocking(|| state.wait_for_plan_change(version, None)),
    }
    HitOutcome::Continue
}

/// Ends the process as kill -9 does: nothing is flushed, nothing unwinds, and no peer is told.
fn kill_self() -> ! {
    // A process may always end itself.
    let _sent = kill_process(getpid(), Signal::KILL);
    std::process::abort()
}

/// Waits without keeping the other tasks of an async thread from going on.
fn run_blocking(wait: impl FnOnce()) {
    use tokio::runtime::{Handle, RuntimeFlavor};
    let is_multi_threaded = Handle::try_current().is_ok_and(|h| h.runtime_flavor() == RuntimeFlavor::MultiThread);
    if is_multi_threaded { tokio::task::block_in_place(wait) } else { wait() }
}

/// What `failpoint!(NAME)` comes to.
pub fn hit_fallible(index: usize) -> io::Result<()> {
    hit_fallible_skippable(index).map(drop)
}

/// What `failpoint!(NAME, step)` comes to: whether the step is to be done.
pub fn hit_fallible_skippable(index: usize) -> io::Result<bool> {
    match hit(index) {
        HitOutcome::Continue => Ok(true),
        HitOutcome::Skip => Ok(false),
        HitOutcome::Fail(errno) => Err(errno.into()),
    }
}

/// What `failpoint!(NAME, skip)` comes to: whether the step is to be done.
pub fn hit_skippable(index: usize) -> bool {
    !matches!(hit(index), HitOutcome::Skip)
}

/// What `failpoint!(NAME, pass)` comes to.
pub fn hit_plain(index: usize) {
    hit(index);
}

/// Sets what happens at a failpoint from now on. Its hits go on counting; how often it fired counts from 0 again.
pub fn set(name: &str, action: &str) -> Result<(), SetError> {
    let index = POINTS
        .iter()
        .position(|point| point.name == name)
        .ok_or_else(|| SetError::UnknownFailpoint(name.to_owned()))?;
    let plan = Plan::parse(action).map_err(SetError::InvalidAction)?;
    let point = &POINTS[index];
    if plan.is_some_and(|plan| !plan.action.is_allowed_for(point.kind)) {
        return Err(SetError::UnsupportedAction { name: point.name, action: action.to_owned(), kind: point.kind });
    }
    STATES[index].set(plan);
    Ok(())
}

/// Turns all failpoints off. Threads that wait at one go on.
pub fn clear() {
    STATES.iter().for_each(|state| state.set(None));
}

/// All failpoints, in the order of [`POINTS`].
#[must_use]
pub fn list() -> Vec<Status> {
    let status = |(state, name): (&FailpointState, &'static str)| {
        let armed = state.lock();
        Status {
            name,
            action: armed.plan.map_or_else(|| "off".to_owned(), |plan| plan.to_string()),
            hits: state.hits.load(Ordering::Relaxed),
            fired: armed.fired,
            paused: armed.paused,
        }
    };
    STATES.iter().zip(POINTS.iter().map(|point| point.name)).map(status).collect()
}

/// Sets what [`ENV_VAR`] says, if it is there.
pub fn arm_from_environment() -> Result<(), SetError> {
    let Ok(text) = std::env::var(ENV_VAR) else { return Ok(()) };
    for part in text.split(';').filter(|part| !part.is_empty()) {
        let (name, action) = part
            .split_once('=')
            .ok_or_else(|| SetError::InvalidAction(format!("{ENV_VAR}: {part}: NAME=ACTION is what is needed")))?;
        set(name.trim(), action)?;
    }
    Ok(())
}
