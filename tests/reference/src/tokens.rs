//! The commands that identify a grant by its token: `Release`, `SetValue` and `ForceRelease`.

use std::collections::BTreeSet;

use bytes::Bytes;
use leasehold_state_machine::{
    EventKind, FencingToken, ForceRelease, LEVEL_RELEASED_TOKENS, LEVEL_REPORTED_SUCCESS, LEVEL_RESERVATION_RECORDS,
    LossReason, NAMESPACE_BYTES_MAX, Outcome, RELEASES_MAX, REQUEST_RETENTION_MS, Rejection, Release, ReleaseOutcome,
    SetValue, SetValueOutcome,
};

use crate::Model;
use crate::rows::LockKey;
use crate::validate::{InvalidFields, is_invalid_text};

impl Model {
    /// Rejects a token that was never issued or is known to belong to another lock.
    pub(crate) fn check_token_matches_lock(&self, key: &LockKey, token: u64) -> Result<(), Outcome> {
        let never_issued = token == 0 || token >= self.next_token;
        let belongs_to_other_lock = match self.tables.grants.get(&token) {
            Some(grant) => grant.lock != *key,
            None => self.tables.lost_grants.lock_of_token(token).is_some_and(|lock| lock != key),
        };
        if never_issued || belongs_to_other_lock {
            return Err(Outcome::Rejected(Rejection::WrongToken { token: FencingToken(token), name: key.1.clone() }));
        }
        Ok(())
    }

    /// Returns why a token is no longer current, if that is still on record.
    pub(crate) fn loss_reason(&self, key: &LockKey, token: u64) -> Option<LossReason> {
        let last = self.tables.lost_grants.get_by_lock(key).filter(|loss| loss.token == token).map(|loss| loss.reason);
        last.or_else(|| self.was_recently_released(token).then_some(LossReason::Released))
    }

    /// Returns whether the token's release is still on record. Log time is divided into 61 s buckets, and releases are
    /// kept for the current and the previous bucket.
    fn was_recently_released(&self, token: u64) -> bool {
        self.release_times
            .get(&token)
            .is_some_and(|at| self.now / REQUEST_RETENTION_MS - at / REQUEST_RETENTION_MS <= 1)
    }

    /// Expires the grant if it is overdue, and returns the outcome that releasing it would have.
    fn prepare_release(&mut self, key: &LockKey, token: u64) -> Result<ReleaseOutcome, Outcome> {
        self.expire_grant_if_due(token);
        self.check_token_matches_lock(key, token)?;
        let released = self.tables.grants.contains_key(&token);
        let reason = if released { None } else { self.loss_reason(key, token) };
        Ok(ReleaseOutcome { released, reason, still_held: false })
    }

    pub(crate) fn release_grant(&mut self, token: u64) {
        let sent = self.exit_status;
        let is_hold = self.tables.grants.get(&token).is_some_and(|grant| self.tables.leases[&grant.lease].is_hold);
        if is_hold && self.level >= LEVEL_REPORTED_SUCCESS {
            self.exit_status = Some(76);
        }
        self.end_grant(token, LossReason::Released, "");
        self.exit_status = sent;
        if self.level >= LEVEL_RELEASED_TOKENS {
            self.release_times.insert(token, self.now);
        }
    }

    pub(crate) fn release(&mut self, release: &Release) -> Outcome {
        if let Some(rejection) = self.reject_invalid_fields(&validate_release(release)) {
            return rejection;
        }
        let requested =
            || release.locks.iter().map(|lock| ((release.namespace.clone(), lock.name.clone()), lock.token.0));
        // Check all tokens in order before releasing any.
        let mut outcomes = Vec::new();
        for (key, token) in requested() {
            match self.prepare_release(&key, token) {
                Ok(outcome) => outcomes.push(outcome),
                Err(rejection) => return rejection,
            }
        }
        if release.all_or_nothing && outcomes.iter().any(|outcome| !outcome.released) {
            for outcome in &mut outcomes {
                outcome.still_held = std::mem::take(&mut outcome.released);
            }
        }
        for ((_, token), outcome) in requested().zip(&outcomes) {
            if outcome.released {
                self.release_grant(token);
            }
        }
        Outcome::Released(outcomes)
    }

