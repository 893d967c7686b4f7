//! Keeps the waiters for some locks from blocking the callers of others.
//!
//! A connection, a stream, a principal, the node and its memory each limit the calls that wait. A request for which one
//! of them has no room is sent as a try-lock, and fails with that limit's error only if its lock is busy.

use leasehold_state_machine::{Acquire, RequestView, Wait};

use super::LockCalls;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, WaitPermit};
use crate::error::{CallError, CallResult};
use crate::quota::WaitNeed;

/// Whether the API of a call has room for another wait. The error is boxed, because every acquire carries this.
#[derive(Debug, Default)]
pub(crate) struct WaitRoom(Option<Box<CallError>>);

impl WaitRoom {
    /// `permit` is the result of the API's own limit. The API must keep it until the call ends.
    pub(crate) fn of<T>(permit: &CallResult<T>) -> Self {
        Self(permit.as_ref().err().map(|error| Box::new(error.clone())))
    }

    pub(crate) fn is_available(&self) -> bool {
        self.0.is_none()
    }
}

impl LockCalls {
    /// Applies the limits of the API, the principal and the memory. The request must have been authorized: a denial
    /// takes a read barrier, during which the client would use the room of others.
    pub(super) fn try_reserve_wait(
        &self,
        room: &WaitRoom,
        client: &ClientContext,
        need: WaitNeed,
    ) -> CallResult<WaitPermit> {
        match &room.0 {
            Some(full) => Err(CallError::clone(full)),
            None => self.context.try_reserve_wait(client, need),
        }
    }

    /// Turns an admitted request that could not start its wait, because of `cause`, into a try-lock. Fails with `cause`
    /// if that would be denied, or would remove an earlier attempt from the queue.
    pub(super) async fn fall_back_to_try(
        &self,
        acquire: &mut Acquire,
        cause: &CallError,
        time: CallTiming,
    ) -> CallResult<()> {
        if matches!(cause, CallError::Stopping | CallError::Superseded { .. }) {
            return Err(cause.clone());
        }
        acquire.wait = Wait::Try;
        // An earlier attempt may have been queued through another node.
        let clock = self.context.read_barrier(time).await?;
        let state = self.context.state();
        let is_queued = matches!(state.request_status(acquire.request), RequestView::Waiting { .. });
        if is_queued || clock.is_some_and(|clock| state.precheck_try_lock(acquire, clock).is_some()) {
            return Err(cause.clone());
        }
        Ok(())
    }
}
