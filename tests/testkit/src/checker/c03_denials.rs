//! C3: denials are linearizable too. A try-lock may return "held" only if, at some point during the call, the lock may
//! have had a holder, a waiter, a reservation or an active lock delay.
//!
//! Denials are not necessarily logged, so this check is based on the client history. It uses the log only for requests
//! whose outcome the client never received.

use std::collections::BTreeMap;

use leasehold_state_machine::{Mode, RequestId};

use super::entry_times::LatestApplyTimes;
use super::facts::{Facts, TokenHistory};
use super::intervals::BusyIntervals;
use super::replay::RequestEnd;
use super::report::{Invariant::C3, Report};
use crate::clock::Moment;
use crate::history::{Acquire, Call, Record, Response};

const FOREVER: Moment = Moment(u64::MAX);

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
            format!("{lock}: a try-lock from {invoked_at} to {completed_at} was denied, but the lock was free")
        });
    }
}

fn busy_intervals<'a>(facts: &Facts<'a>) -> BTreeMap<&'a str, BusyIntervals> {
    let superseded = superseded_times(facts);
    let (cancelled, request_ends) = (facts.cancel_times(), request_end_times(facts));
    // If the client never received the outcome, take the end of the request from the log.
    let unobserved_end = |acquire: &Acquire| match (&request_ends, acquire.request) {
        (Some(request_ends), Some(request)) => request_ends.get(&request).map(|(end, may_delay)| {
            // A conversion inherits the lock delay of the grant it replaces.
            let delays = *may_delay && (acquire.lock_delay_ms > 0 || acquire.replaces.is_some());
            if delays || acquire.min_hold_ms > 0 { FOREVER } else { *end }
        }),
        // Without the log, a completed cancel marks the end of the request, except in two cases. A cancel does not undo
        // a conversion that was already granted. And if the lease expired before the cancel, its lock delay and
        // minimum hold still apply.
        _ if acquire.replaces.is_some() || acquire.may_block_after_end() => Some(FOREVER),
        (_, request) => request.and_then(|request| cancelled.get(&request).copied()).or(Some(FOREVER)),
    };
    let mut busy: BTreeMap<&str, Vec<(Moment, Moment)>> = BTreeMap::new();
    for record in facts.records {
        let Call::Acquire(acquire) = &record.call else { continue };
        let end = match &record.response {
            Response::Granted { token, .. } => {
                let ended = facts.tokens.get(token).map_or(FOREVER, |history| observed_end_bound(facts, history));
                let ended = if acquire.may_block_after_end() { FOREVER } else { ended };
                Some(ended.min(superseded.get(token).copied().unwrap_or(FOREVER)))
            }
            // One attempt failed, but another may still be waiting for the lock or holding it.
            Response::Failed { .. } if acquire.attempts > 1 => unobserved_end(acquire),
            Response::Held | Response::Failed { .. } if acquire.wait_ms.is_none() => None,
            Response::WaitEnded | Response::Deadlock | Response::Failed { .. } => record.completed_at,
            _ => unobserved_end(acquire),
        };
        if let Some(end) = end {
            busy.entry(&record.lock).or_default().push((record.invoked_at, end));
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

/// Returns, for each request, a time by which it had stopped waiting for or holding the lock according to the log, and
/// whether a lock delay may follow. A request that is missing from the map never blocked another. Returns `None` if
/// there is no replayed log.
fn request_end_times(facts: &Facts<'_>) -> Option<BTreeMap<RequestId, (Moment, bool)>> {
    let replay = facts.replay.as_ref()?;
    let apply_times = LatestApplyTimes::from_facts(facts);
    let end_time = |end: RequestEnd| end.index.and_then(|index| apply_times.upper_bound(index)).unwrap_or(FOREVER);
    let ends = replay.ends_by_request().into_iter();
    Some(ends.map(|(request, end)| (request, (end_time(end), end.may_start_lock_delay))).collect())
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Fixture, default_acquire, granted_outcome, request_id};
    use super::*;

    fn with_denial(fixture: Fixture, sent: u64, done: u64) -> Fixture {
        fixture.with_call("a", sent, Some(done), Call::Acquire(default_acquire(900 + sent)), Response::Held)
    }

    fn released_lock_fixture() -> Fixture {
        Fixture::default().with_grant("a", 1, 0, 10).with_release("a", 1, 50, 60)
    }

    #[test]
    fn denial_while_lock_may_be_held_passes() {
        let fixture = with_denial(with_denial(released_lock_fixture(), 5, 6), 59, 70);
        with_denial(fixture.with_grant("a", 2, 80, 90), 75, 81).assert_holds(C3);
    }

    #[test]
    fn denial_of_free_lock_is_detected() {
        with_denial(released_lock_fixture(), 61, 70).assert_violated(C3, &["default/a", "was denied", "0.061000 s"]);
        let between = released_lock_fixture().with_grant("a", 2, 80, 90);
        with_denial(between, 65, 79).assert_violated(C3, &["was denied"]);
    }

    /// One of two attempts failed while the other kept waiting.
    #[test]
    fn retried_request_with_one_failed_attempt_justifies_denial() {
        let failed = |attempts| {
            let wait = Acquire { wait_ms: Some(1_000), attempts, ..default_acquire(5) };
            let failed = Response::Failed { error: "BEHIND".into() };
            with_denial(Fixture::default().with_call("a", 0, Some(90), Call::Acquire(wait), failed), 100, 110)
        };
        failed(2).assert_holds(C3);
        failed(1).assert_violated(C3, &["was denied"]);
    }

    #[test]
    fn superseded_grant_does_not_justify_denial() {
        let expired = Fixture::default()
            .with_grant("a", 1, 0, 10)
            .with_grant("a", 2, 2_000, 2_010)
            .with_release("a", 2, 2_020, 2_030);
        with_denial(expired, 2_040, 2_050).assert_violated(C3, &["was denied"]);
    }

    #[test]
    fn unreleased_lease_or_lock_delay_justifies_any_later_denial() {
        with_denial(Fixture::default().with_grant("a", 1, 0, 10), 90_000, 90_001).assert_holds(C3);
        let delayed = Fixture::default().with_custom_grant("a", 1, 0, 10, |acquire| acquire.lock_delay_ms = 500);
        with_denial(delayed.with_force_release("a", 1, 20, 30), 40, 50).assert_holds(C3);
    }

    #[test]
    fn waiter_justifies_denial_until_wait_ends() {
        let wait = || Acquire { wait_ms: Some(1_000), ..default_acquire(5) };
        let ended = Fixture::default().with_call("a", 0, Some(100), Call::Acquire(wait()), Response::WaitEnded);
        with_denial(ended, 90, 95).assert_holds(C3);
        let unknown = || Fixture::default().with_call("a", 0, Some(100), Call::Acquire(wait()), Response::Unknown);
        with_denial(unknown(), 500, 510).assert_holds(C3);
        let cancelled = unknown().with_call("a", 100, Some(200), Call::Cancel(request_id(5)), Response::Cancelled);
        with_denial(cancelled, 500, 510).assert_violated(C3, &["was denied"]);
    }

    /// The client was killed, so only the log shows when its lease expired.
    #[test]
    fn unobserved_grant_justifies_denial_until_it_ends_in_log() {
        let log = || {
            let log = Fixture::default()
                .log_bootstrap()
                .log_acquire(10, "a", 1, None, granted_outcome("a", 1))
                .log_tick(1_010);
            let log = log
                .log_acquire(1_020, "b", 2, None, granted_outcome("b", 2))
                .log_release(1_030, "b", 2, true)
                .finish_node_log(1);
            let log = log.with_grant("b", 2, 1_015, 1_025).with_release("b", 2, 1_028, 1_040);
            log.with_call("a", 5, None, Call::Acquire(default_acquire(1)), Response::Unknown)
        };
        with_denial(log(), 1_024, 1_030).assert_holds_with_valid_log(C3);
        with_denial(log(), 1_026, 1_030).assert_violated(C3, &["default/a", "was denied"]);
        let never_logged = log().with_call("c", 1_000, None, Call::Acquire(default_acquire(3)), Response::Unknown);
        let denied = never_logged.with_call("c", 1_005, Some(1_010), Call::Acquire(default_acquire(4)), Response::Held);
        denied.assert_violated(C3, &["default/c", "was denied"]);
    }

    /// By the time of the cancel, the lease had expired and the lock delay had started.
    #[test]
    fn lock_delay_of_canceled_request_justifies_denial() {
        let delayed = Acquire { lock_delay_ms: 1_400, ..default_acquire(5) };
        let unknown = Fixture::default().with_call("a", 0, None, Call::Acquire(delayed), Response::Unknown);
        let cancelled = unknown.with_call("a", 1_300, Some(1_310), Call::Cancel(request_id(5)), Response::Cancelled);
        with_denial(cancelled, 1_600, 1_610).assert_holds(C3);
    }

    /// The upgrade had already been granted when its cancel arrived (found by simulation seed 2751).
    #[test]
    fn canceled_conversion_with_unknown_outcome_justifies_denial() {
        let convert = Acquire { wait_ms: Some(1_000), replaces: Some(1), ..default_acquire(5) };
        let unknown = Fixture::default().with_grant("a", 1, 0, 10).with_call(
            "a",
            20,
            None,
            Call::Acquire(convert),
            Response::Unknown,
        );
        let cancelled = unknown.with_call("a", 100, Some(200), Call::Cancel(request_id(5)), Response::Cancelled);
        with_denial(cancelled.with_release("a", 1, 210, 220), 500, 510).assert_holds(C3);
    }
}
