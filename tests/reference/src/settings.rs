//! `Found`, `Refound`, `Open`, `ShortenQuiet`, `SetLimits`, `ChangeLimits`, `SetLevel`, `RaiseCounters`.

use std::collections::BTreeSet;

use leasehold_state_machine::{
    ChangeLimits, Found, LEVEL_REFOUND, Limit, LimitChanged, Limits, NAMESPACE_BYTES_MAX, Outcome, Refound, Refusal,
    SetLimits,
};

use crate::check::is_bad_text;
use crate::{Model, invalid, limit_reached};

/// What is in force for a namespace with limits of its own, and which of them these are.
#[derive(Debug, Clone)]
pub(crate) struct OwnLimits {
    in_force: Limits,
    own: BTreeSet<Limit>,
}

impl Model {
    pub(crate) fn found(&mut self, found: &Found) -> Outcome {
        if !self.founded {
            self.founded = true;
            self.next_token = found.counter_start.max(1);
            self.next_lease = found.counter_start.max(1);
            self.limits = found.limits.clone();
            self.level = found.level;
        }
        Outcome::Founded
    }

    /// Like `found`, with limits of namespaces, and closed at first.
    pub(crate) fn refound(&mut self, refound: &Refound) -> Outcome {
        if !self.founded {
            self.found(&refound.found);
            self.level = self.level.max(LEVEL_REFOUND);
            for (namespace, limits) in refound.own_limits.iter().filter(|(_, limits)| !limits.is_empty()) {
                let mut in_force = self.limits.clone();
                limits.iter().for_each(|(limit, value)| set(&mut in_force, *limit, *value));
                let own = OwnLimits { in_force, own: limits.keys().copied().collect() };
                self.own_limits.insert(namespace.clone(), own);
            }
            self.access.take_over(&refound.access, refound.access_required, self.now);
            self.quiet_until = Some(self.now + refound.quiet_ms);
        }
        Outcome::Founded
    }

    pub(crate) fn open(&mut self) -> Outcome {
        if let Some(left_ms) = self.quiet_left_ms().filter(|left| *left > 0) {
            return Outcome::Refused(Refusal::Quiet { left_ms });
        }
        self.quiet_until = None;
        Outcome::Done
    }

    pub(crate) fn shorten_quiet(&mut self, until: u64) -> Outcome {
        self.quiet_until = self.quiet_until.map(|end| end.min(until));
        Outcome::Done
    }

    /// The refusal of all new rights while the cluster is closed.
    pub(crate) fn closed(&self) -> Option<Outcome> {
        self.quiet_left_ms().map(|left_ms| Outcome::Refused(Refusal::Quiet { left_ms }))
    }

    pub(crate) fn set_level(&mut self, level: u32) -> Outcome {
        if level < self.level {
            return Outcome::Refused(Refusal::Level { needed: level, level: self.level });
        }
        self.level = level;
        Outcome::Done
    }

    /// Leaves room for 2^43 numbers below 2^53.
    pub(crate) fn raise_counters(&mut self, to: u64) -> Outcome {
        let to = to.min(0x1f_f800_0000_0000);
        self.next_token = self.next_token.max(to);
        self.next_lease = self.next_lease.max(to);
        Outcome::Done
    }

    pub(crate) fn set_limits(&mut self, set: &SetLimits) -> Outcome {
        if set.limits.ttl_ms_min == 0 {
            return invalid("limits.ttl_ms_min");
        }
        if set.limits.ttl_ms_max < set.limits.ttl_ms_min {
            return invalid("limits.ttl_ms_max");
        }
        let Some(namespace) = &set.namespace else {
            Limit::ALL.into_iter().for_each(|limit| self.set_for_all(limit, limit.of(&set.limits)));
            return Outcome::Done;
        };
        if is_bad_text(namespace, NAMESPACE_BYTES_MAX) {
            return invalid("namespace");
        }
        let own = OwnLimits { in_force: set.limits.clone(), own: Limit::ALL.into() };
        self.put_own(namespace, own).unwrap_or(Outcome::Done)
    }

