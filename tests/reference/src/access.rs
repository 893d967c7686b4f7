//! Principals, their permissions, and ownership.
//!
//! All permissions that a command requires are checked before it has any effect, by a linear search of the principals.

use leasehold_state_machine::{
    ACCESS_BYTES_MAX, ACCESS_NAME_BYTES_MAX, ACCESS_PATTERNS_MAX, AccessEntry, ChangeAccess, ChangeSetting, Command,
    DenialReason, FencingToken, LEVEL_ACCESS, LEVEL_GRANT_PRINCIPALS, LEVEL_PATTERN_STATES, LeaseId, LeaseRequest,
    LogTime, LossReason, NAMESPACE_BYTES_MAX, Operation, Outcome, Principal, RELEASES_MAX, Rejection, RequestId, Role,
    Setting, TokenHash,
};

use crate::rows::RequestState;
use crate::validate::is_invalid_text;
use crate::{Model, invalid_field, limit_reached};

/// The result of a permission check.
type Authorization = Result<(), DenialReason>;

/// The identity that sent a command or acquired a lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ClientIdentity {
    #[default]
    Anonymous,
    ClusterSecret,
    /// A principal, by ID.
    Principal(u64),
}

#[derive(Debug, Clone)]
struct PrincipalRow {
    id: u64,
    entry: AccessEntry,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct AccessTable {
    token_required: bool,
    principals: Vec<PrincipalRow>,
    last_id: u64,
    /// The number of changes so far.
    version: u64,
}

/// A permission that a command requires.
enum Permission {
    Role(Role, String),
    /// Use a lease in a way that is reserved for its owner.
    ModifyLease(LeaseId),
    RenewOrRelease(LeaseId),
    CancelRequest(RequestId),
    /// Cancel this waiter for good.
    CancelWaiter(u64),
}

impl AccessTable {
    fn find_by_id(&self, id: u64) -> Option<&AccessEntry> {
        self.principals.iter().find(|principal| principal.id == id).map(|principal| &principal.entry)
    }

    fn find_by_token(&self, token: TokenHash) -> Option<&PrincipalRow> {
        self.principals.iter().find(|principal| principal.entry.tokens.contains(&token))
    }

    fn find_by_name_mut(&mut self, name: &str) -> Option<&mut AccessEntry> {
        self.principals.iter_mut().map(|principal| &mut principal.entry).find(|entry| entry.name == name)
    }

    fn insert(&mut self, entry: AccessEntry) {
        self.last_id += 1;
        self.principals.push(PrincipalRow { id: self.last_id, entry });
    }

    /// Imports the principals from the backup of a lost cluster.
    pub(crate) fn import_entries(&mut self, saved: &[AccessEntry], token_required: bool, now: u64) {
        self.token_required = token_required;
        for entry in saved {
            let mut tokens = entry.tokens.clone();
            tokens.dedup();
            let is_well_formed =
                tokens == entry.tokens && tokens.len() <= 2 && (entry.configured || !tokens.is_empty());
            let is_duplicate = tokens.iter().any(|token| self.find_by_token(*token).is_some());
            if is_well_formed && !is_duplicate && self.find_by_name_mut(&entry.name).is_none() {
                self.insert(AccessEntry { created_at: LogTime(now), ..entry.clone() });
                self.version += 1;
            }
        }
        self.version += u64::from(token_required);
    }
}

fn any_pattern_matches(patterns: &[String], namespace: &str) -> bool {
    let is_match = |pattern: &String| {
        let (last, rest) = (pattern.chars().last(), &pattern[..pattern.len().saturating_sub(1)]);
        if last == Some('*') { namespace.get(..rest.len()) == Some(rest) } else { pattern == namespace }
    };
    patterns.iter().any(is_match)
}

impl Model {
    /// Returns whether every request needs an access token.
    #[must_use]
    pub fn is_token_required(&self) -> bool {
        self.access.token_required
    }

    /// Returns the version that the next change of access must name.
    #[must_use]
    pub fn access_version(&self) -> u64 {
        self.access.version
    }

