//! Invariants checked after every entry, using only the public API: rows, views, outcomes and events.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_state_machine::{
    ApplyEffects, Batch, Bounds, ChangeSetting, EntryId, EventKind, FencingToken, HolderSummary, LeaderStamp, LogTime,
    Mode, Operation, Setting, StateMachine,
};

use super::generate::LOCK_NAMES;

/// A state machine with invariant checks, and a copy that simulates a checkpoint and restart after every entry.
pub struct CheckedMachine {
    pub machine: StateMachine,
    /// Rebuilt from rows after every entry.
    rebuilt_machine: StateMachine,
    bounds: Bounds,
    /// The rows that a checkpoint would contain.
    checkpoint_rows: BTreeMap<Vec<u8>, Vec<u8>>,
    namespaces: BTreeSet<String>,
    /// The locks that may have had a stored limit, which can fall below the permits in use.
    pools: BTreeSet<(String, String)>,
    /// The most recently issued fencing token.
    last_token: Option<FencingToken>,
    index: u64,
}

impl CheckedMachine {
    pub fn new(bounds: Bounds) -> Self {
        let fresh = || StateMachine::new().with_bounds(bounds);
        Self {
            machine: fresh(),
            rebuilt_machine: fresh(),
            bounds,
            checkpoint_rows: BTreeMap::new(),
            namespaces: BTreeSet::new(),
            pools: BTreeSet::new(),
            last_token: None,
            index: 0,
        }
    }

    /// Applies the next log entry under `leader` and checks all invariants.
    pub fn apply(&mut self, leader: LeaderStamp, batch: &Batch) -> ApplyEffects {
        self.index += 1;
        let entry = EntryId { leader, index: self.index };
        let before = self.machine.now();
        let effects = self.machine.apply(entry, batch);
        assert_eq!(
            self.rebuilt_machine.apply(entry, batch),
            effects,
            "the entry has different effects after a restart"
        );
        self.check_log_time(before, leader, batch);
        assert_eq!(effects.outcomes.len(), batch.commands.len());
        self.namespaces.extend(batch.commands.iter().filter_map(|command| namespace_of(&command.operation)));
        self.pools.extend(batch.commands.iter().filter_map(|command| pool_of(&command.operation)));
        self.check_events(&effects);
        self.check_holders();
        self.check_histories();
        self.check_rows();
        effects
    }

    fn check_histories(&self) {
        assert!(self.machine.tracked_patterns().eq(self.rebuilt_machine.tracked_patterns()));
        assert!(self.machine.tracked_locks().count() <= self.bounds.tracked_locks_max);
        for lock in self.machine.tracked_locks() {
            assert_eq!(
                self.rebuilt_machine.lock_history(lock.namespace, lock.name).map(|history| history.decoded()),
                Some(lock.history.decoded())
            );
            let holders = self.machine.get_lock(lock.namespace, lock.name).map(|view| view.holders).unwrap_or_default();
            for record in lock.history.grants.iter() {
                let (token, _) = record.granted.expect("a grant has a token");
                assert_eq!(record.end.is_none(), holders.iter().any(|holder| holder.token == token), "{record:?}");
            }
        }
    }

    fn check_log_time(&self, before: LogTime, leader: LeaderStamp, batch: &Batch) {
        let now = self.machine.now();
        let expected = if leader == batch.stamped_by { before.max(batch.time) } else { before };
        assert_eq!(now, expected, "log time follows the entry's own leader and never goes back");
    }

    fn check_events(&mut self, effects: &ApplyEffects) {
        let mut last = None;
        for event in &effects.events {
            assert_eq!((event.revision.index, event.time), (self.index, self.machine.now()));
            assert!(last < Some(event.revision), "revisions must increase");
            last = Some(event.revision);
            if let EventKind::Granted { grant: granted, .. } = &event.kind {
                for grant in granted.grants.iter() {
                    assert!(self.last_token < Some(grant.token), "token {} after {:?}", grant.token, self.last_token);
                    assert!(grant.token.0 > 0);
                    self.last_token = Some(grant.token);
                }
            }
        }
    }

