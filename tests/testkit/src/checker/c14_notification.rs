//! C14: waiters are notified of their grant. Once a request is granted in the log, all of its calls must return. Calls
//! of the granted attempt return the grant, and calls of earlier attempts report that they were superseded.
//!
//! The log contains no real time, so an entry counts as applied once a client has received its outcome or that of a
//! later entry. The history does not show which node a call is waiting on, so the duration of every fault is added to
//! the allowed delay of all calls.

use std::collections::BTreeMap;
use std::time::Duration;

use super::entry_times::LatestApplyTimes;
use super::facts::Facts;
use super::outages::Outages;
use super::replay::ReplayedGrant;
use super::report::{Invariant::C14, Report};
use crate::history::{Call, RequestId, Response, observed_request};

/// Minimum slack for a superseded or duplicate send. A node that is still joining after all faults have ended cannot
/// see that another send was granted elsewhere, so it keeps its own pending for up to `leader-wait-max`.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(replay) = &facts.replay else { return };
    let mut granted: BTreeMap<RequestId, Vec<&ReplayedGrant>> = BTreeMap::new();
    for grant in replay.grants.values() {
        granted.entry(observed_request(grant.request)).or_default().push(grant);
    }
    let mut send_counts: BTreeMap<_, usize> = BTreeMap::new();
    for record in facts.records {
        if let Call::Wait { request, attempt } = record.call {
            *send_counts.entry((request, attempt)).or_default() += 1;
        }
    }
    let (applied, outages) = (LatestApplyTimes::from_facts(facts), Outages::from_faults(facts.faults));
    for record in facts.records {
        let (Call::Wait { request, attempt }, Some(ended_at)) = (&record.call, record.completed_at) else { continue };
        // After a cancel, a later attempt may legitimately wait for another grant.
        let grants = granted.get(request).into_iter().flatten();
        let Some(grant) = grants.copied().find(|grant| grant.attempt >= *attempt) else { continue };
        let granted_by = applied.upper_bound(grant.index).map(|applied| applied.max(record.invoked_at));
        let times = granted_by.and_then(|from| Some((from, outages.duration_between(from, ended_at)?)));
        let Some((granted_by, outages)) = times else {
            report.record_skipped(C14, 1);
            continue;
        };
        let slack = Duration::from_millis(facts.bounds.notification_slack_ms);
        let has_other_send = grant.attempt > *attempt || send_counts[&(*request, *attempt)] > 1;
        let slack = if has_other_send { slack.max(LEADER_WAIT_MAX) } else { slack };
        report.check(C14, ended_at.duration_since(granted_by) <= outages + slack, || {
            let end = match &record.response {
                Response::Unknown => "given up without an answer".to_owned(),
                other => format!("answered {other:?}"),
            };
            format!(
                "{}: request {request} was granted token {} by {granted_by} (index {}), and attempt {attempt} of it, sent at {}, \
                 was {end} only at {ended_at} (outages {outages:?}, slack {slack:?})",
                grant.lock, grant.token, grant.index, record.invoked_at
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::Attempt;

    use super::super::fixture::{Fixture, acquire_op, granted_outcome, queued_outcome, request_id};
    use super::C14;
    use crate::history::{Call, Response};

    /// Request 2 starts waiting at 18 ms. Token 1 is released by 35 ms, at which point request 2 is granted token 2.
    fn waiter_grant_fixture() -> Fixture {
        let log = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        let log = log.log_acquire(20, "a", 2, Some(9_000), queued_outcome(0, 9_020)).log_release(30, "a", 1, true);
        log.finish_node_log(1).with_grant("a", 1, 5, 15).with_release("a", 1, 25, 35)
    }

    fn with_wait(fixture: Fixture, attempt: Attempt, until: Option<u64>, response: Response) -> Fixture {
        fixture.with_call("", 18, until, Call::Wait { request: request_id(2), attempt }, response)
    }

    #[test]
    fn wait_ending_with_grant_passes() {
        let granted = Response::granted(2, "2".into(), 0);
        with_wait(waiter_grant_fixture(), 1, Some(40), granted).assert_holds_with_valid_log(C14);
    }

    #[test]
    fn wait_abandoned_before_or_soon_after_grant_passes() {
        for until in [20, 1_535] {
            with_wait(waiter_grant_fixture(), 1, Some(until), Response::Unknown).assert_holds(C14);
        }
    }

    #[test]
    fn waiter_not_notified_of_grant_is_detected() {
        let silent = with_wait(waiter_grant_fixture(), 1, Some(1_536), Response::Unknown);
        silent.assert_violated(C14, &["C14", "default/a", "token 2", "by 0.035000 s", "given up", "1.536000 s"]);
        let wrong = with_wait(waiter_grant_fixture(), 1, Some(9_030), Response::WaitEnded);
        wrong.assert_violated(C14, &["answered WaitEnded only at 9.030000 s"]);
    }

    #[test]
    fn outage_extends_notification_deadline_by_its_duration() {
        let silent =
            |until| with_wait(waiter_grant_fixture(), 1, Some(until), Response::Unknown).with_fault(100, 1_100);
        silent(2_500).assert_holds(C14);
        silent(2_600).assert_violated(C14, &["outages 1s"]);
    }

    /// The node must notify the earlier attempt that it was superseded.
    #[test]
    fn only_attempts_after_granted_attempt_may_keep_waiting() {
        let log = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        let log = log
            .log_entry(20, acquire_op("a", 2, 2, Some(9_000)), queued_outcome(0, 9_020))
            .log_release(30, "a", 1, true);
        let log = || log.clone().finish_node_log(1).with_grant("a", 1, 5, 15).with_release("a", 1, 25, 35);
        with_wait(log(), 1, Some(5_035), Response::Unknown).assert_holds(C14);
        with_wait(log(), 1, Some(5_036), Response::Unknown).assert_violated(C14, &["attempt 1"]);
        let later = with_wait(with_wait(log(), 3, Some(6_000), Response::Unknown), 2, Some(40), Response::Unknown);
        later.assert_holds(C14);
    }

    #[test]
    fn duplicate_send_may_wait_for_a_leader() {
        let answered = || with_wait(waiter_grant_fixture(), 1, Some(40), Response::granted(2, "2".into(), 0));
        with_wait(answered(), 1, Some(5_035), Response::Unknown).assert_holds(C14);
        with_wait(answered(), 1, Some(5_036), Response::Unknown).assert_violated(C14, &["attempt 1"]);
    }

    #[test]
    fn wait_of_crashed_client_is_ignored() {
        let fixture =
            with_wait(with_wait(waiter_grant_fixture(), 1, None, Response::Unknown), 1, Some(40), Response::Unknown);
        fixture.assert_holds(C14);
    }
}
