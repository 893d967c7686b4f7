use bytes::Bytes;

use crate::Reply;

/// What a command does, besides its reply. Its keys are indices among those of the command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Nothing.
    None,
    /// Takes the locks of keys that are [`crate::Entry::Absent`], all or none.
    Acquire {
        /// Distinct, at least one.
        keys: Vec<usize>,
        /// The owner.
        value: Bytes,
        /// None: the lock gets no time to live, which needs a policy.
        ttl_ms: Option<u64>,
    },
    /// Sets the time left of keys that are [`crate::Entry::Held`] to exactly this time, all or none.
    Extend {
        /// Distinct, at least one.
        keys: Vec<usize>,
        /// From now on, at least 1. [`Effect::INFINITE_TTL_MS`]: the keys lose their time to live, which needs a policy.
        ttl_ms: u64,
        /// Keys whose time may become shorter although their owner was not compared. That needs a policy.
        unchecked_keys: Vec<usize>,
    },
    /// Releases keys that are [`crate::Entry::Held`], all or none.
    Release {
        /// Distinct, at least one.
        keys: Vec<usize>,
        /// Keys whose owner was not compared. That needs a policy.
        unchecked_keys: Vec<usize>,
    },
}

impl Effect {
    /// Longer than any time that a command can set.
    pub const INFINITE_TTL_MS: u64 = u64::MAX;
}

/// The result of an evaluation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evaluation {
    /// What the client is told once the effect is carried out.
    pub reply: Reply,
    /// At most one.
    pub effect: Effect,
    /// Ascending indices of the keys whose entries made a difference.
    ///
    /// If all of them are keys of the effect, and `ttl_observed` is false, the command of the effect verifies all that
    /// the evaluation relied on: free locks by granting them, held locks because their tokens are current.
    pub observed_keys: Vec<usize>,
    /// Whether the time left of a key made a difference.
    pub ttl_observed: bool,
}

impl Evaluation {
    /// Replaces the index of each key by `new_indices[index]`.
    pub(crate) fn renumber_keys(&mut self, new_indices: &[usize]) {
        let renumber = |keys: &mut Vec<usize>| keys.iter_mut().for_each(|key| *key = new_indices[*key]);
        renumber(&mut self.observed_keys);
        match &mut self.effect {
            Effect::None => {}
            Effect::Acquire { keys, .. } => renumber(keys),
            Effect::Extend { keys, unchecked_keys, .. } | Effect::Release { keys, unchecked_keys } => {
                renumber(keys);
                renumber(unchecked_keys);
            }
        }
    }
}

/// A command or script that was understood and refused, and had no effect.
///
/// The refusal may depend on the entries. So look again with a read barrier before you tell the client.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct CommandRejection {
    /// A word for a counter: `not_understood`, `changes_owner`, `mixed_effects`, `undeclared_key`, `steps`, …
    pub kind: &'static str,
    /// The text of the error reply, which begins with its code ("ERR …").
    pub message: String,
}
