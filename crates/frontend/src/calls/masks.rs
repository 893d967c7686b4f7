//! Removes from responses what belongs to other clients, once tokens are required.
//!
//! - The id of a lease or session: while tokens are optional, it is enough to wait, renew and close under it.
//! - The `client` value of a hold: it is enough to pose as an actor of that process and cause false deadlocks.
//! - The steps of a deadlock cycle that lie in namespaces which the client cannot read.
//! - For anonymous clients, whether a lease is alive.

use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_state_machine::{ACROSS_HOLDS, Denied, LeaseId, Renewed, Role, StateMachine, TokenHash};

use super::Calls;
use super::rights::WHOLE_CLUSTER;
use crate::auth::Caller;
use crate::error::CallError;

/// Replaces the owner and the lock of a step that the client cannot read. Clients print both as they are.
const HIDDEN: &str = "(hidden)";
/// The length of the pseudonym for a `client` value, in hexadecimal digits.
const PSEUDONYM_DIGITS: usize = 16;

impl Calls {
    /// Masks the response to an acquire: its holders, or its deadlock cycle.
    pub(super) fn mask_acquired(&self, caller: &Caller, mut response: v1::AcquireResponse) -> v1::AcquireResponse {
        let state = self.node.state();
        match &mut response.result {
            _ if !state.access_required() => {}
            Some(AcquireResult::Held(held)) => {
                held.holders.iter_mut().for_each(|one| mask_party(&state, caller, &mut one.lease, &mut one.actor));
            }
            Some(AcquireResult::Deadlock(deadlock)) => mask_cycle(&state, caller, &mut deadlock.cycle),
            _ => {}
        }
        response
    }

    /// Masks the holders and waiters of locks.
    pub(super) fn mask_locks(&self, caller: &Caller, locks: &mut [v1::LockInfo]) {
        let state = self.node.state();
        if !state.access_required() {
            return;
        }
        for lock in locks {
            lock.holders.iter_mut().for_each(|one| mask_party(&state, caller, &mut one.lease, &mut one.actor));
            lock.waiters.iter_mut().for_each(|one| mask_party(&state, caller, &mut one.lease, &mut one.actor));
        }
    }

    /// Hides ids as [`mask`] does, by the tables of this node.
    pub(super) fn mask<'a>(&self, caller: &Caller, ids: impl Iterator<Item = &'a mut String>) {
        mask(&self.node.state(), caller, ids);
    }

    /// Reports every lease that an anonymous client cannot renew as gone, without a reason. Lease ids are consecutive,
    /// so any difference would let it count the live ones. An error would not do: a holder from before tokens were
    /// required must learn that its lease has ended.
    pub(super) fn mask_renewed(
        &self,
        caller: &Caller,
        renewed: Result<Vec<Renewed>, CallError>,
        count: usize,
    ) -> Result<Vec<Renewed>, CallError> {
        const GONE: Renewed = Renewed::Gone { reason: None };
        match renewed {
            Err(error) if error.denied() == Some(&Denied::Unnamed) => {
                caller.note(&error, "renew");
                Ok(vec![GONE; count])
            }
            Ok(renewed) if caller.principal.is_none() && self.node.state().access_required() => {
                let mask = |one| if matches!(one, Renewed::Gone { .. } | Renewed::Denied) { GONE } else { one };
                Ok(renewed.into_iter().map(mask).collect())
            }
            other => other,
        }
    }
}

/// Empties the ids that a caller may not use.
pub(super) fn mask<'a>(state: &StateMachine, caller: &Caller, ids: impl Iterator<Item = &'a mut String>) {
    if !state.access_required() {
        return;
    }
    for id in ids {
        let may_see = |lease| state.may_see_lease(caller.principal.as_ref(), lease);
        if !id.parse().is_ok_and(may_see) {
            id.clear();
        }
    }
}

/// Masks one holder or waiter. The actor of a hold is `CLIENT/ACTOR`. The pseudonym of `CLIENT` is the same in all
/// responses, so a reader can still match the waits of a process with its locks.
fn mask_party(state: &StateMachine, caller: &Caller, lease: &mut String, actor: &mut String) {
    if let Some((client, task)) = actor.rsplit_once('/')
        && !lease.parse().is_ok_and(LeaseId::is_session)
    {
        *actor = format!("{:.PSEUDONYM_DIGITS$}/{task}", TokenHash::of(client.as_bytes()).to_string());
    }
    mask(state, caller, std::iter::once(lease));
}

/// The first step is the client's own request. A session stays in one namespace, so its step is in the namespace of
/// the step before. Only the actor of a hold can lead into another one.
fn mask_cycle(state: &StateMachine, caller: &Caller, cycle: &mut [v1::DeadlockStep]) {
    let principal = caller.principal.as_ref();
    let reads_all = state.check_access(principal, Role::Read, WHOLE_CLUSTER).is_ok();
    let mut is_readable = true;
    for (at, step) in cycle.iter_mut().enumerate() {
        if at > 0 && !reads_all && step.session.parse().is_ok_and(|lease: LeaseId| lease == ACROSS_HOLDS) {
            is_readable = state.may_see_wait(principal, &step.actor, &step.name);
        }
        if is_readable {
            mask_party(state, caller, &mut step.session, &mut step.actor);
        } else {
            *step = v1::DeadlockStep { owner: HIDDEN.to_owned(), name: HIDDEN.to_owned(), ..Default::default() };
        }
    }
}
