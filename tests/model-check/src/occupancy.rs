//! Checks minimum holds and slots. What occupies a lock is derived from the clients' plans and from the events.

use std::sync::Arc;

use leasehold_state_machine::{Event, EventKind, GrantedLock, LossReason, Mode};

use super::coverage::CoveragePoint;
use super::events::{lock_index, plan_of};
use super::invariant::Invariant;
use super::message::{Message, MessageKind, request_key};
use super::modes::is_compatible;
use super::run::Context;
use super::scenario::LockIndex;
use super::state::State;

/// A grant that is held or within its minimum hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Occupant {
    lock: LockIndex,
    mode: Mode,
    slot: Option<u32>,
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
    let (lock, mode, slot) = (lock_index(&grant.name), grant.mode, grant.slot);
    let others: Vec<Occupant> = state.ghost.occupants.values().filter(|other| other.lock == lock).copied().collect();
    if others.iter().any(|other| !other.is_held) && !is_compatible(mode, others.iter().map(|other| other.mode)) {
        state.record_violation(Invariant::MinHoldsAreEnforced, format!("{grant:?} conflicts with {others:?}"));
    }
    let expected = match mode {
        Mode::Permits { permits: 1, limit } => {
            (0..limit).find(|slot| others.iter().all(|other| other.slot != Some(*slot)))
        }
        _ => None,
    };
    if slot != expected {
        let message = format!("{grant:?} should have slot {expected:?}, given {others:?}");
        state.record_violation(Invariant::SlotsAreUnique, message);
    }
    for other in others.iter().filter(|other| slot.is_some() && other.slot.is_some()) {
        run.coverage.record(match (other.slot < slot, other.is_held) {
            (true, true) => CoveragePoint::HeldSlotSkipped,
            (true, false) => CoveragePoint::ReservedSlotSkipped,
            (false, _) => CoveragePoint::LowerSlotReused,
        });
    }
    let min_hold_end = (min_hold_steps > 0).then(|| (state.now + min_hold_steps).min(run.scenario.steps_max));
    if slot.is_some() || min_hold_end.is_some() {
        state.ghost_mut().occupants.insert(grant.token.0, Occupant { lock, mode, slot, min_hold_end, is_held: true });
    }
}

fn record_grant_end(run: &Context, state: &mut State, token: u64, reason: LossReason) {
    let Some(occupant) = state.ghost.occupants.get(&token).copied() else { return };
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
            if holder.slot != ghost.occupants.get(&holder.token).and_then(|occupant| occupant.slot) {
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
