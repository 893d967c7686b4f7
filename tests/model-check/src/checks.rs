//! The invariant checks that run after every transition. They are implemented independently of the state machine, using
//! only its public views and the responses that clients received.

use std::sync::Arc;

use leasehold_state_machine::{Event, EventKind, LossReason};

use super::client::{Client, HeldGrant, Response, Task};
use super::coverage::CoveragePoint;
use super::deadlocks;
use super::events::{plan_of, request_of_token};
use super::invariant::Invariant;
use super::message::{RequestKey, request_key, session_id};
use super::modes::{is_at_least_as_strong, is_compatible};
use super::run::Context;
use super::scenario::{LOCK_NAMES, OperatorAction, Scenario};
use super::state::State;
use super::view::{LockState, MachineView, RequestStatus, Waiter};

/// A grant that a client may currently be relying on.
#[derive(Debug, Clone, Copy)]
struct AssumedGrant {
    /// The task's current request, which may be converting this grant.
    request: RequestKey,
    lease: u128,
    lock: u8,
    mode: leasehold_state_machine::Mode,
    token: u64,
}

/// Checks the invariants about the grants that clients rely on.
pub(super) fn check_client_invariants(scenario: &Scenario, state: &mut State) {
    let clients = (0..).zip(&state.clients);
    let assumed_grants: Vec<AssumedGrant> =
        clients.flat_map(|(client_index, client)| assumed_grants_of(client_index, client, state.now)).collect();
    // If lock delays outlast every lease, mutual exclusion holds even after a force-release.
    let all_have_lock_delay = scenario.acquire_plans().all(|plan| plan.lock_delay_steps > 0);
    for assumed in &assumed_grants {
        let is_force_released = was_force_released(state, assumed);
        if !is_force_released && !is_grant_held(&state.machine_state.view, assumed) {
            return state.record_violation(Invariant::AssumedGrantsAreHeld, format!("not so: {assumed:?}"));
        }
        if is_force_released && !all_have_lock_delay {
            continue;
        }
        let others = assumed_grants.iter().filter(|other| other.lock == assumed.lock && other.token != assumed.token);
        let others = others.filter(|other| all_have_lock_delay || !was_force_released(state, other));
        if !is_compatible(assumed.mode, others.map(|other| other.mode)) {
            let all: Vec<&AssumedGrant> = assumed_grants.iter().filter(|other| other.lock == assumed.lock).collect();
            return state.record_violation(Invariant::AssumedGrantsAreCompatible, format!("at once: {all:?}"));
        }
    }
    check_rejection_is_final(state);
}

fn assumed_grants_of(client_index: u8, client: &Client, now: u8) -> Vec<AssumedGrant> {
    let session = session_id(client_index).0;
    let mut assumed_grants = Vec::new();
    for task in &client.tasks {
        for &HeldGrant { lease, lock, mode, token, local_deadline, .. } in &task.held_grants {
            if client.local_deadline_for(lease, session, local_deadline) >= Some(now) {
                assumed_grants.push(AssumedGrant {
                    request: (client_index, task.request_counter),
                    lease,
                    lock,
                    mode,
                    token,
                });
            }
        }
    }
    assumed_grants
}

/// Returns whether the lock is held under the client's token, or under a token from the client's conversion of it.
fn is_grant_held(view: &MachineView, assumed: &AssumedGrant) -> bool {
    view.locks[usize::from(assumed.lock)].holders.iter().any(|holder| {
        let is_same_grant =
            holder.token == assumed.token || request_of_token(view, holder.token) == Some(assumed.request);
        is_same_grant && holder.lease == assumed.lease && is_at_least_as_strong(holder.mode, assumed.mode)
    })
}

fn was_force_released(state: &State, assumed: &AssumedGrant) -> bool {
    let status = state.machine_state.view.request_status(assumed.request);
    let is_request_force_released = matches!(status, Some(RequestStatus::Ended { reason: LossReason::Forced, .. }));
    is_request_force_released || state.ghost.force_released_tokens.contains(&assumed.token)
}

