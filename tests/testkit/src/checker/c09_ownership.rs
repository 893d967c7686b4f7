//! C9: only the holder can release or renew. A token releases only its own lock, only once, and only while its lease is
//! alive. An ended lease cannot be revived by a renewal. A grant ends only by expiry or by a command that a client sent
//! to end it.

use std::collections::BTreeMap;

use leasehold_state_machine::{LeaseId, LeaseRequest, LossReason, RenewOutcome};

use super::entry_times::LatestApplyTimes as ApplyTimes;
use super::facts::{AppliedCommand, AppliedRelease, Facts, LogFacts, parse_lease_id};
use super::report::{Invariant::C9, Report};
use crate::clock::Moment;
use crate::history::{Api, Call, Record};

/// The details of a token, taken from the responses that granted it.
struct GrantDetails {
    lock: String,
    lease: LeaseId,
    /// Whether the lease exists only for this grant, and therefore ends with it.
    has_dedicated_lease: bool,
}

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let Some(log) = &facts.log else { return };
    let tokens = grants_by_token(facts, log);
    let lease_deadlines = deadlines_by_lease(log);
    let mut released_leases: BTreeMap<LeaseId, (u64, AppliedCommand<'_>)> = BTreeMap::new();
    for token in log.releases.keys() {
        let mut successful = log.successful_releases(*token);
        let Some(first) = successful.next() else { continue };
        let index = first.command.entry.index;
        report.check_no_counterexample(C9, successful.next(), |second| {
            format!("token {token} was released twice: at index {index} and at index {}", second.command.entry.index)
        });
        let token_grant = tokens.get(token);
        if let Some(replay) = &facts.replay {
            let granted = token_grant.is_some() || replay.grant(*token).is_some();
            report.check(C9, granted, || format!("token {token} was released at index {index}, but never granted"));
        }
        let Some(token_grant) = token_grant else { continue };
        if token_grant.has_dedicated_lease {
            released_leases.insert(token_grant.lease, (*token, first.command));
        }
        check_release(report, *token, token_grant, lease_deadlines.get(&token_grant.lease), first);
    }
    check_grant_ends(facts, report);
    for (lease, deadlines) in &lease_deadlines {
        check_renewals(report, *lease, deadlines, released_leases.get(lease));
    }
}

/// Checks that every grant that a client received ended either by expiry or by a matching call invoked before the end:
/// a release for `Released`, a cancel for `Cancelled`, and so on. Later calls and calls of another kind do not count.
/// This detects a node that cancels a grant on its own.
fn check_grant_ends(facts: &Facts<'_>, report: &mut Report) {
    let Some(replay) = &facts.replay else { return };
    let apply_times = ApplyTimes::from_facts(facts);
    for (token, token_history) in &facts.tokens {
        let (Some(acquire), Some(grant)) = (token_history.first_acquire(), replay.grant(*token)) else { continue };
        let is_justified = grant.end.is_none_or(|end| {
            let ended = apply_times.upper_bound(end.index).unwrap_or(Moment(u64::MAX));
            let is_cause = |record: &Record| loss_reason_of(record) == end.reason && record.invoked_at <= ended;
            end.reason == LossReason::Expired || facts.calls_ending_grant(token_history).any(is_cause)
        });
        report.check(C9, is_justified, || {
            let reason = grant.end.map(|end| end.reason);
            let holder = format!("{}: token {token} of worker {}", acquire.lock, acquire.worker);
            format!("{holder} was ended by a command ({reason:?}), which no client ever sent")
        });
    }
}

/// Returns the loss reason of a grant that is ended by this call.
fn loss_reason_of(record: &Record) -> LossReason {
    match record.call {
        // The other APIs have one call for both: it releases the grant if there is one.
        Call::Cancel(_) if record.api == Api::LockService => LossReason::Cancelled,
        Call::Release(_) | Call::Cancel(_) => LossReason::Released,
        Call::ForceRelease(_) => LossReason::Forced,
        Call::CloseLease(_) => LossReason::LeaseClosed,
        Call::Acquire(_) => LossReason::Converted,
        // These calls never end a grant.
        Call::OpenSession(_)
        | Call::Renew(_)
        | Call::SetValue { .. }
        | Call::Get
        | Call::Wait { .. }
        | Call::AssumeHeld { .. } => LossReason::Expired,
    }
}

fn grants_by_token(facts: &Facts<'_>, log: &LogFacts<'_>) -> BTreeMap<u64, GrantDetails> {
    let mut tokens = BTreeMap::new();
    for (token, record) in facts.acquires() {
        let Some((acquire, _, lease)) = record.as_grant() else { continue };
        let Some(lease) = parse_lease_id(lease) else { continue };
        let has_dedicated_lease = acquire.lock_count == 1 && acquire.session.is_none() && acquire.replaces.is_none();
        tokens.insert(token, GrantDetails { lock: record.lock.to_string(), lease, has_dedicated_lease });
    }
    for grant in log.logged_grants() {
        let has_dedicated_lease =
            matches!(grant.acquire.lease, LeaseRequest::Dedicated { .. }) && grant.acquire.locks.len() == 1;
        tokens.entry(grant.token).or_insert(GrantDetails { lock: grant.lock, lease: grant.lease, has_dedicated_lease });
    }
    // A converted grant passes its lease on to the new grant.
    for grant in log.logged_grants() {
        if let LeaseRequest::Convert { token } = grant.acquire.lease {
            tokens.entry(token.0).and_modify(|converted| converted.has_dedicated_lease = false);
        }
    }
    tokens
}

