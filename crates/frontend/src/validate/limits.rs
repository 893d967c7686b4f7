//! Validates changes to limits.

use leasehold_proto::v1;
use leasehold_state_machine::{ClusterUsage, Limit, LimitChange, LimitRange, Limits};

use crate::error::{CallError, CallResult};

/// Validates the changes of a request. `namespace` is `None` for cluster-wide changes. `fixed` lists the limits that
/// cannot be changed.
pub(crate) fn limit_changes(
    changes: &[v1::LimitChange],
    namespace: Option<&str>,
    fixed: &[ClusterUsage],
) -> CallResult<Vec<LimitChange>> {
    if changes.is_empty() {
        return Err(CallError::invalid("changes", "must name at least one limit"));
    }
    let mut validated: Vec<LimitChange> = Vec::new();
    for change in changes {
        let limit = limit_by_name(&change.name, fixed)?;
        if validated.iter().any(|earlier| earlier.limit == limit) {
            return Err(CallError::invalid(limit.name(), "appears twice in this request"));
        }
        // Defaults may differ between builds, so the log entry must contain the resolved value.
        let default = || namespace.is_none().then(|| limit.get(&Limits::default()));
        let value = change.value.or_else(default);
        value.map_or(Ok(()), |value| check_range(limit, value))?;
        validated.push(LimitChange { limit, value });
    }
    Ok(validated)
}

fn limit_by_name(name: &str, fixed: &[ClusterUsage]) -> CallResult<Limit> {
    if let Some(limit) = Limit::ALL.into_iter().find(|limit| limit.name() == name) {
        return Ok(limit);
    }
    if let Some(fixed) = fixed.iter().find(|fixed| fixed.limit == name) {
        return Err(CallError::invalid(fixed.limit, format!("is fixed at {} and cannot be changed", fixed.max)));
    }
    let known = Limit::ALL.map(Limit::name).join(", ");
    Err(CallError::invalid("changes", format!("{name:?} is not a known limit; the limits are {known}")))
}

fn check_range(limit: Limit, value: u64) -> CallResult<()> {
    let LimitRange { min, min_reason, max, max_reason } = limit.range();
    let problem = if min == max && value != min {
        let reason = if value < min { min_reason } else { max_reason };
        format!("{value} is not allowed; only {min} is supported: {reason}")
    } else if value < min {
        format!("{value} is below the minimum of {min}: {min_reason}")
    } else if value > max {
        format!("{value} is above the maximum of {max}: {max_reason}")
    } else {
        return Ok(());
    };
    Err(CallError::invalid(limit.name(), problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIXED_LIMITS: [ClusterUsage; 1] = [ClusterUsage { limit: "instances_max", used: 1, max: 9 }];

    fn limit_change(name: &str, value: Option<u64>) -> v1::LimitChange {
        v1::LimitChange { name: name.into(), value }
    }

    /// Asserts that `changes` are rejected with a message that contains all `fragments`.
    fn assert_rejected(changes: &[v1::LimitChange], fragments: &[&str]) {
        let text = limit_changes(changes, None, &FIXED_LIMITS).unwrap_err().to_string();
        assert!(fragments.iter().all(|word| text.contains(word)), "{fragments:?} in {text}");
    }

    #[test]
    fn errors_include_limit_value_bound_and_reason() {
        assert_rejected(&[], &["at least one"]);
        assert_rejected(
            &[limit_change("leases_max", Some(0))],
            &["leases_max: 0", "minimum of 1", "no lock could be acquired"],
        );
        assert_rejected(
            &[limit_change("ttl_ms_max", Some(u64::MAX))],
            &["ttl_ms_max", "maximum of 2592000000", "crashed holder"],
        );
        assert_rejected(
            &[limit_change("wait_ms_max", Some(60_000))],
            &["wait_ms_max: 60000", "only 30000", "repeat the wait"],
        );
        assert_rejected(&[limit_change("leases", Some(1))], &["\"leases\" is not a known limit", "leases_max"]);
        assert_rejected(
            &[limit_change("instances_max", Some(1))],
            &["instances_max", "fixed at 9", "cannot be changed"],
        );
        assert_rejected(
            &[limit_change("leases_max", Some(1)), limit_change("leases_max", None)],
            &["leases_max", "twice"],
        );
    }

    #[test]
    fn default_is_resolved_for_cluster_but_not_for_namespace() {
        let default = [limit_change("leases_max", None)];
        let resolved_value = |namespace| limit_changes(&default, namespace, &[]).unwrap()[0].value;
        assert_eq!((resolved_value(None), resolved_value(Some("a"))), (Some(Limits::default().leases_max), None));
    }
}
