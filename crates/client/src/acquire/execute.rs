//! Acquires locks: it asks under new request ids until there is an answer that the caller can count on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::acquire::call::{AcquireCall, RequestOutcome};
use crate::acquire::request::{AcquireOutcome, AcquireSpec, CancelStateSender, LeaseSpec, Request, Wait};
use crate::clock::Moment;
use crate::error::Error;
use crate::lease::in_flight_releases::any_holder_has_token;
use crate::lease::inner::Inner;
use crate::runtime::with_timeout;

/// How long to wait until locks and requests that were dropped are given back. Only after that, a deadlock or a held
/// lock is believed.
const CLEANUP_WAIT_MAX: Duration = Duration::from_secs(3);

/// Returns when the caller gives up, counted from now.
pub(crate) fn deadline_for_wait(inner: &Inner, wait: Wait) -> Option<Moment> {
    match wait {
        Wait::For(duration) => Some(inner.clock.now().after(duration)),
        Wait::Try | Wait::Forever => None,
    }
}

/// Waits for this client's pending background releases of the locks in `spec`. This is not queueing, so `call_timeout`
/// limits it, and not the caller's wait.
async fn wait_for_background_releases(inner: &Inner, spec: &AcquireSpec) -> Result<(), Error> {
    let Some(released) = inner.background_releases.completion(&spec.locks) else { return Ok(()) };
    let timeout = inner.options.call_timeout;
    with_timeout(timeout, released).await.ok_or_else(|| Error::Unavailable {
        message: format!(
            "the background release of {} was not confirmed within {timeout:?}: check the cluster's health, and retry",
            spec.names()
        ),
    })
}

/// Acquires `spec`. If a grant has ended before it could be used, it asks again under a new id. `fate` tells what
/// becomes of a convert whose future is dropped.
pub(crate) async fn execute_acquire(
    inner: &Arc<Inner>,
    spec: &AcquireSpec,
    wait: Wait,
    wait_deadline: Option<Moment>,
    cancel_tx: Option<&CancelStateSender>,
) -> Result<AcquireOutcome, Error> {
    wait_for_background_releases(inner, spec).await?;
    let mut call = AcquireCall::new(inner, spec, wait, wait_deadline);
    let mut retried = false;
    loop {
        // A wait or guard that the same task has just dropped may still stand in the tables of the cluster. Then the
        // task would wait for itself.
        let may_self_deadlock = !retried && !spec.actor.is_empty() && inner.spawner.has_tracked_tasks();
        let releasing = if retried { BTreeSet::new() } else { inner.in_flight_releases.snapshot() };
        let mut request = Request::new(inner, spec, cancel_tx.cloned())?;
        let request_outcome = match call.send_with_retries(&mut request).await {
            Ok(request_outcome) => request_outcome,
            Err(error) => {
                // If nothing can have happened, there is nothing to cancel.
                if !call.is_outcome_unknown() {
                    request.complete();
                }
                return Err(error);
            }
        };
        let outcome = match request_outcome {
            RequestOutcome::Granted(granted) => {
                let outcome = call.confirm_grant(&request, &granted).await?;
                request.complete();
                outcome
            }
            RequestOutcome::DeadlineExceeded => return call.cancel_after_timeout(request).await,
            RequestOutcome::NotGranted(outcome) => {
                request.complete();
                outcome
            }
        };
        match outcome {
            // The grant ended before it could be used. A new id asks for a new one.
            AcquireOutcome::Ended(_) if !matches!(spec.lease, LeaseSpec::Convert(_)) => {}
            AcquireOutcome::Deadlock(_) if may_self_deadlock => {
                retried = true;
                let remaining =
                    wait_deadline.map_or(CLEANUP_WAIT_MAX, |end| end.since(inner.clock.now()).min(CLEANUP_WAIT_MAX));
                with_timeout(remaining, inner.spawner.wait_for_tracked_tasks()).await;
                if wait_deadline.is_some_and(|end| inner.clock.now() >= end) {
                    // There is no time to ask again, and the cycle may have been the dropped wait alone.
                    return Ok(AcquireOutcome::TimedOut);
                }
            }
            // A guard that was dropped before still holds it: its release was sent after this request.
            AcquireOutcome::Held(held) if any_holder_has_token(&held.holders, &releasing) => {
                retried = true;
                with_timeout(CLEANUP_WAIT_MAX, inner.in_flight_releases.wait_until_released(&held.holders)).await;
            }
            outcome => return Ok(outcome),
        }
    }
}
