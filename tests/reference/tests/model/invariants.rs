//! Invariants that are checked after every entry, using only the public views and independently of the model.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_state_machine::{
    ApplyEffects, CancelOutcome, Event, EventKind, LockView, LogTime, LossReason, Mode, Operation, RequestId,
    StateMachine, WaiterView,
};

use crate::calls::CallTracker;
use crate::run::CheckResult;
use crate::steps::NAMESPACES;

/// The parts of the state before an entry that the invariants need.
pub struct StateBeforeEntry {
    now: LogTime,
    /// Deadline of each waiting request.
    wait_deadlines: BTreeMap<RequestId, u64>,
    highest_token: u64,
}

fn all_locks(machine: &StateMachine) -> impl Iterator<Item = LockView> {
    NAMESPACES.iter().flat_map(|namespace| machine.list_locks(namespace, "", None, usize::MAX))
}

impl StateBeforeEntry {
    pub fn capture(machine: &StateMachine) -> Self {
        let now = machine.now();
        let mut wait_deadlines = BTreeMap::new();
        let mut highest_token = 0;
        for lock in all_locks(machine) {
            wait_deadlines.extend(lock.waiters.iter().map(|waiter| (waiter.request, now.0 + waiter.left_ms)));
            highest_token = lock.holders.iter().map(|holder| holder.token.0).fold(highest_token, u64::max);
        }
        Self { now, wait_deadlines, highest_token }
    }
}

pub fn check_invariants(machine: &StateMachine, before: &StateBeforeEntry, effects: &ApplyEffects) -> CheckResult {
    if machine.now() < before.now {
        return Err("log time went back".into());
    }
    let locks: Vec<LockView> = all_locks(machine).collect();
    for lock in &locks {
        check_holders_compatible(lock)?;
    }
    // A waiter may still be blocked by something that is overdue but has not expired yet, so skip the check in that
    // case.
    let overdue = machine.earliest_deadline().is_some_and(|deadline| deadline < machine.now());
    if !overdue {
        check_no_unblocked_waiter(&locks)?;
    }
    check_grants(machine, before, effects)
}

/// A pool can shrink below its holders, so `OccupancyChecker` counts their permits when they are granted.
fn check_holders_compatible(lock: &LockView) -> CheckResult {
    let modes: Vec<Mode> = lock.holders.iter().map(|holder| with_limit(holder.mode, Some(u32::MAX))).collect();
    if are_all_compatible(&modes) { Ok(()) } else { Err(format!("{} has incompatible holders {modes:?}", lock.name)) }
}

/// Replaces the permit limit of `mode`, if there is a `stored` one.
pub fn with_limit(mode: Mode, stored: Option<u32>) -> Mode {
    match (mode, stored) {
        (Mode::Permits { permits, .. }, Some(limit)) => Mode::Permits { permits, limit },
        _ => mode,
    }
}

/// Returns whether the modes can be held together: there is one exclusive, all are shared, or all are permits that fit
/// within the same limit.
pub fn are_all_compatible(modes: &[Mode]) -> bool {
    let permits = |mode: &Mode| match mode {
        Mode::Permits { permits, limit } => Some((u64::from(*permits), *limit)),
        Mode::Exclusive | Mode::Shared => None,
    };
    let permit_requests: Vec<(u64, u32)> = modes.iter().filter_map(permits).collect();
    let limit = permit_requests.first().map_or(0, |(_, limit)| *limit);
    let semaphore = permit_requests.len() == modes.len()
        && permit_requests.iter().all(|(_, other)| *other == limit)
        && permit_requests.iter().map(|(permits, _)| permits).sum::<u64>() <= limit.into();
    matches!(modes, [Mode::Exclusive]) || modes.iter().all(|mode| *mode == Mode::Shared) || semaphore
}

