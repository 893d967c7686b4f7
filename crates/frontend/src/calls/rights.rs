//! Whom the cluster knows, who may change it, and what the audit calls them.

use leasehold_state_machine::{Denied, Principal, Role};

use super::{CallTime, Calls};
use crate::auth::audit::{Act, Begun};
use crate::auth::{Caller, is_known};
use crate::error::CallError;

/// Stands for the whole cluster where a right is asked for by namespace. Only the pattern `*` covers it.
pub(super) const WHOLE_CLUSTER: &str = "*";

impl Calls {
    /// Refuses a caller that has not proved the secret of the cluster, if there is one.
    pub(super) fn check_operator(&self, caller: &Caller) -> Result<(), CallError> {
        if self.options.security.is_some() { self.check_secret(caller) } else { Ok(()) }
    }

    /// Whether somebody has this token.
    pub(crate) async fn knows(&self, principal: &Principal, time: CallTime) -> bool {
        let has_it = || is_known(principal, &self.node.state());
        // This node may not know yet that the token was granted.
        has_it() || self.barrier(time).await.is_ok() && has_it()
    }

    /// Denies a client that lacks a role in a namespace. It catches up with the leader first if it would deny, because
    /// this node may not have applied a recent grant of access.
    pub(super) async fn authorize(
        &self,
        caller: &Caller,
        needed: Role,
        namespace: &str,
        time: CallTime,
    ) -> Result<(), CallError> {
        if caller.check(&self.node.state(), needed, namespace).is_ok() {
            return Ok(());
        }
        self.barrier(time).await?;
        caller.check(&self.node.state(), needed, namespace)
    }

    /// Notes that somebody begins to change the cluster.
    pub(super) fn begin_act(&self, caller: Caller, act: Act) -> Begun {
        let state = self.node.state();
        let name = caller.principal.as_ref().map(|principal| state.principal_name(principal).to_owned());
        let is_admin = caller.principal.is_some_and(|principal| match principal {
            Principal::Secret => true,
            Principal::Token(hash) => state.access_entry(&hash).is_some_and(|entry| entry.role == Role::Admin),
        });
        Begun::new(caller, name, is_admin, act)
    }

    /// Refuses a caller that has not proved the secret of the cluster.
    pub(super) fn check_secret(&self, caller: &Caller) -> Result<(), CallError> {
        match caller.principal {
            Some(Principal::Secret) => Ok(()),
            _ => Err(caller.denial(&self.node.state(), Denied::SecretNeeded)),
        }
    }
}
