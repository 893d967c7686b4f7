//! A limit on connections, and its eviction policy.
//!
//! All ports of a node share one pool, which is as large as the node's memory and file descriptors allow. If
//! `redis.connections-max` is set, a Redis connection also needs room in a second pool of that size.
//!
//! When a pool is full, a new connection evicts the oldest one that is unauthenticated or exceeds its principal's
//! share. If there is none, the new connection is rejected.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use leasehold_consensus::Node;
use leasehold_platform::descriptors::{self, Supply};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::rejections::{RejectionLog, Shortage};
use crate::auth::QuotaClass;
use crate::quota::{FairShares, SharePermit};

const REPORT_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug)]
pub(crate) struct ConnectionPool {
    capacity: usize,
    /// What sets the capacity.
    shortage: Shortage,
    fair_shares: FairShares,
    table: Mutex<PoolTable>,
    eviction_log: RejectionLog,
}

/// The connections in order of arrival. An evicted connection leaves the table at once, although it closes later.
#[derive(Debug, Default)]
struct PoolTable {
    last_id: u64,
    protected: BTreeMap<u64, Member>,
    evictable: BTreeMap<u64, Member>,
    /// The number of authenticated members in both maps.
    authenticated_count: usize,
    /// Whether a connection was rejected, or an authenticated one evicted, since the last report.
    has_rejected: bool,
}

#[derive(Debug)]
struct Member {
    close_token: CancellationToken,
    is_authenticated: bool,
}

/// The room of one connection in a pool, freed when dropped.
#[derive(Debug)]
pub(super) struct PoolPermit {
    pool: Arc<ConnectionPool>,
    id: u64,
    /// This connection's part of its principal's share. `None` if the connection can be evicted.
    share: Option<SharePermit>,
}

impl ConnectionPool {
    pub(crate) fn for_node(capacity: usize) -> Arc<Self> {
        let has_more_descriptors = capacity < descriptors::connections_max();
        Self::new(capacity, if has_more_descriptors { Shortage::Memory(capacity) } else { Shortage::Descriptors })
    }

    pub(crate) fn for_redis(capacity: usize) -> Arc<Self> {
        Self::new(capacity, Shortage::RedisLimit(capacity))
    }

    fn new(capacity: usize, shortage: Shortage) -> Arc<Self> {
        let (table, eviction_log) = Default::default();
        let fair_shares = FairShares::new("connections", capacity);
        Arc::new(Self { capacity, shortage, fair_shares, table, eviction_log })
    }

    /// Admits an unauthenticated connection. An eviction cancels `close_token`.
    pub(super) fn try_admit(self: &Arc<Self>, close_token: &CancellationToken) -> Result<PoolPermit, Shortage> {
        let mut table = self.table.lock();
        if table.protected.len() + table.evictable.len() >= self.capacity && !self.evict_oldest(&mut table) {
            table.has_rejected = true;
            return Err(self.shortage);
        }
        table.last_id += 1;
        let id = table.last_id;
        table.evictable.insert(id, Member { close_token: close_token.clone(), is_authenticated: false });
        Ok(PoolPermit { pool: Arc::clone(self), id, share: None })
    }

    /// Evicts up to `count` connections, even if the pool has room.
    pub(super) fn evict(&self, count: usize) {
        let mut table = self.table.lock();
        for _ in 0..count {
            self.evict_oldest(&mut table);
        }
    }

    /// Returns whether there was a connection to evict.
    fn evict_oldest(&self, table: &mut PoolTable) -> bool {
        let Some(&id) = table.evictable.keys().next() else { return false };
        let member = table.remove(id).expect("the id is in the table");
        member.close_token.cancel();
        if member.is_authenticated {
            table.has_rejected = true;
            self.eviction_log.record(&self.shortage);
        }
        true
    }

