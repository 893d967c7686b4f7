//! Per-namespace limit overrides.
//!
//! Inherited limits are looked up on use, so the cost of a cluster-wide change does not depend on the number of
//! namespaces.

use std::collections::BTreeMap;

use super::change_tracker::DirtyState;
use crate::Limit;

#[derive(Debug)]
pub(crate) struct LimitOverridesRow {
    /// The limits that the namespace does not inherit from the cluster. Never empty.
    pub(crate) overrides: BTreeMap<Limit, u64>,
    pub(crate) dirty_state: DirtyState,
}
