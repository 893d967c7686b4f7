//! `Lock`, `Renew` and `Unlock`, which succeed only for yes. They add no lock rule: the node acts as the client of a
//! hold, and turns every state other than `held` into an error.
//!
//! Each call fails at once on a node that has lost its cluster (`ping`). A plain gRPC channel cannot move a pending
//! call, but it retries UNAVAILABLE on another node.

mod busy;
mod lock;
mod validity;

use std::time::Duration;

use leasehold_consensus::SubmitError;
use leasehold_proto::v1;
use leasehold_proto::v1::hold_response::State;
use leasehold_state_machine::{DenialReason, Wait};

pub(crate) use self::lock::LockOptions;
use self::validity::Validity;
use super::LockCalls;
use super::hold::end_hold_response;
use crate::auth::ClientContext;
use crate::calls::context::CallTiming;
use crate::error::{CallError, CallResult};
use crate::validate::{MutexHold, UnlockTarget};

impl LockCalls {
    /// Renews the hold of a handle.
    pub(crate) async fn renew_mutex(
        &self,
        message: v1::MutexRenewRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::MutexRenewResponse> {
        let (hold, token) = MutexHold::from_handle(&message.handle, client.address)?;
        self.context.ping()?;
        let renewal = hold.command(0, Wait::Try, Some(token));
        let validated = self.prepare_hold(&self.context.state(), renewal, Duration::ZERO, &client)?;
        let name = hold.lock.name;
        match self.run_hold(validated, time, client).await {
            // Below `LEVEL_LOCK_CALLS`, `apply` does not compare the token.
            Ok(State::Held(held)) if held.grants[0].token != token.0 => {
                Err(lost_error(Some(name), v1::LossReason::Unspecified, "", ""))
            }
            Ok(State::Held(held)) => {
                let validity = Validity::new(time.started_at(), time.started_at(), held.ttl_ms);
                if validity.left().is_zero() {
                    // The renewal took longer than the TTL, so it does not show that the lock is held now.
                    return Err(SubmitError::OutcomeUnknown.into());
                }
                Ok(v1::MutexRenewResponse {
                    renew_after_ms: validity.renew_after_ms(),
                    valid_for_ms: validity.valid_for_ms(),
                })
            }
            Ok(State::Lost(lost)) => Err(lost_error(Some(name), lost.reason(), &lost.note, "")),
            Ok(State::Waiting(_) | State::Refused(_)) => Err(CallError::UnexpectedOutcome { command: "Hold" }),
            // A handle repeats every field of the hold's first request, so the principal differs.
            Err(CallError::HoldMismatch) => {
                Err(client.denial_error(&self.context.state(), DenialReason::NotOwner).with_lock(Some(&name)))
            }
            Err(error) => Err(error),
        }
    }

    /// Ends the holds of a handle and a request id. The result is that of the handle, if there is one.
    pub(crate) async fn unlock_mutex(
        &self,
        message: v1::MutexUnlockRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::MutexUnlockResponse> {
        let UnlockTarget { request, grant, other_request } = UnlockTarget::new(&message.handle, &message.request_id)?;
        let (name, token) = grant.unzip();
        self.context.ping()?;
        let end = self.prepare_end_hold(request, token, message.exit_status, &client)?;
        let ended = end_hold_response(self.context.submit_audited(&client, end, time.deadline()).await)?;
        if let Some(request) = other_request {
            let end = self.prepare_end_hold(request, None, None, &client)?;
            end_hold_response(Box::pin(self.context.submit_audited(&client, end, time.deadline())).await)?;
        }
        if ended.released { Ok(v1::MutexUnlockResponse {}) } else { Err(lost_error(name, ended.reason(), "", "")) }
    }
}

/// `note` is the reason given for a force-release, or empty. `remedy` ends the message.
fn lost_error(name: Option<String>, reason: v1::LossReason, note: &str, remedy: &str) -> CallError {
    let cause = match reason {
        v1::LossReason::Expired => "it expired",
        v1::LossReason::Forced => "it was force-released",
        v1::LossReason::Unspecified => "the cluster has no record of it",
        _ => "it was released",
    };
    let cause = if note.is_empty() { format!("{cause}{remedy}") } else { format!("{cause} ({note}){remedy}") };
    CallError::LockLost { name, cause }
}
