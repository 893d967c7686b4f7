//! Cluster-wide commands: bootstrap, restore, the grace period, limits, the format level and the counters.

use std::collections::BTreeSet;

use leasehold_state_machine::{
    BootstrapCluster, ChangeLimits, ChangeSetting, LEVEL_PATTERN_STATES, LEVEL_RESTORE, Limit, LimitChangeOutcome,
    Limits, NAMESPACE_BYTES_MAX, Outcome, Rejection, RestoreCluster,
};

use crate::validate::is_invalid_text;
use crate::{Model, invalid_field, limit_reached};

/// The effective limits of a namespace with overrides, and which of them are overridden.
#[derive(Debug, Clone)]
pub(crate) struct LimitOverrides {
    effective_limits: Limits,
    overridden_limits: BTreeSet<Limit>,
}

/// The cap on a raised counter, so that 2^43 more values fit below 2^53.
const RAISED_MAX: u64 = 0x1f_f800_0000_0000;

impl Model {
    pub(crate) fn bootstrap(&mut self, command: &BootstrapCluster) -> Outcome {
        if !self.is_bootstrapped {
            self.is_bootstrapped = true;
            self.next_token = command.counter_start.max(1);
            self.next_lease = command.counter_start.max(1);
            self.limits = command.limits.clone();
            self.level = command.level;
        }
        Outcome::Bootstrapped
    }

    /// Like `bootstrap`, but also imports namespace limits, principals and settings, and starts the grace period.
    pub(crate) fn restore_cluster(&mut self, command: &RestoreCluster) -> Outcome {
        if !self.is_bootstrapped {
            self.bootstrap(&command.bootstrap);
            self.level = self.level.max(LEVEL_RESTORE);
            for (namespace, limits) in command.limit_overrides.iter().filter(|(_, limits)| !limits.is_empty()) {
                let mut effective_limits = self.limits.clone();
                limits.iter().for_each(|(limit, value)| set_limit(&mut effective_limits, *limit, *value));
                let overrides =
                    LimitOverrides { effective_limits, overridden_limits: limits.keys().copied().collect() };
                self.limit_overrides.insert(namespace.clone(), overrides);
            }
            self.access.import_entries(&command.access_entries, command.token_required, self.now);
            for setting in &command.settings {
                self.level = self.level.max(crate::change_setting::level_of(setting));
                self.change_setting(&ChangeSetting::Set(setting.clone()));
            }
            for state in &command.pattern_states {
                self.level = self.level.max(LEVEL_PATTERN_STATES);
                self.restore_pattern_state(state);
            }
            for record in &command.redis_moves {
                self.level = self.level.max(crate::redis_moves::level_of(record));
            }
            for record in &command.redis_moves {
                self.restore_redis_move(record);
            }
            self.grace_period_end = Some(self.now + command.grace_period_ms);
        }
        Outcome::Bootstrapped
    }

    pub(crate) fn end_grace_period(&mut self) -> Outcome {
        if let Some(left_ms) = self.grace_period_left_ms().filter(|left| *left > 0) {
            return Outcome::Rejected(Rejection::GracePeriod { left_ms });
        }
        self.grace_period_end = None;
        Outcome::Done
    }

    pub(crate) fn shorten_grace_period(&mut self, until: u64) -> Outcome {
        self.grace_period_end = self.grace_period_end.map(|end| end.min(until));
        Outcome::Done
    }

    /// Returns the rejection for acquires and new sessions during the grace period.
    pub(crate) fn grace_period_rejection(&self) -> Option<Outcome> {
        self.grace_period_left_ms().map(|left_ms| Outcome::Rejected(Rejection::GracePeriod { left_ms }))
    }

    pub(crate) fn set_level(&mut self, level: u32) -> Outcome {
        if level < self.level {
            return Outcome::Rejected(Rejection::FormatLevel { required: level, current: self.level });
        }
        self.level = level;
        Outcome::Done
    }

    /// Raises the next token and the next lease ID to at least `to`.
    pub(crate) fn raise_counters(&mut self, to: u64) -> Outcome {
        self.next_lease = self.next_lease.max(to.min(RAISED_MAX));
        self.raise_tokens(to)
    }

    pub(crate) fn raise_tokens(&mut self, to: u64) -> Outcome {
        self.next_token = self.next_token.max(to.min(RAISED_MAX));
        Outcome::Done
    }

    /// Sets a limit for the cluster and for the namespaces that inherit it.
    fn set_cluster_limit(&mut self, limit: Limit, value: u64) {
        set_limit(&mut self.limits, limit, value);
        let inheriting =
            self.limit_overrides.values_mut().filter(|overrides| !overrides.overridden_limits.contains(&limit));
        inheriting.for_each(|overrides| set_limit(&mut overrides.effective_limits, limit, value));
    }

