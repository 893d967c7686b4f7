//! Updates operator settings: namespace limits, access control and the grace period.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::change_tracker::DirtyState;
use super::keys::RowKey;
use super::limit_overrides::LimitOverridesRow;
use super::owners::PrincipalId;
use super::restore_error::{RestoreError, inconsistency_error};
use super::rows::RestoreRecord;
use super::schema::Tables;
use crate::codec::{self, tail};
use crate::{AccessEntry, Limit, Limits, LogTime, ReplacedCluster};

impl Tables {
    /// Returns the effective limits of a namespace.
    pub(crate) fn limits(&self, namespace: &str) -> Cow<'_, Limits> {
        let cluster = &self.header.limits;
        // Fast path for the common case. Each acquire calls this several times.
        if self.limit_overrides.len() == 0 {
            return Cow::Borrowed(cluster);
        }
        let Some(slot) = self.limit_overrides.find(namespace) else { return Cow::Borrowed(cluster) };
        let mut limits = cluster.clone();
        self.limit_overrides.value_at(slot).overrides.iter().for_each(|(limit, value)| limit.set(&mut limits, *value));
        Cow::Owned(limits)
    }

    pub(crate) fn limit_overrides_of(&self, namespace: &str) -> BTreeMap<Limit, u64> {
        let slot = self.limit_overrides.find(namespace);
        slot.map(|slot| self.limit_overrides.value_at(slot).overrides.clone()).unwrap_or_default()
    }

    /// Replaces a namespace's overrides. Without any, the namespace has no row, and inherits all limits.
    pub(crate) fn set_limit_overrides(&mut self, namespace: &str, overrides: BTreeMap<Limit, u64>) {
        let namespace = self.intern_namespace(namespace);
        let key = || RowKey::LimitOverrides(namespace.clone());
        match self.limit_overrides.find(&*namespace) {
            Some(slot) if overrides.is_empty() => {
                let LimitOverridesRow { overrides: old, dirty_state } = self.limit_overrides.remove_at(slot).value;
                self.tracker.record_removal(dirty_state, key, || codec::encode(&old));
            }
            Some(slot) => {
                let LimitOverridesRow { overrides: old, dirty_state } = &mut self.limit_overrides.row_mut(slot).value;
                *dirty_state = self.tracker.record_update(*dirty_state, key, || codec::encode(&*old));
                *old = overrides;
            }
            None if overrides.is_empty() => {}
            None => {
                let dirty_state = self.tracker.record_insert(key());
                self.limit_overrides.insert_new(namespace, LimitOverridesRow { overrides, dirty_state });
            }
        }
    }

    /// Adds a row read from a checkpoint or snapshot.
    pub(super) fn restore_limit_overrides(
        &mut self,
        namespace: Arc<str>,
        overrides: BTreeMap<Limit, u64>,
    ) -> Result<(), RestoreError> {
        if overrides.is_empty() || self.limit_overrides.contains_key(&namespace) {
            return Err(inconsistency_error(format!("the limits of namespace {namespace:?} are empty or duplicated")));
        }
        self.limit_overrides.insert_new(namespace, LimitOverridesRow { overrides, dirty_state: DirtyState::default() });
        Ok(())
    }

    /// Signals to [`crate::LongestLeaseScan`] that the limits have changed.
    pub(crate) fn bump_limits_version(&mut self) {
        self.limits_version = Arc::default();
    }

    pub(crate) fn set_token_required(&mut self, required: bool) {
        self.access.bump_version(required, &mut self.tracker);
    }

    pub(crate) fn increment_access_version(&mut self) {
        self.access.bump_version(self.access.is_token_required(), &mut self.tracker);
    }

    pub(crate) fn add_principal(&mut self, entry: AccessEntry) {
        self.access.add(entry, &mut self.tracker);
    }

    pub(crate) fn update_principal(&mut self, principal_id: PrincipalId, change: impl FnOnce(&mut AccessEntry)) {
        let mut entry = self.access.expect_entry(principal_id).clone();
        change(&mut entry);
        self.access.replace(principal_id, Some(entry), &mut self.tracker);
    }

    pub(crate) fn remove_principal(&mut self, principal_id: PrincipalId) {
        self.access.replace(principal_id, None, &mut self.tracker);
    }

    /// Imports the principals and access settings of the cluster being replaced.
    pub(crate) fn import_access_entries(&mut self, entries: &[AccessEntry], required: bool) {
        for entry in entries {
            if self.access.is_valid_new_entry(entry) {
                self.add_principal(AccessEntry { created_at: self.now(), ..entry.clone() });
            }
        }
        if required {
            self.set_token_required(true);
        }
    }

    pub(crate) fn set_restore_record(&mut self, grace_period_end: LogTime, replaced_clusters: Vec<ReplacedCluster>) {
        let dirty_state = self.tracker.record_insert(RowKey::RestoreRecord);
        self.restore_record =
            Some(RestoreRecord { grace_period_end: Some(grace_period_end), replaced_clusters, dirty_state });
    }

    /// Moves the end of the grace period. `None` ends it.
    pub(crate) fn set_grace_period_end(&mut self, until: Option<LogTime>) {
        let record = self.restore_record.as_mut().expect("a grace period implies a restore record");
        record.dirty_state =
            self.tracker.record_update(record.dirty_state, || RowKey::RestoreRecord, || tail::encode(&*record));
        record.grace_period_end = until;
    }
}
