//! The intentional differences between a node's replies and those of Redis. Any other difference fails the test.

use super::generate::Command;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KnownDifference {
    /// `SET` cannot transfer a lock to another owner. Redis overwrites the value.
    ChangesOwner,
    /// The TTL of a held lock can be changed but not removed. Redis removes it on a `SET` without a TTL.
    RemovesTtl,
    /// Under the `allow` policy, a lock acquired without a TTL gets the maximum TTL. In Redis, it never expires.
    NoTtl,
    /// The TTL must be within the namespace's limits, 100 ms to 24 h.
    TtlRange,
    /// A script that raises an error has no effect, and unlike in Redis, the error has no line number.
    ScriptError,
    /// Locks acquired by one command share a lease, so their TTL can only be set by a command that names all of them.
    AcquiredTogether,
    /// A command or transaction may do only one of acquiring, extending and releasing, and all its locks must have the
    /// same owner and TTL. Redis allows any mix.
    MixedOperations,
    /// A transaction is aborted if one of its commands fails. Redis executes the remaining commands.
    AbortedTransaction,
    /// After a failed `SELECT`, the client's lock commands are rejected too. Redis keeps the client on its previous
    /// database.
    UnsupportedDatabase,
}

use KnownDifference::{
    AbortedTransaction, AcquiredTogether, ChangesOwner, MixedOperations, NoTtl, RemovesTtl, ScriptError, TtlRange,
    UnsupportedDatabase,
};

/// Substrings of a node's error replies that identify each difference.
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
    /// Returns the known difference that explains the two replies, or `None` if they should have matched. `without_ttl`
    /// indicates that one of the command's keys may have no TTL in Redis.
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