    /// Iterates over all principals, oldest first.
    pub fn principals(&self) -> impl Iterator<Item = &AccessEntry> {
        self.access.principals.iter().map(|principal| &principal.entry)
    }

    /// Checks that a principal currently has a role in a namespace.
    pub fn check_permission(&self, principal: Option<&Principal>, needed: Role, namespace: &str) -> Authorization {
        self.check_role(self.authenticate(principal)?, needed, namespace)
    }

    /// Returns whether a principal may see the ID of a lease or session.
    #[must_use]
    pub fn may_view_lease(&self, principal: Option<&Principal>, lease: LeaseId) -> bool {
        let (Some(lease_row), true) = (self.tables.leases.get(&lease), self.access.token_required) else { return true };
        let Ok(identity) = self.authenticate(principal) else { return false };
        let is_owner = identity != ClientIdentity::Anonymous && identity == lease_row.acquired_by;
        is_owner || self.check_role(identity, Role::Admin, &lease_row.namespace).is_ok()
    }

    fn authenticate(&self, principal: Option<&Principal>) -> Result<ClientIdentity, DenialReason> {
        match principal {
            Some(_) | None if self.level < LEVEL_ACCESS => Ok(ClientIdentity::Anonymous),
            None => Ok(ClientIdentity::Anonymous),
            Some(Principal::ClusterSecret) => Ok(ClientIdentity::ClusterSecret),
            Some(Principal::Token(token)) => match self.access.find_by_token(*token) {
                Some(principal) => Ok(ClientIdentity::Principal(principal.id)),
                None => Err(DenialReason::UnknownToken),
            },
        }
    }

    /// Authenticates the sender of a command and checks its permissions.
    pub(crate) fn authorize(&mut self, command: &Command) -> Authorization {
        let principal = command.principal.as_deref().map(Principal::from_text);
        if self.level >= LEVEL_ACCESS && principal == Some(None) {
            return Err(DenialReason::UnknownToken);
        }
        self.sender = self.authenticate(principal.flatten().as_ref())?;
        let permissions = self.required_permissions(&command.operation);
        permissions.iter().try_for_each(|permission| self.check_required_permission(permission))
    }

