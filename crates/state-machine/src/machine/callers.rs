//! Who may do what (RULES.md, M88 to M94).
//!
//! A command is checked against the table as it is when the command is applied. So a caller has no effect after the
//! entry that revokes it, through whichever node it calls. While nobody has a token and nobody needs one, all this is
//! one test for each command.

use super::state::{Caller, StateMachine};
use crate::tables::keys::WaiterId;
use crate::tables::owners::{CallerNumber, SECRET};
use crate::tables::rows::ACROSS_HOLDS;
use crate::tables::rows::RequestState;
use crate::{
    Command, Denied, FencingToken, LEVEL_ACCESS, LeaseId, LeaseRequest, Operation, Principal, RELEASES_MAX, Refusal,
    Release, RequestId, Role,
};

/// What a command does with something that is held or awaited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Act {
    /// To renew it, or to give it back. Who held something before tokens were needed may go on with that.
    Keep,
    /// All else that only a holder may do.
    Change,
}

impl StateMachine {
    /// Whether a caller has a role in a namespace now. `*` stands for the whole cluster. While access is not required,
    /// an unnamed caller may do everything but change access.
    pub fn check_access(&self, caller: Option<&Principal>, needed: Role, namespace: &str) -> Result<(), Denied> {
        self.check_role(self.identify(caller)?, needed, namespace)
    }

    /// Whether a caller may see the id of a lease or session, and so use it. While access is not required, everybody
    /// may, and after that its owner and admins. The id of one that has ended is of no use to anybody.
    #[must_use]
    pub fn may_see_lease(&self, caller: Option<&Principal>, lease: LeaseId) -> bool {
        let Some(found) = self.tables.leases().get(&lease).filter(|_| self.access_required()) else { return true };
        match self.identify(caller) {
            Err(_) => false,
            Ok(Caller::Known(number)) if self.tables.owners().of_lease(lease) == Some(number) => true,
            Ok(caller) => self.check_role(caller, Role::Admin, self.tables.namespace_of(found)).is_ok(),
        }
    }

    /// Whether a principal may read the namespace in which this actor of a hold waits for this lock. False if there is
    /// no such wait.
    #[must_use]
    pub fn may_see_wait(&self, caller: Option<&Principal>, actor: &str, name: &str) -> bool {
        let waits =
            self.tables.actors().get(&(ACROSS_HOLDS, actor.into())).map(|found| &found.waits).into_iter().flatten();
        let claims = waits.filter_map(|waiter| self.tables.waiters().get(waiter)).map(|waiter| &waiter.claim);
        let mut claims = claims.filter(|claim| claim.wanted.iter().any(|wanted| wanted.lock.name() == name)).peekable();
        claims.peek().is_some() && claims.all(|claim| self.check_access(caller, Role::Read, &claim.namespace).is_ok())
    }

    /// Whether a lease was acquired anonymously, so that it can be renewed and released without a token (M92).
    #[must_use]
    pub fn is_anonymous_lease(&self, lease: LeaseId) -> bool {
        self.tables.owners().of_lease(lease).is_none()
    }

    pub(super) fn identify(&self, principal: Option<&Principal>) -> Result<Caller, Denied> {
        match principal {
            _ if self.level() < LEVEL_ACCESS => Ok(Caller::Anybody),
            None if self.access_required() => Ok(Caller::Unnamed),
            None => Ok(Caller::Anybody),
            Some(Principal::Secret) => Ok(Caller::Secret),
            Some(Principal::Token(token)) => {
                self.tables.access().with_token(token).map(Caller::Known).ok_or(Denied::Unknown)
            }
        }
    }

    /// Finds out who sent a command, and refuses what that caller may not do.
    pub(super) fn check_caller(&mut self, command: &Command) -> Result<(), Refusal> {
        self.caller = Caller::Anybody;
        // The usual case.
        if command.principal.is_none() && !self.tables.access().required() {
            return Ok(());
        }
        self.check_named(command)
    }

