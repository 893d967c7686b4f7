//! Checks minimum holds, permits and slots. What occupies a lock is derived from the clients' plans and from the events.

use std::sync::Arc;

use leasehold_state_machine::{Event, EventKind, GrantedLock, LossReason, Mode, StoredLimit};

use super::coverage::CoveragePoint;
use super::events::{lock_index, plan_of};
use super::invariant::Invariant;
use super::message::{Message, MessageKind, request_key};
use super::modes::{effective_mode, is_compatible};
use super::run::Context;
use super::scenario::LockIndex;
use super::state::State;

/// A grant that is held or within its minimum hold.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Occupant {
    lock: LockIndex,
    mode: Mode,
    slots: Vec<u32>,
    /// The last step of the minimum hold.
    min_hold_end: Option<u8>,
    is_held: bool,
}

pub(super) fn check_entry(run: &Context, state: &mut State, message: Option<&Message>, events: &[Event]) {
    let now = Some(state.now);
    let is_over = |occupant: &Occupant| !occupant.is_held && occupant.min_hold_end < now;
    if state.ghost.occupants.values().any(is_over) {
        state.ghost_mut().occupants.retain(|_, occupant| !is_over(occupant));
        if matches!(events, [Event { kind: EventKind::Granted { .. }, .. }]) {
            run.coverage.record(CoveragePoint::GrantAfterReservation);
        }
    }
    if let Some(Message { kind: MessageKind::ForceRelease { token, .. }, .. }) = message
        && state.ghost.occupants.get(token).is_some_and(|occupant| !occupant.is_held)
    {
        state.ghost_mut().occupants.remove(token);
        run.coverage.record(CoveragePoint::ReservationForceReleased);
    }
    for event in events {
        match &event.kind {
            EventKind::Granted { request, grant, .. } => {
                let steps = plan_of(&run.scenario, state, request_key(*request)).map_or(0, |plan| plan.min_hold_steps);
                grant.grants.iter().for_each(|lock| check_and_record_grant(run, state, lock, steps));
            }
            EventKind::GrantEnded { token, reason, .. } => record_grant_end(run, state, token.0, *reason),
            _ => {}
        }
    }
    check_view(state);
}

fn check_and_record_grant(run: &Context, state: &mut State, grant: &GrantedLock, min_hold_steps: u8) {
    let (lock, slots) = (lock_index(&grant.name), grant.slots.clone());
    let stored = state.machine_state.view.stored_limits[usize::from(lock)].clone();
    let mode = effective_mode(grant.mode, stored.as_ref());
    let others: Vec<Occupant> = state.ghost.occupants.values().filter(|other| other.lock == lock).cloned().collect();
    if !is_compatible(mode, others.iter().map(|other| other.mode)) {
        let is_reserved = others.iter().any(|other| !other.is_held);
        let invariant = if is_reserved { Invariant::MinHoldsAreEnforced } else { Invariant::HoldersAreCompatible };
        state.record_violation(invariant, format!("{grant:?} conflicts with {others:?}, or exceeds {stored:?}"));
    }
    let (permits, limit) = if let Mode::Permits { permits, limit } = grant.mode { (permits, limit) } else { (0, 0) };
    let StoredLimit { slot_count, excluded } = stored.unwrap_or(StoredLimit { slot_count: limit, excluded: [].into() });
    let is_free = |slot: &u32| !excluded.contains(slot) && others.iter().all(|other| !other.slots.contains(slot));
    let expected: Vec<u32> = (0..slot_count).filter(is_free).take(permits as usize).collect();
    if slots != expected {
        let message = format!("{grant:?} should have the slots {expected:?}, given {others:?}");
        state.record_violation(Invariant::SlotsAreUnique, message);
    }
    if excluded.first().is_some_and(|excluded| Some(excluded) < slots.last()) {
        run.coverage.record(CoveragePoint::ExcludedSlotSkipped);
    }
    if others.iter().flat_map(|other| &other.slots).any(|slot| *slot >= slot_count || excluded.contains(slot)) {
        run.coverage.record(CoveragePoint::SlotDraining);
    }
    for other in others.iter().filter(|other| !slots.is_empty() && !other.slots.is_empty()) {
        run.coverage.record(match (other.slots < slots, other.is_held) {
            (true, true) => CoveragePoint::HeldSlotSkipped,
            (true, false) => CoveragePoint::ReservedSlotSkipped,
            (false, _) => CoveragePoint::LowerSlotReused,
        });
    }
    let min_hold_end = (min_hold_steps > 0).then(|| (state.now + min_hold_steps).min(run.scenario.steps_max));
    if !slots.is_empty() || min_hold_end.is_some() {
        state
            .ghost_mut()
            .occupants
            .insert(grant.token.0, Occupant { lock, mode: grant.mode, slots, min_hold_end, is_held: true });
    }
}

fn record_grant_end(run: &Context, state: &mut State, token: u64, reason: LossReason) {
    let Some(occupant) = state.ghost.occupants.get(&token).cloned() else { return };
    state.ghost_mut().occupants.remove(&token);
    if occupant.min_hold_end < Some(state.now) {
        return;
    }
    run.coverage.record(match reason {
        LossReason::Released => CoveragePoint::ReservedAfterRelease,
        LossReason::Expired => CoveragePoint::ReservedAfterExpiry,
        LossReason::LeaseClosed => CoveragePoint::ReservedAfterClose,
        _ => return run.coverage.record(CoveragePoint::MinHoldOverridden),
    });
    state.ghost_mut().occupants.insert(token, Occupant { is_held: false, ..occupant });
}

/// Checks the slots and reservations that the state machine reports.
fn check_view(state: &mut State) {
    let (machine_state, ghost) = (Arc::clone(&state.machine_state), Arc::clone(&state.ghost));
    for lock in &machine_state.view.locks {
        for holder in &lock.holders {
            if holder.slots != ghost.occupants.get(&holder.token).map_or(&[][..], |occupant| &occupant.slots) {
                state.record_violation(Invariant::SlotsAreUnique, format!("the slot of {holder:?} has changed"));
            }
        }
        for reservation in lock.reservations.iter().filter(|_| !machine_state.view.has_overdue_expiry) {
            if ghost.occupants.get(&reservation.token.0).is_none_or(|occupant| occupant.is_held) {
                state.record_violation(Invariant::ReservationsAreJustified, format!("unexpected {reservation:?}"));
            }
        }
    }
}