    fn required_permissions(&self, operation: &Operation) -> Vec<Permission> {
        let role = |role, namespace: &str| Permission::Role(role, namespace.to_owned());
        let lease_of = |token: FencingToken| self.tables.grants.get(&token.0).map(|grant| grant.lease);
        // An anonymous client may still release what it acquired before tokens became required.
        let release_role =
            |namespace: &str| (self.sender != ClientIdentity::Anonymous).then(|| role(Role::Use, namespace));
        match operation {
            Operation::Acquire(acquire) => {
                let lease = match acquire.lease {
                    LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => None,
                    LeaseRequest::Session { session } => Some(session),
                    LeaseRequest::Convert { token } => lease_of(token),
                };
                std::iter::once(role(Role::Use, &acquire.namespace)).chain(lease.map(Permission::ModifyLease)).collect()
            }
            Operation::OpenSession(open) => vec![role(Role::Use, &open.namespace)],
            Operation::SetValue(set) => std::iter::once(role(Role::Use, &set.namespace))
                .chain(lease_of(set.token).map(Permission::ModifyLease))
                .collect(),
            Operation::Release(release) => {
                let leases = release.locks.iter().take(RELEASES_MAX).filter_map(|held| lease_of(held.token));
                release_role(&release.namespace).into_iter().chain(leases.map(Permission::RenewOrRelease)).collect()
            }
            Operation::UpdateGrant(update) => {
                let lease = lease_of(update.token);
                release_role(&update.namespace).into_iter().chain(lease.map(Permission::RenewOrRelease)).collect()
            }
            Operation::DeleteLatch(delete) => vec![role(Role::Use, &delete.namespace)],
            Operation::ChangeSetting(ChangeSetting::Set(setting) | ChangeSetting::Remove(setting)) => match setting {
                Setting::Tracked(pattern) if self.level >= LEVEL_PATTERN_STATES => {
                    vec![role(Role::Admin, &pattern.namespace)]
                }
                Setting::Semaphore { namespace, .. } => vec![role(Role::Admin, namespace)],
                _ => vec![role(Role::Admin, "*")],
            },
            Operation::CancelWaits(cancel) => {
                let waiters = cancel.requests.iter().filter_map(|id| self.waiter_to_cancel(cancel, *id));
                std::iter::once(role(Role::Use, &cancel.namespace))
                    .chain(waiters.map(Permission::CancelWaiter))
                    .collect()
            }
            Operation::SetRedisMove(change) => vec![role(Role::Admin, &change.record.namespace)],
            Operation::CloseLease(close) => vec![Permission::RenewOrRelease(close.lease)],
            Operation::CancelAcquire(cancel) => vec![Permission::CancelRequest(cancel.request)],
            Operation::Hold(hold) => vec![role(Role::Use, &hold.acquire.namespace)],
            Operation::EndHold(end) => vec![Permission::CancelRequest(end.request)],
            Operation::ForceRelease(force) => vec![role(Role::Admin, &force.namespace)],
            Operation::ChangeLimits(change) => vec![role(Role::Admin, change.namespace.as_deref().unwrap_or("*"))],
            Operation::Bootstrap(_)
            | Operation::Restore(_)
            | Operation::EndGracePeriod
            | Operation::Tick
            | Operation::Unassigned(_)
            | Operation::SetWallClock { .. }
            | Operation::SetLevel(_)
            | Operation::RaiseCounters(_)
            | Operation::RaiseTokens { .. }
            | Operation::ShortenGracePeriod(_)
            | Operation::AbandonAcquire(_)
            | Operation::AbandonHolds(_)
            | Operation::Renew(_)
            | Operation::ConditionalRenew(_)
            | Operation::ConditionalChangeAccess { .. }
            | Operation::ChangeAccess(_) => Vec::new(),
        }
    }

    pub(crate) fn is_sender_namespace_admin(&self) -> bool {
        matches!(self.sender, ClientIdentity::Principal(_)) && self.check_role(self.sender, Role::Admin, "*").is_err()
    }

    fn check_required_permission(&self, permission: &Permission) -> Authorization {
        match permission {
            Permission::Role(needed, namespace) => self.check_role(self.sender, *needed, namespace),
            Permission::ModifyLease(lease) | Permission::RenewOrRelease(lease) => {
                let Some(lease_row) = self.tables.leases.get(lease) else { return Ok(()) };
                let is_renew_or_release = matches!(permission, Permission::RenewOrRelease(_));
                self.check_owner(lease_row.acquired_by, &lease_row.namespace, is_renew_or_release)
            }
            Permission::CancelRequest(request) => self.check_cancel(*request),
            Permission::CancelWaiter(waiter_id) => {
                let waiter = &self.tables.waiters[waiter_id];
                self.check_owner(waiter.acquired_by, &waiter.claim.namespace, false)
            }
        }
    }

    fn check_role(&self, identity: ClientIdentity, needed: Role, namespace: &str) -> Authorization {
        let principal_id = match identity {
            ClientIdentity::Anonymous if self.access.token_required => return Err(DenialReason::TokenRequired),
            ClientIdentity::Anonymous | ClientIdentity::ClusterSecret => return Ok(()),
            ClientIdentity::Principal(principal_id) => principal_id,
        };
        let entry = self.access.find_by_id(principal_id).expect("the principal was found by token");
        let has_role =
            entry.role == Role::Admin || needed != Role::Admin && entry.role == Role::Use || needed == Role::Read;
        if has_role && any_pattern_matches(&entry.namespaces, namespace) {
            return Ok(());
        }
        Err(DenialReason::MissingRole { needed, namespace: namespace.to_owned(), name: entry.name.clone() })
    }

