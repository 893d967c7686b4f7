//! Keys that libraries keep beside a lock. Their names are all that links them to it.

use bytes::Bytes;

use crate::CommandRejection;

/// The remedy for Redisson's fair locks, read-write locks and semaphores.
pub(crate) const JAVA_CLIENT_HINT: &str = "For fair locks, read-write locks and semaphores, use a native client, such as the Java client (see docs/clients.md)";

/// A key that is a view of a lock, unless a lock of that name is held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CompanionKey<'a> {
    /// Redisson's record of an unlock.
    Latch,
    /// Redisson's fencing counter, with the lock's name. Redisson adds braces to a name that has none.
    TokenCounter(&'a str),
    /// Redisson's release channel, which its scripts list in `KEYS`.
    Channel,
    /// The list of python-redis-lock that signals the release of `lock:NAME`, with `NAME`.
    SignalList(&'a str),
}

impl<'a> CompanionKey<'a> {
    #[must_use]
    pub fn parse(key: &'a [u8]) -> Option<Self> {
        let after = |prefix: &[u8]| std::str::from_utf8(key.strip_prefix(prefix)?).ok();
        after(b"redisson_unlock_latch:")
            .map(|_| Self::Latch)
            .or_else(|| after(b"redisson_lock_token:").map(Self::TokenCounter))
            .or_else(|| after(b"redisson_lock__channel:").map(|_| Self::Channel))
            .or_else(|| after(b"lock-signal:").map(Self::SignalList))
    }
}

/// Rejects the scripts of Redisson's other primitives. They would fail with an error that does not name the cause, or
/// store a semaphore's permits as the owner of a lock.
pub fn check_script_keys(keys: &[Bytes]) -> Result<(), CommandRejection> {
    const PREFIXES: [&[u8]; 3] = [b"redisson_lock_queue:", b"redisson_rwlock:", b"redisson_sc:"];
    if !keys.iter().any(|key| PREFIXES.iter().any(|prefix| key.starts_with(prefix))) {
        return Ok(());
    }
    let message = format!("only Redisson's RLock, RFencedLock and RSpinLock are supported. {JAVA_CLIENT_HINT}");
    Err(CommandRejection::new("unsupported_type", message))
}
