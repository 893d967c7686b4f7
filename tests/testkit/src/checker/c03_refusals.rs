//! C3: refusals are linearizable too. A try that is told "held" needs a moment between its call and its answer at which
//! somebody may have held the lock, or have waited for it, or its lock-delay may have run. Such answers need not be in
//! the log, so the clients' histories say; the log says only what became of requests whose clients never heard of it.

use std::collections::BTreeMap;

use leasehold_state_machine::{Mode, RequestId};

use super::facts::{Facts, Seen};
use super::replay::Over;
use super::report::{Invariant::C3, Report};
use super::witnesses::Applied;
use crate::clock::Moment;
use crate::history::{Acquire, Call, Record, Response};

/// From when until when a lock may have been in the way of others.
type Interval = (Moment, Moment);

const EVER: Moment = Moment(u64::MAX);

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let mut busy = intervals(facts);
    for intervals in busy.values_mut() {
        intervals.sort_unstable();
        // Each now ends when the last of those that began no later has ended.
        let mut last = Moment::default();
        for (_, end) in intervals.iter_mut() {
            last = last.max(*end);
            *end = last;
        }
    }
    for record in facts.records {
        let (Call::Acquire(acquire), Response::Held, Some(complete)) =
            (&record.call, &record.response, record.complete)
        else {
            continue;
        };
        // Of several locks another one may have been held.
        if acquire.locks > 1 {
            continue;
        }
        let of_lock = busy.get(&*record.lock).map_or(&[][..], Vec::as_slice);
        let begun = of_lock.partition_point(|(begin, _)| *begin <= complete);
        let held = begun.checked_sub(1).is_some_and(|last| of_lock[last].1 >= record.invoke);
        report.hold(C3, held, || {
            format!(
                "{}: a try from {} to {complete} was told held, and nobody held it then",
                record.lock, record.invoke
            )
        });
    }
}

fn intervals<'a>(facts: &Facts<'a>) -> BTreeMap<&'a str, Vec<Interval>> {
    let overtaken = overtaken(facts);
    let (cancelled, over) = (cancelled(facts), over(facts));
    // Of what its client never heard, the log says what became.
    let became = |acquire: &Acquire| match (&over, acquire.request) {
        (Some(over), Some(request)) => over.get(&request).map(|(end, may_delay)| {
            // A convert keeps the lock-delay of what it replaced.
            let delays = *may_delay && (acquire.lock_delay_ms > 0 || acquire.replaces.is_some());
            if delays { EVER } else { *end }
        }),
        // A cancel keeps a convert that was granted, under a token that nobody was told; a lease may have run
        // out before.
        _ if acquire.replaces.is_some() || acquire.lock_delay_ms > 0 => Some(EVER),
        (_, request) => request.and_then(|request| cancelled.get(&request).copied()).or(Some(EVER)),
    };
    let mut busy: BTreeMap<&str, Vec<Interval>> = BTreeMap::new();
    for record in facts.records {
        let Call::Acquire(acquire) = &record.call else { continue };
        let end = match &record.response {
            Response::Granted { token, .. } => {
                let ended = facts.seen.get(token).map_or(EVER, |seen| given_up(facts, seen));
                let ended = if acquire.lock_delay_ms > 0 { EVER } else { ended };
                Some(ended.min(overtaken.get(token).copied().unwrap_or(EVER)))
            }
            // One send has failed, and another one may wait or hold.
            Response::Failed { .. } if acquire.attempts > 1 => became(acquire),
            Response::Held | Response::Failed { .. } if acquire.wait_ms.is_none() => None,
            Response::WaitEnded | Response::Deadlock | Response::Failed { .. } => record.complete,
            _ => became(acquire),
        };
        if let Some(end) = end {
            busy.entry(&record.lock).or_default().push((record.invoke, end));
        }
    }
    busy
}