/// Checks a cancel that a node sent on its own initiative for an aborted call. The cancel must not end a grant that a
/// client holds or that an in-flight response reports. Nor may it end a wait that another call shares.
pub(super) fn check_abandon_isolation(state: &mut State, events: &[Event]) {
    let knows_token = |task: &Task, token: u64| {
        let reports_token = |response: &Response| matches!(response, Response::Granted { grants, .. } if grants.iter().any(|grant| grant.2 == token));
        task.held_grants.iter().any(|held| held.token == token)
            || task.phase.calls().filter_map(|call| call.response.as_ref()).any(reports_token)
    };
    for event in events {
        let mut tasks = state.clients.iter().flat_map(|client| &client.tasks);
        let message = match &event.kind {
            EventKind::GrantEnded { token, reason: LossReason::Cancelled, .. }
                if tasks.any(|task| knows_token(task, token.0)) =>
            {
                format!("a node cancelled token {token}, whose grant a client had received")
            }
            EventKind::WaitEnded { request, attempt, reason: LossReason::Cancelled, .. }
                if has_waiting_call(state, request_key(*request), *attempt) =>
            {
                format!("a node cancelled attempt {attempt} of {request}, for which another call waits")
            }
            _ => continue,
        };
        return state.record_violation(Invariant::AbandonIsIsolated, message);
    }
}

/// Returns whether the client has an open call for this attempt that was queued.
fn has_waiting_call(state: &State, key: RequestKey, attempt: u32) -> bool {
    let Some(history) = state.ghost.requests.get(&key) else { return false };
    let tasks = state.client(key.0).tasks.iter().filter(|task| task.request_counter == key.1);
    let mut calls = tasks.flat_map(|task| task.phase.calls()).map(|call| call.id);
    calls.any(|call| u32::from(call.attempt) == attempt && history.abandonable_calls.contains(&call))
}

/// Checks the state machine's invariants after an entry. `old_view` is the view before the entry.
pub(super) fn check_machine_invariants(context: &Context, state: &mut State, old_view: &MachineView, events: &[Event]) {
    let scenario = &context.scenario;
    let machine_state = Arc::clone(&state.machine_state);
    let view = &machine_state.view;
    for (name, lock) in LOCK_NAMES.iter().zip(&view.locks) {
        // A pool can shrink below its holders, so `occupancy` checks each of its grants instead.
        let may_shrink =
            scenario.operator_actions.iter().any(|action| matches!(action, OperatorAction::SetLimit { .. }));
        if !may_shrink && !are_holders_compatible(lock) {
            state.record_violation(Invariant::HoldersAreCompatible, format!("{name} is held by {:?}", lock.holders));
        }
        if !lock.waiters.is_sorted_by_key(|waiter| (waiter.converted_token.is_none(), -waiter.priority)) {
            state
                .record_violation(Invariant::QueueOrderIsPreserved, format!("{name} has the queue {:?}", lock.waiters));
        }
    }
    let delays = state.ghost.lock_delay_deadlines.map(|delay| delay >= Some(state.now));
    if let Some(request) = find_unblocked_waiter(view, &delays) {
        state.record_violation(Invariant::UnblockedWaitersAreGranted, format!("{request:?} waits: {:?}", view.locks));
    }
    let changes = QueueChanges::from_events(events);
    for request in &changes.granted_requests {
        let priority = plan_of(scenario, state, *request).map_or(0, |plan| plan.priority);
        let waiters = || view.locks.iter().flat_map(|lock| &lock.waiters);
        if waiters().any(|waiter| waiter.priority < priority) {
            context.coverage.record(CoveragePoint::LowerPriorityOvertaken);
        }
        if waiters().any(|waiter| waiter.is_oversized) {
            context.coverage.record(CoveragePoint::OversizedWaiterPassed);
        }
        if let Some(waiter) = find_overtaken_waiter(*request, priority, old_view, view, &changes) {
            let message = format!("{request:?} overtook {waiter:?}: {:?}", view.locks);
            state.record_violation(Invariant::QueueOrderIsPreserved, message);
        }
    }
    if let Some(message) = find_expiry_violation(scenario, view) {
        state.record_violation(Invariant::NothingOutlivesItsLease, message);
    }
    if scenario.forbids_cycles()
        && let Some(node) = deadlocks::find_cycle(&deadlocks::wait_edges(state, view))
    {
        let message = format!("{node:?} waits for itself: {:?}", view.locks);
        state.record_violation(Invariant::NoUndetectedDeadlocks, message);
    }
}

fn are_holders_compatible(lock: &LockState) -> bool {
    lock.holders.iter().enumerate().all(|(position, holder)| {
        let others = lock.holders.iter().enumerate().filter(|(other, _)| *other != position);
        is_compatible(holder.mode, others.map(|(_, other)| other.mode))
    })
}

