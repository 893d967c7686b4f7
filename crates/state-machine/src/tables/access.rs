//! The table of callers, and how it changes.
//!
//! Each caller has a number that no other one ever gets, and what it takes is marked with that ([`super::owners`]). So
//! a name that is granted again is another caller. To revoke one removes its entry and ends its waits. What it holds is
//! not touched, so it costs the same however much that is.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::change_tracker::{ChangeTracker, DirtyState};
use super::keys::RowKey;
use super::owners::PrincipalId;
use super::restore_error::{RestoreError, inconsistent};
use crate::{AccessEntry, TokenHash, codec};

/// What holds for all callers. There is no such row before the first change of access.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct AccessSettings {
    /// Nobody may do anything without a token.
    token_required: bool,
    /// How often access has changed. New callers get their numbers from it.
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
    /// See [`crate::ACCESS_BYTES_MAX`].
    bytes: usize,
}

pub(crate) fn entry_bytes(name: &str, namespaces: &[String]) -> usize {
    name.len() + namespaces.iter().map(String::len).sum::<usize>()
}

impl AccessTable {
    pub(crate) fn is_token_required(&self) -> bool {
        self.settings.as_ref().is_some_and(|settings| settings.token_required)
    }

    /// Whether it matters who calls.
    pub(crate) fn is_enabled(&self) -> bool {
        !self.entries.is_empty() || self.is_token_required()
    }

    pub(crate) fn version(&self) -> u64 {
        self.settings.as_ref().map_or(0, |settings| settings.version)
    }

    pub(crate) fn get(&self, principal_id: PrincipalId) -> Option<&AccessEntry> {
        self.entries.get(&principal_id).map(|row| &row.entry)
    }

    /// A caller that is known to exist.
    pub(crate) fn expect_entry(&self, principal_id: PrincipalId) -> &AccessEntry {
        &self.entries[&principal_id].entry
    }

    pub(crate) fn find_by_name(&self, name: &str) -> Option<PrincipalId> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn find_by_token(&self, token: &TokenHash) -> Option<PrincipalId> {
        self.by_token.get(token).copied()
    }

    /// All rows in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (PrincipalId, &AccessEntry)> {
        self.entries.iter().map(|(principal_id, entry)| (*principal_id, &entry.entry))
    }

    fn add_to_indexes(&mut self, principal_id: PrincipalId, entry: &AccessEntry) {
        self.bytes += entry_bytes(&entry.name, &entry.namespaces);
        self.by_name.insert(entry.name.clone(), principal_id);
        self.by_token.extend(entry.tokens.iter().map(|token| (*token, principal_id)));
    }

    /// Whether an entry has a name and tokens of its own, and as many as one can have.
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

    /// Adds a row that is read back.
    pub(super) fn restore(&mut self, principal_id: PrincipalId, entry: AccessEntry) -> Result<(), RestoreError> {
        if principal_id == 0 || !self.is_valid_new_entry(&entry) {
            return Err(inconsistent(format!(
                "principal {principal_id} ({:?}) has a duplicate name, an invalid number or invalid tokens",
                entry.name
            )));
        }
        self.add_to_indexes(principal_id, &entry);
        self.entries.insert(principal_id, PrincipalRow { entry, dirty_state: DirtyState::default() });
        Ok(())
    }

    /// Checks what no single row can show.
    pub(crate) fn check_consistency(&self) -> Result<(), RestoreError> {
        match self.entries.last_key_value() {
            Some((last, _)) if *last > self.version() => {
                Err(inconsistent(format!("principal {last} has an unallocated number")))
            }
            _ => Ok(()),
        }
    }

    /// Counts a change, and sets whether everybody needs a token. Returns the number of the change.
    pub(super) fn record_change(&mut self, required: bool, tracker: &mut ChangeTracker) -> PrincipalId {
        let new = || AccessSettings {
            dirty_state: tracker.record_insert(RowKey::AccessSettings),
            ..AccessSettings::default()
        };
        let settings = self.settings.get_or_insert_with(new);
        settings.dirty_state =
            tracker.record_update(settings.dirty_state, || RowKey::AccessSettings, || codec::encode(&*settings));
        settings.token_required = required;
        settings.version += 1;
        settings.version
    }

    pub(super) fn add(&mut self, entry: AccessEntry, tracker: &mut ChangeTracker) {
        let principal_id = self.record_change(self.is_token_required(), tracker);
        self.add_to_indexes(principal_id, &entry);
        self.entries.insert(
            principal_id,
            PrincipalRow { entry, dirty_state: tracker.record_insert(RowKey::Principal(principal_id)) },
        );
    }

    /// Replaces an entry by one of the same name. None removes it.
    pub(super) fn replace(&mut self, principal_id: PrincipalId, new: Option<AccessEntry>, tracker: &mut ChangeTracker) {
        self.record_change(self.is_token_required(), tracker);
        let PrincipalRow { entry: old, dirty_state } =
            self.entries.remove(&principal_id).expect("a caller that changes is known");
        self.by_name.remove(&old.name);
        self.by_token.retain(|_, owner| *owner != principal_id);
        self.bytes -= entry_bytes(&old.name, &old.namespaces);
        let (key, before) = (|| RowKey::Principal(principal_id), || codec::encode(&old));
        let Some(entry) = new else { return tracker.record_removal(dirty_state, key, before) };
        self.add_to_indexes(principal_id, &entry);
        self.entries
            .insert(principal_id, PrincipalRow { entry, dirty_state: tracker.record_update(dirty_state, key, before) });
    }
}
