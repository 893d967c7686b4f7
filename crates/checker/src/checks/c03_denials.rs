//! C3: denials are linearizable too. A try-lock may return "held" only if, at some point during the call, the lock may
//! have had a holder, a waiter, a reservation or an active lock delay.
//!
//! Denials are not necessarily logged, so this check is based on the client history. It uses the log only for requests
//! whose outcome the client never received.

use std::collections::BTreeMap;

use super::facts::{Facts, TokenHistory};
use super::intervals::BusyIntervals;
use super::report::{Invariant::C3, Report};
use super::unseen_requests::{self, FOREVER, Remains};
use crate::clock::Moment;
use crate::history::{Acquire, Call, Mode, Record, Response};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let busy = busy_intervals(facts);
    for record in facts.records {
        let (Call::Acquire(acquire), Response::Held) = (&record.call, &record.response) else { continue };
        let Record { lock, invoked_at, completed_at: Some(completed_at), .. } = record else { continue };
        // A multi-lock request may have been denied because of one of its other locks.
        if acquire.lock_count > 1 {
            continue;
        }
        let held = busy.get(&**lock).is_some_and(|intervals| intervals.overlaps(*invoked_at, *completed_at));
        report.check(C3, held, || {
            let message =
                format!("{lock}: a try-lock from {invoked_at} to {completed_at} was denied, but the lock was free");
            (message, [facts.outline_of_grant_before(record.lock.as_ref(), *invoked_at), vec![record]].concat())
        });
    }
}

fn busy_intervals<'a>(facts: &Facts<'a>) -> BTreeMap<&'a str, BusyIntervals> {
    let superseded = superseded_times(facts);
    let mut busy: BTreeMap<&str, Vec<(Moment, Moment)>> = BTreeMap::new();
    for record in facts.records {
        let Call::Acquire(acquire) = &record.call else { continue };
        let busy = busy.entry(&record.lock).or_default();
        match (&record.response, Remains::of(record, acquire), facts.log.request_ends.as_ref().zip(acquire.request)) {
            (Response::Granted { token, .. }, ..) => {
                let ended = facts.tokens.get(token).map_or(FOREVER, |history| observed_end_bound(facts, history));
                let ended = if acquire.may_block_after_end() { FOREVER } else { ended };
                busy.push((record.invoked_at, ended.min(superseded.get(token).copied().unwrap_or(FOREVER))));
            }
            // The client never received the outcome, but the log has the end of the request.
            (_, Remains::Undecided, Some((request_ends, request))) => {
                busy.extend(request_ends.get(&request).map(|(end, may_delay)| {
                    // A conversion inherits the lock delay of the grant it replaces.
                    let delays = *may_delay && (acquire.lock_delay_ms > 0 || acquire.replaces.is_some());
                    (record.invoked_at, if delays || acquire.min_hold_ms > 0 { FOREVER } else { *end })
                }));
            }
            _ => busy.extend(unseen_requests::intervals(facts, record, acquire)),
        }
    }
    for grant in facts.unrecorded_grants {
        busy.entry(&grant.lock).or_default().push((grant.from, grant.until));
    }
    busy.into_iter().map(|(lock, intervals)| (lock, BusyIntervals::new(intervals))).collect()
}

/// Returns the time by which a grant had definitely ended, based on the responses to its holder's calls and to
/// force-releases.
fn observed_end_bound(facts: &Facts<'_>, token_history: &TokenHistory<'_>) -> Moment {
    let ended = |record: &Record| {
        let has_ended = match record.response {
            Response::Released(_) | Response::Closed(_) | Response::Cancelled => true,
            // A conversion replaced the grant.
            Response::Granted { .. } => matches!(&record.call, Call::Acquire(_)),
            _ => false,
        };
        record.completed_at.filter(|_| has_ended)
    };
    facts.calls_ending_grant(token_history).filter_map(ended).min().unwrap_or(FOREVER)
}

/// Returns an upper bound on each grant's end time, by token: the earliest time at which a later exclusive grant of the
/// same lock completed.
fn superseded_times(facts: &Facts<'_>) -> BTreeMap<u64, Moment> {
    let mut earliest: BTreeMap<&str, Moment> = BTreeMap::new();
    let mut superseded = BTreeMap::new();
    for (token, record) in facts.acquires().rev() {
        let Some((Acquire { mode, .. }, ..)) = record.as_grant() else { continue };
        if let Some(at) = earliest.get(&*record.lock) {
            superseded.insert(token, *at);
        }
        if let (Mode::Exclusive, Some(completed_at)) = (mode, record.completed_at) {
            let at = earliest.entry(&record.lock).or_insert(completed_at);
            *at = (*at).min(completed_at);
        }
    }
    superseded
}
