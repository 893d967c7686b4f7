//! Operator endpoints that force-release a lock or close a session.

use leasehold_json::{CloseSessionJson, ForceReleaseJson};
use leasehold_proto::v1;
use leasehold_state_machine::LeaseId;

use super::error::HttpError;
use super::fields::JsonFields;
use super::{LabeledResponse, RequestHandler};
use crate::error::CallError;
use crate::validate;

impl RequestHandler<'_> {
    pub(super) async fn force_release(&self, mut fields: JsonFields) -> Result<LabeledResponse, HttpError> {
        let message = v1::ForceReleaseRequest {
            namespace: validate::namespace(fields.take_string("namespace")?)?,
            name: fields.take_string("name")?,
            token: fields.take_u64("token")?.unwrap_or_default(),
            reason: fields.take_string("reason")?,
        };
        fields.finish()?;
        let authorized = self.client.authorize_operator(self.calls, &message.namespace, self.time).await;
        authorized.map_err(|error| error.with_lock(Some(&message.name)))?;
        let ended = self.calls.force_release(message, self.time, self.client.identity).await?;
        Ok(LabeledResponse::ok(&ForceReleaseJson::new(ended.released, ended.reason())))
    }

    pub(super) async fn close_session(&self, mut fields: JsonFields) -> Result<LabeledResponse, HttpError> {
        let lease = fields.take_string("session")?;
        fields.finish()?;
        let namespace = self.session_namespace(validate::session_id("session", &lease)?).await?;
        self.client.authorize_operator(self.calls, &namespace, self.time).await?;
        let closed = self.calls.close_lease(v1::CloseLeaseRequest { lease }, self.time, self.client.identity).await?;
        Ok(LabeledResponse::ok(&CloseSessionJson::new(closed.closed, closed.grants_ended)))
    }

    /// Returns the namespace of a session, or an empty string if the session is not open.
    async fn session_namespace(&self, session: LeaseId) -> Result<String, CallError> {
        self.calls.read_barrier(self.time).await?;
        let found = self.calls.node().state().session(session);
        Ok(found.map(|session| session.namespace).unwrap_or_default())
    }
}
