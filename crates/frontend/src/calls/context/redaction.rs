//! Redacts other clients' data from responses when tokens are required:
//!
//! - Lease and session ids. The id can be enough to wait, renew and close under that lease (M92).
//! - The `client` field of a hold. With it, another client could pose as an actor of that process and cause false
//!   deadlocks.
//! - The steps of a deadlock cycle in namespaces that the client cannot read.
//! - For anonymous clients, whether a lease is alive.

use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_state_machine::{DenialReason, HOLD_ACTOR_SCOPE, LeaseId, RenewOutcome, Role, StateMachine, TokenHash};

use super::CallContext;
use super::authorization::ALL_NAMESPACES;
use crate::auth::ClientContext;
use crate::error::CallResult;

/// Placeholder for the owner and lock name of a step that the client cannot read. Clients print both verbatim.
const REDACTED: &str = "(hidden)";
/// Length of the pseudonym that replaces the `client` field of a hold, in hexadecimal digits.
const PSEUDONYM_DIGITS: usize = 16;

impl CallContext {
    /// Redacts the holders or the deadlock cycle in an acquire response.
    pub(in crate::calls) fn redact_acquire_response(
        &self,
        client: &ClientContext,
        mut response: v1::AcquireResponse,
    ) -> v1::AcquireResponse {
        let state = self.node.state();
        match &mut response.result {
            _ if !state.is_token_required() => {}
            Some(AcquireResult::Busy(held)) => {
                held.holders
                    .iter_mut()
                    .for_each(|entry| redact_holder_or_waiter(&state, client, &mut entry.lease, &mut entry.actor));
            }
            Some(AcquireResult::Deadlock(deadlock)) => redact_cycle(&state, client, &mut deadlock.cycle),
            _ => {}
        }
        response
    }

    /// Reports every lease that an anonymous client cannot renew as gone, without a reason. Lease ids are consecutive,
    /// so a different result for live leases would let the client count them. An error cannot be returned instead: a
    /// client that acquired its lease before tokens were required must be able to detect that the lease has ended.
    pub(in crate::calls) fn redact_renewal_results(
        &self,
        client: &ClientContext,
        renewed: CallResult<Vec<RenewOutcome>>,
        count: usize,
    ) -> CallResult<Vec<RenewOutcome>> {
        const GONE: RenewOutcome = RenewOutcome::Gone { reason: None };
        match renewed {
            Err(error) if error.denial_reason() == Some(&DenialReason::TokenRequired) => {
                client.audit_if_denied(&error, "renew");
                Ok(vec![GONE; count])
            }
            Ok(renewed) if client.principal.is_none() && self.node.state().is_token_required() => {
                let redact = |entry| {
                    if matches!(entry, RenewOutcome::Gone { .. } | RenewOutcome::Denied) { GONE } else { entry }
                };
                Ok(renewed.into_iter().map(redact).collect())
            }
            other => other,
        }
    }
}

/// Redacts the holders and waiters of a lock.
pub(in crate::calls) fn redact_lock(state: &StateMachine, client: &ClientContext, lock: &mut v1::LockInfo) {
    if !state.is_token_required() {
        return;
    }
    let holders = lock.holders.iter_mut().map(|holder| (&mut holder.lease, &mut holder.actor));
    let waiters = lock.waiters.iter_mut().map(|waiter| (&mut waiter.lease, &mut waiter.actor));
    holders.chain(waiters).for_each(|(lease, actor)| redact_holder_or_waiter(state, client, lease, actor));
}

/// Clears the lease ids that the client may not see.
pub(in crate::calls) fn redact_lease_ids<'a>(
    state: &StateMachine,
    client: &ClientContext,
    ids: impl Iterator<Item = &'a mut String>,
) {
    if !state.is_token_required() {
        return;
    }
    for id in ids {
        let may_see = |lease| state.may_read_lease(client.principal.as_ref(), lease);
        if !id.parse().is_ok_and(may_see) {
            id.clear();
        }
    }
}

/// Redacts one holder or waiter. The actor of a hold has the form `CLIENT/ACTOR`. `CLIENT` is replaced with a pseudonym
/// that is the same in all responses, so a reader can still match the waits of a process with its locks.
fn redact_holder_or_waiter(state: &StateMachine, client: &ClientContext, lease: &mut String, actor: &mut String) {
    if let Some((client_id, task)) = actor.rsplit_once('/')
        && !lease.parse().is_ok_and(LeaseId::is_session)
    {
        *actor = format!("{:.PSEUDONYM_DIGITS$}/{task}", TokenHash::from_token(client_id.as_bytes()).to_string());
    }
    redact_lease_ids(state, client, std::iter::once(lease));
}

/// Redacts a deadlock cycle. The first step is the client's own request. A session is confined to one namespace, so its
/// step is in the same namespace as the previous step. Only the step of a hold's actor can be in another namespace, so
/// read access is checked only there.
fn redact_cycle(state: &StateMachine, client: &ClientContext, cycle: &mut [v1::DeadlockStep]) {
    let principal = client.principal.as_ref();
    let can_read_all = state.check_access(principal, Role::Read, ALL_NAMESPACES).is_ok();
    let mut is_readable = true;
    for (index, step) in cycle.iter_mut().enumerate() {
        if index > 0 && !can_read_all && step.session.parse().is_ok_and(|lease: LeaseId| lease == HOLD_ACTOR_SCOPE) {
            is_readable = state.may_read_wait(principal, &step.actor, &step.name);
        }
        if is_readable {
            redact_holder_or_waiter(state, client, &mut step.session, &mut step.actor);
        } else {
            *step = v1::DeadlockStep { owner: REDACTED.to_owned(), name: REDACTED.to_owned(), ..Default::default() };
        }
    }
}
