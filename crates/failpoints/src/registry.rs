//! The configured action and the hit count of each failpoint in this process.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Signal, getpid, kill_process};

use crate::action::{Action, Plan};
use crate::{Kind, POINTS};

/// The environment variable that arms failpoints at startup: `NAME=ACTION;NAME=ACTION`.
pub const ENV_VAR: &str = "LEASEHOLD_FAILPOINTS";

/// An error from configuring a failpoint.
#[derive(Debug, thiserror::Error)]
pub enum SetError {
    /// No failpoint has this name.
    #[error("there is no failpoint {0}")]
    UnknownFailpoint(String),
    /// The action could not be parsed.
    #[error("{0}")]
    InvalidAction(String),
    /// The failpoint's kind does not support the action.
    #[error("failpoint {name} cannot do {action}: the code there is of the kind {kind:?}")]
    UnsupportedAction { name: &'static str, action: String, kind: Kind },
}

/// A point-in-time view of a failpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    pub name: &'static str,
    /// The configured action in its text form, or `off`.
    pub action: String,
    /// The number of times execution has reached the failpoint.
    pub hits: u64,
    /// The number of times the action has fired since it was set.
    pub fired: u64,
    /// The number of threads currently blocked at the failpoint.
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
    fire_count: u64,
    paused_threads: u64,
    /// Incremented whenever the plan is set. Blocked threads resume when it changes.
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
        let plan_state =
            Mutex::new(PlanState { plan: None, hits_since_set: 0, fire_count: 0, paused_threads: 0, version: 0 });
        Self { hits: AtomicU64::new(0), is_armed: AtomicBool::new(false), plan_state, plan_changed: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, PlanState> {
        self.plan_state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set_plan(&self, plan: Option<Plan>) {
        let mut state = self.lock();
        *state = PlanState {
            plan,
            hits_since_set: 0,
            fire_count: 0,
            paused_threads: state.paused_threads,
            version: state.version + 1,
        };
        self.is_armed.store(plan.is_some(), Ordering::Release);
        self.plan_changed.notify_all();
    }

    /// Blocks until a new plan is set or `time` elapses.
    fn wait_for_plan_change(&self, version: u64, time: Option<Duration>) {
        let is_unchanged = |plan_state: &mut PlanState| plan_state.version == version;
        let mut plan_state = self.lock();
        plan_state.paused_threads += 1;
        let mut plan_state = match time {
            Some(time) => {
                let waited = self.plan_changed.wait_timeout_while(plan_state, time, is_unchanged);
                waited.unwrap_or_else(PoisonError::into_inner).0
            }
            None => self.plan_changed.wait_while(plan_state, is_unchanged).unwrap_or_else(PoisonError::into_inner),
        };
        plan_state.paused_threads -= 1;
    }
}

fn hit(index: usize) -> HitOutcome {
    let state = &STATES[index];
    state.hits.fetch_add(1, Ordering::Relaxed);
    if !state.is_armed.load(Ordering::Acquire) {
        return HitOutcome::Continue;
    }
    let (plan, version) = {
        let mut plan_state = state.lock();
        let Some(plan) = plan_state.plan else { return HitOutcome::Continue };
        plan_state.hits_since_set += 1;
        if plan_state.hits_since_set <= plan.after || plan.times.is_some_and(|times| plan_state.fire_count >= times) {
            return HitOutcome::Continue;
        }
        plan_state.fire_count += 1;
        (plan, plan_state.version)
    };
    // Skips and delays are frequent and harmless, so logging them would only add noise.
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

/// Kills the process with SIGKILL, without flushing, unwinding or notifying peers.
fn kill_self() -> ! {
    // A process always has permission to signal itself.
    let _sent = kill_process(getpid(), Signal::KILL);
    std::process::abort()
}

/// Runs a blocking wait without stalling the other tasks on this worker thread.
fn run_blocking(wait: impl FnOnce()) {
    use tokio::runtime::{Handle, RuntimeFlavor};
    let is_multi_threaded = Handle::try_current().is_ok_and(|h| h.runtime_flavor() == RuntimeFlavor::MultiThread);
    if is_multi_threaded { tokio::task::block_in_place(wait) } else { wait() }
}

/// Implements `failpoint!(NAME)`.
pub fn hit_fallible(index: usize) -> io::Result<()> {
    hit_fallible_skippable(index).map(drop)
}

/// Implements `failpoint!(NAME, step)`. Returns whether the step should run.
pub fn hit_fallible_skippable(index: usize) -> io::Result<bool> {
    match hit(index) {
        HitOutcome::Continue => Ok(true),
        HitOutcome::Skip => Ok(false),
        HitOutcome::Fail(errno) => Err(errno.into()),
    }
}

/// Implements `failpoint!(NAME, skip)`. Returns whether the step should run.
pub fn hit_skippable(index: usize) -> bool {
    !matches!(hit(index), HitOutcome::Skip)
}

/// Implements `failpoint!(NAME, pass)`.
pub fn hit_plain(index: usize) {
    hit(index);
}

/// Sets the action of a failpoint. Resets its `fired` count but not its `hits` count.
pub fn set(name: &str, action: &str) -> Result<(), SetError> {
    let index = POINTS.iter().position(|point| point.name == name);
    let index = index.ok_or_else(|| SetError::UnknownFailpoint(name.to_owned()))?;
    let plan = Plan::parse(action).map_err(SetError::InvalidAction)?;
    let point = &POINTS[index];
    if plan.is_some_and(|plan| !plan.action.is_allowed_for(point.kind)) {
        return Err(SetError::UnsupportedAction { name: point.name, action: action.to_owned(), kind: point.kind });
    }
    STATES[index].set_plan(plan);
    Ok(())
}

/// Disables all failpoints and resumes any blocked threads.
pub fn clear() {
    STATES.iter().for_each(|state| state.set_plan(None));
}

/// Returns the status of all failpoints, in the order of [`POINTS`].
#[must_use]
pub fn list() -> Vec<Status> {
    let status = |(state, name): (&FailpointState, &'static str)| {
        let plan_state = state.lock();
        Status {
            name,
            action: plan_state.plan.map_or_else(|| "off".to_owned(), |plan| plan.to_string()),
            hits: state.hits.load(Ordering::Relaxed),
            fired: plan_state.fire_count,
            paused: plan_state.paused_threads,
        }
    };
    STATES.iter().zip(POINTS.iter().map(|point| point.name)).map(status).collect()
}

/// Arms the failpoints listed in [`ENV_VAR`], if it is set.
pub fn arm_from_environment() -> Result<(), SetError> {
    let Ok(text) = std::env::var(ENV_VAR) else { return Ok(()) };
    for part in text.split(';').filter(|part| !part.is_empty()) {
        let invalid = || SetError::InvalidAction(format!("{ENV_VAR}: {part}: NAME=ACTION is what is needed"));
        let (name, action) = part.split_once('=').ok_or_else(invalid)?;
        set(name.trim(), action)?;
    }
    Ok(())
}
