//! Denies commands before they reach the log, and describes denials for the audit log. Not used by `apply`.

use super::authorization::OwnerAction;
use super::state::{ClientIdentity, StateMachine};
use crate::tables::keys::LockKey;
use crate::tables::rows::RequestState;
use crate::{Acquire, Denial, DenialReason, FencingToken, LeaseId, LeaseRequest, Operation, Principal, RequestId};

/// A namespace and a lock name.
type DenialTarget<'a> = (Option<&'a str>, Option<&'a str>);

impl StateMachine {
    /// Checks whether a node should submit an operation on behalf of a client. Denies everything that `apply` would
    /// deny, as well as requests that cannot affect anything the client owns. Such requests would waste log space, and
    /// their outcomes would reveal which of other clients' leases are alive.
    pub fn check_submission(&self, principal: Option<&Principal>, operation: &Operation) -> Result<(), DenialReason> {
        if principal.is_none() && !self.is_token_required() {
            return Ok(());
        }
        let identity = self.identify_client(principal)?;
        if let ClientIdentity::Principal(principal_id) = identity
            && matches!(operation, Operation::Renew(_) | Operation::ConditionalRenew(_) | Operation::CloseLease(_))
        {
            self.check_may_acquire_any(principal_id)?;
        }
        self.check_operation(identity, operation)?;
        let may_renew_or_release = |lease| {
            self.tables.leases().contains_key(&lease)
                && self.check_lease_owner(identity, lease, OwnerAction::RenewOrRelease).is_ok()
        };
        let targets_own_lease = match operation {
            _ if identity != ClientIdentity::Unauthenticated => true,
            Operation::Release(release) => {
                release.locks.iter().any(|held| self.tables.grants().contains_key(&held.token))
            }
            Operation::CloseLease(close) => may_renew_or_release(close.lease),
            Operation::Renew(renew) | Operation::ConditionalRenew(crate::ConditionalRenew { renew, .. }) => {
                renew.leases.iter().any(|renewal| may_renew_or_release(renewal.lease))
            }
            _ => true,
        };
        if targets_own_lease { Ok(()) } else { Err(DenialReason::TokenRequired) }
    }

    /// Returns the name under which a principal appears in the audit log.
    #[must_use]
    pub fn principal_name(&self, principal: &Principal) -> &str {
        match principal {
            Principal::ClusterSecret => "the secret",
            Principal::Token(token) => self.access_entry(token).map_or("an unknown token", |entry| &entry.name),
        }
    }

    /// Describes a denied request for a namespace or a lock.
    #[must_use]
    pub fn lock_denial(
        &self,
        principal: Option<&Principal>,
        reason: DenialReason,
        (namespace, lock): DenialTarget<'_>,
    ) -> Denial {
        let allowed_namespaces = match (&reason, principal) {
            // A cluster-wide operation has no namespace that the client could change.
            (DenialReason::MissingRole { namespace, .. }, Some(Principal::Token(token))) if namespace != "*" => {
                let entry = self.access_entry(token).filter(|entry| !entry.covers_namespace(namespace));
                entry.map(|entry| entry.namespaces.clone()).unwrap_or_default()
            }
            _ => Vec::new(),
        };
        let principal = principal.map(|principal| self.principal_name(principal).to_owned());
        Denial {
            reason,
            allowed_namespaces,
            principal,
            namespace: namespace.map(str::to_owned),
            lock: lock.map(str::to_owned),
        }
    }

    /// Describes a denied request for a lease.
    #[must_use]
    pub fn lease_denial(&self, principal: Option<&Principal>, reason: DenialReason, lease: LeaseId) -> Denial {
        self.lock_denial(principal, reason, self.lease_target(lease))
    }

    /// Describes a denied operation.
    #[must_use]
    pub fn operation_denial(&self, sender: Option<&Principal>, reason: DenialReason, operation: &Operation) -> Denial {
        // A client can send any lock name with a fencing token, so report the grant's actual lock.
        let foreign_grant_target = |token: FencingToken| {
            self.check_grant_owner(self.identify_client(sender).ok()?, token, OwnerAction::RenewOrRelease).err()?;
            self.tables.grants().get(&token).map(|grant| lock_target(self.tables.lock_of(grant)))
        };
        let target = match operation {
            Operation::Acquire(acquire) => match acquire.lease {
                LeaseRequest::Convert { token } => foreign_grant_target(token).unwrap_or(acquire_target(acquire)),
                _ => acquire_target(acquire),
            },
            Operation::Hold(hold) => acquire_target(&hold.acquire),
            Operation::Release(release) => {
                let requested = (Some(&*release.namespace), release.locks.first().map(|lock| &*lock.name));
                release.locks.iter().find_map(|held| foreign_grant_target(held.token)).unwrap_or(requested)
            }
            Operation::SetValue(set) => {
                foreign_grant_target(set.token).unwrap_or((Some(&set.namespace), Some(&set.name)))
            }
            Operation::UpdateGrant(update) => {
                foreign_grant_target(update.token).unwrap_or((Some(&update.namespace), Some(&update.name)))
            }
            Operation::DeleteLatch(latch) => (Some(&*latch.namespace), None),
            Operation::OpenSession(open) => (Some(&*open.namespace), None),
            Operation::CloseLease(close) => self.lease_target(close.lease),
            Operation::Renew(renew) => {
                renew.leases.first().map_or((None, None), |renewal| self.lease_target(renewal.lease))
            }
            Operation::CancelAcquire(cancel) => self.request_target(cancel.request),
            Operation::CancelWaits(cancel) => (Some(&*cancel.namespace), Some(&*cancel.name)),
            Operation::EndHold(end) => self.request_target(end.request),
            _ => (None, None),
        };
        self.lock_denial(sender, reason, target)
    }

    /// Returns the namespace and the first lock of a lease.
    #[must_use]
    pub fn lease_target(&self, lease: LeaseId) -> DenialTarget<'_> {
        let Some(lease) = self.tables.leases().get(&lease) else { return (None, None) };
        let grant = lease.grants.as_slice().first().and_then(|token| self.tables.grants().get(token));
        (Some(self.tables.namespace_of(lease)), grant.map(|grant| self.tables.lock_of(grant).name()))
    }

    /// Returns the namespace and the first lock of a request that is queued or granted.
    #[must_use]
    pub fn request_target(&self, request: RequestId) -> DenialTarget<'_> {
        let lock = match self.tables.requests().get(&request).map(|record| &record.state) {
            Some(RequestState::Waiting { waiter, .. }) => {
                self.tables.waiters().get(waiter).map(|waiter| &waiter.claim.locks[0].lock)
            }
            _ => self.live_grants(request).next().map(|(_, grant)| self.tables.lock_of(grant)),
        };
        lock.map_or((None, None), lock_target)
    }
}

fn acquire_target(acquire: &Acquire) -> DenialTarget<'_> {
    (Some(&acquire.namespace), acquire.locks.first().map(|lock| &*lock.name))
}

fn lock_target(lock: &LockKey) -> DenialTarget<'_> {
    (Some(lock.namespace()), Some(lock.name()))
}
