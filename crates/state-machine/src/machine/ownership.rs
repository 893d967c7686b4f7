//! Determines whether an operation names anything that belongs to a principal (RULES.md, M92). Not used by `apply`.

use super::state::StateMachine;
use crate::tables::owners::PrincipalId;
use crate::tables::rows::RequestState;
use crate::{Acquire, ConditionalRenew, FencingToken, LeaseId, LeaseRequest, Operation, RequestId};

/// The owner of the grants, leases and requests that an operation names. For several of them, the greatest value
/// applies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ownership {
    /// They were created anonymously, or have ended. A lease never changes its owner, so later states agree.
    NoPrincipal,
    /// A session or a request is not in this state. Its id is random, so only its client can name it before it exists.
    UnknownId,
    /// A fencing token or a lease id has not been issued yet. They are consecutive, so anyone can name the next one,
    /// which may go to a principal.
    NotIssued,
    Principal,
}

impl Ownership {
    fn from_owner(owner: Option<PrincipalId>) -> Self {
        if owner.is_some() { Self::Principal } else { Self::NoPrincipal }
    }

    fn greatest(all: impl Iterator<Item = Self>) -> Self {
        all.max().unwrap_or(Self::NoPrincipal)
    }
}

impl StateMachine {
    /// Returns the owner of what `operation` would end, renew or change with the role `use`.
    #[must_use]
    pub fn ownership(&self, operation: &Operation) -> Ownership {
        match operation {
            Operation::Acquire(acquire) => self.acquire_ownership(acquire),
            Operation::Hold(hold) => self.acquire_ownership(&hold.acquire),
            Operation::CancelAcquire(cancel) => self.request_ownership(cancel.request).unwrap_or(Ownership::UnknownId),
            Operation::EndHold(end) => self.request_ownership(end.request).unwrap_or(Ownership::UnknownId),
            Operation::CancelWaits(cancel) => Ownership::greatest(
                cancel.requests.iter().map(|request| self.request_ownership(*request).unwrap_or(Ownership::UnknownId)),
            ),
            Operation::Release(release) => {
                Ownership::greatest(release.locks.iter().map(|held| self.grant_ownership(held.token)))
            }
            Operation::SetValue(set) => self.grant_ownership(set.token),
            Operation::UpdateGrant(update) => self.grant_ownership(update.token),
            Operation::CloseLease(close) => self.lease_ownership(close.lease),
            Operation::Renew(renew) | Operation::ConditionalRenew(ConditionalRenew { renew, .. }) => {
                self.leases_ownership(renew.leases.iter().map(|renewal| renewal.lease))
            }
            // Opening a session again does not renew it, and a latch has no owner.
            Operation::OpenSession(_) | Operation::DeleteLatch(_) => Ownership::NoPrincipal,
            // These require an admin or the secret, or are issued by nodes.
            Operation::ForceRelease(_)
            | Operation::ChangeLimits(_)
            | Operation::ChangeSetting(_)
            | Operation::SetRedisMove(_)
            | Operation::ChangeAccess(_)
            | Operation::ConditionalChangeAccess { .. }
            | Operation::Bootstrap(_)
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
            | Operation::AbandonHolds(_) => Ownership::NoPrincipal,
        }
    }

    /// Returns the owner of the existing lease that an acquire uses, and of the request if the acquire repeats one.
    #[must_use]
    pub fn acquire_ownership(&self, acquire: &Acquire) -> Ownership {
        let lease = match acquire.lease {
            LeaseRequest::Dedicated { .. } | LeaseRequest::Hold { .. } => Ownership::NoPrincipal,
            LeaseRequest::Session { session } => self.lease_ownership(session),
            LeaseRequest::Convert { token } => self.grant_ownership(token),
        };
        lease.max(self.request_ownership(acquire.request).unwrap_or(Ownership::NoPrincipal))
    }

    #[must_use]
    pub fn leases_ownership(&self, leases: impl Iterator<Item = LeaseId>) -> Ownership {
        Ownership::greatest(leases.map(|lease| self.lease_ownership(lease)))
    }

    fn lease_ownership(&self, lease: LeaseId) -> Ownership {
        if self.tables.leases().contains_key(&lease) {
            Ownership::from_owner(self.tables.owners().lease_owner(lease))
        } else if lease.is_session() {
            Ownership::UnknownId
        } else if lease.0 < u128::from(self.tables.header().next_lease) {
            Ownership::NoPrincipal
        } else {
            Ownership::NotIssued
        }
    }

    fn grant_ownership(&self, token: FencingToken) -> Ownership {
        match self.tables.grants().get(&token) {
            Some(grant) => self.lease_ownership(self.tables.lease_of(grant).key),
            None if token < self.next_token() => Ownership::NoPrincipal,
            None => Ownership::NotIssued,
        }
    }

    /// Returns `None` if the request is neither queued nor granted.
    fn request_ownership(&self, request: RequestId) -> Option<Ownership> {
        match self.tables.requests().get(&request)?.state {
            RequestState::Waiting { waiter, .. } => {
                Some(Ownership::from_owner(self.tables.owners().waiter_owner(waiter)))
            }
            _ => self.lease_of_request(request).map(|lease| self.lease_ownership(lease)),
        }
    }
}
