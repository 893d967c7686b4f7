//! Changes to the access control configuration.

use super::state::{ClientIdentity, StateMachine};
use crate::tables::access::entry_bytes;
use crate::tables::owners::PrincipalId;
use crate::validate::{self, invalid_field, limit_reached};
use crate::{
    ACCESS_BYTES_MAX, ACCESS_PATTERNS_MAX, AccessEntry, ChangeAccess, DenialReason, LossReason, Outcome, Rejection,
    Role, TokenHash,
};

impl StateMachine {
    /// Returns all registered principals, oldest first.
    pub fn access_entries(&self) -> impl Iterator<Item = &AccessEntry> {
        self.tables.access().iter().map(|(_, entry)| entry)
    }

    /// Iterates over the principals in name order, starting after `after`.
    pub fn access_entries_by_name(&self, after: Option<&str>) -> impl Iterator<Item = &AccessEntry> {
        self.tables.access().iter_by_name(after)
    }

    #[must_use]
    pub fn access_entry_by_name(&self, name: &str) -> Option<&AccessEntry> {
        self.tables.access().get(self.tables.access().find_by_name(name)?)
    }

    /// Returns the principal that has this access token.
    #[must_use]
    pub fn access_entry(&self, token: &TokenHash) -> Option<&AccessEntry> {
        self.tables.access().get(self.tables.access().find_by_token(token)?)
    }

    /// Returns the number of leases and sessions that belong to no principal because they were created anonymously.
    #[must_use]
    pub fn anonymous_lease_count(&self) -> usize {
        self.tables.leases().len() - self.tables.owners().leases.len()
    }

    /// Returns a counter that increases with every access change. Authorization checks made at an earlier version must
    /// be repeated.
    #[must_use]
    pub fn access_version(&self) -> u64 {
        self.tables.access().version()
    }

    /// Applies a change only if it names the current access version (M135).
    ///
    /// A client that gets no response sends its change to another node, but the first copy can still arrive at any later
    /// time. If the operator has revoked the principal by then, a late `Grant` would revive its token.
    ///
    /// Invariant: after a change succeeds, the version is higher than any that was read before its call began. That
    /// includes a change that finds nothing to do: `require on` must also outdate a delayed `require off` if tokens are
    /// still required.
    pub(crate) fn change_access_conditionally(
        &mut self,
        change: &ChangeAccess,
        named: u64,
    ) -> Result<Outcome, Rejection> {
        self.check_cluster_secret()?;
        let current = self.access_version();
        if named == current {
            let result = self.change_access(change);
            // A revocation that finds no principal may have overtaken its grant, which must not be applied afterwards.
            let is_revocation = matches!(change, ChangeAccess::Revoke { .. });
            if self.access_version() == current && (result.is_ok() || is_revocation) {
                self.tables.increment_access_version();
            }
            result
        } else if named < current && self.is_in_effect(change) {
            // A retry is outdated by its own first copy, and must report that copy's success.
            Ok(Outcome::AccessChanged)
        } else {
            Err(Rejection::OutdatedAccessVersion { named, current })
        }
    }

    /// Returns whether the state already is what the change asks for.
    fn is_in_effect(&self, change: &ChangeAccess) -> bool {
        let access = self.tables.access();
        let entry = |name: &str| access.find_by_name(name).map(|principal_id| access.expect_entry(principal_id));
        let tokens = |name: &str| entry(name).map_or(&[][..], |entry| &entry.tokens);
        match change {
            ChangeAccess::Grant { name, token, role, namespaces } => entry(name).is_some_and(|entry| {
                entry.tokens.contains(token) && entry.role == *role && entry.namespaces == *namespaces
            }),
            ChangeAccess::Rotate { name, token } => tokens(name).contains(token),
            ChangeAccess::FinishRotation { name } => tokens(name).len() == 1,
            ChangeAccess::Revoke { name } => tokens(name).is_empty(),
            ChangeAccess::RequireToken { enabled } => *enabled == self.is_token_required(),
            // Nodes register passwords unconditionally.
            ChangeAccess::RegisterPassword { .. } => false,
        }
    }

    fn check_cluster_secret(&self) -> Result<(), DenialReason> {
        if self.identity == ClientIdentity::ClusterSecret { Ok(()) } else { Err(DenialReason::SecretRequired) }
    }

    pub(crate) fn change_access(&mut self, change: &ChangeAccess) -> Result<Outcome, Rejection> {
        self.check_cluster_secret()?;
        match change {
            ChangeAccess::Grant { name, token, role, namespaces } => {
                self.register_principal(name, *token, *role, namespaces, false)?;
            }
            ChangeAccess::RegisterPassword { name, token, namespaces } => {
                self.register_password(name, *token, namespaces)?
            }
            ChangeAccess::Rotate { name, token } => {
                let (principal_id, tokens) = self.active_principal(name)?;
                if tokens.first() != Some(token) {
                    self.check_new_token(token)?;
                    if tokens.len() > 1 {
                        let problem = format!("{name} already has two tokens: revoke the older one with `--finish`");
                        return Err(invalid_field("name", problem));
                    }
                    self.tables.update_principal(principal_id, |entry| entry.tokens.insert(0, *token));
                }
            }
            ChangeAccess::FinishRotation { name } => {
                let (principal_id, tokens) = self.active_principal(name)?;
                if tokens.len() > 1 {
                    self.tables.update_principal(principal_id, |entry| entry.tokens.truncate(1));
                }
            }
            ChangeAccess::Revoke { name } => {
                let principal_id = self.principal_id(name)?;
                let entry = self.tables.access().expect_entry(principal_id);
                if !entry.configured {
                    self.tables.remove_principal(principal_id);
                } else if !entry.tokens.is_empty() {
                    // Keep the entry, because nodes register the password again at startup.
                    self.tables.update_principal(principal_id, |entry| entry.tokens.clear());
                }
                self.cancel_waits_of(principal_id);
            }
            ChangeAccess::RequireToken { enabled } => {
                if *enabled != self.is_token_required() {
                    self.tables.set_token_required(*enabled);
                }
            }
        }
        Ok(Outcome::AccessChanged)
    }

