//! Operator endpoints that force-release a lock, cancel waiters or close a session.

use leasehold_json::{CancelJson, CloseSessionJson, ForceReleaseJson};
use leasehold_proto::v1;
use leasehold_state_machine::{LEVEL_ACCESS, LeaseId, Role};

use super::fields::JsonFields;
use super::{EndpointResult, LabeledResponse, RequestHandler};
use crate::auth::ClientContext;
use crate::error::CallError;
use crate::validate;

impl RequestHandler<'_> {
    pub(super) async fn force_release(&self, mut fields: JsonFields) -> EndpointResult {
        let message = v1::ForceReleaseRequest {
            namespace: validate::namespace(fields.take_string("namespace")?)?,
            name: fields.take_string("name")?,
            token: fields.take_u64("token")?.unwrap_or_default(),
            reason: fields.take_string("reason")?,
        };
        fields.finish()?;
        let operator = self.authorize_operator(Role::Admin, &message.namespace).await;
        let operator = operator.map_err(|error| error.with_lock(Some(&message.name)))?;
        let ended = self.calls.locks.force_release(message, self.timing, operator).await?;
        Ok(LabeledResponse::ok(&ForceReleaseJson::new(ended.released, ended.reason())))
    }

    pub(super) async fn cancel_waiters(&self, mut fields: JsonFields) -> EndpointResult {
        let message = v1::CancelWaitersRequest {
            namespace: validate::namespace(fields.take_string("namespace")?)?,
            name: fields.take_string("name")?,
            owner: fields.take_string("owner")?,
        };
        fields.finish()?;
        let operator = self.authorize_operator(Role::Use, &message.namespace).await;
        let operator = operator.map_err(|error| error.with_lock(Some(&message.name)))?;
        let v1::CancelWaitersResponse { cancelled, denied, .. } =
            self.calls.locks.cancel_waiters(message, self.timing, operator).await?;
        Ok(LabeledResponse::ok(&CancelJson { cancelled, denied }))
    }

    pub(super) async fn close_session(&self, mut fields: JsonFields) -> EndpointResult {
        let lease = fields.take_string("session")?;
        fields.finish()?;
        let namespace = self.session_namespace(validate::session_id("session", &lease)?).await?;
        let operator = self.authorize_operator(Role::Admin, &namespace).await?;
        let closed = self.calls.locks.close_lease(v1::CloseLeaseRequest { lease }, self.timing, operator).await?;
        Ok(LabeledResponse::ok(&CloseSessionJson { closed: closed.closed, grants_ended: closed.grants_ended }))
    }

    /// Rejects a client that lacks `role`. Over HTTP, ending what others hold or await always requires credentials,
    /// even if the cluster does not require tokens. Returns the context for the call.
    async fn authorize_operator(&self, role: Role, namespace: &str) -> Result<ClientContext, CallError> {
        let Self { calls, client, .. } = self;
        let check = || {
            let state = calls.context.state();
            match client.identity.principal {
                // A state that has not caught up with the log may be below this level, and accept any token.
                Some(_) if state.level() >= LEVEL_ACCESS => client.identity.check_role(&state, role, namespace),
                _ if client.has_console_password && !state.is_token_required() => Ok(()),
                _ => Err(CallError::OperatorRequired(role)),
            }
        };
        if client.identity.principal.is_some() && check().is_err() {
            // This node may not have applied the token's creation yet.
            calls.context.read_barrier(self.timing).await?;
        }
        check().map(|()| ClientContext { is_console_operator: client.has_console_password, ..client.identity })
    }

    /// Returns the namespace of a session, or an empty string if the session is not open.
    async fn session_namespace(&self, session: LeaseId) -> Result<String, CallError> {
        self.calls.context.read_barrier(self.timing).await?;
        let found = self.calls.context.state().get_session(session);
        Ok(found.map(|session| session.namespace).unwrap_or_default())
    }
}
