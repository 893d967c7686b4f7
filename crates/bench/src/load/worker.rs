//! The client for the `uncontended`, `contended`, `try-busy` and `mixed` workloads. It runs actions in a closed loop.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use leasehold_client::clock::Moment;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{AcquireResponse, GetRequest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::stats::LatencyKind;
use super::virtual_client::{
    ACQUIRE_WAIT_MS, LeaseSource, Phase, RequestIdGenerator, Step, StepContext, VirtualClient, acquire_request,
    close_lease_op, new_session_id, open_session_op, record_unexpected_response, release_op,
};

/// The action that a worker repeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WorkerMode {
    /// Acquires and releases its own lock.
    Uncontended,
    /// Like `Uncontended`, but as background load that does not count toward throughput.
    Background,
    /// Waits for one of the contended locks and releases it immediately.
    Contended,
    /// Try-locks one of the locks that another client holds.
    TryLockHeld,
    /// 70% uncontended cycles, 15% try-locks on held locks, 10% waits for contended locks, and 5% reads.
    Mixed,
}

/// State shared by all clients of a run.
#[derive(Debug)]
pub(crate) struct RunState {
    pub(crate) namespace: String,
    /// TTL of the workers' leases, which are not renewed.
    pub(crate) ttl_ms: u64,
    /// Session TTL. It exceeds the run's duration, so sessions need no renewal.
    pub(crate) session_ttl_ms: u64,
    /// Prefix of all lock names.
    pub(crate) lock_prefix: String,
    pub(crate) contended_locks: Vec<ContendedLock>,
    /// Locks that stay held throughout the run.
    pub(crate) held_locks: Vec<String>,
    /// The instant from which `ContendedLock` measures its timestamps.
    pub(crate) time_origin: Moment,
    /// Number of clients that are still opening sessions or preloading locks.
    pub(crate) clients_preparing: AtomicUsize,
}

/// A lock that many clients compete for.
#[derive(Debug)]
pub(crate) struct ContendedLock {
    pub(crate) name: String,
    /// When the last release was sent, in nanoseconds since `RunState::time_origin`, or 0 if there has been none.
    last_release_ns: AtomicU64,
}

impl ContendedLock {
    pub(crate) fn new(name: String) -> Self {
        Self { name, last_release_ns: AtomicU64::new(0) }
    }

