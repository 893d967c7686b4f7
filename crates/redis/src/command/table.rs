//! The table of commands: their names, how many words they take, and what `COMMAND` tells of them.

use bytes::Bytes;

use super::parse::{unknown_subcommand, wrong_arity};
use crate::{Reply, text::lower};

/// A command, as `COMMAND` describes it.
#[derive(Debug)]
pub(crate) struct Spec {
    /// In lower case.
    pub(crate) name: &'static str,
    /// The number of words, with the name. Negative: at least so many.
    arity: i64,
    flags: &'static [&'static str],
    /// The positions of the first and the last key, and the step between two keys. All 0: no keys, or none at fixed
    /// positions.
    keys: (i64, i64, i64),
    summary: &'static str,
}

const fn of_connection(name: &'static str, arity: i64, summary: &'static str) -> Spec {
    Spec { name, arity, flags: &["noscript", "fast"], keys: (0, 0, 0), summary }
}

const fn of_scripts(name: &'static str, arity: i64, flags: &'static [&'static str], summary: &'static str) -> Spec {
    Spec { name, arity, flags, keys: (0, 0, 0), summary }
}

const fn of_transactions(name: &'static str, arity: i64, keys: (i64, i64, i64), summary: &'static str) -> Spec {
    Spec { name, arity, flags: &["noscript", "fast"], keys, summary }
}

const fn of_subscriptions(name: &'static str, arity: i64, summary: &'static str) -> Spec {
    Spec { name, arity, flags: &["pubsub", "noscript"], keys: (0, 0, 0), summary }
}

const fn reads(name: &'static str, arity: i64, last: i64, summary: &'static str) -> Spec {
    Spec { name, arity, flags: &["readonly", "fast"], keys: (1, last, 1), summary }
}

const fn writes(name: &'static str, arity: i64, keys: (i64, i64, i64), summary: &'static str) -> Spec {
    Spec { name, arity, flags: &["write", "denyoom"], keys, summary }
}

static TABLE: &[Spec] = &[
    of_connection("auth", -2, "Authenticates the connection."),
    of_connection("client", -2, "Sets or returns information about the connection."),
    of_connection("command", -1, "Returns information about commands."),
    of_connection("echo", 2, "Returns its argument."),
    of_connection("hello", -1, "Selects the protocol version and authenticates the connection."),
    of_connection("info", -1, "Returns information about the server."),
    of_connection("ping", -1, "Checks that the server is responding."),
    of_connection("quit", -1, "Closes the connection."),
    of_connection("reset", 1, "Resets the connection."),
    of_connection("role", 1, "Returns whether the server accepts lock commands."),
    of_connection("select", 2, "Selects a database; only database 0 exists."),
    of_connection("sentinel", -2, "Returns the address of an available server."),
    of_scripts("eval", -3, &["noscript", "movablekeys"], "Runs a Lua script that operates on locks."),
    of_scripts("evalsha", -3, &["noscript", "movablekeys"], "Runs a cached script."),
    of_scripts("script", -2, &["noscript"], "Manages the script cache."),
    of_transactions("discard", 1, (0, 0, 0), "Discards a transaction."),
    of_transactions("exec", 1, (0, 0, 0), "Executes the commands of a transaction atomically."),
    of_transactions("multi", 1, (0, 0, 0), "Starts a transaction."),
    of_transactions("unwatch", 1, (0, 0, 0), "Stops watching all locks."),
    of_transactions("watch", -2, (1, -1, 1), "Makes the next transaction fail if one of these locks changes hands."),
    Spec {
        name: "publish",
        arity: 3,
        flags: &["pubsub", "fast"],
        keys: (0, 0, 0),
        summary: "Has no effect: the server publishes lock releases itself.",
    },
    of_subscriptions("psubscribe", -2, "Subscribes to lock releases by channel pattern."),
    of_subscriptions("punsubscribe", -1, "Unsubscribes from patterns."),
    of_subscriptions("subscribe", -2, "Subscribes to lock releases by channel."),
    of_subscriptions("unsubscribe", -1, "Unsubscribes from channels."),
    writes("del", -2, (1, -1, 1), "Releases locks."),
    writes("delex", -2, (1, 1, 1), "Releases a lock; with IFEQ, only if the owner matches."),
    writes("expire", -3, (1, 1, 1), "Sets the TTL of a held lock in seconds."),
    writes("mset", -3, (1, -1, 2), "Acquires several locks."),
    writes("msetnx", -3, (1, -1, 2), "Acquires several locks if all are free."),
    writes("persist", 2, (1, 1, 1), "Resets a held lock's TTL, if the set-without-ttl policy allows it."),
    writes("pexpire", -3, (1, 1, 1), "Sets the TTL of a held lock in milliseconds."),
    writes("psetex", 4, (1, 1, 1), "Acquires a lock with a TTL in milliseconds, or extends it for its owner."),
    writes("set", -3, (1, 1, 1), "Acquires a lock, or extends it for its owner."),
    writes("setex", 4, (1, 1, 1), "Acquires a lock with a TTL in seconds, or extends it for its owner."),
    writes("setnx", 3, (1, 1, 1), "Acquires a lock if it is free."),
    writes("unlink", -2, (1, -1, 1), "Releases locks."),
    reads("exists", -2, -1, "Returns how many of the given locks are held or in a lock delay."),
    reads("get", 2, 1, "Returns the owner of a lock."),
    reads("getrange", 4, 1, "Returns a substring of a lock's owner."),
    reads("mget", -2, -1, "Returns the owners of several locks."),
    reads("pttl", 2, 1, "Returns the remaining TTL of a lock in milliseconds."),
    reads("strlen", 2, 1, "Returns the length of a lock's owner string."),
    reads("substr", 4, 1, "Returns a substring of a lock's owner."),
    reads("ttl", 2, 1, "Returns the remaining TTL of a lock in seconds."),
];

impl Spec {
    /// Finds a command by its name, in upper or lower case.
    pub(crate) fn find(name: &[u8]) -> Option<&'static Self> {
        TABLE.iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Whether it can have so many words, with its name.
    pub(crate) fn takes(&self, words: usize) -> bool {
        let words = i64::try_from(words).unwrap_or(i64::MAX);
        if self.arity < 0 { words >= -self.arity } else { words == self.arity }
    }

    /// Whether scripts can call it.
    pub(crate) fn is_for_scripts(&self) -> bool {
        !self.flags.contains(&"noscript")
    }

    /// Its entry in the reply to `COMMAND`, in the ten fields of Redis 7.
    fn entry(&self) -> Reply {
        let statuses = |words: &[&str]| Reply::Array(words.iter().map(|word| Reply::Status((*word).into())).collect());
        let (first, last, step) = self.keys;
        Reply::Array(vec![
            Reply::text(self.name),
            Reply::Integer(self.arity),
            statuses(self.flags),
            Reply::Integer(first),
            Reply::Integer(last),
            Reply::Integer(step),
            statuses(&[]),
            Reply::Array(Vec::new()),
            Reply::Array(Vec::new()),
            Reply::Array(Vec::new()),
        ])
    }

    fn docs(&self) -> (Reply, Reply) {
        let summary = (Reply::text("summary"), Reply::text(self.summary));
        (Reply::text(self.name), Reply::Map(vec![summary]))
    }
}

/// `COMMAND …`.
pub(super) fn command_table(args: &[Bytes]) -> Result<Reply, Reply> {
    let Some((subcommand, names)) = args.split_first() else {
        return Ok(Reply::Array(TABLE.iter().map(Spec::entry).collect()));
    };
    match (lower(subcommand).as_str(), names) {
        ("count", []) => Ok(Reply::Integer(i64::try_from(TABLE.len()).unwrap_or(i64::MAX))),
        ("count", _) => Err(wrong_arity("command|count")),
        ("list", []) => Ok(Reply::Array(TABLE.iter().map(|spec| Reply::text(spec.name)).collect())),
        ("list", _) => Err(Reply::err("syntax error")),
        ("info", []) => Ok(Reply::Array(TABLE.iter().map(Spec::entry).collect())),
        ("info", names) => {
            let entry = |name: &Bytes| Spec::find(name).map_or(Reply::Nil, Spec::entry);
            Ok(Reply::Array(names.iter().map(entry).collect()))
        }
        ("docs", []) => Ok(Reply::Map(TABLE.iter().map(Spec::docs).collect())),
        ("docs", names) => Ok(Reply::Map(names.iter().filter_map(|name| Spec::find(name)).map(Spec::docs).collect())),
        _ => Err(unknown_subcommand("COMMAND", subcommand)),
    }
}
