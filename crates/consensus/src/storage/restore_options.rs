//! What a lost cluster is restored from, and the cluster id that identifies such a restore.

use std::time::Duration;

use leasehold_platform::random;
use leasehold_state_machine::ClusterId;
use rand::RngExt;

use crate::storage::backup::Backup;

/// Stands for the default grace period in the text form.
const DEFAULT_GRACE_PERIOD: &str = "default";

/// Options for replacing a lost cluster. One node forms the new cluster, and the others join it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreOptions {
    /// A backup of the lost cluster.
    pub backup: Option<Backup>,
    /// The time after the restore during which no locks are granted, because holders in the lost cluster may still be
    /// using theirs. Defaults to the longest time that a lease of the lost cluster can last.
    pub grace_period: Option<Duration>,
}

impl RestoreOptions {
    /// Returns a line with the grace period in ms, followed by the backup.
    pub(crate) fn to_text(&self) -> String {
        let to_millis = |length: Duration| u64::try_from(length.as_millis()).unwrap_or(u64::MAX).to_string();
        let grace_period = self.grace_period.map_or(DEFAULT_GRACE_PERIOD.to_owned(), to_millis);
        format!("{grace_period}\n{}", self.backup.as_ref().map(Backup::to_text).unwrap_or_default())
    }

    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (grace_period, backup) = text.split_once('\n').ok_or("the grace period is missing")?;
        let grace_period_ms = (grace_period != DEFAULT_GRACE_PERIOD).then(|| grace_period.parse()).transpose();
        let grace_period_ms = grace_period_ms.map_err(|_| "the grace period is not a number")?;
        let backup = (!backup.is_empty()).then(|| Backup::parse(backup)).transpose();
        Ok(Self {
            backup: backup.map_err(|error| error.to_string())?,
            grace_period: grace_period_ms.map(Duration::from_millis),
        })
    }
}

/// The CRC-32 of the text form of a [`RestoreOptions`].
///
/// A restored cluster's id contains it, beside random bits. Any node can thus distinguish the repetition of a restore
/// that has succeeded from a different restore that came too late, without storing anything else.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RestoreChecksum(u32);

impl RestoreChecksum {
    pub(crate) fn of(text: &str) -> Self {
        Self(crc32fast::hash(text.as_bytes()))
    }

    pub(crate) fn new_cluster_id(self, is_rehearsal: bool) -> ClusterId {
        let shift = checksum_shift(is_rehearsal);
        let random = random::rng().random::<u128>() & !(u128::from(u32::MAX) << shift);
        let bits = random | (u128::from(self.0) << shift);
        if is_rehearsal { ClusterId::for_rehearsal(bits) } else { ClusterId::for_restore(bits) }
    }

    pub(crate) fn is_in(self, cluster: ClusterId) -> bool {
        cluster.is_restored() && (cluster.0 >> checksum_shift(cluster.is_rehearsal())) as u32 == self.0
    }
}

/// Returns the lowest bit of a cluster id above those that mark it as a restore or a rehearsal.
const fn checksum_shift(is_rehearsal: bool) -> u32 {
    if is_rehearsal { 64 } else { 33 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_id_is_unique_and_matches_only_its_own_restore() {
        let checksum = |grace_period| RestoreChecksum::of(&RestoreOptions { backup: None, grace_period }.to_text());
        let (own, other) = (checksum(None), checksum(Some(Duration::ZERO)));
        for is_rehearsal in [false, true] {
            let cluster = own.new_cluster_id(is_rehearsal);
            assert_eq!((cluster.is_restored(), cluster.is_rehearsal()), (true, is_rehearsal));
            assert_eq!((own.is_in(cluster), other.is_in(cluster)), (true, false));
            assert_ne!(cluster, own.new_cluster_id(is_rehearsal));
        }
    }
}
