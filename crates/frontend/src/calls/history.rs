//! The history of a lock.

use leasehold_proto::v1;
use leasehold_state_machine::LISTED_MAX;

use super::read::{applied_index, state_lag_ms};
use super::{CallHandler, CallTiming};
use crate::auth::ClientContext;
use crate::error::{CallError, CallResult};
use crate::{convert, validate};

impl CallHandler {
    /// Returns the current and recent holders of a lock. Linearizable.
    pub(crate) async fn history(
        &self,
        message: v1::HistoryRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::HistoryResponse> {
        let namespace = validate::namespace(message.namespace)?;
        validate::lock_name("name", &message.name)?;
        let limit = validate::item_count("limit", message.limit)?;
        let clock = self.prepare_read(false, time, &client, &namespace).await?;
        let (lock, read_index) = {
            let state = self.authorized_state(&client, &namespace)?;
            let lock = state.get_lock_truncated(&namespace, &message.name, LISTED_MAX);
            let lock = lock.unwrap_or_else(|| convert::free_lock_view(namespace, message.name));
            (lock.advanced_by(state_lag_ms(&state, clock)), applied_index(&state))
        };
        // An entry becomes visible in the state just before its events reach the event bus, so wait for the bus.
        self.node.watch_applied().wait_for(|applied| *applied >= read_index).await.map_err(|_| CallError::Stopping)?;
        Ok(self.event_bus.history(&lock, read_index, limit).await)
    }
}