/// Checks that every waiter is blocked, on at least one of its locks, by a lock delay or by a conflict with the
/// holders, reservations and earlier waiters.
fn check_no_unblocked_waiter(locks: &[LockView]) -> CheckResult {
    let mut blocked: BTreeSet<RequestId> = BTreeSet::new();
    let mut waiting: BTreeSet<RequestId> = BTreeSet::new();
    for lock in locks {
        for (position, waiter) in lock.waiters.iter().enumerate() {
            waiting.insert(waiter.request);
            if lock.delay_left_ms > 0 || waiter.is_oversized || !is_grantable(lock, position, waiter) {
                blocked.insert(waiter.request);
            }
        }
    }
    match waiting.difference(&blocked).next() {
        None => Ok(()),
        Some(request) => Err(format!("request {request} waits, but could go: {locks:?}")),
    }
}

fn is_grantable(lock: &LockView, position: usize, waiter: &WaiterView) -> bool {
    let holders = lock.holders.iter().filter(|holder| Some(holder.token) != waiter.converted_token);
    let ahead = lock.waiters[..position].iter().filter(|other| !other.is_oversized).map(|other| other.mode);
    let capacity = lock.semaphore.as_ref().map(|semaphore| semaphore.limit.capacity());
    let reserved = lock.reservations.iter().map(|reservation| reservation.mode);
    let modes: Vec<Mode> = holders
        .map(|holder| holder.mode)
        .chain(reserved)
        .chain(ahead)
        .chain([waiter.mode])
        .map(|mode| with_limit(mode, capacity))
        .collect();
    are_all_compatible(&modes)
}

/// Checks the effects of a node abandoning a call. A grant reported to another call must still be held, and a wait
/// shared by another call must still be queued. Only the client may end those.
pub fn check_abandon_isolation(
    calls: &CallTracker,
    operation: &Operation,
    outcome: &CancelOutcome,
    effects: &ApplyEffects,
) -> CheckResult {
    let (request, attempt, tracks_resends) = match operation {
        Operation::AbandonAcquire(abandon) => (abandon.request, abandon.attempt, true),
        // Below the format level of `AbandonAcquire`, two sends of one attempt cannot be distinguished.
        Operation::CancelAcquire(cancel) => (cancel.request, cancel.attempt, false),
        other => return Err(format!("no node gives up a call by {other:?}")),
    };
    let context = format!("a node gave up attempt {attempt} of {request} on its own");
    let mut others = calls.live_calls(request).filter(|call| tracks_resends || call.attempt != attempt);
    let lost = |event: &Event| match event.kind {
        EventKind::GrantEnded { token, reason: LossReason::Cancelled, .. } => Some(token),
        _ => None,
    };
    let ended: Vec<_> = effects.events.iter().filter_map(lost).collect();
    match outcome {
        CancelOutcome::LeftQueue if others.any(|call| call.is_queued && call.attempt == attempt) => {
            Err(format!("{context}, and another call waits for it"))
        }
        CancelOutcome::GrantReleased
            if others.any(|call| call.granted_tokens.iter().any(|token| ended.contains(token))) =>
        {
            Err(format!("{context}, but another call received its grant"))
        }
        _ => Ok(()),
    }
}

/// Checks that tokens increase and that no expired waiter is granted.
fn check_grants(machine: &StateMachine, before: &StateBeforeEntry, effects: &ApplyEffects) -> CheckResult {
    let mut last = before.highest_token;
    // Waits that ended or got a new deadline in this entry.
    let mut rearmed = BTreeSet::new();
    for event in &effects.events {
        match &event.kind {
            EventKind::Queued { request, .. } | EventKind::WaitEnded { request, .. } => drop(rearmed.insert(*request)),
            EventKind::Granted { request, grant, .. } => {
                for lock in grant.grants.iter() {
                    if lock.token.0 <= last {
                        return Err(format!("token {} comes after token {last}", lock.token));
                    }
                    last = lock.token.0;
                }
                let wait = before.wait_deadlines.get(request).filter(|_| !rearmed.contains(request));
                if wait.is_some_and(|deadline| *deadline < machine.now().0) {
                    return Err(format!("request {request} was granted after its wait was over"));
                }
            }
            _ => {}
        }
    }
    Ok(())
}
