//! Renews and closes leases, those of sessions too.

use leasehold_consensus::{SubmitError, Submitted};
use leasehold_proto::v1;
use leasehold_state_machine::{
    CloseLease, Closed, Denied, LEVEL_RENEWALS, LeaseId, LossReason, Operation, Outcome, Renew, RenewSeen, Renewed,
};
use tokio::time::Instant;

use super::by_owner::LOOKS_MAX;
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::{CallError, status};
use crate::{convert, validate};

impl Calls {
    /// Renews leases. Those that are renewed one by one share a command with the renewals of other callers.
    pub(crate) async fn renew(
        &self,
        message: v1::RenewRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::RenewResponse, CallError> {
        self.check_health()?;
        let leases = validate::renewals(&message.leases)?;
        let alone = message.leases.len() == 1;
        // For one lease it makes no difference.
        let all_or_nothing = message.all_or_nothing && !alone;
        // An exact renewal needs a later format level. If it is refused, the renewals of other callers must not be.
        let exact = leases.iter().any(|lease| lease.exact.is_some());
        let count = leases.len();
        let renewed = if exact {
            self.renew_exactly(&Renew { leases, all_or_nothing }, time, caller).await
        } else if all_or_nothing {
            let renew = Operation::Renew(Renew { leases, all_or_nothing });
            let submitted = self.node.submit_for(caller.principal, renew, time.deadline()).await;
            submitted.and_then(Submitted::certain).map_err(CallError::from).and_then(|outcome| renewals(outcome, count))
        } else {
            self.renewals.renew(caller.principal, leases, time.deadline()).await
        };
        let renewed = self.mask_renewed(&caller, renewed, count)?;
        let mut is_audited = false;
        let mut answers = Vec::with_capacity(renewed.len());
        for (i, (asked, renewed)) in message.leases.into_iter().zip(renewed).enumerate() {
            let mut answer = v1::RenewedLease { lease: asked.lease, ..Default::default() };
            match renewed {
                Renewed::Alive { left_ms, forced } => {
                    answer.forced = forced;
                    answer.alive = true;
                    answer.ttl_ms = left_ms;
                }
                Renewed::Untouched => {
                    answer.alive = true;
                    answer.untouched = true;
                }
                Renewed::Gone { reason } => answer.reason = convert::loss_reason(reason).into(),
                Renewed::Denied => {
                    let error = self.not_owner(&caller, validate::lease_id("lease", &answer.lease)?);
                    if alone {
                        return Err(error);
                    }
                    if !std::mem::replace(&mut is_audited, true) {
                        caller.note(&error, "renew");
                    }
                    answer.error = Some(status::answer(&error));
                }
                Renewed::TtlOutOfRange { min_ms, max_ms } => {
                    let problem = format!("{} is not between {min_ms} and {max_ms}", asked.ttl_ms);
                    let error = CallError::invalid(format!("leases[{i}].ttl_ms"), problem);
                    if alone {
                        return Err(error);
                    }
                    answer.alive = true;
                    answer.error = Some(status::answer(&error));
                }
            }
            answers.push(answer);
        }
        Ok(v1::RenewResponse { leases: answers })
    }

    /// The error for a client that tried to renew a lease of another principal.
    pub(super) fn not_owner(&self, caller: &Caller, lease: LeaseId) -> CallError {
        self.node.state().lease_denial(caller.principal.as_ref(), Denied::NotOwner, lease).into()
    }

    /// Carries out exact renewals, unless their leases were renewed since they were `seen`. So a copy that comes late
    /// does nothing: the first one, or what others were promised since, counts as a renewal.
    pub(super) async fn renew_seen(
        &self,
        caller: Caller,
        renew: Renew,
        seen: Vec<u32>,
        deadline: Instant,
    ) -> Result<Submitted, SubmitError> {
        let counted = self.node.state().level() >= LEVEL_RENEWALS;
        let operation = if counted { Operation::RenewSeen(RenewSeen { renew, seen }) } else { Operation::Renew(renew) };
        self.node.submit_for(caller.principal, operation, deadline).await
    }

    /// Submits exact renewals on the condition that their leases have the renewal counts of this node's state.
    async fn renew_unchanged(&self, renew: &Renew, time: CallTime, caller: Caller) -> Result<Submitted, SubmitError> {
        let seen = {
            let state = self.node.state();
            renew.leases.iter().map(|renewal| state.renewals(renewal.lease)).collect()
        };
        self.renew_seen(caller, renew.clone(), seen, time.deadline()).await
    }

    /// Carries out renewals of which some are exact. Retries if other calls renew the same leases meanwhile.
    async fn renew_exactly(&self, renew: &Renew, time: CallTime, caller: Caller) -> Result<Vec<Renewed>, CallError> {
        self.await_own_writes(time).await;
        if let Submitted::Certain(outcome) = self.renew_unchanged(renew, time, caller).await? {
            let renewed = renewals(outcome, renew.leases.len())?;
            if !needs_retry(renew, &renewed) {
                return Ok(renewed);
            }
        }
        Ok(Box::pin(self.repeat_renewal(renew, time, caller)).await?)
    }

    /// Repeats exact renewals that may have been applied already, so every failure is an unknown outcome.
    pub(super) async fn repeat_renewal(
        &self,
        renew: &Renew,
        time: CallTime,
        caller: Caller,
    ) -> Result<Vec<Renewed>, SubmitError> {
        for _ in 0..LOOKS_MAX {
            if self.barrier(time).await.is_err() {
                break;
            }
            let submitted = self.renew_unchanged(renew, time, caller).await;
            let Ok(Submitted::Certain(outcome) | Submitted::Ambiguous(outcome)) = submitted else { break };
            let Ok(renewed) = renewals(outcome, renew.leases.len()) else { break };
            if needs_retry(renew, &renewed) {
                continue;
            }
            if renewed.iter().any(|lease| matches!(lease, Renewed::Denied | Renewed::Untouched)) {
                break;
            }
            return Ok(renewed);
        }
        Err(SubmitError::FateUnknown)
    }

    /// Whether a lease ended by being closed.
    async fn was_closed(&self, lease: LeaseId, time: CallTime) -> Result<bool, CallError> {
        // The lease may have been closed, so the error must not say that nothing was done.
        self.barrier(time).await.map_err(|_| SubmitError::FateUnknown)?;
        Ok(self.node.state().lease_end(lease) == Some(LossReason::LeaseClosed))
    }

    /// Ends a lease or a session.
    pub(crate) async fn close_lease(
        &self,
        message: v1::CloseLeaseRequest,
        time: CallTime,
        caller: Caller,
    ) -> Result<v1::CloseLeaseResponse, CallError> {
        self.check_health()?;
        let lease = validate::lease_id("lease", &message.lease)?;
        let close = Operation::CloseLease(CloseLease { lease });
        let outcome = match self.node.submit_for(caller.principal, close, time.deadline()).await? {
            // An earlier attempt may have closed the lease. How many grants that ended is not known.
            Submitted::Ambiguous(Outcome::Closed(closed)) => {
                Outcome::Closed(Closed { closed: self.was_closed(lease, time).await?, ..closed })
            }
            submitted => submitted.certain()?,
        };
        match outcome {
            Outcome::Closed(Closed { closed, grants_ended }) => Ok(v1::CloseLeaseResponse { closed, grants_ended }),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(CallError::ForeignOutcome { command: "CloseLease" }),
        }
    }
}

/// The results of a command that renews `count` leases.
pub(super) fn renewals(outcome: Outcome, count: usize) -> Result<Vec<Renewed>, CallError> {
    match outcome {
        Outcome::Renewed(renewed) if renewed.len() == count => Ok(renewed),
        Outcome::Refused(refusal) => Err(refusal.into()),
        _ => Err(CallError::ForeignOutcome { command: "Renew" }),
    }
}

/// Whether a lease was skipped only because its renewal count had changed.
fn needs_retry(renew: &Renew, renewed: &[Renewed]) -> bool {
    let fails = |one: &Renewed| matches!(one, Renewed::Gone { .. } | Renewed::TtlOutOfRange { .. } | Renewed::Denied);
    renewed.contains(&Renewed::Untouched) && !(renew.all_or_nothing && renewed.iter().any(fails))
}
