//! Bounds on the work per entry and on table sizes.

use crate::{
    ACCESS_ENTRIES_MAX, COMMAND_ENTRY_EXPIRIES_MAX, Command, DELEGATED_LOCKS_MAX, END_RECORDS_MAX,
    EXPIRIES_PER_COMMAND, EXPIRIES_PER_ENTRY_MAX, EXPIRY_CHECKS_PER_LOCK_MAX, INSTANCES_MAX, LARGE_ENTRY_EXPIRIES_MAX,
    LATCHES_MAX, LEASES_MAX, LEGACY_LARGE_ENTRY_EXPIRIES_MAX, LEVEL_EXPIRY_BUDGET, LEVEL_REDUCED_ENTRY_WORK,
    LIMITED_NAMESPACES_MAX, LOCK_DELAYS_MAX, Operation, PRUNED_REQUESTS_PER_COMMAND_MAX, REQUESTS_MAX,
    RESERVATIONS_MAX, SIDE_EFFECTS_PER_ENTRY_MAX, TRACKED_LOCKS_MAX, TRACKED_LOCKS_PER_NAMESPACE_MAX,
    TRACKED_PER_PREFIX_MAX,
};

/// Table capacities and work bounds. These are fixed at build time; only tests override them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// See [`EXPIRIES_PER_ENTRY_MAX`].
    pub expiries_per_entry_max: usize,
    /// See [`COMMAND_ENTRY_EXPIRIES_MAX`]. Capped at `expiries_per_entry_max`.
    pub command_entry_expiries_max: usize,
    /// See [`EXPIRIES_PER_COMMAND`].
    pub expiries_per_command: usize,
    /// See [`SIDE_EFFECTS_PER_ENTRY_MAX`].
    pub side_effects_per_entry_max: usize,
    /// See [`EXPIRY_CHECKS_PER_LOCK_MAX`].
    pub expiry_checks_per_lock_max: usize,
    /// See [`PRUNED_REQUESTS_PER_COMMAND_MAX`].
    pub pruned_requests_per_command_max: usize,
    /// See [`INSTANCES_MAX`].
    pub instances_max: usize,
    /// See [`REQUESTS_MAX`].
    pub requests_max: usize,
    /// See [`LEASES_MAX`].
    pub leases_max: usize,
    /// See [`END_RECORDS_MAX`].
    pub end_records_max: usize,
    /// See [`LIMITED_NAMESPACES_MAX`].
    pub limited_namespaces_max: usize,
    /// See [`LOCK_DELAYS_MAX`].
    pub lock_delays_max: usize,
    /// See [`RESERVATIONS_MAX`].
    pub reservations_max: usize,
    /// See [`TRACKED_LOCKS_MAX`].
    pub tracked_locks_max: usize,
    /// See [`TRACKED_PER_PREFIX_MAX`].
    pub tracked_per_prefix_max: usize,
    /// See [`TRACKED_LOCKS_PER_NAMESPACE_MAX`].
    pub tracked_locks_per_namespace_max: usize,
    /// See [`DELEGATED_LOCKS_MAX`].
    pub delegated_locks_max: usize,
    /// See [`LATCHES_MAX`].
    pub latches_max: usize,
    /// See [`ACCESS_ENTRIES_MAX`].
    pub access_entries_max: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            expiries_per_entry_max: EXPIRIES_PER_ENTRY_MAX,
            command_entry_expiries_max: COMMAND_ENTRY_EXPIRIES_MAX,
            expiries_per_command: EXPIRIES_PER_COMMAND,
            side_effects_per_entry_max: SIDE_EFFECTS_PER_ENTRY_MAX,
            expiry_checks_per_lock_max: EXPIRY_CHECKS_PER_LOCK_MAX,
            pruned_requests_per_command_max: PRUNED_REQUESTS_PER_COMMAND_MAX,
            instances_max: INSTANCES_MAX,
            requests_max: REQUESTS_MAX,
            leases_max: LEASES_MAX,
            end_records_max: END_RECORDS_MAX,
            limited_namespaces_max: LIMITED_NAMESPACES_MAX,
            lock_delays_max: LOCK_DELAYS_MAX,
            reservations_max: RESERVATIONS_MAX,
            tracked_locks_max: TRACKED_LOCKS_MAX,
            tracked_per_prefix_max: TRACKED_PER_PREFIX_MAX,
            tracked_locks_per_namespace_max: TRACKED_LOCKS_PER_NAMESPACE_MAX,
            delegated_locks_max: DELEGATED_LOCKS_MAX,
            latches_max: LATCHES_MAX,
            access_entries_max: ACCESS_ENTRIES_MAX,
        }
    }
}

impl Bounds {
    /// Returns the maximum number of due items (grants, waits and records past their deadline) that an entry with these
    /// commands expires.
    pub(super) fn expiry_budget(&self, commands: &[Command], level: u32) -> usize {
        let is_legacy = level < LEVEL_REDUCED_ENTRY_WORK;
        let upper = if is_legacy { LEGACY_LARGE_ENTRY_EXPIRIES_MAX } else { LARGE_ENTRY_EXPIRIES_MAX };
        let lower = self.expiries_per_entry_max.min(self.command_entry_expiries_max);
        let counts = commands.iter().map(|command| match &command.operation {
            Operation::Acquire(acquire) => acquire.locks.len().max(1),
            Operation::Hold(hold) if level >= LEVEL_EXPIRY_BUDGET => hold.acquire.locks.len().max(1),
            // The leader also adds these to otherwise empty entries, for which no client waits.
            Operation::SetWallClock { .. } if level >= LEVEL_EXPIRY_BUDGET => 0,
            Operation::RaiseTokens { .. } => 0,
            _ => 1,
        });
        match counts.sum() {
            0 => self.expiries_per_entry_max,
            count => lower.max(upper.min(self.expiries_per_command * count)),
        }
    }
}
