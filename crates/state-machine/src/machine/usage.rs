//! Limits, and how much of them is used.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::state::StateMachine;
use crate::{ClusterUsage, Limit, Limits, NamespaceUsage};

impl StateMachine {
    /// The limits that all namespaces share, except where they have their own.
    #[must_use]
    pub fn cluster_limits(&self) -> &Limits {
        &self.tables.header().limits
    }

    /// Which limits are a namespace's own.
    #[must_use]
    pub fn overridden_limits(&self, namespace: &str) -> Vec<Limit> {
        self.tables.limit_overrides_of(namespace).into_keys().collect()
    }

    /// The limits of all namespaces that have some of their own.
    #[must_use]
    pub fn all_limit_overrides(&self) -> BTreeMap<String, BTreeMap<Limit, u64>> {
        let overrides_of = |namespace: &Arc<str>| (namespace.to_string(), self.tables.limit_overrides_of(namespace));
        self.tables.own_limits().keys().map(overrides_of).collect()
    }

    /// No fencing token and no lease has this number yet, nor a higher one. Only tests and backups need it.
    #[must_use]
    pub fn highest_counter(&self) -> u64 {
        self.tables.header().next_token.max(self.tables.header().next_lease)
    }

    /// What the cluster as a whole has room for. Nobody can change these limits.
    #[must_use]
    pub fn cluster_usage(&self) -> [ClusterUsage; 5] {
        let (tables, bounds) = (&self.tables, &self.bounds);
        let usage = |limit, used: usize, max: usize| ClusterUsage { limit, used: used as u64, max: max as u64 };
        [
            usage("cluster_leases_max", tables.leases().len(), bounds.leases_max),
            usage("instances_max", tables.instances().len(), bounds.instances_max),
            usage("requests_max", tables.requests().len(), bounds.requests_max),
            usage("lock_delays_max", *tables.lock_delays(), bounds.lock_delays_max),
            usage("limited_namespaces_max", tables.own_limits().len(), bounds.limited_namespaces_max),
        ]
    }

    /// The leases of a namespace, with those that its waiters will make.
    #[must_use]
    pub fn lease_count_in(&self, namespace: &str) -> u64 {
        self.tables.lease_count_in(namespace)
    }

    /// Some hundred namespaces with leases. The parts count from 0, and after the last one comes None. So a reader can
    /// go through a million namespaces, and others can use the tables in between.
    #[must_use]
    pub fn namespaces_in_chunk(&self, chunk_index: usize) -> Option<Vec<NamespaceUsage>> {
        let usage = |(namespace, leases): (&Arc<str>, u64)| NamespaceUsage {
            namespace: namespace.clone(),
            leases,
            leases_max: self.tables.limits(namespace).leases_max,
        };
        let rows = self.tables.namespaces().iter_chunk(chunk_index)?;
        Some(rows.map(|(namespace, found)| (namespace, found.lease_count)).map(usage).collect())
    }
}
