//! Renewals of leases and sessions.
//!
//! A renewal tells how many grants of its lease were ended by force, and so does a grant. A session outlives such a
//! loss, and the event of it can be lost with its stream. If a keep-alive only said that the session is alive, the
//! holder would count on that lock, possibly for longer than the lock-delay. So the client looks its session up when
//! the count has grown, and when a late answer shows a lower count than it knows.

use super::state::StateMachine;
use crate::validate::{self, invalid};
use crate::{ConditionalRenew, FencingToken, LeaseId, LossReason, Outcome, Rejection, Renew, RenewLease, RenewOutcome};

/// A renewal that can be carried out.
pub(super) struct ValidatedRenewal {
    lease: LeaseId,
    ttl_ms: u64,
    /// Whether the deadline may move back.
    exact: bool,
}

impl StateMachine {
    /// Renews leases and sessions, each for itself, or all or none. A deadline never moves back, so a late renewal does
    /// no harm. Only a renewal that asks for an exact time can move it back. `late` says which of these find their
    /// lease renewed by others; where it is shorter, none.
    pub(super) fn renew(&mut self, renew: &Renew, stale: &[bool]) -> Result<Outcome, Rejection> {
        if !renew.leases.is_empty() {
            validate::renewals(&renew.leases)?;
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
        // Carries out what was checked, even if one lease is named twice.
        let validated: Vec<_> = renewals.map(|(renewal, stale)| self.validate_renewal(renewal, stale)).collect();
        let skip_all = validated.iter().any(Result::is_err);
        let outcome = |validated: Result<ValidatedRenewal, RenewOutcome>| match validated {
            Err(outcome) => outcome,
            Ok(_) if skip_all => RenewOutcome::Untouched,
            Ok(renewal) => self.apply_renewal(&renewal),
        };
        Ok(Outcome::Renewed(validated.into_iter().map(outcome).collect()))
    }

    /// The same, but an exact renewal does nothing if its lease was renewed since somebody looked at it.
    pub(super) fn renew_conditionally(
        &mut self,
        ConditionalRenew { renew, seen }: &ConditionalRenew,
    ) -> Result<Outcome, Rejection> {
        if seen.len() != renew.leases.len() {
            return Err(invalid("seen", format!("has {} entries for {} leases", seen.len(), renew.leases.len())));
        }
        // Looked up before any of them is renewed, because one lease may be named twice.
        let is_stale = |(renewal, seen): (&RenewLease, &u32)| {
            renewal.exact.is_some() && self.renewal_count(renewal.lease) != *seen
        };
        let stale: Vec<bool> = renew.leases.iter().zip(seen).map(is_stale).collect();
        self.renew(renew, &stale)
    }

    pub(super) fn apply_renewal(&mut self, renewal: &ValidatedRenewal) -> RenewOutcome {
        let lease = self.tables.leases().get(&renewal.lease).expect("a lease that can be renewed exists");
        let (before, forced) = (lease.deadline, lease.forced_releases);
        let requested_deadline = self.now().plus_ms(renewal.ttl_ms);
        let deadline = if renewal.exact { requested_deadline } else { requested_deadline.max(before) };
        self.tables.renew_lease(renewal.lease, renewal.ttl_ms, deadline);
        RenewOutcome::Alive { left_ms: self.now().ms_until(deadline), forced: forced.into() }
    }

    /// Checks a renewal. `Err`: its answer, if it cannot be carried out.
    pub(super) fn validate_renewal(
        &mut self,
        renewal: &RenewLease,
        stale: bool,
    ) -> Result<ValidatedRenewal, RenewOutcome> {
        let id = renewal.lease;
        if self.side_effects_left > 0 {
            self.expire_lease_if_due(id);
        }
        let Some(lease) = self.tables.leases().get(&id) else {
            return Err(RenewOutcome::Gone { reason: self.lease_end_reason(id) });
        };
        if self.tables.is_due(lease.deadline) {
            // It ends when its turn comes. A renewal may name thousands of leases, each with all that hangs on it.
            return Err(RenewOutcome::Gone { reason: Some(LossReason::Expired) });
        }
        if !self.may_renew(id) {
            return Err(RenewOutcome::Denied);
        }
        if let Some(token) = renewal.exact
            && !self.is_attached_to(token, id)
        {
            let lost = self.tables.losses().get_by_token(token);
            return Err(RenewOutcome::Gone { reason: lost.map(|(_, loss)| loss.reason) });
        }
        if stale {
            return Err(RenewOutcome::Untouched);
        }
        let ttl_ms = renewal.ttl_ms.unwrap_or(lease.ttl_ms);
        // A ttl that the lease already has stays valid when limits are lowered.
        if ttl_ms != lease.ttl_ms {
            let limits = self.tables.limits(self.tables.namespace_of(lease));
            if !(limits.ttl_ms_min..=limits.ttl_ms_max).contains(&ttl_ms) {
                return Err(RenewOutcome::TtlOutOfRange { min_ms: limits.ttl_ms_min, max_ms: limits.ttl_ms_max });
            }
        }
        Ok(ValidatedRenewal { lease: id, ttl_ms, exact: renewal.exact.is_some() })
    }

    fn is_attached_to(&self, token: FencingToken, lease: LeaseId) -> bool {
        self.tables.grants().get(&token).is_some_and(|grant| self.tables.lease_of(grant).key == lease)
    }
}
