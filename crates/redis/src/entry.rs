use bytes::Bytes;

/// The state of a key when a command is evaluated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// The lock is free. To Redis, there is no such key.
    Absent,
    /// The lock has one exclusive holder. To Redis, the key is a string with a time to live.
    Held(HeldKey),
    /// The lock is in its lock-delay. To Redis, the key exists with an owner that no client has. It cannot be taken,
    /// changed or deleted.
    InLockDelay {
        /// Milliseconds left.
        remaining_ms: u64,
    },
    /// The lock is held shared or in permits, which Redis does not have. To Redis, the key exists and is no string.
    OtherMode,
}

/// See [`Entry::Held`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldKey {
    /// The owner, which is the value of the key.
    pub owner: Bytes,
    /// Milliseconds left of its time to live.
    pub remaining_ms: u64,
}