    #[cold]
    fn check_named(&mut self, command: &Command) -> Result<(), Refusal> {
        let principal = match &command.principal {
            Some(text) if self.level() >= LEVEL_ACCESS => Some(Principal::from_text(text).ok_or(Denied::Unknown)?),
            _ => None,
        };
        self.caller = self.identify(principal.as_ref())?;
        Ok(self.check_operation(self.caller, &command.operation)?)
    }

    pub(super) fn check_operation(&self, caller: Caller, operation: &Operation) -> Result<(), Denied> {
        match operation {
            Operation::Acquire(acquire) => {
                self.check_role(caller, Role::Use, &acquire.namespace)?;
                match acquire.lease {
                    LeaseRequest::Own { .. } | LeaseRequest::Hold { .. } => Ok(()),
                    LeaseRequest::Session { session } => self.check_lease(caller, session, Act::Change),
                    LeaseRequest::Convert { token } => self.check_grant(caller, token, Act::Change),
                }
            }
            Operation::OpenSession(open) => self.check_role(caller, Role::Use, &open.namespace),
            Operation::Release(release) => self.check_release(caller, release),
            Operation::CloseLease(close) => self.check_lease(caller, close.lease, Act::Keep),
            Operation::SetValue(set) => {
                self.check_role(caller, Role::Use, &set.namespace)?;
                self.check_grant(caller, set.token, Act::Change)
            }
            Operation::CancelAcquire(cancel) => self.check_cancel(caller, cancel.request),
            Operation::Hold(hold) => self.check_role(caller, Role::Use, &hold.acquire.namespace),
            Operation::EndHold(end) => self.check_cancel(caller, end.request),
            Operation::ForceRelease(force) => self.check_role(caller, Role::Admin, &force.namespace),
            Operation::SetLimits(set) => self.check_limits(caller, set.namespace.as_deref()),
            Operation::ChangeLimits(change) => self.check_limits(caller, change.namespace.as_deref()),
            // Each lease is checked for itself, because a node puts the renewals of many calls into one command.
            Operation::Renew(_) | Operation::RenewSeen(_) => Ok(()),
            // It asks for the secret by itself.
            Operation::ChangeAccess(_) => Ok(()),
            // Nodes send these on their own.
            Operation::Found(_)
            | Operation::Refound(_)
            | Operation::Open
            | Operation::Tick
            | Operation::SetLevel(_)
            | Operation::RaiseCounters(_)
            | Operation::ShortenQuiet(_)
            | Operation::AbandonAcquire(_) => Ok(()),
        }
    }

    fn check_limits(&self, caller: Caller, namespace: Option<&str>) -> Result<(), Denied> {
        self.check_role(caller, Role::Admin, namespace.unwrap_or("*"))
    }

    fn check_role(&self, caller: Caller, needed: Role, namespace: &str) -> Result<(), Denied> {
        let number = match caller {
            Caller::Anybody | Caller::Secret => return Ok(()),
            Caller::Unnamed => return Err(Denied::Unnamed),
            Caller::Known(number) => number,
        };
        let entry = self.tables.access().at(number);
        if entry.role >= needed && entry.covers(namespace) {
            return Ok(());
        }
        Err(Denied::Role { needed, namespace: namespace.to_owned(), name: entry.name.clone() })
    }

    /// Whether a caller may do this with what has this owner.
    fn check_owner(
        &self,
        caller: Caller,
        owner: Option<CallerNumber>,
        namespace: &str,
        act: Act,
    ) -> Result<(), Denied> {
        match (caller, owner) {
            (Caller::Unnamed, None) if act == Act::Keep => Ok(()),
            (Caller::Known(caller), Some(owner)) if caller == owner => Ok(()),
            (Caller::Known(_), Some(_)) => {
                self.check_role(caller, Role::Admin, namespace).map_err(|_| Denied::NotOwner)
            }
            (caller, _) => self.check_role(caller, Role::Use, namespace),
        }
    }

