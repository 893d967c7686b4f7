//! What happened to the locks, according to the reference model's replay of the final log.

use std::collections::BTreeMap;

use leasehold_reference::Model;
use leasehold_state_machine::{
    Bounds, ConditionalRenew, Event, LeaseId, LockView, Mode, Operation, Outcome, RenewOutcome,
};
use leasehold_testkit::dump::{DumpEntry, DumpEntryKind, NodeLog};

/// The namespace of all simulated clients.
pub(super) const NAMESPACE: &str = "default";

/// The state of a lock, as far as Redis and Dapr clients can observe it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum LockState {
    Free,
    /// Held exclusively. The count is 1 unless the lock is a hash.
    Held {
        owner: String,
        count: u64,
    },
    Shared,
    /// Without a holder, but with waiters, a lock delay or a reservation.
    Blocked,
}

impl LockState {
    fn from_view(lock: &LockView) -> Self {
        match lock.holders.first() {
            Some(holder) if holder.mode == Mode::Exclusive => {
                Self::Held { owner: holder.owner.clone(), count: hold_count(&holder.value).unwrap_or(1) }
            }
            Some(_) => Self::Shared,
            None if lock.waiter_count > 0 || lock.delay_left_ms > 0 || !lock.reservations.is_empty() => Self::Blocked,
            None => Self::Free,
        }
    }
}

/// Parses the value of a hash lock's grant.
pub(super) fn hold_count(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.strip_prefix("hold-count=")?.parse().ok()
}

#[derive(Default)]
pub(super) struct Timeline {
    pub(super) events: Vec<Event>,
    /// The log index and lease of each successful renewal. Renewals emit no event.
    pub(super) renewals: Vec<(u64, LeaseId)>,
    /// The states of each lock, by the index of the entry that produced them.
    pub(super) states: BTreeMap<String, BTreeMap<u64, LockState>>,
}

impl Timeline {
    /// Replays a complete log, and records the states of `locks`. Calls `on_applied` after each entry.
    pub(super) fn replay(
        log: &NodeLog,
        locks: impl IntoIterator<Item = String>,
        mut on_applied: impl FnMut(&DumpEntry, &[Event], &Model),
    ) -> Self {
        let states = locks.into_iter().map(|lock| (lock, BTreeMap::from([(0, LockState::Free)]))).collect();
        let (mut timeline, mut model) = (Self { states, ..Self::default() }, Model::new(Bounds::default()));
        for entry in log.committed_entries().filter(|entry| entry.kind == DumpEntryKind::Normal) {
            let events = model.apply(entry.id(), &entry.batch(), &entry.outcomes).events;
            on_applied(entry, &events, &model);
            timeline.events.extend(events);
            timeline.record_renewals(entry);
            for (lock, states) in &mut timeline.states {
                let state = model.lock_view(NAMESPACE, lock).as_ref().map_or(LockState::Free, LockState::from_view);
                if states.values().next_back() != Some(&state) {
                    states.insert(entry.index, state);
                }
            }
        }
        timeline
    }

    fn record_renewals(&mut self, entry: &DumpEntry) {
        for (command, outcome) in entry.commands.iter().zip(&entry.outcomes) {
            if let Operation::Renew(renew) | Operation::ConditionalRenew(ConditionalRenew { renew, .. }) =
                &command.operation
                && let Outcome::Renewed(results) = outcome
            {
                let results = renew.leases.iter().zip(results);
                let renewed = results.filter(|(_, result)| matches!(result, RenewOutcome::Alive { .. }));
                self.renewals.extend(renewed.map(|(renewal, _)| (entry.index, renewal.lease)));
            }
        }
    }

    /// Returns the states of a lock after the entries from `first` to `last`, inclusive.
    pub(super) fn states_between(&self, lock: &str, first: u64, last: u64) -> Vec<&LockState> {
        let states = &self.states[lock];
        let start = states.range(..=first).next_back().map_or(0, |(index, _)| *index);
        states.range(start..=last).map(|(_, state)| state).collect()
    }
}
