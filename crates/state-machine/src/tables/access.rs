//! The table of principals.
//!
//! Each principal has an ID that is never reused, and its leases and waiters are tagged with that ID
//! ([`super::owners`]). A name that is granted access again is therefore a new principal. Revoking a principal removes
//! its entry and ends its waits. Its locks are not touched, so the cost does not depend on how many it holds.

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

use super::change_tracker::{ChangeTracker, DirtyState};
use super::keys::RowKey;
use super::owners::PrincipalId;
use super::restore_error::{RestoreError, inconsistency_error};
use crate::{AccessEntry, TokenHash, codec};

/// Cluster-wide access settings. The row does not exist until access is first changed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AccessSettings {
    /// Whether every request needs an access token.
    token_required: bool,
    /// Number of access changes so far. Also used to allocate principal IDs.
    version: u64,
    #[serde(skip)]
    pub(crate) dirty_state: DirtyState,
}

#[derive(Debug)]
pub(crate) struct PrincipalRow {
    pub(crate) entry: AccessEntry,
    pub(crate) dirty_state: DirtyState,
}

#[derive(Debug, Default)]
pub(crate) struct AccessTable {
    pub(super) entries: BTreeMap<PrincipalId, PrincipalRow>,
    pub(crate) settings: Option<AccessSettings>,
    by_name: BTreeMap<String, PrincipalId>,
    by_token: BTreeMap<TokenHash, PrincipalId>,
    /// Total length in bytes of all entries' names and namespaces. Limited by [`crate::ACCESS_BYTES_MAX`].
    size_bytes: usize,
}

pub(crate) fn entry_bytes(name: &str, namespaces: &[String]) -> usize {
    name.len() + namespaces.iter().map(String::len).sum::<usize>()
}

impl AccessTable {
    pub(crate) fn is_token_required(&self) -> bool {
        self.settings.as_ref().is_some_and(|settings| settings.token_required)
    }

    /// Returns whether access control is in use.
    pub(crate) fn is_enabled(&self) -> bool {
        !self.entries.is_empty() || self.is_token_required()
    }

    pub(crate) fn version(&self) -> u64 {
        self.settings.as_ref().map_or(0, |settings| settings.version)
    }

    pub(crate) fn get(&self, principal_id: PrincipalId) -> Option<&AccessEntry> {
        self.entries.get(&principal_id).map(|row| &row.entry)
    }

    /// Returns the entry of a principal that must exist.
    pub(crate) fn expect_entry(&self, principal_id: PrincipalId) -> &AccessEntry {
        &self.entries[&principal_id].entry
    }

    pub(crate) fn find_by_name(&self, name: &str) -> Option<PrincipalId> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn size_bytes(&self) -> usize {
        self.size_bytes
    }

    pub(crate) fn find_by_token(&self, token: &TokenHash) -> Option<PrincipalId> {
        self.by_token.get(token).copied()
    }

    /// Iterates over all principals in ID order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (PrincipalId, &AccessEntry)> {
        self.entries.iter().map(|(principal_id, entry)| (*principal_id, &entry.entry))
    }

    pub(crate) fn iter_by_name(&self, after: Option<&str>) -> impl Iterator<Item = &AccessEntry> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_name.range::<str, _>((from, Bound::Unbounded)).map(|(_, principal_id)| self.expect_entry(*principal_id))
    }

    fn add_to_indexes(&mut self, principal_id: PrincipalId, entry: &AccessEntry) {
        self.size_bytes += entry_bytes(&entry.name, &entry.namespaces);
        self.by_name.insert(entry.name.clone(), principal_id);
        self.by_token.extend(entry.tokens.iter().map(|token| (*token, principal_id)));
    }

    /// Returns whether the entry's name and tokens are unused and its number of tokens is valid.
    pub(super) fn is_valid_new_entry(&self, entry: &AccessEntry) -> bool {
        let has_valid_token_count = match entry.tokens.as_slice() {
            [] => entry.configured,
            [_] => true,
            [newer, older] => newer != older,
            _ => false,
        };
        let is_new = |token: &TokenHash| !self.by_token.contains_key(token);
        has_valid_token_count && !self.by_name.contains_key(&entry.name) && entry.tokens.iter().all(is_new)
    }

    /// Adds a row read from a checkpoint or snapshot.
    pub(super) fn restore(&mut self, principal_id: PrincipalId, entry: AccessEntry) -> Result<(), RestoreError> {
        if principal_id == 0 || !self.is_valid_new_entry(&entry) {
            let problem = "has a duplicate name, an invalid number or invalid tokens";
            return Err(inconsistency_error(format!("principal {principal_id} ({:?}) {problem}", entry.name)));
        }
        self.add_to_indexes(principal_id, &entry);
        self.entries.insert(principal_id, PrincipalRow { entry, dirty_state: DirtyState::default() });
        Ok(())
    }

    /// Checks invariants that span several rows.
    pub(crate) fn check_consistency(&self) -> Result<(), RestoreError> {
        match self.entries.last_key_value() {
            Some((last, _)) if *last > self.version() => {
                Err(inconsistency_error(format!("principal {last} has an unallocated number")))
            }
            _ => Ok(()),
        }
    }

    /// Increments the version and sets whether a token is required. Returns the new version.
    pub(super) fn bump_version(&mut self, required: bool, tracker: &mut ChangeTracker) -> PrincipalId {
        let key = || RowKey::AccessSettings;
        let new = || AccessSettings { dirty_state: tracker.record_insert(key()), ..AccessSettings::default() };
        let settings = self.settings.get_or_insert_with(new);
        settings.dirty_state = tracker.record_update(settings.dirty_state, key, || codec::encode(&*settings));
        settings.token_required = required;
        settings.version += 1;
        settings.version
    }

    pub(super) fn add(&mut self, entry: AccessEntry, tracker: &mut ChangeTracker) {
        let principal_id = self.bump_version(self.is_token_required(), tracker);
        self.add_to_indexes(principal_id, &entry);
        let dirty_state = tracker.record_insert(RowKey::Principal(principal_id));
        self.entries.insert(principal_id, PrincipalRow { entry, dirty_state });
    }

    /// Replaces an entry with one of the same name, or removes it if `new` is `None`.
    pub(super) fn replace(&mut self, id: PrincipalId, new: Option<AccessEntry>, tracker: &mut ChangeTracker) {
        self.bump_version(self.is_token_required(), tracker);
        let PrincipalRow { entry: old, dirty_state } = self.entries.remove(&id).expect("the principal exists");
        self.by_name.remove(&old.name);
        self.by_token.retain(|_, owner| *owner != id);
        self.size_bytes -= entry_bytes(&old.name, &old.namespaces);
        let (key, before) = (|| RowKey::Principal(id), || codec::encode(&old));
        let Some(entry) = new else { return tracker.record_removal(dirty_state, key, before) };
        self.add_to_indexes(id, &entry);
        self.entries.insert(id, PrincipalRow { entry, dirty_state: tracker.record_update(dirty_state, key, before) });
    }
}
