//! A benchmark run against a Leasehold cluster: opens the connections, assigns clients to them, and runs the phases.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use leasehold_client::TTL_DEFAULT;
use leasehold_client::clock::{Clock, Moment};
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::to_millis;
use leasehold_platform::net::Dialer;
use leasehold_platform::random;
use rand::RngExt;
use tokio::task::JoinSet;

mod client_group;
pub(crate) mod connection;
mod cpu;
mod expiry_client;
mod lock_holder;
pub(crate) mod plot;
mod preloader;
pub(crate) mod report;
pub(crate) mod schedule;
mod session_batch;
pub(crate) mod stats;
mod svg;
mod unary;
pub(crate) mod virtual_client;
pub(crate) mod worker;

use client_group::ClientGroup;
use expiry_client::ExpiryClient;
use lock_holder::LockHolder;
use preloader::{LockPreloader, PRELOADERS_MAX};
use schedule::{Schedule, StopFlag};
use session_batch::{SessionBatch, SessionPlan, batch_size};
use stats::Stats;
use virtual_client::{ACQUIRE_WAIT_MS, Phase, VirtualClient};
use worker::{ContendedLock, RunState, Worker, WorkerMode};

/// Timeout for the prepare and cleanup phases. It is extended by `preload_timeout` if locks are preloaded.
const PHASE_TIMEOUT: Duration = Duration::from_secs(120);
/// Assumed rate at which preloaded locks (`--held`) are acquired or released. Used to extend the phase timeout.
const PRELOAD_LOCKS_PER_SECOND: usize = 1_000;
/// Time allowed for in-flight operations to finish at the end of a run, in addition to the longest time that an acquire
/// may wait.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(10);
/// Added to the run's duration to get a session TTL that needs no renewal.
const SESSION_TTL_MARGIN: Duration = Duration::from_secs(300);

/// A workload and its parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Workload {
    Uncontended,
    Contended { locks: usize },
    TryLockHeld { locks: usize },
    Mixed { locks: usize },
    Sessions { sessions: usize, renew_interval: Duration },
    Expiry { background_clients: usize },
}

impl Workload {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Uncontended => "uncontended",
            Self::Contended { .. } => "contended",
            Self::TryLockHeld { .. } => "try-busy",
            Self::Mixed { .. } => "mixed",
            Self::Sessions { .. } => "sessions",
            Self::Expiry { .. } => "expiry",
        }
    }

    /// Returns the unit in which throughput is counted.
    pub(crate) const fn unit(&self) -> &'static str {
        match self {
            Self::Uncontended => "cycles",
            Self::Contended { .. } => "handovers",
            Self::TryLockHeld { .. } => "tries",
            Self::Mixed { .. } => "actions",
            Self::Sessions { .. } => "renewals",
            Self::Expiry { .. } => "expiries",
        }
    }
}

/// The settings of a run.
#[derive(Debug, Clone)]
pub(crate) struct RunPlan {
    pub(crate) workload: Workload,
    pub(crate) clients: usize,
    /// Number of locks that are acquired before the run and held throughout it (`--held`).
    pub(crate) preload_count: usize,
    /// Time from the start of the run until the preloaded locks expire.
    pub(crate) preload_ttl: Option<Duration>,
    pub(crate) connections: usize,
    pub(crate) addresses: Vec<String>,
    pub(crate) dialer: Dialer,
    pub(crate) unary: bool,
    pub(crate) namespace: String,
    pub(crate) ttl: Duration,
    pub(crate) warm_up: Duration,
    pub(crate) duration: Duration,
    pub(crate) connect_timeout: Duration,
    /// The leader's process id, if known. Used to measure its CPU usage.
    pub(crate) leader_pid: Option<u32>,
}

#[derive(Debug, Default)]
pub(crate) struct RunResult {
    pub(crate) stats: Stats,
    /// The leader's CPU usage during the measurement window, as a percentage of one core. Can exceed 100 if the leader
    /// uses several cores.
    pub(crate) leader_cpu_percent: Option<f64>,
}

