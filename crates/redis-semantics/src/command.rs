//! Parsed commands and their evaluation.

mod connection;
mod parse;
mod request_error;
mod sentinel;
mod table;

use std::time::Duration;

use bytes::Bytes;

pub use parse::{is_data_command, parse};
pub use request_error::RequestError;
pub use sentinel::SentinelCommand;
pub(crate) use table::CommandSpec;

use crate::{
    CommandRejection, Entry, Environment, Evaluation, Protocol, Reply, Sha1,
    keyspace::Keyspace,
    operation::{KeyOperation, Operation},
};

/// A parsed request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// `HELLO`.
    Hello(Hello),
    /// `AUTH [user] password`.
    Auth {
        /// `None` for the default user.
        user: Option<Bytes>,
        password: Bytes,
    },
    /// `SELECT 0`.
    Select,
    /// `SELECT` with a nonzero database number.
    SelectNonZero(i32),
    /// `PING [text]`.
    Ping(Option<Bytes>),
    /// `ECHO text`.
    Echo(Bytes),
    /// `CLIENT …`.
    Client(ClientCommand),
    /// `INFO [section …]`, with the sections in lower case. An empty list means all sections.
    Info(Vec<String>),
    /// `COMMAND` or `COMMAND DOCS|INFO|COUNT|LIST …`, with its reply already built from the command table.
    CommandTable(Reply),
    /// `QUIT`.
    Quit,
    /// `RESET`.
    Reset,
    /// `SCRIPT …`.
    Script(ScriptCommand),
    /// `EVAL body n keys… args…`.
    Eval {
        /// The Lua source.
        body: Bytes,
        /// `KEYS`.
        keys: Vec<Bytes>,
        /// `ARGV`.
        args: Vec<Bytes>,
    },
    /// `EVALSHA sha1 n keys… args…`.
    EvalSha {
        /// The SHA-1 of the script body.
        sha1: Sha1,
        /// `KEYS`.
        keys: Vec<Bytes>,
        /// `ARGV`.
        args: Vec<Bytes>,
    },
    /// A command that reads or modifies keys.
    Keyspace(KeyCommand),
    /// `BLPOP list timeout`, which waits until `lock` is free.
    BlockingPop { list: Bytes, lock: Bytes, timeout: Option<Duration> },
    /// `MULTI`.
    Multi,
    /// `EXEC`.
    Exec,
    /// `DISCARD`.
    Discard,
    /// `WATCH key…`.
    Watch(Vec<Bytes>),
    /// `UNWATCH`.
    Unwatch,
    /// `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE`, `PUNSUBSCRIBE`.
    Subscription(Subscription),
    /// `ROLE`.
    Role,
    /// `SENTINEL …`.
    Sentinel(SentinelCommand),
}

/// A `SUBSCRIBE`, `PSUBSCRIBE`, `UNSUBSCRIBE` or `PUNSUBSCRIBE` command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// True to subscribe, false to unsubscribe.
    pub is_subscribe: bool,
    /// Whether the names are patterns.
    pub is_pattern: bool,
    /// Channel names or patterns. When unsubscribing, an empty list means all.
    pub names: Vec<Bytes>,
}

impl Subscription {
    /// Returns the command name in lower case.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match (self.is_subscribe, self.is_pattern) {
            (true, false) => "subscribe",
            (true, true) => "psubscribe",
            (false, false) => "unsubscribe",
            (false, true) => "punsubscribe",
        }
    }
}

/// `HELLO [2|3 [AUTH user password] [SETNAME name]]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Hello {
    /// `None` keeps the current protocol.
    pub protocol: Option<Protocol>,
    /// User and password.
    pub auth: Option<(Bytes, Bytes)>,
    /// The connection name, as set by `CLIENT SETNAME`.
    pub name: Option<Bytes>,
}

/// `CLIENT …`. Names and values are limited to [`ClientCommand::NAME_BYTES_MAX`] printable ASCII characters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientCommand {
    /// `SETINFO lib-name|lib-ver value`.
    SetInfo {
        /// The attribute name, in lower case.
        attribute: String,
        value: Bytes,
    },
    /// `SETNAME`.
    SetName(Bytes),
    /// `GETNAME`.
    GetName,
    /// `ID`.
    Id,
    /// `INFO`.
    Info,
}

impl ClientCommand {
    /// The maximum length of a client or library name, in bytes.
    pub const NAME_BYTES_MAX: usize = 256;
}

