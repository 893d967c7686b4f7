//! Renews and closes leases, including sessions.

use leasehold_consensus::{SubmitError, SubmitOutcome};
use leasehold_proto::v1;
use leasehold_state_machine::{
    CloseLease, CloseLeaseOutcome, ConditionalRenew, DenialReason, LeaseId, LossReason, Operation, Outcome, Ownership,
    Renew, RenewLease, RenewOutcome,
};
use tokio::time::Instant;

use super::LockCalls;
use super::by_owner::CAS_ATTEMPTS_MAX;
use super::renewal_batcher::RenewResult;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, SubmitReply};
use crate::error::{CallError, CallResult, status};
use crate::{convert, validate};

impl LockCalls {
    /// Renews leases. An exact renewal sets the remaining TTL to exactly the requested value. Renewals that are neither
    /// exact nor all-or-nothing are batched with those of other clients.
    pub(crate) async fn renew(
        &self,
        message: v1::RenewRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::RenewResponse> {
        self.context.check_health()?;
        let leases = validate::renewals(&message.leases)?;
        self.statistics.count_renewal(&client, &leases);
        let is_single = message.leases.len() == 1;
        // The flag has no effect on a single lease.
        let all_or_nothing = message.all_or_nothing && !is_single;
        // Exact renewals are not batched. They need a higher format level, and their rejection must not affect other
        // clients.
        let exact = leases.iter().any(|lease| lease.exact_for_token.is_some());
        let count = leases.len();
        // The batcher shares one command among all anonymous clients, so it cannot deny one of them.
        let may_be_foreign = {
            let state = self.context.state();
            self.context.is_confined(&state, &client)
                && state.leases_ownership(leases.iter().map(|renewal| renewal.lease)) != Ownership::NoPrincipal
        };
        let renewed = if exact {
            self.renew_with_exact_ttl(&Renew { leases, all_or_nothing }, time, client).await
        } else if all_or_nothing {
            let renew = Operation::Renew(Renew { leases, all_or_nothing });
            let submitted = self.context.submit_audited(&client, renew, time.deadline()).await;
            let outcome = submitted.and_then(SubmitOutcome::into_certain).map_err(CallError::from);
            outcome.and_then(|outcome| renewal_results(outcome, count))
        } else if may_be_foreign {
            Box::pin(self.renew_after_ownership_check(leases, time, client)).await
        } else {
            self.renewal_batcher.renew(client.principal, leases, time.deadline()).await
        };
        let renewed = self.context.redact_renewal_results(&client, renewed, count)?;
        let mut is_audited = false;
        let mut results = Vec::with_capacity(renewed.len());
        for (i, (requested, renewed)) in message.leases.into_iter().zip(renewed).enumerate() {
            let mut result = v1::RenewedLease { lease: requested.lease, ..Default::default() };
            match renewed {
                RenewOutcome::Alive { left_ms, forced } => {
                    result.forced = forced;
                    result.alive = true;
                    result.ttl_ms = left_ms;
                }
                RenewOutcome::Skipped => {
                    result.alive = true;
                    result.untouched = true;
                }
                RenewOutcome::Gone { reason } => result.reason = convert::loss_reason(reason).into(),
                RenewOutcome::Denied => {
                    let error = self.not_owner_error(&client, validate::lease_id("lease", &result.lease)?);
                    if is_single {
                        return Err(error);
                    }
                    if !std::mem::replace(&mut is_audited, true) {
                        client.audit_if_denied(&error, "renew");
                    }
                    result.error = Some(status::to_stream_error(&error));
                }
                RenewOutcome::TtlOutOfRange { min_ms, max_ms } => {
                    let problem = format!("{} is not between {min_ms} and {max_ms}", requested.ttl_ms);
                    let error = CallError::invalid(format!("leases[{i}].ttl_ms"), problem);
                    if is_single {
                        return Err(error);
                    }
                    result.alive = true;
                    result.error = Some(status::to_stream_error(&error));
                }
            }
            results.push(result);
        }
        Ok(v1::RenewResponse { leases: results })
    }

    async fn renew_after_ownership_check(
        &self,
        leases: Vec<RenewLease>,
        time: CallTiming,
        client: ClientContext,
    ) -> RenewResult {
        let renew = Operation::Renew(Renew { leases: leases.clone(), all_or_nothing: false });
        self.context.check_ownership(&client, &renew, time.deadline()).await?;
        self.renewal_batcher.renew(client.principal, leases, time.deadline()).await
    }

    /// Builds the error for a client that tried to renew another principal's lease.
    pub(super) fn not_owner_error(&self, client: &ClientContext, lease: LeaseId) -> CallError {
        self.context.state().lease_denial(client.principal.as_ref(), DenialReason::NotOwner, lease).into()
    }

    /// Submits exact renewals that apply only if their leases still have the expected renewal counts. A delayed
    /// duplicate therefore has no effect, because the first copy or any later renewal has changed the count.
    pub(super) async fn submit_conditional_renew(
        &self,
        client: ClientContext,
        renew: Renew,
        expected_renewal_counts: Vec<u32>,
        deadline: Instant,
    ) -> SubmitReply {
        let operation =
            Operation::ConditionalRenew(ConditionalRenew { renew, renewal_counts: expected_renewal_counts });
        self.context.submit_audited(&client, operation, deadline).await
    }

    /// Submits exact renewals that are conditional on the renewal counts in the local state.
    async fn renew_if_unchanged(&self, renew: &Renew, time: CallTiming, client: ClientContext) -> SubmitReply {
        let expected_renewal_counts = {
            let state = self.context.state();
            renew.leases.iter().map(|renewal| state.renewal_count(renewal.lease)).collect()
        };
        self.submit_conditional_renew(client, renew.clone(), expected_renewal_counts, time.deadline()).await
    }

    /// Renews leases when at least one renewal is exact. Retries if other calls renew the same leases concurrently.
    async fn renew_with_exact_ttl(&self, renew: &Renew, time: CallTiming, client: ClientContext) -> RenewResult {
        self.context.wait_for_own_writes(time).await;
        if let SubmitOutcome::Certain(outcome) = self.renew_if_unchanged(renew, time, client).await? {
            let renewed = renewal_results(outcome, renew.leases.len())?;
            if !needs_retry(renew, &renewed) {
                return Ok(renewed);
            }
        }
        Ok(Box::pin(self.retry_renewal(renew, time, client)).await?)
    }

    /// Retries exact renewals. They may already have been applied, so every failure is reported as an unknown outcome.
    pub(super) async fn retry_renewal(
        &self,
        renew: &Renew,
        time: CallTiming,
        client: ClientContext,
    ) -> Result<Vec<RenewOutcome>, SubmitError> {
        for _ in 0..CAS_ATTEMPTS_MAX {
            if self.context.read_barrier(time).await.is_err() {
                break;
            }
            let submitted = self.renew_if_unchanged(renew, time, client).await;
            let Ok(SubmitOutcome::Certain(outcome) | SubmitOutcome::Ambiguous(outcome)) = submitted else { break };
            let Ok(renewed) = renewal_results(outcome, renew.leases.len()) else { break };
            if needs_retry(renew, &renewed) {
                continue;
            }
            if renewed.iter().any(|lease| matches!(lease, RenewOutcome::Denied | RenewOutcome::Skipped)) {
                break;
            }
            return Ok(renewed);
        }
        Err(SubmitError::OutcomeUnknown)
    }

    /// Returns whether a lease ended because it was closed.
    async fn was_lease_closed(&self, lease: LeaseId, time: CallTiming) -> CallResult<bool> {
        // The lease may have been closed, so the error must not claim that the call had no effect.
        self.context.read_barrier(time).await.map_err(|_| SubmitError::OutcomeUnknown)?;
        Ok(self.context.state().lease_end_reason(lease) == Some(LossReason::LeaseClosed))
    }

    /// Closes a lease or a session.
    pub(crate) async fn close_lease(
        &self,
        message: v1::CloseLeaseRequest,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<v1::CloseLeaseResponse> {
        self.context.check_health()?;
        let lease = validate::lease_id("lease", &message.lease)?;
        {
            let state = self.context.state();
            self.statistics.count_call_on(&state, &client, state.lease_target(lease));
        }
        let close = Operation::CloseLease(CloseLease { lease });
        let outcome = match self.context.submit_audited(&client, close, time.deadline()).await? {
            // An earlier attempt may have closed the lease. If so, the number of grants that it ended is unknown.
            SubmitOutcome::Ambiguous(Outcome::LeaseClosed(closed)) => {
                Outcome::LeaseClosed(CloseLeaseOutcome { closed: self.was_lease_closed(lease, time).await?, ..closed })
            }
            submitted => submitted.into_certain()?,
        };
        match outcome {
            Outcome::LeaseClosed(CloseLeaseOutcome { closed, grants_ended }) => {
                Ok(v1::CloseLeaseResponse { closed, grants_ended })
            }
            other => Err(CallError::from_outcome(other, "CloseLease")),
        }
    }
}

/// Extracts the results of a command that renews `count` leases.
pub(super) fn renewal_results(outcome: Outcome, count: usize) -> RenewResult {
    match outcome {
        Outcome::Renewed(renewed) if renewed.len() == count => Ok(renewed),
        other => Err(CallError::from_outcome(other, "Renew")),
    }
}

/// Returns whether a lease was skipped only because its renewal count had changed.
fn needs_retry(renew: &Renew, renewed: &[RenewOutcome]) -> bool {
    let is_failure = |result: &RenewOutcome| {
        matches!(result, RenewOutcome::Gone { .. } | RenewOutcome::TtlOutOfRange { .. } | RenewOutcome::Denied)
    };
    renewed.contains(&RenewOutcome::Skipped) && !(renew.all_or_nothing && renewed.iter().any(is_failure))
}
