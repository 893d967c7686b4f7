//! Limits of namespaces that have some of their own.
//!
//! [`crate::SetLimits`] gives a namespace all limits at once, and [`crate::ChangeLimits`] gives it some. Each has a
//! kind of row, and a namespace has at most one row of both. Limits that are not its own are looked up when they are
//! needed. So a change for the whole cluster costs the same however many namespaces there are.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::Arc;

use super::all::Tables;
use super::keys::RowKey;
use super::ledger::Stamp;
use crate::machine::restore::{RestoreError, inconsistent};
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

impl Tables {
    /// The limits in force for a namespace.
    pub(crate) fn limits(&self, namespace: &str) -> Cow<'_, Limits> {
        let cluster = &self.header.limits;
        // The usual case, and an acquire asks several times.
        if self.own_limits.len() == 0 {
            return Cow::Borrowed(cluster);
        }
        match self.own_limits.find(namespace).map(|at| &self.own_limits.at(at).own) {
            None => Cow::Borrowed(cluster),
            Some(Own::All(limits)) => Cow::Borrowed(limits),
            Some(Own::Some(own)) => {
                let mut limits = cluster.clone();
                own.iter().for_each(|(limit, value)| limit.put(&mut limits, *value));
                Cow::Owned(limits)
            }
        }
    }

    /// The limits that are a namespace's own.
    pub(crate) fn limits_of_its_own(&self, namespace: &str) -> BTreeMap<Limit, u64> {
        match self.own_limits.find(namespace).map(|at| &self.own_limits.at(at).own) {
            None => BTreeMap::new(),
            Some(Own::All(limits)) => Limit::ALL.into_iter().map(|limit| (limit, limit.of(limits))).collect(),
            Some(Own::Some(own)) => own.clone(),
        }
    }

    /// Replaces all that is a namespace's own. None: it shares all limits with the cluster.
    pub(crate) fn put_own_limits(&mut self, namespace: &str, own: Option<Own>) {
        let namespace = self.intern_namespace(namespace);
        let found = self.own_limits.find(&*namespace);
        match (found, own) {
            (Some(at), Some(own)) if discriminant(&own) == discriminant(&self.own_limits.at(at).own) => {
                let OwnLimits { own: old, stamp } = &mut self.own_limits.row_mut(at).value;
                *stamp = self.ledger.note_change(*stamp, || old.key(namespace), || old.encoded());
                *old = own;
            }
            (found, own) => {
                if let Some(at) = found {
                    let OwnLimits { own: old, stamp } = self.own_limits.take(at).value;
                    self.ledger.note_removed(stamp, || old.key(namespace.clone()), || old.encoded());
                }
                if let Some(own) = own {
                    let stamp = self.ledger.note_added(own.key(namespace.clone()));
                    self.own_limits.add(namespace, OwnLimits { own, stamp });
                }
            }
        }
    }

    /// Adds a row that is read back.
    pub(crate) fn restore_own_limits(&mut self, namespace: Arc<str>, own: Own) -> Result<(), RestoreError> {
        if matches!(&own, Own::Some(own) if own.is_empty()) || self.own_limits.contains_key(&namespace) {
            return Err(inconsistent(format!("the limits of namespace {namespace:?} are empty, or there twice")));
        }
        self.own_limits.add(namespace, OwnLimits { own, stamp: Stamp::default() });
        Ok(())
    }
}
