//! A client that inflates the cluster's state by holding many extra locks during the run, each with its own lease.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use leasehold_client::clock::Moment;
use leasehold_command_io::output::to_millis;
use leasehold_proto::v1::AcquireResponse;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::answer::Answer;

use super::virtual_client::{
    LeaseSource, Phase, RequestIdGenerator, Step, StepContext, VirtualClient, acquire_request,
    record_unexpected_response, release_op,
};
use super::worker::RunState;

/// Maximum number of these clients per run. Each has one operation in flight while it acquires its locks.
pub(crate) const PRELOADERS_MAX: usize = 512;

pub(crate) struct LockPreloader {
    run: Arc<RunState>,
    index: usize,
    /// Number of locks that this client should hold.
    lock_count: usize,
    /// When the leases expire. `None` if they outlast the run.
    expires_at: Option<Moment>,
    /// Fencing tokens of the held locks, by lock index.
    tokens: Vec<u64>,
    request_ids: RequestIdGenerator,
}

impl LockPreloader {
    pub(crate) fn new(shared: &Arc<RunState>, index: usize, lock_count: usize, expires_at: Option<Moment>) -> Self {
        let mut request_ids = RequestIdGenerator::new();
        request_ids.start_new_request();
        shared.clients_preparing.fetch_add(1, Ordering::Relaxed);
        let tokens = Vec::with_capacity(lock_count);
        Self { run: Arc::clone(shared), index, lock_count, expires_at, tokens, request_ids }
    }

    fn lock_name(&self, lock_index: usize) -> String {
        format!("{}held-{}-{lock_index}", self.run.lock_prefix, self.index)
    }

    fn acquire_next(&mut self, context: &mut StepContext<'_>, response: Option<Answer>) -> Step {
        match response {
            None => {}
            Some(Answer::Acquire(AcquireResponse { result: Some(AcquireResult::Granted(granted)), .. })) => {
                self.tokens.extend(granted.grants.first().map(|grant| grant.token));
                self.request_ids.start_new_request();
            }
            Some(other) => return record_unexpected_response(context, &other),
        }
        if self.tokens.len() >= self.lock_count {
            self.run.clients_preparing.fetch_sub(1, Ordering::Relaxed);
            return Step::Done;
        }
        let names = [self.lock_name(self.tokens.len())];
        let remaining_ms = |expires_at: Moment| to_millis(expires_at.since(context.now));
        let lease = LeaseSource::OwnLease(self.expires_at.map_or(self.run.session_ttl_ms, remaining_ms));
        Step::Send(self.request_ids.next_attempt(acquire_request(&self.run.namespace, &names, lease, None)))
    }

    fn release_next(&mut self, response: Option<Answer>) -> Step {
        if response.is_some() {
            self.tokens.pop();
        }
        match self.tokens.last() {
            Some(token) => Step::Send(release_op(&self.run.namespace, &self.lock_name(self.tokens.len() - 1), *token)),
            None => Step::Done,
        }
    }
}

impl VirtualClient for LockPreloader {
    fn step(&mut self, context: &mut StepContext<'_>, response: Option<Answer>) -> Step {
        match context.phase {
            Phase::Prepare => self.acquire_next(context, response),
            Phase::Run => Step::Done,
            Phase::Cleanup => self.release_next(response),
        }
    }
}
