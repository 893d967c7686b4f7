//! C8: grants are made in queue order. Of two conflicting requests for a lock, the one that was queued or immediately
//! granted first has the lower token, unless it has a lower priority or may have been oversized. A wait that has ended
//! is never granted. Conversions are not checked, because an upgrade bypasses the queue.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_reference::are_compatible;
use leasehold_state_machine::{
    Acquire, CancelOutcome, ChangeSetting, LeaseRequest, Mode, Operation, Outcome, RequestId, Setting,
};

use super::facts::{AppliedCommand, Facts, LogFacts, qualified_lock_name};
use super::report::{Invariant::C8, Report};

/// Maximum time between two sends of the same attempt through different nodes.
const DUPLICATE_SEND_WINDOW_MS: u64 = 5_000;

/// The point at which a request joined a lock's queue or was granted immediately.
struct QueueArrival<'a> {
    command: AppliedCommand<'a>,
    /// The latest wait deadline in log time, or `None` if the request was granted immediately.
    wait_deadline: Option<u64>,
    mode: Mode,
    acquire: &'a Acquire,
}

/// A grant and the arrival of its request.
struct GrantWithArrival<'a> {
    lock: String,
    request: RequestId,
    token: u64,
    arrival: QueueArrival<'a>,
}

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(log) = &facts.log else { return };
    let mut locks: BTreeMap<String, Vec<GrantWithArrival<'_>>> = BTreeMap::new();
    let granted_at = grant_log_times(facts, log);
    for ((request, lock), token) in tokens_by_request(facts, log) {
        let Some(arrival) = arrival_of(facts, log, request, &lock, token) else { continue };
        let grant = GrantWithArrival { lock: lock.clone(), request, token, arrival };
        check_wait_was_active(log, report, &grant, &granted_at);
        locks.entry(lock).or_default().push(grant);
    }
    let pools = locks_with_stored_limit(log);
    for grants in locks.into_values() {
        check_order(grants, &pools, report);
    }
}

/// Returns the namespace and name of each lock whose limit the log sets at any time.
fn locks_with_stored_limit<'a>(log: &LogFacts<'a>) -> BTreeSet<(&'a str, &'a str)> {
    let commands = log.log.committed_entries().flat_map(|entry| &entry.commands);
    let locks = commands.filter_map(|command| match &command.operation {
        Operation::ChangeSetting(ChangeSetting::Set(Setting::Semaphore { namespace, name, .. })) => {
            Some((namespace.as_str(), name.as_str()))
        }
        _ => None,
    });
    locks.collect()
}

/// Returns the granted token for each pair of request and lock, from both logged outcomes and client responses.
/// Requests with several grants of one lock are covered by C7.
fn tokens_by_request(facts: &Facts<'_>, log: &LogFacts<'_>) -> BTreeMap<(RequestId, String), u64> {
    let logged = log.logged_grants().map(|grant| ((grant.request, grant.lock), grant.token));
    let observed = facts.observed_grants().map(|(request, token, record)| ((request, record.lock.to_string()), token));
    logged.chain(observed).collect()
}

/// Returns the log time of each grant for which it is known, by token. A higher token cannot have been granted earlier.
fn grant_log_times(facts: &Facts<'_>, log: &LogFacts<'_>) -> BTreeMap<u64, u64> {
    match &facts.replay {
        Some(replay) => replay.grants.values().map(|grant| (grant.token, grant.log_time)).collect(),
        None => log.newly_issued_grants().map(|grant| (grant.token, grant.command.entry.now)).collect(),
    }
}

