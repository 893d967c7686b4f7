//! Checks changes of limits.

use leasehold_proto::v1;
use leasehold_state_machine::{ClusterUse, Limit, LimitChange, LimitRange, Limits};

use crate::error::CallError;

/// The changes of a request. `namespace` tells whether they are for one. `fixed` are limits that nobody can change.
pub(crate) fn limit_changes(
    changes: &[v1::LimitChange],
    namespace: Option<&str>,
    fixed: &[ClusterUse],
) -> Result<Vec<LimitChange>, CallError> {
    if changes.is_empty() {
        return Err(CallError::invalid("changes", "must name at least one limit"));
    }
    let mut checked: Vec<LimitChange> = Vec::new();
    for change in changes {
        let limit = named(&change.name, fixed)?;
        if checked.iter().any(|earlier| earlier.limit == limit) {
            return Err(CallError::invalid(limit.name(), "appears twice in this request"));
        }
        // Builds may differ in the limits of a new cluster. So the log has the value.
        let default = || namespace.is_none().then(|| limit.of(&Limits::default()));
        let value = change.value.or_else(default);
        value.map_or(Ok(()), |value| in_range(limit, value))?;
        checked.push(LimitChange { limit, value });
    }
    Ok(checked)
}

fn named(name: &str, fixed: &[ClusterUse]) -> Result<Limit, CallError> {
    if let Some(limit) = Limit::ALL.into_iter().find(|limit| limit.name() == name) {
        return Ok(limit);
    }
    if let Some(fixed) = fixed.iter().find(|fixed| fixed.limit == name) {
        return Err(CallError::invalid(fixed.limit, format!("is fixed at {} and cannot be changed", fixed.max)));
    }
    let known = Limit::ALL.map(Limit::name).join(", ");
    Err(CallError::invalid("changes", format!("{name:?} is not a known limit; the limits are {known}")))
}

fn in_range(limit: Limit, value: u64) -> Result<(), CallError> {
    let LimitRange { lowest, below, highest, above } = limit.range();
    let problem = if lowest == highest && value != lowest {
        let why = if value < lowest { below } else { above };
        format!("{value} is not allowed; only {lowest} is supported: {why}")
    } else if value < lowest {
        format!("{value} is below the minimum of {lowest}: {below}")
    } else if value > highest {
        format!("{value} is above the maximum of {highest}: {above}")
    } else {
        return Ok(());
    };
    Err(CallError::invalid(limit.name(), problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXED: [ClusterUse; 1] = [ClusterUse { limit: "instances_max", used: 1, max: 9 }];

    fn change(name: &str, value: Option<u64>) -> v1::LimitChange {
        v1::LimitChange { name: name.into(), value }
    }

    /// The text of a refusal must have all of `words`.
    fn refused(changes: &[v1::LimitChange], words: &[&str]) {
        let text = limit_changes(changes, None, &FIXED).unwrap_err().to_string();
        assert!(words.iter().all(|word| text.contains(word)), "{words:?} in {text}");
    }

    #[test]
    fn errors_name_the_limit_the_value_the_bound_and_the_reason() {
        refused(&[], &["at least one"]);
        refused(&[change("leases_max", Some(0))], &["leases_max: 0", "minimum of 1", "no lock could be acquired"]);
        refused(&[change("ttl_ms_max", Some(u64::MAX))], &["ttl_ms_max", "maximum of 2592000000", "crashed holder"]);
        refused(&[change("wait_ms_max", Some(60_000))], &["wait_ms_max: 60000", "only 30000", "repeat the wait"]);
        refused(&[change("leases", Some(1))], &["\"leases\" is not a known limit", "leases_max"]);
        refused(&[change("instances_max", Some(1))], &["instances_max", "fixed at 9", "cannot be changed"]);
        refused(&[change("leases_max", Some(1)), change("leases_max", None)], &["leases_max", "twice"]);
    }

    #[test]
    fn the_log_has_a_value_where_builds_may_have_different_ones() {
        let default = [change("leases_max", None)];
        let one = |namespace| limit_changes(&default, namespace, &[]).unwrap()[0].value;
        assert_eq!((one(None), one(Some("a"))), (Some(Limits::default().leases_max), None));
    }
}
