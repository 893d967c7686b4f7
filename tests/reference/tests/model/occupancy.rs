//! Checks minimum holds and slots against the history of events, without the model or the state machine's views.

use std::collections::BTreeMap;

use leasehold_state_machine::{
    ApplyEffects, Batch, Event, EventKind, FencingToken, GrantedLock, LogTime, LossReason, Mode, Operation, Outcome,
};

use crate::coverage::Coverage;
use crate::invariants::are_all_compatible;
use crate::run::CheckResult;

/// Tracks the grants that are held or may be within their minimum hold.
#[derive(Default)]
pub struct OccupancyChecker(BTreeMap<FencingToken, Occupant>);

#[derive(Debug)]
struct Occupant {
    namespace: String,
    lock: GrantedLock,
    /// Inclusive.
    min_hold_end: Option<LogTime>,
    is_held: bool,
}

impl OccupancyChecker {
    pub fn check_entry(&mut self, batch: &Batch, effects: &ApplyEffects, coverage: &mut Coverage) -> CheckResult {
        // The force-release of a reservation emits no event, so its position among the entry's grants is unknown.
        let mut forced = Vec::new();
        for (command, outcome) in batch.commands.iter().zip(&effects.outcomes) {
            if let (Operation::ForceRelease(force), Outcome::ForceReleased(outcome)) = (&command.operation, outcome)
                && outcome.released
            {
                forced.push(force.token);
                if self.0.get(&force.token).is_some_and(|occupant| !occupant.is_held) {
                    self.0.remove(&force.token);
                    coverage.record("minimum hold: reservation force-released".into());
                }
            }
        }
        for event in &effects.events {
            match &event.kind {
                EventKind::Granted { grant, .. } => {
                    let min_hold_end = (grant.min_hold_ms > 0).then(|| event.time.plus_ms(grant.min_hold_ms));
                    for lock in grant.grants.iter().cloned() {
                        self.check_grant(event, &lock, coverage)?;
                        let namespace = event.namespace.to_string();
                        self.0.insert(lock.token, Occupant { namespace, lock, min_hold_end, is_held: true });
                    }
                }
                EventKind::GrantEnded { token, reason, .. } => {
                    let occupant =
                        self.0.remove(token).ok_or_else(|| format!("token {token} ended without a grant"))?;
                    if occupant.min_hold_end >= Some(event.time) {
                        coverage.record(format!("minimum hold: ended early, {reason:?}"));
                        if !matches!(reason, LossReason::Forced | LossReason::Cancelled) && !forced.contains(token) {
                            self.0.insert(*token, Occupant { is_held: false, ..occupant });
                        }
                    }
                }
                EventKind::Converted { old_token, .. } => drop(self.0.remove(old_token)),
                _ => {}
            }
        }
        Ok(())
    }

    fn check_grant(&self, event: &Event, new: &GrantedLock, coverage: &mut Coverage) -> CheckResult {
        let same_lock =
            self.0.values().filter(|other| other.lock.name == new.name && *other.namespace == *event.namespace);
        let (current, past): (Vec<_>, Vec<_>) =
            same_lock.partition(|other| other.is_held || other.min_hold_end >= Some(event.time));
        let modes: Vec<Mode> = current.iter().map(|other| other.lock.mode).chain([new.mode]).collect();
        if !are_all_compatible(&modes) {
            return Err(format!("{new:?} at {} conflicts with a holder or a minimum hold: {current:?}", event.time));
        }
        if current.iter().any(|other| !other.is_held) {
            coverage.record("minimum hold: granted alongside a reservation".into());
        }
        if past.iter().any(|other| other.min_hold_end.map(|end| end.plus_ms(1)) == Some(event.time)) {
            coverage.record("minimum hold: granted 1 ms after the reservation".into());
        }
        let Some(slot) = new.slot else { return Ok(()) };
        if !matches!(new.mode, Mode::Permits { permits: 1, limit } if slot < limit) {
            return Err(format!("{new:?} has an invalid slot"));
        }
        for other in current {
            let label = match other.lock.slot {
                None => continue,
                Some(used) if used == slot => return Err(format!("{new:?} has the slot of {other:?}")),
                Some(used) if used > slot => "slot: below a used one",
                Some(_) if other.is_held => "slot: skips a held one",
                Some(_) => "slot: skips a reserved one",
            };
            coverage.record(label.into());
        }
        Ok(())
    }
}
