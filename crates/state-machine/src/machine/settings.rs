//! Limits and the format level.

use super::state::StateMachine;
use crate::tables::own_limits::Own;
use crate::validate;
use crate::{
    ChangeLimits, Limit, LimitChange, LimitChanged, LimitRange, Limits, Outcome, Refusal, SetLevel, SetLimits,
};

impl StateMachine {
    pub(super) fn set_limits(&mut self, set: &SetLimits) -> Result<Outcome, Refusal> {
        check_limits(&set.limits)?;
        match &set.namespace {
            None => self.tables.header_mut().limits = set.limits.clone(),
            Some(namespace) => {
                validate::namespace(namespace)?;
                self.check_room_for_limits(namespace)?;
                self.tables.put_own_limits(namespace, Some(Own::All(Box::new(set.limits.clone()))));
            }
        }
        self.tables.note_new_limits();
        Ok(Outcome::Done)
    }

    /// Changes the named limits, and leaves the others as they are.
    pub(super) fn change_limits(&mut self, change: &ChangeLimits) -> Result<Outcome, Refusal> {
        check_changes(change)?;
        let before = self.limits_of(change.namespace.as_deref());
        match &change.namespace {
            None => {
                for LimitChange { limit, value } in &change.changes {
                    if let Some(value) = value {
                        limit.put(&mut self.tables.header_mut().limits, *value);
                    }
                }
            }
            Some(namespace) => {
                validate::namespace(namespace)?;
                let mut own = self.tables.limits_of_its_own(namespace);
                for LimitChange { limit, value } in &change.changes {
                    match value {
                        Some(value) => own.insert(*limit, *value),
                        None => own.remove(limit),
                    };
                }
                if !own.is_empty() {
                    self.check_room_for_limits(namespace)?;
                }
                self.tables.put_own_limits(namespace, (!own.is_empty()).then_some(Own::Some(own)));
            }
        }
        self.tables.note_new_limits();
        let now = self.limits_of(change.namespace.as_deref());
        let changed = |limit: Limit| LimitChanged { limit, before: limit.of(&before), now: limit.of(&now) };
        Ok(Outcome::LimitsChanged(change.changes.iter().map(|one| changed(one.limit)).collect()))
    }

    fn limits_of(&self, namespace: Option<&str>) -> Limits {
        namespace.map_or_else(|| self.tables.header().limits.clone(), |name| self.tables.limits(name).into_owned())
    }

    /// Refuses limits for one more namespace than there may be.
    fn check_room_for_limits(&self, namespace: &str) -> Result<(), Refusal> {
        let max = self.bounds.limited_namespaces_max;
        if self.tables.own_limits().find(namespace).is_none() && self.tables.own_limits().len() >= max {
            return Err(validate::limit_reached("limited_namespaces_max", max as u64));
        }
        Ok(())
    }

    pub(super) fn set_level(&mut self, set: &SetLevel) -> Result<Outcome, Refusal> {
        let level = self.tables.header().level;
        if set.level < level {
            return Err(Refusal::Level { needed: set.level, level });
        }
        self.tables.header_mut().level = set.level;
        Ok(Outcome::Done)
    }
}

fn check_limits(limits: &Limits) -> Result<(), Refusal> {
    if limits.ttl_ms_min == 0 {
        return Err(validate::invalid("limits.ttl_ms_min", "must be at least 1"));
    }
    if limits.ttl_ms_max < limits.ttl_ms_min {
        let problem = format!("must be at least ttl_ms_min, which is {}", limits.ttl_ms_min);
        return Err(validate::invalid("limits.ttl_ms_max", problem));
    }
    Ok(())
}

fn check_changes(change: &ChangeLimits) -> Result<(), Refusal> {
    let count = change.changes.len();
    if !(1..=Limit::ALL.len()).contains(&count) {
        let problem = format!("must name 1 to {} limits, not {count}", Limit::ALL.len());
        return Err(validate::invalid("changes", problem));
    }
    for (at, LimitChange { limit, value }) in change.changes.iter().enumerate() {
        let (name, LimitRange { lowest, highest, .. }) = (limit.name(), limit.range());
        let problem = match value {
            Some(value) if (lowest..=highest).contains(value) => continue,
            None if change.namespace.is_some() => continue,
            Some(value) => format!("{name} must be between {lowest} and {highest}, not {value}"),
            None => format!("{name} cannot be unset cluster-wide: specify a value"),
        };
        return Err(validate::invalid(format!("changes[{at}].value"), problem));
    }
    Ok(())
}
