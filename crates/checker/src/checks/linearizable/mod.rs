//! A general linearizability check that complements the specific invariants. For each lock, it searches for a total
//! order of all client calls in which each call takes effect at some point between its invocation and its response.
//!
//! The check does not use the logs. [`model`] specifies the lock, [`history`] turns calls and expiries into operations,
//! and [`search`] implements a standard search algorithm.

mod blockers;
mod ending;
mod grants;
mod history;
mod leases;
mod model;
mod search;
#[cfg(test)]
mod search_oracle;

use std::collections::BTreeMap;

use self::leases::LeaseIndex;
use self::search::{SearchResult, TimedOperation};
use super::describe_holders;
use super::facts::Facts;
use super::report::{Invariant::Linearizable, Report};
use crate::history::Record;

/// Number of states that the search may visit per operation on a lock.
const STATES_PER_OPERATION_MAX: usize = 64;
/// Lower bound on the state budget for a lock.
const STATE_BUDGET_MIN: usize = 100_000;
/// Upper bound on the state budget for a lock. Each state takes 16 bytes plus the overhead of the hash set.
const STATE_BUDGET_MAX: usize = 4_000_000;
/// Maximum number of grants whose calls are listed with a violation.
const WITNESS_GRANTS_MAX: usize = 4;

pub(super) fn check(facts: &Facts<'_>, report: &mut Report) {
    let mut locks: BTreeMap<&str, Vec<&Record>> = BTreeMap::new();
    for record in facts.records.iter().filter(|record| !record.lock.is_empty()) {
        locks.entry(&record.lock).or_default().push(record);
    }
    let leases = LeaseIndex::from_facts(facts);
    for (lock, records) in locks {
        let history = history::build_lock_history(facts, &leases, &records);
        report.record_skipped(Linearizable, history.skipped_denials);
        let intervals = &history.operations;
        let states_max = (intervals.len() * STATES_PER_OPERATION_MAX).clamp(STATE_BUDGET_MIN, STATE_BUDGET_MAX);
        match search::search(intervals, states_max) {
            SearchResult::Undecided => {
                report.undecided_locks.push(lock.to_owned());
                report.record_skipped(Linearizable, intervals.len());
                continue;
            }
            SearchResult::Linearizable => report.record_passed(Linearizable, intervals.len()),
            SearchResult::NotLinearizable { stuck_operation, holders } => {
                let stuck = &intervals[stuck_operation];
                report.check(Linearizable, false, || {
                    let involved = stuck.operation.tokens().into_iter().chain(holders.iter().copied());
                    let tokens = involved.map(|index| history.tokens[index as usize]);
                    (
                        describe_violation(lock, &history.tokens, stuck, &holders),
                        witness(facts, &records, stuck, tokens),
                    )
                });
            }
        }
        report.decided_lock_count += 1;
    }
}

/// Returns the call behind the operation that has no place in any order, and the grants that it conflicts with: those
/// of `tokens`, or else the last one before it.
fn witness<'a>(
    facts: &Facts<'a>,
    records: &[&'a Record],
    stuck: &TimedOperation,
    tokens: impl Iterator<Item = u64>,
) -> Vec<&'a Record> {
    let mut calls: Vec<_> = tokens.take(WITNESS_GRANTS_MAX).flat_map(|token| facts.outline_of_grant(token)).collect();
    if calls.is_empty() {
        calls = facts.outline_of_grant_before(&records[0].lock, stuck.begin);
    }
    // A grant that only a read has shown ends with that read.
    let is_stuck = |call: &&&Record| {
        call.invoked_at == stuck.begin || (call.completed_at.is_some() && call.completed_at == stuck.end)
    };
    calls.extend(records.iter().filter(is_stuck));
    calls
}

fn describe_violation(lock: &str, tokens: &[u64], stuck: &TimedOperation, holders: &[u32]) -> String {
    let holders: Vec<u64> = holders.iter().map(|number| tokens[*number as usize]).collect();
    format!(
        "{lock}: no order of the operations explains {} between {} and {}; the operations before it leave the lock {}",
        stuck.operation.describe(tokens),
        stuck.begin,
        stuck.end.unwrap_or_default(),
        describe_holders(&holders)
    )
}