/// Runs all phases. Cleanup runs even if an earlier phase fails.
pub(crate) async fn run(plan: &RunPlan, stop: &StopFlag) -> Result<RunResult, Failure> {
    let clock = Clock::system();
    let mut groups = connect_groups(plan).await.map_err(Failure::unavailable)?;
    for (index, client) in create_clients(plan, clock.now()).into_iter().enumerate() {
        groups[index % plan.connections].clients.push(client);
    }
    let untimed = Schedule::starting_now(&clock, Duration::ZERO, Duration::ZERO, stop);
    let phase_timeout = PHASE_TIMEOUT + preload_timeout(plan);
    let phase_deadline = |clock: &Clock| clock.now().after(phase_timeout);
    let mut phase_result = run_phase(&mut groups, Phase::Prepare, &untimed, phase_deadline(&clock), plan.unary).await;
    let mut leader_cpu_percent = None;
    if phase_result.is_ok() {
        let schedule = Schedule::starting_now(&clock, plan.warm_up, plan.duration, stop);
        groups.iter_mut().for_each(|group| group.stats.set_window(schedule.window));
        let longest_wait = Duration::from_millis(ACQUIRE_WAIT_MS).max(plan.ttl.min(Duration::from_secs(60)));
        let deadline = schedule.window.ends_at.after(longest_wait + DRAIN_TIMEOUT);
        let running = run_phase(&mut groups, Phase::Run, &schedule, deadline, plan.unary);
        (phase_result, leader_cpu_percent) = tokio::join!(running, cpu::usage_percent(plan.leader_pid, &schedule));
    }
    let cleanup_result = run_phase(&mut groups, Phase::Cleanup, &untimed, phase_deadline(&clock), plan.unary).await;
    let mut stats = Stats::default();
    groups.iter().for_each(|group| stats.merge(&group.stats));
    phase_result.and(cleanup_result).map_err(|problem| Failure::unavailable(append_error_counts(&problem, &stats)))?;
    Ok(RunResult { stats, leader_cpu_percent })
}

/// Returns the time allowed for acquiring or releasing the preloaded locks.
fn preload_timeout(plan: &RunPlan) -> Duration {
    Duration::from_secs((plan.preload_count / PRELOAD_LOCKS_PER_SECOND) as u64)
}

fn append_error_counts(problem: &str, stats: &Stats) -> String {
    let errors: Vec<String> = stats.errors().iter().map(|(error, count)| format!("{error} {count} times")).collect();
    if errors.is_empty() { problem.to_owned() } else { format!("{problem} (errors: {})", errors.join(", ")) }
}

async fn connect_groups(plan: &RunPlan) -> Result<Vec<ClientGroup>, String> {
    let mut opening = JoinSet::new();
    for index in 0..plan.connections {
        let (addresses, unary, connect_timeout) = (plan.addresses.clone(), plan.unary, plan.connect_timeout);
        let dialer = plan.dialer.clone();
        opening
            .spawn(async move { (index, ClientGroup::open(dialer, &addresses, index, unary, connect_timeout).await) });
    }
    let mut groups = Vec::with_capacity(plan.connections);
    while let Some(opened) = opening.join_next().await {
        let (index, group) = opened.map_err(|error| error.to_string())?;
        groups.push((index, group?));
    }
    groups.sort_unstable_by_key(|(index, _)| *index);
    Ok(groups.into_iter().map(|(_, group)| group).collect())
}

