//! Renews and closes leases, those of sessions too.

use leasehold_consensus::{SubmitError, Submitted};
use leasehold_proto::v1;
use leasehold_state_machine::{
    CloseLease, Closed, Denied, LEVEL_RENEWALS, LeaseId, LossReason, Operation, Outcome, Renew, RenewSeen, Renewed,
};
use tokio::time::Instant;

use super::by_owner::LOOKS_MAX;
use super::{CallTime, Calls};
use crate::caller::Caller;
use crate::{CallError, convert, status, validate};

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
            self.renew_exactly(Renew { leases, all_or_nothing }, time, caller).await
        } else if all_or_nothing {
            self.renew_alone(caller, Operation::Renew(Renew { leases, all_or_nothing }), count, time.deadline()).await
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

    /// Renews so many leases with a command of their own.
    async fn renew_alone(
        &self,
        caller: Caller,
        operation: Operation,
        count: usize,
        deadline: Instant,
    ) -> Result<Vec<Renewed>, CallError> {
        match self.node.submit_for(caller.principal, operation, deadline).await?.outcome {
            Outcome::Renewed(renewed) if renewed.len() == count => Ok(renewed),
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(CallError::ForeignOutcome { command: "Renew" }),
        }
    }

    /// Carries out exact renewals, unless their leases were renewed since they were `seen`. So a copy that comes late
    /// does nothing: the first one, or what others were promised since, counts as a renewal.
    pub(super) async fn renew_seen(
        &self,
        caller: Caller,
        renew: Renew,
        seen: Vec<u32>,
        deadline: Instant,
    ) -> Result<Vec<Renewed>, CallError> {
        let (count, counted) = (renew.leases.len(), self.node.state().level() >= LEVEL_RENEWALS);
        let operation = if counted { Operation::RenewSeen(RenewSeen { renew, seen }) } else { Operation::Renew(renew) };
        self.renew_alone(caller, operation, count, deadline).await
    }

    /// Carries out renewals of which some are exact. If others renew the same leases meanwhile, it looks again, as long
    /// as its caller waits.
    async fn renew_exactly(&self, renew: Renew, time: CallTime, caller: Caller) -> Result<Vec<Renewed>, CallError> {
        for look in 0..=LOOKS_MAX {
            // After the first time something may have been done, so an error must not say that nothing was.
            let told = |error| if look == 0 { error } else { CallError::from(SubmitError::FateUnknown) };
            if look > 0 {
                self.barrier(time).await.map_err(told)?;
            }
            let seen = {
                let state = self.node.state();
                renew.leases.iter().map(|renewal| state.renewals(renewal.lease)).collect()
            };
            let renewed = self.renew_seen(caller, renew.clone(), seen, time.deadline()).await.map_err(told)?;
            let fails =
                |one: &Renewed| matches!(one, Renewed::Gone { .. } | Renewed::TtlOutOfRange { .. } | Renewed::Denied);
            if !renewed.contains(&Renewed::Untouched) || renew.all_or_nothing && renewed.iter().any(fails) {
                return Ok(renewed);
            }
        }
        Err(SubmitError::FateUnknown.into())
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
        let submitted = self.node.submit_for(caller.principal, close, time.deadline());
        let Submitted { outcome, repeated } = submitted.await?;
        match outcome {
            Outcome::Closed(Closed { closed, grants_ended }) => {
                // A leader went away before it answered, and the command was sent again. The first send may have closed
                // the lease. How many grants that ended is not known.
                let closed = closed || repeated && self.was_closed(lease, time).await?;
                Ok(v1::CloseLeaseResponse { closed, grants_ended })
            }
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(CallError::ForeignOutcome { command: "CloseLease" }),
        }
    }
}
