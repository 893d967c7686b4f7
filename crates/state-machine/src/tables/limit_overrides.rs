//! Per-namespace limit overrides.
//!
//! [`crate::SetLimits`] overrides all of a namespace's limits, and [`crate::ChangeLimits`] overrides individual ones.
//! Each has its own kind of row, and a namespace has at most one of the two. Inherited limits are looked up on use, so
//! the cost of a cluster-wide change does not depend on the number of namespaces.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::change_tracker::DirtyState;
use super::keys::RowKey;
use crate::{Limit, Limits, codec};

/// The limits that a namespace does not inherit from the cluster.
#[derive(Debug)]
pub(crate) enum LimitOverrides {
    Full(Box<Limits>),
    /// Never empty.
    Partial(BTreeMap<Limit, u64>),
}

#[derive(Debug)]
pub(crate) struct LimitOverridesRow {
    pub(crate) overrides: LimitOverrides,
    pub(crate) dirty_state: DirtyState,
}

impl LimitOverrides {
    pub(crate) fn row_key(&self, namespace: Arc<str>) -> RowKey {
        match self {
            Self::Full(_) => RowKey::FullLimitOverrides(namespace),
            Self::Partial(_) => RowKey::LimitOverrides(namespace),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Self::Full(limits) => codec::encode(limits),
            Self::Partial(limits) => codec::encode(limits),
        }
    }
}
