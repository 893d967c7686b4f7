//! Authorization of commands (RULES.md, M88 to M94).
//!
//! A command is checked against the access table as of the time it is applied. A principal's commands therefore have no
//! effect after the entry that revokes it, regardless of which node received them. While access tokens are neither used
//! nor required, authorization costs a single branch per command.

use super::state::{ClientIdentity, StateMachine};
use crate::tables::keys::{LockKey, WaiterId};
use crate::tables::owners::{PrincipalId, SECRET_PRINCIPAL_ID};
use crate::tables::rows::{HOLD_ACTOR_SCOPE, RequestState};
use crate::{
    CANCELLED_WAITS_MAX, CancelWaits, ChangeLimits, ChangeSetting, Command, DenialReason, FencingToken, LEVEL_ACCESS,
    LEVEL_PATTERN_STATES, LeaseId, LeaseRequest, Operation, Principal, RELEASES_MAX, Rejection, RequestId, Role,
    Setting,
};

/// The result of an authorization check.
type Decision = Result<(), DenialReason>;

/// An action on an existing lease, grant or wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OwnerAction {
    /// Renewing or releasing. Anonymous clients may also do this to locks that they acquired before access tokens
    /// became required.
    RenewOrRelease,
    /// Any other action that is restricted to the holder.
    Modify,
}

impl StateMachine {
    /// Checks that a client currently has a role in a namespace, where `*` means the whole cluster. Unless access
    /// tokens are required, an anonymous client may do everything except manage access.
    pub fn check_access(&self, principal: Option<&Principal>, needed: Role, namespace: &str) -> Decision {
        self.check_role(self.identify_client(principal)?, needed, namespace)
    }

    /// Returns whether a client may see the id of a lease or session, and therefore use it. Once access tokens are
    /// required, only the owner and admins may. The id of an ended lease is useless, so it is always visible.
    #[must_use]
    pub fn may_read_lease(&self, principal: Option<&Principal>, lease: LeaseId) -> bool {
        let Some(found) = self.tables.leases().get(&lease).filter(|_| self.is_token_required()) else { return true };
        let Ok(identity) = self.identify_client(principal) else { return false };
        matches!(identity, ClientIdentity::Principal(id) if self.tables.owners().lease_owner(lease) == Some(id))
            || self.check_role(identity, Role::Admin, self.tables.namespace_of(found)).is_ok()
    }

    /// Returns whether a principal may see that `actor`, the actor of a hold, is waiting for the lock `name`. This
    /// requires read access to the namespace of every such wait. Returns false if there is no such wait.
    #[must_use]
    pub fn may_read_wait(&self, principal: Option<&Principal>, actor: &str, name: &str) -> bool {
        let Some(usage) = self.tables.actors().get(&(HOLD_ACTOR_SCOPE, actor.into())) else { return false };
        let claims = usage.waits.iter().filter_map(|id| self.tables.waiters().get(id)).map(|waiter| &waiter.claim);
        let mut claims = claims.filter(|claim| claim.locks.iter().any(|wanted| wanted.lock.name() == name)).peekable();
        claims.peek().is_some()
            && claims.all(|claim| self.check_access(principal, Role::Read, &claim.namespace).is_ok())
    }

    /// Returns whether a lease was acquired anonymously and can therefore be renewed and released without an access
    /// token (M92).
    #[must_use]
    pub fn is_anonymous_lease(&self, lease: LeaseId) -> bool {
        self.tables.owners().lease_owner(lease).is_none()
    }

    pub(super) fn identify_client(&self, principal: Option<&Principal>) -> Result<ClientIdentity, DenialReason> {
        match principal {
            _ if self.level() < LEVEL_ACCESS => Ok(ClientIdentity::Anonymous),
            None if self.is_token_required() => Ok(ClientIdentity::Unauthenticated),
            None => Ok(ClientIdentity::Anonymous),
            Some(Principal::ClusterSecret) => Ok(ClientIdentity::ClusterSecret),
            Some(Principal::Token(token)) => self
                .tables
                .access()
                .find_by_token(token)
                .map(ClientIdentity::Principal)
                .ok_or(DenialReason::UnknownToken),
        }
    }

