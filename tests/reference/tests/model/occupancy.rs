//! Checks minimum holds, permits and slots against the history of events, without the model or the state machine's views.

use std::collections::BTreeMap;

use leasehold_state_machine::{
    ApplyEffects, Batch, ChangeSetting, Event, EventKind, FencingToken, GrantedLock, LogTime, LossReason, Mode,
    Operation, Outcome, Setting, StoredLimit,
};

use crate::coverage::Coverage;
use crate::invariants::{are_all_compatible, with_limit};
use crate::run::CheckResult;

/// Tracks the grants that are held or may be within their minimum hold.
#[derive(Default)]
pub struct OccupancyChecker {
    occupants: BTreeMap<FencingToken, Occupant>,
    /// The stored limits that each lock has had during the current entry, by namespace and name. Setting one emits no
    /// event, so its position among the entry's grants is unknown.
    limits: BTreeMap<(String, String), Vec<Option<StoredLimit>>>,
}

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
        self.record_limits(batch, effects);
        // The force-release of a reservation emits no event, so its position among the entry's grants is unknown.
        let mut forced = Vec::new();
        for (command, outcome) in batch.commands.iter().zip(&effects.outcomes) {
            if let (Operation::ForceRelease(force), Outcome::ForceReleased(outcome)) = (&command.operation, outcome)
                && outcome.released
            {
                forced.push(force.token);
                if self.occupants.get(&force.token).is_some_and(|occupant| !occupant.is_held) {
                    self.occupants.remove(&force.token);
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
                        self.occupants.insert(lock.token, Occupant { namespace, lock, min_hold_end, is_held: true });
                    }
                }
                EventKind::GrantEnded { token, reason, .. } => {
                    let occupant =
                        self.occupants.remove(token).ok_or_else(|| format!("token {token} ended without a grant"))?;
                    if occupant.min_hold_end >= Some(event.time) {
                        coverage.record(format!("minimum hold: ended early, {reason:?}"));
                        if !matches!(reason, LossReason::Forced | LossReason::Cancelled) && !forced.contains(token) {
                            self.occupants.insert(*token, Occupant { is_held: false, ..occupant });
                        }
                    }
                }
                EventKind::Converted { old_token, .. } => drop(self.occupants.remove(old_token)),
                _ => {}
            }
        }
        Ok(())
    }

    fn record_limits(&mut self, batch: &Batch, effects: &ApplyEffects) {
        self.limits.values_mut().for_each(|limits| drop(limits.drain(..limits.len() - 1)));
        for (command, outcome) in batch.commands.iter().zip(&effects.outcomes) {
            let (Operation::ChangeSetting(change), Outcome::Done) = (&command.operation, outcome) else { continue };
            let (ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) = change;
            let Setting::Semaphore { namespace, name, limit } = setting else { continue };
            let limits = self.limits.entry((namespace.clone(), name.clone())).or_insert_with(|| vec![None]);
            limits.push(matches!(change, ChangeSetting::Set(_)).then(|| limit.clone()));
        }
    }

    fn check_grant(&self, event: &Event, new: &GrantedLock, coverage: &mut Coverage) -> CheckResult {
        let same_lock =
            self.occupants.values().filter(|other| other.lock.name == new.name && *other.namespace == *event.namespace);
        let (current, past): (Vec<_>, Vec<_>) =
            same_lock.partition(|other| other.is_held || other.min_hold_end >= Some(event.time));
        let fits = |stored: &Option<StoredLimit>| {
            let modes = current.iter().map(|other| other.lock.mode).chain([new.mode]);
            let modes = modes.map(|mode| with_limit(mode, stored.as_ref().map(StoredLimit::capacity)));
            let is_in_service = |slot: &u32| match (stored, new.mode) {
                (Some(stored), _) => *slot < stored.slot_count && !stored.excluded.contains(slot),
                (None, mode) => matches!(mode, Mode::Permits { limit, .. } if *slot < limit),
            };
            are_all_compatible(&modes.collect::<Vec<_>>()) && new.slots.iter().all(is_in_service)
        };
        let limits = self.limits.get(&(event.namespace.to_string(), new.name.clone()));
        if !limits.map_or(fits(&None), |limits| limits.iter().any(fits)) {
            return Err(format!("{new:?} at {} conflicts with {current:?} or the limits {limits:?}", event.time));
        }
        if current.iter().any(|other| !other.is_held) {
            coverage.record("minimum hold: granted alongside a reservation".into());
        }
        if past.iter().any(|other| other.min_hold_end.map(|end| end.plus_ms(1)) == Some(event.time)) {
            coverage.record("minimum hold: granted 1 ms after the reservation".into());
        }
        let Some(slot) = new.slots.first() else { return Ok(()) };
        if !matches!(new.mode, Mode::Permits { permits, .. } if permits as usize == new.slots.len()) {
            return Err(format!("{new:?} has the wrong number of slots"));
        }
        if new.slots.len() > 1 {
            coverage.record("slot: several".into());
        }
        for other in current {
            if other.lock.slots.iter().any(|used| new.slots.contains(used)) {
                return Err(format!("{new:?} has a slot of {other:?}"));
            }
            let label = match other.lock.slots.first() {
                None => continue,
                Some(used) if used > slot => "slot: below a used one",
                Some(_) if other.is_held => "slot: skips a held one",
                Some(_) => "slot: skips a reserved one",
            };
            coverage.record(label.into());
        }
        Ok(())
    }
}
