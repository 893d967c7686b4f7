//! On a node with TLS, anonymous clients may only read and use locks (RULES.md, M92).
//!
//! TLS is a setting of a node and not part of the state, so the node enforces this rule, and `apply` does not. A
//! command is therefore submitted only if it cannot affect a principal at any later log position. For example, a
//! lagging follower may receive the release of a token that the leader has just granted to a principal. The follower
//! does not find the token, so it catches up before it decides. A token that is still not issued then is denied,
//! because a principal could get it before the release is applied.

use leasehold_consensus::SubmitError;
use leasehold_state_machine::{DenialReason, LEVEL_ACCESS, Operation, Ownership, Principal, Role, StateMachine};
use tokio::time::Instant;

use super::CallContext;
use crate::auth::ClientContext;
use crate::error::CallResult;

impl CallContext {
    /// Returns whether this node has TLS, and the client has no credential that the node or `apply` verifies.
    pub(in crate::calls) fn is_confined(&self, state: &StateMachine, client: &ClientContext) -> bool {
        self.options.security.is_some()
            && match client.principal {
                _ if client.is_console_operator => false,
                None => true,
                // Below this level, `apply` accepts any token.
                Some(Principal::Token(_)) => state.level() < LEVEL_ACCESS,
                Some(Principal::ClusterSecret) => false,
            }
    }

    /// Rejects a confined client's call that requires the role `admin` in `namespace`. The caller or `apply` checks the
    /// role of any other client.
    pub(in crate::calls) fn check_may_administer(&self, client: &ClientContext, namespace: &str) -> CallResult<()> {
        let state = self.node.state();
        if !self.is_confined(&state, client) {
            return Ok(());
        }
        client.check_role(&state, Role::Admin, namespace)?;
        let name = "a client without a token".to_owned();
        let reason = DenialReason::MissingRole { needed: Role::Admin, namespace: namespace.to_owned(), name };
        Err(state.lock_denial(None, reason, (Some(namespace), None)).into())
    }

    /// Returns whether `operation` must pass [`Self::check_ownership`] before it is submitted.
    pub(in crate::calls) fn needs_ownership_check(
        &self,
        state: &StateMachine,
        client: &ClientContext,
        operation: &Operation,
    ) -> bool {
        self.is_confined(state, client) && state.ownership(operation) != Ownership::NoPrincipal
    }

    /// Denies a confined client's operation on anything that belongs to a principal.
    pub(in crate::calls) async fn check_ownership(
        &self,
        client: &ClientContext,
        operation: &Operation,
        deadline: Instant,
    ) -> Result<(), SubmitError> {
        let needs_check = || self.needs_ownership_check(&self.node.state(), client, operation);
        if needs_check() {
            // Usually, the client has just acquired the lock through this node.
            self.node.wait_for_own_writes(deadline).await;
        }
        if !needs_check() {
            return Ok(());
        }
        self.node.wait_for_catch_up(deadline).await?;
        let state = self.node.state();
        let denial = |reason| state.operation_denial(client.principal.as_ref(), reason, operation);
        check_caught_up(&state, state.ownership(operation))
            .map_err(|reason| SubmitError::Denied(Box::new(denial(reason))))
    }
}

/// Decides on a confined client's operation. `state` must include all entries from before the client's call.
pub(in crate::calls) fn check_caught_up(state: &StateMachine, ownership: Ownership) -> Result<(), DenialReason> {
    match ownership {
        Ownership::NoPrincipal | Ownership::UnknownId => Ok(()),
        Ownership::NotIssued | Ownership::Principal if state.is_token_required() => Err(DenialReason::TokenRequired),
        Ownership::NotIssued | Ownership::Principal => Err(DenialReason::NotOwner),
    }
}