    /// Identifies the sender of a command and rejects the command if the sender lacks permission.
    pub(super) fn authorize(&mut self, command: &Command) -> Result<(), Rejection> {
        self.identity = ClientIdentity::Anonymous;
        // Fast path.
        if command.principal.is_none() && !self.tables.access().is_token_required() {
            return Ok(());
        }
        self.authorize_slow_path(command)
    }

    #[cold]
    fn authorize_slow_path(&mut self, command: &Command) -> Result<(), Rejection> {
        let principal = match &command.principal {
            Some(text) if self.level() >= LEVEL_ACCESS => {
                Some(Principal::from_text(text).ok_or(DenialReason::UnknownToken)?)
            }
            _ => None,
        };
        self.identity = self.identify_client(principal.as_ref())?;
        Ok(self.check_operation(self.identity, &command.operation)?)
    }

    pub(super) fn check_operation(&self, identity: ClientIdentity, operation: &Operation) -> Decision {
        match operation {
            Operation::Acquire(acquire) => {
                self.check_role(identity, Role::Use, &acquire.namespace)?;
                match acquire.lease {
                    LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => Ok(()),
                    LeaseRequest::Session { session } => self.check_lease_owner(identity, session, OwnerAction::Modify),
                    LeaseRequest::Convert { token } => self.check_grant_owner(identity, token, OwnerAction::Modify),
                }
            }
            Operation::OpenSession(open) => self.check_role(identity, Role::Use, &open.namespace),
            Operation::Release(release) => {
                self.check_release(identity, &release.namespace, release.locks.iter().map(|held| held.token))
            }
            Operation::CloseLease(close) => self.check_lease_owner(identity, close.lease, OwnerAction::RenewOrRelease),
            Operation::SetValue(set) => {
                self.check_role(identity, Role::Use, &set.namespace)?;
                self.check_grant_owner(identity, set.token, OwnerAction::Modify)
            }
            Operation::UpdateGrant(update) => self.check_release(identity, &update.namespace, [update.token]),
            Operation::DeleteLatch(latch) => self.check_role(identity, Role::Use, &latch.namespace),
            Operation::ChangeSetting(
                ChangeSetting::Set(Setting::Tracked(pattern)) | ChangeSetting::Remove(Setting::Tracked(pattern)),
            ) if self.level() >= LEVEL_PATTERN_STATES => self.check_role(identity, Role::Admin, &pattern.namespace),
            Operation::ChangeSetting(
                ChangeSetting::Set(Setting::Semaphore { namespace, .. })
                | ChangeSetting::Remove(Setting::Semaphore { namespace, .. }),
            ) => self.check_role(identity, Role::Admin, namespace),
            Operation::ChangeSetting(_) => self.check_role(identity, Role::Admin, "*"),
            Operation::SetRedisMove(change) => self.check_role(identity, Role::Admin, &change.record.namespace),
            Operation::CancelAcquire(cancel) => self.check_cancel(identity, cancel.request),
            Operation::CancelWaits(cancel) => self.check_cancel_waits(identity, cancel),
            Operation::Hold(hold) => self.check_role(identity, Role::Use, &hold.acquire.namespace),
            Operation::EndHold(end) => self.check_cancel(identity, end.request),
            Operation::ForceRelease(force) => self.check_role(identity, Role::Admin, &force.namespace),
            Operation::ChangeLimits(ChangeLimits { namespace, .. }) => {
                self.check_role(identity, Role::Admin, namespace.as_deref().unwrap_or("*"))
            }
            // Each lease is authorized separately, because a node batches the renewals of many calls into one command.
            Operation::Renew(_) | Operation::ConditionalRenew(_) => Ok(()),
            // `change_access` checks for the cluster secret itself.
            Operation::ChangeAccess(_) | Operation::ConditionalChangeAccess { .. } => Ok(()),
            // These commands are issued by nodes, not by clients.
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
            | Operation::AbandonHolds(_) => Ok(()),
        }
    }

