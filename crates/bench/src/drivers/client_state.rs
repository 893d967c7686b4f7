//! Protocol-independent client state, used by all drivers except the one for Leasehold's `Connect` streams. A client runs
//! the same closed loop as in `load`: it sends its next request when the previous one completes.

use std::sync::Arc;

use leasehold_client::clock::Moment;
use leasehold_platform::random;
use rand::RngExt;

use super::{CompareWorkload, Job};
use crate::load::stats::{LatencyKind, Stats};
use crate::load::worker::ContendedLock;

/// State shared by all clients of a job.
#[derive(Debug)]
pub(crate) struct JobState {
    workload: CompareWorkload,
    lock_prefix: String,
    pub(crate) contended_locks: Vec<ContendedLock>,
    time_origin: Moment,
}

impl JobState {
    pub(crate) fn new(job: &Job, time_origin: Moment) -> Arc<Self> {
        let lock_prefix = format!("bench-{:08x}-", random::rng().random_range(0..=u32::MAX));
        let locks = if job.workload == CompareWorkload::Uncontended { 0 } else { job.locks };
        let contended_locks =
            (0..locks).map(|lock| ContendedLock::new(format!("{lock_prefix}shared-{lock}"))).collect();
        Arc::new(Self { workload: job.workload, lock_prefix, contended_locks, time_origin })
    }

    /// Creates the clients and distributes them across the connections.
    pub(crate) fn create_clients(self: &Arc<Self>, job: &Job) -> Vec<Vec<ClientState>> {
        let mut connections: Vec<Vec<ClientState>> = (0..job.connections).map(|_| Vec::new()).collect();
        for index in 0..job.clients {
            connections[index % job.connections].push(ClientState::new(self, index));
        }
        connections
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Request {
    Acquire,
    Release,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Reply {
    Acquired,
    AlreadyHeld,
    Released,
    /// The lock to be released was not held.
    NotHeld,
}

pub(crate) struct ClientState {
    job_state: Arc<JobState>,
    pub(crate) lock_name: String,
    contended_lock_index: Option<usize>,
    /// When the current request was first sent. Retries do not reset it.
    sent_at: Moment,
}

impl ClientState {
    fn new(job_state: &Arc<JobState>, index: usize) -> Self {
        let contended_lock_index =
            (!job_state.contended_locks.is_empty()).then(|| index % job_state.contended_locks.len());
        let lock_name = match contended_lock_index {
            Some(lock_name) => job_state.contended_locks[lock_name].name.clone(),
            None => format!("{}own-{index}", job_state.lock_prefix),
        };
        Self { job_state: Arc::clone(job_state), lock_name, contended_lock_index, sent_at: job_state.time_origin }
    }

    /// Returns the first request of a cycle, or `None` if the run is ending.
    pub(crate) fn first_request(&mut self, now: Moment, is_ending: bool) -> Option<Request> {
        self.sent_at = now;
        (!is_ending).then_some(Request::Acquire)
    }

    /// Records `reply` and returns the next request, or `None` if the client is done.
    pub(crate) fn next_request(
        &mut self,
        reply: &Reply,
        now: Moment,
        is_ending: bool,
        stats: &mut Stats,
    ) -> Option<Request> {
        let latency = now.since(self.sent_at);
        match (reply, self.job_state.workload) {
            (Reply::Acquired, workload) => {
                stats.record_latency(LatencyKind::Acquire, latency, now);
                let JobState { contended_locks, time_origin, .. } = &*self.job_state;
                let handoff =
                    self.contended_lock_index.and_then(|lock| contended_locks[lock].record_handoff(*time_origin, now));
                match workload {
                    CompareWorkload::Uncontended => {}
                    CompareWorkload::Contended => {
                        stats.record_completed(1, now);
                        if let Some(latency) = handoff {
                            stats.record_latency(LatencyKind::LockHandoff, latency, now);
                        }
                    }
                    CompareWorkload::TryBusy => stats.record_error("a held lock was granted again"),
                }
                self.sent_at = now;
                Some(Request::Release)
            }
            (Reply::AlreadyHeld, CompareWorkload::TryBusy) => {
                stats.record_latency(LatencyKind::DeniedTryLock, latency, now);
                stats.record_completed(1, now);
                self.first_request(now, is_ending)
            }
            // This system has no wait queue, so retrying immediately is the fastest way to get the lock.
            (Reply::AlreadyHeld, CompareWorkload::Contended) => (!is_ending).then_some(Request::Acquire),
            // This client already holds the lock: an earlier request succeeded, but its reply was lost.
            (Reply::AlreadyHeld, CompareWorkload::Uncontended) => {
                stats.record_error("an uncontended lock was already held");
                self.sent_at = now;
                Some(Request::Release)
            }
            (Reply::Released, workload) => {
                stats.record_latency(LatencyKind::Release, latency, now);
                if workload == CompareWorkload::Uncontended {
                    stats.record_completed(1, now);
                }
                self.first_request(now, is_ending)
            }
            (Reply::NotHeld, _) => {
                stats.record_error("a lock was lost before its release");
                self.first_request(now, is_ending)
            }
        }
    }
}
