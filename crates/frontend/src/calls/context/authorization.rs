//! Authorization checks for calls, and the entry point for auditing administrative actions.

use leasehold_state_machine::{DenialReason, Principal, Role};

use super::CallContext;
use super::time::CallTiming;
use crate::auth::audit::{AuditAction, AuditGuard};
use crate::auth::{ClientContext, is_known_principal};
use crate::error::{CallError, CallResult};

/// The namespace to check for cluster-wide permissions. Only the pattern `*` matches it.
pub(in crate::calls) const ALL_NAMESPACES: &str = "*";

impl CallContext {
    /// Requires the cluster secret, if one is configured.
    pub(in crate::calls) fn check_secret_if_set(&self, client: &ClientContext) -> CallResult<()> {
        if self.options.security.is_some() { self.check_secret(client) } else { Ok(()) }
    }

    pub(crate) async fn principal_exists(&self, principal: &Principal, time: CallTiming) -> bool {
        let exists = || is_known_principal(principal, &self.node.state());
        // This node may not have applied the creation of the token yet.
        exists() || self.read_barrier(time).await.is_ok() && exists()
    }

    /// Checks that a client has a role in a namespace. Catches up with the leader before denying, because this node may
    /// not have applied a recent access grant.
    pub(in crate::calls) async fn authorize(
        &self,
        client: &ClientContext,
        required_role: Role,
        namespace: &str,
        time: CallTiming,
    ) -> CallResult<()> {
        if client.check_role(&self.node.state(), required_role, namespace).is_ok() {
            return Ok(());
        }
        self.read_barrier(time).await?;
        client.check_role(&self.node.state(), required_role, namespace)
    }

    pub(in crate::calls) async fn authenticate_without_leader(
        &self,
        client: &ClientContext,
        time: CallTiming,
    ) -> CallResult<()> {
        if client.check_authenticated(&self.node.state()).is_err() {
            // This node may not have applied the creation of the token yet.
            self.read_barrier(time).await?;
            client.check_authenticated(&self.node.state())?;
        }
        Ok(())
    }

    /// Starts the audit record of an administrative action.
    pub(in crate::calls) fn begin_audit(&self, client: ClientContext, action: AuditAction) -> AuditGuard {
        let state = self.node.state();
        let name = client.principal.as_ref().map(|principal| state.principal_name(principal).to_owned());
        let is_admin = client.principal.is_some_and(|principal| match principal {
            Principal::ClusterSecret => true,
            Principal::Token(hash) => state.access_entry(&hash).is_some_and(|entry| entry.role == Role::Admin),
        });
        AuditGuard::new(client, name, is_admin, action)
    }

    /// Rejects a client that has not authenticated with the cluster secret.
    pub(in crate::calls) fn check_secret(&self, client: &ClientContext) -> CallResult<()> {
        match client.principal {
            Some(Principal::ClusterSecret) => Ok(()),
            _ if self.options.security.is_none() => Err(CallError::NoClusterSecret),
            _ => Err(client.denial_error(&self.node.state(), DenialReason::SecretRequired)),
        }
    }
}