    /// Returns whether the sender of the current command is an admin of all namespaces.
    pub(super) fn is_sender_cluster_admin(&self) -> bool {
        self.check_role(self.identity, Role::Admin, "*").is_ok()
    }

    fn check_role(&self, identity: ClientIdentity, needed: Role, namespace: &str) -> Decision {
        let principal_id = match identity {
            ClientIdentity::Anonymous | ClientIdentity::ClusterSecret => return Ok(()),
            ClientIdentity::Unauthenticated => return Err(DenialReason::TokenRequired),
            ClientIdentity::Principal(principal_id) => principal_id,
        };
        let entry = self.tables.access().expect_entry(principal_id);
        if entry.role >= needed && entry.covers_namespace(namespace) {
            return Ok(());
        }
        Err(DenialReason::MissingRole { needed, namespace: namespace.to_owned(), name: entry.name.clone() })
    }

    /// Checks that the client may perform `action` on a resource that belongs to `owner`.
    fn check_owner(
        &self,
        identity: ClientIdentity,
        owner: Option<PrincipalId>,
        namespace: &str,
        action: OwnerAction,
    ) -> Decision {
        match (identity, owner) {
            (ClientIdentity::Unauthenticated, None) if action == OwnerAction::RenewOrRelease => Ok(()),
            (ClientIdentity::Principal(identity), Some(owner)) if identity == owner => Ok(()),
            (ClientIdentity::Principal(_), Some(_)) => {
                self.check_role(identity, Role::Admin, namespace).map_err(|_| DenialReason::NotOwner)
            }
            (identity, _) => self.check_role(identity, Role::Use, namespace),
        }
    }

    /// Checks that the client may perform `action` on a lease. Succeeds if the lease does not exist, as there is
    /// nothing to protect.
    pub(super) fn check_lease_owner(&self, identity: ClientIdentity, lease: LeaseId, action: OwnerAction) -> Decision {
        let Some(found) = self.tables.leases().get(&lease) else { return Ok(()) };
        self.check_owner(identity, self.tables.owners().lease_owner(lease), self.tables.namespace_of(found), action)
    }

    pub(super) fn check_grant_owner(
        &self,
        identity: ClientIdentity,
        token: FencingToken,
        action: OwnerAction,
    ) -> Decision {
        let Some(grant) = self.tables.grants().get(&token) else { return Ok(()) };
        self.check_lease_owner(identity, self.tables.lease_of(grant).key, action)
    }

    /// Returns whether the sender of the current command may renew `lease`.
    pub(super) fn may_renew(&self, lease: LeaseId) -> bool {
        self.identity == ClientIdentity::Anonymous
            || self.check_lease_owner(self.identity, lease, OwnerAction::RenewOrRelease).is_ok()
    }

    fn check_release(
        &self,
        identity: ClientIdentity,
        namespace: &str,
        tokens: impl IntoIterator<Item = FencingToken>,
    ) -> Decision {
        if identity != ClientIdentity::Unauthenticated {
            self.check_role(identity, Role::Use, namespace)?;
        }
        // A command with more than `RELEASES_MAX` locks fails validation anyway.
        let mut tokens = tokens.into_iter().take(RELEASES_MAX);
        tokens.try_for_each(|token| self.check_grant_owner(identity, token, OwnerAction::RenewOrRelease))
    }

