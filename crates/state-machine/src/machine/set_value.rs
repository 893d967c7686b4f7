use bytes::Bytes;

use super::grant_lookup::GrantStatus;
use super::state::StateMachine;
use crate::validate;
use crate::{EventKind, FencingToken, Outcome, Rejection, SetValue, SetValueOutcome};

impl StateMachine {
    /// Replaces the value of a grant if the command specifies the current version. A repeated command finds its own
    /// value at the next version and succeeds.
    pub(super) fn set_value(&mut self, set: &SetValue) -> Result<Outcome, Rejection> {
        validate::check_existing_lock(&set.namespace, &set.name)?;
        validate::check_value(&set.value, &self.tables.limits(&set.namespace))?;
        if let GrantStatus::Ended(reason) = self.resolve_grant(&set.namespace, &set.name, set.token)? {
            return Ok(Outcome::ValueSet(SetValueOutcome::NotHeld { reason }));
        }
        let grant = self.tables.grants().get(&set.token).expect("a held token has a grant");
        let version = grant.details.version;
        let next = set.version.saturating_add(1);
        if version != set.version {
            let is_resend = version == next && grant.details.value == set.value;
            let outcome =
                if is_resend { SetValueOutcome::Set { version } } else { SetValueOutcome::Conflict { version } };
            return Ok(Outcome::ValueSet(outcome));
        }
        self.replace_value(set.token, next, set.value.clone(), 0);
        Ok(Outcome::ValueSet(SetValueOutcome::Set { version: next }))
    }

    pub(super) fn replace_value(&mut self, token: FencingToken, version: u64, value: Bytes, update_id: u64) {
        self.tables.set_value(token, version, &value, update_id);
        let grant = self.tables.grants().get(&token).expect("a held token has a grant");
        let (name, lease) = (self.tables.lock_of(grant).name().to_owned(), self.tables.lease_of(grant));
        let namespace = self.tables.namespace_of(&lease.value).clone();
        self.emit_event(namespace, EventKind::ValueSet { name, token, lease: lease.key, version, value });
    }
}
