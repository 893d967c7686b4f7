//! The command table: names, arities, and the metadata that `COMMAND` returns.

use bytes::Bytes;

use super::parse::{arity_error, unknown_subcommand};
use crate::{Reply, text::to_printable_lowercase};

type Flags = &'static [&'static str];

/// A command's metadata, as reported by `COMMAND`.
#[derive(Debug)]
pub(crate) struct CommandSpec {
    /// The name in lower case.
    pub(crate) name: &'static str,
    /// The number of words, including the name. `-n` means at least `n`.
    arity: i64,
    flags: Flags,
    /// The positions of the first and last key, and the step between keys. All zero if the command has no keys at fixed
    /// positions.
    key_positions: (i64, i64, i64),
    summary: &'static str,
}

const fn connection_command(name: &'static str, arity: i64, summary: &'static str) -> CommandSpec {
    CommandSpec { name, arity, flags: &["noscript", "fast"], key_positions: (0, 0, 0), summary }
}

const fn script_command(name: &'static str, arity: i64, flags: Flags, summary: &'static str) -> CommandSpec {
    CommandSpec { name, arity, flags, key_positions: (0, 0, 0), summary }
}

const fn pubsub_command(name: &'static str, arity: i64, summary: &'static str) -> CommandSpec {
    CommandSpec { name, arity, flags: &["pubsub", "noscript"], key_positions: (0, 0, 0), summary }
}

const fn read_command(name: &'static str, arity: i64, last_key: i64, summary: &'static str) -> CommandSpec {
    CommandSpec { name, arity, flags: &["readonly", "fast"], key_positions: (1, last_key, 1), summary }
}

const fn write_command(name: &'static str, arity: i64, keys: (i64, i64, i64), summary: &'static str) -> CommandSpec {
    CommandSpec { name, arity, flags: &["write", "denyoom"], key_positions: keys, summary }
}

static COMMANDS: &[CommandSpec] = &[
    connection_command("auth", -2, "Authenticates the connection."),
    connection_command("client", -2, "Sets or returns information about the connection."),
    connection_command("command", -1, "Returns information about commands."),
    connection_command("echo", 2, "Returns its argument."),
    connection_command("hello", -1, "Selects the protocol version and authenticates the connection."),
    connection_command("info", -1, "Returns information about the server."),
    connection_command("ping", -1, "Checks that the server is responding."),
    connection_command("quit", -1, "Closes the connection."),
    connection_command("reset", 1, "Resets the connection."),
    connection_command("role", 1, "Returns whether the server accepts lock commands."),
    connection_command("select", 2, "Selects database 0, or one that is mapped to a namespace."),
    connection_command("sentinel", -2, "Returns the address of an available server."),
    script_command("eval", -3, &["noscript", "movablekeys"], "Runs a Lua script that operates on locks."),
    script_command("evalsha", -3, &["noscript", "movablekeys"], "Runs a cached script."),
    script_command("script", -2, &["noscript"], "Manages the script cache."),
    connection_command("discard", 1, "Discards a transaction."),
    connection_command("exec", 1, "Executes the commands of a transaction atomically."),
    connection_command("multi", 1, "Starts a transaction."),
    connection_command("unwatch", 1, "Stops watching all locks."),
    CommandSpec {
        key_positions: (1, -1, 1),
        ..connection_command("watch", -2, "Makes the next transaction fail if one of these locks changes hands.")
    },
    CommandSpec {
        name: "publish",
        arity: 3,
        flags: &["pubsub", "fast"],
        key_positions: (0, 0, 0),
        summary: "Has no effect: the server publishes lock releases itself.",
    },
    pubsub_command("psubscribe", -2, "Subscribes to lock releases by channel pattern."),
    pubsub_command("punsubscribe", -1, "Unsubscribes from patterns."),
    pubsub_command("subscribe", -2, "Subscribes to lock releases by channel."),
    pubsub_command("unsubscribe", -1, "Unsubscribes from channels."),
    write_command("del", -2, (1, -1, 1), "Releases locks."),
    write_command("delex", -2, (1, 1, 1), "Releases a lock; with IFEQ, only if the owner matches."),
    write_command("delifeq", 3, (1, 1, 1), "Releases a lock if the owner matches."),
    write_command("expire", -3, (1, 1, 1), "Sets the TTL of a held lock in seconds."),
    write_command("mset", -3, (1, -1, 2), "Acquires several locks."),
    write_command("msetnx", -3, (1, -1, 2), "Acquires several locks if all are free."),
    write_command("persist", 2, (1, 1, 1), "Resets a held lock's TTL, if the set-without-ttl policy allows it."),
    write_command("pexpire", -3, (1, 1, 1), "Sets the TTL of a held lock in milliseconds."),
    write_command("psetex", 4, (1, 1, 1), "Acquires a lock with a TTL in milliseconds, or extends it for its owner."),
    write_command("set", -3, (1, 1, 1), "Acquires a lock, or extends it for its owner."),
    write_command("setex", 4, (1, 1, 1), "Acquires a lock with a TTL in seconds, or extends it for its owner."),
    write_command("setnx", 3, (1, 1, 1), "Acquires a lock if it is free."),
    write_command("unlink", -2, (1, -1, 1), "Releases locks."),
    read_command("exists", -2, -1, "Returns how many of the given locks are held or in a lock delay."),
    read_command("get", 2, 1, "Returns the owner of a lock."),
    read_command("getrange", 4, 1, "Returns a substring of a lock's owner."),
    read_command("mget", -2, -1, "Returns the owners of several locks."),
    read_command("pttl", 2, 1, "Returns the remaining TTL of a lock in milliseconds."),
    read_command("strlen", 2, 1, "Returns the length of a lock's owner string."),
    read_command("substr", 4, 1, "Returns a substring of a lock's owner."),
    read_command("ttl", 2, 1, "Returns the remaining TTL of a lock in seconds."),
    read_command("leasehold.token", 3, 1, "Returns the fencing token of a lock if the given owner holds it."),
    read_command("hexists", 3, 1, "Returns whether an owner holds a reentrant lock."),
    read_command("hget", 3, 1, "Returns an owner's hold count."),
    write_command("hincrby", 4, (1, 1, 1), "Acquires a reentrant lock, or changes its hold count."),
    write_command("incr", 2, (1, 1, 1), "Returns the fencing token that its script or transaction acquires."),
    write_command("incrby", 3, (1, 1, 1), "Like INCR; the amount must be 1."),
    write_command("expireat", -3, (1, 1, 1), "Sets the TTL of a held lock from a Unix time in seconds."),
    write_command("pexpireat", -3, (1, 1, 1), "Sets the TTL of a held lock from a Unix time in milliseconds."),
    write_command("lpush", -3, (1, 1, 1), "Has no effect on lock-signal:NAME: the server signals releases itself."),
    CommandSpec {
        flags: &["noscript", "blocking"],
        ..write_command("blpop", -3, (1, -2, 1), "With lock-signal:NAME, waits until lock:NAME is free.")
    },
];

