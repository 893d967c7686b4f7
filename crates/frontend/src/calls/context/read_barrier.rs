//! How a call catches up with the leader before it reads the local state.

use leasehold_state_machine::{LogTime, Rejection, Role, StateMachine};
use parking_lot::RwLockReadGuard;

use super::CallContext;
use super::time::CallTiming;
use crate::auth::ClientContext;
use crate::error::{CallError, CallResult};

impl CallContext {
    /// Makes subsequent reads linearizable, and returns the leader's clock if the leader reported it. Fails if this
    /// node lags so far that it rejects calls, because another node can respond sooner.
    pub(crate) async fn read_barrier(&self, time: CallTiming) -> CallResult<Option<LogTime>> {
        self.check_health()?;
        tokio::select! {
            biased;
            reached = self.node.read_barrier(time.deadline()) => Ok(reached?),
            refused = self.health.wait_until_rejecting() => Err(refused),
        }
    }

    /// Waits until this node has applied the writes that it has acknowledged. This does not make reads linearizable.
    pub(crate) async fn wait_for_own_writes(&self, time: CallTiming) {
        tokio::select! {
            biased;
            () = self.node.wait_for_own_writes(time.deadline()) => {}
            // The next step of the call returns this error.
            _ = self.health.wait_until_rejecting() => {}
        }
    }

    /// Makes subsequent reads linearizable unless `stale` is set. Returns the leader's clock if the leader reported it.
    pub(in crate::calls) async fn prepare_read(
        &self,
        stale: bool,
        time: CallTiming,
        client: &ClientContext,
        namespace: &str,
    ) -> CallResult<Option<LogTime>> {
        // If a stale read would be denied, use the barrier: this node may not have applied the client's access grant
        // yet.
        if stale && self.authorized_state(client, namespace).is_ok() {
            return Ok(None);
        }
        let clock = self.read_barrier(time).await?;
        // A cluster that is being restored would otherwise appear empty.
        if self.node.state().cluster().is_none() {
            return Err(Rejection::NotBootstrapped.into());
        }
        Ok(clock)
    }

    /// Returns the state if the client may read `namespace`. The permission check and the read see the same state.
    pub(in crate::calls) fn authorized_state(
        &self,
        client: &ClientContext,
        namespace: &str,
    ) -> Result<RwLockReadGuard<'_, StateMachine>, CallError> {
        let state = self.node.state();
        client.check_role(&state, Role::Read, namespace)?;
        Ok(state)
    }
}

/// Returns how many milliseconds the leader's clock is ahead of the last applied entry. Views subtract this from
/// remaining TTLs, so that clients never rely on time that has already passed.
pub(crate) fn state_lag_ms(state: &StateMachine, clock: Option<LogTime>) -> u64 {
    clock.map_or(0, |clock| state.now().ms_until(clock))
}

pub(in crate::calls) fn applied_index(state: &StateMachine) -> u64 {
    state.last_applied().map_or(0, |entry| entry.index)
}
