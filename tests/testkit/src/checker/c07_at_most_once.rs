//! C7: a request id takes effect at most once. However often it is sent, and through whichever nodes, it results in at
//! most one grant of each of its locks. The exception is that the request may be granted again after a cancel undid the
//! earlier grant, or after that grant expired unconfirmed (M137). C9 checks that no client had received the latter.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_state_machine::{CancelOutcome, LossReason, Outcome, RequestId};

use super::facts::{Facts, LogFacts};
use super::report::{Invariant::C7, Report};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let mut tokens: BTreeMap<(RequestId, String), BTreeSet<u64>> = BTreeMap::new();
    let mut add_token = |request: RequestId, lock: String, token: u64| {
        tokens.entry((request, lock)).or_default().insert(token);
    };
    for (request, token, record) in facts.observed_grants() {
        add_token(request, record.lock.to_string(), token);
    }
    for grant in facts.log.iter().flat_map(LogFacts::logged_grants) {
        add_token(grant.request, grant.lock, grant.token);
    }
    for grant in facts.replay.iter().flat_map(|replay| replay.grants.values()) {
        add_token(grant.request, grant.lock.clone(), grant.token);
    }
    for ((request, lock), tokens) in tokens {
        let uncanceled = || tokens.len().saturating_sub(count_canceled_grants(facts, request, &tokens));
        report.check(C7, tokens.len() <= 1 || uncanceled() <= 1, || {
            let tokens: Vec<String> = tokens.iter().map(|token| format!("token {token}")).collect();
            format!("request {request} was granted {lock} {} times: {}", tokens.len(), tokens.join(", "))
        });
    }
}

fn count_canceled_grants(facts: &Facts<'_>, request: RequestId, tokens: &BTreeSet<u64>) -> usize {
    if let Some(replay) = &facts.replay {
        let grants = tokens.iter().filter_map(|token| replay.grant(*token));
        return grants.filter(|grant| grant.end.is_some_and(|end| end.reason == LossReason::Cancelled)).count();
    }
    let cancels = facts.log.as_ref().and_then(|log| log.cancels.get(&request));
    let undid_grant = |outcome: &Outcome| *outcome == Outcome::Cancelled(CancelOutcome::GrantReleased);
    cancels.map_or(0, |cancels| cancels.iter().filter(|applied| undid_grant(applied.outcome)).count())
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU64;

    use leasehold_state_machine::{
        Acquire, CancelOutcome, Hold, LeaseId, LeaseRequest, LockCall, LockCallId, LockRequest, Mode, Operation,
        Outcome,
    };

    use super::super::fixture::{
        Fixture, acquire_op, acquire_op_with, cancel_op, granted_outcome, granted_outcome_with, queued_outcome,
        request_id,
    };
    use super::C7;
    use crate::checker::Invariant::C9;

    #[test]
    fn duplicate_request_with_same_token_passes() {
        let fixture = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        let again = granted_outcome_with("a", 1, Mode::Exclusive, LeaseId(1), 990);
        let fixture = fixture.log_acquire(20, "a", 1, None, again).finish_node_log(1).with_grant("a", 1, 0, 30);
        fixture.assert_holds_with_valid_log(C7);
    }

    #[test]
    fn multi_lock_request_with_one_token_per_lock_passes() {
        let both = acquire_op_with("a", 1, 1, None, |acquire| {
            acquire.locks.push(LockRequest { name: "b".into(), mode: Mode::Exclusive });
        });
        let Outcome::Granted(mut granted) = granted_outcome("a", 1) else { unreachable!() };
        let second = leasehold_state_machine::GrantedLock {
            name: "b".into(),
            token: leasehold_state_machine::FencingToken(2),
            ..granted.grants[0].clone()
        };
        granted.grants = granted.grants.iter().cloned().chain([second]).collect();
        let fixture =
            Fixture::default().log_bootstrap().log_entry(10, both, Outcome::Granted(granted)).finish_node_log(1);
        fixture.assert_holds_with_valid_log(C7);
    }

    #[test]
    fn second_grant_for_same_request_is_detected() {
        let fixture = Fixture::default()
            .log_bootstrap()
            .log_acquire(10, "a", 1, None, granted_outcome("a", 1))
            .log_release(20, "a", 1, true);
        let fixture = fixture.log_acquire(30, "a", 1, None, granted_outcome("a", 2)).finish_node_log(1);
        fixture.assert_violated(C7, &["C7", &request_id(1).to_string(), "2 times", "token 1", "token 2"]);
    }

    #[test]
    fn second_grant_passes_only_if_no_client_received_the_unconfirmed_one() {
        let Operation::Acquire(acquire) = acquire_op("a", 2, 0, Some(9_000)) else { unreachable!() };
        let acquire = Acquire { lease: LeaseRequest::Hold { ttl_ms: 1_000 }, lowest_unanswered: 0, ..acquire };
        let call = Some(LockCall { id: LockCallId(NonZeroU64::MIN), node: 1, is_resumed: false });
        let lock = Operation::Hold(Hold { acquire, token: None, call });
        let log = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        let log = log.log_entry(20, lock.clone(), queued_outcome(0, 9_020)).log_release(30, "a", 1, true);
        let log = log.log_tick(1_000).log_entry(1_031, lock, granted_outcome("a", 3)).finish_node_log(1);
        let second = log.clone().with_grant_after_wait("a", 2, 15, 1_040).replace_last_token(3);
        second.assert_holds_with_valid_log(C7);
        second.assert_holds(C9);
        log.with_grant_after_wait("a", 2, 15, 40).assert_violated(C9, &["token 2", "Cancelled"]);
    }

    #[test]
    fn second_grant_after_cancel_passes() {
        let fixture = Fixture::default().log_bootstrap().log_acquire(10, "a", 1, None, granted_outcome("a", 1));
        let fixture = fixture.log_entry(20, cancel_op(1), Outcome::Cancelled(CancelOutcome::GrantReleased));
        let again = acquire_op("a", 1, 2, None);
        let second = granted_outcome_with("a", 2, Mode::Exclusive, LeaseId(2), 1_000);
        fixture.log_entry(30, again, second).finish_node_log(1).assert_holds_with_valid_log(C7);
    }
}
