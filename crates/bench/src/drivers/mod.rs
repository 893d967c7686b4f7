//! One driver for each system that `leasehold bench compare` measures. A driver starts its system and runs a [`Job`] on
//! it. Drivers import from `load`, never from `compare`.

use std::time::Duration;

use leasehold_command_io::exit::Failure;
use tokio::task::JoinSet;

use crate::load::Workload;
use crate::load::connection::Target;
use crate::load::schedule::Schedule;
use crate::load::stats::Stats;

mod client_state;
pub(crate) mod disk;
pub(crate) mod etcd;
mod etcd_client;
mod http;
pub(crate) mod leasehold;
pub(crate) mod leasehold_apis;
mod mutex;
pub(crate) mod noop_grpc;
pub(crate) mod noop_server;
mod pipeline;
pub(crate) mod processes;
pub(crate) mod redis;
mod unary;
pub(crate) mod zookeeper;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Workloads that several systems can do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum CompareWorkload {
    Uncontended,
    Contended,
    TryBusy,
}

/// One measurement of one system.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) workload: CompareWorkload,
    pub(crate) clients: usize,
    pub(crate) connections: usize,
    pub(crate) locks: usize,
    pub(crate) ttl: Duration,
    pub(crate) warm_up: Duration,
    pub(crate) duration: Duration,
    pub(crate) target: Target,
    pub(crate) unary: bool,
}

impl Job {
    /// Returns a TTL long enough for a lease to outlast the job without renewal.
    fn no_renewal_ttl(&self) -> Duration {
        self.ttl.max(self.warm_up + self.duration + Duration::from_secs(300))
    }

    pub(crate) fn to_workload(&self) -> Workload {
        match self.workload {
            CompareWorkload::Uncontended => Workload::Uncontended,
            CompareWorkload::Contended => Workload::Contended { locks: self.locks },
            CompareWorkload::TryBusy => Workload::TryLockHeld { locks: self.locks },
        }
    }
}

/// A description of a system for the report.
#[derive(Debug, Clone)]
pub(crate) struct SystemDescription {
    pub(crate) name: &'static str,
    pub(crate) version: String,
    /// The system's topology, and what it persists before responding.
    pub(crate) durability: &'static str,
    /// The operations used to acquire and release a lock.
    pub(crate) operations: &'static str,
}

/// Tasks that each return their stats, or the reason why the system is unavailable.
type ClientTasks = JoinSet<Result<Stats, String>>;

/// Waits for all tasks and merges their stats.
async fn merge_stats(mut tasks: ClientTasks) -> Result<Stats, Failure> {
    let mut stats = Stats::default();
    while let Some(task) = tasks.join_next().await {
        stats.merge(&task.map_err(|error| Failure::internal(error.to_string()))?.map_err(Failure::unavailable)?);
    }
    Ok(stats)
}

/// Like `merge_stats`, but fails if a task is still running `drain` after the end of the schedule.
async fn merge_stats_in_time(tasks: ClientTasks, schedule: &Schedule, drain: Duration) -> Result<Stats, Failure> {
    let timeout = schedule.window.ends_at.since(schedule.clock.now()) + drain;
    let result = tokio::time::timeout(timeout, merge_stats(tasks)).await;
    result.unwrap_or_else(|_| Err(Failure::unavailable("clients did not finish in time")))
}
