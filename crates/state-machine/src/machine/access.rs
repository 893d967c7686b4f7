//! Changes who may do what.

use super::state::{Caller, StateMachine};
use crate::tables::access::bytes_of;
use crate::tables::owners::CallerNumber;
use crate::validate::{self, invalid, limit_reached};
use crate::{
    ACCESS_BYTES_MAX, ACCESS_PATTERNS_MAX, AccessEntry, ChangeAccess, Denied, LossReason, Outcome, Refusal, Role,
    TokenHash,
};

impl StateMachine {
    /// All callers that are known, the oldest first.
    pub fn access_entries(&self) -> impl Iterator<Item = &AccessEntry> {
        self.tables.access().iter().map(|(_, entry)| entry)
    }

    /// The principal that has this token.
    #[must_use]
    pub fn access_entry(&self, token: &TokenHash) -> Option<&AccessEntry> {
        self.tables.access().get(self.tables.access().with_token(token)?)
    }

    /// How many leases and sessions belong to nobody, because an unnamed caller took them.
    #[must_use]
    pub fn leases_of_nobody(&self) -> usize {
        self.tables.leases().len() - self.tables.owners().leases.len()
    }

    /// How often access has changed. What was checked before the last change has to be checked again.
    #[must_use]
    pub fn access_changes(&self) -> u64 {
        self.tables.access().changes()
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
                        let problem = format!("{name} already has two tokens: revoke the older one with `--finish`");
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
                let entry = self.tables.access().at(number);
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
                    self.tables.require_access(*on);
                }
            }
        }
        Ok(Outcome::AccessChanged)
    }

    /// Ends what a caller waits for that has lost its rights, so that it holds nobody back. What is too much for this
    /// entry keeps its place, and gets nothing: see [`Self::may_still_take`].
    fn end_waits_of(&mut self, caller: CallerNumber) {
        let waiters = self.tables.owners().waiters_of(caller, self.side_effects_left);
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
        if let Some(number) = self.tables.access().with_name(name) {
            let known = self.tables.access().at(number);
            let problem = if known.tokens.contains(&token) && known.role == role && known.namespaces == namespaces {
                return Ok(());
            } else if known.tokens.is_empty() {
                format!("{name} is the name of a revoked password: choose another name")
            } else {
                format!("principal {name} already exists: revoke it first, or rotate its token")
            };
            return Err(invalid("name", problem));
        }
        self.check_new_token(&token)?;
        let max = self.bounds.access_entries_max;
        if self.tables.access().len() >= max {
            return Err(limit_reached("access_entries_max", max as u64));
        }
        self.check_room_for_access(bytes_of(name, namespaces))?;
        let (name, namespaces, since) = (name.to_owned(), namespaces.to_vec(), self.now());
        self.tables.add_caller(AccessEntry { name, role, namespaces, tokens: vec![token], configured, since });
        Ok(())
    }

    /// Several doors and nodes may have one password, each for other namespaces.
    fn enter_password(&mut self, name: &str, token: TokenHash, namespaces: &[String]) -> Result<(), Refusal> {
        let access = self.tables.access();
        let Some(number) = access.with_name(name).or_else(|| access.with_token(&token)) else {
            return self.enter_caller(name, token, Role::Use, namespaces, true);
        };
        let known = access.at(number);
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
        let has_room = self.tables.access().bytes() + bytes <= ACCESS_BYTES_MAX;
        if has_room { Ok(()) } else { Err(limit_reached("access_bytes_max", ACCESS_BYTES_MAX as u64)) }
    }

    pub(crate) fn known_caller(&self, name: &str) -> Result<CallerNumber, Refusal> {
        let found = self.tables.access().with_name(name);
        found.ok_or_else(|| invalid("name", format!("unknown principal {name:?}: see `leasehold access ls`")))
    }

    /// A caller that is not revoked, and its tokens.
    fn living_caller(&self, name: &str) -> Result<(CallerNumber, &[TokenHash]), Refusal> {
        let number = self.known_caller(name)?;
        match self.tables.access().at(number).tokens.as_slice() {
            [] => Err(invalid("name", format!("{name} is a revoked password"))),
            tokens => Ok((number, tokens)),
        }
    }

    fn check_new_token(&self, token: &TokenHash) -> Result<(), Refusal> {
        let Some(number) = self.tables.access().with_token(token) else { return Ok(()) };
        let owner = &self.tables.access().at(number).name;
        Err(invalid("token", format!("is already in use by principal {owner}")))
    }
}
