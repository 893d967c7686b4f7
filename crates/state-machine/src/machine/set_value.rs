use super::grant_lookup::GrantStatus;
use super::state::StateMachine;
use crate::validate;
use crate::{EventKind, Outcome, Rejection, SetValue, SetValueOutcome};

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
        let (version, lease) = (grant.details.version, self.tables.lease_of(grant).key);
        let next = set.version.saturating_add(1);
        if version != set.version {
            let is_resend = version == next && grant.details.value == set.value;
            let outcome =
                if is_resend { SetValueOutcome::Set { version } } else { SetValueOutcome::Conflict { version } };
            return Ok(Outcome::ValueSet(outcome));
        }
        self.tables.set_value(set.token, next, &set.value);
        let (name, value) = (set.name.clone(), set.value.clone());
        let namespace = self.tables.intern_namespace(&set.namespace);
        self.emit_event(namespace, EventKind::ValueSet { name, token: set.token, lease, version: next, value });
        Ok(Outcome::ValueSet(SetValueOutcome::Set { version: next }))
    }
}
