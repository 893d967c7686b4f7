//! Decides whether the result of an acquire keeps its cancel guard armed.

use leasehold_failpoints::failpoint;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_state_machine::GrantOutcome;

use crate::auth::ClientContext;
use crate::calls::locks::cancel::CancelGuard;
use crate::error::CallError;
use crate::{convert, grant_log};

/// A response that has not been delivered yet. Dropping it releases the acquired locks.
#[derive(Debug)]
pub(crate) struct GuardedResponse {
    response: v1::AcquireResponse,
    guard: Option<CancelGuard>,
}

impl GuardedResponse {
    /// Disarms the guard and returns the response. From here on, the grant ends with its lease or when the client
    /// cancels it.
    pub(crate) fn into_response(self) -> v1::AcquireResponse {
        if let Some(guard) = self.guard {
            guard.disarm();
        }
        self.response
    }

    /// Echoes the priority of the request, so that the client can tell that this node has not ignored it.
    pub(crate) fn with_priority(mut self, priority: i32) -> Self {
        self.response.priority = priority;
        self
    }

    /// Returns the value of the `result` label for metrics.
    pub(crate) fn result_label(&self) -> &'static str {
        match &self.response.result {
            Some(AcquireResult::Granted(_)) => "ok",
            Some(AcquireResult::Busy(_)) => "held",
            Some(AcquireResult::WaitEnded(_)) => "wait_ended",
            Some(AcquireResult::Ended(_)) => "ended",
            Some(AcquireResult::Deadlock(_)) => "deadlock",
            None => "none",
        }
    }

    /// Returns whether the acquire was denied because the lock is held or waiting would deadlock.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self.response.result, Some(AcquireResult::Busy(_) | AcquireResult::Deadlock(_)))
    }

    /// Returns the response and its still armed guard, for APIs that deliver the response later.
    pub(crate) fn into_parts(self) -> (v1::AcquireResponse, Option<CancelGuard>) {
        (self.response, self.guard)
    }
}

/// Returns the response for a grant. The guard stays armed until the response is delivered.
pub(super) fn granted_response(granted: GrantOutcome, guard: CancelGuard, client: &ClientContext) -> GuardedResponse {
    failpoint!("grant::answer::before", pass);
    grant_log::log_delivery(&granted, client);
    GuardedResponse { response: convert::granted_response(granted), guard: Some(guard) }
}

/// Wraps a response that leaves nothing to cancel.
pub(super) fn unguarded_response(response: v1::AcquireResponse, guard: CancelGuard) -> GuardedResponse {
    guard.disarm();
    GuardedResponse { response, guard: None }
}

/// Passes on an error that leaves nothing to cancel.
pub(super) fn unguarded_error(error: CallError, guard: CancelGuard) -> CallError {
    guard.disarm();
    error
}

/// Leaves the acquire in effect so that the client can retry it. If the request id was generated, the client cannot
/// retry, and dropping the guard cancels the acquire.
pub(super) fn disarm_if_retryable(guard: CancelGuard, error: CallError) -> CallError {
    if guard.has_generated_id() { error } else { unguarded_error(error, guard) }
}
