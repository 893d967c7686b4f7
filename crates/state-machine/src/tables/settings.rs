//! Changes what operators set: limits of namespaces, access, and the quiet time.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::sync::Arc;

use super::all::Tables;
use super::keys::RowKey;
use super::ledger::Stamp;
use super::own_limits::{Own, OwnLimits};
use super::owners::CallerNumber;
use super::restore_error::{RestoreError, inconsistent};
use super::rows::Origin;
use crate::codec::tail;
use crate::{AccessEntry, Limit, Limits, LogTime, Replaced};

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
    pub(super) fn restore_own_limits(&mut self, namespace: Arc<str>, own: Own) -> Result<(), RestoreError> {
        if matches!(&own, Own::Some(own) if own.is_empty()) || self.own_limits.contains_key(&namespace) {
            return Err(inconsistent(format!("the limits of namespace {namespace:?} are empty or duplicated")));
        }
        self.own_limits.add(namespace, OwnLimits { own, stamp: Stamp::default() });
        Ok(())
    }

    /// Tells [`crate::LongestLease`] that limits have changed.
    pub(crate) fn note_new_limits(&mut self) {
        self.limits_in_force = Arc::default();
    }

    pub(crate) fn require_access(&mut self, required: bool) {
        self.access.count_change(required, &mut self.ledger);
    }

    pub(crate) fn add_caller(&mut self, entry: AccessEntry) {
        self.access.add(entry, &mut self.ledger);
    }

    pub(crate) fn change_caller(&mut self, number: CallerNumber, change: impl FnOnce(&mut AccessEntry)) {
        let mut entry = self.access.at(number).clone();
        change(&mut entry);
        self.access.replace(number, Some(entry), &mut self.ledger);
    }

    pub(crate) fn remove_caller(&mut self, number: CallerNumber) {
        self.access.replace(number, None, &mut self.ledger);
    }

    /// Takes over who may do what in a cluster that is lost.
    pub(crate) fn found_access(&mut self, entries: &[AccessEntry], required: bool) {
        for entry in entries {
            if self.access.can_have(entry) {
                self.add_caller(AccessEntry { since: self.now(), ..entry.clone() });
            }
        }
        if required {
            self.require_access(true);
        }
    }

    pub(crate) fn put_origin(&mut self, quiet_until: LogTime, replaced: Vec<Replaced>) {
        let stamp = self.ledger.note_added(RowKey::Origin);
        self.origin = Some(Origin { quiet_until: Some(quiet_until), replaced, stamp });
    }

    /// Moves the end of the quiet time. None opens the cluster.
    pub(crate) fn set_quiet_until(&mut self, until: Option<LogTime>) {
        let origin = self.origin.as_mut().expect("a cluster in its quiet time has an origin");
        origin.stamp = self.ledger.note_change(origin.stamp, || RowKey::Origin, || tail::encode(&*origin));
        origin.quiet_until = until;
    }
}
