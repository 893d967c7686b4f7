//! Records the result and latency of a call, and writes denied calls to the audit log.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use tokio::time::Instant;

use crate::activity::latency;
use crate::auth::ClientContext;
use crate::error::{CallError, CallResult, status};
use crate::metrics::{self, Api};

/// A call in progress. If it is dropped before it finishes, the call is counted as `given_up`.
pub(crate) struct CallTimer {
    api: Api,
    call: &'static str,
    started_at: Instant,
    /// The label that is recorded when the timer is dropped.
    result: &'static str,
}

impl CallTimer {
    pub(crate) fn start(api: Api, call: &'static str) -> Self {
        Self::with_start_time(deadline_after(Duration::ZERO), api, call)
    }

    pub(crate) fn with_start_time(started_at: Instant, api: Api, call: &'static str) -> Self {
        Self { api, call, started_at, result: "given_up" }
    }

    /// Records the call with a result label, which must come from a small fixed set such as `ok`, `held` and `refused`.
    pub(crate) fn finish_with_label(mut self, result: &'static str) {
        self.result = result;
    }

    /// Records the call under the reason of its error, and writes an audit line if it was denied.
    pub(crate) fn fail(self, client: &ClientContext, error: &CallError) {
        client.audit_if_denied(error, self.call);
        self.finish_with_label(match error {
            // These are results of a working cluster. They have the same labels in the APIs that return them as such.
            CallError::LockBusy { .. } => "held",
            CallError::LockLost { .. } => "lost",
            _ => status::reason(error),
        });
    }

    /// Records the call as successful or failed, depending on `result`.
    pub(crate) fn finish<T>(self, client: &ClientContext, result: &CallResult<T>) {
        match result {
            Ok(_) => self.finish_with_label("ok"),
            Err(error) => self.fail(client, error),
        }
    }
}

impl Drop for CallTimer {
    fn drop(&mut self) {
        let elapsed = deadline_after(Duration::ZERO).saturating_duration_since(self.started_at);
        metrics::record_call(self.api, self.call, self.result, elapsed);
        if is_in_latency_trend(self.call) && self.result != status::RATE_LIMITED {
            latency::record(elapsed);
        }
    }
}

/// Returns whether a call acquires or releases locks without waiting for another client. A renewal may wait for others.
fn is_in_latency_trend(call: &str) -> bool {
    matches!(call, "acquire" | "release" | "hold" | "end_hold" | "close_lease" | "try_lock" | "unlock")
        || matches!(call, "set" | "setnx" | "del" | "delex" | "delifeq" | "expire" | "pexpire")
        || matches!(call, "eval" | "evalsha" | "exec")
}