/// Returns a waiting request that is not blocked by a lock delay, a holder, a reservation or an earlier waiter in any
/// of its queues. `delays` indicates for each lock whether a lock delay is active.
fn find_unblocked_waiter(view: &MachineView, delays: &[bool]) -> Option<RequestKey> {
    view.locks.iter().flat_map(|lock| &lock.waiters).map(|waiter| waiter.request).find(|request| {
        view.locks.iter().zip(delays).all(|(lock, delayed)| {
            let Some(position) = lock.waiters.iter().position(|waiter| waiter.request == *request) else { return true };
            !delayed && is_grantable_to(lock, &lock.waiters[position], &lock.waiters[..position])
        })
    })
}

fn is_grantable_to(lock: &LockState, waiter: &Waiter, ahead: &[Waiter]) -> bool {
    let holders = lock.holders.iter().filter(|holder| waiter.converted_token != Some(holder.token));
    let reserved = lock.reservations.iter().map(|reservation| reservation.mode);
    let occupied = holders.map(|holder| holder.mode).chain(reserved);
    is_compatible(waiter.mode, occupied.chain(ahead.iter().filter(|other| !other.is_oversized).map(|other| other.mode)))
}

/// The changes that one entry made to the queues.
#[derive(Default)]
struct QueueChanges {
    granted_requests: Vec<RequestKey>,
    /// Requests whose waits ended without a grant. If such a request waits again, it joins the back of the queue.
    dequeued_requests: Vec<RequestKey>,
    /// Tokens issued by conversions.
    new_conversion_tokens: Vec<u64>,
}

impl QueueChanges {
    fn from_events(events: &[Event]) -> Self {
        let mut changes = Self::default();
        for event in events {
            match &event.kind {
                EventKind::Granted { request, .. } => changes.granted_requests.push(request_key(*request)),
                EventKind::WaitEnded { request, .. } => changes.dequeued_requests.push(request_key(*request)),
                EventKind::Converted { token, .. } => changes.new_conversion_tokens.push(token.0),
                _ => {}
            }
        }
        changes
    }
}

/// Returns a waiter that `request` overtook: one that was ahead of it for a lock that it was granted, and is still
/// waiting. Conversions may go ahead of all waiters.
fn find_overtaken_waiter(
    request: RequestKey,
    priority: i32,
    old_view: &MachineView,
    view: &MachineView,
    changes: &QueueChanges,
) -> Option<RequestKey> {
    let Some(RequestStatus::Granted { tokens, .. }) = view.request_status(request) else { return None };
    for (lock, before) in view.locks.iter().zip(&old_view.locks) {
        let is_new_token = |token: u64| tokens.contains(&token) && !changes.new_conversion_tokens.contains(&token);
        let Some(holder) = lock.holders.iter().find(|holder| is_new_token(holder.token)) else { continue };
        let precedes = |waiter: &&Waiter| waiter.converted_token.is_some() || waiter.priority >= priority;
        let position = before.waiters.iter().position(|waiter| waiter.request == request);
        let ahead = &before.waiters[..position.unwrap_or_else(|| before.waiters.iter().take_while(precedes).count())];
        let is_still_ahead = |waiter: &&Waiter| {
            !waiter.is_oversized
                && !changes.dequeued_requests.contains(&waiter.request)
                && ahead.iter().any(|other| other.request == waiter.request)
        };
        let waiting: Vec<&Waiter> = lock.waiters.iter().filter(is_still_ahead).collect();
        let others = lock.holders.iter().filter(|other| other.token != holder.token).map(|other| other.mode);
        if !is_compatible(holder.mode, others.chain(waiting.iter().map(|waiter| waiter.mode))) {
            return waiting.first().map(|waiter| waiter.request);
        }
    }
    None
}

fn find_expiry_violation(scenario: &Scenario, view: &MachineView) -> Option<String> {
    if view.has_overdue_expiry && !scenario.defers_expiries() {
        return Some("something that is due is left".into());
    }
    let holders = view.locks.iter().flat_map(|lock| &lock.holders).map(|holder| holder.lease);
    let waiters = view.locks.iter().flat_map(|lock| &lock.waiters).filter_map(|waiter| waiter.lease);
    let orphan = holders.chain(waiters).find(|lease| !view.leases.contains(lease))?;
    Some(format!("lease {orphan:x} has ended: {:?}", view.locks))
}

/// Checks that no attempt reported as unsuccessful is holding or waiting for a lock.
fn check_rejection_is_final(state: &mut State) {
    for (key, history) in &state.ghost.requests {
        let (status, rejected) = (state.machine_state.view.request_status(*key), history.highest_rejected_attempt);
        if let Some(RequestStatus::Waiting { attempt } | RequestStatus::Granted { attempt, .. }) = status
            && (*attempt <= rejected || history.is_wait_cancelled)
        {
            let message = format!("attempt {attempt} of {key:?} holds or waits, although it was rejected: {history:?}");
            return state.record_violation(Invariant::RejectionIsFinal, message);
        }
    }
}

