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
    /// The TTL must not exceed the namespace's limit of 24 h.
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
    /// An expiry time in the past is rejected. Redis reports success and deletes the key.
    PastExpiry,
    /// A hash has one field, the lock's owner. Redis adds more.
    SecondField,
    /// Hash commands and string commands both read any lock. Redis returns `WRONGTYPE`.
    NoWrongType,
    /// A deleted latch cannot be set again until its TTL ends. Redis applies the delayed copy of the unlock.
    DeletedLatch,
    /// `INCR` returns the lock's fencing token. Redis counts from 1.
    TokenValue,
    /// `INCR` is rejected unless its script or transaction acquires or re-enters a lock.
    IncrWithoutLock,
    /// `BLPOP` on a signal list returns whenever the lock is free. In Redis, it returns once per release.
    SignalWhileFree,
}

use KnownDifference::{
    AbortedTransaction, AcquiredTogether, ChangesOwner, DeletedLatch, IncrWithoutLock, MixedOperations, NoTtl,
    NoWrongType, PastExpiry, RemovesTtl, ScriptError, SecondField, SignalWhileFree, TokenValue, TtlRange,
    UnsupportedDatabase,
};

/// Substrings of a node's error replies that identify each difference.
const REJECTION_MESSAGES: [(&str, KnownDifference); 14] = [
    ("this connection selected database 99, so nothing was done", UnsupportedDatabase),
    ("DB index is out of range: ", UnsupportedDatabase),
    ("the lock would expire in the past", PastExpiry),
    ("a hash can have only one", SecondField),
    ("this unlock has taken effect before", DeletedLatch),
    ("INCR returns a fencing token", IncrWithoutLock),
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
            // phpredis hides an `ERR`, so that code needs an error on Redis too.
            let has_own_code = node_text.starts_with("-LEASEHOLD") || node_text.starts_with("-EXECABORT");
            return (has_own_code || redis_text.starts_with("-ERR")).then_some(*difference);
        }
        let is_positive = |reply: &str| reply.starts_with(':') && !reply.starts_with(":-") && reply != ":0\r\n";
        let is_allowed = match command.allowed_difference {
            Some(TokenValue) => is_positive(&redis_text) && is_positive(&node_text),
            Some(NoWrongType) => redis_text.starts_with("-WRONGTYPE") && !node_text.starts_with('-'),
            Some(SignalWhileFree) => node_text.starts_with("*2\r\n"),
            _ => false,
        };
        if is_allowed {
            return command.allowed_difference;
        }
        let queued_with_an_error = redis_text == "+QUEUED\r\n" && node_text.starts_with('-');
        let has_an_error = redis_text.starts_with('*') && redis_text.contains("\r\n-");
        if queued_with_an_error || (has_an_error && node_text.starts_with("-EXECABORT")) {
            return Some(AbortedTransaction);
        }
        // A node cannot tell invalid Lua from Lua outside its subset, and a script can select no other database.
        let is_unsupported = ["is not supported: line", "selects database"].iter().any(|it| node_text.contains(it));
        if command.is_failing_script
            && redis_text.starts_with("-ERR")
            && (node_text.starts_with("-ERR") || is_unsupported)
        {
            return Some(ScriptError);
        }
        let both_integers = redis_text.starts_with(':') && node_text.starts_with(':');
        (command.depends_on_ttl && without_ttl && both_integers).then_some(NoTtl)
    }
}