    /// Authorizes a cancel. A cancel without a principal comes from a node that is cleaning up after an aborted call.
    fn check_cancel(&self, identity: ClientIdentity, request: RequestId) -> Decision {
        let ClientIdentity::Principal(principal_id) = identity else { return Ok(()) };
        if let Some(lease) = self.lease_of_request(request) {
            return self.check_lease_owner(identity, lease, OwnerAction::RenewOrRelease);
        }
        if let Some(record) = self.tables.requests().get(&request)
            && let RequestState::Waiting { waiter, .. } = record.state
            && let Some(waiting) = self.tables.waiters().get(&waiter)
        {
            let owner = self.tables.owners().waiter_owner(waiter);
            return self.check_owner(identity, owner, &waiting.claim.namespace, OwnerAction::RenewOrRelease);
        }
        // Even the cancel of an unknown request leaves a tombstone in the request table, so require permission to
        // acquire.
        self.check_may_acquire_any(principal_id)
    }

    fn check_cancel_waits(&self, identity: ClientIdentity, cancel: &CancelWaits) -> Decision {
        self.check_role(identity, Role::Use, &cancel.namespace)?;
        let lock = LockKey::new(&cancel.namespace, &cancel.name);
        // A command with more requests fails validation anyway.
        let requests = cancel.requests.iter().take(CANCELLED_WAITS_MAX);
        let mut waiters = requests.filter_map(|request| self.tables.waiter_in_queue(*request, &lock));
        waiters.try_for_each(|waiter| self.check_waiter_owner(identity, waiter))
    }

    /// Checks that the client may cancel the wait of a queued request for good.
    pub(super) fn check_waiter_owner(&self, identity: ClientIdentity, waiter: WaiterId) -> Decision {
        let namespace = &self.tables.waiters().get(&waiter).expect("the waiter is queued").claim.namespace;
        self.check_owner(identity, self.tables.owners().waiter_owner(waiter), namespace, OwnerAction::Modify)
    }

    /// Checks that a principal may acquire locks in at least one namespace.
    pub(super) fn check_may_acquire_any(&self, principal_id: PrincipalId) -> Decision {
        let pattern = self.tables.access().expect_entry(principal_id).namespaces.first().map_or("*", String::as_str);
        self.check_role(ClientIdentity::Principal(principal_id), Role::Use, pattern)
    }

    /// Returns the principal that will own whatever the current command acquires, or `None` if it will have no owner.
    pub(super) fn acquiring_principal(&self) -> Option<PrincipalId> {
        match self.identity {
            ClientIdentity::Anonymous | ClientIdentity::Unauthenticated => None,
            // Record the owner only if access control is in use. Otherwise every lock would cost an extra row in a
            // cluster that shares its secret with all clients.
            ClientIdentity::ClusterSecret => self.tables.access().is_enabled().then_some(SECRET_PRINCIPAL_ID),
            ClientIdentity::Principal(principal_id) => Some(principal_id),
        }
    }

    /// Returns the salt for request body hashes, which prevents one principal from using another's request id. A client
    /// with the cluster secret is treated as anonymous, so that its pending requests still match after the first
    /// principal is registered.
    pub(super) fn body_hash_salt(&self) -> Option<PrincipalId> {
        match self.identity {
            ClientIdentity::Principal(principal_id) => Some(principal_id),
            ClientIdentity::Anonymous | ClientIdentity::Unauthenticated | ClientIdentity::ClusterSecret => None,
        }
    }

    /// Returns whether a waiter is still permitted to acquire its locks.
    pub(super) fn is_waiter_authorized(&self, waiter: WaiterId) -> bool {
        match self.tables.owners().waiter_owner(waiter) {
            None => !self.is_token_required(),
            Some(SECRET_PRINCIPAL_ID) => true,
            Some(principal_id) => self.tables.access().get(principal_id).is_some_and(|entry| !entry.tokens.is_empty()),
        }
    }

    #[must_use]
    pub fn is_token_required(&self) -> bool {
        self.tables.access().is_token_required()
    }
}
