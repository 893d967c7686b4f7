//! C2: fencing tokens strictly increase across the cluster for its entire lifetime, and no token is issued twice.
//!
//! This must also hold after a data directory rollback, when the logs may have lost grants. These checks therefore
//! use only the client history.

use std::collections::BTreeMap;

use super::facts::Facts;
use super::report::{Invariant::C2, Report};
use crate::clock::Moment;
use crate::history::{Call, Record, RequestId};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    for (token, token_history) in &facts.tokens {
        let acquires = &token_history.acquires;
        let mut requests: Vec<Option<RequestId>> = acquires.iter().map(|record| record.granted_request()).collect();
        requests.sort_unstable();
        let distinct = requests.windows(2).all(|pair| pair[0] == pair[1] && pair[0].is_some());
        report.check(C2, distinct, || {
            let describe =
                |record: &&Record| format!("client {} for {} at {}", record.worker, record.lock, record.sent_at());
            let recipients: Vec<String> = acquires.iter().map(describe).collect();
            let message = format!("token {token} was issued twice: to {}", recipients.join(", and to "));
            (message, acquires.clone())
        });
    }
    check_order(facts, report);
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
            let message = format!(
                "token {greater} was granted at {responded_at}, before the lower token {token} was requested at {requested_at}"
            );
(message, facts.tokens[&greater].first_acquire().into_iter().chain([record]).collect::<Vec<_>>())
        });
        let responded_at = record.completed_at.map(|responded_at| (responded_at, token));
        earliest = earliest.into_iter().chain(responded_at).min();
    }
}
