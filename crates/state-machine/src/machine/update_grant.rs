//! Conditional updates of a grant, and their latches (RULES.md, M109 to M111).

use super::grant_lookup::GrantStatus;
use super::state::StateMachine;
use crate::tables::keys::LockKey;
use crate::{
    DeleteLatch, FencingToken, GrantChange, LATCH_NAME_BYTES_MAX, LATCH_TTL_MS_MAX, LEVEL_LOWERED_LIMITS, LatchView,
    Outcome, Rejection, SetValueOutcome, UpdateGrant, validate,
};

impl StateMachine {
    pub(super) fn update_grant(&mut self, update: &UpdateGrant) -> Result<SetValueOutcome, Rejection> {
        let UpdateGrant { namespace, name, token, change, latch, .. } = update;
        validate::check_existing_lock(namespace, name)?;
        if let GrantStatus::Ended(reason) = self.resolve_grant(namespace, name, *token)? {
            return Ok(SetValueOutcome::NotHeld { reason });
        }
        let details = &self.tables.grants().get(token).expect("a held token has a grant").details;
        let (version, next) = (details.version, update.version.saturating_add(1));
        if version != update.version {
            let is_resend = version == next
                && matches!(change, GrantChange::Keep { update_id: id @ 1.., .. } if *id == details.update_id);
            return Ok(if is_resend {
                SetValueOutcome::Set { version }
            } else {
                SetValueOutcome::Conflict { version }
            });
        }
        let latch = latch.as_ref().map(|latch| (LockKey::new(namespace, &latch.name), latch));
        if let Some((key, latch)) = &latch {
            validate::check_text("latch", &latch.name, LATCH_NAME_BYTES_MAX)?;
            if self.tables.live_latch(key).is_some() {
                return Err(validate::invalid_field("latch", "was already used: this unlock has taken effect before"));
            }
        }
        match change {
            GrantChange::Keep { update_id, value, ttl_ms } => {
                if value.len() > details.value.len() || self.level() < LEVEL_LOWERED_LIMITS {
                    validate::check_value(value, &self.tables.limits(namespace))?;
                }
                self.set_remaining_ttl(*token, *ttl_ms)?;
                self.replace_value(*token, next, value.clone(), *update_id);
            }
            GrantChange::Release => {
                self.release_grant(*token, GrantStatus::Held);
            }
        }
        if let Some((key, latch)) = latch {
            let until = self.now().plus_ms(latch.ttl_ms.min(LATCH_TTL_MS_MAX));
            self.tables.insert_latch(key, latch.result, until, self.bounds.latches_max);
        }
        Ok(SetValueOutcome::Set { version: next })
    }

    /// Counts as a renewal even without a TTL. The cancel of an aborted acquire therefore spares a grant that its
    /// client has since re-entered.
    fn set_remaining_ttl(&mut self, token: FencingToken, ttl_ms: Option<u64>) -> Result<(), Rejection> {
        let grant = self.tables.grants().get(&token).expect("a held token has a grant");
        let lease = &self.tables.lease_of(grant).value;
        if let Some(ttl_ms) = ttl_ms {
            self.check_renewal_ttl(lease, ttl_ms).map_err(|(min, max)| validate::ttl_out_of_range(ttl_ms, min, max))?;
        }
        let deadline = ttl_ms.map_or(lease.deadline, |ttl_ms| self.now().plus_ms(ttl_ms));
        self.tables.renew_lease(grant.slots.lease, ttl_ms.unwrap_or(lease.ttl_ms), deadline);
        Ok(())
    }

    /// The row stays until it expires, so that a delayed copy of the client's update is still rejected.
    pub(super) fn delete_latch(&mut self, latch: &DeleteLatch) -> Result<Outcome, Rejection> {
        validate::check_existing_lock(&latch.namespace, &latch.name)?;
        self.tables.mark_latch_deleted(&LockKey::new(&latch.namespace, &latch.name));
        Ok(Outcome::Done)
    }

    /// Returns a latch, unless it has expired or was deleted.
    #[must_use]
    pub fn get_latch(&self, namespace: &str, name: &str) -> Option<LatchView> {
        let latch = self.tables.live_latch(&LockKey::new(namespace, name))?;
        Some(LatchView { result: latch.result?, left_ms: self.now().ms_until(latch.until) })
    }
}
