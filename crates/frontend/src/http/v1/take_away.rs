//! Takes locks from their holders, for operators.

use leasehold_json::{ClosedJson, ForceReleaseJson};
use leasehold_proto::v1;
use leasehold_state_machine::LeaseId;

use super::caller::HttpCaller;
use super::error::HttpError;
use super::fields::Fields;
use super::{Answer, Api};
use crate::calls::CallTime;
use crate::{CallError, validate};

impl Api {
    pub(super) async fn force_release(
        &self,
        mut fields: Fields,
        time: CallTime,
        caller: &HttpCaller,
    ) -> Result<Answer, HttpError> {
        let message = v1::ForceReleaseRequest {
            namespace: validate::namespace(fields.text("namespace")?)?,
            name: fields.text("name")?,
            token: fields.whole("token")?.unwrap_or_default(),
            reason: fields.text("reason")?,
        };
        fields.end()?;
        let checked = caller.check_operator(&self.calls, &message.namespace, time).await;
        checked.map_err(|error| error.for_lock(Some(&message.name)))?;
        let ended = self.calls.force_release(message, time, caller.who).await?;
        Ok(Answer::ok(&ForceReleaseJson::new(ended.released, ended.reason())))
    }

    pub(super) async fn close_session(
        &self,
        mut fields: Fields,
        time: CallTime,
        caller: &HttpCaller,
    ) -> Result<Answer, HttpError> {
        let lease = fields.text("session")?;
        fields.end()?;
        let namespace = self.namespace_of(validate::session_id("session", &lease)?, time).await?;
        caller.check_operator(&self.calls, &namespace, time).await?;
        let closed = self.calls.close_lease(v1::CloseLeaseRequest { lease }, time, caller.who).await?;
        Ok(Answer::ok(&ClosedJson::new(closed.closed, closed.grants_ended)))
    }

    /// The namespace of a session. One that is not open has none, and is nobody's.
    async fn namespace_of(&self, session: LeaseId, time: CallTime) -> Result<String, CallError> {
        self.calls.barrier(time).await?;
        let found = self.calls.node().state().session(session);
        Ok(found.map(|session| session.namespace).unwrap_or_default())
    }
}