    /// Sets a limit of the cluster, and of the namespaces that follow it there.
    fn set_for_all(&mut self, limit: Limit, value: u64) {
        set(&mut self.limits, limit, value);
        let followers = self.own_limits.values_mut().filter(|known| !known.own.contains(&limit));
        followers.for_each(|known| set(&mut known.in_force, limit, value));
    }

    /// Replaces the limits of a namespace. Returns the refusal if there are too many such namespaces.
    fn put_own(&mut self, namespace: &str, own: OwnLimits) -> Option<Outcome> {
        if own.own.is_empty() {
            self.own_limits.remove(namespace);
            return None;
        }
        let max = self.bounds.limited_namespaces_max;
        if !self.own_limits.contains_key(namespace) && self.own_limits.len() >= max {
            return Some(limit_reached("limited_namespaces_max", max as u64));
        }
        self.own_limits.insert(namespace.to_owned(), own);
        None
    }

    pub(crate) fn change_limits(&mut self, change: &ChangeLimits) -> Outcome {
        if change.changes.is_empty() || change.changes.len() > 14 {
            return invalid("changes");
        }
        for (at, one) in change.changes.iter().enumerate() {
            let (lowest, highest) = range(one.limit);
            if one.value.map_or(change.namespace.is_none(), |value| value < lowest || value > highest) {
                return invalid(format!("changes[{at}].value"));
            }
        }
        let (before, now) = match &change.namespace {
            None => {
                let before = self.limits.clone();
                for one in &change.changes {
                    one.value.into_iter().for_each(|value| self.set_for_all(one.limit, value));
                }
                (before, self.limits.clone())
            }
            Some(namespace) if is_bad_text(namespace, NAMESPACE_BYTES_MAX) => return invalid("namespace"),
            Some(namespace) => {
                let before = self.limits_of(namespace).clone();
                let of_cluster = OwnLimits { in_force: self.limits.clone(), own: BTreeSet::new() };
                let mut known = self.own_limits.get(namespace).cloned().unwrap_or(of_cluster);
                for one in &change.changes {
                    if one.value.is_some() {
                        known.own.insert(one.limit);
                    } else {
                        known.own.remove(&one.limit);
                    }
                    set(&mut known.in_force, one.limit, one.value.unwrap_or(one.limit.of(&self.limits)));
                }
                if let Some(refusal) = self.put_own(namespace, known) {
                    return refusal;
                }
                (before, self.limits_of(namespace).clone())
            }
        };
        let changed = |limit: Limit| LimitChanged { limit, before: limit.of(&before), now: limit.of(&now) };
        Outcome::LimitsChanged(change.changes.iter().map(|one| changed(one.limit)).collect())
    }

    /// Limits in force for a namespace.
    #[must_use]
    pub fn limits_of(&self, namespace: &str) -> &Limits {
        self.own_limits.get(namespace).map_or(&self.limits, |known| &known.in_force)
    }
}

/// The lowest and the highest value that a limit can be set to.
fn range(limit: Limit) -> (u64, u64) {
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

fn set(limits: &mut Limits, limit: Limit, value: u64) {
    let short = value as u32;
    match limit {
        Limit::NameBytesMax => limits.name_bytes_max = short,
        Limit::OwnerBytesMax => limits.owner_bytes_max = short,
        Limit::ActorBytesMax => limits.actor_bytes_max = short,
        Limit::ReasonBytesMax => limits.reason_bytes_max = short,
        Limit::MetadataBytesMax => limits.metadata_bytes_max = short,
        Limit::ValueBytesMax => limits.value_bytes_max = short,
        Limit::TtlMsMin => limits.ttl_ms_min = value,
        Limit::TtlMsMax => limits.ttl_ms_max = value,
        Limit::WaitMsMax => limits.wait_ms_max = value,
        Limit::LockDelayMsMax => limits.lock_delay_ms_max = value,
        Limit::LeasesMax => limits.leases_max = value,
        Limit::LocksPerLeaseMax => limits.locks_per_lease_max = short,
        Limit::LocksPerAcquireMax => limits.locks_per_acquire_max = short,
        Limit::WaitersPerLockMax => limits.waiters_per_lock_max = short,
    }
}
