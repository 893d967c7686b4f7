//! Counts and logs every call exactly once, even if the client disconnects before the response.

use leasehold_state_machine::{DenialReason, Rejection};
use tracing::debug;

use super::client::DaprClient;
use super::error::DaprError;
use crate::calls::context::CallTimer;

/// A call in progress.
pub(super) struct TrackedCall {
    timer: Option<CallTimer>,
    pub(super) client: DaprClient,
    name: &'static str,
}

impl TrackedCall {
    pub(super) fn begin(client: DaprClient, name: &'static str) -> Self {
        Self { timer: Some(CallTimer::start(client.identity.api, name)), client, name }
    }

    pub(super) fn finish(mut self, result: &'static str) {
        self.log_result(result, None);
        if let Some(call) = self.timer.take() {
            call.finish_with_label(result);
        }
    }

    /// Ends a call whose token is missing or unknown.
    pub(super) fn deny(self, has_token: bool) {
        let reason = if has_token { DenialReason::UnknownToken } else { DenialReason::TokenRequired };
        self.client.identity.audit_if_denied(&Rejection::Denied(reason).into(), self.name);
        self.finish("unauthenticated");
    }

    pub(super) fn fail(mut self, error: &DaprError) {
        let result = error.reason();
        self.log_result(result, Some(error));
        if let Some(error) = error.call_error() {
            self.client.identity.audit_if_denied(error, self.name);
        }
        if let Some(call) = self.timer.take() {
            call.finish_with_label(result);
        }
    }

    fn log_result(&self, result: &'static str, error: Option<&DaprError>) {
        let (api, peer) = (self.client.identity.api.name(), self.client.identity.address.map(tracing::field::display));
        debug!(api, call = self.name, peer, result, error = error.map(tracing::field::display), "call ended");
    }
}

impl Drop for TrackedCall {
    /// Logs a call that was abandoned because the client disconnected or the call timed out. [`CallTimer`] records the
    /// metric when it is dropped.
    fn drop(&mut self) {
        if self.timer.is_some() {
            self.log_result("given_up", None);
        }
    }
}
