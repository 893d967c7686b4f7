//! C2: fencing tokens strictly increase across the cluster for its entire lifetime, and no token is issued twice.
//!
//! This must also hold after a data directory rollback, when the logs may have lost grants. Two of the checks therefore
//! use only the client history.

use std::collections::BTreeMap;

use leasehold_state_machine::RequestId;

use super::facts::Facts;
use super::report::{Invariant::C2, Report};
use crate::clock::Moment;
use crate::history::{Call, Record};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    for (token, token_history) in &facts.tokens {
        let acquires = &token_history.acquires;
        let mut requests: Vec<Option<RequestId>> = acquires.iter().map(|record| record.granted_request()).collect();
        requests.sort_unstable();
        let distinct = requests.windows(2).all(|pair| pair[0] == pair[1] && pair[0].is_some());
        report.check(C2, distinct, || {
            let describe =
                |record: &&Record| format!("worker {} on {} at {}", record.worker, record.lock, record.sent_at());
            let recipients: Vec<String> = acquires.iter().map(describe).collect();
            format!("token {token} was given out twice: to {}", recipients.join(", and to "))
        });
    }
    check_order(facts, report);
    let Some(log) = &facts.log else { return };
    // Compare only newly issued grants. The response to a duplicate request repeats an older token, so its entry does
    // not show when the grant was made.
    let mut grants: Vec<_> = log.newly_issued_grants().collect();
    grants.sort_by_key(|grant| (grant.token, grant.command.log_position()));
    grants.dedup_by_key(|grant| grant.token);
    for pair in grants.windows(2) {
        let [a, b] = pair else { continue };
        report.check(C2, a.command.entry.now <= b.command.entry.now, || {
            format!(
                "token {} was granted at index {}, the greater token {} before it at index {}",
                a.token, a.command.entry.index, b.token, b.command.entry.index
            )
        });
    }
}

/// Checks that for any two grants, even of different locks, the one with the higher token did not complete before the
/// other was first requested.
fn check_order(facts: &Facts<'_>, report: &mut Report) {
    let mut first_sends: BTreeMap<RequestId, Moment> = BTreeMap::new();
    for record in facts.records {
        if let Call::Acquire(acquire) = &record.call
            && let Some(request) = acquire.request
        {
            let first = first_sends.entry(request).or_insert(record.invoked_at);
            *first = record.invoked_at.min(*first);
        }
    }
    // Iterate in descending token order, tracking the earliest response among the higher tokens.
    let mut earliest: Option<(Moment, u64)> = None;
    for (token, record) in facts.acquires().rev() {
        let request = record.granted_request();
        let requested_at = request.and_then(|request| first_sends.get(&request).copied()).unwrap_or(record.invoked_at);
        let violation = earliest.filter(|(responded_at, _)| *responded_at < requested_at);
        report.check_no_counterexample(C2, violation, |(responded_at, greater)| {
            format!(
                "token {greater} was granted at {responded_at}, but the smaller token {token} was requested only at {requested_at}"
            )
        });
        let responded_at = record.completed_at.map(|responded_at| (responded_at, token));
        earliest = earliest.into_iter().chain(responded_at).min();
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Fixture, granted_outcome};
    use super::C2;

    #[test]
    fn increasing_tokens_pass() {
        let fixture = Fixture::default().with_grant("a", 1, 0, 1).with_grant("b", 2, 0, 1).log_bootstrap();
        let fixture = fixture.log_acquire(1, "a", 1, None, granted_outcome("a", 1)).log_acquire(
            2,
            "b",
            2,
            None,
            granted_outcome("b", 2),
        );
        fixture.finish_node_log(1).assert_holds(C2);
    }

    #[test]
    fn token_issued_twice_is_detected() {
        let mut fixture = Fixture::default().with_grant("a", 5, 0, 1).with_grant("b", 5, 0, 1);
        fixture = fixture.replace_last_request_id(6);
        fixture.assert_violated(C2, &["C2", "token 5", "twice", "default/a", "default/b"]);
    }

    /// The second token was issued by nodes that had lost the first grant.
    #[test]
    fn decreasing_token_is_detected_from_history_alone() {
        Fixture::default().with_grant("a", 5, 0, 50).with_grant("b", 6, 10, 20).assert_holds(C2);
        let fixture = Fixture::default().with_grant("a", 6, 0, 10).with_grant("b", 5, 20, 30);
        fixture.assert_violated(C2, &["C2", "token 6", "0.010000 s", "token 5", "0.020000 s"]);
    }

    /// The waiter is granted the lock and renews the lease, and then a duplicate of its request returns the same grant.
    #[test]
    fn repeated_response_after_renewal_may_carry_older_token() {
        let fixture = Fixture::default().log_bootstrap().log_acquire(2, "b", 2, None, granted_outcome("b", 8));
        let fixture = fixture.log_acquire(2, "c", 3, None, granted_outcome("c", 9)).log_renew(3, 7);
        fixture.log_acquire(3, "a", 1, Some(10), granted_outcome("a", 7)).finish_node_log(1).assert_holds(C2);
    }

    #[test]
    fn decreasing_token_in_log_is_detected() {
        let fixture = Fixture::default().log_bootstrap().log_acquire(1, "a", 1, None, granted_outcome("a", 8));
        let fixture = fixture.log_acquire(2, "b", 2, None, granted_outcome("b", 7)).finish_node_log(1);
        fixture.assert_violated(C2, &["token 7", "index 3", "token 8", "index 2"]);
    }
}
