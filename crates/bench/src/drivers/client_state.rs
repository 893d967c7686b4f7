//! Client state for the other systems. These clients run the same closed loop as the Leasehold clients.

use std::sync::Arc;

use leasehold_client::clock::Moment;
use leasehold_platform::random;
use rand::Rng;

use super::{CompareWorkload, Job};
use crate::load::stats::{LatencyKind, Stats};
use crate::load::worker::ContendedLock;

/// State shared by all clients of a job.
#[derive(Debug)]
pub(crate) struct JobState {
    workload: CompareWorkload,
    prefix: String,
    pub(crate) shared_locks: Vec<ContendedLock>,
    origin: Moment,
}

impl JobState {
    pub(crate) fn new(job: &Job, origin: Moment) -> Arc<Self> {
        let prefix = format!("bench-{:08x}-", random::rng().random_range(0..=u32::MAX));
        let locks = if job.workload == CompareWorkload::Uncontended { 0 } else { job.locks };
        let shared_locks = (0..locks).map(|lock| ContendedLock::new(format!("{prefix}shared-{lock}"))).collect();
        Arc::new(Self { workload: job.workload, prefix, shared_locks, origin })
    }

    /// Creates the clients and distributes them across the connections.
    pub(crate) fn client_states(self: &Arc<Self>, job: &Job) -> Vec<Vec<ClientState>> {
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
    shared_lock_index: Option<usize>,
    /// When the current request was first sent.
    sent_at: Moment,
}

impl ClientState {
    fn new(job_state: &Arc<JobState>, index: usize) -> Self {
        let shared_lock_index = (!job_state.shared_locks.is_empty()).then(|| index % job_state.shared_locks.len());
        let lock_name = match shared_lock_index {
            Some(lock_name) => job_state.shared_locks[lock_name].name.clone(),
            None => format!("{}own-{index}", job_state.prefix),
        };
        Self { job_state: Arc::clone(job_state), lock_name, shared_lock_index, sent_at: job_state.origin }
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
                let JobState { shared_locks, origin, .. } = &*self.job_state;
                let handover = self.shared_lock_index.and_then(|lock| shared_locks[lock].record_handover(*origin, now));
                match workload {
                    CompareWorkload::Uncontended => {}
                    CompareWorkload::Contended => {
                        stats.record_completed(1, now);
                        if let Some(latency) = handover {
                            stats.record_latency(LatencyKind::Handover, latency, now);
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