impl CommandSpec {
    /// Looks up a command by name, ignoring case.
    pub(crate) fn find(name: &[u8]) -> Option<&'static Self> {
        COMMANDS.iter().find(|spec| spec.name.as_bytes().eq_ignore_ascii_case(name))
    }

    /// Returns whether the arity allows this many words, including the name.
    pub(crate) fn accepts_argc(&self, argc: usize) -> bool {
        let argc = i64::try_from(argc).unwrap_or(i64::MAX);
        if self.arity < 0 { argc >= -self.arity } else { argc == self.arity }
    }

    pub(super) fn has_keys(&self) -> bool {
        self.key_positions.0 != 0 || self.name == "eval"
    }

    pub(crate) fn is_allowed_in_scripts(&self) -> bool {
        !self.flags.contains(&"noscript")
    }

    /// Returns this command's entry in the `COMMAND` reply, in the ten-field format of Redis 7.
    fn info_reply(&self) -> Reply {
        let statuses = |words: &[&str]| Reply::Array(words.iter().map(|word| Reply::Status((*word).into())).collect());
        let (first, last, step) = self.key_positions;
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

    fn docs_entry(&self) -> (Reply, Reply) {
        let summary = (Reply::text("summary"), Reply::text(self.summary));
        (Reply::text(self.name), Reply::Map(vec![summary]))
    }
}

/// Builds the reply to `COMMAND` and its subcommands.
pub(super) fn command_table_reply(args: &[Bytes]) -> Result<Reply, Reply> {
    let Some((subcommand, names)) = args.split_first() else {
        return Ok(Reply::Array(COMMANDS.iter().map(CommandSpec::info_reply).collect()));
    };
    match (to_printable_lowercase(subcommand).as_str(), names) {
        ("count", []) => Ok(Reply::Integer(i64::try_from(COMMANDS.len()).unwrap_or(i64::MAX))),
        ("count", _) => Err(arity_error("command|count")),
        ("list", []) => Ok(Reply::Array(COMMANDS.iter().map(|spec| Reply::text(spec.name)).collect())),
        ("list", _) => Err(Reply::err("syntax error")),
        ("info", []) => Ok(Reply::Array(COMMANDS.iter().map(CommandSpec::info_reply).collect())),
        ("info", names) => {
            let entry = |name: &Bytes| CommandSpec::find(name).map_or(Reply::Nil, CommandSpec::info_reply);
            Ok(Reply::Array(names.iter().map(entry).collect()))
        }
        ("docs", []) => Ok(Reply::Map(COMMANDS.iter().map(CommandSpec::docs_entry).collect())),
        ("docs", names) => Ok(Reply::Map(
            names.iter().filter_map(|name| CommandSpec::find(name)).map(CommandSpec::docs_entry).collect(),
        )),
        _ => Err(unknown_subcommand("COMMAND", subcommand)),
    }
}
