//! C2: fencing tokens strictly increase, over the whole cluster and for ever; none is given out twice.
//!
//! This also holds after older copies of data folders were put back. So two checks need only what the clients saw: the
//! logs may have lost grants.

use std::collections::BTreeMap;

use leasehold_state_machine::RequestId;

use super::facts::Facts;
use super::report::{Invariant::C2, Report};
use crate::clock::Moment;
use crate::history::Call;

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    for (token, seen) in &facts.seen {
        let mut requests: Vec<Option<RequestId>> =
            seen.acquires.iter().map(|record| record.granted().and_then(|(acquire, ..)| acquire.request)).collect();
        requests.sort_unstable();
        let distinct = requests.windows(2).all(|pair| pair[0] == pair[1] && pair[0].is_some());
        report.hold(C2, distinct, || {
            let whose: Vec<String> = seen
                .acquires
                .iter()
                .map(|record| format!("worker {} on {} at {}", record.worker, record.lock, record.sent()))
                .collect();
            format!("token {token} was given out twice: to {}", whose.join(", and to "))
        });
    }
    check_order(facts, report);
    let Some(log) = &facts.log else { return };
    // Only of these is it known when they were made: a repeated answer names an older token.
    let mut made: Vec<_> = log.fresh_grants().collect();
    made.sort_by_key(|grant| (grant.token, grant.applied.place()));
    made.dedup_by_key(|grant| grant.token);
    for pair in made.windows(2) {
        let [a, b] = pair else { continue };
        report.hold(C2, a.applied.entry.now <= b.applied.entry.now, || {
            format!(
                "token {} was granted at index {}, the greater token {} before it at index {}",
                a.token, a.applied.entry.index, b.token, b.applied.entry.index
            )
        });
    }
}

/// Of two grants of any locks, the one with the greater token cannot have been answered before the other one was first
/// asked for.
fn check_order(facts: &Facts<'_>, report: &mut Report) {
    let mut first_sends: BTreeMap<RequestId, Moment> = BTreeMap::new();
    for record in facts.records {
        if let Call::Acquire(acquire) = &record.call
            && let Some(request) = acquire.request
        {
            let first = first_sends.entry(request).or_insert(record.invoke);
            *first = record.invoke.min(*first);
        }
    }
    // From the greatest token down: the earliest answer among the greater ones.
    let mut earliest: Option<(Moment, u64)> = None;
    for (token, record) in facts.seen.iter().rev().filter_map(|(token, seen)| Some((*token, seen.acquire()?))) {
        let request = record.granted().and_then(|(acquire, ..)| acquire.request);
        let asked = request.and_then(|request| first_sends.get(&request).copied()).unwrap_or(record.invoke);
        let breach = earliest.filter(|(answered, _)| *answered < asked);
        report.hold(C2, breach.is_none(), || {
            let (answered, greater) = breach.unwrap_or_default();
            format!(
                "token {greater} was answered at {answered}, the smaller token {token} was asked for only at {asked}"
            )
        });
        let answered = record.complete.map(|answered| (answered, token));
        earliest = earliest.into_iter().chain(answered).min();
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{Fixture, grants};
    use super::C2;

    #[test]
    fn increasing_tokens_pass() {
        let fixture = Fixture::default().granted("a", 1, 0, 1).granted("b", 2, 0, 1).founded();
        let fixture = fixture.acquire(1, "a", 1, None, grants("a", 1)).acquire(2, "b", 2, None, grants("b", 2));
        fixture.node(1).assert_holds(C2);
    }

    #[test]
    fn a_token_given_out_twice_is_caught() {
        let mut fixture = Fixture::default().granted("a", 5, 0, 1).granted("b", 5, 0, 1);
        fixture = fixture.with_last_request(6);
        fixture.assert_broken(C2, &["C2", "token 5", "twice", "default/a", "default/b"]);
    }

    /// The second one was given out by nodes that had forgotten the first one.
    #[test]
    fn a_token_below_an_earlier_one_is_caught_without_a_log() {
        Fixture::default().granted("a", 5, 0, 50).granted("b", 6, 10, 20).assert_holds(C2);
        let fixture = Fixture::default().granted("a", 6, 0, 10).granted("b", 5, 20, 30);
        fixture.assert_broken(C2, &["C2", "token 6", "0.010000 s", "token 5", "0.020000 s"]);
    }

    /// The wait ended with a grant, its holder renewed, and another send of the request is told of it.
    #[test]
    fn an_answer_that_is_repeated_after_a_renewal_names_an_older_token() {
        let fixture = Fixture::default().founded().acquire(2, "b", 2, None, grants("b", 8));
        let fixture = fixture.acquire(2, "c", 3, None, grants("c", 9)).renew(3, 7);
        fixture.acquire(3, "a", 1, Some(10), grants("a", 7)).node(1).assert_holds(C2);
    }

    #[test]
    fn a_token_that_goes_back_in_the_log_is_caught() {
        let fixture = Fixture::default().founded().acquire(1, "a", 1, None, grants("a", 8));
        let fixture = fixture.acquire(2, "b", 2, None, grants("b", 7)).node(1);
        fixture.assert_broken(C2, &["token 7", "index 3", "token 8", "index 2"]);
    }
}
