use bytes::Bytes;

/// The state of a key when a command is evaluated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// The lock is free. Redis clients see no such key.
    Absent,
    /// The lock has one exclusive holder. Redis clients see a string with a TTL.
    Held(HeldKey),
    /// The lock is in its lock delay. Redis clients see a key with a placeholder owner, which cannot be acquired,
    /// modified or deleted.
    InLockDelay { remaining_ms: u64 },
    /// The lock is held in shared mode or as a semaphore, which Redis cannot represent. Redis clients see a key of a
    /// non-string type.
    NonExclusive,
    /// A [`crate::CompanionKey::Latch`] that is set. It can be read and deleted.
    Latch { result: Bytes, remaining_ms: u64 },
    /// A [`crate::CompanionKey::TokenCounter`], with the latest token of its lock. It can only be read.
    LatestToken(Bytes),
}

/// See [`Entry::Held`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldKey {
    /// The owner, which is the value of the key.
    pub owner: Bytes,
    /// The remaining TTL.
    pub remaining_ms: u64,
    /// Set if the lock was acquired with `HINCRBY`. Clients then also see a hash that maps the owner to this count.
    pub hold_count: Option<i64>,
}