/// By when a grant had certainly ended by what its holder, or somebody with force, was answered.
fn given_up(facts: &Facts<'_>, seen: &Seen<'_>) -> Moment {
    let ended = |record: &Record| {
        let over = match record.response {
            Response::Released(_) | Response::Closed(_) | Response::Cancelled => true,
            // It was replaced.
            Response::Granted { .. } => matches!(&record.call, Call::Acquire(_)),
            _ => false,
        };
        record.complete.filter(|_| over)
    };
    facts.gave_up(seen).filter_map(ended).min().unwrap_or(EVER)
}

/// By when a grant had certainly ended because a later one that excludes it was answered.
fn overtaken(facts: &Facts<'_>) -> BTreeMap<u64, Moment> {
    let mut earliest: BTreeMap<&str, Moment> = BTreeMap::new();
    let mut overtaken = BTreeMap::new();
    for (token, seen) in facts.seen.iter().rev() {
        let Some(record) = seen.acquire() else { continue };
        let Some((Acquire { mode, .. }, ..)) = record.granted() else { continue };
        if let Some(at) = earliest.get(&*record.lock) {
            overtaken.insert(*token, *at);
        }
        if let (Mode::Exclusive, Some(complete)) = (mode, record.complete) {
            let at = earliest.entry(&record.lock).or_insert(complete);
            *at = (*at).min(complete);
        }
    }
    overtaken
}

/// By when a request's wait or grant had certainly ended because its cancel was answered.
fn cancelled(facts: &Facts<'_>) -> BTreeMap<RequestId, Moment> {
    let answered = |record: &Record| match (&record.call, &record.response, record.complete) {
        (Call::Cancel(request), Response::Cancelled, Some(complete)) => Some((*request, complete)),
        _ => None,
    };
    facts.records.iter().filter_map(answered).collect()
}

