//! Per-connection transaction state for `MULTI`, `EXEC`, `WATCH` and related commands.
//!
//! Commands are queued here between `MULTI` and `EXEC`. [`leasehold_redis_semantics::Transaction`] then evaluates them over a
//! single keyspace, producing at most one log command.

use bytes::Bytes;
use leasehold_redis_semantics::{
    Command, CommandRejection, Entry, Environment, Evaluation, Reply, Request, Transaction, parse,
};
use leasehold_state_machine::{FencingToken, HolderSummary};

use super::errors::{self, CommandError, Result};
use super::server::RedisServer;

const TRANSACTION_COMMANDS_MAX: usize = 512;
/// Maximum total size of a transaction's commands. A client can keep them buffered indefinitely.
const TRANSACTION_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of watched keys per connection.
const WATCHED_KEYS_MAX: usize = 128;

/// A connection's open transaction and watched keys.
#[derive(Default)]
pub(super) struct TransactionState {
    /// `None` outside a transaction.
    queue: Option<CommandQueue>,
    watched_keys: Vec<WatchedKey>,
}

/// The commands queued since `MULTI`.
#[derive(Default)]
struct CommandQueue {
    transaction: Transaction,
    command_count: usize,
    bytes: usize,
    /// Whether a command was rejected, in which case `EXEC` discards the transaction.
    has_rejected_command: bool,
}

struct WatchedKey {
    key: Bytes,
    /// The holder at the time of `WATCH`, or `None` if it is unknown, which aborts the next transaction.
    holder: Option<WatchedHolder>,
    /// Whether the client has read the owner since `WATCH`.
    was_read: bool,
}

/// The part of a lock's state that `WATCH` compares. A renewal does not change it.
#[derive(Debug, PartialEq, Eq)]
enum WatchedHolder {
    Free,
    InLockDelay,
    Exclusive(FencingToken),
    NonExclusive(usize),
}

impl From<&HolderSummary> for WatchedHolder {
    fn from(summary: &HolderSummary) -> Self {
        match summary {
            HolderSummary::Free => Self::Free,
            HolderSummary::Delayed { .. } => Self::InLockDelay,
            HolderSummary::Exclusive(holder) => Self::Exclusive(holder.token),
            HolderSummary::NonExclusive { holder_count } => Self::NonExclusive(*holder_count),
        }
    }
}

/// A transaction that is ready for `EXEC` to run.
pub(super) struct PreparedTransaction {
    transaction: Transaction,
    /// The indices of the watched keys, with their holders at the time of `WATCH`.
    watched_keys: Vec<(usize, Option<WatchedHolder>)>,
    /// The indices of the watched keys whose owner the client has read.
    owner_checked_keys: Vec<usize>,
}

impl PreparedTransaction {
    pub(super) fn keys(&self) -> &[Bytes] {
        self.transaction.keys()
    }

    pub(super) fn evaluate(&self, entries: &[Entry], environment: Environment) -> Result<Evaluation, CommandRejection> {
        self.transaction.evaluate_in(entries, &self.owner_checked_keys, environment)
    }

    pub(super) fn has_watched_keys(&self) -> bool {
        !self.watched_keys.is_empty()
    }

    /// Returns whether the holder of a watched lock has changed. `holders` must be in the same order as the
    /// transaction's keys.
    pub(super) fn has_watch_conflict(&self, holders: &[HolderSummary]) -> bool {
        self.watched_keys.iter().any(|(key, holder)| *holder != holders.get(*key).map(WatchedHolder::from))
    }
}

impl TransactionState {
    /// Returns whether a command must be queued instead of being executed immediately.
    pub(super) fn should_queue(&self, command: &Command) -> bool {
        use Command::{Discard, Exec, Multi, Quit, Reset, Watch};
        self.queue.is_some() && !matches!(command, Multi | Exec | Discard | Watch(_) | Quit | Reset)
    }

    pub(super) fn begin(&mut self) -> Reply {
        if self.queue.is_some() {
            return Reply::Error("ERR MULTI calls can not be nested".into());
        }
        self.queue = Some(CommandQueue::default());
        Reply::ok()
    }