    /// Checks that the sender of the current command may modify something that `acquired_by` owns.
    fn check_owner(&self, acquired_by: ClientIdentity, namespace: &str, is_renew_or_release: bool) -> Authorization {
        if self.sender == acquired_by && (is_renew_or_release || self.sender != ClientIdentity::Anonymous) {
            return Ok(());
        }
        let is_other_principal =
            acquired_by != ClientIdentity::Anonymous && matches!(self.sender, ClientIdentity::Principal(_));
        let checked = self.check_role(self.sender, if is_other_principal { Role::Admin } else { Role::Use }, namespace);
        if is_other_principal { checked.map_err(|_| DenialReason::NotOwner) } else { checked }
    }

    /// Anonymous cancels are always allowed, because nodes send them without a principal.
    fn check_cancel(&self, request: RequestId) -> Authorization {
        let ClientIdentity::Principal(principal_id) = self.sender else { return Ok(()) };
        let state = self.tables.requests.get(&request).map(|record| &record.state);
        if let Some(RequestState::Waiting(waiter)) = state {
            let waiter = &self.tables.waiters[waiter];
            return self.check_owner(waiter.acquired_by, &waiter.claim.namespace, true);
        }
        if let Some(token) = self.tokens_of(request).first() {
            return self.check_required_permission(&Permission::RenewOrRelease(self.tables.grants[token].lease));
        }
        let entry = self.access.find_by_id(principal_id).expect("the principal was found by token");
        self.check_role(self.sender, Role::Use, &entry.namespaces[0])
    }

    /// Returns whether the sender of the current command may renew this lease.
    pub(crate) fn may_renew(&self, lease: LeaseId) -> bool {
        self.check_required_permission(&Permission::RenewOrRelease(lease)).is_ok()
    }

    /// Returns the identity to record as the owner of what the current command acquires. This is always `Anonymous`
    /// while access control is unused.
    pub(crate) fn owner_identity(&self) -> ClientIdentity {
        let is_access_enabled = self.access.token_required || !self.access.principals.is_empty();
        match self.sender {
            ClientIdentity::ClusterSecret if !is_access_enabled => ClientIdentity::Anonymous,
            identity => identity,
        }
    }

    /// Returns the ID of the principal that sent the current command. It is part of the `RequestBody` that identifies a
    /// resend.
    pub(crate) fn principal_id(&self) -> Option<u64> {
        if let ClientIdentity::Principal(principal_id) = self.sender { Some(principal_id) } else { None }
    }

    /// Returns the principal name to record in grants.
    pub(crate) fn principal_name(&self) -> String {
        let principal_id = self.principal_id().filter(|_| self.level >= LEVEL_GRANT_PRINCIPALS);
        principal_id.and_then(|id| self.access.find_by_id(id)).map(|entry| entry.name.clone()).unwrap_or_default()
    }

    /// Returns whether a waiter may still be granted: its principal has not been revoked, or it is anonymous and tokens
    /// are not required.
    pub(crate) fn is_waiter_authorized(&self, waiter: u64) -> bool {
        match self.tables.waiters[&waiter].acquired_by {
            ClientIdentity::Anonymous => !self.access.token_required,
            ClientIdentity::ClusterSecret => true,
            ClientIdentity::Principal(principal_id) => {
                self.access.find_by_id(principal_id).is_some_and(|entry| !entry.tokens.is_empty())
            }
        }
    }

    /// `named` is the version that the change read, if it is conditional (M135).
    pub(crate) fn change_access(&mut self, change: &ChangeAccess, named: Option<u64>) -> Outcome {
        if self.sender != ClientIdentity::ClusterSecret {
            return Outcome::Rejected(Rejection::Denied(DenialReason::SecretRequired));
        }
        let current = self.access.version;
        if let Some(named) = named.filter(|named| *named != current) {
            let is_retry = named < current && self.is_in_effect(change);
            let outdated = Outcome::Rejected(Rejection::OutdatedAccessVersion { named, current });
            return if is_retry { Outcome::AccessChanged } else { outdated };
        }
        let contents = |model: &Self| (model.access.token_required, model.principals().cloned().collect::<Vec<_>>());
        let before = contents(self);
        let outcome = self.apply_access_change(change);
        let always_counts = outcome == Outcome::AccessChanged || matches!(change, ChangeAccess::Revoke { .. });
        if contents(self) != before || (named.is_some() && always_counts) {
            self.access.version += 1;
        }
        outcome
    }

