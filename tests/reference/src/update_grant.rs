//! `UpdateGrant` (M109).

use leasehold_state_machine::{
    GrantChange, LATCH_NAME_BYTES_MAX, LEVEL_LOWERED_LIMITS, LeaseId, Outcome, RenewLease, SetValueOutcome, UpdateGrant,
};

use crate::Model;
use crate::tokens::validate_lock_name;
use crate::validate::{InvalidFields, is_invalid_text};

impl Model {
    pub(crate) fn update_grant(&mut self, update: &UpdateGrant) -> Outcome {
        if let Some(rejection) = self.reject_invalid_fields(&validate_lock_name(&update.namespace, &update.name)) {
            return rejection;
        }
        let key = (update.namespace.clone(), update.name.clone());
        let token = update.token.0;
        self.expire_grant_if_due(token);
        if let Err(rejection) = self.check_token_matches_lock(&key, token) {
            return rejection;
        }
        let Some(grant) = self.tables.grants.get(&token) else {
            return Outcome::GrantUpdated(SetValueOutcome::NotHeld { reason: self.loss_reason(&key, token) });
        };
        let (version, lease) = (grant.version, grant.lease);
        if matches!(update.change, GrantChange::Keep { update_id, .. } if update_id != 0 && update_id == grant.update_id)
            && update.version.checked_add(1) == Some(version)
        {
            return Outcome::GrantUpdated(SetValueOutcome::Set { version });
        }
        if update.version != version {
            return Outcome::GrantUpdated(SetValueOutcome::Conflict { version });
        }
        if let Some(rejection) = self.reject_invalid_fields(&self.validate_change(update, lease)) {
            return rejection;
        }
        if let Some(latch) = &update.latch {
            self.store_latch(&update.namespace, latch);
        }
        let GrantChange::Keep { update_id, value, ttl_ms } = &update.change else {
            self.release_grant(token);
            return Outcome::GrantUpdated(SetValueOutcome::Set { version: version + 1 });
        };
        let deadline = self.tables.leases[&lease].deadline;
        self.renew_one(&RenewLease { lease, ttl_ms: *ttl_ms, exact_for_token: Some(update.token) });
        if ttl_ms.is_none() {
            self.tables.set_lease_deadline(lease, deadline);
        }
        Outcome::GrantUpdated(self.replace_value(token, value, *update_id))
    }

    fn validate_change(&self, update: &UpdateGrant, lease: LeaseId) -> InvalidFields {
        let limits = self.limits_of(&update.namespace);
        let mut fields = InvalidFields::default();
        if let GrantChange::Keep { value, ttl_ms, .. } = &update.change {
            let current_bytes =
                if self.level >= LEVEL_LOWERED_LIMITS { self.tables.grants[&update.token.0].value.len() } else { 0 };
            fields.add_if(value.len() > current_bytes.max(limits.value_bytes_max as usize), "value");
            // The current TTL stays valid after the limits have changed (M71).
            let changed = ttl_ms.filter(|ttl_ms| *ttl_ms != self.tables.leases[&lease].ttl_ms);
            fields.add_if(
                changed.is_some_and(|ttl_ms| ttl_ms < limits.ttl_ms_min || ttl_ms > limits.ttl_ms_max),
                "ttl_ms",
            );
        }
        if let Some(latch) = &update.latch {
            fields.add_if(is_invalid_text(&latch.name, LATCH_NAME_BYTES_MAX), "latch");
            fields.add_if(self.is_latch_name_in_use(&update.namespace, &latch.name), "latch");
        }
        fields
    }
}
