//! `Renew`, which renews leases either independently or all-or-nothing.

use std::collections::BTreeSet;

use leasehold_state_machine::{
    ConditionalRenew, LEVEL_RENEWAL_COUNTS, LossReason, Outcome, RENEWALS_MAX, Renew, RenewLease, RenewOutcome,
};

use crate::{Model, invalid_field};

impl Model {
    /// Like `renew`, but skips stale exact renewals. An exact renewal (`exact_for_token`) can shorten a lease, and is
    /// stale if the lease has been renewed since the sender read its renewal count.
    pub(crate) fn renew_conditionally(&mut self, command: &ConditionalRenew) -> Outcome {
        let ConditionalRenew { renew, renewal_counts } = command;
        if renewal_counts.len() != renew.leases.len() {
            return invalid_field("seen");
        }
        let is_stale = |entry: &RenewLease, renewal_counts| {
            entry.exact_for_token.is_some() && self.renewal_count(entry.lease) != renewal_counts
        };
        let stale =
            (0..renewal_counts.len()).filter(|&index| is_stale(&renew.leases[index], renewal_counts[index])).collect();
        self.renew(renew, &stale)
    }

    /// `stale` contains the indexes of renewals that must have no effect.
    pub(crate) fn renew(&mut self, renew: &Renew, stale: &BTreeSet<usize>) -> Outcome {
        if renew.leases.len() > RENEWALS_MAX {
            return invalid_field("leases");
        }
        let lacks_ttl = |renewal: &RenewLease| renewal.exact_for_token.is_some() && renewal.ttl_ms.is_none();
        if let Some(index) = renew.leases.iter().position(lacks_ttl) {
            return invalid_field(format!("leases[{index}].ttl_ms"));
        }
        let mut renewed = Vec::new();
        for (index, renewal) in renew.leases.iter().enumerate() {
            if self.side_effect_budget > 0 {
                self.expire_lease_if_due(renewal.lease);
            }
            renewed.push(match self.renewal_failure(renewal) {
                Some(failure @ (RenewOutcome::Gone { .. } | RenewOutcome::Denied)) => failure,
                _ if stale.contains(&index) => RenewOutcome::Skipped,
                Some(invalid_ttl) => invalid_ttl,
                None if renew.all_or_nothing => RenewOutcome::Skipped,
                None => self.renew_one(renewal),
            });
        }
        if renew.all_or_nothing && stale.is_empty() && renewed.iter().all(|renewal| *renewal == RenewOutcome::Skipped) {
            // Use the TTLs that were validated, because a lease can be listed twice.
            let ttl_ms = |renewal: &RenewLease| renewal.ttl_ms.unwrap_or(self.tables.leases[&renewal.lease].ttl_ms);
            let validated = renew.leases.iter().map(|renewal| RenewLease { ttl_ms: Some(ttl_ms(renewal)), ..*renewal });
            renewed = validated.collect::<Vec<_>>().iter().map(|renewal| self.renew_one(renewal)).collect();
        }
        Outcome::Renewed(renewed)
    }

    pub(crate) fn renewal_failure(&self, renewal: &RenewLease) -> Option<RenewOutcome> {
        let Some(lease) = self.tables.leases.get(&renewal.lease) else {
            return Some(RenewOutcome::Gone { reason: self.lease_end_reason(renewal.lease) });
        };
        if lease.deadline < self.now {
            return Some(RenewOutcome::Gone { reason: Some(LossReason::Expired) });
        }
        if !self.may_renew(renewal.lease) {
            return Some(RenewOutcome::Denied);
        }
        if let Some(token) = renewal.exact_for_token
            && !lease.grants.contains(&token.0)
        {
            let lock = self.tables.lost_grants.lock_of_token(token.0);
            let reason = lock.and_then(|lock| self.loss_reason(lock, token.0));
            return Some(RenewOutcome::Gone { reason });
        }
        let limits = self.limits_of(&lease.namespace);
        let (min_ms, max_ms) = (limits.ttl_ms_min, limits.ttl_ms_max);
        let changed = renewal.ttl_ms.filter(|ttl_ms| *ttl_ms != lease.ttl_ms)?;
        (changed < min_ms || changed > max_ms).then_some(RenewOutcome::TtlOutOfRange { min_ms, max_ms })
    }

    pub(crate) fn renew_one(&mut self, renewal: &RenewLease) -> RenewOutcome {
        let lease = self.tables.leases.get_mut(&renewal.lease).expect("the lease is alive");
        lease.ttl_ms = renewal.ttl_ms.unwrap_or(lease.ttl_ms);
        lease.needs_confirmation = false;
        lease.recipients.insert(self.call.map(|call| call.id));
        lease.renewal_count = if self.level >= LEVEL_RENEWAL_COUNTS { lease.renewal_count + 1 } else { 1 };
        let forced = lease.forced_releases;
        let requested = self.now + lease.ttl_ms;
        let deadline = if renewal.exact_for_token.is_some() { requested } else { lease.deadline.max(requested) };
        self.tables.set_lease_deadline(renewal.lease, deadline);
        RenewOutcome::Alive { left_ms: deadline - self.now, forced }
    }
}