/// `SCRIPT …`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ScriptCommand {
    /// `LOAD body`.
    Load(Bytes),
    /// `EXISTS sha1…`.
    Exists(Vec<Bytes>),
    /// `FLUSH [ASYNC|SYNC]`.
    Flush,
}

/// A command that reads or modifies keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyCommand {
    name: &'static str,
    key_operation: KeyOperation,
    /// The distinct keys, in order of first appearance.
    keys: Vec<Bytes>,
    /// For each key argument, its index in `keys`.
    key_indices: Vec<usize>,
}

impl Command {
    /// Returns the command name in lower case, for metrics and logs. The set of names is fixed.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Hello(_) => "hello",
            Self::Auth { .. } => "auth",
            Self::Select | Self::SelectNonZero(_) => "select",
            Self::Ping(_) => "ping",
            Self::Echo(_) => "echo",
            Self::Client(_) => "client",
            Self::Info(_) => "info",
            Self::CommandTable(_) => "command",
            Self::Quit => "quit",
            Self::Reset => "reset",
            Self::Script(_) => "script",
            Self::Eval { .. } => "eval",
            Self::EvalSha { .. } => "evalsha",
            Self::Keyspace(command) => command.name,
            Self::BlockingPop { .. } => "blpop",
            Self::Multi => "multi",
            Self::Exec => "exec",
            Self::Discard => "discard",
            Self::Watch(_) => "watch",
            Self::Unwatch => "unwatch",
            Self::Subscription(subscription) => subscription.name(),
            Self::Role => "role",
            Self::Sentinel(_) => "sentinel",
        }
    }

    /// Returns the command's keys. A script's keys may contain duplicates.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        match self {
            Self::Keyspace(command) => command.keys(),
            Self::Eval { keys, .. } | Self::EvalSha { keys, .. } | Self::Watch(keys) => keys,
            Self::BlockingPop { lock, .. } => std::slice::from_ref(lock),
            _ => &[],
        }
    }
}

impl KeyCommand {
    fn new(name: &'static str, key_operation: KeyOperation) -> Self {
        let (keys, key_indices) = dedup_keys(&key_operation.keys);
        Self { name, key_operation, keys, key_indices }
    }

    /// Returns the distinct keys, in the order in which [`KeyCommand::evaluate`] expects their entries.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// Returns whether this is `GET` or `MGET`, whose replies contain key values, which are lock owners.
    #[must_use]
    pub fn returns_values(&self) -> bool {
        matches!(self.key_operation.operation, Operation::Get | Operation::Mget)
    }

    /// Returns whether the command never has an effect, regardless of the state of its keys.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        use Operation::{Exists, Get, GetHoldCount, GetRange, HasHoldCount, Mget, Strlen, Token, Ttl};
        matches!(
            self.key_operation.operation,
            Get | Mget | GetRange { .. } | Strlen | Exists | Ttl { .. } | Token(_) | HasHoldCount(_) | GetHoldCount(_)
        )
    }

    pub(crate) fn key_operation(&self) -> &KeyOperation {
        &self.key_operation
    }

    /// Evaluates the command against the given key states.
    ///
    /// # Panics
    /// If the number of entries differs from the number of keys.
    pub fn evaluate(&self, entries: &[Entry]) -> Result<Evaluation, CommandRejection> {
        self.evaluate_in(entries, Environment::default())
    }

    /// Like [`Self::evaluate`], but with an explicit environment.
    pub fn evaluate_in(&self, entries: &[Entry], environment: Environment) -> Result<Evaluation, CommandRejection> {
        assert_eq!(entries.len(), self.keys.len(), "one entry for each key");
        let mut keyspace = Keyspace::new(&self.keys, entries, environment);
        let reply = keyspace.execute(&self.key_operation.operation, &self.key_indices, true)?;
        keyspace.finish(reply)
    }
}

/// Returns the distinct keys and, for each input key, its index among them.
pub(crate) fn dedup_keys(key_args: &[Bytes]) -> (Vec<Bytes>, Vec<usize>) {
    let mut indices = std::collections::HashMap::new();
    let mut keys = Vec::new();
    let mut key_indices = Vec::with_capacity(key_args.len());
    for key in key_args {
        key_indices.push(*indices.entry(key).or_insert_with(|| {
            keys.push(key.clone());
            keys.len() - 1
        }));
    }
    (keys, key_indices)
}

#[cfg(test)]
mod tests;