fn check_order(mut grants: Vec<GrantWithArrival<'_>>, pools: &BTreeSet<(&str, &str)>, report: &mut Report) {
    grants.sort_by_key(|grant| grant.arrival.command.log_position());
    // The highest token among earlier arrivals, per mode and priority. There are only a few of those.
    let mut greatest: BTreeMap<(Mode, i32), &GrantWithArrival<'_>> = BTreeMap::new();
    for next in &grants {
        let Acquire { namespace, locks, priority, .. } = next.arrival.acquire;
        let ahead = greatest.values().filter(|first| first.arrival.acquire.priority >= *priority);
        let conflicting = ahead.filter(|first| !are_compatible(first.arrival.mode, next.arrival.mode));
        let overtaken = conflicting.max_by_key(|first| first.token).filter(|first| first.token >= next.token);
        report.check_no_counterexample(C8, overtaken, |GrantWithArrival { lock, request, token, arrival }| {
            let (index, next_index) = (arrival.command.entry.index, next.arrival.command.entry.index);
            format!(
                "{lock}: request {request} came first (index {index}), but has token {token}; request {}, which came \
                 at index {next_index}, has the smaller token {}",
                next.request, next.token
            )
        });
        // An oversized waiter blocks no request, on any of its locks (M146).
        if locks.iter().any(|lock| pools.contains(&(namespace.as_str(), lock.name.as_str()))) {
            continue;
        }
        let greatest_in_mode = greatest.entry((next.arrival.mode, *priority)).or_insert(next);
        if greatest_in_mode.token < next.token {
            *greatest_in_mode = next;
        }
    }
}

/// Returns when a request joined the queue or was granted immediately. Returns `None` for a conversion, or if the log
/// does not show the arrival.
fn arrival_of<'a>(
    facts: &Facts<'_>,
    log: &LogFacts<'a>,
    request: RequestId,
    lock: &str,
    token: u64,
) -> Option<QueueArrival<'a>> {
    let mut arrival: Option<QueueArrival<'a>> = None;
    let sends = log.acquires.get(&request)?;
    // An earlier attempt, or a duplicate sent through another node, may have been queued in the purged part of the log.
    let may_be_repeated = |(acquire, applied): &(&Acquire, AppliedCommand<'_>)| {
        acquire.attempt > 1 || applied.entry.now < log.outcomes_known_since + DUPLICATE_SEND_WINDOW_MS
    };
    if !log.is_complete && sends.first().is_some_and(may_be_repeated) {
        return None;
    }
    for (acquire, applied) in sends {
        let Acquire { namespace, locks, .. } = acquire;
        let mode = locks.iter().find(|requested| qualified_lock_name(namespace, &requested.name) == lock)?.mode;
        if matches!(acquire.lease, LeaseRequest::Convert { .. }) {
            return None;
        }
        let has_left = |arrival: &QueueArrival<'_>| was_dequeued_between(facts, log, request, arrival, applied);
        match applied.outcome {
            Outcome::Queued(queued) => {
                // A later attempt keeps the queue position if the wait has neither expired nor been canceled in
                // between.
                let is_open =
                    |arrival: &QueueArrival<'_>| arrival.wait_deadline.is_some_and(|last| applied.entry.now <= last);
                let kept = arrival.take().filter(|arrival| is_open(arrival) && !has_left(arrival));
                let command = kept.map_or(*applied, |kept| kept.command);
                arrival = Some(QueueArrival { command, wait_deadline: Some(queued.deadline.0), mode, acquire });
            }
            Outcome::Granted(granted) if granted.grants.iter().any(|grant| grant.token.0 == token) => {
                // A request that is retried and granted immediately after its wait expired or was canceled counts as a
                // new arrival. A response that only repeats an earlier grant does not show when the wait ended.
                let deadline = arrival.as_ref().and_then(|arrival| arrival.wait_deadline);
                let wait_expired = deadline.is_some_and(|last| last < applied.entry.now);
                let wait_expired = wait_expired && !granted.confirm && is_granting_command(facts, token, applied)?;
                let kept = arrival.filter(|arrival| !wait_expired && (granted.confirm || !has_left(arrival)));
                return kept.or((!granted.confirm).then_some(QueueArrival {
                    command: *applied,
                    wait_deadline: None,
                    mode,
                    acquire,
                }));
            }
            _ => {}
        }
    }
    arrival
}

/// Returns whether this command made the grant, as opposed to repeating an earlier one. Returns `None` if the log does
/// not show that.
fn is_granting_command(facts: &Facts<'_>, token: u64, applied: &AppliedCommand<'_>) -> Option<bool> {
    Some(facts.replay.as_ref()?.grant(token)?.index == applied.entry.index)
}

