//! Row keys, in memory and in encoded form.

use std::borrow::Borrow;
use std::cell::RefCell;
use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;

use arcstr::ArcStr;
use serde::{Deserialize, Serialize};

use crate::{FencingToken, LeaseId, RequestId};

/// The namespace and name of a lock, in one shared allocation behind a thin pointer. Neither contains control
/// characters, so a NUL separator makes keys sort by namespace, then by name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct LockKey(ArcStr);

impl LockKey {
    pub(crate) fn new(namespace: &str, name: &str) -> Self {
        Self::with_key_str(namespace, name, |text| Self(text.into()))
    }

    /// Passes the key string to `callback` without allocating. The string can be used for table lookups.
    pub(crate) fn with_key_str<T>(namespace: &str, name: &str, callback: impl FnOnce(&str) -> T) -> T {
        thread_local! {
            static TEXT: RefCell<String> = const { RefCell::new(String::new()) };
        }
        TEXT.with_borrow_mut(|text| {
            text.clear();
            text.push_str(namespace);
            text.push('\0');
            text.push_str(name);
            callback(text)
        })
    }

    pub(crate) fn matches(&self, namespace: &str, name: &str) -> bool {
        let text = self.0.as_bytes();
        text.len() == namespace.len() + 1 + name.len()
            && text.ends_with(name.as_bytes())
            && text.starts_with(namespace.as_bytes())
            && text[namespace.len()] == 0
    }

    pub(crate) fn starts_with(&self, prefix: &Self) -> bool {
        self.0.starts_with(prefix.as_str())
    }

    fn parse(text: &[u8]) -> Option<Self> {
        let (namespace, name) = std::str::from_utf8(text).ok()?.split_once('\0')?;
        Some(Self::new(namespace, name))
    }

    pub(crate) fn namespace(&self) -> &str {
        self.parts().0
    }

    pub(crate) fn name(&self) -> &str {
        self.parts().1
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    fn parts(&self) -> (&str, &str) {
        self.0.split_once('\0').unwrap_or((&self.0, ""))
    }
}

impl Borrow<str> for LockKey {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for LockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (namespace, name) = self.parts();
        write!(f, "{namespace}/{name}")
    }
}

/// The sequence number of a waiter in log order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct WaiterId(pub(crate) u64);

/// Determines the order of every queue: higher priorities come first, and then earlier waiters (M148).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct QueueKey {
    priority: Reverse<i32>,
    pub(crate) id: WaiterId,
}

impl QueueKey {
    pub(crate) fn new(priority: i32, id: WaiterId) -> Self {
        Self { priority: Reverse(priority), id }
    }

    /// Returns a key that sorts like that of a request that is not queued yet.
    pub(crate) fn of_new_request(priority: i32) -> Self {
        Self::new(priority, WaiterId(u64::MAX))
    }

    pub(crate) fn priority(self) -> i32 {
        self.priority.0
    }
}

/// Orders loss records and lease end records, which share one counter.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct SequenceNumber(pub(crate) u64);

/// Key of a bitmap row of released tokens: the index of the time bucket in which they were released, then the row
/// number. The oldest bucket sorts first.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ReleasedTokensKey {
    pub(crate) bucket: u64,
    pub(crate) row: u64,
}

/// Identifies a row. Keys sort in the same order as their encoded bytes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum RowKey {
    Lease(LeaseId),
    Grant(FencingToken),
    Waiter(WaiterId),
    Request(RequestId),
    ClientInstance(u64),
    /// The record of why a lock was lost. See [`super::loss_records`].
    LossRecord(SequenceNumber),
    /// A chunk of lease end records. See [`super::lease_ends`].
    LeaseEnds(u64),
    LockDelay(LockKey),
    /// A bitmap row of released leases. See [`super::end_records`].
    ReleasedLeases(u64),
    /// The limit overrides of a namespace. See [`super::limit_overrides`].
    LimitOverrides(Arc<str>),
    /// A bitmap row of released tokens. See [`super::end_records`].
    ReleasedTokens(ReleasedTokensKey),
    /// The single row that records a restore of the cluster.
    RestoreRecord,
    /// Keyed by principal ID. See [`super::access`].
    Principal(u64),
    /// The single row of cluster-wide access settings. See [`super::access`].
    AccessSettings,
    /// The principal that owns a lease. See [`super::owners`].
    LeaseOwner(LeaseId),
    /// The principal that owns a waiter.
    WaiterOwner(WaiterId),
    Reservation(FencingToken),
    Latch(u64),
    TrackedLock(LockKey),
    ForcedReservations(ReleasedTokensKey),
    Semaphore(LockKey),
}

/// Key of the header row, which sorts before all other keys.
pub const HEADER_KEY: &[u8] = &[0];

/// Maximum number of rows in a page. Their keys differ only in the low bits.
pub(crate) const ROWS_PER_PAGE: u8 = 16;

/// Returns the key of a row's page and the row's position in it, or `None` if the row is not paged. Pages sort in the
/// same order as their rows.
///
/// Leases, grants, waiters, requests, losses and latches are numbered sequentially. Adjacent rows are usually updated and
/// removed together, so storing them under one key saves work.
pub(crate) fn page_position(key: &[u8]) -> Option<(Vec<u8>, u8)> {
    let length = match key.first()? {
        2 | 5 | 16 => 1 + 16,
        3 | 4 | 7 | 17 | 19 => 1 + 8,
        _ => return None,
    };
    let mut page_key = key.to_vec();
    let last = page_key.last_mut().filter(|_| key.len() == length)?;
    let position = *last % ROWS_PER_PAGE;
    *last -= position;
    Some((page_key, position))
}

