//! Renews a hold that was acquired anonymously, after access tokens became required or its client got one (M92).
//!
//! `apply` then rejects the `Hold` command, but still allows a `Renew` of the hold's lease.

use leasehold_consensus::{SubmitError, SubmitOutcome};
use leasehold_state_machine::{
    DenialReason, EndedOutcome, GrantOutcome, Operation, Outcome, Principal, Rejection, Renew, RenewLease,
    RenewOutcome, RequestView, validate,
};

use super::HoldContext;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, Submit, SubmitReply};
use crate::calls::locks::LockCalls;
use crate::calls::locks::admission::anonymous_grant;

impl HoldContext {
    /// Returns whether the result of a hold command must be passed to [`LockCalls::renew_anonymous_hold`].
    pub(crate) fn may_be_anonymous(&self, submitted: &SubmitReply, client: &ClientContext) -> bool {
        match submitted {
            Err(SubmitError::Denied(denial)) => denial.reason == DenialReason::TokenRequired,
            // The hash of a request includes its principal (M91).
            Ok(SubmitOutcome::Certain(Outcome::Rejected(Rejection::BodyMismatch))) => {
                self.names_token && matches!(client.principal, Some(Principal::Token(_)))
            }
            _ => false,
        }
    }
}

impl LockCalls {
    /// Returns the outcome that the hold command would have had, or `denied` if the hold is not anonymous.
    pub(crate) async fn renew_anonymous_hold(
        &self,
        hold: &HoldContext,
        denied: SubmitReply,
        time: CallTiming,
        client: &ClientContext,
    ) -> SubmitReply {
        let catch_up = async || self.context.read_barrier(time).await.map_err(|_| SubmitError::OutcomeUnknown);
        catch_up().await?;
        let mut renewal = None;
        if let Some(GrantOutcome { lease, .. }) = self.matching_anonymous_grant(hold) {
            let leases = vec![RenewLease { lease, ttl_ms: Some(hold.ttl_ms), exact_for_token: None }];
            let renew = Operation::Renew(Renew { leases, all_or_nothing: false });
            match Submit::submit(self.context.node(), client.sender(), renew, time.deadline()).await {
                Ok(Outcome::Renewed(mut renewed)) => renewal = renewed.pop(),
                // The lease has just ended.
                Err(SubmitError::Denied(_)) => {}
                other => return other.map(SubmitOutcome::Certain),
            }
            // A live lease does not prove that the hold still has its grants (M96).
            catch_up().await?;
        }
        let outcome = match (self.context.state().request_status(hold.request), renewal) {
            // Unlike `Outcome::Ended`, this omits the note of a force-release, which the client may not read.
            (RequestView::Ended { outcome: EndedOutcome { reason, token: Some(token) }, .. }, _) => {
                Outcome::Rejected(Rejection::NotHeld { token, name: hold.names[0].clone(), reason: Some(reason) })
            }
            (RequestView::Granted { grant, .. }, Some(RenewOutcome::Alive { left_ms, .. })) => {
                Outcome::Granted(GrantOutcome { left_ms, ..grant })
            }
            (_, Some(RenewOutcome::TtlOutOfRange { min_ms, max_ms })) => {
                Outcome::Rejected(validate::ttl_out_of_range(hold.ttl_ms, min_ms, max_ms))
            }
            _ => return denied,
        };
        Ok(SubmitOutcome::Certain(outcome))
    }

    fn matching_anonymous_grant(&self, hold: &HoldContext) -> Option<GrantOutcome> {
        let state = self.context.state();
        anonymous_grant(&state, hold.request).filter(|granted| {
            state.lease_target(granted.lease).0 == Some(&hold.namespace)
                && granted.grants.len() == hold.names.len()
                && granted.grants.iter().all(|grant| hold.names.contains(&grant.name))
        })
    }
}
