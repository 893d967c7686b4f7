//! The client for the `expiry` workload. It lets its lease expire while it waits to reacquire the same lock.

use std::sync::Arc;
use std::time::Duration;

use leasehold_client::clock::Moment;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::answer::Answer;
use leasehold_proto::v1::operation::Operation;
use leasehold_proto::v1::{AcquireResponse, RenewLease, RenewRequest};

use super::stats::LatencyKind;
use super::virtual_client::{
    ACQUIRE_WAIT_MS, LeaseSource, Phase, RequestIdGenerator, Step, StepContext, VirtualClient, acquire_request,
    record_unexpected_response, release_op,
};
use super::worker::RunState;

#[derive(Debug, Clone)]
enum ExpiryState {
    Idle,
    Waiting,
    Renewing { lease: String, sent_at: Moment },
    Releasing,
}

pub(crate) struct ExpiryClient {
    run: Arc<RunState>,
    lock_name: String,
    ttl_ms: u64,
    request_ids: RequestIdGenerator,
    state: ExpiryState,
    token: u64,
    /// The earliest time at which the current lease may expire. The lock must not be granted again before then.
    expires_at: Option<Moment>,
}

impl ExpiryClient {
    pub(crate) fn new(run: &Arc<RunState>, index: usize, ttl_ms: u64) -> Self {
        let run = Arc::clone(run);
        let lock_name = format!("{}expiry-{index}", run.lock_prefix);
        let request_ids = RequestIdGenerator::new();
        Self { run, lock_name, ttl_ms, request_ids, state: ExpiryState::Idle, token: 0, expires_at: None }
    }

    fn build_operation(&mut self) -> Operation {
        let shared = Arc::clone(&self.run);
        match &self.state {
            ExpiryState::Renewing { lease, .. } => {
                let renewal = RenewLease { lease: lease.clone(), ttl_ms: 0, exact_for_token: 0 };
                Operation::Renew(RenewRequest { leases: vec![renewal], all_or_nothing: false })
            }
            ExpiryState::Releasing => release_op(&shared.namespace, &self.lock_name, self.token),
            ExpiryState::Waiting | ExpiryState::Idle => {
                let names = std::slice::from_ref(&self.lock_name);
                let request = acquire_request(
                    &shared.namespace,
                    names,
                    LeaseSource::OwnLease(self.ttl_ms),
                    Some(ACQUIRE_WAIT_MS),
                );
                self.request_ids.next_attempt(request)
            }
        }
    }

    fn next_step(&mut self, context: &StepContext<'_>) -> Step {
        if let ExpiryState::Idle = self.state {
            self.state = match (context.is_ending, self.token) {
                (true, 0) => return Step::Done,
                (true, _) => ExpiryState::Releasing,
                (false, _) => {
                    self.request_ids.start_new_request();
                    ExpiryState::Waiting
                }
            };
        }
        Step::Send(self.build_operation())
    }

    fn record_grant(&mut self, context: &mut StepContext<'_>) {
        let now = context.now;
        let Some(expires_at) = self.expires_at.take() else { return };
        if now < expires_at {
            context.stats.record_error("a lock was granted before the previous lease was due to expire");
        }
        context.stats.record_latency(LatencyKind::ExpiryLag, now.since(expires_at), now);
        context.stats.record_completed(1, now);
    }

    fn handle_response(&mut self, context: &mut StepContext<'_>, response: Answer) -> Step {
        match (self.state.clone(), response) {
            (
                ExpiryState::Waiting,
                Answer::Acquire(AcquireResponse { result: Some(AcquireResult::Granted(granted)), .. }),
            ) => {
                self.record_grant(context);
                self.token = granted.grants.first().map_or(0, |grant| grant.token);
                // The exact time of the grant is unknown, so renew the lease to get a known expiry time.
                let renewing = ExpiryState::Renewing { lease: granted.lease, sent_at: context.now };
                self.state = if context.is_ending { ExpiryState::Releasing } else { renewing };
                Step::Send(self.build_operation())
            }
            (
                ExpiryState::Waiting,
                Answer::Acquire(AcquireResponse { result: Some(AcquireResult::WaitEnded(_)), .. }),
            ) => {
                self.state = if context.is_ending { ExpiryState::Idle } else { ExpiryState::Waiting };
                self.next_step(context)
            }
            (ExpiryState::Renewing { sent_at, .. }, Answer::Renew(renewed)) => {
                match renewed.leases.first() {
                    Some(lease) if lease.alive => {
                        self.expires_at = Some(sent_at.after(Duration::from_millis(lease.ttl_ms)));
                    }
                    _ => context.stats.record_error("a lease expired before it was renewed"),
                }
                self.state = ExpiryState::Idle;
                self.next_step(context)
            }
            (ExpiryState::Releasing, Answer::Release(_)) => {
                self.token = 0;
                self.state = ExpiryState::Idle;
                Step::Done
            }
            (_, other) => {
                self.request_ids.start_new_request();
                record_unexpected_response(context, &other)
            }
        }
    }
}

impl VirtualClient for ExpiryClient {
    fn step(&mut self, context: &mut StepContext<'_>, response: Option<Answer>) -> Step {
        match (context.phase, response) {
            (Phase::Run, Some(response)) => self.handle_response(context, response),
            (Phase::Run, None) => self.next_step(context),
            (Phase::Prepare | Phase::Cleanup, _) => Step::Done,
        }
    }
}
