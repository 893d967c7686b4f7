//! Counts the operations of a run by API, and those without a result by cause.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use leasehold_checker::history::{Api, Response};
use serde::Serialize;

use super::run::{Run, has_result};

/// The history does not record why a call got no response.
const OUTCOME_UNKNOWN: (&str, &str) = (
    "OUTCOME_UNKNOWN",
    "OUTCOME_UNKNOWN: the clients cancel and time out some calls on purpose, and faults cut off others",
);

#[derive(Serialize)]
pub(super) struct ApiCounts {
    pub(super) api: &'static str,
    pub(super) operations: usize,
    pub(super) grants: usize,
    pub(super) without_result: usize,
}

#[derive(Serialize)]
pub(super) struct CauseCount<'a> {
    pub(super) cause: &'a str,
    pub(super) operations: usize,
    /// The error of one of these operations. It starts with the cause.
    pub(super) message: &'a str,
}

pub(super) fn count_by_api(run: &Run) -> impl Iterator<Item = ApiCounts> {
    Api::ALL.into_iter().map(|api| {
        let calls = run.operations().filter(|call| call.api == api);
        ApiCounts {
            api: api.name(),
            operations: calls.clone().count(),
            grants: calls.clone().filter(|call| call.as_grant().is_some()).count(),
            without_result: calls.filter(|call| !has_result(call)).count(),
        }
    })
}

/// Returns the causes of the operations without a result, the most frequent first.
pub(super) fn count_by_cause(run: &Run) -> Vec<CauseCount<'_>> {
    let mut counts = BTreeMap::new();
    for call in run.operations() {
        let (cause, message) = match &call.response {
            Response::Failed { cause, error } => (&**cause, &**error),
            Response::Unknown => OUTCOME_UNKNOWN,
            _ => continue,
        };
        counts.entry(cause).or_insert(CauseCount { cause, operations: 0, message }).operations += 1;
    }
    let mut counts: Vec<_> = counts.into_values().collect();
    counts.sort_by_key(|count| Reverse(count.operations));
    counts
}