/// Returns the page of a request row, or `None` if `key` is not a request key.
pub(crate) fn request_page(key: &[u8]) -> Option<(u64, u64)> {
    let (client, counter) = parse_pair(key.strip_prefix(&[5])?)?;
    Some((client, counter / u64::from(ROWS_PER_PAGE)))
}

impl RowKey {
    /// Encodes the table's tag followed by the key in an order-preserving form: big-endian integers and raw strings.
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        match self {
            Self::Lease(lease) => tagged_key(2, &lease.0.to_be_bytes()),
            Self::Grant(token) => tagged_key(3, &token.0.to_be_bytes()),
            Self::Waiter(waiter) => tagged_key(4, &waiter.0.to_be_bytes()),
            Self::Request(request) => tagged_pair_key(5, request.client, request.counter),
            Self::ClientInstance(client) => tagged_key(6, &client.to_be_bytes()),
            Self::LossRecord(sequence) => tagged_key(7, &sequence.0.to_be_bytes()),
            Self::LeaseEnds(chunk) => tagged_key(8, &chunk.to_be_bytes()),
            Self::LockDelay(lock) => tagged_key(9, lock.as_str().as_bytes()),
            Self::ReleasedLeases(row) => tagged_key(10, &row.to_be_bytes()),
            Self::LimitOverrides(namespace) => tagged_key(11, namespace.as_bytes()),
            Self::ReleasedTokens(key) => tagged_pair_key(12, key.bucket, key.row),
            Self::RestoreRecord => tagged_key(13, &[]),
            Self::Principal(number) => tagged_key(14, &number.to_be_bytes()),
            Self::AccessSettings => tagged_key(15, &[]),
            Self::LeaseOwner(lease) => tagged_key(16, &lease.0.to_be_bytes()),
            Self::WaiterOwner(waiter) => tagged_key(17, &waiter.0.to_be_bytes()),
            Self::Reservation(token) => tagged_key(18, &token.0.to_be_bytes()),
            Self::Latch(number) => tagged_key(19, &number.to_be_bytes()),
            Self::TrackedLock(lock) => tagged_key(20, lock.as_str().as_bytes()),
            Self::ForcedReservations(key) => tagged_pair_key(21, key.bucket, key.row),
            Self::Semaphore(lock) => tagged_key(22, lock.as_str().as_bytes()),
        }
    }

    /// Decodes a key. Returns `None` if the bytes are not a valid key.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let (&tag, key) = bytes.split_first()?;
        Some(match tag {
            2 => Self::Lease(LeaseId(u128::from_be_bytes(key.try_into().ok()?))),
            3 => Self::Grant(FencingToken(parse_u64(key)?)),
            4 => Self::Waiter(WaiterId(parse_u64(key)?)),
            5 => Self::Request(parse_pair(key).map(|(client, counter)| RequestId { client, counter })?),
            6 => Self::ClientInstance(parse_u64(key)?),
            7 => Self::LossRecord(SequenceNumber(parse_u64(key)?)),
            8 => Self::LeaseEnds(parse_u64(key)?),
            9 => Self::LockDelay(LockKey::parse(key)?),
            10 => Self::ReleasedLeases(parse_u64(key)?),
            11 => Self::LimitOverrides(std::str::from_utf8(key).ok()?.into()),
            12 => Self::ReleasedTokens(parse_pair(key).map(|(bucket, row)| ReleasedTokensKey { bucket, row })?),
            13 if key.is_empty() => Self::RestoreRecord,
            14 => Self::Principal(parse_u64(key)?),
            15 if key.is_empty() => Self::AccessSettings,
            16 => Self::LeaseOwner(LeaseId(u128::from_be_bytes(key.try_into().ok()?))),
            17 => Self::WaiterOwner(WaiterId(parse_u64(key)?)),
            18 => Self::Reservation(FencingToken(parse_u64(key)?)),
            19 => Self::Latch(parse_u64(key)?),
            20 => Self::TrackedLock(LockKey::parse(key)?),
            21 => Self::ForcedReservations(parse_pair(key).map(|(bucket, row)| ReleasedTokensKey { bucket, row })?),
            22 => Self::Semaphore(LockKey::parse(key)?),
            _ => return None,
        })
    }
}

fn tagged_key(tag: u8, key: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + key.len());
    bytes.push(tag);
    bytes.extend_from_slice(key);
    bytes
}

fn tagged_pair_key(tag: u8, first: u64, second: u64) -> Vec<u8> {
    tagged_key(tag, [first.to_be_bytes(), second.to_be_bytes()].as_flattened())
}

fn parse_u64(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_be_bytes)
}

fn parse_pair(bytes: &[u8]) -> Option<(u64, u64)> {
    let (first, second) = bytes.split_at_checked(8)?;
    Some((parse_u64(first)?, parse_u64(second)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_keys_share_a_page() {
        let lease = |number| RowKey::Lease(LeaseId(number)).to_bytes();
        let request = |counter| RowKey::Request(RequestId { client: 7, counter }).to_bytes();
        let grant = |token| RowKey::Grant(FencingToken(token)).to_bytes();
        for [first, last, next] in [
            [lease(32), lease(47), lease(48)],
            [request(32), request(47), request(48)],
            [grant(32), grant(47), grant(48)],
        ] {
            assert_eq!(page_position(&first), Some((first.clone(), 0)));
            assert_eq!(page_position(&last), Some((first, 15)));
            assert_eq!(page_position(&next), Some((next.clone(), 0)));
        }
        assert_eq!(page_position(&RowKey::ClientInstance(1).to_bytes()), None);
        assert_eq!(page_position(&grant(1)[..8]), None, "truncated key");
    }
}
