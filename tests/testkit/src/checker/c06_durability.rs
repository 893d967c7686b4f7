//! C6: no acknowledged operation is lost. Every result that a client received is in the final log.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_state_machine::{LossReason, Outcome, RenewOutcome, RequestId, SetValueOutcome};

use super::facts::{Facts, LogFacts, parse_lease_id};
use super::replay::{Replay, ReplayedGrant};
use super::report::{Invariant::C6, Report};
use crate::history::{Acquire, Api, Call, Record, Response, logged_request};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(log) = &facts.log else { return };
    let mut renewed = BTreeMap::new();
    let granted = facts.replay.as_ref().map(granted_requests);
    for record in facts.records {
        let Some(completed_at) = record.completed_at else { continue };
        let found = match (&record.call, &record.response) {
            // The log must contain at least as many renewals as were acknowledged, not just one.
            (Call::Renew(renew), Response::Renewed { .. }) => parse_lease_id(&renew.lease).map(|lease| {
                let acknowledged: &mut usize = renewed.entry(lease).or_default();
                *acknowledged += 1;
                let renewals = log.renewals.get(&lease).into_iter().flatten();
                let count = renewals.filter(|(_, renewed)| matches!(renewed, RenewOutcome::Alive { .. })).count();
                count + log.hold_renewal_counts.get(&lease).unwrap_or(&0) >= *acknowledged
            }),
            // A denied request must not have been granted: no client would be aware of the grant.
            (Call::Acquire(acquire), Response::Held | Response::WaitEnded | Response::Deadlock) => granted
                .as_ref()
                .zip(acquire.request)
                .map(|(granted, request)| !granted.contains(&logged_request(request))),
            _ => is_confirmed_by_log(facts, log, record),
        };
        let Some(found) = found.filter(|found| *found || log.is_complete) else { continue };
        report.check(C6, found, || describe_violation(log, record, completed_at));
    }
}

/// Returns whether the log confirms the response that the client received, or `None` if there is nothing to confirm.
fn is_confirmed_by_log(facts: &Facts<'_>, log: &LogFacts<'_>, record: &Record) -> Option<bool> {
    match (&record.call, &record.response) {
        (Call::Acquire(acquire), Response::Granted { token, .. }) => log_contains_grant(facts, log, acquire, *token),
        (Call::Release(release), Response::Released(true)) => {
            if record.api == Api::LockService {
                return Some(is_released_once(log, release.token, false));
            }
            let request = facts.tokens.get(&release.token)?.first_acquire()?.granted_request()?;
            Some(log.released_holds.contains(&logged_request(request)))
        }
        (Call::ForceRelease(release), Response::Released(true)) => Some(is_released_once(log, release.token, true)),
        (Call::OpenSession(open), Response::Opened { .. }) => {
            parse_lease_id(&open.session).map(|session| log.session_opens.contains_key(&session))
        }
        (Call::CloseLease(lease), Response::Closed(true)) => Some(log.closes.contains_key(&parse_lease_id(lease)?)),
        (Call::SetValue { token, .. }, Response::ValueSet { version }) => {
            let expected = Outcome::ValueSet(SetValueOutcome::Set { version: *version });
            Some(log.set_value_commands.get(token).into_iter().flatten().any(|applied| *applied.outcome == expected))
        }
        _ => None,
    }
}

/// Returns the requests that have a grant that was not canceled.
fn granted_requests(replay: &Replay) -> BTreeSet<RequestId> {
    let is_uncanceled = |grant: &&ReplayedGrant| grant.end.is_none_or(|end| end.reason != LossReason::Cancelled);
    replay.grants.values().filter(is_uncanceled).map(|grant| grant.request).collect()
}

fn is_released_once(log: &LogFacts<'_>, token: u64, forced: bool) -> bool {
    log.successful_releases(token).filter(|release| release.is_forced == forced).count() == 1
}

/// Returns whether the log contains the grant, or `None` if the request cannot be looked up.
fn log_contains_grant(facts: &Facts<'_>, log: &LogFacts<'_>, acquire: &Acquire, token: u64) -> Option<bool> {
    let request = logged_request(acquire.request?);
    if let Some(replay) = &facts.replay {
        return Some(replay.grant(token).is_some_and(|grant| grant.request == request));
    }
    let sends = log.acquires.get(&request)?;
    Some(sends.iter().any(|(_, applied)| match applied.outcome {
        Outcome::Granted(granted) => granted.grants.iter().any(|grant| grant.token.0 == token),
        Outcome::Queued(_) => true,
        _ => false,
    }))
}

