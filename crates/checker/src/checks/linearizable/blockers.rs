//! Finds the times at which something outside the model may have blocked a lock.
//!
//! The model has only the holders that clients observed. A real lock also denies a try-lock because of a waiter, an
//! unobserved holder, a lock delay or a reservation, and the model would report such a denial as impossible. Denials
//! within these intervals are therefore skipped. An interval that is too long only weakens the check, whereas one that
//! is too short reports a violation that did not happen.

use super::super::facts::Facts;
use super::super::intervals::BusyIntervals;
use super::leases::LeaseIndex;
use crate::clock::Moment;
use crate::history::{Acquire, Call, Record, Response};

const END_OF_TIME: Moment = Moment(u64::MAX);

/// What the response to an acquire shows about its request.
#[derive(Clone, Copy)]
enum AcquireOutcome {
    /// The client received the grant, so the model has it.
    Granted,
    /// The request was denied or rejected. It was not granted, but may have been queued first if it could wait.
    Denied,
    /// The wait timed out or would have deadlocked. The request was not granted, and is no longer queued.
    WaitEnded,
    /// The request had been queued or granted, and that was over before the client received a grant.
    Ended,
    /// The request may be queued or granted at any time after it was sent.
    Unknown,
}

impl AcquireOutcome {
    fn of(response: &Response) -> Self {
        match response {
            Response::Granted { .. } => Self::Granted,
            Response::Held | Response::Failed { .. } => Self::Denied,
            Response::Deadlock | Response::WaitEnded => Self::WaitEnded,
            Response::Ended { .. } => Self::Ended,
            _ => Self::Unknown,
        }
    }

    fn may_have_been_granted(self) -> bool {
        match self {
            Self::Granted | Self::Ended | Self::Unknown => true,
            Self::Denied | Self::WaitEnded => false,
        }
    }
}

/// Returns the intervals during which something outside the model may have blocked the lock of `records`.
pub(super) fn unobserved_blockers(facts: &Facts<'_>, leases: &LeaseIndex<'_>, records: &[&Record]) -> BusyIntervals {
    let lock = records.first().map(|record| &*record.lock);
    let unrecorded = facts.unrecorded_grants.iter().filter(|grant| Some(&*grant.lock) == lock);
    let mut intervals: Vec<_> = unrecorded.map(|grant| (grant.from, grant.until)).collect();
    for record in records {
        let Call::Acquire(acquire) = &record.call else { continue };
        if let Some(until) = may_block_until(facts, leases, record, acquire) {
            intervals.push((record.invoked_at, until));
        }
    }
    BusyIntervals::new(intervals)
}

/// Returns until when an acquire may have blocked others, other than as a holder in the model. `None` if it never did.
fn may_block_until(facts: &Facts<'_>, leases: &LeaseIndex<'_>, record: &Record, acquire: &Acquire) -> Option<Moment> {
    let outcome = AcquireOutcome::of(&record.response);
    // A lock delay or a reservation outlasts its grant. Both end in log time, which may lag real time by any amount, so
    // the history has no upper bound on their end.
    if outcome.may_have_been_granted() && acquire.may_block_after_end() {
        return Some(END_OF_TIME);
    }
    let responded_at = record.completed_at.unwrap_or(END_OF_TIME);
    match outcome {
        AcquireOutcome::Granted if may_inherit_lock_delay(facts, acquire) => Some(END_OF_TIME),
        // Only its time in the queue is outside the model, and a try-lock is never queued.
        AcquireOutcome::Granted | AcquireOutcome::Denied => acquire.wait_ms.is_some().then_some(responded_at),
        AcquireOutcome::WaitEnded | AcquireOutcome::Ended => Some(responded_at),
        // The client may have died, and only a completed cancel shows that the request is gone.
        AcquireOutcome::Unknown => {
            let canceled_at = acquire.request.and_then(|request| leases.canceled_at(request));
            Some(canceled_at.unwrap_or(END_OF_TIME))
        }
    }
}

/// A conversion inherits the lock delay of the grant that it replaces. If no client received that grant, or it is a
/// conversion too, it is assumed to have one.
fn may_inherit_lock_delay(facts: &Facts<'_>, acquire: &Acquire) -> bool {
    let Some(replaced_token) = acquire.replaces else { return false };
    let replaced = facts.tokens.get(&replaced_token).and_then(|history| history.first_acquire()?.as_grant());
    replaced.is_none_or(|(replaced, ..)| replaced.lock_delay_ms > 0 || replaced.replaces.is_some())
}
