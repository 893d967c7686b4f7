//! Cancels the waiters of an owner for good (RULES.md, M150 and M151).

use leasehold_consensus::ReadPacer;
use leasehold_proto::v1;
use leasehold_state_machine::{
    CANCELLED_WAITS_MAX, CancelWaits, LEVEL_CANCELLED_WAITS, Operation, Outcome, OwnedWait, Rejection, RequestId,
    RequestView, Role, validate as rules,
};

use super::LockCalls;
use crate::auth::ClientContext;
use crate::auth::audit::AuditAction;
use crate::calls::context::CallTiming;
use crate::error::{CallError, CallResult};
use crate::validate;

impl LockCalls {
    pub(crate) async fn cancel_waiters(
        &self,
        mut message: v1::CancelWaitersRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::CancelWaitersResponse> {
        self.context.check_health()?;
        message.namespace = validate::namespace(std::mem::take(&mut message.namespace))?;
        validate::lock_name("name", &message.name)?;
        rules::check_text("owner", &message.owner, usize::MAX)?;
        let audit = self.context.begin_audit(client, AuditAction::CancelWaiters(message.clone()));
        let cancelled = self.cancel_waits_of(&message, time, &client).await;
        audit.finish(cancelled, |response| match (response.cancelled, response.denied) {
            (0, 0) => "none_cancelled",
            (0, _) => "all_denied",
            (_, 0) => "done",
            _ => "some_denied",
        })
    }

    async fn cancel_waits_of(
        &self,
        message: &v1::CancelWaitersRequest,
        time: CallTiming,
        client: &ClientContext,
    ) -> CallResult<v1::CancelWaitersResponse> {
        self.context.prepare_read(false, time, client, &message.namespace).await?;
        let (permitted, denied): (Vec<_>, Vec<_>) =
            self.find_waits(message, client).await?.into_iter().partition(|wait| wait.is_permitted);
        let mut response = v1::CancelWaitersResponse { cancelled: 0, denied: denied.len() as u32 };
        // The end of the first waits can let others through, so the back of the queue goes first.
        for waits in permitted.rchunks(CANCELLED_WAITS_MAX) {
            let cancel = to_operation(message, waits);
            match self.context.submit_audited(client, cancel, time.deadline()).await?.into_certain()? {
                Outcome::WaitsCancelled(count) => response.cancelled += count,
                other => return Err(CallError::from_outcome(other, "CancelWaits")),
            }
        }
        Ok(response)
    }

    /// Returns the owner's waits in queue order.
    async fn find_waits(
        &self,
        message: &v1::CancelWaitersRequest,
        client: &ClientContext,
    ) -> CallResult<Vec<OwnedWait>> {
        let v1::CancelWaitersRequest { namespace, name, owner } = message;
        let (mut waits, mut pacer) = (Vec::new(), ReadPacer::default());
        for chunk_index in 0.. {
            {
                let state = self.context.state();
                client.check_role(&state, Role::Use, namespace)?;
                // Also without a waiter, so that a script does not come to rely on what the cluster cannot do.
                if state.level() < LEVEL_CANCELLED_WAITS {
                    return Err(
                        Rejection::FormatLevel { required: LEVEL_CANCELLED_WAITS, current: state.level() }.into()
                    );
                }
                let (principal, lock) = (client.principal.as_ref(), (namespace.as_str(), name.as_str()));
                let Some(found) = state.waits_of_owner_in_chunk(principal, lock, owner, chunk_index) else { break };
                waits.extend(found.into_iter().map(|mut wait| {
                    let cancel = to_operation(message, std::slice::from_ref(&wait));
                    wait.is_permitted &= !self.context.needs_ownership_check(&state, client, &cancel);
                    wait
                }));
            }
            pacer.record_chunk().await;
        }
        waits.sort_unstable();
        Ok(waits)
    }

    /// Fails if the wait of this request was cancelled for good. Its event has the same reason as that of a cleanup.
    pub(super) fn check_not_cancelled(&self, request: RequestId) -> CallResult<()> {
        match self.context.state().request_status(request) {
            RequestView::Cancelled(rejection) => Err(rejection.into()),
            _ => Ok(()),
        }
    }
}

fn to_operation(message: &v1::CancelWaitersRequest, waits: &[OwnedWait]) -> Operation {
    let requests = waits.iter().map(|wait| wait.request).collect();
    Operation::CancelWaits(CancelWaits { namespace: message.namespace.clone(), name: message.name.clone(), requests })
}
