//! Calls for reentrant locks on the Redis port. Unlike an owner, a hold count can be stale on this node, so its
//! commands are conditional on the grant's version as well as its token (M109).

use std::time::Duration;

use leasehold_consensus::{SubmitError, SubmitOutcome};
use leasehold_state_machine::{
    DeleteLatch, ExclusiveHolder, GrantChange, LossReason, Operation, Outcome, Renew, RenewLease, RenewOutcome,
    SetLatch, SetValueOutcome, UpdateGrant,
};

use super::CasOutcome;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, Submit};
use crate::calls::locks::LockCalls;
use crate::calls::locks::lease::renewal_results;
use crate::error::{CallError, CallResult};

impl LockCalls {
    /// Returns `Conflict` only if no attempt took effect, because the caller then counts again.
    pub(crate) async fn update_if_current(
        &self,
        update: UpdateGrant,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<CasOutcome> {
        use SetValueOutcome::{Conflict, Set};
        self.context.check_health()?;
        let (is_release, next_version) = (update.change == GrantChange::Release, update.version.saturating_add(1));
        let latch = update.latch.clone().map(|latch| (update.namespace.clone(), latch));
        let operation = Operation::UpdateGrant(Box::new(update));
        match self.context.submit_audited(&client, operation, time.deadline()).await? {
            SubmitOutcome::Certain(Outcome::GrantUpdated(Set { .. })) => Ok(CasOutcome::Applied),
            SubmitOutcome::Certain(Outcome::GrantUpdated(_)) => Ok(CasOutcome::Conflict),
            SubmitOutcome::Certain(other) => Err(CallError::from_outcome(other, "UpdateGrant")),
            // An earlier attempt would have ended the grant, or been recognized by its update id.
            SubmitOutcome::Ambiguous(Outcome::GrantUpdated(Conflict { version }))
                if is_release || version <= next_version =>
            {
                Ok(CasOutcome::Conflict)
            }
            SubmitOutcome::Ambiguous(_) => {
                let (namespace, latch) = latch.ok_or(SubmitError::OutcomeUnknown)?;
                let outcome = Box::pin(self.outcome_from_latch(&namespace, &latch, time)).await;
                Ok(outcome.ok_or(SubmitError::OutcomeUnknown)?)
            }
        }
    }

    /// Determines whether an update took effect from its latch, whose name is unique to one unlock (M110).
    async fn outcome_from_latch(&self, namespace: &str, latch: &SetLatch, time: CallTiming) -> Option<CasOutcome> {
        self.context.read_barrier(time).await.ok()?;
        let stored = self.context.state().get_latch(namespace, &latch.name);
        if stored.is_some_and(|stored| stored.result == latch.result) {
            return Some(CasOutcome::Applied);
        }
        let may_have_expired = time.elapsed() >= Duration::from_millis(latch.ttl_ms);
        (!may_have_expired).then_some(CasOutcome::Conflict)
    }

    pub(crate) async fn delete_latch(
        &self,
        latch: DeleteLatch,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<()> {
        self.context.check_health()?;
        match Submit::submit(self.context.node(), client.sender(), Operation::DeleteLatch(latch), time.deadline())
            .await?
        {
            Outcome::Done => Ok(()),
            other => Err(CallError::from_outcome(other, "DeleteLatch")),
        }
    }

    /// Renews each lease independently, and never shortens one. The holders must come from a linearizable read.
    ///
    /// Redisson renews all locks of a process in one script. With `renew_if_current`, threads that lock and unlock in
    /// a loop would make every attempt conflict, until a long-held lock expired. Here, a lock that was released after
    /// the read counts as renewed just before its release.
    pub(crate) async fn renew_each(
        &self,
        holders: &[&ExclusiveHolder],
        ttl_ms: u64,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<CasOutcome> {
        self.context.check_health()?;
        let renewal =
            |held: &&ExclusiveHolder| RenewLease { lease: held.lease, ttl_ms: Some(ttl_ms), exact_for_token: None };
        let renew = Operation::Renew(Renew { leases: holders.iter().map(renewal).collect(), all_or_nothing: false });
        self.context.check_ownership(&client, &renew, time.deadline()).await?;
        let renewed = Submit::submit(self.context.node(), client.sender(), renew, time.deadline()).await?;
        let mut outcome = CasOutcome::Applied;
        for (result, holder) in renewal_results(renewed, holders.len())?.into_iter().zip(holders) {
            match result {
                RenewOutcome::Alive { .. } | RenewOutcome::Gone { reason: Some(LossReason::Released) } => {}
                RenewOutcome::Gone { .. } | RenewOutcome::Skipped => outcome = CasOutcome::Conflict,
                RenewOutcome::Denied => return Err(self.not_owner_error(&client, holder.lease)),
                RenewOutcome::TtlOutOfRange { min_ms, max_ms } => {
                    return Err(CallError::invalid("ttl_ms", format!("{ttl_ms} is not between {min_ms} and {max_ms}")));
                }
            }
        }
        Ok(outcome)
    }
}