    /// Records that a client acquired the lock and is about to release it. Returns the time since the previous release
    /// was sent.
    pub(crate) fn record_handoff(&self, origin: Moment, now: Moment) -> Option<Duration> {
        let now_ns = u64::try_from(now.since(origin).as_nanos()).unwrap_or(u64::MAX).max(1);
        let before = self.last_release_ns.swap(now_ns, Ordering::Relaxed);
        (before != 0).then(|| Duration::from_nanos(now_ns.saturating_sub(before)))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum AcquireKind {
    Uncontended,
    Contended(usize),
    TryLockHeld(usize),
}

#[derive(Debug, Clone, Copy)]
enum WorkerState {
    Idle,
    Acquiring(AcquireKind, Moment),
    Releasing(AcquireKind, u64, Moment),
    Reading(Moment),
}

pub(crate) struct Worker {
    run: Arc<RunState>,
    mode: WorkerMode,
    index: usize,
    private_lock: String,
    session: Option<String>,
    request_ids: RequestIdGenerator,
    rng: StdRng,
    state: WorkerState,
}

impl Worker {
    pub(crate) fn new(shared: &Arc<RunState>, mode: WorkerMode, index: usize) -> Self {
        let session = matches!(mode, WorkerMode::Contended | WorkerMode::Mixed).then(new_session_id);
        let private_lock = format!("{}own-{index}", shared.lock_prefix);
        let request_ids = RequestIdGenerator::new();
        let rng = StdRng::seed_from_u64(index as u64);
        Self { run: Arc::clone(shared), mode, index, private_lock, session, request_ids, rng, state: WorkerState::Idle }
    }

    fn choose_acquire_kind(&mut self) -> Option<AcquireKind> {
        let (held_count, contended) = (self.run.held_locks.len().max(1), self.run.contended_locks.len().max(1));
        match self.mode {
            WorkerMode::Uncontended | WorkerMode::Background => Some(AcquireKind::Uncontended),
            WorkerMode::Contended => Some(AcquireKind::Contended(self.index % contended)),
            WorkerMode::TryLockHeld => Some(AcquireKind::TryLockHeld(self.index % held_count)),
            WorkerMode::Mixed => match self.rng.random_range(0..100) {
                0..70 => Some(AcquireKind::Uncontended),
                70..85 => Some(AcquireKind::TryLockHeld(self.rng.random_range(0..held_count))),
                85..95 => Some(AcquireKind::Contended(self.rng.random_range(0..contended))),
                _ => None,
            },
        }
    }

    fn lock_name(&self, action: AcquireKind) -> &String {
        match action {
            AcquireKind::Uncontended => &self.private_lock,
            AcquireKind::Contended(lock) => &self.run.contended_locks[lock].name,
            AcquireKind::TryLockHeld(lock) => &self.run.held_locks[lock],
        }
    }

    /// Starts the next action, or resends the operation that received no response.
    fn next_step(&mut self, context: &StepContext<'_>) -> Step {
        if let WorkerState::Idle = self.state {
            if context.is_ending {
                return Step::Done;
            }
            self.request_ids.start_new_request();
            self.state = match self.choose_acquire_kind() {
                Some(action) => WorkerState::Acquiring(action, context.now),
                None => WorkerState::Reading(context.now),
            };
        }
        Step::Send(self.build_operation())
    }

    fn build_operation(&mut self) -> Operation {
        let shared = Arc::clone(&self.run);
        match self.state {
            WorkerState::Releasing(action, token, _) => release_op(&shared.namespace, self.lock_name(action), token),
            WorkerState::Acquiring(action, _) => {
                let names = std::slice::from_ref(self.lock_name(action));
                let request = match (action, &self.session) {
                    (AcquireKind::Contended(_), Some(session)) => {
                        acquire_request(&shared.namespace, names, LeaseSource::Session(session), Some(ACQUIRE_WAIT_MS))
                    }
                    _ => acquire_request(&shared.namespace, names, LeaseSource::OwnLease(shared.ttl_ms), None),
                };
                self.request_ids.next_attempt(request)
            }
            WorkerState::Reading(_) | WorkerState::Idle => {
                let namespace = shared.namespace.clone();
                Operation::Get(GetRequest { namespace, name: self.private_lock.clone(), stale: false })
            }
        }
    }

    fn handle_response(&mut self, context: &mut StepContext<'_>, response: Answer) -> Step {
        match (self.state, response) {
            (
                WorkerState::Acquiring(action, sent_at),
                Answer::Acquire(AcquireResponse { result: Some(result), .. }),
            ) => self.handle_acquire_result(context, action, sent_at, result),
            (WorkerState::Releasing(action, _, sent_at), Answer::Release(released)) => {
                if !released.released {
                    context.stats.record_error("a lock was lost before its release");
                }
                let latency = context.now.since(sent_at);
                if self.mode != WorkerMode::Background {
                    context.stats.record_latency(LatencyKind::Release, latency, context.now);
                }
                if action == AcquireKind::Uncontended && self.mode != WorkerMode::Background {
                    context.stats.record_completed(1, context.now);
                }
                self.state = WorkerState::Idle;
                self.next_step(context)
            }
            (WorkerState::Reading(sent_at), Answer::Get(_)) => {
                context.stats.record_latency(LatencyKind::Get, context.now.since(sent_at), context.now);
                context.stats.record_completed(1, context.now);
                self.state = WorkerState::Idle;
                self.next_step(context)
            }
            (_, response) => record_unexpected_response(context, &response),
        }
    }

    fn handle_acquire_result(
        &mut self,
        context: &mut StepContext<'_>,
        action: AcquireKind,
        sent_at: Moment,
        result: AcquireResult,
    ) -> Step {
        let latency = context.now.since(sent_at);
        match (result, action) {
            (AcquireResult::Granted(granted), action) => {
                self.handle_grant(context, action, latency, granted.grants.first().map_or(0, |grant| grant.token))
            }
            (AcquireResult::Busy(_), AcquireKind::TryLockHeld(_)) => {
                context.stats.record_latency(LatencyKind::DeniedTryLock, latency, context.now);
                context.stats.record_completed(1, context.now);
                self.state = WorkerState::Idle;
                self.next_step(context)
            }
            // Retrying with the same request id keeps the queue position. At the end of the run, closing the session
            // removes the waiter.
            (AcquireResult::WaitEnded(_), AcquireKind::Contended(_)) if context.is_ending => {
                self.state = WorkerState::Idle;
                Step::Done
            }
            (AcquireResult::WaitEnded(_), AcquireKind::Contended(_)) => Step::Send(self.build_operation()),
            (AcquireResult::Ended(_), _) => {
                context.stats.record_error("a lock was lost before its grant was reported");
                self.state = WorkerState::Idle;
                self.next_step(context)
            }
            (other, _) => {
                self.request_ids.start_new_request();
                record_unexpected_response(
                    context,
                    &Answer::Acquire(AcquireResponse { result: Some(other), priority: 0 }),
                )
            }
        }
    }

    fn handle_grant(
        &mut self,
        context: &mut StepContext<'_>,
        action: AcquireKind,
        latency: Duration,
        token: u64,
    ) -> Step {
        let now = context.now;
        let kind =
            if self.mode == WorkerMode::Background { LatencyKind::BackgroundAcquire } else { LatencyKind::Acquire };
        match action {
            AcquireKind::Uncontended => context.stats.record_latency(kind, latency, now),
            AcquireKind::Contended(lock) => {
                context.stats.record_completed(1, now);
                if let Some(handover) = self.run.contended_locks[lock].record_handoff(self.run.time_origin, now) {
                    context.stats.record_latency(LatencyKind::LockHandoff, handover, now);
                }
                context.stats.record_latency(kind, latency, now);
            }
            AcquireKind::TryLockHeld(_) => context.stats.record_error("a held lock was granted again"),
        }
        self.state = WorkerState::Releasing(action, token, now);
        Step::Send(self.build_operation())
    }
}

impl VirtualClient for Worker {
    fn step(&mut self, context: &mut StepContext<'_>, response: Option<Answer>) -> Step {
        match (context.phase, response, &self.session) {
            (Phase::Run, Some(response), _) => self.handle_response(context, response),
            (Phase::Run, None, _) => self.next_step(context),
            (_, Some(_), _) | (_, None, None) => Step::Done,
            (Phase::Prepare, None, Some(session)) => {
                Step::Send(open_session_op(&self.run.namespace, session, self.run.session_ttl_ms))
            }
            (Phase::Cleanup, None, Some(session)) => Step::Send(close_lease_op(session)),
        }
    }
}
