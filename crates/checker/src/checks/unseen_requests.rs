//! When a request whose grant no client received may have been queued for its lock, or may have held it.
//!
//! Both checks of denials accept a denial at such a time. An interval that is too long only weakens them, whereas one
//! that is too short reports a violation that did not happen.

use super::facts::Facts;
use crate::clock::Moment;
use crate::history::{Acquire, Api, Record, Response};

pub(super) const FOREVER: Moment = Moment(u64::MAX);
/// How long the cluster remembers that a request has ended (M18).
pub(super) const REQUEST_MEMORY_MS: u64 = 60_000;

/// What a response other than a grant shows about its request.
pub(super) enum Remains {
    /// It was never queued or granted.
    Nothing,
    /// It may have been queued, until the response.
    UntilResponse,
    /// It may be queued or granted at any time after it was sent.
    Undecided,
}

impl Remains {
    pub(super) fn of(record: &Record, acquire: &Acquire) -> Self {
        let only_if_waiting = if acquire.wait_ms.is_some() { Self::UntilResponse } else { Self::Nothing };
        match record.response {
            Response::Held => only_if_waiting,
            // With several attempts or calls, another one may still be waiting for the lock or holding it.
            Response::Failed { .. } if acquire.attempts <= 1 && record.api == Api::LockService => only_if_waiting,
            Response::WaitEnded | Response::Deadlock => Self::UntilResponse,
            _ => Self::Undecided,
        }
    }
}

/// Returns the intervals in which an acquire without a grant may have blocked others, by the history alone.
pub(super) fn intervals(facts: &Facts<'_>, record: &Record, acquire: &Acquire) -> Vec<(Moment, Moment)> {
    let until = |end: Option<Moment>| (record.invoked_at, end.unwrap_or(FOREVER));
    match Remains::of(record, acquire) {
        Remains::Nothing => Vec::new(),
        Remains::UntilResponse => vec![until(record.completed_at)],
        // A cancel does not undo a conversion that was already granted. And if the lease expired before the cancel,
        // its lock delay and minimum hold still apply.
        Remains::Undecided if acquire.replaces.is_some() || acquire.may_block_after_end() => vec![until(None)],
        Remains::Undecided => {
            let ending = acquire.request.and_then(|request| facts.request_endings.get(&request));
            // A frozen node can deliver a call after the cluster has forgotten that its request has ended.
            let forgotten = ending.filter(|_| record.response == Response::Unknown);
            let forgotten = forgotten.map(|ending| (ending.invoked_at.plus_ms(REQUEST_MEMORY_MS), FOREVER));
            forgotten.into_iter().chain([until(ending.and_then(|ending| ending.completed_at))]).collect()
        }
    }
}