    /// One that does not exist is no secret.
    pub(super) fn check_lease(&self, caller: Caller, lease: LeaseId, act: Act) -> Result<(), Denied> {
        let Some(found) = self.tables.leases().get(&lease) else { return Ok(()) };
        self.check_owner(caller, self.tables.owners().of_lease(lease), self.tables.namespace_of(found), act)
    }

    pub(super) fn check_grant(&self, caller: Caller, token: FencingToken, act: Act) -> Result<(), Denied> {
        let Some(grant) = self.tables.grants().get(&token) else { return Ok(()) };
        self.check_lease(caller, self.tables.lease_of(grant).key, act)
    }

    /// Whether the caller of the command that runs may renew a lease.
    pub(super) fn may_renew(&self, lease: LeaseId) -> bool {
        self.caller == Caller::Anybody || self.check_lease(self.caller, lease, Act::Keep).is_ok()
    }

    fn check_release(&self, caller: Caller, release: &Release) -> Result<(), Denied> {
        if caller != Caller::Unnamed {
            self.check_role(caller, Role::Use, &release.namespace)?;
        }
        // A command that names more is refused.
        let mut named = release.locks.iter().take(RELEASES_MAX);
        named.try_for_each(|held| self.check_grant(caller, held.token, Act::Keep))
    }

    /// Without a principal, it is a node that gives up what a broken call asked for.
    fn check_cancel(&self, caller: Caller, request: RequestId) -> Result<(), Denied> {
        let Caller::Known(number) = caller else { return Ok(()) };
        if let Some(lease) = self.lease_of(request) {
            return self.check_lease(caller, lease, Act::Keep);
        }
        if let Some(RequestState::Waiting { waiter, .. }) =
            self.tables.requests().get(&request).map(|known| &known.state)
            && let Some(waiting) = self.tables.waiters().get(waiter)
        {
            return self.check_owner(
                caller,
                self.tables.owners().of_waiter(*waiter),
                &waiting.claim.namespace,
                Act::Keep,
            );
        }
        // It is remembered for its id, which takes room.
        self.check_use_anywhere(number)
    }

    /// Whether a principal may acquire locks in at least one namespace.
    pub(super) fn check_use_anywhere(&self, number: CallerNumber) -> Result<(), Denied> {
        let entry = self.tables.access().at(number);
        self.check_role(Caller::Known(number), Role::Use, entry.namespaces.first().map_or("*", |pattern| pattern))
    }

    /// Whom that belongs to what the command takes. None: nobody.
    pub(super) fn taker(&self) -> Option<CallerNumber> {
        match self.caller {
            Caller::Anybody | Caller::Unnamed => None,
            // Otherwise each lock would cost one more row in a cluster that gives its secret to all clients.
            Caller::Secret => self.tables.access().is_used().then_some(SECRET),
            Caller::Known(number) => Some(number),
        }
    }

    /// What a request body is hashed with, so that a request id cannot be used by another caller. Who has the secret
    /// counts like an unnamed caller: the first entry must not part it from the requests that it waits with.
    pub(super) fn salt(&self) -> Option<CallerNumber> {
        match self.caller {
            Caller::Known(number) => Some(number),
            Caller::Anybody | Caller::Unnamed | Caller::Secret => None,
        }
    }

    /// Whether a waiter may still have what it waits for.
    pub(super) fn may_still_take(&self, waiter: WaiterId) -> bool {
        match self.tables.owners().of_waiter(waiter) {
            None => !self.access_required(),
            Some(SECRET) => true,
            Some(number) => self.tables.access().get(number).is_some_and(|known| !known.tokens.is_empty()),
        }
    }

    /// Whether nobody may do anything without a token.
    #[must_use]
    pub fn access_required(&self) -> bool {
        self.tables.access().required()
    }
}