    /// Returns why a new connection would be rejected now, or `None` if it would be admitted.
    pub(crate) fn shortage(&self) -> Option<Shortage> {
        if Supply::now() != Supply::Ample {
            return Some(Shortage::Descriptors);
        }
        (self.table.lock().protected.len() >= self.capacity).then_some(self.shortage)
    }

    /// Returns whether the pool has lacked room for an authenticated client since the last call.
    ///
    /// Evictions count: the clients of a single principal are never rejected, but evict each other. Unauthenticated
    /// connections do not count, because they make room for everyone else.
    fn take_lack_of_room(&self) -> bool {
        let mut table = self.table.lock();
        std::mem::take(&mut table.has_rejected) || table.authenticated_count >= self.capacity
    }
}

/// Keeps the node's health up to date with its pools. Never returns.
pub(crate) async fn report_health(node: Node, pools: Vec<Arc<ConnectionPool>>) {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        node.set_connection_limit_reached(pools.iter().filter(|pool| pool.take_lack_of_room()).count() > 0);
    }
}

impl PoolTable {
    fn remove(&mut self, id: u64) -> Option<Member> {
        let member = self.protected.remove(&id).or_else(|| self.evictable.remove(&id))?;
        self.authenticated_count -= usize::from(member.is_authenticated);
        Some(member)
    }
}

impl PoolPermit {
    pub(super) fn is_protected(&self) -> bool {
        self.share.is_some()
    }

    /// Protects the connection from eviction if it is authenticated, and within its principal's share.
    pub(super) fn set_quota_class(&mut self, quota_class: QuotaClass) {
        let is_authenticated = quota_class != QuotaClass::Unauthenticated;
        // The old share must not count against the new one.
        self.share = None;
        self.share = self.pool.fair_shares.try_acquire(quota_class).ok().filter(|_| is_authenticated);
        let table = &mut *self.pool.table.lock();
        let Some(member) = table.remove(self.id) else { return };
        table.authenticated_count += usize::from(is_authenticated);
        let members = if self.is_protected() { &mut table.protected } else { &mut table.evictable };
        members.insert(self.id, Member { is_authenticated, ..member });
    }
}

impl Drop for PoolPermit {
    fn drop(&mut self) {
        self.pool.table.lock().remove(self.id);
    }
}

#[cfg(test)]
mod tests {
    use leasehold_state_machine::TokenHash;

    use super::*;

    fn admit(pool: &Arc<ConnectionPool>, quota_class: QuotaClass) -> Result<PoolPermit, Shortage> {
        let mut permit = pool.try_admit(&CancellationToken::new())?;
        permit.set_quota_class(quota_class);
        Ok(permit)
    }

    #[test]
    fn full_pool_lacks_room_until_a_connection_closes() {
        let pool = ConnectionPool::for_node(2);
        let [first, _second] = [(); 2].map(|()| admit(&pool, QuotaClass::Unrestricted).unwrap());
        assert!(pool.take_lack_of_room());
        assert_eq!(admit(&pool, QuotaClass::Unrestricted).unwrap_err(), Shortage::Memory(2));
        drop(first);
        assert!(pool.take_lack_of_room(), "the rejection is reported once");
        assert!(!pool.take_lack_of_room());
    }

    #[test]
    fn unauthenticated_connections_cause_no_lack_of_room() {
        let pool = ConnectionPool::for_node(2);
        let _open = [(); 5].map(|()| admit(&pool, QuotaClass::Unauthenticated).unwrap());
        assert!(!pool.take_lack_of_room());
    }

    #[test]
    fn evicting_an_authenticated_connection_is_a_lack_of_room() {
        let pool = ConnectionPool::for_node(4);
        let _open = [(); 4].map(|()| admit(&pool, QuotaClass::Token(TokenHash([1; 32]))).unwrap());
        assert!(pool.take_lack_of_room());
        assert_eq!(pool.shortage(), None, "another principal would be admitted");
        let _new = admit(&pool, QuotaClass::Unauthenticated).unwrap();
        assert!(pool.take_lack_of_room());
        assert!(!pool.take_lack_of_room());
    }
}