/// The commands whose outcomes reported a deadline for one lease, in log order. Each is paired with the latest deadline
/// reported up to that point.
type LeaseDeadlines<'a> = Vec<(AppliedCommand<'a>, u64)>;

fn deadlines_by_lease<'a>(log: &LogFacts<'a>) -> BTreeMap<LeaseId, LeaseDeadlines<'a>> {
    let mut lease_deadlines: BTreeMap<LeaseId, LeaseDeadlines<'a>> = BTreeMap::new();
    for grant in log.logged_grants().filter(|grant| !grant.needs_confirmation) {
        lease_deadlines
            .entry(grant.lease)
            .or_default()
            .push((grant.command, grant.command.entry.now + grant.remaining_ms));
    }
    for (session, openings) in &log.session_opens {
        let openings = openings.iter().map(|(applied, left_ms)| (*applied, applied.entry.now + left_ms));
        lease_deadlines.entry(*session).or_default().extend(openings);
    }
    for (lease, renewals) in &log.renewals {
        for (applied, renewed) in renewals {
            if let RenewOutcome::Alive { left_ms, .. } = renewed {
                lease_deadlines.entry(*lease).or_default().push((*applied, applied.entry.now + left_ms));
            }
        }
    }
    for deadlines in lease_deadlines.values_mut() {
        deadlines.sort_by_key(|(applied, _)| applied.log_position());
        let mut latest = 0;
        for (_, end) in deadlines {
            latest = latest.max(*end);
            *end = latest;
        }
    }
    lease_deadlines
}

fn check_release(
    report: &mut Report,
    token: u64,
    token_grant: &GrantDetails,
    deadlines: Option<&LeaseDeadlines<'_>>,
    release: &AppliedRelease<'_>,
) {
    let lock = super::facts::qualified_lock_name(release.namespace, release.name);
    let (applied, own_lock) = (&release.command, &token_grant.lock);
    let (index, now) = (applied.entry.index, applied.entry.now);
    report.check(C9, lock == *own_lock, || format!("token {token} of {own_lock} released {lock} at index {index}"));
    let deadline = deadlines.and_then(|deadlines| {
        let before = deadlines.partition_point(|(command, _)| command.log_position() < applied.log_position());
        Some(deadlines[before.checked_sub(1)?].1)
    });
    report.check_no_counterexample(C9, deadline.filter(|deadline| now > *deadline), |deadline| {
        format!(
            "token {token} released {own_lock} at index {index}, {now} ms of log time: its lease was over at \
             {deadline} ms"
        )
    });
}

