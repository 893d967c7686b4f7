//! A client that holds a set of locks for the whole run, so that the other clients' try-locks on them are denied.

use std::sync::Arc;

use leasehold_proto::v1::AcquireResponse;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_proto::v1::answer::Answer;

use super::virtual_client::{
    LeaseSource, Phase, RequestIdGenerator, Step, StepContext, VirtualClient, acquire_request, close_lease_op,
    new_session_id, open_session_op, record_unexpected_response,
};
use super::worker::RunState;

/// The default limit on the number of locks in one acquire.
const LOCKS_PER_ACQUIRE_MAX: usize = 64;

pub(crate) struct LockHolder {
    run: Arc<RunState>,
    session: String,
    is_session_open: bool,
    held_count: usize,
    request_ids: RequestIdGenerator,
}

impl LockHolder {
    pub(crate) fn new(shared: &Arc<RunState>) -> Self {
        let mut request_ids = RequestIdGenerator::new();
        request_ids.start_new_request();
        let session = new_session_id();
        Self { run: Arc::clone(shared), session, is_session_open: false, held_count: 0, request_ids }
    }

    fn prepare(&mut self, context: &mut StepContext<'_>, response: Option<Answer>) -> Step {
        match response {
            None => {}
            Some(Answer::OpenSession(_)) => self.is_session_open = true,
            Some(Answer::Acquire(AcquireResponse { result: Some(AcquireResult::Granted(granted)), .. })) => {
                self.held_count += granted.grants.len();
                self.request_ids.start_new_request();
            }
            Some(other) => return record_unexpected_response(context, &other),
        }
        if !self.is_session_open {
            return Step::Send(open_session_op(&self.run.namespace, &self.session, self.run.session_ttl_ms));
        }
        let remaining = self.run.held_locks.get(self.held_count..).unwrap_or_default();
        if remaining.is_empty() {
            return Step::Done;
        }
        let names = &remaining[..remaining.len().min(LOCKS_PER_ACQUIRE_MAX)];
        let request = acquire_request(&self.run.namespace, names, LeaseSource::Session(&self.session), None);
        Step::Send(self.request_ids.next_attempt(request))
    }
}

impl VirtualClient for LockHolder {
    fn step(&mut self, context: &mut StepContext<'_>, response: Option<Answer>) -> Step {
        match (context.phase, response) {
            (Phase::Prepare, response) => self.prepare(context, response),
            (Phase::Cleanup, None) => Step::Send(close_lease_op(&self.session)),
            (Phase::Run, _) | (Phase::Cleanup, Some(_)) => Step::Done,
        }
    }
}
