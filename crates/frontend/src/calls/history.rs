//! The history of a lock.

use leasehold_proto::v1;
use leasehold_state_machine::LISTED_MAX;

use super::read::{passed, revision};
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::CallError;
use crate::{convert, validate};

impl Calls {
    /// The current and recent holders of a lock. Linearizable.
    pub(crate) async fn history(
        &self,
        message: v1::HistoryRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::HistoryResponse, CallError> {
        let namespace = validate::namespace(message.namespace)?;
        validate::lock_name("name", &message.name)?;
        let limit = validate::list_length("limit", message.limit)?;
        let clock = self.ready_to_read(false, time, &caller, &namespace).await?;
        let (lock, through) = {
            let state = self.readable(&caller, &namespace)?;
            let lock = state.lock_head(&namespace, &message.name, LISTED_MAX);
            (
                lock.unwrap_or_else(|| convert::free_lock(namespace, message.name)).later(passed(&state, clock)),
                revision(&state),
            )
        };
        // An entry becomes visible in the state just before its events reach the hub.
        self.node.applied().wait_for(|applied| *applied >= through).await.map_err(|_| CallError::Stopping)?;
        Ok(self.hub.history(&lock, through, limit).await)
    }
}