fn check_renewals(
    report: &mut Report,
    lease: LeaseId,
    deadlines: &LeaseDeadlines<'_>,
    released: Option<&(u64, AppliedCommand<'_>)>,
) {
    let mut deadline: Option<u64> = None;
    for (applied, end) in deadlines {
        let (index, now) = (applied.entry.index, applied.entry.now);
        report.check_no_counterexample(C9, deadline.filter(|deadline| now > *deadline), |deadline| {
            format!("lease {lease} was alive at index {index}, {now} ms of log time: it was over at {deadline} ms")
        });
        let after = released.filter(|(_, release)| release.log_position() < applied.log_position());
        report.check_no_counterexample(
            C9,
            after.map(|(token, release)| (token, release.entry.index)),
            |(token, at)| {
                format!(
                    "lease {lease} was alive at index {index}, after its only token {token} was released at index {at}"
                )
            },
        );
        deadline = Some(*end);
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::{
        CancelOutcome, FencingToken, GrantChange, LeaseRequest, Mode, Operation, Outcome, SetValueOutcome, UpdateGrant,
    };

    use super::super::fixture::{
        Fixture, acquire_op_with, cancel_op, granted_outcome, granted_outcome_with, request_id, session_id,
    };
    use super::C9;
    use crate::history::{Call, Release, Response};

    fn held_lock_fixture() -> Fixture {
        Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1))
    }

    #[test]
    fn renewal_and_single_release_by_holder_pass() {
        let fixture =
            held_lock_fixture().log_renew(900, 1).log_release(1_800, "a", 1, true).log_release(1_900, "a", 1, false);
        fixture.finish_node_log(1).assert_holds_with_valid_log(C9);
    }

    #[test]
    fn second_release_is_detected() {
        let fixture =
            held_lock_fixture().log_release(20, "a", 1, true).log_release(30, "a", 1, true).finish_node_log(1);
        fixture.assert_violated(C9, &["C9", "token 1", "twice", "index 3", "index 4"]);
    }

    #[test]
    fn cancel_not_sent_by_client_is_detected() {
        let undid = Outcome::Cancelled(CancelOutcome::GrantReleased);
        let fixture =
            held_lock_fixture().log_entry(20, cancel_op(1), undid).finish_node_log(1).with_grant("a", 1, 5, 15);
        fixture.assert_violated(C9, &["default/a", "token 1", "Cancelled", "no client ever sent"]);
    }

    /// The client sent the request through two nodes, used the first response and dropped the other call. That call's
    /// node then canceled the grant, so the client's release found nothing to release.
    #[test]
    fn later_release_does_not_justify_cancel() {
        let log = || held_lock_fixture().log_entry(20, cancel_op(1), Outcome::Cancelled(CancelOutcome::GrantReleased));
        let log = || log().log_acquire(25, "b", 2, None, granted_outcome("b", 2)).finish_node_log(1);
        let log = || log().with_grant("a", 1, 5, 15).with_grant("b", 2, 22, 30);
        let lost = log().with_call("a", 45, Some(55), Call::Release(Release { token: 1 }), Response::Released(false));
        lost.assert_violated(C9, &["default/a", "token 1", "Cancelled", "no client ever sent"]);
        let cancelled =
            |sent| log().with_call("a", sent, Some(sent + 5), Call::Cancel(request_id(1)), Response::Cancelled);
        cancelled(18).assert_holds_with_valid_log(C9);
        cancelled(31).assert_violated(C9, &["default/a", "token 1", "Cancelled", "no client ever sent"]);
    }

    #[test]
    fn logged_force_release_requires_client_request() {
        let fixture = || held_lock_fixture().log_force_release(20, "a", 1).finish_node_log(1).with_grant("a", 1, 5, 15);
        fixture().with_force_release("a", 1, 18, 25).assert_holds_with_valid_log(C9);
        fixture().assert_violated(C9, &["default/a", "token 1", "Forced", "no client ever sent"]);
    }

    #[test]
    fn release_of_wrong_lock_is_detected() {
        held_lock_fixture()
            .log_release(20, "b", 1, true)
            .finish_node_log(1)
            .assert_violated(C9, &["token 1 of default/a released default/b", "index 3"]);
    }

    #[test]
    fn release_after_expiry_is_detected() {
        let fixture = held_lock_fixture().log_release(1_011, "a", 1, true).finish_node_log(1);
        fixture.assert_violated(C9, &["token 1", "index 3", "1011 ms", "over at 1010 ms"]);
    }

    #[test]
    fn renewal_after_expiry_is_detected() {
        let fixture = held_lock_fixture().log_renew(1_500, 1).finish_node_log(1);
        fixture.assert_violated(C9, &["0000000000000001", "index 3", "1500 ms", "over at 1010 ms"]);
    }

    #[test]
    fn grant_update_counts_as_renewal_or_release() {
        let update = |fixture: Fixture, now, version, change| {
            let (namespace, name, token) = ("default".into(), "a".into(), FencingToken(1));
            let update = Box::new(UpdateGrant { namespace, name, token, version, change, latch: None });
            let outcome = Outcome::GrantUpdated(SetValueOutcome::Set { version: version + 1 });
            fixture.log_entry(now, Operation::UpdateGrant(update), outcome)
        };
        let keep = GrantChange::Keep { update_id: 1, value: "v".into(), ttl_ms: Some(1_000) };
        let renewed = update(held_lock_fixture(), 900, 0, keep);
        let released_at = |now| update(renewed.clone(), now, 1, GrantChange::Release).finish_node_log(1);
        released_at(1_900).assert_holds_with_valid_log(C9);
        released_at(1_901).assert_violated(C9, &["token 1", "over at 1900 ms"]);
    }

    #[test]
    fn renewal_after_release_is_detected() {
        let fixture = held_lock_fixture().log_release(20, "a", 1, true).log_renew(30, 1).finish_node_log(1);
        fixture.assert_violated(C9, &["alive at index 4", "token 1", "index 3"]);
    }

    #[test]
    fn session_is_renewable_after_release_but_not_after_expiry() {
        let under_session = acquire_op_with("a", 1, 1, None, |acquire| {
            acquire.lease = LeaseRequest::Session { session: session_id() };
        });
        let held = granted_outcome_with("a", 1, Mode::Exclusive, session_id(), 990);
        let fixture = || {
            Fixture::default().log_bootstrap().log_open_session(10).log_entry(20, under_session.clone(), held.clone())
        };
        let fixture = |end| {
            fixture()
                .log_release(30, "a", 1, true)
                .log_renew_lease(900, session_id())
                .log_renew_lease(end, session_id())
        };
        fixture(1_900).finish_node_log(1).assert_holds_with_valid_log(C9);
        fixture(1_901)
            .finish_node_log(1)
            .assert_violated(C9, &[&session_id().to_string(), "index 6", "1901 ms", "over at 1900 ms"]);
    }
}
