//! Counters for a node's metrics.
//!
//! They are local to each node and not part of the replicated state. No decision in `apply` depends on them.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::LossReason;

/// Upper bounds of the buckets in [`ApplyStats::waits`], in ms of log time.
pub const WAIT_BUCKETS_MS: [u64; 10] = [10, 50, 100, 500, 1_000, 5_000, 10_000, 30_000, 60_000, 300_000];

/// Upper bounds of the buckets in [`NamespaceStats::holds`], in ms of log time.
pub const HOLD_BUCKETS_MS: [u64; 10] = [10, 100, 1_000, 5_000, 30_000, 60_000, 300_000, 900_000, 3_600_000, 21_600_000];
/// The number of namespaces that have their own statistics: the first ones that this node records.
pub const STATS_NAMESPACES_MAX: usize = 100;

/// Durations in ms of log time. The counts are not cumulative, and the last bucket is unbounded.
#[derive(Debug, Clone, Copy, Default)]
pub struct DurationHistogram {
    pub counts: [u64; 11],
    pub sum_ms: u64,
}

impl DurationHistogram {
    fn record(&mut self, bounds: &[u64; 10], ms: u64) {
        self.counts[bounds.partition_point(|bound| *bound < ms)] += 1;
        self.sum_ms = self.sum_ms.saturating_add(ms);
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct NamespaceStats {
    /// Requests granted from the queue, with [`WAIT_BUCKETS_MS`].
    pub waits: DurationHistogram,
    pub holds: DurationHistogram,
    pub leases_expired: u64,
}

/// Statistics about the entries applied while collection is enabled.
#[derive(Debug, Clone, Default)]
pub struct ApplyStats {
    pub(crate) enabled: bool,
    leases_released: u64,
    leases_expired: u64,
    leases_cancelled: u64,
    leases_force_released: u64,
    leases_closed: u64,
    /// Requests granted from the queue, with [`WAIT_BUCKETS_MS`].
    pub waits: DurationHistogram,
    pub namespaces: BTreeMap<Arc<str>, NamespaceStats>,
    /// All namespaces beyond [`STATS_NAMESPACES_MAX`].
    pub other_namespaces: NamespaceStats,
}

impl ApplyStats {
    /// Returns the number of ended leases, including sessions, labeled by reason.
    #[must_use]
    pub fn leases_ended(&self) -> [(&'static str, u64); 5] {
        [
            ("released", self.leases_released),
            ("expired", self.leases_expired),
            ("cancelled", self.leases_cancelled),
            ("forced", self.leases_force_released),
            ("closed", self.leases_closed),
        ]
    }

    pub(crate) fn record_lease_end(&mut self, reason: LossReason) {
        let count = match reason {
            LossReason::Released => &mut self.leases_released,
            LossReason::Expired => &mut self.leases_expired,
            LossReason::Cancelled => &mut self.leases_cancelled,
            LossReason::Forced => &mut self.leases_force_released,
            LossReason::LeaseClosed => &mut self.leases_closed,
            // A conversion does not end the lease.
            LossReason::Converted => return,
        };
        *count += u64::from(self.enabled);
    }

    pub(crate) fn record_wait(&mut self, namespace: &Arc<str>, ms: u64) {
        if self.enabled {
            self.waits.record(&WAIT_BUCKETS_MS, ms);
        }
        self.update_namespace(namespace, |stats| stats.waits.record(&WAIT_BUCKETS_MS, ms));
    }

    pub(crate) fn record_hold(&mut self, namespace: &Arc<str>, ms: u64) {
        self.update_namespace(namespace, |stats| stats.holds.record(&HOLD_BUCKETS_MS, ms));
    }

    pub(crate) fn record_expiry(&mut self, namespace: &Arc<str>) {
        self.update_namespace(namespace, |stats| stats.leases_expired += 1);
    }

    fn update_namespace(&mut self, namespace: &Arc<str>, update: impl FnOnce(&mut NamespaceStats)) {
        if !self.enabled {
            return;
        }
        let has_room = self.namespaces.len() < STATS_NAMESPACES_MAX;
        match self.namespaces.get_mut(namespace) {
            Some(stats) => update(stats),
            None if has_room => update(self.namespaces.entry(namespace.clone()).or_default()),
            None => update(&mut self.other_namespaces),
        }
    }
}
