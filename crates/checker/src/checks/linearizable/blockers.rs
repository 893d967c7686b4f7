//! Finds the times at which something outside the model may have blocked a lock.
//!
//! The model has only the holders that clients observed. A real lock also denies a try-lock because of a waiter, an
//! unobserved holder, a lock delay or a reservation, and the model would report such a denial as impossible. Denials
//! within these intervals are therefore skipped.

use super::super::facts::Facts;
use super::super::intervals::BusyIntervals;
use super::super::unseen_requests::{self, FOREVER};
use crate::history::{Acquire, Call, Record};

/// Returns the intervals during which something outside the model may have blocked the lock of `records`.
pub(super) fn unobserved_blockers(facts: &Facts<'_>, records: &[&Record]) -> BusyIntervals {
    let lock = records.first().map(|record| &*record.lock);
    let unrecorded = facts.unrecorded_grants.iter().filter(|grant| Some(&*grant.lock) == lock);
    let mut intervals: Vec<_> = unrecorded.map(|grant| (grant.from, grant.until)).collect();
    for record in records {
        let Call::Acquire(acquire) = &record.call else { continue };
        if record.as_grant().is_none() {
            intervals.extend(unseen_requests::intervals(facts, record, acquire));
        } else if acquire.may_block_after_end() || may_inherit_lock_delay(facts, acquire) {
            // A lock delay or a reservation outlasts its grant. Both end in log time, which may lag real time by any
            // amount, so the history has no upper bound on their end.
            intervals.push((record.invoked_at, FOREVER));
        } else if acquire.wait_ms.is_some() {
            // Only its time in the queue is outside the model.
            intervals.push((record.invoked_at, record.completed_at.unwrap_or(FOREVER)));
        }
    }
    BusyIntervals::new(intervals)
}

/// A conversion inherits the lock delay of the grant that it replaces. If no client received that grant, or it is a
/// conversion too, it is assumed to have one.
fn may_inherit_lock_delay(facts: &Facts<'_>, acquire: &Acquire) -> bool {
    let Some(replaced_token) = acquire.replaces else { return false };
    let replaced = facts.tokens.get(&replaced_token).and_then(|history| history.first_acquire()?.as_grant());
    replaced.is_none_or(|(replaced, ..)| replaced.lock_delay_ms > 0 || replaced.replaces.is_some())
}
