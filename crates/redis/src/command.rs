//! Commands, and what they need to be evaluated.

mod connection;
mod parse;
mod sentinel;
mod table;

use bytes::Bytes;

pub use parse::parse;
pub use sentinel::SentinelCommand;
pub(crate) use table::CommandSpec;

use crate::{
    CommandRejection, Entry, Evaluation, Protocol, Reply, Sha1,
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
        /// None: the default user.
        user: Option<Bytes>,
        /// As it came.
        password: Bytes,
    },
    /// `SELECT 0`, the only database that there is.
    Select,
    /// `SELECT` of another number.
    SelectNonZero(i32),
    /// `PING [text]`.
    Ping(Option<Bytes>),
    /// `ECHO text`.
    Echo(Bytes),
    /// `CLIENT …`.
    Client(ClientCommand),
    /// `INFO [section …]`, in lower case. Empty means all sections.
    Info(Vec<String>),
    /// `COMMAND`, `COMMAND DOCS|INFO|COUNT|LIST …`, with the reply from the table of commands.
    CommandTable(Reply),
    /// `QUIT`.
    Quit,
    /// `RESET`.
    Reset,
    /// `SCRIPT …`.
    Script(ScriptCommand),
    /// `EVAL body n keys… args…`.
    Eval {
        /// The script.
        body: Bytes,
        /// `KEYS`.
        keys: Vec<Bytes>,
        /// `ARGV`.
        args: Vec<Bytes>,
    },
    /// `EVALSHA sha1 n keys… args…`.
    EvalSha {
        /// Of the body.
        sha1: Sha1,
        /// `KEYS`.
        keys: Vec<Bytes>,
        /// `ARGV`.
        args: Vec<Bytes>,
    },
    /// A command that looks at keys or changes them.
    Keys(KeyCommand),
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

/// `SUBSCRIBE channel…` and its like.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Subscription {
    /// Whether the subscriptions begin or end.
    pub is_subscribe: bool,
    /// Whether the names are patterns.
    pub is_pattern: bool,
    /// The names of channels. To end subscriptions, no name means all.
    pub names: Vec<Bytes>,
}

impl Subscription {
    /// The name of the command, in lower case.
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
    /// None: the protocol stays as it is.
    pub protocol: Option<Protocol>,
    /// User and password.
    pub auth: Option<(Bytes, Bytes)>,
    /// As with `CLIENT SETNAME`.
    pub name: Option<Bytes>,
}

/// `CLIENT …`. Names and values have at most [`ClientCommand::NAME_BYTES_MAX`] printable characters of ASCII.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientCommand {
    /// `SETINFO lib-name|lib-ver value`.
    SetInfo {
        /// Lower case.
        attribute: String,
        /// As it came.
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
    /// Longest name of a client or of its library, in bytes.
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

/// A command that looks at keys or changes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyCommand {
    name: &'static str,
    key_operation: KeyOperation,
    /// Without repeats, in the order of their first mention.
    keys: Vec<Bytes>,
    /// For each mention of a key, its index in `keys`.
    key_indices: Vec<usize>,
}

impl Command {
    /// The name in lower case, for counters and logs. There is a fixed set of names.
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
            Self::Keys(command) => command.name,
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

    /// The keys that it names. A script may name one twice.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        match self {
            Self::Keys(command) => command.keys(),
            Self::Eval { keys, .. } | Self::EvalSha { keys, .. } | Self::Watch(keys) => keys,
            _ => &[],
        }
    }
}

impl KeyCommand {
    fn new(name: &'static str, key_operation: KeyOperation) -> Self {
        let (keys, key_indices) = dedup_keys(&key_operation.keys);
        Self { name, key_operation, keys, key_indices }
    }

    /// Its distinct keys, in the order in which [`KeyCommand::evaluate`] needs the entries.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// Whether its reply tells values of keys, which are the owners of the locks.
    #[must_use]
    pub fn returns_values(&self) -> bool {
        matches!(self.key_operation.operation, Operation::Get | Operation::Mget)
    }

    /// Whether it has no effect, whatever the state of its keys.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        use Operation::{Exists, Get, GetRange, Mget, Strlen, Ttl};
        matches!(self.key_operation.operation, Get | Mget | GetRange { .. } | Strlen | Exists | Ttl { .. })
    }

    pub(crate) fn key_operation(&self) -> &KeyOperation {
        &self.key_operation
    }

    /// Evaluates the command for keys in these states.
    ///
    /// # Panics
    /// If there are not as many entries as keys.
    pub fn evaluate(&self, entries: &[Entry]) -> Result<Evaluation, CommandRejection> {
        assert_eq!(entries.len(), self.keys.len(), "one entry for each key");
        let mut keyspace = Keyspace::new(&self.keys, entries);
        let reply = keyspace.execute(&self.key_operation.operation, &self.key_indices, true)?;
        keyspace.finish(reply)
    }
}

/// The distinct keys, and for each mention its index among them.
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
