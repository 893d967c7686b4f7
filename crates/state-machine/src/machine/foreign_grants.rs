//! Finds the locks of other principals that an operation could end, for the audit log. Not used by `apply`.

use super::authorization::OwnerAction;
use super::state::{ClientIdentity, StateMachine};
use crate::tables::owners::{PrincipalId, SECRET_PRINCIPAL_ID};
use crate::tables::rows::RequestState;
use crate::{ConditionalRenew, FencingToken, LeaseRequest, Operation, Principal, RequestId, Role};

/// A grant that belongs to another principal than the sender of an operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ForeignGrant {
    /// The name of the principal.
    pub owner: String,
    pub namespace: String,
    pub lock: String,
    pub token: FencingToken,
}

impl StateMachine {
    /// Returns the grants of other principals that `operation` may release, convert or shorten. Returns `None` if the
    /// sender has that right, and a later state may have a different answer: the operation names something
    /// unknown, or another principal's wait or empty session.
    #[must_use]
    pub fn foreign_grants(&self, sender: Option<&Principal>, operation: &Operation) -> Option<Vec<ForeignGrant>> {
        let Some(identity) = self.identify_if_privileged(sender) else { return Some(Vec::new()) };
        let tokens = self.targeted_tokens(identity, operation);
        let is_known = |token: &FencingToken| *token < self.next_token();
        let tokens = tokens.filter(|tokens| tokens.iter().all(is_known))?;
        Some(tokens.into_iter().filter_map(|token| self.foreign_grant(identity, token)).collect())
    }

    /// Returns the identity of a sender that may act on the locks of other principals.
    fn identify_if_privileged(&self, sender: Option<&Principal>) -> Option<ClientIdentity> {
        let access = self.tables.access();
        if !access.is_enabled() {
            return None;
        }
        self.identify_client(sender).ok().filter(|identity| match identity {
            ClientIdentity::Anonymous | ClientIdentity::ClusterSecret => true,
            ClientIdentity::Principal(id) => access.expect_entry(*id).role == Role::Admin,
            ClientIdentity::Unauthenticated => false,
        })
    }

    fn targeted_tokens(&self, identity: ClientIdentity, operation: &Operation) -> Option<Vec<FencingToken>> {
        let is_foreign = |owner: Option<PrincipalId>| owner.is_some_and(|owner| !is_owner(identity, owner));
        let of_request = |request: RequestId| match self.tables.requests().get(&request)?.state {
            RequestState::Waiting { waiter, .. } if is_foreign(self.tables.owners().waiter_owner(waiter)) => None,
            _ => Some(self.live_grants(request).map(|(token, _)| token).collect()),
        };
        match operation {
            Operation::Release(release) => Some(release.locks.iter().map(|held| held.token).collect()),
            Operation::UpdateGrant(update) => Some(vec![update.token]),
            Operation::CloseLease(close) => {
                let tokens = self.tables.leases().get(&close.lease)?.grants.as_slice();
                (!tokens.is_empty() || !is_foreign(self.tables.owners().lease_owner(close.lease)))
                    .then(|| tokens.to_vec())
            }
            Operation::CancelAcquire(cancel) => of_request(cancel.request),
            Operation::EndHold(end) => of_request(end.request),
            // Only an exact renewal can shorten a lease (M51).
            Operation::Renew(renew) | Operation::ConditionalRenew(ConditionalRenew { renew, .. }) => {
                Some(renew.leases.iter().filter_map(|renewal| renewal.exact_for_token).collect())
            }
            Operation::Acquire(acquire) => match acquire.lease {
                LeaseRequest::Convert { token } => Some(vec![token]),
                _ => Some(Vec::new()),
            },
            _ => Some(Vec::new()),
        }
    }

    fn foreign_grant(&self, identity: ClientIdentity, token: FencingToken) -> Option<ForeignGrant> {
        let grant = self.tables.grants().get(&token)?;
        let lease = self.tables.lease_of(grant).key;
        let owner = self.tables.owners().lease_owner(lease)?;
        // A denial has its own audit line.
        if is_owner(identity, owner) || self.check_lease_owner(identity, lease, OwnerAction::Modify).is_err() {
            return None;
        }
        let (lock, owner) = (self.tables.lock_of(grant), self.owner_name(owner).to_owned());
        Some(ForeignGrant { owner, namespace: lock.namespace().to_owned(), lock: lock.name().to_owned(), token })
    }

    fn owner_name(&self, owner: PrincipalId) -> &str {
        match self.tables.access().get(owner) {
            Some(entry) => &entry.name,
            None if owner == SECRET_PRINCIPAL_ID => self.principal_name(&Principal::ClusterSecret),
            None => "a revoked principal",
        }
    }
}

fn is_owner(identity: ClientIdentity, owner: PrincipalId) -> bool {
    match identity {
        ClientIdentity::Principal(id) => id == owner,
        ClientIdentity::ClusterSecret => owner == SECRET_PRINCIPAL_ID,
        ClientIdentity::Anonymous | ClientIdentity::Unauthenticated => false,
    }
}
