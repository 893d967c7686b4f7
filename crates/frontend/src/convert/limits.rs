//! Converts limits and their usage to protobuf messages.

use leasehold_proto::v1;
use leasehold_state_machine::{ClusterUsage, Limit, LimitRange, LimitUnit};

/// Converts a per-namespace limit. The caller fills in the usage.
pub(crate) fn namespace_limit(limit: Limit, value: u64, default_value: u64, is_overridden: bool) -> v1::LimitInfo {
    let LimitRange { min, max, .. } = limit.range();
    let unit = match limit.unit() {
        LimitUnit::Count => v1::LimitUnit::Count,
        LimitUnit::Millis => v1::LimitUnit::Milliseconds,
        LimitUnit::Bytes => v1::LimitUnit::Bytes,
    };
    v1::LimitInfo {
        name: limit.name().to_owned(),
        value,
        unit: unit.into(),
        lowest: min,
        highest: max,
        default_value,
        own: is_overridden,
        used: None,
        used_by: String::new(),
    }
}

/// Converts a fixed cluster-wide limit.
pub(crate) fn cluster_limit(limit: ClusterUsage) -> v1::LimitInfo {
    let ClusterUsage { limit: name, used, max } = limit;
    v1::LimitInfo {
        name: name.to_owned(),
        value: max,
        unit: v1::LimitUnit::Count.into(),
        lowest: max,
        highest: max,
        default_value: max,
        own: false,
        used: Some(used),
        used_by: String::new(),
    }
}