    /// Checks that no lock has incompatible holders. Implemented independently of the grant logic.
    fn check_holders(&self) {
        for namespace in &self.namespaces {
            for lock in self.machine.list_locks(namespace, "", None, usize::MAX) {
                let modes: Vec<Mode> = lock.holders.iter().map(|holder| holder.mode).collect();
                let is_pool = self.pools.contains(&(namespace.clone(), lock.name.clone()))
                    && modes.iter().all(|mode| matches!(mode, Mode::Permits { .. }));
                assert!(is_pool || are_modes_compatible(&modes), "{}: {modes:?}", lock.name);
                let slots: Vec<u32> = lock.holders.iter().flat_map(|holder| holder.slots.clone()).collect();
                assert_eq!(BTreeSet::from_iter(&slots).len(), slots.len(), "{} shares a slot: {slots:?}", lock.name);
                // In its last millisecond, a lock delay has 0 ms left but is still in effect.
                let delayed =
                    matches!(self.machine.holder_summary(namespace, &lock.name), HolderSummary::Delayed { .. });
                assert!(!modes.is_empty() || lock.waiter_count > 0 || delayed || is_pool, "{} is idle", lock.name);
                for holder in &lock.holders {
                    assert!(Some(holder.token) <= self.last_token, "{} was never granted", holder.token);
                }
            }
        }
    }

    /// Checks that the accumulated changes reproduce the rows, and that a machine rebuilt from the rows has the same
    /// state hash.
    fn check_rows(&mut self) {
        for change in self.machine.take_changes().rows {
            match change.value {
                Some(value) => drop(self.checkpoint_rows.insert(change.key, value)),
                None => drop(self.checkpoint_rows.remove(&change.key)),
            }
        }
        let rows = self.machine.to_rows();
        assert!(
            rows.iter().map(|(key, value)| (key, value)).eq(&self.checkpoint_rows),
            "the changes do not match the rows"
        );
        let rebuilt = StateMachine::from_rows(rows).expect("live rows should restore");
        self.rebuilt_machine = rebuilt.with_bounds(self.bounds);
        assert_eq!(self.rebuilt_machine.state_hash(), self.machine.state_hash());
        assert_eq!(self.rebuilt_machine.settings(), self.machine.settings());
        for namespace in &self.namespaces {
            for name in LOCK_NAMES {
                assert_eq!(self.rebuilt_machine.get_latch(namespace, name), self.machine.get_latch(namespace, name));
            }
        }
        // A renewed lease may still be indexed under its old deadline, but only until that deadline passes.
        let (exact, earliest) = (self.rebuilt_machine.earliest_deadline(), self.machine.earliest_deadline());
        let is_due = |deadline: Option<LogTime>| deadline.is_some_and(|deadline| deadline < self.machine.now());
        assert!(earliest <= exact && earliest.is_some() == exact.is_some(), "{earliest:?}, rebuilt {exact:?}");
        assert_eq!(is_due(earliest), is_due(exact));
        // Restored rows are not dirty.
        assert_eq!(self.rebuilt_machine.changed_row_count(), 0);
    }
}

fn are_modes_compatible(modes: &[Mode]) -> bool {
    let mut permits_taken = 0;
    modes.iter().all(|mode| match mode {
        Mode::Exclusive => modes.len() == 1,
        Mode::Shared => modes.iter().all(|other| *other == Mode::Shared),
        Mode::Permits { permits, limit } => {
            permits_taken += u64::from(*permits);
            let has_same_limit = |other: &Mode| matches!(other, Mode::Permits { limit: theirs, .. } if theirs == limit);
            *permits > 0 && permits_taken <= u64::from(*limit) && modes.iter().all(has_same_limit)
        }
    })
}

fn namespace_of(operation: &Operation) -> Option<String> {
    match operation {
        Operation::Acquire(acquire) => Some(acquire.namespace.clone()),
        Operation::Hold(hold) => Some(hold.acquire.namespace.clone()),
        _ => None,
    }
}

fn pool_of(operation: &Operation) -> Option<(String, String)> {
    let Operation::ChangeSetting(ChangeSetting::Set(Setting::Semaphore { namespace, name, .. })) = operation else {
        return None;
    };
    Some((namespace.clone(), name.clone()))
}
