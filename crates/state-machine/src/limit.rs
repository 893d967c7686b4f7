//! Access to individual namespace limits, as operators change them.

use serde::{Deserialize, Serialize};

use crate::{LEASES_MAX, Limits, SIDE_EFFECTS_PER_ENTRY_MAX};

/// A field of [`Limits`]. The log stores the variant index, so new variants must be added at the end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[allow(missing_docs, reason = "see the fields of `Limits`")]
pub enum Limit {
    NameBytesMax,
    OwnerBytesMax,
    MetadataBytesMax,
    TtlMsMin,
    TtlMsMax,
    WaitMsMax,
    LeasesMax,
    LocksPerLeaseMax,
    LocksPerAcquireMax,
    WaitersPerLockMax,
    ActorBytesMax,
    LockDelayMsMax,
    ValueBytesMax,
    ReasonBytesMax,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LimitUnit {
    Count,
    Millis,
    Bytes,
}

/// The allowed values of a limit. `apply` rejects all others, so a range can change only with the format level.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LimitRange {
    /// The inclusive minimum.
    pub min: u64,
    /// Explains why a lower value is rejected.
    pub min_reason: &'static str,
    /// The inclusive maximum.
    pub max: u64,
    /// Explains why a higher value is rejected.
    pub max_reason: &'static str,
}

/// The TTL used when a client does not specify one. Every namespace must allow it.
pub const TTL_MS_DEFAULT: u64 = 30_000;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;
const LARGE_ENTRY_REASON: &str = "larger log entries would slow down all clients";
const DEFAULT_TTL_REASON: &str = "clients use this TTL by default";
const NO_LOCK_REASON: &str = "no lock could be acquired";

impl Limit {
    /// All limits, in display order.
    pub const ALL: [Self; 14] = [
        Self::LeasesMax,
        Self::LocksPerLeaseMax,
        Self::LocksPerAcquireMax,
        Self::WaitersPerLockMax,
        Self::TtlMsMin,
        Self::TtlMsMax,
        Self::LockDelayMsMax,
        Self::WaitMsMax,
        Self::NameBytesMax,
        Self::OwnerBytesMax,
        Self::ActorBytesMax,
        Self::MetadataBytesMax,
        Self::ValueBytesMax,
        Self::ReasonBytesMax,
    ];