    fn is_in_effect(&self, change: &ChangeAccess) -> bool {
        let mut active = self.principals().filter(|entry| !entry.tokens.is_empty());
        match change {
            ChangeAccess::Grant { name, token, role, namespaces } => active.any(|entry| {
                (&entry.name, &entry.role, &entry.namespaces) == (name, role, namespaces)
                    && entry.tokens.contains(token)
            }),
            ChangeAccess::Rotate { name, token } => {
                active.any(|entry| entry.name == *name && entry.tokens.contains(token))
            }
            ChangeAccess::FinishRotation { name } => active.any(|entry| entry.name == *name && entry.tokens.len() < 2),
            ChangeAccess::Revoke { name } => active.all(|entry| entry.name != *name),
            ChangeAccess::RequireToken { enabled } => self.access.token_required == *enabled,
            ChangeAccess::RegisterPassword { .. } => false,
        }
    }

    fn apply_access_change(&mut self, change: &ChangeAccess) -> Outcome {
        let rejection = match change {
            ChangeAccess::Grant { name, token, role, namespaces } => self.grant_access(name, *token, *role, namespaces),
            ChangeAccess::RegisterPassword { name, token, namespaces } => {
                self.register_password(name, *token, namespaces)
            }
            ChangeAccess::Rotate { name, token } => self.rotate_token(name, *token),
            ChangeAccess::FinishRotation { name } => match self.access.find_by_name_mut(name) {
                Some(entry) if !entry.tokens.is_empty() => {
                    entry.tokens.truncate(1);
                    None
                }
                _ => Some(invalid_field("name")),
            },
            ChangeAccess::Revoke { name } => self.revoke_access(name),
            ChangeAccess::RequireToken { enabled } => {
                self.access.token_required = *enabled;
                None
            }
        };
        rejection.unwrap_or(Outcome::AccessChanged)
    }

    /// Removes a principal's tokens and cancels its waits.
    fn revoke_access(&mut self, name: &str) -> Option<Outcome> {
        let Some(index) = self.access.principals.iter().position(|principal| principal.entry.name == name) else {
            return Some(invalid_field("name"));
        };
        let revoked = ClientIdentity::Principal(self.access.principals[index].id);
        if self.access.principals[index].entry.configured {
            self.access.principals[index].entry.tokens.clear();
        } else {
            self.access.principals.remove(index);
        }
        let revoked_waiters = self.tables.waiters.iter().filter(|(_, waiter)| waiter.acquired_by == revoked);
        let waits: Vec<u64> = revoked_waiters.map(|(waiter_id, _)| *waiter_id).collect();
        for waiter_id in waits {
            if self.side_effect_budget > 0 {
                self.consume_side_effect_budget(1);
                self.end_wait(waiter_id, LossReason::Cancelled, false);
            }
        }
        None
    }

    fn grant_access(&mut self, name: &str, token: TokenHash, role: Role, namespaces: &[String]) -> Option<Outcome> {
        if let Some(rejection) = validate_entry(name, namespaces) {
            return Some(rejection);
        }
        if let Some(existing) = self.access.find_by_name_mut(name) {
            let repeated =
                existing.tokens.contains(&token) && existing.role == role && existing.namespaces == namespaces;
            return (!repeated).then(|| invalid_field("name"));
        }
        self.register_principal(self.new_entry(name, token, role, namespaces))
    }

    fn new_entry(&self, name: &str, token: TokenHash, role: Role, namespaces: &[String]) -> AccessEntry {
        let (name, namespaces) = (name.to_owned(), namespaces.to_vec());
        AccessEntry { name, role, namespaces, tokens: vec![token], configured: false, created_at: LogTime(self.now) }
    }

