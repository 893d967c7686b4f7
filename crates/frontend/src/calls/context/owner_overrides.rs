//! Audits calls that act on the locks of another principal, which admins and the cluster secret may do.
//!
//! A call submits every command through [`CallContext::submit_audited`], which finds out by itself whether the command
//! needs a line, so only this module uses `Node::submit_as` for a call. The streams and the acquire have their own
//! paths, and check [`CallContext::may_override_owner`] first. The same paths deny such calls to anonymous
//! clients (see `anonymous_clients`).

use std::sync::Arc;

use futures_util::FutureExt as _;
use leasehold_consensus::{SubmitError, SubmitOutcome, runtime};
use leasehold_state_machine::{
    CancelOutcome, ConditionalRenew, FencingToken, ForeignGrant, Operation, Outcome, RenewOutcome, SetValueOutcome,
};
use tokio::time::Instant;

use super::CallContext;
use super::submit::SubmitReply;
use crate::auth::ClientContext;
use crate::auth::audit::{AuditAction, AuditGuard};
use crate::error::{CallError, CallResult};

impl CallContext {
    /// Returns false if `operation` needs neither an audit line nor a check of its owner.
    pub(crate) fn may_override_owner(&self, client: &ClientContext, operation: &Operation) -> bool {
        let state = self.node.state();
        if self.is_confined(&state, client) {
            return self.needs_ownership_check(&state, client, operation);
        }
        state.foreign_grants(client.principal.as_ref(), operation).is_none_or(|grants| !grants.is_empty())
    }

    /// This is no `async fn`, so that the future of an ordinary call does not hold the operation.
    pub(crate) fn submit_audited(
        &self,
        client: &ClientContext,
        operation: Operation,
        deadline: Instant,
    ) -> impl Future<Output = SubmitReply> {
        if self.may_override_owner(client, &operation) {
            Box::pin(self.submit_override(client, operation, deadline)).left_future()
        } else {
            self.node.submit_as(client.sender(), operation, deadline).right_future()
        }
    }

    /// For a release on a stream, which must be submitted even if the client then closes the connection.
    pub(crate) fn spawn_audited(
        self: &Arc<Self>,
        client: ClientContext,
        operation: Operation,
        deadline: Instant,
    ) -> impl Future<Output = SubmitReply> + use<> {
        let context = Arc::clone(self);
        let task = runtime::spawn(async move { context.submit_override(&client, operation, deadline).await });
        async { task.await.unwrap_or(Err(SubmitError::OutcomeUnknown)) }
    }

    async fn submit_override(&self, client: &ClientContext, operation: Operation, deadline: Instant) -> SubmitReply {
        let audits = self.begin_override_audits(client, &operation, deadline).await?;
        let tokens = tokens_by_position(&operation);
        let submitted = self.node.submit_as(client.sender(), operation, deadline).await;
        for (token, audit) in audits {
            // A command may name a token more than once, or cover all grants of a lease without naming any.
            let is_named = tokens.contains(&Some(token));
            let concerns_token = |position: usize| !is_named || tokens.get(position) == Some(&Some(token));
            audit.finish_override(check_effect(&submitted, concerns_token));
        }
        submitted
    }

    /// Starts one audit record for each lock of another principal, unless the client may not act on such locks.
    pub(in crate::calls) async fn begin_override_audits(
        &self,
        client: &ClientContext,
        operation: &Operation,
        deadline: Instant,
    ) -> Result<Vec<(FencingToken, AuditGuard)>, SubmitError> {
        if self.is_confined(&self.node.state(), client) {
            return self.check_ownership(client, operation, deadline).await.map(|()| Vec::new());
        }
        let find = || self.node.state().foreign_grants(client.principal.as_ref(), operation);
        // The grant may be in an entry that this node has not applied yet. Usually, it is the client's own.
        self.node.wait_for_own_writes(deadline).await;
        if find().is_none_or(|grants| !grants.is_empty()) {
            self.node.wait_for_catch_up(deadline).await?;
        }
        let call = call_name(operation);
        let begin =
            |grant: ForeignGrant| (grant.token, self.begin_audit(*client, AuditAction::OverrideOwner { call, grant }));
        Ok(find().unwrap_or_default().into_iter().map(begin).collect())
    }
}

fn call_name(operation: &Operation) -> &'static str {
    match operation {
        Operation::CloseLease(_) => "close_lease",
        Operation::CancelAcquire(_) => "cancel",
        Operation::UpdateGrant(_) => "update",
        Operation::Renew(_) | Operation::ConditionalRenew(_) => "set_ttl",
        Operation::Acquire(_) => "convert",
        _ => "release",
    }
}

/// Returns the token that each item of a release or renewal names. The outcome has the same order.
fn tokens_by_position(operation: &Operation) -> Vec<Option<FencingToken>> {
    match operation {
        Operation::Release(release) => release.locks.iter().map(|lock| Some(lock.token)).collect(),
        Operation::Renew(renew) | Operation::ConditionalRenew(ConditionalRenew { renew, .. }) => {
            renew.leases.iter().map(|renewal| renewal.exact_for_token).collect()
        }
        _ => Vec::new(),
    }
}

/// `concerns` selects the items of a release or renewal by their position.
fn check_effect(submitted: &SubmitReply, concerns: impl Fn(usize) -> bool) -> CallResult<bool> {
    Ok(match submitted.clone().and_then(SubmitOutcome::into_certain)? {
        Outcome::Rejected(rejection) => return Err(CallError::from(rejection)),
        Outcome::Released(locks) => locks.iter().enumerate().any(|(at, lock)| concerns(at) && lock.released),
        Outcome::LeaseClosed(lease) => lease.closed,
        Outcome::Cancelled(cancelled) => cancelled == CancelOutcome::GrantReleased,
        Outcome::GrantUpdated(update) => matches!(update, SetValueOutcome::Set { .. }),
        Outcome::Renewed(leases) => {
            leases.iter().enumerate().any(|(at, lease)| concerns(at) && matches!(lease, RenewOutcome::Alive { .. }))
        }
        _ => true,
    })
}