/// Tests that the checks detect violations, using views that the state machine must never produce.
#[cfg(test)]
mod tests {
    use leasehold_state_machine::Mode;

    use super::super::view::Holder;
    use super::*;

    fn holder(token: u64, mode: Mode) -> Holder {
        Holder { token, lease: u128::from(token), mode, slots: Vec::new(), actor: String::new() }
    }

    fn waiter(client: u8, mode: Mode) -> Waiter {
        Waiter {
            request: (client, 1),
            mode,
            lease: None,
            actor: String::new(),
            converted_token: None,
            priority: 0,
            is_oversized: false,
        }
    }

    fn build_view(holders: Vec<Holder>, waiters: Vec<Waiter>) -> MachineView {
        let leases = holders.iter().map(|holder| holder.lease).collect();
        let locks = [LockState { holders, waiters, ..LockState::default() }, LockState::default()];
        MachineView { locks, leases, ..MachineView::default() }
    }

    #[test]
    fn two_exclusive_holders_are_detected() {
        let two = build_view(vec![holder(1, Mode::Exclusive), holder(2, Mode::Exclusive)], vec![]);
        assert!(!are_holders_compatible(&two.locks[0]));
        assert!(are_holders_compatible(
            &build_view(vec![holder(1, Mode::Shared), holder(2, Mode::Shared)], vec![]).locks[0]
        ));
    }

    #[test]
    fn unblocked_waiter_is_detected() {
        let free = build_view(vec![holder(1, Mode::Shared)], vec![waiter(2, Mode::Shared)]);
        assert_eq!(find_unblocked_waiter(&free, &[false, false]), Some((2, 1)));
        assert_eq!(find_unblocked_waiter(&free, &[true, false]), None, "a lock-delay is active");
        let behind =
            build_view(vec![holder(1, Mode::Shared)], vec![waiter(2, Mode::Exclusive), waiter(3, Mode::Shared)]);
        assert_eq!(find_unblocked_waiter(&behind, &[false, false]), None);
    }

    #[test]
    fn unblocked_upgrade_is_detected() {
        let mut upgrader = waiter(1, Mode::Exclusive);
        upgrader.converted_token = Some(1);
        let alone = build_view(vec![holder(1, Mode::Shared)], vec![upgrader.clone()]);
        assert_eq!(find_unblocked_waiter(&alone, &[false, false]), Some((1, 1)));
        let with_other_holder = build_view(vec![holder(1, Mode::Shared), holder(2, Mode::Shared)], vec![upgrader]);
        assert_eq!(find_unblocked_waiter(&with_other_holder, &[false, false]), None);
    }

    #[test]
    fn overtaken_waiter_is_detected() {
        let before =
            build_view(vec![holder(1, Mode::Shared)], vec![waiter(2, Mode::Exclusive), waiter(3, Mode::Shared)]);
        let mut after =
            build_view(vec![holder(1, Mode::Shared), holder(9, Mode::Shared)], vec![waiter(2, Mode::Exclusive)]);
        after.requests = vec![((3, 1), RequestStatus::Granted { attempt: 1, tokens: vec![9] })];
        let mut changes = QueueChanges::default();
        assert_eq!(find_overtaken_waiter((3, 1), 0, &before, &after, &changes), Some((2, 1)));
        changes.dequeued_requests.push((2, 1));
        assert_eq!(
            find_overtaken_waiter((3, 1), 0, &before, &after, &changes),
            None,
            "the writer left the queue and rejoined"
        );
        changes.dequeued_requests.clear();
        changes.new_conversion_tokens.push(9);
        assert_eq!(find_overtaken_waiter((3, 1), 0, &before, &after, &changes), None, "a conversion has priority");
    }

    #[test]
    fn overdue_item_or_holder_without_lease_is_detected() {
        let scenario = Scenario::new("nothing", 0, Vec::new());
        let mut dead = build_view(vec![holder(1, Mode::Exclusive)], vec![]);
        assert_eq!(find_expiry_violation(&scenario, &dead), None);
        dead.has_overdue_expiry = true;
        assert!(find_expiry_violation(&scenario, &dead).is_some());
        (dead.has_overdue_expiry, dead.leases) = (false, Vec::new());
        assert!(find_expiry_violation(&scenario, &dead).is_some());
    }
}
