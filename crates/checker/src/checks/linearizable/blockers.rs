//! Finds the times at which something outside the model may have blocked a lock.

use super::super::facts::Facts;
use super::super::intervals::BusyIntervals;
use super::history::END_OF_TIME;
use super::leases::LeaseIndex;
use crate::history::{Call, Record, Response};

/// Returns the intervals during which something outside the model may have blocked the lock: a waiter, a grant whose
/// response was lost or not recorded, a lock delay or a reservation.
pub(super) fn unobserved_blockers(facts: &Facts<'_>, leases: &LeaseIndex<'_>, records: &[&Record]) -> BusyIntervals {
    let lock = records.first().map(|record| &*record.lock);
    let unrecorded = facts.unrecorded_grants.iter().filter(|grant| Some(&*grant.lock) == lock);
    let mut blockers: Vec<_> = unrecorded.map(|grant| (grant.from, grant.until)).collect();
    for record in records {
        let Call::Acquire(acquire) = &record.call else { continue };
        let until = match &record.response {
            // The request may have blocked others while it was waiting. With a lock delay or a minimum hold, it may
            // also block them after its grant has ended.
            Response::Granted { .. } if acquire.may_block_after_end() => END_OF_TIME,
            Response::Granted { .. } if acquire.wait_ms.is_some() => record.completed_at.unwrap_or(END_OF_TIME),
            Response::Granted { .. } => continue,
            Response::Held | Response::Failed { .. } if acquire.wait_ms.is_none() => continue,
            Response::Held | Response::Deadlock | Response::WaitEnded | Response::Failed { .. } => {
                record.completed_at.unwrap_or(END_OF_TIME)
            }
            // The lease may have expired and started a lock delay or a reservation.
            _ if acquire.may_block_after_end() => END_OF_TIME,
            Response::Ended { .. } => record.completed_at.unwrap_or(END_OF_TIME),
            _ => acquire.request.and_then(|request| leases.canceled_at(request)).unwrap_or(END_OF_TIME),
        };
        blockers.push((record.invoked_at, until));
    }
    // A conversion inherits the lock delay of the grant it replaced. If that grant is unknown or itself a
    // conversion, assume that it has one.
    let delayed = |record: &&&Record| {
        let replaced = record.as_grant().and_then(|(acquire, ..)| acquire.replaces);
        replaced.is_some_and(|replaced| {
            let before = facts.tokens.get(&replaced).and_then(|history| history.first_acquire()?.as_grant());
            before.is_none_or(|(before, ..)| before.lock_delay_ms > 0 || before.replaces.is_some())
        })
    };
    blockers.extend(records.iter().filter(delayed).map(|record| (record.invoked_at, END_OF_TIME)));
    BusyIntervals::new(blockers)
}
