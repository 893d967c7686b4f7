//! Encodes changed rows, and counts them in the state hash.
//!
//! Nodes compare this hash every 64 entries, and at most [`SETTLE_ROWS`] rows wait to be counted. The encoded rows are
//! kept for the checkpoint. So taking them for it only moves a map, and they are sorted after the lock of the tables is
//! released. If a checkpoint encoded all of them at once under that lock, it would hold up a thread that heartbeats
//! need.

use super::all::Tables;
use super::keys::{HEADER_KEY, RowKey};
use super::ledger::{self, Found, Stamp, TakenRows};
use crate::codec;
use crate::codec::tail;

/// How many changed rows may wait to be encoded. So many take some 10 ms.
const SETTLE_ROWS: usize = 8_192;

impl Tables {
    /// The encoded value of a row. None: there is no such row.
    pub(crate) fn encoded(&self, key: &RowKey) -> Option<Vec<u8>> {
        match key {
            RowKey::Limits(namespace) | RowKey::SomeLimits(namespace) => {
                let own = &self.own_limits.get(namespace)?.own;
                // The namespace may have the other kind of row by now.
                (own.key(namespace.clone()) == *key).then(|| own.encoded())
            }
            RowKey::Lease(lease) => self.leases.get(lease).map(|lease| lease.encoded(&self.namespaces)),
            RowKey::Grant(token) => {
                let grant = self.grants.get(token);
                grant.map(|grant| grant.encoded(&self.locks, &self.leases, &self.requests))
            }
            RowKey::Waiter(waiter) => self.waiters.get(waiter).map(tail::encode),
            RowKey::Request(id) => self.requests.get(id).map(|request| request.encoded(self.shared_details.get(id))),
            RowKey::Instance(client) => self.instances.get(client).map(tail::encode),
            RowKey::Loss(age) => self.losses.row(*age).map(tail::encode),
            RowKey::LeaseEnds(chunk) => self.lease_ends.chunk(*chunk).map(|chunk| codec::encode(&chunk.ends)),
            RowKey::Delay(lock) => self.delays.get(lock).map(tail::encode),
            RowKey::Released(row) => self.releases.0.get(row).map(|row| codec::encode(&row.bits)),
            RowKey::ReleasedTokens(row) => self.released_tokens.0.get(row).map(|row| codec::encode(&row.bits)),
            RowKey::Origin => self.origin.as_ref().map(tail::encode),
            RowKey::Caller(number) => self.access.get(*number).map(codec::encode),
            RowKey::AccessRules => self.access.rules.as_ref().map(codec::encode),
            RowKey::LeaseOwner(lease) => self.owners.leases.get(lease).map(|owner| codec::encode(&owner.caller)),
            RowKey::WaiterOwner(waiter) => self.owners.waiters.get(waiter).map(|owner| codec::encode(&owner.caller)),
        }
    }

    fn stamp_mut(&mut self, key: &RowKey) -> Option<&mut Stamp> {
        Some(match key {
            RowKey::Limits(namespace) | RowKey::SomeLimits(namespace) => {
                let found = self.own_limits.get_mut(namespace)?;
                if found.own.key(namespace.clone()) != *key {
                    return None;
                }
                &mut found.stamp
            }
            RowKey::Lease(lease) => &mut self.leases.get_mut(lease)?.stamp,
            RowKey::Grant(token) => &mut self.grants.get_mut(token)?.stamp,
            RowKey::Waiter(waiter) => &mut self.waiters.get_mut(waiter)?.stamp,
            RowKey::Request(request) => &mut self.requests.get_mut(request)?.stamp,
            RowKey::Instance(client) => &mut self.instances.get_mut(client)?.stamp,
            RowKey::Loss(age) => &mut self.losses.row_mut(*age)?.1.stamp,
            RowKey::LeaseEnds(chunk) => &mut self.lease_ends.chunk_mut(*chunk)?.stamp,
            RowKey::Delay(lock) => &mut self.delays.get_mut(lock)?.stamp,
            RowKey::Released(row) => &mut self.releases.0.get_mut(row)?.stamp,
            RowKey::ReleasedTokens(row) => &mut self.released_tokens.0.get_mut(row)?.stamp,
            RowKey::Origin => &mut self.origin.as_mut()?.stamp,
            RowKey::Caller(number) => &mut self.access.entries.get_mut(number)?.stamp,
            RowKey::AccessRules => &mut self.access.rules.as_mut()?.stamp,
            RowKey::LeaseOwner(lease) => &mut self.owners.leases.get_mut(lease)?.stamp,
            RowKey::WaiterOwner(waiter) => &mut self.owners.waiters.get_mut(waiter)?.stamp,
        })
    }

