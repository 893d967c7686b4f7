//! `Renew`: each lease for itself, or all or none of them.

use std::collections::BTreeSet;

use leasehold_state_machine::{
    LEVEL_RENEWALS, LossReason, Outcome, RENEWALS_MAX, Renew, RenewLease, RenewSeen, Renewed,
};

use crate::{Model, invalid};

impl Model {
    /// An exact renewal is late if its lease was renewed since somebody looked at it.
    pub(crate) fn renew_seen(&mut self, command: &RenewSeen) -> Outcome {
        let RenewSeen { renew, seen } = command;
        if seen.len() != renew.leases.len() {
            return invalid("seen");
        }
        let mut late = BTreeSet::new();
        for (at, one) in renew.leases.iter().enumerate() {
            if one.exact.is_some() && self.renewals(one.lease) != seen[at] {
                late.insert(at);
            }
        }
        self.renew(renew, &late)
    }

    /// `late` are the places of renewals that must do nothing.
    pub(crate) fn renew(&mut self, renew: &Renew, late: &BTreeSet<usize>) -> Outcome {
        if renew.leases.len() > RENEWALS_MAX {
            return invalid("leases");
        }
        if let Some(at) = renew.leases.iter().position(|one| one.exact.is_some() && one.ttl_ms.is_none()) {
            return invalid(format!("leases[{at}].ttl_ms"));
        }
        let mut renewed = Vec::new();
        for (at, one) in renew.leases.iter().enumerate() {
            if self.side_effects_left > 0 {
                self.touch_lease(one.lease);
            }
            renewed.push(match self.cannot_renew(one) {
                Some(no @ (Renewed::Gone { .. } | Renewed::Denied)) => no,
                _ if late.contains(&at) => Renewed::Untouched,
                Some(obstacle) => obstacle,
                None if renew.all_or_nothing => Renewed::Untouched,
                None => self.renew_one(one),
            });
        }
        if renew.all_or_nothing && late.is_empty() && renewed.iter().all(|one| *one == Renewed::Untouched) {
            // As it was checked, because one lease may be named twice.
            let ttl_ms = |one: &RenewLease| one.ttl_ms.unwrap_or(self.tables.leases[&one.lease].ttl_ms);
            let looked_at = renew.leases.iter().map(|one| RenewLease { ttl_ms: Some(ttl_ms(one)), ..*one });
            renewed = looked_at.collect::<Vec<_>>().iter().map(|one| self.renew_one(one)).collect();
        }
        Outcome::Renewed(renewed)
    }

    pub(crate) fn cannot_renew(&self, one: &RenewLease) -> Option<Renewed> {
        let Some(lease) = self.tables.leases.get(&one.lease) else {
            return Some(Renewed::Gone { reason: self.lease_end(one.lease) });
        };
        if lease.deadline < self.now {
            return Some(Renewed::Gone { reason: Some(LossReason::Expired) });
        }
        if !self.may_renew(one.lease) {
            return Some(Renewed::Denied);
        }
        if let Some(token) = one.exact
            && !lease.grants.contains(&token.0)
        {
            let lock = self.tables.losses.lock_of(token.0);
            let reason = lock.and_then(|lock| self.why_lost(lock, token.0));
            return Some(Renewed::Gone { reason });
        }
        let limits = self.limits_of(&lease.namespace);
        let (min_ms, max_ms) = (limits.ttl_ms_min, limits.ttl_ms_max);
        let changed = one.ttl_ms.filter(|ttl_ms| *ttl_ms != lease.ttl_ms)?;
        (changed < min_ms || changed > max_ms).then_some(Renewed::TtlOutOfRange { min_ms, max_ms })
    }

    pub(crate) fn renew_one(&mut self, one: &RenewLease) -> Renewed {
        let lease = self.tables.leases.get_mut(&one.lease).expect("the lease is alive");
        lease.ttl_ms = one.ttl_ms.unwrap_or(lease.ttl_ms);
        lease.confirm = false;
        lease.renewals = if self.level >= LEVEL_RENEWALS { lease.renewals + 1 } else { 1 };
        let forced = lease.forced;
        let asked = self.now + lease.ttl_ms;
        let deadline = if one.exact.is_some() { asked } else { lease.deadline.max(asked) };
        self.tables.set_deadline(one.lease, deadline);
        Renewed::Alive { left_ms: deadline - self.now, forced }
    }
}