fn create_clients(plan: &RunPlan, now: Moment) -> Vec<Box<dyn VirtualClient>> {
    let prefix = format!("bench-{:08x}-", random::rng().random_range(0..=u32::MAX));
    let names = |kind: &str, count| (0..count).map(|index| format!("{prefix}{kind}-{index}")).collect::<Vec<_>>();
    let (contended, held_locks) = match plan.workload {
        Workload::Contended { locks } => (names("contended", locks), Vec::new()),
        Workload::TryLockHeld { locks } => (Vec::new(), names("busy", locks)),
        Workload::Mixed { locks } => (names("contended", locks), names("busy", locks)),
        _ => (Vec::new(), Vec::new()),
    };
    let shared = &Arc::new(RunState {
        namespace: plan.namespace.clone(),
        ttl_ms: to_millis(if let Workload::Expiry { .. } = plan.workload { TTL_DEFAULT } else { plan.ttl }),
        session_ttl_ms: to_millis(preload_timeout(plan) + plan.warm_up + plan.duration + SESSION_TTL_MARGIN),
        contended_locks: contended.into_iter().map(ContendedLock::new).collect(),
        held_locks,
        time_origin: now,
        lock_prefix: prefix.clone(),
        clients_preparing: AtomicUsize::new(0),
    });
    let workers = |mode, count: usize| (0..count).map(move |index| boxed(Worker::new(shared, mode, index)));
    let holder = || std::iter::once(boxed(LockHolder::new(shared)));
    let mut clients: Vec<_> = match plan.workload {
        Workload::Uncontended => workers(WorkerMode::Uncontended, plan.clients).collect(),
        Workload::Contended { .. } => workers(WorkerMode::Contended, plan.clients).collect(),
        Workload::TryLockHeld { .. } => holder().chain(workers(WorkerMode::TryLockHeld, plan.clients)).collect(),
        Workload::Mixed { .. } => holder().chain(workers(WorkerMode::Mixed, plan.clients)).collect(),
        Workload::Expiry { background_clients } => {
            let client = |index| boxed(ExpiryClient::new(shared, index, to_millis(plan.ttl)));
            (0..plan.clients).map(client).chain(workers(WorkerMode::Background, background_clients)).collect()
        }
        Workload::Sessions { sessions, renew_interval } => {
            let size = batch_size(sessions, plan.connections);
            let batch_count = sessions.div_ceil(size);
            let ttl_ms = to_millis(plan.ttl);
            let plan = Arc::new(SessionPlan { run: Arc::clone(shared), ttl_ms, renew_interval, batch_count });
            let batch = |index| boxed(SessionBatch::new(&plan, index, size.min(sessions - index * size)));
            (0..batch_count).map(batch).collect()
        }
    };
    let preloader_count = plan.preload_count.min(PRELOADERS_MAX);
    let expires_at = plan.preload_ttl.map(|duration| now.after(duration));
    let lock_count =
        |index: usize| plan.preload_count / preloader_count + usize::from(index < plan.preload_count % preloader_count);
    let preloader = |index| boxed(LockPreloader::new(shared, index, lock_count(index), expires_at));
    clients.extend((0..preloader_count).map(preloader));
    clients
}

fn boxed(client: impl VirtualClient + 'static) -> Box<dyn VirtualClient> {
    Box::new(client)
}

/// Runs one phase on all groups, each in its own task.
async fn run_phase(
    groups: &mut Vec<ClientGroup>,
    phase: Phase,
    schedule: &Schedule,
    deadline: Moment,
    unary: bool,
) -> Result<(), String> {
    let mut tasks = JoinSet::new();
    for (index, mut group) in std::mem::take(groups).into_iter().enumerate() {
        let schedule = schedule.clone();
        tasks.spawn(async move {
            let phase_result = match unary {
                true => group.run_phase_unary(phase, &schedule, deadline).await,
                false => group.run_phase(phase, &schedule, deadline).await,
            };
            (index, group, phase_result)
        });
    }
    let mut phase_result = Ok(());
    let mut finished = Vec::with_capacity(tasks.len());
    while let Some(task) = tasks.join_next().await {
        match task {
            Ok((index, group, result)) => {
                finished.push((index, group));
                phase_result = phase_result.and(result);
            }
            Err(error) => phase_result = Err(format!("a connection task failed: {error}")),
        }
    }
    finished.sort_unstable_by_key(|(index, _)| *index);
    groups.extend(finished.into_iter().map(|(_, group)| group));
    phase_result
}
