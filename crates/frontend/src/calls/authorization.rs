//! Whom the cluster knows, who may change it, and what the audit calls them.

use leasehold_state_machine::{DenialReason, Principal, Role};

use super::{CallHandler, CallTiming};
use crate::auth::audit::{AuditAction, AuditGuard};
use crate::auth::{ClientContext, is_known_principal};
use crate::error::CallError;

/// Stands for the whole cluster where a right is asked for by namespace. Only the pattern `*` covers it.
pub(super) const WHOLE_CLUSTER: &str = "*";

impl CallHandler {
    /// Refuses a caller that has not proved the secret of the cluster, if there is one.
    pub(super) fn check_operator(&self, client: &ClientContext) -> Result<(), CallError> {
        if self.options.security.is_some() { self.check_secret(client) } else { Ok(()) }
    }

    /// Whether somebody has this token.
    pub(crate) async fn principal_exists(&self, principal: &Principal, time: CallTiming) -> bool {
        let exists = || is_known_principal(principal, &self.node.state());
        // This node may not know yet that the token was granted.
        exists() || self.read_barrier(time).await.is_ok() && exists()
    }

    /// Denies a client that lacks a role in a namespace. It catches up with the leader first if it would deny, because
    /// this node may not have applied a recent grant of access.
    pub(super) async fn authorize(
        &self,
        client: &ClientContext,
        required_role: Role,
        namespace: &str,
        time: CallTiming,
    ) -> Result<(), CallError> {
        if client.check_role(&self.node.state(), required_role, namespace).is_ok() {
            return Ok(());
        }
        self.read_barrier(time).await?;
        client.check_role(&self.node.state(), required_role, namespace)
    }

    /// Notes that somebody begins to change the cluster.
    pub(super) fn begin_audit(&self, client: ClientContext, action: AuditAction) -> AuditGuard {
        let state = self.node.state();
        let name = client.principal.as_ref().map(|principal| state.principal_name(principal).to_owned());
        let is_admin = client.principal.is_some_and(|principal| match principal {
            Principal::Secret => true,
            Principal::Token(hash) => state.access_entry(&hash).is_some_and(|entry| entry.role == Role::Admin),
        });
        AuditGuard::new(client, name, is_admin, action)
    }

    /// Refuses a caller that has not proved the secret of the cluster.
    pub(super) fn check_secret(&self, client: &ClientContext) -> Result<(), CallError> {
        match client.principal {
            Some(Principal::Secret) => Ok(()),
            _ => Err(client.denial_error(&self.node.state(), DenialReason::SecretNeeded)),
        }
    }
}