    fn settle_row(&mut self, key: &RowKey, settled: Stamp) -> Found {
        let Some(stamp) = self.stamp_mut(key) else { return Found::Gone };
        if !stamp.is_listed() {
            return Found::Settled;
        }
        *stamp = settled;
        self.encoded(key).map_or(Found::Gone, Found::Changed)
    }

    /// Hash of all rows, header included.
    pub(crate) fn state_hash(&mut self) -> u128 {
        let sum = self.settle();
        sum.wrapping_add(ledger::row_hash(HEADER_KEY, &tail::encode(&self.header)))
    }

    /// The same without keeping what it computes.
    pub(crate) fn look_at_hash(&self) -> u128 {
        let sum = self.ledger.look(|key| self.encoded(key));
        sum.wrapping_add(ledger::row_hash(HEADER_KEY, &tail::encode(&self.header)))
    }

    /// Updates the hash if many rows wait for it.
    pub(crate) fn settle_many(&mut self) {
        if self.ledger.listed_rows() > SETTLE_ROWS {
            self.settle();
        }
    }

    fn settle(&mut self) -> u128 {
        let mut ledger = std::mem::take(&mut self.ledger);
        let sum = ledger.settle(|key, settled| self.settle_row(key, settled));
        self.ledger = ledger;
        sum
    }

    /// The rows that changed since the last call, without the header.
    pub(crate) fn take_rows(&mut self) -> TakenRows {
        self.settle();
        self.ledger.take()
    }

    /// See [`super::ledger::Ledger::changed_rows`].
    pub(crate) fn changed_rows(&self) -> usize {
        self.ledger.changed_rows()
    }

    /// See [`super::ledger::Ledger::bytes`].
    pub(crate) fn stored_bytes(&self) -> u64 {
        self.ledger.bytes()
    }

    fn own_limit_keys(&self) -> impl Iterator<Item = RowKey> + '_ {
        self.own_limits.iter().map(|(namespace, found)| found.own.key(namespace.clone()))
    }

    /// All keys except that of the header, in order.
    pub(crate) fn keys(&self) -> impl Iterator<Item = RowKey> + '_ {
        self.own_limit_keys()
            .filter(|key| matches!(key, RowKey::Limits(_)))
            .chain(self.leases.keys().copied().map(RowKey::Lease))
            .chain(self.grants.keys().copied().map(RowKey::Grant))
            .chain(self.waiters.keys().copied().map(RowKey::Waiter))
            .chain(self.requests.iter().map(|(id, _)| RowKey::Request(*id)))
            .chain(self.instances.keys().copied().map(RowKey::Instance))
            .chain(self.losses.ages().map(RowKey::Loss))
            .chain(self.lease_ends.chunks().map(RowKey::LeaseEnds))
            .chain(self.delays.keys().cloned().map(RowKey::Delay))
            .chain(self.releases.0.keys().copied().map(RowKey::Released))
            .chain(self.own_limit_keys().filter(|key| matches!(key, RowKey::SomeLimits(_))))
            .chain(self.released_tokens.0.keys().copied().map(RowKey::ReleasedTokens))
            .chain(self.origin.iter().map(|_| RowKey::Origin))
            .chain(self.access.iter().map(|(number, _)| RowKey::Caller(number)))
            .chain(self.access.rules.iter().map(|_| RowKey::AccessRules))
            .chain(self.owners.leases.keys().copied().map(RowKey::LeaseOwner))
            .chain(self.owners.waiters.keys().copied().map(RowKey::WaiterOwner))
    }
}
