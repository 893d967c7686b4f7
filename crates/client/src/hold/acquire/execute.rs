//! The acquire loop, which retries under new request ids until it has a result that the caller can rely on.

use std::sync::Arc;

use crate::clock::Moment;
use crate::connection::pauses::with_timeout_unless_paused;
use crate::error::Error;
use crate::hold::acquire::call::{AcquireCall, RequestOutcome};
use crate::hold::acquire::phase::Phase;
use crate::hold::acquire::request::{AcquireHandle, AcquireOutcome, AcquireSpec, CancelStateSender, LeaseSpec, Wait};
use crate::hold::inner::ClientInner;
use crate::hold::pending_releases::{PendingRelease, wait_for_releases};
use crate::runtime::with_timeout;
use crate::selection::constants::RELEASE_WAIT;

/// Returns the deadline of a wait that starts now, if it has one.
pub(crate) fn deadline_for_wait(inner: &ClientInner, wait: Wait) -> Option<Moment> {
    match wait {
        Wait::For(duration) => Some(inner.clock.now().after(duration)),
        Wait::Try | Wait::Forever => None,
    }
}

/// Waits for the background releases that must precede the acquire of `spec`. The wait is limited by `call_timeout`,
/// because the caller's timeout applies only to time spent in a lock's queue.
async fn wait_for_background_releases(
    inner: &ClientInner,
    spec: &AcquireSpec,
    releases: &[PendingRelease],
) -> Result<(), Error> {
    if releases.is_empty() {
        return Ok(());
    }
    let timeout = inner.options.call_timeout;
    let released = with_timeout_unless_paused(&inner.clock, timeout, wait_for_releases(releases)).await;
    released.ok_or_else(|| Error::Unavailable {
        message: format!(
            "cannot acquire {}: an earlier background release was not confirmed within {timeout:?}; check the cluster's \
             health, and retry",
            spec.format_names()
        ),
    })
}

/// Acquires `spec`, retrying under a new request id if a grant ends before it can be used. If the request is a
/// conversion (an upgrade or downgrade) and the future is dropped, the outcome of its cancellation is sent to
/// `cancel_tx`.
pub(crate) async fn execute_acquire(
    inner: &Arc<ClientInner>,
    spec: &AcquireSpec,
    wait: Wait,
    wait_deadline: Option<Moment>,
    cancel_tx: Option<&CancelStateSender>,
) -> Result<AcquireOutcome, Error> {
    let releases = inner.pending_releases.preceding(&spec.locks);
    let (background, mut releasing): (Vec<_>, Vec<_>) = releases.into_iter().partition(|release| release.is_background);
    wait_for_background_releases(inner, spec, &background).await?;
    let mut call = AcquireCall::new(inner, spec, wait, wait_deadline);
    let mut retried = false;
    loop {
        // A wait or guard that this task has just dropped may still be present in the cluster's state, so the task
        // would appear to wait for itself.
        let may_self_deadlock = !retried && !spec.actor.is_empty() && inner.spawner.has_tracked_tasks();
        let mut request = AcquireHandle::new(inner, spec, cancel_tx.cloned())?;
        let outcome = match call.send_with_retries(&mut request).await {
            Ok(RequestOutcome::Granted(granted)) => call.confirm_grant(&request, &granted).await?,
            Ok(RequestOutcome::NotGranted(outcome)) => outcome,
            Ok(RequestOutcome::DeadlineExceeded) => return call.cancel_after_timeout(request).await,
            Err(error) => {
                // If no attempt can have taken effect, there is nothing to cancel.
                if !call.is_outcome_unknown() {
                    request.complete();
                }
                return Err(error);
            }
        };
        request.complete();
        if let AcquireOutcome::Busy(busy) = &outcome {
            releasing.retain(|release| busy.holders.iter().any(|holder| holder.token == release.token.0));
        }
        match outcome {
            // The grant ended before it could be used. Retry under a new request id.
            AcquireOutcome::GrantEnded(_) if !matches!(spec.lease, LeaseSpec::Convert(_)) => {}
            AcquireOutcome::Deadlock(_) if may_self_deadlock => {
                retried = true;
                let remaining = wait_deadline.map_or(RELEASE_WAIT, |end| inner.time_until(end).min(RELEASE_WAIT));
                with_timeout(remaining, inner.spawner.wait_for_tracked_tasks()).await;
                if wait_deadline.is_some_and(|end| inner.clock.now() >= end) {
                    // There is no time left to retry, and the cycle may have been caused only by the dropped wait.
                    return Ok(AcquireOutcome::TimedOut);
                }
            }
            AcquireOutcome::Busy(_) if call.phase == Phase::Trying => call.phase = Phase::after_try(spec),
            // The holder is a guard that this client has dropped, and this request reached the cluster before the
            // guard's release did.
            AcquireOutcome::Busy(_) if !retried && !releasing.is_empty() => {
                retried = true;
                with_timeout(RELEASE_WAIT, wait_for_releases(&releasing)).await;
            }
            outcome => return Ok(outcome),
        }
    }
}
