//! One run on a cluster of Leasehold: it opens connections, gives each its callers, and takes them through the phases.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use leasehold_cli::exit::{Exit, Failure};
use leasehold_client::TTL_DEFAULT;
use leasehold_client::clock::{Clock, Moment};
use leasehold_platform::net::Dialer;
use leasehold_platform::random;
use rand::Rng;
use tokio::task::JoinSet;

pub(crate) mod caller;
pub(crate) mod connection;
mod cpu;
mod expirer;
mod holder;
mod keeper;
mod lane;
pub(crate) mod own;
pub(crate) mod plot;
pub(crate) mod record;
pub(crate) mod report;
pub(crate) mod schedule;
mod session_batch;
mod svg;
mod unary;
pub(crate) mod worker;

use caller::{Caller, Phase, WAIT_MS};
use expirer::Expirer;
use holder::Holder;
use keeper::{KEEPERS_MAX, Keeper};
use lane::Lane;
use record::Record;
use schedule::{Schedule, Stop};
use session_batch::{SessionBatch, SessionPlan, batch_size};
use worker::{Common, Contended, Habit, Worker};

/// How long preparing or cleaning up may take, apart from locks that are held beside the load.
const PHASE_MAX: Duration = Duration::from_secs(120);
/// Such locks get one second more for each of these.
const HELD_PER_SECOND: usize = 1_000;
/// How much longer than the longest wait operations may take at the end of the load.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// How much longer than the run a session lives without a renewal.
const SESSION_SPARE: Duration = Duration::from_secs(300);

/// The workload, with its own settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Workload {
    Uncontended,
    Contended { locks: usize },
    TryBusy { locks: usize },
    Mixed { locks: usize },
    Sessions { sessions: usize, every: Duration },
    Expiry { background: usize },
}

impl Workload {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Uncontended => "uncontended",
            Self::Contended { .. } => "contended",
            Self::TryBusy { .. } => "try-busy",
            Self::Mixed { .. } => "mixed",
            Self::Sessions { .. } => "sessions",
            Self::Expiry { .. } => "expiry",
        }
    }

    /// The unit of its throughput.
    pub(crate) const fn unit(&self) -> &'static str {
        match self {
            Self::Uncontended => "cycles",
            Self::Contended { .. } => "handovers",
            Self::TryBusy { .. } => "tries",
            Self::Mixed { .. } => "actions",
            Self::Sessions { .. } => "renewals",
            Self::Expiry { .. } => "expiries",
        }
    }
}

/// The settings of a run.
#[derive(Debug, Clone)]
pub(crate) struct Plan {
    pub(crate) workload: Workload,
    pub(crate) callers: usize,
    /// Locks that are held all the time beside the load.
    pub(crate) held: usize,
    /// When these locks end, counted from the beginning of the run.
    pub(crate) held_for: Option<Duration>,
    pub(crate) connections: usize,
    pub(crate) addresses: Vec<String>,
    pub(crate) dialer: Dialer,
    pub(crate) unary: bool,
    pub(crate) namespace: String,
    pub(crate) ttl: Duration,
    pub(crate) warm_up: Duration,
    pub(crate) length: Duration,
    /// How long opening a connection may take.
    pub(crate) bound: Duration,
    /// The leader's process, if it is known. Its CPU time is measured.
    pub(crate) leader_pid: Option<u32>,
}

/// The result of a run.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) record: Record,
    /// In percent of one core, during the measured time. It exceeds 100 if the leader uses several cores.
    pub(crate) leader_cpu_percent: Option<f64>,
}

/// Runs all phases. What was prepared is released in any case.
pub(crate) async fn run(plan: &Plan, stop: &Stop) -> Result<Outcome, Failure> {
    let clock = Clock::system();
    let mut lanes = open(plan).await.map_err(unavailable)?;
    seat(plan, &clock, &mut lanes);
    let prepared = Schedule::begin(&clock, Duration::ZERO, Duration::ZERO, stop);
    let phase_max = PHASE_MAX + held_max(plan);
    let soon = |clock: &Clock| clock.now().after(phase_max);
    let mut ended = through(&mut lanes, Phase::Prepare, &prepared, soon(&clock), plan.unary).await;
    let mut leader_cpu_percent = None;
    if ended.is_ok() {
        let schedule = Schedule::begin(&clock, plan.warm_up, plan.length, stop);
        lanes.iter_mut().for_each(|lane| lane.record.open(schedule.window));
        let longest = Duration::from_millis(WAIT_MS).max(plan.ttl.min(Duration::from_secs(60)));
        let deadline = schedule.window.until.after(longest + DRAIN_MAX);
        let running = through(&mut lanes, Phase::Run, &schedule, deadline, plan.unary);
        (ended, leader_cpu_percent) = tokio::join!(running, cpu::share(plan.leader_pid, &schedule));
    }
    let cleaned = through(&mut lanes, Phase::CleanUp, &prepared, soon(&clock), plan.unary).await;
    let mut record = Record::default();
    lanes.iter().for_each(|lane| record.merge(&lane.record));
    ended.and(cleaned).map_err(|problem| unavailable(with_errors(&problem, &record)))?;
    Ok(Outcome { record, leader_cpu_percent })
}

/// How long it may take to acquire, or to release, the locks that are held beside the load.
fn held_max(plan: &Plan) -> Duration {
    Duration::from_secs((plan.held / HELD_PER_SECOND) as u64)
}

fn unavailable(problem: String) -> Failure {
    Failure::new(Exit::Unavailable, format!("unavailable: {problem}"))
}

fn with_errors(problem: &str, record: &Record) -> String {
    let errors: Vec<String> = record.errors().iter().map(|(what, count)| format!("{what} {count} times")).collect();
    if errors.is_empty() { problem.to_owned() } else { format!("{problem} (errors: {})", errors.join(", ")) }
}

