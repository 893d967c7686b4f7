//! C16: however often a hold or a `Lock` is repeated, and on whichever nodes, its client receives one grant, and none
//! from a call that it sent after the request had been released.

use std::collections::BTreeMap;

use super::facts::Facts;
use super::report::{Invariant::C16, Report};
use super::unseen_requests::REQUEST_MEMORY_MS;
use crate::history::{Api, Record, RequestId};

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let mut first_grants: BTreeMap<RequestId, (u64, &Record)> = BTreeMap::new();
    for record in facts.records.iter().filter(|record| record.api != Api::LockService) {
        let (Some(request), Some((_, token, _))) = (record.granted_request(), record.as_grant()) else { continue };
        // The cluster may have forgotten the request by the time of a later response.
        if record.completed_at > Some(record.invoked_at.plus_ms(REQUEST_MEMORY_MS)) {
            continue;
        }
        let (lock, (first_token, first)) = (&record.lock, *first_grants.entry(request).or_insert((token, record)));
        report.check(C16, token == first_token, || {
            (format!("{lock}: one request was granted token {first_token} and token {token}"), vec![first, record])
        });
        let ending = facts.request_endings.get(&request).copied();
        let earlier_ending = ending.filter(|ending| ending.completed_at < Some(record.sent_at()));
        report.check_no_counterexample(C16, earlier_ending, |ending| {
            let sent_at = record.sent_at();
            let message = format!("{lock}: a call sent at {sent_at} got token {token} for a request that had ended");
            (message, vec![ending, record])
        });
    }
}
