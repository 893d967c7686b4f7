//! The table of callers, and how it changes.
//!
//! Each caller has a number that no other one ever gets, and what it takes is marked with that ([`super::owners`]). So
//! a name that is granted again is another caller. To revoke one removes its entry and ends its waits. What it holds is
//! not touched, so it costs the same however much that is.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::keys::RowKey;
use super::ledger::{Ledger, Stamp};
use super::owners::CallerNumber;
use super::restore_error::{RestoreError, inconsistent};
use crate::{AccessEntry, TokenHash, codec};

/// What holds for all callers. There is no such row before the first change of access.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Rules {
    /// Nobody may do anything without a token.
    required: bool,
    /// How often access has changed. New callers get their numbers from it.
    changes: u64,
    #[serde(skip)]
    pub(crate) stamp: Stamp,
}

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) entry: AccessEntry,
    pub(crate) stamp: Stamp,
}

#[derive(Debug, Default)]
pub(crate) struct Access {
    pub(super) entries: BTreeMap<CallerNumber, Entry>,
    pub(crate) rules: Option<Rules>,
    by_name: BTreeMap<String, CallerNumber>,
    by_token: BTreeMap<TokenHash, CallerNumber>,
    /// See [`crate::ACCESS_BYTES_MAX`].
    bytes: usize,
}

pub(crate) fn bytes_of(name: &str, namespaces: &[String]) -> usize {
    name.len() + namespaces.iter().map(String::len).sum::<usize>()
}

impl Access {
    pub(crate) fn required(&self) -> bool {
        self.rules.as_ref().is_some_and(|rules| rules.required)
    }

    /// Whether it matters who calls.
    pub(crate) fn is_used(&self) -> bool {
        !self.entries.is_empty() || self.required()
    }

    pub(crate) fn changes(&self) -> u64 {
        self.rules.as_ref().map_or(0, |rules| rules.changes)
    }

    pub(crate) fn get(&self, caller: CallerNumber) -> Option<&AccessEntry> {
        self.entries.get(&caller).map(|known| &known.entry)
    }

    /// A caller that is known to exist.
    pub(crate) fn at(&self, caller: CallerNumber) -> &AccessEntry {
        &self.entries[&caller].entry
    }

    pub(crate) fn with_name(&self, name: &str) -> Option<CallerNumber> {
        self.by_name.get(name).copied()
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn with_token(&self, token: &TokenHash) -> Option<CallerNumber> {
        self.by_token.get(token).copied()
    }

    /// All rows in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (CallerNumber, &AccessEntry)> {
        self.entries.iter().map(|(number, entry)| (*number, &entry.entry))
    }

    fn index(&mut self, number: CallerNumber, entry: &AccessEntry) {
        self.bytes += bytes_of(&entry.name, &entry.namespaces);
        self.by_name.insert(entry.name.clone(), number);
        self.by_token.extend(entry.tokens.iter().map(|token| (*token, number)));
    }

    /// Whether an entry has a name and tokens of its own, and as many as one can have.
    pub(super) fn can_have(&self, entry: &AccessEntry) -> bool {
        let count = match entry.tokens.as_slice() {
            [] => entry.configured,
            [_] => true,
            [newer, older] => newer != older,
            _ => false,
        };
        let is_new = |token: &TokenHash| !self.by_token.contains_key(token);
        count && !self.by_name.contains_key(&entry.name) && entry.tokens.iter().all(is_new)
    }

    /// Adds a row that is read back.
    pub(super) fn restore(&mut self, number: CallerNumber, entry: AccessEntry) -> Result<(), RestoreError> {
        if number == 0 || !self.can_have(&entry) {
            return Err(inconsistent(format!(
                "principal {number} ({:?}) has a duplicate name, an invalid number or invalid tokens",
                entry.name
            )));
        }
        self.index(number, &entry);
        self.entries.insert(number, Entry { entry, stamp: Stamp::default() });
        Ok(())
    }

    /// Checks what no single row can show.
    pub(crate) fn check(&self) -> Result<(), RestoreError> {
        match self.entries.last_key_value() {
            Some((last, _)) if *last > self.changes() => {
                Err(inconsistent(format!("principal {last} has an unallocated number")))
            }
            _ => Ok(()),
        }
    }

    /// Counts a change, and sets whether everybody needs a token. Returns the number of the change.
    pub(super) fn count_change(&mut self, required: bool, ledger: &mut Ledger) -> CallerNumber {
        let new = || Rules { stamp: ledger.note_added(RowKey::AccessRules), ..Rules::default() };
        let rules = self.rules.get_or_insert_with(new);
        rules.stamp = ledger.note_change(rules.stamp, || RowKey::AccessRules, || codec::encode(&*rules));
        rules.required = required;
        rules.changes += 1;
        rules.changes
    }

    pub(super) fn add(&mut self, entry: AccessEntry, ledger: &mut Ledger) {
        let number = self.count_change(self.required(), ledger);
        self.index(number, &entry);
        self.entries.insert(number, Entry { entry, stamp: ledger.note_added(RowKey::Caller(number)) });
    }

    /// Replaces an entry by one of the same name. None removes it.
    pub(super) fn replace(&mut self, number: CallerNumber, new: Option<AccessEntry>, ledger: &mut Ledger) {
        self.count_change(self.required(), ledger);
        let Entry { entry: old, stamp } = self.entries.remove(&number).expect("a caller that changes is known");
        self.by_name.remove(&old.name);
        self.by_token.retain(|_, owner| *owner != number);
        self.bytes -= bytes_of(&old.name, &old.namespaces);
        let (key, before) = (|| RowKey::Caller(number), || codec::encode(&old));
        let Some(entry) = new else { return ledger.note_removed(stamp, key, before) };
        self.index(number, &entry);
        self.entries.insert(number, Entry { entry, stamp: ledger.note_change(stamp, key, before) });
    }
}