async fn open(plan: &Plan) -> Result<Vec<Lane>, String> {
    let mut opening = JoinSet::new();
    for number in 0..plan.connections {
        let (addresses, unary, bound) = (plan.addresses.clone(), plan.unary, plan.bound);
        let dialer = plan.dialer.clone();
        opening.spawn(async move { (number, Lane::open(dialer, &addresses, number, unary, bound).await) });
    }
    let mut lanes = Vec::with_capacity(plan.connections);
    while let Some(opened) = opening.join_next().await {
        let (number, lane) = opened.map_err(|error| error.to_string())?;
        lanes.push((number, lane?));
    }
    lanes.sort_unstable_by_key(|(number, _)| *number);
    Ok(lanes.into_iter().map(|(_, lane)| lane).collect())
}

/// Spreads the callers of the workload over the lanes.
fn seat(plan: &Plan, clock: &Clock, lanes: &mut [Lane]) {
    let callers = callers(plan, clock.now());
    let count = lanes.len();
    for (number, caller) in callers.into_iter().enumerate() {
        lanes[number % count].callers.push(caller);
    }
}

fn callers(plan: &Plan, now: Moment) -> Vec<Box<dyn Caller>> {
    let prefix = format!("bench-{:08x}-", random::rng().random_range(0..=u32::MAX));
    let names = |kind: &str, count: usize| -> Vec<String> {
        (0..count).map(|number| format!("{prefix}{kind}-{number}")).collect()
    };
    let (contended, busy) = match plan.workload {
        Workload::Contended { locks } => (names("contended", locks), Vec::new()),
        Workload::TryBusy { locks } => (Vec::new(), names("busy", locks)),
        Workload::Mixed { locks } => (names("contended", locks), names("busy", locks)),
        _ => (Vec::new(), Vec::new()),
    };
    let common = Arc::new(Common {
        namespace: plan.namespace.clone(),
        ttl_ms: millis(if let Workload::Expiry { .. } = plan.workload { TTL_DEFAULT } else { plan.ttl }),
        session_ttl_ms: millis(held_max(plan) + plan.warm_up + plan.length + SESSION_SPARE),
        contended: contended.into_iter().map(Contended::new).collect(),
        busy,
        origin: now,
        prefix: prefix.clone(),
        preparing: AtomicUsize::new(0),
    });
    let workers = |habit: Habit, count: usize| {
        let common = Arc::clone(&common);
        (0..count).map(move |number| Box::new(Worker::new(&common, habit, number)) as Box<dyn Caller>)
    };
    let holder = || std::iter::once(Box::new(Holder::new(&common)) as Box<dyn Caller>);
    let mut callers: Vec<_> = match plan.workload {
        Workload::Uncontended => workers(Habit::Own, plan.callers).collect(),
        Workload::Contended { .. } => workers(Habit::Contended, plan.callers).collect(),
        Workload::TryBusy { .. } => holder().chain(workers(Habit::Busy, plan.callers)).collect(),
        Workload::Mixed { .. } => holder().chain(workers(Habit::Mixed, plan.callers)).collect(),
        Workload::Expiry { background } => {
            let expirers = (0..plan.callers)
                .map(|number| Box::new(Expirer::new(&common, number, millis(plan.ttl))) as Box<dyn Caller>);
            expirers.chain(workers(Habit::Background, background)).collect()
        }
        Workload::Sessions { sessions, every } => session_batches(plan, &common, sessions, every),
    };
    let keepers = plan.held.min(KEEPERS_MAX);
    let until = plan.held_for.map(|span| now.after(span));
    let share = |number: usize| plan.held / keepers + usize::from(number < plan.held % keepers);
    callers.extend(
        (0..keepers).map(|number| Box::new(Keeper::new(&common, number, share(number), until)) as Box<dyn Caller>),
    );
    callers
}

fn session_batches(plan: &Plan, common: &Arc<Common>, sessions: usize, every: Duration) -> Vec<Box<dyn Caller>> {
    let size = batch_size(sessions, plan.connections);
    let batches = sessions.div_ceil(size);
    let shared = Arc::new(SessionPlan { common: Arc::clone(common), ttl_ms: millis(plan.ttl), every, batches });
    let batch = |number: usize| {
        let count = size.min(sessions - number * size);
        Box::new(SessionBatch::new(&shared, number, count)) as Box<dyn Caller>
    };
    (0..batches).map(batch).collect()
}

/// Lets all lanes go through a phase, each in a task of its own.
async fn through(
    lanes: &mut Vec<Lane>,
    phase: Phase,
    schedule: &Schedule,
    deadline: Moment,
    unary: bool,
) -> Result<(), String> {
    let mut tasks = JoinSet::new();
    for (number, mut lane) in std::mem::take(lanes).into_iter().enumerate() {
        let schedule = schedule.clone();
        tasks.spawn(async move {
            let ended = match unary {
                true => lane.drive_unary(phase, &schedule, deadline).await,
                false => lane.drive(phase, &schedule, deadline).await,
            };
            (number, lane, ended)
        });
    }
    let mut ended = Ok(());
    let mut back = Vec::with_capacity(tasks.len());
    while let Some(task) = tasks.join_next().await {
        match task {
            Ok((number, lane, result)) => {
                back.push((number, lane));
                ended = ended.and(result);
            }
            Err(error) => ended = Err(format!("a connection task failed: {error}")),
        }
    }
    back.sort_unstable_by_key(|(number, _)| *number);
    lanes.extend(back.into_iter().map(|(_, lane)| lane));
    ended
}

pub(crate) fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}
