//! Checks the calls of Redis and Dapr clients against the log.
//!
//! An entry takes effect when the first node applies it. The simulation observes that moment, so each call has an exact
//! range of log indexes, and linearizability needs no search:
//!
//! - an acknowledged change was made to the owner's grant within that range (C6);
//! - any other response matches a state of the lock within that range (C3, C12);
//! - an acknowledged lock or extension lasts for its TTL, unless it is unlocked or force-released (C4);
//! - each lock or unlock in the log has a call of its own (C7).
//!
//! The reference model never makes conflicting grants, so these imply mutual exclusion with the clients of all APIs.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_state_machine::{EventKind, LeaseId, LossReason};
use leasehold_testkit::checker::UnrecordedGrant;
use leasehold_testkit::clock::Moment;

use super::call::{Action, Change, ClientKind, OwnerCall, OwnerRequest, OwnerResponse};
use crate::timeline::{LockState, NAMESPACE, Timeline, hold_count};

/// A grant to one of the checked owners. It has a dedicated lease.
#[derive(Debug)]
struct OwnerGrant<'a> {
    lock: &'a str,
    owner: &'a str,
    index: u64,
    count: u64,
    end: Option<(u64, LossReason)>,
}

impl OwnerGrant<'_> {
    fn is_target_of(&self, request: &OwnerRequest) -> bool {
        self.lock == request.lock && self.owner == request.owner
    }
}

struct LoggedChange {
    index: u64,
    lease: LeaseId,
    change: Change,
}

struct OwnerChecker<'a> {
    timeline: &'a Timeline,
    applied_at: &'a dyn Fn(u64) -> Moment,
    grants: BTreeMap<LeaseId, OwnerGrant<'a>>,
    /// The changes that are not yet matched with a call. Locks and unlocks are in log order.
    unmatched: Vec<LoggedChange>,
}

/// Returns the violations, and the owners' grants. `applied_at` returns the time at which an entry took effect.
pub(super) fn check(
    calls: &[OwnerCall],
    timeline: &Timeline,
    applied_at: &dyn Fn(u64) -> Moment,
) -> (Vec<String>, Vec<UnrecordedGrant>) {
    let mut checker = OwnerChecker { timeline, applied_at, grants: BTreeMap::new(), unmatched: Vec::new() };
    checker.collect_changes(&calls.iter().map(|call| &*call.request.owner).collect());
    let mut violations = Vec::new();
    for call in calls {
        let problem = match &call.response {
            Some((OwnerResponse::Applied(change), index)) => checker.check_change(call, *change, *index),
            Some((response, index)) => checker.check_observation(call, response, *index),
            None => None,
        };
        violations.extend(problem.map(|problem| format!("{problem}: {call:?}")));
    }
    violations.extend(checker.check_unmatched_changes(calls));
    let grants = checker.grants.values().map(|grant| UnrecordedGrant {
        lock: format!("{NAMESPACE}/{}", grant.lock),
        from: applied_at(grant.index),
        until: grant.end.map_or(Moment(u64::MAX), |(index, _)| applied_at(index)),
    });
    (violations, grants.collect())
}

