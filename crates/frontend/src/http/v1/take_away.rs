//! Takes locks from their holders, for operators.

use leasehold_json::{ClosedJson, ForceReleaseJson};
use leasehold_proto::v1;
use leasehold_state_machine::LeaseId;

use super::error::HttpError;
use super::fields::Fields;
use super::{Answer, Handler};
use crate::error::CallError;
use crate::validate;

impl Handler<'_> {
    pub(super) async fn force_release(&self, mut fields: Fields) -> Result<Answer, HttpError> {
        let message = v1::ForceReleaseRequest {
            namespace: validate::namespace(fields.text("namespace")?)?,
            name: fields.text("name")?,
            token: fields.whole("token")?.unwrap_or_default(),
            reason: fields.text("reason")?,
        };
        fields.end()?;
        let checked = self.caller.check_operator(self.calls, &message.namespace, self.time).await;
        checked.map_err(|error| error.for_lock(Some(&message.name)))?;
        let ended = self.calls.force_release(message, self.time, self.caller.who).await?;
        Ok(Answer::ok(&ForceReleaseJson::new(ended.released, ended.reason())))
    }

    pub(super) async fn close_session(&self, mut fields: Fields) -> Result<Answer, HttpError> {
        let lease = fields.text("session")?;
        fields.end()?;
        let namespace = self.namespace_of(validate::session_id("session", &lease)?).await?;
        self.caller.check_operator(self.calls, &namespace, self.time).await?;
        let closed = self.calls.close_lease(v1::CloseLeaseRequest { lease }, self.time, self.caller.who).await?;
        Ok(Answer::ok(&ClosedJson::new(closed.closed, closed.grants_ended)))
    }

    /// The namespace of a session. One that is not open has none, and is nobody's.
    async fn namespace_of(&self, session: LeaseId) -> Result<String, CallError> {
        self.calls.barrier(self.time).await?;
        let found = self.calls.node().state().session(session);
        Ok(found.map(|session| session.namespace).unwrap_or_default())
    }
}