fn describe_violation(log: &LogFacts<'_>, record: &Record, completed_at: crate::clock::Moment) -> String {
    let (last, lock, worker) =
        (log.log.committed_entries().last().map_or(0, |entry| entry.index), &record.lock, record.worker);
    format!(
        "{lock}: worker {worker} received {:?} for {:?} at {completed_at}; the log of node {}, which ends at index {last}, \
         does not say so once",
        record.response, record.call, log.log.node
    )
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{EndHold, FencingToken, Hold, Operation, Outcome, ReleaseOutcome};

    use super::super::fixture::{
        Fixture, acquire_op, default_acquire as acquire_call, granted_outcome, queued_outcome, request_id, session_id,
    };
    use super::C6;
    use crate::history::{Api, Call, Response, logged_request};

    fn sample_log() -> Fixture {
        let fixture = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        let fixture = fixture.log_acquire(20, "a", 2, Some(9_000), queued_outcome(0, 9_020));
        fixture
            .log_renew(25, 1)
            .log_release(30, "a", 1, true)
            .log_open_session(35)
            .log_close_lease(40, session_id(), 0)
            .log_force_release(45, "a", 2)
    }

    fn with_session_closed(fixture: Fixture) -> Fixture {
        let call = Call::CloseLease(session_id().to_string().into());
        fixture.with_call("", 39, Some(41), call, Response::Closed(true))
    }

    #[test]
    fn responses_matching_log_pass() {
        let fixture = sample_log()
            .finish_node_log(1)
            .with_grant("a", 1, 5, 12)
            .with_renewal("a", 1, 24, 26)
            .with_release("a", 1, 29, 31);
        let fixture = with_session_closed(fixture.with_session_open(34, 36))
            .with_grant_after_wait("a", 2, 15, 32)
            .with_force_release("a", 2, 44, 46);
        fixture.assert_holds_with_valid_log(C6);
    }

    #[test]
    fn lost_grant_is_detected() {
        let fixture = sample_log().finish_node_log(1).with_grant("a", 7, 5, 12);
        fixture.assert_violated(C6, &["C6", "default/a", "token: 7", "0.012000 s", "index 8"]);
    }

    #[test]
    fn lost_release_is_detected() {
        sample_log()
            .finish_node_log(1)
            .with_release("a", 2, 40, 50)
            .assert_violated(C6, &["C6", "Released(true)", "token: 2", "0.050000 s"]);
    }

    #[test]
    fn lost_force_release_is_detected() {
        sample_log()
            .finish_node_log(1)
            .with_force_release("a", 1, 40, 50)
            .assert_violated(C6, &["C6", "ForceRelease", "token: 1"]);
    }

    #[test]
    fn lost_renewal_is_detected() {
        sample_log()
            .finish_node_log(1)
            .with_renewal("a", 2, 40, 50)
            .assert_violated(C6, &["C6", "Renewed", "token: Some(2)"]);
    }

    #[test]
    fn one_lost_renewal_among_several_is_detected() {
        let log = Fixture::default()
            .log_bootstrap()
            .log_acquire(10, "a", 1, None, granted_outcome("a", 1))
            .log_renew(25, 1)
            .finish_node_log(1);
        let fixture = log.with_grant("a", 1, 5, 12).with_renewal("a", 1, 24, 26).with_renewal("a", 1, 300, 310);
        fixture.assert_violated(C6, &["C6", "Renewed", "0.310000 s"]);
    }

    #[test]
    fn renewal_and_release_of_a_hold_must_be_in_the_log() {
        let Operation::Acquire(acquire) = acquire_op("a", 1, 1, None) else { unreachable!() };
        let renewal = Operation::Hold(Hold { acquire, token: Some(FencingToken(1)), call: None });
        let history = |released| {
            let outcome = Outcome::Released(vec![ReleaseOutcome { released, reason: None, still_held: false }]);
            let end =
                Operation::EndHold(EndHold { request: logged_request(request_id(1)), exit_status: None, token: None });
            let log = Fixture::default().log_bootstrap().log_entry(25, renewal.clone(), granted_outcome("a", 1));
            let fixture = log.log_entry(30, end, outcome).finish_node_log(1).with_grant("a", 1, 5, 12);
            fixture.with_renewal("a", 1, 24, 26).with_release("a", 1, 29, 31).through(Api::Hold)
        };
        history(true).assert_holds(C6);
        history(false).assert_violated(C6, &["C6", "Released(true)"]);
        history(true).with_renewal("a", 1, 27, 28).assert_violated(C6, &["C6", "Renewed"]);
    }

    #[test]
    fn logged_grant_for_denied_request_is_detected() {
        let log = Fixture::default()
            .log_bootstrap()
            .log_acquire(10, "a", 1, None, granted_outcome("a", 1))
            .log_release(20, "a", 1, true);
        let log = log
            .log_acquire(21, "a", 2, None, granted_outcome("a", 2))
            .finish_node_log(1)
            .with_grant("a", 1, 5, 12)
            .with_release("a", 1, 16, 22);
        let fixture = log.with_call("a", 18, Some(40), Call::Acquire(acquire_call(2)), Response::Held);
        fixture.assert_violated(C6, &["C6", "Held", "0.040000 s"]);
    }

    #[test]
    fn lost_session_is_detected() {
        let fixture = Fixture::default().log_bootstrap().finish_node_log(1);
        with_session_closed(fixture.with_session_open(10, 20))
            .assert_violated(C6, &["C6", "OpenSession", &session_id().to_string(), "0.020000 s"]);
    }

    #[test]
    fn lost_value_is_detected() {
        let call = Call::SetValue { token: 1, version: 0 };
        let fixture =
            sample_log().finish_node_log(1).with_call("a", 20, Some(30), call, Response::ValueSet { version: 1 });
        fixture.assert_violated(C6, &["C6", "SetValue", "version: 1"]);
    }
}
