//! Opens sessions, which are leases that clients create explicitly. The `lease` module renews and closes them.

use leasehold_proto::v1;
use leasehold_state_machine::{OpenSession, Operation, Outcome, Rejection, Role};

use super::LockCalls;
use crate::auth::ClientContext;
use crate::calls::context::CallTiming;
use crate::error::{CallError, CallResult};
use crate::validate;

impl LockCalls {
    /// Opens a session. Also succeeds if an earlier attempt has already opened it.
    pub(crate) async fn open_session(
        &self,
        message: v1::OpenSessionRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::OpenSessionResponse> {
        self.context.check_health()?;
        let namespace = validate::namespace(message.namespace.clone())?;
        let limits = self.context.limits(&namespace);
        let open: OpenSession = validate::open_session_request(message, namespace, &limits)?;
        self.statistics.count_call(&self.context.state(), &client, Role::Use, &open.namespace, []);
        let session = open.session;
        self.admit_session(session, time).await?;
        let open = Operation::OpenSession(open);
        match self.context.submit_audited(&client, open, time.deadline()).await?.into_certain()? {
            Outcome::SessionOpened(opened) => Ok(v1::OpenSessionResponse { ttl_ms: opened.left_ms }),
            Outcome::Rejected(Rejection::BodyMismatch) => Err(CallError::SessionMismatch { session }),
            other => Err(CallError::from_outcome(other, "OpenSession")),
        }
    }
}
