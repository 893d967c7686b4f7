use bytes::Bytes;

use std::ops::Range;

use crate::Reply;

/// The state change that a command requests. Keys are indices into the command's keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// No change.
    None,
    /// Atomically acquires the locks of keys that are [`crate::Entry::Absent`].
    Acquire {
        /// Distinct and non-empty.
        keys: Vec<usize>,
        /// The owner.
        value: Bytes,
        /// `None` requests a lock without a TTL, which a policy must allow.
        ttl_ms: Option<u64>,
        /// See [`crate::HeldKey::hold_count`]. If set, there is exactly one key.
        hold_count: Option<i64>,
    },
    /// Atomically sets the remaining TTL of keys that are [`crate::Entry::Held`].
    Extend {
        /// Distinct and non-empty.
        keys: Vec<usize>,
        /// The new TTL, at least 1. [`Effect::INFINITE_TTL_MS`] removes the TTL, which a policy must allow.
        ttl_ms: u64,
        /// The subset of `keys` whose TTL may be shortened although the client did not check the owner. A policy must
        /// allow this.
        unchecked_keys: Vec<usize>,
    },
    /// Atomically releases keys that are [`crate::Entry::Held`].
    Release {
        /// Distinct and non-empty.
        keys: Vec<usize>,
        /// The subset of `keys` that is released although the client did not check the owner. A policy must allow this.
        unchecked_keys: Vec<usize>,
    },
    /// Changes or releases a held lock on the basis of its hold count. Valid only while that count is unchanged.
    Recount { key: usize, change: CountChange, latch: Option<NewLatch> },
    /// Deletes a key that is [`crate::Entry::Latch`].
    DeleteLatch { key: usize },
}

/// See [`Effect::Recount`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CountChange {
    /// Without a TTL, the deadline is unchanged.
    Keep {
        hold_count: i64,
        ttl_ms: Option<u64>,
    },
    Release,
}

/// A [`crate::CompanionKey::Latch`] that is set atomically with an [`Effect::Recount`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NewLatch {
    pub key: usize,
    pub result: i64,
    pub ttl_ms: u64,
}

impl Effect {
    #[must_use]
    pub fn modifies(&self, key: usize) -> bool {
        match self {
            Self::None => false,
            Self::Acquire { keys, .. } | Self::Extend { keys, .. } | Self::Release { keys, .. } => keys.contains(&key),
            Self::Recount { key: lock, latch, .. } => key == *lock || latch.is_some_and(|latch| key == latch.key),
            Self::DeleteLatch { key: latch } => key == *latch,
        }
    }

    /// A sentinel for "no TTL", greater than any TTL that a command can set.
    pub const INFINITE_TTL_MS: u64 = u64::MAX;
}

/// The result of evaluating a command, script or transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evaluation {
    /// The reply to send once the effect has been applied, and its [`Reply::Token`]s have been replaced.
    pub reply: Reply,
    pub effect: Effect,
    /// The indices of the keys that the result depends on, in ascending order.
    ///
    /// If the effect covers all of these keys and `depends_on_ttl` is false, applying the effect also validates the
    /// evaluation. An acquire succeeds only if the locks are still free, and an extend or release only if their fencing
    /// tokens are still current.
    pub observed_keys: Vec<usize>,
    /// Whether the result depends on the remaining TTL of any key.
    pub depends_on_ttl: bool,
    /// Whether the reply is the runtime error of a script, as opposed to an error that a script returned.
    pub has_script_failed: bool,
}

impl Evaluation {
    /// Replaces the index of each key by `new_indices[index]`.
    pub(crate) fn renumber_keys(&mut self, new_indices: &[usize]) {
        let renumber = |keys: &mut Vec<usize>| keys.iter_mut().for_each(|key| *key = new_indices[*key]);
        renumber(&mut self.observed_keys);
        self.reply.replace_tokens(&mut |key| Reply::Token(new_indices[key]));
        match &mut self.effect {
            Effect::DeleteLatch { key } => *key = new_indices[*key],
            Effect::Recount { key, latch, .. } => {
                *key = new_indices[*key];
                if let Some(latch) = latch {
                    latch.key = new_indices[latch.key];
                }
            }
            Effect::None => {}
            Effect::Acquire { keys, .. } => renumber(keys),
            Effect::Extend { keys, unchecked_keys, .. } | Effect::Release { keys, unchecked_keys } => {
                renumber(keys);
                renumber(unchecked_keys);
            }
        }
    }
}

/// The rejection of a command or script, which therefore had no effect.
///
/// A rejection may be based on stale key states, so the caller must reread the keys after a read barrier before
/// replying.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CommandRejection {
    /// A metric label: `not_understood`, `changes_owner`, `mixed_effects`, `undeclared_key`, `steps`, …
    pub kind: &'static str,
    /// The error reply, starting with its code.
    pub message: String,
    /// The bytes of `message` that quote a key or a script literal. `u16` keeps the interpreter's results small.
    quoted: Range<u16>,
}

impl CommandRejection {
    /// Creates a rejection of something that Redis may accept.
    #[must_use]
    pub fn new(kind: &'static str, problem: impl std::fmt::Display) -> Self {
        Self { kind, message: format!("{} {problem}", crate::ERROR_CODE), quoted: 0..0 }
    }

    /// Creates a rejection for which Redis, too, replies with `ERR`.
    #[must_use]
    pub fn as_in_redis(kind: &'static str, problem: impl std::fmt::Display) -> Self {
        Self { kind, message: format!("ERR {problem}"), quoted: 0..0 }
    }

    /// Marks the first occurrence of `text` in the message as the client's data.
    pub(crate) fn quoting(self, text: &str) -> Self {
        let offset = |offset| u16::try_from(offset).expect("`to_printable` bounds the length of a message");
        let quoted = self.message.find(text).map_or(0..0, |start| offset(start)..offset(start + text.len()));
        Self { quoted, ..self }
    }

    /// Returns the message without the lock name or script literal that it is about.
    #[must_use]
    pub fn redacted_message(&self) -> String {
        let mut message = self.message.clone();
        if !self.quoted.is_empty() {
            message.replace_range(usize::from(self.quoted.start)..usize::from(self.quoted.end), "(redacted)");
        }
        message
    }
}

/// The remedy for a cache or session store that shares its connection with locks. It precedes any advice on policies,
/// because weakening one only hides the mistake.
pub const OWN_CONNECTION_HINT: &str =
    "Keep caches and sessions on Redis, and give locks their own connection (see docs/migrate.md)";

pub(crate) type CommandResult<T> = Result<T, CommandRejection>;