    /// Returns the name of the field in [`Limits`], as used in errors and metrics.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::NameBytesMax => "name_bytes_max",
            Self::OwnerBytesMax => "owner_bytes_max",
            Self::MetadataBytesMax => "metadata_bytes_max",
            Self::TtlMsMin => "ttl_ms_min",
            Self::TtlMsMax => "ttl_ms_max",
            Self::WaitMsMax => "wait_ms_max",
            Self::LeasesMax => "leases_max",
            Self::LocksPerLeaseMax => "locks_per_lease_max",
            Self::LocksPerAcquireMax => "locks_per_acquire_max",
            Self::WaitersPerLockMax => "waiters_per_lock_max",
            Self::ActorBytesMax => "actor_bytes_max",
            Self::LockDelayMsMax => "lock_delay_ms_max",
            Self::ValueBytesMax => "value_bytes_max",
            Self::ReasonBytesMax => "reason_bytes_max",
        }
    }

    #[must_use]
    pub fn unit(self) -> LimitUnit {
        match self {
            Self::TtlMsMin | Self::TtlMsMax | Self::WaitMsMax | Self::LockDelayMsMax => LimitUnit::Millis,
            Self::LeasesMax | Self::LocksPerLeaseMax | Self::LocksPerAcquireMax | Self::WaitersPerLockMax => {
                LimitUnit::Count
            }
            Self::NameBytesMax
            | Self::OwnerBytesMax
            | Self::MetadataBytesMax
            | Self::ActorBytesMax
            | Self::ValueBytesMax
            | Self::ReasonBytesMax => LimitUnit::Bytes,
        }
    }

    /// Returns the allowed values.
    ///
    /// Length limits can never exceed their defaults, so a release can name any lock regardless of the limits in effect
    /// when it was acquired. The highest allowed minimum TTL equals the lowest allowed maximum TTL, so the minimum can
    /// never exceed the maximum.
    #[must_use]
    pub fn range(self) -> LimitRange {
        let (min, min_reason, max, max_reason) = match self {
            Self::NameBytesMax => (64, "typical lock names would be rejected", 512, LARGE_ENTRY_REASON),
            Self::OwnerBytesMax => {
                let min_reason = "clients that send user, host and process as the owner would be rejected";
                (128, min_reason, 256, LARGE_ENTRY_REASON)
            }
            Self::MetadataBytesMax => (0, "", 1024, LARGE_ENTRY_REASON),
            Self::TtlMsMin => (100, "no client could renew in time", TTL_MS_DEFAULT, DEFAULT_TTL_REASON),
            Self::TtlMsMax => {
                (TTL_MS_DEFAULT, DEFAULT_TTL_REASON, 30 * DAY_MS, "a crashed holder would keep its locks for too long")
            }
            Self::WaitMsMax => {
                let min_reason = "clients request this wait time and would be rejected";
                (30_000, min_reason, 30_000, "the call would time out first; clients repeat the wait instead")
            }
            Self::LeasesMax => (1, NO_LOCK_REASON, LEASES_MAX as u64, "a cluster cannot hold more leases"),
            Self::LocksPerLeaseMax => (1, NO_LOCK_REASON, SIDE_EFFECTS_PER_ENTRY_MAX as u64, LARGE_ENTRY_REASON),
            Self::LocksPerAcquireMax => (1, NO_LOCK_REASON, 64, LARGE_ENTRY_REASON),
            Self::WaitersPerLockMax => (1, "no client could wait for a lock", 100_000, LARGE_ENTRY_REASON),
            Self::ActorBytesMax => {
                (64, "the actor names that clients generate would be rejected", 128, LARGE_ENTRY_REASON)
            }
            Self::LockDelayMsMax => (0, "", 60 * 60 * 1000, "a lock would be unavailable for too long after a crash"),
            Self::ValueBytesMax => (0, "", 4096, LARGE_ENTRY_REASON),
            Self::ReasonBytesMax => (64, "typical force-release reasons would be rejected", 512, LARGE_ENTRY_REASON),
        };
        LimitRange { min, min_reason, max, max_reason }
    }

    #[must_use]
    pub fn get(self, limits: &Limits) -> u64 {
        match self {
            Self::NameBytesMax => limits.name_bytes_max.into(),
            Self::OwnerBytesMax => limits.owner_bytes_max.into(),
            Self::MetadataBytesMax => limits.metadata_bytes_max.into(),
            Self::TtlMsMin => limits.ttl_ms_min,
            Self::TtlMsMax => limits.ttl_ms_max,
            Self::WaitMsMax => limits.wait_ms_max,
            Self::LeasesMax => limits.leases_max,
            Self::LocksPerLeaseMax => limits.locks_per_lease_max.into(),
            Self::LocksPerAcquireMax => limits.locks_per_acquire_max.into(),
            Self::WaitersPerLockMax => limits.waiters_per_lock_max.into(),
            Self::ActorBytesMax => limits.actor_bytes_max.into(),
            Self::LockDelayMsMax => limits.lock_delay_ms_max,
            Self::ValueBytesMax => limits.value_bytes_max.into(),
            Self::ReasonBytesMax => limits.reason_bytes_max.into(),
        }
    }

    pub fn set(self, limits: &mut Limits, value: u64) {
        // The range of every `u32` field fits in 32 bits.
        let value_u32 = u32::try_from(value).unwrap_or(u32::MAX);
        match self {
            Self::NameBytesMax => limits.name_bytes_max = value_u32,
            Self::OwnerBytesMax => limits.owner_bytes_max = value_u32,
            Self::MetadataBytesMax => limits.metadata_bytes_max = value_u32,
            Self::TtlMsMin => limits.ttl_ms_min = value,
            Self::TtlMsMax => limits.ttl_ms_max = value,
            Self::WaitMsMax => limits.wait_ms_max = value,
            Self::LeasesMax => limits.leases_max = value,
            Self::LocksPerLeaseMax => limits.locks_per_lease_max = value_u32,
            Self::LocksPerAcquireMax => limits.locks_per_acquire_max = value_u32,
            Self::WaitersPerLockMax => limits.waiters_per_lock_max = value_u32,
            Self::ActorBytesMax => limits.actor_bytes_max = value_u32,
            Self::LockDelayMsMax => limits.lock_delay_ms_max = value,
            Self::ValueBytesMax => limits.value_bytes_max = value_u32,
            Self::ReasonBytesMax => limits.reason_bytes_max = value_u32,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_limit_maps_to_one_field_with_default_in_range() {
        let default = Limits::default();
        for (index, limit) in Limit::ALL.into_iter().enumerate() {
            let LimitRange { min, max, .. } = limit.range();
            assert!((min..=max).contains(&limit.get(&default)), "{limit:?}");
            let mut changed = default.clone();
            limit.set(&mut changed, 77);
            for (other_index, other) in Limit::ALL.into_iter().enumerate() {
                let expected = if index == other_index { 77 } else { other.get(&default) };
                assert_eq!(other.get(&changed), expected, "{other:?} after a change of {limit:?}");
            }
            assert!(format!("{default:?}").contains(&format!("{}: ", limit.name())), "{limit:?}");
        }
    }

    /// A release must be able to name any lock that was ever acquired.
    #[test]
    fn byte_limits_cannot_exceed_their_defaults() {
        let byte_limits = Limit::ALL.into_iter().filter(|limit| limit.unit() == LimitUnit::Bytes);
        assert!(
            byte_limits.clone().count() == 6 && byte_limits.clone().all(|l| l.range().max == l.get(&Limits::default()))
        );
    }
}
