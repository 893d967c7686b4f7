//! Commands that change the limits and the format level.

use super::state::StateMachine;
use crate::validate;
use crate::{ChangeLimits, Limit, LimitChange, LimitChangeOutcome, LimitRange, Limits, Outcome, Rejection, SetLevel};

impl StateMachine {
    /// Changes the specified limits and leaves the others unchanged.
    pub(super) fn change_limits(&mut self, change: &ChangeLimits) -> Result<Outcome, Rejection> {
        check_changes(change)?;
        let before = self.limits_of(change.namespace.as_deref());
        match &change.namespace {
            None => {
                for LimitChange { limit, value } in &change.changes {
                    if let Some(value) = value {
                        limit.set(&mut self.tables.header_mut().limits, *value);
                    }
                }
            }
            Some(namespace) => {
                validate::check_namespace(namespace)?;
                let mut overrides = self.tables.limit_overrides_of(namespace);
                for LimitChange { limit, value } in &change.changes {
                    match value {
                        Some(value) => overrides.insert(*limit, *value),
                        None => overrides.remove(limit),
                    };
                }
                if !overrides.is_empty() {
                    self.check_override_capacity(namespace)?;
                }
                self.tables.set_limit_overrides(namespace, overrides);
            }
        }
        self.tables.bump_limits_version();
        let after = self.limits_of(change.namespace.as_deref());
        let changed =
            |limit: Limit| LimitChangeOutcome { limit, old_value: limit.get(&before), new_value: limit.get(&after) };
        Ok(Outcome::LimitsChanged(change.changes.iter().map(|requested| changed(requested.limit)).collect()))
    }

    fn limits_of(&self, namespace: Option<&str>) -> Limits {
        namespace.map_or_else(|| self.tables.header().limits.clone(), |name| self.tables.limits(name).into_owned())
    }

    /// Fails if `namespace` has no overrides yet and the maximum number of namespaces with overrides has been reached.
    fn check_override_capacity(&self, namespace: &str) -> Result<(), Rejection> {
        let max = self.bounds.limited_namespaces_max;
        if self.tables.limit_overrides().find(namespace).is_none() && self.tables.limit_overrides().len() >= max {
            return Err(validate::limit_reached("limited_namespaces_max", max as u64));
        }
        Ok(())
    }

    pub(super) fn set_level(&mut self, set: &SetLevel) -> Result<Outcome, Rejection> {
        let current = self.tables.header().level;
        if set.level < current {
            return Err(Rejection::FormatLevel { required: set.level, current });
        }
        self.tables.header_mut().level = set.level;
        Ok(Outcome::Done)
    }
}

fn check_changes(change: &ChangeLimits) -> Result<(), Rejection> {
    let count = change.changes.len();
    if !(1..=Limit::ALL.len()).contains(&count) {
        let problem = format!("must name 1 to {} limits, not {count}", Limit::ALL.len());
        return Err(validate::invalid_field("changes", problem));
    }
    for (index, LimitChange { limit, value }) in change.changes.iter().enumerate() {
        let (name, LimitRange { min, max, .. }) = (limit.name(), limit.range());
        let problem = match value {
            Some(value) if (min..=max).contains(value) => continue,
            None if change.namespace.is_some() => continue,
            Some(value) => format!("{name} must be between {min} and {max}, not {value}"),
            None => format!("{name} cannot be unset cluster-wide: specify a value"),
        };
        return Err(validate::invalid_field(format!("changes[{index}].value"), problem));
    }
    Ok(())
}