    pub(crate) fn set_value(&mut self, set: &SetValue) -> Outcome {
        let mut invalid_fields = validate_lock_name(&set.namespace, &set.name);
        invalid_fields.add_if(set.value.len() > self.limits_of(&set.namespace).value_bytes_max as usize, "value");
        if let Some(rejection) = self.reject_invalid_fields(&invalid_fields) {
            return rejection;
        }
        let key = (set.namespace.clone(), set.name.clone());
        let token = set.token.0;
        self.expire_grant_if_due(token);
        if let Err(rejection) = self.check_token_matches_lock(&key, token) {
            return rejection;
        }
        let Some(grant) = self.tables.grants.get(&token) else {
            return Outcome::ValueSet(SetValueOutcome::NotHeld { reason: self.loss_reason(&key, token) });
        };
        let version = grant.version;
        if set.version.checked_add(1) == Some(version) && set.value == grant.value {
            // A resend of the change that produced this version.
            return Outcome::ValueSet(SetValueOutcome::Set { version });
        }
        if set.version != version {
            return Outcome::ValueSet(SetValueOutcome::Conflict { version });
        }
        Outcome::ValueSet(self.replace_value(token, &set.value, 0))
    }

    pub(crate) fn replace_value(&mut self, token: u64, value: &Bytes, update_id: u64) -> SetValueOutcome {
        let grant = self.tables.grants.get_mut(&token).expect("the token is current");
        grant.version += 1;
        grant.value = value.clone();
        grant.update_id = update_id;
        let ((namespace, name), version, lease) = (grant.lock.clone(), grant.version, grant.lease);
        let kind = EventKind::ValueSet { name, token: FencingToken(token), lease, version, value: value.clone() };
        self.emit(&namespace, kind);
        SetValueOutcome::Set { version }
    }

    pub(crate) fn force_release(&mut self, force: &ForceRelease) -> Outcome {
        let mut invalid_fields = validate_lock_name(&force.namespace, &force.name);
        let reason_bytes_max = self.limits_of(&force.namespace).reason_bytes_max as usize;
        invalid_fields.add_if(is_invalid_text(&force.reason, reason_bytes_max), "reason");
        if let Some(rejection) = self.reject_invalid_fields(&invalid_fields) {
            return rejection;
        }
        let key = (force.namespace.clone(), force.name.clone());
        let outcome = match self.prepare_release(&key, force.token.0) {
            Ok(outcome) => outcome,
            Err(rejection) => return rejection,
        };
        let period = self.now / REQUEST_RETENTION_MS;
        if self.tables.forced_reservations.get(&force.token.0).is_some_and(|forced_in| period <= forced_in + 1) {
            return Outcome::ForceReleased(ReleaseOutcome { reason: Some(LossReason::Forced), ..outcome });
        }
        if self.tables.reservations_of(&key).any(|(token, _)| token == force.token.0) {
            self.tables.remove_reservation(force.token.0);
            if self.level >= LEVEL_RESERVATION_RECORDS {
                self.tables.forced_reservations.insert(force.token.0, period);
            }
            return Outcome::ForceReleased(ReleaseOutcome { released: true, reason: None, still_held: false });
        }
        self.end_grant(force.token.0, LossReason::Forced, &force.reason);
        Outcome::ForceReleased(outcome)
    }
}

/// Validates the name of an existing lock. The configurable length limit does not apply, because a grant stays valid
/// after that limit is lowered.
pub(crate) fn validate_lock_name(namespace: &str, name: &str) -> InvalidFields {
    let mut invalid_fields = InvalidFields::default();
    invalid_fields.add_if(is_invalid_text(namespace, NAMESPACE_BYTES_MAX), "namespace");
    invalid_fields.add_if(is_invalid_text(name, usize::MAX), "name");
    invalid_fields
}

fn validate_release(release: &Release) -> InvalidFields {
    let mut invalid_fields = InvalidFields::default();
    invalid_fields.add_if(is_invalid_text(&release.namespace, NAMESPACE_BYTES_MAX), "namespace");
    invalid_fields.add_if(release.locks.is_empty() || release.locks.len() > RELEASES_MAX, "locks");
    let mut tokens = BTreeSet::new();
    for (index, lock) in release.locks.iter().enumerate() {
        // Single-lock releases use unindexed field names, as in the .proto.
        let field =
            |field: &str| if release.locks.len() == 1 { field.to_owned() } else { format!("locks[{index}].{field}") };
        invalid_fields.add_if(is_invalid_text(&lock.name, usize::MAX), field("name"));
        invalid_fields.add_if(!tokens.insert(lock.token), field("token"));
    }
    invalid_fields
}
