//! In what a node answers differently on purpose. Nothing else may differ.

use super::generate::Command;

/// A difference that is meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KnownDifference {
    /// A lock is not given to another owner by SET: Redis overwrites.
    ChangesOwner,
    /// The time to live of a held lock can be set, not removed: Redis does that with SET without a time.
    RemovesTtl,
    /// A lock that was taken without a time to live has the longest one there is, by the policy `allow`: at Redis it
    /// has none.
    NoTtl,
    /// The time to live is within the limits of the namespace, 100 ms and 24 h.
    TtlRange,
    /// A script that ends in an error has no effect, and its error does not name the line as Redis does.
    ScriptError,
    /// Locks that one command took hang on one lease: their time is set together, by a command that names all of them.
    AcquiredTogether,
    /// One command or transaction takes, or extends, or releases, all for one owner and one time: Redis also mixes.
    MixedOperations,
    /// A transaction with a command that ends in an error is not carried out: Redis carries out the others.
    AbortedTransaction,
    /// A client that was refused its database is refused its locks, too: Redis lets it go on in the database where it
    /// was.
    UnsupportedDatabase,
}

use KnownDifference::{
    AbortedTransaction, AcquiredTogether, ChangesOwner, MixedOperations, NoTtl, RemovesTtl, ScriptError, TtlRange,
    UnsupportedDatabase,
};

/// Words in a node's error reply by which a refusal is known.
const REJECTION_MESSAGES: [(&str, KnownDifference); 9] = [
    ("only database 0 exists: nothing was done", UnsupportedDatabase),
    ("is not between 100 and 86400000", TtlRange),
    ("locks that were acquired together must be extended together", AcquiredTogether),
    ("SET cannot transfer it", ChangesOwner),
    ("its TTL can be set, but not removed", RemovesTtl),
    ("is released and then acquired again", MixedOperations),
    ("cannot mix acquiring, extending and releasing locks", MixedOperations),
    ("with a different owner or TTL than the preceding locks", MixedOperations),
    ("is extended with a different TTL than the preceding locks", MixedOperations),
];

impl KnownDifference {
    /// Which one these two replies to a command show; None: they must not differ. `without_ttl`: one of its keys may
    /// have no time to live at Redis.
    pub(crate) fn classify(command: &Command, redis: &[u8], node: &[u8], without_ttl: bool) -> Option<Self> {
        let (redis_text, node_text) = (String::from_utf8_lossy(redis), String::from_utf8_lossy(node));
        if let Some((_, difference)) = REJECTION_MESSAGES.iter().find(|(message, _)| node_text.contains(message)) {
            return (node_text.starts_with("-ERR") || node_text.starts_with("-EXECABORT")).then_some(*difference);
        }
        let queued_with_an_error = redis_text == "+QUEUED\r\n" && node_text.starts_with('-');
        let has_an_error = redis_text.starts_with('*') && redis_text.contains("\r\n-");
        if queued_with_an_error || (has_an_error && node_text.starts_with("-EXECABORT")) {
            return Some(AbortedTransaction);
        }
        if command.is_failing_script && redis_text.starts_with("-ERR") && node_text.starts_with("-ERR") {
            return Some(ScriptError);
        }
        let both_integers = redis_text.starts_with(':') && node_text.starts_with(':');
        (command.depends_on_ttl && without_ttl && both_integers).then_some(NoTtl)
    }
}
