//! The table of callers, and how it changes.
//!
//! Each caller has a number that no other one ever gets, and what it takes is marked with that ([`crate::tables::owners`]). So
//! a name that is granted again is another caller. To revoke one removes its entry and ends its waits. What it holds is
//! not touched, so it costs the same however much that is.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::StateMachine;
use super::callers::Caller;
use super::restore::{RestoreError, inconsistent};
use super::validate::{self, invalid, limit_reached};
use crate::tables::all::Tables;
use crate::tables::keys::RowKey;
use crate::tables::ledger::Stamp;
use crate::tables::owners::CallerNumber;
use crate::{
    ACCESS_BYTES_MAX, ACCESS_PATTERNS_MAX, AccessEntry, ChangeAccess, Denied, LossReason, Outcome, Refusal, Role,
    TokenHash, codec,
};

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
    entries: BTreeMap<CallerNumber, Entry>,
    pub(crate) rules: Option<Rules>,
    by_name: BTreeMap<String, CallerNumber>,
    by_token: BTreeMap<TokenHash, CallerNumber>,
    /// See [`ACCESS_BYTES_MAX`].
    bytes: usize,
}

fn bytes_of(name: &str, namespaces: &[String]) -> usize {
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

    pub(crate) fn get(&self, caller: CallerNumber) -> Option<&Entry> {
        self.entries.get(&caller)
    }

    pub(crate) fn get_mut(&mut self, caller: CallerNumber) -> Option<&mut Entry> {
        self.entries.get_mut(&caller)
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
    fn can_have(&self, entry: &AccessEntry) -> bool {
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
    pub(crate) fn restore(&mut self, number: CallerNumber, entry: AccessEntry) -> Result<(), RestoreError> {
        if number == 0 || !self.can_have(&entry) {
            return Err(inconsistent(format!(
                "caller {number}, {:?}, has another's name or tokens, or none",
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
                Err(inconsistent(format!("caller {last} has a number to come")))
            }
            _ => Ok(()),
        }
    }
}

impl Tables {
    fn count_access_change(&mut self, required: bool) -> CallerNumber {
        let Self { access, ledger, .. } = self;
        let rules = match &mut access.rules {
            Some(rules) => {
                rules.stamp = ledger.note_change(rules.stamp, || RowKey::AccessRules, || codec::encode(&*rules));
                rules
            }
            none => none.insert(Rules { stamp: ledger.note_added(RowKey::AccessRules), ..Rules::default() }),
        };
        rules.required = required;
        rules.changes += 1;
        rules.changes
    }

    fn add_caller(&mut self, entry: AccessEntry) {
        let number = self.count_access_change(self.access.required());
        self.access.index(number, &entry);
        let stamp = self.ledger.note_added(RowKey::Caller(number));
        self.access.entries.insert(number, Entry { entry, stamp });
    }

    fn change_caller(&mut self, number: CallerNumber, change: impl FnOnce(&mut AccessEntry)) {
        self.count_access_change(self.access.required());
        let Self { access, ledger, .. } = self;
        let Entry { entry, stamp } = access.entries.get_mut(&number).expect("a caller that changes is known");
        *stamp = ledger.note_change(*stamp, || RowKey::Caller(number), || codec::encode(&*entry));
        access.by_token.retain(|_, owner| *owner != number);
        access.bytes -= bytes_of(&entry.name, &entry.namespaces);
        change(entry);
        access.bytes += bytes_of(&entry.name, &entry.namespaces);
        access.by_token.extend(entry.tokens.iter().map(|token| (*token, number)));
    }

    fn remove_caller(&mut self, number: CallerNumber) {
        self.count_access_change(self.access.required());
        let Self { access, ledger, .. } = self;
        let Entry { entry, stamp } = access.entries.remove(&number).expect("a caller that is removed is known");
        ledger.note_removed(stamp, || RowKey::Caller(number), || codec::encode(&entry));
        access.by_name.remove(&entry.name);
        access.bytes -= bytes_of(&entry.name, &entry.namespaces);
        access.by_token.retain(|_, owner| *owner != number);
    }

    /// Takes over who may do what in a cluster that is lost.
    pub(crate) fn found_access(&mut self, entries: &[AccessEntry], required: bool) {
        let since = self.now();
        for entry in entries {
            if self.access.can_have(entry) {
                self.add_caller(AccessEntry { since, ..entry.clone() });
            }
        }
        if required {
            self.count_access_change(true);
        }
    }
}

impl StateMachine {
    /// Whether nobody may do anything without a token.
    #[must_use]
    pub fn access_required(&self) -> bool {
        self.tables.access.required()
    }

    /// All callers that are known, the oldest first.
    pub fn access_entries(&self) -> impl Iterator<Item = &AccessEntry> {
        self.tables.access.iter().map(|(_, entry)| entry)
    }

    /// The principal that has this token.
    #[must_use]
    pub fn access_entry(&self, token: &TokenHash) -> Option<&AccessEntry> {
        Some(&self.tables.access.get(self.tables.access.with_token(token)?)?.entry)
    }

    /// How many leases and sessions belong to nobody, because an unnamed caller took them.
    #[must_use]
    pub fn leases_of_nobody(&self) -> usize {
        self.tables.leases.len() - self.tables.owners.leases.len()
    }

    /// How often access has changed. What was checked before the last change has to be checked again.
    #[must_use]
    pub fn access_changes(&self) -> u64 {
        self.tables.access.changes()
    }

    pub(crate) fn change_access(&mut self, change: &ChangeAccess) -> Result<Outcome, Refusal> {
        if self.caller != Caller::Secret {
            return Err(Denied::SecretNeeded.into());
        }
        match change {
            ChangeAccess::Grant { name, token, role, namespaces } => {
                self.enter_caller(name, *token, *role, namespaces, false)?;
            }
            ChangeAccess::Configured { name, token, namespaces } => self.enter_password(name, *token, namespaces)?,
            ChangeAccess::Rotate { name, token } => {
                let (number, tokens) = self.living_caller(name)?;
                if tokens.first() != Some(token) {
                    self.check_new_token(token)?;
                    if tokens.len() > 1 {
                        let problem = format!("{name} has two tokens: first revoke the older one with `--finish`");
                        return Err(invalid("name", problem));
                    }
                    self.tables.change_caller(number, |entry| entry.tokens.insert(0, *token));
                }
            }
            ChangeAccess::DropOld { name } => {
                let (number, tokens) = self.living_caller(name)?;
                if tokens.len() > 1 {
                    self.tables.change_caller(number, |entry| entry.tokens.truncate(1));
                }
            }
            ChangeAccess::Revoke { name } => {
                let number = self.known_caller(name)?;
                let entry = &self.tables.access.entries[&number].entry;
                if !entry.configured {
                    self.tables.remove_caller(number);
                } else if !entry.tokens.is_empty() {
                    // The nodes will name the password again when they start.
                    self.tables.change_caller(number, |entry| entry.tokens.clear());
                }
                self.end_waits_of(number);
            }
            ChangeAccess::Require { on } => {
                if *on != self.access_required() {
                    self.tables.count_access_change(*on);
                }
            }
        }
        Ok(Outcome::AccessChanged)
    }

    /// Ends what a caller waits for that has lost its rights, so that it holds nobody back. What is too much for this
    /// entry keeps its place, and gets nothing: see [`Self::may_still_take`].
    fn end_waits_of(&mut self, caller: CallerNumber) {
        let waiters = self.tables.waiters_of(caller, self.side_effects_left);
        self.count_side_effects(waiters.len());
        for waiter in waiters {
            self.end_waiter(waiter, LossReason::Cancelled, false);
        }
    }

    fn enter_caller(
        &mut self,
        name: &str,
        token: TokenHash,
        role: Role,
        namespaces: &[String],
        configured: bool,
    ) -> Result<(), Refusal> {
        validate::caller(name, namespaces)?;
        if let Some(number) = self.tables.access.by_name.get(name) {
            let known = &self.tables.access.entries[number].entry;
            let problem = if known.tokens.contains(&token) && known.role == role && known.namespaces == namespaces {
                return Ok(());
            } else if known.tokens.is_empty() {
                format!("{name} is a revoked password: choose another name")
            } else {
                format!("principal {name} already exists: revoke it first, or rotate its token")
            };
            return Err(invalid("name", problem));
        }
        self.check_new_token(&token)?;
        let max = self.bounds.access_entries_max;
        if self.tables.access.entries.len() >= max {
            return Err(limit_reached("access_entries_max", max as u64));
        }
        self.check_room_for_access(bytes_of(name, namespaces))?;
        let (name, namespaces, since) = (name.to_owned(), namespaces.to_vec(), self.now());
        self.tables.add_caller(AccessEntry { name, role, namespaces, tokens: vec![token], configured, since });
        Ok(())
    }

    /// Several doors and nodes may have one password, each for other namespaces.
    fn enter_password(&mut self, name: &str, token: TokenHash, namespaces: &[String]) -> Result<(), Refusal> {
        let access = &self.tables.access;
        let Some(number) = access.by_name.get(name).copied().or_else(|| access.with_token(&token)) else {
            return self.enter_caller(name, token, Role::Use, namespaces, true);
        };
        let known = &access.entries[&number].entry;
        let new: Vec<String> = namespaces.iter().filter(|one| !known.namespaces.contains(one)).cloned().collect();
        if !known.configured || !known.tokens.contains(&token) || new.is_empty() {
            return Ok(());
        }
        validate::caller(name, namespaces)?;
        if known.namespaces.len() + new.len() > ACCESS_PATTERNS_MAX {
            return Err(limit_reached("access_patterns_max", ACCESS_PATTERNS_MAX as u64));
        }
        self.check_room_for_access(bytes_of("", &new))?;
        self.tables.change_caller(number, |entry| entry.namespaces.extend(new));
        Ok(())
    }

    fn check_room_for_access(&self, bytes: usize) -> Result<(), Refusal> {
        let has_room = self.tables.access.bytes + bytes <= ACCESS_BYTES_MAX;
        if has_room { Ok(()) } else { Err(limit_reached("access_bytes_max", ACCESS_BYTES_MAX as u64)) }
    }

    pub(crate) fn known_caller(&self, name: &str) -> Result<CallerNumber, Refusal> {
        let found = self.tables.access.by_name.get(name).copied();
        found.ok_or_else(|| invalid("name", format!("unknown principal {name:?}: `leasehold access ls` lists them")))
    }

    /// A caller that is not revoked, and its tokens.
    fn living_caller(&self, name: &str) -> Result<(CallerNumber, &[TokenHash]), Refusal> {
        let number = self.known_caller(name)?;
        match self.tables.access.entries[&number].entry.tokens.as_slice() {
            [] => Err(invalid("name", format!("{name} is a revoked password"))),
            tokens => Ok((number, tokens)),
        }
    }

    fn check_new_token(&self, token: &TokenHash) -> Result<(), Refusal> {
        let Some(number) = self.tables.access.with_token(token) else { return Ok(()) };
        let owner = &self.tables.access.entries[&number].entry.name;
        Err(invalid("token", format!("is already a token of {owner}")))
    }
}