    /// Cancels the waits of a revoked principal so that they do not block other requests. Once this entry's side-effect
    /// budget is used up, the remaining waits stay queued but are never granted; see [`Self::is_waiter_authorized`].
    fn cancel_waits_of(&mut self, principal_id: PrincipalId) {
        let waiters = self.tables.owners().waiters_of(principal_id, self.side_effects_left);
        self.consume_side_effect_budget(waiters.len());
        for waiter in waiters {
            self.end_waiter(waiter, LossReason::Cancelled, false);
        }
    }

    fn register_principal(
        &mut self,
        name: &str,
        token: TokenHash,
        role: Role,
        namespaces: &[String],
        configured: bool,
    ) -> Result<(), Rejection> {
        validate::check_principal(name, namespaces)?;
        if let Some(principal_id) = self.tables.access().find_by_name(name) {
            let existing = self.tables.access().expect_entry(principal_id);
            let problem =
                if existing.tokens.contains(&token) && existing.role == role && existing.namespaces == namespaces {
                    return Ok(());
                } else if existing.tokens.is_empty() {
                    format!("{name} is the name of a revoked password: choose another name")
                } else {
                    format!("principal {name} already exists: revoke it first, or rotate its token")
                };
            return Err(invalid_field("name", problem));
        }
        self.check_new_token(&token)?;
        let max = self.bounds.access_entries_max;
        if self.tables.access().len() >= max {
            return Err(limit_reached("access_entries_max", max as u64));
        }
        self.check_access_capacity(entry_bytes(name, namespaces))?;
        let (name, namespaces, created_at) = (name.to_owned(), namespaces.to_vec(), self.now());
        self.tables.add_principal(AccessEntry { name, role, namespaces, tokens: vec![token], configured, created_at });
        Ok(())
    }

    /// Registers a config-file password. Several APIs and nodes may share a password, each for different namespaces.
    fn register_password(&mut self, name: &str, token: TokenHash, namespaces: &[String]) -> Result<(), Rejection> {
        let access = self.tables.access();
        let Some(principal_id) = access.find_by_name(name).or_else(|| access.find_by_token(&token)) else {
            return self.register_principal(name, token, Role::Use, namespaces, true);
        };
        let existing = access.expect_entry(principal_id);
        let new: Vec<String> =
            namespaces.iter().filter(|pattern| !existing.namespaces.contains(pattern)).cloned().collect();
        if !existing.configured || !existing.tokens.contains(&token) || new.is_empty() {
            return Ok(());
        }
        validate::check_principal(name, namespaces)?;
        if existing.namespaces.len() + new.len() > ACCESS_PATTERNS_MAX {
            return Err(limit_reached("access_patterns_max", ACCESS_PATTERNS_MAX as u64));
        }
        self.check_access_capacity(entry_bytes("", &new))?;
        self.tables.update_principal(principal_id, |entry| entry.namespaces.extend(new));
        Ok(())
    }

    fn check_access_capacity(&self, bytes: usize) -> Result<(), Rejection> {
        let fits = self.tables.access().size_bytes() + bytes <= ACCESS_BYTES_MAX;
        if fits { Ok(()) } else { Err(limit_reached("access_bytes_max", ACCESS_BYTES_MAX as u64)) }
    }

    pub(crate) fn principal_id(&self, name: &str) -> Result<PrincipalId, Rejection> {
        let found = self.tables.access().find_by_name(name);
        found.ok_or_else(|| invalid_field("name", format!("unknown principal {name:?}: see `leasehold access ls`")))
    }

    /// Returns the id and token hashes of a principal. Fails if it is unknown or revoked.
    fn active_principal(&self, name: &str) -> Result<(PrincipalId, &[TokenHash]), Rejection> {
        let principal_id = self.principal_id(name)?;
        match self.tables.access().expect_entry(principal_id).tokens.as_slice() {
            [] => Err(invalid_field("name", format!("{name} is a revoked password"))),
            tokens => Ok((principal_id, tokens)),
        }
    }

    fn check_new_token(&self, token: &TokenHash) -> Result<(), Rejection> {
        let Some(principal_id) = self.tables.access().find_by_token(token) else { return Ok(()) };
        let owner = &self.tables.access().expect_entry(principal_id).name;
        Err(invalid_field("token", format!("is already in use by principal {owner}")))
    }
}
