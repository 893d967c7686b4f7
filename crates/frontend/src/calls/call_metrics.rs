//! Counts and times one call, and writes a denied one to the audit log.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use tokio::time::Instant;

use crate::auth::Caller;
use crate::error::{CallError, status};
use crate::metrics::{self, Door};

/// A call that began. If it is dropped before its end, it counts as given up by its caller.
pub(crate) struct Call {
    door: Door,
    call: &'static str,
    began: Instant,
    ended: bool,
}

impl Call {
    pub(crate) fn begin(door: Door, call: &'static str) -> Self {
        Self::begun_at(deadline_after(Duration::ZERO), door, call)
    }

    pub(crate) fn begun_at(began: Instant, door: Door, call: &'static str) -> Self {
        Self { door, call, began, ended: false }
    }

    /// Counts the call with its result, which must be one of a few words: `ok`, `held`, `refused`, …
    pub(crate) fn end(mut self, result: &'static str) {
        self.count(result);
    }

    /// Counts the call as failed, with the reason of its error. A caller without the right to it is noted.
    pub(crate) fn fail(self, caller: &Caller, error: &CallError) {
        caller.note(error, self.call);
        self.end(status::reason(error));
    }

    /// Counts the call as done or failed.
    pub(crate) fn finish<T>(self, caller: &Caller, result: &Result<T, CallError>) {
        match result {
            Ok(_) => self.end("ok"),
            Err(error) => self.fail(caller, error),
        }
    }

    fn count(&mut self, result: &'static str) {
        self.ended = true;
        let took = deadline_after(Duration::ZERO).saturating_duration_since(self.began);
        metrics::record_call(self.door, self.call, result, took);
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        if !self.ended {
            self.count("given_up");
        }
    }
}
