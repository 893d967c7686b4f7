//! Renewals of leases and sessions.
//!
//! A renewal tells how many grants of its lease were ended by force, and so does a grant. A session outlives such a
//! loss, and the event of it can be lost with its stream. If a keep-alive only said that the session is alive, the
//! holder would count on that lock, possibly for longer than the lock-delay. So the client looks its session up when
//! the count has grown, and when a late answer shows a lower count than it knows.

use super::state::StateMachine;
use crate::validate::{self, invalid};
use crate::{FencingToken, LeaseId, LossReason, Outcome, Refusal, Renew, RenewLease, RenewSeen, Renewed};

/// A renewal that can be carried out.
pub(super) struct Renewal {
    lease: LeaseId,
    ttl_ms: u64,
    /// Whether the deadline may move back.
    exact: bool,
}

impl StateMachine {
    /// Renews leases and sessions, each for itself, or all or none. A deadline never moves back, so a late renewal does
    /// no harm. Only a renewal that asks for an exact time can move it back. `late` says which of these find their
    /// lease renewed by others; where it is shorter, none.
    pub(super) fn renew(&mut self, renew: &Renew, late: &[bool]) -> Result<Outcome, Refusal> {
        if !renew.leases.is_empty() {
            validate::renewals(&renew.leases)?;
        }
        let late = late.iter().copied().chain(std::iter::repeat(false));
        let renewals = renew.leases.iter().zip(late);
        if !renew.all_or_nothing {
            let one = |(renewal, late)| match self.renewal(renewal, late) {
                Ok(renewal) => self.perform(&renewal),
                Err(answer) => answer,
            };
            return Ok(Outcome::Renewed(renewals.map(one).collect()));
        }
        // Carries out what was checked, even if one lease is named twice.
        let looked: Vec<_> = renewals.map(|(renewal, late)| self.renewal(renewal, late)).collect();
        let spare = looked.iter().any(Result::is_err);
        let answer = |looked: Result<Renewal, Renewed>| match looked {
            Err(answer) => answer,
            Ok(_) if spare => Renewed::Untouched,
            Ok(renewal) => self.perform(&renewal),
        };
        Ok(Outcome::Renewed(looked.into_iter().map(answer).collect()))
    }

    /// The same, but an exact renewal does nothing if its lease was renewed since somebody looked at it.
    pub(super) fn renew_seen(&mut self, RenewSeen { renew, seen }: &RenewSeen) -> Result<Outcome, Refusal> {
        if seen.len() != renew.leases.len() {
            return Err(invalid("seen", format!("has {} entries for {} leases", seen.len(), renew.leases.len())));
        }
        // Looked up before any of them is renewed, because one lease may be named twice.
        let is_late =
            |(renewal, seen): (&RenewLease, &u32)| renewal.exact.is_some() && self.renewals(renewal.lease) != *seen;
        let late: Vec<bool> = renew.leases.iter().zip(seen).map(is_late).collect();
        self.renew(renew, &late)
    }

    pub(super) fn perform(&mut self, renewal: &Renewal) -> Renewed {
        let lease = self.tables.leases().get(&renewal.lease).expect("a lease that can be renewed exists");
        let (before, forced) = (lease.deadline, lease.forced);
        let asked = self.now().plus_ms(renewal.ttl_ms);
        let deadline = if renewal.exact { asked } else { asked.max(before) };
        self.tables.renew_lease(renewal.lease, renewal.ttl_ms, deadline);
        Renewed::Alive { left_ms: self.now().ms_until(deadline), forced: forced.into() }
    }

    /// Checks a renewal. `Err`: its answer, if it cannot be carried out.
    pub(super) fn renewal(&mut self, renewal: &RenewLease, late: bool) -> Result<Renewal, Renewed> {
        let id = renewal.lease;
        if self.side_effects_left > 0 {
            self.touch_lease(id);
        }
        let Some(lease) = self.tables.leases().get(&id) else {
            return Err(Renewed::Gone { reason: self.lease_end(id) });
        };
        if self.tables.is_due(lease.deadline) {
            // It ends when its turn comes. A renewal may name thousands of leases, each with all that hangs on it.
            return Err(Renewed::Gone { reason: Some(LossReason::Expired) });
        }
        if !self.may_renew(id) {
            return Err(Renewed::Denied);
        }
        if let Some(token) = renewal.exact
            && !self.hangs_on(token, id)
        {
            let lost = self.tables.losses().of_token(token);
            return Err(Renewed::Gone { reason: lost.map(|(_, loss)| loss.reason) });
        }
        if late {
            return Err(Renewed::Untouched);
        }
        let ttl_ms = renewal.ttl_ms.unwrap_or(lease.ttl_ms);
        // A ttl that the lease already has stays valid when limits are lowered.
        if ttl_ms != lease.ttl_ms {
            let limits = self.tables.limits(self.tables.namespace_of(lease));
            if !(limits.ttl_ms_min..=limits.ttl_ms_max).contains(&ttl_ms) {
                return Err(Renewed::TtlOutOfRange { min_ms: limits.ttl_ms_min, max_ms: limits.ttl_ms_max });
            }
        }
        Ok(Renewal { lease: id, ttl_ms, exact: renewal.exact.is_some() })
    }

    fn hangs_on(&self, token: FencingToken, lease: LeaseId) -> bool {
        self.tables.grants().get(&token).is_some_and(|grant| self.tables.lease_of(grant).key == lease)
    }
}
