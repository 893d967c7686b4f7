//! Counts and logs every call once, even if its caller does not wait for the answer.

use leasehold_state_machine::{Denied, Refusal};
use tracing::debug;

use super::caller::Caller;
use super::error::DaprError;
use crate::calls::Call;

/// A call that did not end yet.
pub(super) struct CountedCall {
    call: Option<Call>,
    caller: Caller,
    name: &'static str,
}

impl CountedCall {
    pub(super) fn begin(caller: Caller, name: &'static str) -> Self {
        Self { call: Some(Call::begin(caller.who.door, name)), caller, name }
    }

    pub(super) fn caller(&self) -> &Caller {
        &self.caller
    }

    pub(super) fn end(mut self, result: &'static str) {
        self.log(result, None);
        if let Some(call) = self.call.take() {
            call.end(result);
        }
    }

    /// Ends a call whose token is missing or unknown.
    pub(super) fn deny(self, has_token: bool) {
        let why = if has_token { Denied::Unknown } else { Denied::Unnamed };
        self.caller.who.note(&Refusal::Denied(why).into(), self.name);
        self.end("unauthenticated");
    }

    pub(super) fn fail(mut self, error: &DaprError) {
        let result = error.reason();
        self.log(result, Some(error));
        if let Some(error) = error.failed_call() {
            self.caller.who.note(error, self.name);
        }
        if let Some(call) = self.call.take() {
            call.end(result);
        }
    }

    fn log(&self, result: &'static str, error: Option<&DaprError>) {
        let (door, peer) = (self.caller.who.door.name(), self.caller.who.address.map(tracing::field::display));
        debug!(door, call = self.name, peer, result, error = error.map(tracing::field::display), "call ended");
    }
}

impl Drop for CountedCall {
    /// The caller has gone, or the call took too long. [`Call`] counts itself as given up.
    fn drop(&mut self) {
        if self.call.is_some() {
            self.log("given_up", None);
        }
    }
}