    fn register_principal(&mut self, entry: AccessEntry) -> Option<Outcome> {
        if self.access.find_by_token(entry.tokens[0]).is_some() {
            return Some(invalid_field("token"));
        }
        let max = self.bounds.access_entries_max;
        if self.access.principals.len() >= max {
            return Some(limit_reached("access_entries_max", max as u64));
        }
        let rejection = self.check_access_capacity(entry.name.len(), &entry.namespaces);
        if rejection.is_none() {
            self.access.insert(entry);
        }
        rejection
    }

    /// Enforces the limit on the total size of all names and patterns.
    fn check_access_capacity(&self, name_len: usize, namespaces: &[String]) -> Option<Outcome> {
        let names = self.principals().map(|entry| entry.name.len()).sum::<usize>() + name_len;
        let patterns = self.principals().flat_map(|entry| &entry.namespaces).chain(namespaces).map(String::len);
        let full = names + patterns.sum::<usize>() > ACCESS_BYTES_MAX;
        full.then(|| limit_reached("access_bytes_max", ACCESS_BYTES_MAX as u64))
    }

    /// Registers a configured password as a principal. If the principal already exists, it can only gain namespaces,
    /// and if it was revoked it stays revoked.
    fn register_password(&mut self, name: &str, token: TokenHash, namespaces: &[String]) -> Option<Outcome> {
        let token_owner = self.access.find_by_token(token).map(|principal| principal.entry.name.clone());
        let existing_name =
            if self.access.find_by_name_mut(name).is_some() { Some(name.to_owned()) } else { token_owner };
        let Some(existing_name) = existing_name else {
            let entry = AccessEntry { configured: true, ..self.new_entry(name, token, Role::Use, namespaces) };
            return validate_entry(name, namespaces).or_else(|| self.register_principal(entry));
        };
        let entry = self.access.find_by_name_mut(&existing_name).expect("the principal exists");
        let missing: Vec<&String> =
            namespaces.iter().filter(|namespace| !entry.namespaces.contains(namespace)).collect();
        if missing.is_empty() || !entry.tokens.contains(&token) || !entry.configured {
            return None;
        }
        if let Some(rejection) = validate_entry(name, namespaces) {
            return Some(rejection);
        }
        if entry.namespaces.len() + missing.len() > ACCESS_PATTERNS_MAX {
            return Some(limit_reached("access_patterns_max", ACCESS_PATTERNS_MAX as u64));
        }
        let missing: Vec<String> = missing.into_iter().cloned().collect();
        let rejection = self.check_access_capacity(0, &missing);
        if rejection.is_none() {
            self.access.find_by_name_mut(&existing_name).expect("the principal exists").namespaces.extend(missing);
        }
        rejection
    }

    fn rotate_token(&mut self, name: &str, token: TokenHash) -> Option<Outcome> {
        let is_token_in_use = self.access.find_by_token(token).is_some();
        match self.access.find_by_name_mut(name) {
            Some(entry) if entry.tokens.first() == Some(&token) => None,
            Some(entry) if entry.tokens.is_empty() => Some(invalid_field("name")),
            Some(_) if is_token_in_use => Some(invalid_field("token")),
            Some(entry) if entry.tokens.len() == 1 => {
                entry.tokens.insert(0, token);
                None
            }
            _ => Some(invalid_field("name")),
        }
    }
}

fn validate_entry(name: &str, namespaces: &[String]) -> Option<Outcome> {
    if is_invalid_text(name, ACCESS_NAME_BYTES_MAX) {
        return Some(invalid_field("name"));
    }
    if namespaces.is_empty() || namespaces.len() > ACCESS_PATTERNS_MAX {
        return Some(invalid_field("namespaces"));
    }
    let is_invalid = |pattern: &String| {
        let stars = pattern.matches('*').count();
        let name = pattern.trim_end_matches('*');
        pattern != "*"
            && (stars > 1 || stars == 1 && !pattern.ends_with('*') || is_invalid_text(name, NAMESPACE_BYTES_MAX))
    };
    namespaces.iter().position(is_invalid).map(|index| invalid_field(format!("namespaces[{index}]")))
}
