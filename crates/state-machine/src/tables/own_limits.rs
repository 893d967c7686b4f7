//! Limits of namespaces that have some of their own.
//!
//! [`crate::SetLimits`] gives a namespace all limits at once, and [`crate::ChangeLimits`] gives it some. Each has a
//! kind of row, and a namespace has at most one row of both. Limits that are not its own are looked up when they are
//! needed. So a change for the whole cluster costs the same however many namespaces there are.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::keys::RowKey;
use super::ledger::Stamp;
use crate::{Limit, Limits, codec};

/// The limits that a namespace does not share with the cluster.
#[derive(Debug)]
pub(crate) enum Own {
    All(Box<Limits>),
    /// Never empty.
    Some(BTreeMap<Limit, u64>),
}

#[derive(Debug)]
pub(crate) struct OwnLimits {
    pub(crate) own: Own,
    pub(crate) stamp: Stamp,
}

impl Own {
    pub(crate) fn key(&self, namespace: Arc<str>) -> RowKey {
        match self {
            Self::All(_) => RowKey::Limits(namespace),
            Self::Some(_) => RowKey::SomeLimits(namespace),
        }
    }

    pub(crate) fn encoded(&self) -> Vec<u8> {
        match self {
            Self::All(limits) => codec::encode(limits),
            Self::Some(limits) => codec::encode(limits),
        }
    }
}
