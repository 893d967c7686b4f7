//! Queries for limits and their current usage.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::state::StateMachine;
use crate::{ClusterUsage, Limit, Limits, NamespaceUsage};

impl StateMachine {
    /// Returns the limits that apply to all namespaces unless overridden.
    #[must_use]
    pub fn cluster_limits(&self) -> &Limits {
        &self.tables.header().limits
    }

    /// Returns the limits that `namespace` overrides.
    #[must_use]
    pub fn overridden_limits(&self, namespace: &str) -> Vec<Limit> {
        self.tables.limit_overrides_of(namespace).into_keys().collect()
    }

    /// Returns the limit overrides of all namespaces that have any.
    #[must_use]
    pub fn all_limit_overrides(&self) -> BTreeMap<String, BTreeMap<Limit, u64>> {
        let overrides_of = |namespace: &Arc<str>| (namespace.to_string(), self.tables.limit_overrides_of(namespace));
        self.tables.limit_overrides().keys().map(overrides_of).collect()
    }

    /// Returns a number greater than every fencing token and lease number issued so far. Used only by tests and
    /// backups.
    #[must_use]
    pub fn counter_upper_bound(&self) -> u64 {
        self.tables.header().next_token.max(self.tables.header().next_lease)
    }

    /// Returns the usage of the fixed cluster-wide capacity limits.
    #[must_use]
    pub fn cluster_usage(&self) -> [ClusterUsage; 6] {
        let (tables, bounds) = (&self.tables, &self.bounds);
        let usage = |limit, used: usize, max: usize| ClusterUsage { limit, used: used as u64, max: max as u64 };
        [
            usage("cluster_leases_max", tables.leases().len(), bounds.leases_max),
            usage("instances_max", tables.requests().instance_count(), bounds.instances_max),
            usage("requests_max", tables.requests().len(), bounds.requests_max),
            usage("lock_delays_max", *tables.lock_delay_count(), bounds.lock_delays_max),
            usage("limited_namespaces_max", tables.limit_overrides().len(), bounds.limited_namespaces_max),
            usage("reservations_max", tables.reservations().len(), bounds.reservations_max),
        ]
    }

    /// Returns the number of leases in a namespace, including those that its waiters will create.
    #[must_use]
    pub fn lease_count_in(&self, namespace: &str) -> u64 {
        self.tables.lease_count_in(namespace)
    }

    /// Returns a chunk of a few hundred namespaces that have leases, or `None` past the last chunk. Chunks are numbered
    /// from 0. This lets a reader scan a million namespaces while others access the state in between.
    #[must_use]
    pub fn namespaces_in_chunk(&self, chunk_index: usize) -> Option<Vec<NamespaceUsage>> {
        let usage = |(namespace, lease_count): (&Arc<str>, u64)| NamespaceUsage {
            namespace: namespace.clone(),
            lease_count,
            leases_max: self.tables.limits(namespace).leases_max,
        };
        let rows = self.tables.namespaces().iter_chunk(chunk_index)?;
        Some(rows.map(|(namespace, found)| (namespace, found.lease_count)).map(usage).collect())
    }
}
