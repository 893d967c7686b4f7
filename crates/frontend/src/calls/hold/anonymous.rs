//! Renews a hold that was acquired anonymously, after access tokens have become required (M92).
//!
//! `apply` denies every anonymous `Hold` command from then on, but still allows a `Renew` of the hold's lease.

use leasehold_consensus::{SubmitError, SubmitOutcome};
use leasehold_state_machine::{
    DenialReason, GrantOutcome, Operation, Outcome, Rejection, Renew, RenewLease, RenewOutcome, RequestView,
};

use super::HoldContext;
use crate::calls::admission::anonymous_grant;
use crate::calls::submit::{Submit, SubmitReply};
use crate::calls::{CallHandler, CallTiming};

impl HoldContext {
    /// Returns whether the result of a hold command must be passed to [`CallHandler::renew_anonymous_hold`].
    pub(crate) fn lacks_access_token(submitted: &SubmitReply) -> bool {
        matches!(submitted, Err(SubmitError::Denied(denial)) if denial.reason == DenialReason::TokenRequired)
    }
}

impl CallHandler {
    /// Returns the outcome that the hold command would have had, or `denied` if the client is not an anonymous holder.
    pub(crate) async fn renew_anonymous_hold(
        &self,
        hold: &HoldContext,
        denied: SubmitReply,
        time: CallTiming,
    ) -> SubmitReply {
        let catch_up = async || self.read_barrier(time).await.map_err(|_| SubmitError::OutcomeUnknown);
        catch_up().await?;
        let mut renewal = None;
        if let Some(GrantOutcome { lease, .. }) = self.matching_anonymous_grant(hold) {
            let leases = vec![RenewLease { lease, ttl_ms: Some(hold.ttl_ms), exact_for_token: None }];
            let renew = Operation::Renew(Renew { leases, all_or_nothing: false });
            match Submit::submit(&self.node, None, renew, time.deadline()).await {
                Ok(Outcome::Renewed(mut renewed)) => renewal = renewed.pop(),
                // The lease has just ended.
                Err(SubmitError::Denied(_)) => {}
                other => return other.map(SubmitOutcome::Certain),
            }
            // A live lease does not prove that the hold still has its grants (M96).
            catch_up().await?;
        }
        let outcome = match (self.node.state().request_status(hold.request), renewal) {
            (RequestView::Ended { outcome, .. }, _) if outcome.token.is_some() => Outcome::Ended(outcome),
            (RequestView::Granted { grant, .. }, Some(RenewOutcome::Alive { left_ms, .. })) => {
                Outcome::Granted(GrantOutcome { left_ms, ..grant })
            }
            (_, Some(RenewOutcome::TtlOutOfRange { min_ms, max_ms })) => Outcome::Rejected(Rejection::Invalid {
                field: "ttl_ms".into(),
                problem: format!("{} is not between {min_ms} and {max_ms}", hold.ttl_ms),
            }),
            _ => return denied,
        };
        Ok(SubmitOutcome::Certain(outcome))
    }

    fn matching_anonymous_grant(&self, hold: &HoldContext) -> Option<GrantOutcome> {
        let state = self.node.state();
        anonymous_grant(&state, hold.request).filter(|granted| {
            state.lease_target(granted.lease).0 == Some(&hold.namespace)
                && granted.grants.len() == hold.names.len()
                && granted.grants.iter().all(|grant| hold.names.contains(&grant.name))
        })
    }
}
