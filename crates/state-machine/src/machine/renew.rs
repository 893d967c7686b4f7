//! Renewals of leases and sessions.
//!
//! The outcomes of renewals and grants both report how many of the lease's grants have been force-released. A session
//! outlives a force-release, and the event can be lost if its stream breaks. If a keep-alive reported only that the
//! session is alive, the holder would keep relying on the lock, possibly beyond the lock delay. The client therefore
//! fetches its session when the count increases, or when a delayed response has a lower count than it has already seen.

use super::state::StateMachine;
use crate::containers::slab::SlotId;
use crate::tables::rows::Lease;
use crate::validate::{self, invalid_field};
use crate::{ConditionalRenew, FencingToken, LeaseId, LossReason, Outcome, Rejection, Renew, RenewLease, RenewOutcome};

/// A renewal that has passed validation and can be applied.
pub(super) struct ValidatedRenewal {
    /// Stays valid while other renewals are validated, because that removes only leases that are due.
    lease: SlotId,
    ttl_ms: u64,
    /// Whether the deadline may move earlier.
    may_shorten: bool,
}

impl StateMachine {
    /// Renews leases and sessions, either independently or all or nothing. Only an exact renewal (one with
    /// `exact_for_token`) can move a deadline earlier, so other renewals are harmless when delayed. `stale` flags the
    /// exact renewals whose lease has been renewed in the meantime; missing elements count as false.
    pub(super) fn renew(&mut self, renew: &Renew, stale: &[bool]) -> Result<Outcome, Rejection> {
        if !renew.leases.is_empty() {
            validate::check_renewals(&renew.leases)?;
        }
        let stale = stale.iter().copied().chain(std::iter::repeat(false));
        let renewals = renew.leases.iter().zip(stale);
        if !renew.all_or_nothing {
            let renew_one = |(renewal, stale)| match self.validate_renewal(renewal, stale) {
                Ok(renewal) => self.apply_renewal(&renewal),
                Err(outcome) => outcome,
            };
            return Ok(Outcome::Renewed(renewals.map(renew_one).collect()));
        }
        // Validate all renewals first and then apply them as validated, even if a lease is listed twice.
        let validated: Vec<_> = renewals.map(|(renewal, stale)| self.validate_renewal(renewal, stale)).collect();
        let skip_all = validated.iter().any(Result::is_err);
        let outcome = |validated: Result<ValidatedRenewal, RenewOutcome>| match validated {
            Err(outcome) => outcome,
            Ok(_) if skip_all => RenewOutcome::Skipped,
            Ok(renewal) => self.apply_renewal(&renewal),
        };
        Ok(Outcome::Renewed(validated.into_iter().map(outcome).collect()))
    }

    /// Like `renew`, but a renewal with `exact_for_token` has no effect if the lease's renewal count no longer matches
    /// `renewal_counts`.
    pub(super) fn renew_conditionally(&mut self, command: &ConditionalRenew) -> Result<Outcome, Rejection> {
        let ConditionalRenew { renew, renewal_counts } = command;
        if renewal_counts.len() != renew.leases.len() {
            return Err(invalid_field(
                "seen",
                format!("has {} entries for {} leases", renewal_counts.len(), renew.leases.len()),
            ));
        }
        // Compare all counts before renewing anything, because a lease may be listed twice.
        let is_stale = |(renewal, renewal_counts): (&RenewLease, &u32)| {
            renewal.exact_for_token.is_some() && self.renewal_count(renewal.lease) != *renewal_counts
        };
        let stale: Vec<bool> = renew.leases.iter().zip(renewal_counts).map(is_stale).collect();
        self.renew(renew, &stale)
    }

    pub(super) fn apply_renewal(&mut self, renewal: &ValidatedRenewal) -> RenewOutcome {
        let lease = self.tables.leases().value_at(renewal.lease);
        let (before, forced) = (lease.deadline, lease.force_release_count);
        let requested_deadline = self.now().plus_ms(renewal.ttl_ms);
        let deadline = if renewal.may_shorten { requested_deadline } else { requested_deadline.max(before) };
        self.tables.renew_lease(renewal.lease, renewal.ttl_ms, deadline);
        RenewOutcome::Alive { left_ms: self.now().ms_until(deadline), forced: forced.into() }
    }

    /// Validates a renewal. If it cannot be applied, returns its outcome as the error.
    pub(super) fn validate_renewal(
        &mut self,
        renewal: &RenewLease,
        stale: bool,
    ) -> Result<ValidatedRenewal, RenewOutcome> {
        let id = renewal.lease;
        if self.side_effects_left > 0 {
            self.expire_lease_if_due(id);
        }
        let Some(slot) = self.tables.leases().find(&id) else {
            return Err(RenewOutcome::Gone { reason: self.lease_end_reason(id) });
        };
        let lease = self.tables.leases().value_at(slot);
        if self.tables.is_due(lease.deadline) {
            // Leave the lease to regular expiry. A command may list thousands of leases, each with its own grants and
            // waits.
            return Err(RenewOutcome::Gone { reason: Some(LossReason::Expired) });
        }
        if !self.may_renew(id) {
            return Err(RenewOutcome::Denied);
        }
        if let Some(token) = renewal.exact_for_token
            && !self.is_attached_to(token, id)
        {
            return Err(RenewOutcome::Gone { reason: self.recorded_loss(token) });
        }
        if stale {
            return Err(RenewOutcome::Skipped);
        }
        let ttl_ms = renewal.ttl_ms.unwrap_or(lease.ttl_ms);
        self.check_renewal_ttl(lease, ttl_ms)
            .map_err(|(min_ms, max_ms)| RenewOutcome::TtlOutOfRange { min_ms, max_ms })?;
        Ok(ValidatedRenewal { lease: slot, ttl_ms, may_shorten: renewal.exact_for_token.is_some() })
    }

    /// Fails with the shortest and longest permitted TTL. The lease's existing TTL remains valid even if the limits
    /// have been lowered.
    #[inline]
    pub(super) fn check_renewal_ttl(&self, lease: &Lease, ttl_ms: u64) -> Result<(), (u64, u64)> {
        if ttl_ms == lease.ttl_ms { Ok(()) } else { self.check_changed_ttl(lease, ttl_ms) }
    }

    #[inline(never)]
    fn check_changed_ttl(&self, lease: &Lease, ttl_ms: u64) -> Result<(), (u64, u64)> {
        let limits = self.tables.limits(self.tables.namespace_of(lease));
        validate::check_ttl(ttl_ms, &limits).map_err(|_| (limits.ttl_ms_min, limits.ttl_ms_max))
    }

    fn is_attached_to(&self, token: FencingToken, lease: LeaseId) -> bool {
        self.tables.grants().get(&token).is_some_and(|grant| self.tables.lease_of(grant).key == lease)
    }
}