    /// Records that a command was rejected, which aborts the open transaction, if any.
    pub(super) fn record_rejection(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.has_rejected_command = true;
        }
    }

    pub(super) fn enqueue(&mut self, server: &RedisServer, request: &Request) -> Result<Reply> {
        let Some(queue) = &mut self.queue else { return Ok(Reply::Error("ERR no transaction in progress".into())) };
        let added = queue.enqueue(server, request);
        queue.has_rejected_command |= !matches!(added, Ok(Reply::Status(_)));
        added
    }

    pub(super) fn discard(&mut self) -> Reply {
        if self.queue.take().is_none() {
            return Reply::Error("ERR DISCARD without MULTI".into());
        }
        self.unwatch();
        Reply::ok()
    }

    /// Ends the transaction for `EXEC`. Returns the error reply if there is no transaction or it must be discarded.
    pub(super) fn prepare_exec(&mut self) -> Result<PreparedTransaction, Reply> {
        let queue = self.queue.take().ok_or_else(|| Reply::Error("ERR EXEC without MULTI".into()))?;
        let watched = std::mem::take(&mut self.watched_keys);
        if queue.has_rejected_command {
            return Err(Reply::Error("EXECABORT Transaction discarded because of previous errors.".into()));
        }
        let mut prepared = PreparedTransaction {
            transaction: queue.transaction,
            watched_keys: Vec::new(),
            owner_checked_keys: Vec::new(),
        };
        for WatchedKey { key, holder, was_read } in watched {
            let index = prepared.transaction.add_key(&key);
            prepared.watched_keys.push((index, holder));
            prepared.owner_checked_keys.extend(was_read.then_some(index));
        }
        Ok(prepared)
    }

    /// Returns the keys of a `WATCH` command that are not already watched.
    pub(super) fn keys_to_watch(&mut self, keys: &[Bytes]) -> Result<Vec<Bytes>> {
        if self.queue.is_some() {
            return Err(CommandRejection::as_in_redis("in_transaction", "WATCH inside MULTI is not allowed").into());
        }
        let mut new: Vec<Bytes> = Vec::new();
        for key in keys {
            if !new.contains(key) && !self.watched_keys.iter().any(|watched| watched.key == key) {
                // Copy the key, so that it does not keep the read buffer alive.
                new.push(Bytes::copy_from_slice(key));
            }
        }
        if self.watched_keys.len() + new.len() > WATCHED_KEYS_MAX {
            // The client may ignore the error. One key with an unknown holder is enough to abort its transaction.
            new.truncate(1);
            self.unwatch();
            self.watch(new, None);
            let problem = format!("a connection can watch at most {WATCHED_KEYS_MAX} keys");
            return Err(CommandError::rejected("transaction_length", problem));
        }
        Ok(new)
    }

    /// Starts watching these keys. `holders` is `None` if the read failed. The keys are still recorded, because the
    /// client may ignore the error.
    pub(super) fn watch(&mut self, keys: Vec<Bytes>, holders: Option<&[HolderSummary]>) {
        for (index, key) in keys.into_iter().enumerate() {
            let holder = holders.and_then(|holders| holders.get(index)).map(WatchedHolder::from);
            self.watched_keys.push(WatchedKey { key, holder, was_read: false });
        }
    }

    /// Handles `UNWATCH`.
    pub(super) fn unwatch(&mut self) {
        self.watched_keys.clear();
    }

    /// Marks the watched keys whose values this command returns as read.
    pub(super) fn record_read(&mut self, command: &Command) {
        if let Command::Keyspace(command) = command
            && command.returns_values()
        {
            for watched in &mut self.watched_keys {
                watched.was_read |= command.keys().contains(&watched.key);
            }
        }
    }

    /// Makes the next transaction fail if any keys are watched, because their holders can no longer be compared.
    pub(super) fn invalidate_watches(&mut self) {
        self.watched_keys.iter_mut().for_each(|watched| watched.holder = None);
    }
}

impl CommandQueue {
    fn enqueue(&mut self, server: &RedisServer, request: &Request) -> Result<Reply> {
        self.command_count += 1;
        self.bytes += request.argv.iter().map(Bytes::len).sum::<usize>();
        if self.command_count > TRANSACTION_COMMANDS_MAX || self.bytes > TRANSACTION_BYTES_MAX {
            // The queued commands will never run, so free them.
            self.transaction = Transaction::default();
            let problem = format!(
                "a transaction can have at most {TRANSACTION_COMMANDS_MAX} commands and {TRANSACTION_BYTES_MAX} bytes"
            );
            return Err(CommandError::rejected("transaction_length", problem));
        }
        match parse(&request.deep_copy()) {
            Ok(Command::Keyspace(command)) => self.transaction.add_command(&command),
            Ok(Command::Eval { body, keys, args }) => {
                let (_, script) = server.scripts.load(&body)?;
                self.transaction.add_script((*script).clone(), keys, args);
            }
            Ok(Command::EvalSha { sha1, keys, args }) => {
                let Some(script) = server.scripts.get(sha1) else { return Ok(errors::no_script_reply()) };
                self.transaction.add_script((*script).clone(), keys, args);
            }
            Ok(Command::Ping(None)) => self.transaction.add_reply(Reply::Status("PONG".into())),
            Ok(Command::Ping(Some(text)) | Command::Echo(text)) => self.transaction.add_reply(Reply::Bulk(text)),
            // The caller has checked that `SELECT` names the current database.
            Ok(Command::Select | Command::SelectNonZero(_) | Command::Unwatch) => {
                self.transaction.add_reply(Reply::ok())
            }
            Ok(_) => return Err(CommandError::rejected("in_transaction", "Command not allowed inside a transaction")),
            Err(error) => return Ok(error.into()),
        }
        Ok(Reply::Status("QUEUED".into()))
    }
}