/// Returns whether a request left the queue between its arrival and `until`. The logged outcomes show only cancels.
/// Other causes, such as revoked access, are visible only in the replay.
fn was_dequeued_between(
    facts: &Facts<'_>,
    log: &LogFacts<'_>,
    request: RequestId,
    arrival: &QueueArrival<'_>,
    until: &AppliedCommand<'_>,
) -> bool {
    let (after, index) = (arrival.command.entry.index, until.entry.index);
    if facts.replay.as_ref().is_some_and(|replay| replay.has_wait_ended_between(request, after, index)) {
        return true;
    }
    let effective = [CancelOutcome::LeftQueue, CancelOutcome::GrantReleased].map(Outcome::Cancelled);
    let cancels = log.cancels.get(&request).into_iter().flatten();
    let (arrived, until) = (arrival.command.log_position(), until.log_position());
    let mut positions = cancels.filter(|cancel| effective.contains(cancel.outcome)).map(AppliedCommand::log_position);
    positions.any(|position| arrived < position && position < until)
}

fn check_wait_was_active(
    log: &LogFacts<'_>,
    report: &mut Report,
    grant: &GrantWithArrival<'_>,
    granted_at: &BTreeMap<u64, u64>,
) {
    let GrantWithArrival { lock, request, token, arrival } = grant;
    let Some(deadline) = arrival.wait_deadline else { return };
    // Use this grant's log time if it is known, and otherwise that of the closest earlier grant.
    let before = granted_at.range(..=token).next_back();
    report.check_no_counterexample(C8, before.filter(|(_, now)| **now > deadline), |(other, now)| {
        format!(
            "{lock}: request {request} waited until {deadline} ms of log time, and was granted token {token}; token {other} \
             was granted at {now} ms"
        )
    });
    let left = log.cancels.get(request).into_iter().flatten().find(|applied| {
        applied.log_position() > arrival.command.log_position()
            && *applied.outcome == Outcome::Cancelled(CancelOutcome::LeftQueue)
    });
    report.check_no_counterexample(C8, left.map(|applied| applied.entry.index), |index| {
        format!("{lock}: request {request} left the queue at index {index}, and was granted token {token} all the same")
    });
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{
        CancelOutcome, ChangeSetting, Command, LeaseId, LeaseRequest, Mode, Operation, Outcome, Setting, StoredLimit,
    };

    use super::super::fixture::{
        Fixture, acquire_op, acquire_op_with, cancel_op, granted_outcome, granted_outcome_with, normal_entry,
        queued_outcome, request_id, session_id,
    };
    use super::C8;
    use crate::dump::DumpEntry;

    /// Token 1 holds the lock, and requests 2 and 3 are queued in that order.
    fn holder_with_two_waiters() -> Fixture {
        let fixture = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        fixture.log_acquire(20, "a", 2, Some(500), queued_outcome(0, 520)).log_acquire(
            30,
            "a",
            3,
            Some(5_000),
            queued_outcome(1, 5_030),
        )
    }

    #[test]
    fn grants_in_queue_order_pass() {
        let fixture = holder_with_two_waiters().log_release(40, "a", 1, true).finish_node_log(1);
        fixture
            .with_grant_after_wait("a", 2, 0, 50)
            .with_grant_after_wait("a", 3, 0, 60)
            .assert_holds_with_valid_log(C8);
    }

    #[test]
    fn queue_position_is_unknown_if_first_attempt_was_purged() {
        let later = |index, now, counter, attempt, deadline| {
            let operation = acquire_op("a", counter, attempt, Some(5_000));
            let commands = vec![Command::new(operation)];
            DumpEntry { commands, outcomes: vec![queued_outcome(0, deadline)], ..normal_entry(index, now) }
        };
        let fixture_with = |log: [DumpEntry; 3]| {
            let fixture = log.into_iter().fold(Fixture::default(), Fixture::log_raw_entry).finish_node_log(1);
            fixture
                .with_grant_after_wait("a", 3, 0, 9_050)
                .replace_last_token(2)
                .with_grant_after_wait("a", 2, 0, 9_060)
                .replace_last_token(3)
        };
        // Request 3 was first in the queue, but only its third attempt remains in the log.
        let first = || later(700, 20, 9, 1, 5_020);
        fixture_with([first(), later(701, 9_000, 2, 1, 14_000), later(702, 9_001, 3, 3, 14_001)]).assert_holds(C8);
        // Request 3 was first in the queue and was sent twice. Its first send is among the oldest remaining entries, so
        // an earlier duplicate may have been purged.
        fixture_with([later(700, 20, 3, 1, 14_020), later(701, 9_000, 2, 1, 14_000), later(702, 9_001, 3, 1, 14_001)])
            .assert_holds(C8);
        let late = fixture_with([first(), later(701, 9_000, 2, 1, 14_000), later(702, 9_001, 3, 1, 14_001)]);
        late.assert_violated(C8, &["C8", &request_id(2).to_string(), "token 3", &request_id(3).to_string(), "token 2"]);
        // With a complete log, the later arrival is certain.
        let complete_log = holder_with_two_waiters()
            .log_entry(35, acquire_op("a", 4, 3, Some(5_000)), queued_outcome(2, 5_035))
            .finish_node_log(1);
        let complete_log = complete_log
            .with_grant_after_wait("a", 4, 0, 50)
            .replace_last_token(2)
            .with_grant_after_wait("a", 3, 0, 60)
            .replace_last_token(3);
        complete_log
            .assert_violated(C8, &["C8", &request_id(3).to_string(), "token 3", &request_id(4).to_string(), "token 2"]);
    }

    #[test]
    fn retry_after_cancel_gets_new_queue_position() {
        let fixture =
            holder_with_two_waiters().log_entry(35, cancel_op(2), Outcome::Cancelled(CancelOutcome::LeftQueue));
        let again = acquire_op("a", 2, 2, Some(500));
        let fixture =
            fixture.log_entry(36, again, queued_outcome(1, 536)).log_release(40, "a", 1, true).finish_node_log(1);
        fixture
            .with_grant_after_wait("a", 3, 0, 50)
            .replace_last_token(2)
            .with_grant_after_wait("a", 2, 0, 60)
            .replace_last_token(3)
            .assert_holds(C8);
    }

    #[test]
    fn retry_after_cancel_may_be_granted_immediately() {
        let fixture =
            holder_with_two_waiters().log_entry(35, cancel_op(2), Outcome::Cancelled(CancelOutcome::LeftQueue));
        let fixture = fixture.log_release(40, "a", 1, true).log_release(50, "a", 2, true);
        let fixture =
            fixture.log_entry(55, acquire_op("a", 2, 2, Some(500)), granted_outcome("a", 3)).finish_node_log(1);
        fixture
            .with_grant_after_wait("a", 3, 0, 45)
            .replace_last_token(2)
            .with_grant_after_wait("a", 2, 0, 60)
            .replace_last_token(3)
            .assert_holds(C8);
    }

    #[test]
    fn retry_after_wait_timeout_gets_new_queue_position() {
        // Use a session, because its grants do not indicate whether they followed a wait.
        let session_acquire = |attempt, wait| {
            acquire_op_with("a", 2, attempt, Some(wait), |acquire| {
                acquire.lease = LeaseRequest::Session { session: session_id() }
            })
        };
        let fixture = Fixture::default().log_bootstrap().log_open_session(5).log_acquire(
            10,
            "a",
            1,
            None,
            granted_outcome("a", 1),
        );
        let fixture = fixture.log_entry(20, session_acquire(1, 100), queued_outcome(0, 120)).log_tick(200).log_acquire(
            210,
            "a",
            3,
            Some(900),
            queued_outcome(0, 1_110),
        );
        let fixture = fixture.log_release(220, "a", 1, true).log_release(230, "a", 2, true);
        let granted = granted_outcome_with("a", 3, Mode::Exclusive, session_id(), 765);
        let fixture = fixture.log_entry(240, session_acquire(2, 100), granted).finish_node_log(1);
        fixture.with_grant_after_wait("a", 3, 0, 225).replace_last_token(2).assert_holds_with_valid_log(C8);
    }

    #[test]
    fn barging_is_detected() {
        let fixture = holder_with_two_waiters()
            .log_release(40, "a", 1, true)
            .log_acquire(50, "a", 4, None, granted_outcome("a", 2))
            .finish_node_log(1);
        let fixture = fixture.with_grant_after_wait("a", 2, 0, 90).replace_last_token(5);
        fixture
            .assert_violated(C8, &["C8", &request_id(2).to_string(), "token 5", &request_id(4).to_string(), "token 2"]);
    }

    /// Grants request 4 before request 3, which was queued earlier.
    fn with_overtaking_grant(queued: Fixture, priority: i32) -> Fixture {
        let acquire = acquire_op_with("a", 4, 1, Some(5_000), |acquire| acquire.priority = priority);
        let log = queued.log_entry(35, acquire, queued_outcome(0, 5_035)).finish_node_log(1);
        let overtaken = log.with_grant_after_wait("a", 4, 0, 50).replace_last_token(2);
        overtaken.with_grant_after_wait("a", 3, 0, 60).replace_last_token(3)
    }

    #[test]
    fn only_a_higher_priority_may_overtake() {
        with_overtaking_grant(holder_with_two_waiters(), 1).assert_holds(C8);
        with_overtaking_grant(holder_with_two_waiters(), -1).assert_violated(C8, &["token 3", "smaller token 2"]);
    }

    #[test]
    fn waiter_of_a_lock_with_a_stored_limit_may_be_overtaken() {
        let pool = Setting::Semaphore { namespace: "default".into(), name: "a".into(), limit: StoredLimit::default() };
        let set = Operation::ChangeSetting(ChangeSetting::Set(pool));
        with_overtaking_grant(holder_with_two_waiters().log_entry(32, set, Outcome::Done), 0).assert_holds(C8);
    }

    #[test]
    fn reader_barging_past_queued_writer_is_detected() {
        let shared =
            |counter, wait| acquire_op_with("a", counter, 1, wait, |acquire| acquire.locks[0].mode = Mode::Shared);
        // A writer is queued and a reader is granted immediately, which could starve the writer.
        let held = |token: u64| granted_outcome_with("a", token, Mode::Shared, LeaseId(token.into()), 1_000);
        let fixture = Fixture::default().log_bootstrap().log_entry(10, shared(1, None), held(1));
        let fixture = fixture.log_acquire(20, "a", 2, Some(5_000), queued_outcome(0, 5_020)).log_entry(
            30,
            shared(3, None),
            held(2),
        );
        let fixture = fixture.finish_node_log(1).with_grant_after_wait("a", 2, 0, 90).replace_last_token(3);
        fixture
            .assert_violated(C8, &["C8", &request_id(2).to_string(), "token 3", &request_id(3).to_string(), "token 2"]);
    }

    #[test]
    fn compatible_waiters_may_be_granted_in_any_order() {
        let shared =
            |counter| acquire_op_with("a", counter, 1, Some(5_000), |acquire| acquire.locks[0].mode = Mode::Shared);
        let fixture = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        let fixture = fixture
            .log_entry(20, shared(2), queued_outcome(0, 5_020))
            .log_entry(30, shared(3), queued_outcome(1, 5_030))
            .finish_node_log(1);
        fixture
            .with_grant_after_wait("a", 2, 0, 50)
            .replace_last_token(3)
            .with_grant_after_wait("a", 3, 0, 60)
            .replace_last_token(2)
            .assert_holds(C8);
    }

    #[test]
    fn grant_to_timed_out_waiter_is_detected() {
        let fixture = holder_with_two_waiters()
            .log_tick(900)
            .log_acquire(910, "b", 4, None, granted_outcome("b", 2))
            .log_release(920, "a", 1, true)
            .finish_node_log(1);
        let fixture = fixture.with_grant_after_wait("a", 2, 0, 930).replace_last_token(3);
        fixture.assert_violated(C8, &["C8", &request_id(2).to_string(), "until 520 ms", "token 3", "920 ms"]);
    }

    #[test]
    fn grant_to_canceled_waiter_is_detected() {
        let left = Outcome::Cancelled(CancelOutcome::LeftQueue);
        let fixture = holder_with_two_waiters()
            .log_entry(35, cancel_op(2), left)
            .log_release(40, "a", 1, true)
            .finish_node_log(1);
        fixture
            .with_grant_after_wait("a", 2, 0, 50)
            .assert_violated(C8, &["C8", &request_id(2).to_string(), "index 5", "token 2"]);
    }
}
