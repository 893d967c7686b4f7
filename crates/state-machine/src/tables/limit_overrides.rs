//! Limits of namespaces that have some of their own.
//!
//! [`crate::SetLimits`] gives a namespace all limits at once, and [`crate::ChangeLimits`] gives it some. Each has a
//! kind of row, and a namespace has at most one row of both. Limits that are not its own are looked up when they are
//! needed. So a change for the whole cluster costs the same however many namespaces there are.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::change_tracker::DirtyState;
use super::keys::RowKey;
use crate::{Limit, Limits, codec};

/// The limits that a namespace does not share with the cluster.
#[derive(Debug)]
pub(crate) enum LimitOverrides {
    All(Box<Limits>),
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
            Self::All(_) => RowKey::AllLimits(namespace),
            Self::Partial(_) => RowKey::LimitOverrides(namespace),
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Self::All(limits) => codec::encode(limits),
            Self::Partial(limits) => codec::encode(limits),
        }
    }
}