    /// Replaces a namespace's overrides. Returns a rejection if too many namespaces have overrides.
    fn set_limit_overrides(&mut self, namespace: &str, overrides: LimitOverrides) -> Option<Outcome> {
        if overrides.overridden_limits.is_empty() {
            self.limit_overrides.remove(namespace);
            return None;
        }
        let max = self.bounds.limited_namespaces_max;
        if !self.limit_overrides.contains_key(namespace) && self.limit_overrides.len() >= max {
            return Some(limit_reached("limited_namespaces_max", max as u64));
        }
        self.limit_overrides.insert(namespace.to_owned(), overrides);
        None
    }

    pub(crate) fn change_limits(&mut self, change: &ChangeLimits) -> Outcome {
        if change.changes.is_empty() || change.changes.len() > 14 {
            return invalid_field("changes");
        }
        for (index, requested) in change.changes.iter().enumerate() {
            let (lowest, highest) = allowed_range(requested.limit);
            if requested.value.map_or(change.namespace.is_none(), |value| value < lowest || value > highest) {
                return invalid_field(format!("changes[{index}].value"));
            }
        }
        let (before, now) = match &change.namespace {
            None => {
                let before = self.limits.clone();
                for requested in &change.changes {
                    requested.value.into_iter().for_each(|value| self.set_cluster_limit(requested.limit, value));
                }
                (before, self.limits.clone())
            }
            Some(namespace) if is_invalid_text(namespace, NAMESPACE_BYTES_MAX) => return invalid_field("namespace"),
            Some(namespace) => {
                let before = self.limits_of(namespace).clone();
                let inherited =
                    LimitOverrides { effective_limits: self.limits.clone(), overridden_limits: BTreeSet::new() };
                let mut overrides = self.limit_overrides.get(namespace).cloned().unwrap_or(inherited);
                for requested in &change.changes {
                    if requested.value.is_some() {
                        overrides.overridden_limits.insert(requested.limit);
                    } else {
                        overrides.overridden_limits.remove(&requested.limit);
                    }
                    let value = requested.value.unwrap_or(requested.limit.get(&self.limits));
                    set_limit(&mut overrides.effective_limits, requested.limit, value);
                }
                if let Some(rejection) = self.set_limit_overrides(namespace, overrides) {
                    return rejection;
                }
                (before, self.limits_of(namespace).clone())
            }
        };
        let changed =
            |limit: Limit| LimitChangeOutcome { limit, old_value: limit.get(&before), new_value: limit.get(&now) };
        Outcome::LimitsChanged(change.changes.iter().map(|requested| changed(requested.limit)).collect())
    }

    /// Returns the effective limits of a namespace.
    #[must_use]
    pub fn limits_of(&self, namespace: &str) -> &Limits {
        self.limit_overrides.get(namespace).map_or(&self.limits, |overrides| &overrides.effective_limits)
    }
}

/// Returns the minimum and maximum allowed values of a limit.
fn allowed_range(limit: Limit) -> (u64, u64) {
    match limit {
        Limit::NameBytesMax => (64, 512),
        Limit::OwnerBytesMax => (128, 256),
        Limit::ActorBytesMax => (64, 128),
        Limit::ReasonBytesMax => (64, 512),
        Limit::MetadataBytesMax => (0, 1_024),
        Limit::ValueBytesMax => (0, 4_096),
        Limit::TtlMsMin => (100, 30_000),
        Limit::TtlMsMax => (30_000, 30 * 86_400_000),
        Limit::WaitMsMax => (30_000, 30_000),
        Limit::LockDelayMsMax => (0, 3_600_000),
        Limit::LeasesMax => (1, 8_000_000),
        Limit::LocksPerLeaseMax => (1, 4_096),
        Limit::LocksPerAcquireMax => (1, 64),
        Limit::WaitersPerLockMax => (1, 100_000),
    }
}

fn set_limit(limits: &mut Limits, limit: Limit, value: u64) {
    let value_u32 = value as u32;
    match limit {
        Limit::NameBytesMax => limits.name_bytes_max = value_u32,
        Limit::OwnerBytesMax => limits.owner_bytes_max = value_u32,
        Limit::ActorBytesMax => limits.actor_bytes_max = value_u32,
        Limit::ReasonBytesMax => limits.reason_bytes_max = value_u32,
        Limit::MetadataBytesMax => limits.metadata_bytes_max = value_u32,
        Limit::ValueBytesMax => limits.value_bytes_max = value_u32,
        Limit::TtlMsMin => limits.ttl_ms_min = value,
        Limit::TtlMsMax => limits.ttl_ms_max = value,
        Limit::WaitMsMax => limits.wait_ms_max = value,
        Limit::LockDelayMsMax => limits.lock_delay_ms_max = value,
        Limit::LeasesMax => limits.leases_max = value,
        Limit::LocksPerLeaseMax => limits.locks_per_lease_max = value_u32,
        Limit::LocksPerAcquireMax => limits.locks_per_acquire_max = value_u32,
        Limit::WaitersPerLockMax => limits.waiters_per_lock_max = value_u32,
    }
}
