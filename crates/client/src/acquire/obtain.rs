//! Acquires locks: it asks under new request ids until there is an answer that the caller can count on.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::acquire::ask::{Ask, Asked};
use crate::acquire::request::{AcquireSpec, FateSender, LeaseSpec, Obtained, Request, Wait};
use crate::clock::Moment;
use crate::error::Error;
use crate::lease::inner::Inner;
use crate::lease::returning::is_one_of;
use crate::runtime::within;

/// How long to wait until locks and requests that were dropped are given back. Only after that, a deadlock or a held
/// lock is believed.
const DROPPED_MAX: Duration = Duration::from_secs(3);

/// Returns when the caller gives up, counted from now.
pub(crate) fn give_up_at(inner: &Inner, wait: Wait) -> Option<Moment> {
    match wait {
        Wait::For(span) => Some(inner.clock.now().after(span)),
        Wait::Try | Wait::Forever => None,
    }
}

/// Waits for this client's pending background releases of the locks in `spec`. This is not queueing, so `call_timeout`
/// limits it, and not the caller's wait.
async fn await_background_releases(inner: &Inner, spec: &AcquireSpec) -> Result<(), Error> {
    let Some(released) = inner.background_releases.completion(&spec.locks) else { return Ok(()) };
    let timeout = inner.options.call_timeout;
    within(timeout, released).await.ok_or_else(|| Error::Unavailable {
        message: format!(
            "the background release of {} was not confirmed within {timeout:?}: check the cluster's health, and retry",
            spec.names()
        ),
    })
}

/// Acquires `spec`. If a grant has ended before it could be used, it asks again under a new id. `fate` tells what
/// becomes of a convert whose future is dropped.
pub(crate) async fn obtain(
    inner: &Arc<Inner>,
    spec: &AcquireSpec,
    wait: Wait,
    give_up: Option<Moment>,
    fate: Option<&FateSender>,
) -> Result<Obtained, Error> {
    await_background_releases(inner, spec).await?;
    let mut ask = Ask::new(inner, spec, wait, give_up);
    let mut asked_again = false;
    loop {
        // A wait or guard that the same task has just dropped may still stand in the tables of the cluster. Then the
        // task would wait for itself.
        let may_wait_for_itself = !asked_again && !spec.actor.is_empty() && inner.spawner.has_errands();
        let returning = if asked_again { BTreeSet::new() } else { inner.returning.now() };
        let mut request = Request::new(inner, spec, fate.cloned())?;
        let asked = match ask.until_answered(&mut request).await {
            Ok(asked) => asked,
            Err(error) => {
                // If nothing can have happened, there is nothing to cancel.
                if !ask.is_in_doubt() {
                    request.settle();
                }
                return Err(error);
            }
        };
        let obtained = match asked {
            Asked::Granted(granted) => {
                let obtained = ask.confirmed(&request, &granted).await?;
                request.settle();
                obtained
            }
            Asked::GiveUp => return ask.given_up(request).await,
            Asked::Answered(obtained) => {
                request.settle();
                obtained
            }
        };
        match obtained {
            // The grant ended before it could be used. A new id asks for a new one.
            Obtained::Ended(_) if !matches!(spec.lease, LeaseSpec::Convert(_)) => {}
            Obtained::Deadlock(_) if may_wait_for_itself => {
                asked_again = true;
                let left = give_up.map_or(DROPPED_MAX, |end| end.since(inner.clock.now()).min(DROPPED_MAX));
                within(left, inner.spawner.errands_done()).await;
                if give_up.is_some_and(|end| inner.clock.now() >= end) {
                    // There is no time to ask again, and the cycle may have been the dropped wait alone.
                    return Ok(Obtained::TimedOut);
                }
            }
            // A guard that was dropped before still holds it: its release was sent after this request.
            Obtained::Held(held) if is_one_of(&held.holders, &returning) => {
                asked_again = true;
                within(DROPPED_MAX, inner.returning.have_returned(&held.holders)).await;
            }
            obtained => return Ok(obtained),
        }
    }
}