/// By when each request neither waited nor held any more, as the log has it, and whether a lock-delay may follow. One
/// that is not there was never in anybody's way. None: the log is not known.
fn over(facts: &Facts<'_>) -> Option<BTreeMap<RequestId, (Moment, bool)>> {
    let replay = facts.replay.as_ref()?;
    let applied = Applied::of(facts);
    let end = |over: Over| over.index.and_then(|index| applied.latest(index)).unwrap_or(EVER);
    Some(replay.over().into_iter().map(|(request, over)| (request, (end(over), over.may_delay))).collect())
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Fixture, call, grants, request};
    use super::*;

    fn refused(fixture: Fixture, sent: u64, done: u64) -> Fixture {
        fixture.call("a", sent, Some(done), Call::Acquire(call(900 + sent)), Response::Held)
    }

    fn held_then_released() -> Fixture {
        Fixture::default().granted("a", 1, 0, 10).released("a", 1, 50, 60)
    }

    #[test]
    fn a_refusal_while_somebody_may_hold_passes() {
        let fixture = refused(refused(held_then_released(), 5, 6), 59, 70);
        refused(fixture.granted("a", 2, 80, 90), 75, 81).assert_holds(C3);
    }

    #[test]
    fn a_refusal_while_nobody_held_is_caught() {
        refused(held_then_released(), 61, 70).assert_broken(C3, &["default/a", "told held", "0.061000 s"]);
        let between = held_then_released().granted("a", 2, 80, 90);
        refused(between, 65, 79).assert_broken(C3, &["told held"]);
    }

    /// One of two sends failed, and the other one went on waiting.
    #[test]
    fn a_request_of_which_one_send_failed_may_still_be_in_the_way() {
        let failed = |attempts| {
            let wait = Acquire { wait_ms: Some(1_000), attempts, ..call(5) };
            let failed = Response::Failed { error: "BEHIND".into() };
            refused(Fixture::default().call("a", 0, Some(90), Call::Acquire(wait), failed), 100, 110)
        };
        failed(2).assert_holds(C3);
        failed(1).assert_broken(C3, &["told held"]);
    }

    #[test]
    fn a_refusal_by_a_holder_that_a_later_one_has_replaced_is_caught() {
        let expired =
            Fixture::default().granted("a", 1, 0, 10).granted("a", 2, 2_000, 2_010).released("a", 2, 2_020, 2_030);
        refused(expired, 2_040, 2_050).assert_broken(C3, &["told held"]);
    }

    #[test]
    fn a_lease_that_nobody_ended_and_a_lock_delay_may_be_in_the_way_for_ever() {
        refused(Fixture::default().granted("a", 1, 0, 10), 90_000, 90_001).assert_holds(C3);
        let delayed = Fixture::default().granted_as("a", 1, 0, 10, |acquire| acquire.lock_delay_ms = 500);
        refused(delayed.forced("a", 1, 20, 30), 40, 50).assert_holds(C3);
    }

    #[test]
    fn a_wait_is_in_the_way_until_it_has_ended() {
        let wait = || Acquire { wait_ms: Some(1_000), ..call(5) };
        let ended = Fixture::default().call("a", 0, Some(100), Call::Acquire(wait()), Response::WaitEnded);
        refused(ended, 90, 95).assert_holds(C3);
        let unknown = || Fixture::default().call("a", 0, Some(100), Call::Acquire(wait()), Response::Unknown);
        refused(unknown(), 500, 510).assert_holds(C3);
        let cancelled = unknown().call("a", 100, Some(200), Call::Cancel(request(5)), Response::Cancelled);
        refused(cancelled, 500, 510).assert_broken(C3, &["told held"]);
    }

    /// Its client was killed: the log says when its lease ran out.
    #[test]
    fn a_grant_that_nobody_heard_of_is_in_the_way_until_the_log_has_its_end() {
        let log = || {
            let log = Fixture::default().founded().acquire(10, "a", 1, None, grants("a", 1)).tick(1_010);
            let log = log.acquire(1_020, "b", 2, None, grants("b", 2)).release(1_030, "b", 2, true).node(1);
            let log = log.granted("b", 2, 1_015, 1_025).released("b", 2, 1_028, 1_040);
            log.call("a", 5, None, Call::Acquire(call(1)), Response::Unknown)
        };
        refused(log(), 1_024, 1_030).assert_holds_in_a_true_log(C3);
        refused(log(), 1_026, 1_030).assert_broken(C3, &["default/a", "told held"]);
        let never_there = log().call("c", 1_000, None, Call::Acquire(call(3)), Response::Unknown);
        let refused = never_there.call("c", 1_005, Some(1_010), Call::Acquire(call(4)), Response::Held);
        refused.assert_broken(C3, &["default/c", "told held"]);
    }

    /// The cancel found its lease run out, and its lock-delay begun.
    #[test]
    fn a_lock_delay_may_follow_what_was_cancelled() {
        let delayed = Acquire { lock_delay_ms: 1_400, ..call(5) };
        let unknown = Fixture::default().call("a", 0, None, Call::Acquire(delayed), Response::Unknown);
        let cancelled = unknown.call("a", 1_300, Some(1_310), Call::Cancel(request(5)), Response::Cancelled);
        refused(cancelled, 1_600, 1_610).assert_holds(C3);
    }

    /// Seed 2751 of the simulation, 2026-12-17: the upgrade had been granted when its cancel came.
    #[test]
    fn a_cancelled_convert_of_unknown_fate_may_hold_on() {
        let convert = Acquire { wait_ms: Some(1_000), replaces: Some(1), ..call(5) };
        let unknown =
            Fixture::default().granted("a", 1, 0, 10).call("a", 20, None, Call::Acquire(convert), Response::Unknown);
        let cancelled = unknown.call("a", 100, Some(200), Call::Cancel(request(5)), Response::Cancelled);
        refused(cancelled.released("a", 1, 210, 220), 500, 510).assert_holds(C3);
    }
}
