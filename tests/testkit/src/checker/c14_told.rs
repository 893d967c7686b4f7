//! C14: whoever waits is told of the grant. Once a request is granted in the log, none of its calls goes on: those of
//! the granted attempt are told of the grant, and those of earlier attempts that a later one counts.
//!
//! The log has no real time. An entry counts as applied once a client was answered what it did, or what a later one
//! did. Which node a call waits on is not known, so faults excuse all calls for as long as they last.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_state_machine::RequestId;

use super::facts::Facts;
use super::outages::Outages;
use super::replay::ReplayedGrant;
use super::report::{Invariant::C14, Report};
use super::witnesses::Applied;
use crate::history::{Call, Response};

/// How long a node that knows no leader holds a call (`leader-wait-max`). It may still be joining when all faults are
/// over. An attempt that waits there cannot be told that a later one was granted through another node.
const HELD_MAX: Duration = Duration::from_secs(5);

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(replay) = &facts.replay else { return };
    let mut granted: BTreeMap<RequestId, Vec<&ReplayedGrant>> = BTreeMap::new();
    for grant in replay.grants.values() {
        granted.entry(grant.request).or_default().push(grant);
    }
    let (applied, outages) = (Applied::of(facts), Outages::of(facts.faults));
    for record in facts.records {
        let (Call::Wait { request, attempt }, Some(over)) = (&record.call, record.complete) else { continue };
        // A call of a later attempt may wait for another grant, after a cancel.
        let grants = granted.get(request).into_iter().flatten();
        let Some(grant) = grants.copied().find(|grant| grant.attempt >= *attempt) else { continue };
        let known = applied.latest(grant.index).map(|applied| applied.max(record.invoke));
        let times = known.and_then(|known| Some((known, outages.between(known, over)?)));
        let Some((known, outages)) = times else {
            report.leave_out(C14, 1);
            continue;
        };
        let slack = Duration::from_millis(facts.bounds.told_slack_ms);
        let slack = if grant.attempt > *attempt { slack.max(HELD_MAX) } else { slack };
        report.hold(C14, over.since(known) <= outages + slack, || {
            let end = match &record.response {
                Response::Unknown => "given up without an answer".to_owned(),
                answer => format!("answered {answer:?}"),
            };
            format!(
                "{}: request {request} was granted token {} by {known} (index {}), and attempt {attempt} of it, sent at {}, \
                 was {end} only at {over} (outages {outages:?}, slack {slack:?})",
                grant.lock, grant.token, grant.index, record.invoke
            )
        });
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::Attempt;

    use super::super::fixture::{Fixture, acquire, grants, queued, request};
    use super::C14;
    use crate::history::{Call, Response};

    /// Token 1 is released at 35 at the latest, and request 2, which waits since 18, has token 2 then.
    fn handed_over() -> Fixture {
        let log = Fixture::default().founded().acquire(10, "a", 1, None, grants("a", 1));
        let log = log.acquire(20, "a", 2, Some(9_000), queued(0, 9_020)).release(30, "a", 1, true);
        log.node(1).granted("a", 1, 5, 15).released("a", 1, 25, 35)
    }

    fn waits(fixture: Fixture, attempt: Attempt, until: Option<u64>, response: Response) -> Fixture {
        fixture.call("", 18, until, Call::Wait { request: request(2), attempt }, response)
    }

    #[test]
    fn a_call_that_ends_with_the_grant_passes() {
        let told = Response::Granted { token: 2, lease: "2".into(), left_ms: 0, confirm: true };
        waits(handed_over(), 1, Some(40), told).assert_holds_in_a_true_log(C14);
    }

    #[test]
    fn a_call_that_is_given_up_before_the_grant_or_soon_after_it_passes() {
        for until in [20, 1_535] {
            waits(handed_over(), 1, Some(until), Response::Unknown).assert_holds(C14);
        }
    }

    #[test]
    fn a_call_that_is_never_told_is_caught() {
        let silent = waits(handed_over(), 1, Some(1_536), Response::Unknown);
        silent.assert_broken(C14, &["C14", "default/a", "token 2", "by 0.035000 s", "given up", "1.536000 s"]);
        let wrong = waits(handed_over(), 1, Some(9_030), Response::WaitEnded);
        wrong.assert_broken(C14, &["answered WaitEnded only at 9.030000 s"]);
    }

    #[test]
    fn an_outage_excuses_for_as_long_as_it_lasts() {
        let silent = |until| waits(handed_over(), 1, Some(until), Response::Unknown).fault(100, 1_100);
        silent(2_500).assert_holds(C14);
        silent(2_600).assert_broken(C14, &["outages 1s"]);
    }

    /// Its node is to say that a later attempt counts.
    #[test]
    fn an_earlier_attempt_that_waits_on_is_caught_and_a_later_one_may_wait_again() {
        let log = Fixture::default().founded().acquire(10, "a", 1, None, grants("a", 1));
        let log = log.entry(20, acquire("a", 2, 2, Some(9_000)), queued(0, 9_020)).release(30, "a", 1, true);
        let log = || log.clone().node(1).granted("a", 1, 5, 15).released("a", 1, 25, 35);
        waits(log(), 1, Some(5_035), Response::Unknown).assert_holds(C14);
        waits(log(), 1, Some(5_036), Response::Unknown).assert_broken(C14, &["attempt 1"]);
        let later = waits(waits(log(), 3, Some(6_000), Response::Unknown), 2, Some(40), Response::Unknown);
        later.assert_holds(C14);
    }

    #[test]
    fn a_client_that_ended_with_its_call_heard_nothing() {
        let fixture = waits(waits(handed_over(), 1, None, Response::Unknown), 1, Some(40), Response::Unknown);
        fixture.assert_holds(C14);
    }
}