impl OwnerChecker<'_> {
    fn collect_changes(&mut self, owners: &BTreeSet<&str>) {
        for event in &self.timeline.events {
            let (index, Some(lease)) = (event.revision.index, event.kind.lease()) else { continue };
            let change = match (&event.kind, self.grants.get_mut(&lease)) {
                (EventKind::Granted { grant, owner, .. }, _) if owners.contains(&**owner) => {
                    let lock = &grant.grants[0].name;
                    self.grants.insert(lease, OwnerGrant { lock, owner, index, count: 1, end: None });
                    Some(Change::Locked(1))
                }
                (EventKind::ValueSet { value, .. }, Some(grant)) => hold_count(value).map(|count| {
                    let before = std::mem::replace(&mut grant.count, count);
                    if count > before { Change::Locked(count) } else { Change::Unlocked(count) }
                }),
                (EventKind::GrantEnded { reason, .. }, Some(grant)) => {
                    grant.end = Some((index, *reason));
                    // If the count was above 1, this does not match the response, which reports 0.
                    (*reason == LossReason::Released).then(|| Change::Unlocked(grant.count.saturating_sub(1)))
                }
                _ => None,
            };
            self.unmatched.extend(change.map(|change| LoggedChange { index, lease, change }));
        }
        let renewals = self.timeline.renewals.iter().filter(|(_, lease)| self.grants.contains_key(lease));
        self.unmatched.extend(renewals.map(|&(index, lease)| LoggedChange { index, lease, change: Change::Extended }));
    }

    fn check_change(&mut self, call: &OwnerCall, change: Change, last_index: u64) -> Option<String> {
        let candidates = self.unmatched.iter().enumerate().filter(|(_, logged)| {
            (call.sent_index + 1..=last_index).contains(&logged.index)
                && logged.change == change
                && self.grants[&logged.lease].is_target_of(&call.request)
        });
        // A delayed earlier call may have made the same change, so choose a candidate without a problem if possible.
        let best = candidates.map(|(position, logged)| (self.check_ttl(call, logged.lease), position)).min();
        let Some((problem, position)) = best else {
            return Some("C6: the log does not contain an acknowledged change".to_owned());
        };
        self.unmatched.remove(position);
        problem
    }

    fn check_ttl(&self, call: &OwnerCall, lease: LeaseId) -> Option<String> {
        let (index, reason) = self.grants[&lease].end?;
        let (ended_at, guaranteed_until) = ((self.applied_at)(index), call.sent_at.plus_ms(call.request.ttl_ms));
        let is_early = call.request.action != Action::Unlock
            && !matches!(reason, LossReason::Released | LossReason::Forced)
            && ended_at < guaranteed_until;
        let rule = "C4 (no lease ends early)";
        is_early.then(|| format!("{rule}: a grant ended ({reason:?}) at {ended_at}, before {guaranteed_until}"))
    }

    fn check_observation(&self, call: &OwnerCall, response: &OwnerResponse, last_index: u64) -> Option<String> {
        let OwnerRequest { action, lock, .. } = &call.request;
        let states = self.timeline.states_between(lock, call.sent_index, last_index);
        // A try-lock in the log can be denied because of a grant or wait that begins and ends within its entry.
        let has_event = || {
            let mut events = self.timeline.events.iter();
            events.any(|event| {
                (call.sent_index + 1..=last_index).contains(&event.revision.index)
                    && event.kind.any_name_matches(|name| name == lock)
            })
        };
        let is_justified = states.iter().any(|state| is_consistent(call, response, state))
            || (*response == OwnerResponse::Denied && has_event());
        let invariant = if *action == Action::Read { "C12" } else { "C3" };
        (!is_justified).then(|| format!("{invariant}: a response matches none of the states {states:?}"))
    }

    /// Matches the remaining changes with calls whose outcome is unknown. A node may repeat an extension.
    fn check_unmatched_changes(&self, calls: &[OwnerCall]) -> Vec<String> {
        let mut in_doubt: Vec<_> = calls.iter().filter(|call| call.is_in_doubt).collect();
        let mut violations = Vec::new();
        for LoggedChange { index, lease, change } in &self.unmatched {
            let action = match change {
                Change::Locked(_) => Action::Lock,
                Change::Unlocked(_) => Action::Unlock,
                Change::Extended => continue,
            };
            let grant = &self.grants[lease];
            let is_cause = |call: &&OwnerCall| {
                call.sent_index < *index && call.request.action == action && grant.is_target_of(&call.request)
            };
            if let Some(position) = in_doubt.iter().position(is_cause) {
                in_doubt.remove(position);
            } else {
                violations.push(format!("C7: no call accounts for {change:?} at index {index}: {grant:?}"));
            }
        }
        violations
    }
}

/// Returns whether a call without an effect may return `response` in this state.
fn is_consistent(call: &OwnerCall, response: &OwnerResponse, state: &LockState) -> bool {
    let own_count = match state {
        LockState::Held { owner, count } if *owner == call.request.owner => Some(*count),
        _ => None,
    };
    match response {
        OwnerResponse::Denied => {
            *state != LockState::Free && (call.kind != ClientKind::RedisHash || own_count.is_none())
        }
        OwnerResponse::NotHeld => own_count.is_none(),
        OwnerResponse::NoHolder => matches!(state, LockState::Free | LockState::Blocked),
        OwnerResponse::HeldBy(holder) => matches!(state, LockState::Held { owner, .. } if owner == holder),
        OwnerResponse::HoldCount(count) => own_count == Some(*count),
        OwnerResponse::Applied(_) => false,
    }
}
