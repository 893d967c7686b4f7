//! The transactions of one connection: `MULTI`, `EXEC`, `WATCH` and their like.
//!
//! Between `MULTI` and `EXEC`, commands wait here. [`leasehold_redis::Transaction`] then evaluates them over one
//! keyspace, and they become one command of the log, or nothing.

use bytes::Bytes;
use leasehold_redis::{Budget, Command, CommandRejection, Entry, Evaluation, Reply, Request, Transaction, parse};
use leasehold_state_machine::{FencingToken, HolderSummary};

use super::errors::{self, CommandError};
use super::server::RedisServer;

/// The most commands of a transaction.
const TRANSACTION_COMMANDS_MAX: usize = 512;
/// The most bytes of all its commands. A connection keeps them as long as its client likes.
const TRANSACTION_BYTES_MAX: usize = 64 * 1024;
/// The most keys that a connection may watch.
const WATCHED_KEYS_MAX: usize = 128;

/// The open transaction of a connection, and its watched keys.
#[derive(Default)]
pub(super) struct TransactionState {
    /// None: there was no `MULTI`.
    queue: Option<CommandQueue>,
    watched: Vec<WatchedKey>,
}

/// The commands since `MULTI`.
#[derive(Default)]
struct CommandQueue {
    transaction: Transaction,
    command_count: usize,
    bytes: usize,
    /// One of them was refused, so `EXEC` carries out none.
    has_rejected_command: bool,
}

struct WatchedKey {
    key: Bytes,
    /// The holder at the `WATCH`. None: it is unknown, so the next transaction is not carried out.
    holder: Option<WatchedHolder>,
    /// The client has read the owner since.
    was_read: bool,
}

/// The holder of a lock. A `WATCH` notices if it changes. A renewal does not change it.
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
            HolderSummary::NonExclusive { holders } => Self::NonExclusive(*holders),
        }
    }
}

/// What `EXEC` carries out.
pub(super) struct PreparedTransaction {
    transaction: Transaction,
    /// The indices of the watched keys, and their holders at the `WATCH`.
    watched: Vec<(usize, Option<WatchedHolder>)>,
    /// The indices of the watched keys whose owner the client has read.
    owner_checked: Vec<usize>,
}

impl PreparedTransaction {
    pub(super) fn keys(&self) -> &[Bytes] {
        self.transaction.keys()
    }

    pub(super) fn evaluate(&self, entries: &[Entry], budget: Budget) -> Result<Evaluation, CommandRejection> {
        self.transaction.evaluate_with_budget(entries, &self.owner_checked, budget)
    }

    /// Whether it depends on the current holder of a lock.
    pub(super) fn has_watched_keys(&self) -> bool {
        !self.watched.is_empty()
    }

    /// Whether a watched lock has changed hands. `occupants` are those of its keys, in order.
    pub(super) fn has_watch_conflict(&self, holders: &[HolderSummary]) -> bool {
        self.watched.iter().any(|(key, holder)| *holder != holders.get(*key).map(WatchedHolder::from))
    }
}

impl TransactionState {
    /// Whether a command is queued, and not carried out at once.
    pub(super) fn should_queue(&self, command: &Command) -> bool {
        use Command::{Discard, Exec, Multi, Quit, Reset, Watch};
        self.queue.is_some() && !matches!(command, Multi | Exec | Discard | Watch(_) | Quit | Reset)
    }

    /// `MULTI`.
    pub(super) fn begin(&mut self) -> Reply {
        if self.queue.is_some() {
            return Reply::Error("ERR MULTI calls can not be nested".into());
        }
        self.queue = Some(CommandQueue::default());
        Reply::ok()
    }

    /// Notes that a command was refused. If a transaction is open, none of its commands will be carried out.
    pub(super) fn record_rejection(&mut self) {
        if let Some(queue) = &mut self.queue {
            queue.has_rejected_command = true;
        }
    }

    /// Queues a command.
    pub(super) fn enqueue(&mut self, server: &RedisServer, request: &Request) -> Result<Reply, CommandError> {
        let Some(queue) = &mut self.queue else { return Ok(Reply::Error("ERR no transaction in progress".into())) };
        let added = queue.enqueue(server, request);
        queue.has_rejected_command |= !matches!(added, Ok(Reply::Status(_)));
        added
    }

    /// `DISCARD`.
    pub(super) fn discard(&mut self) -> Reply {
        self.watched.clear();
        self.queue.take().map_or_else(|| Reply::Error("ERR DISCARD without MULTI".into()), |_| Reply::ok())
    }

    /// `EXEC`. An error is the reply if nothing is carried out.
    pub(super) fn prepare_exec(&mut self) -> Result<PreparedTransaction, Reply> {
        let queue = self.queue.take().ok_or_else(|| Reply::Error("ERR EXEC without MULTI".into()))?;
        let watched = std::mem::take(&mut self.watched);
        if queue.has_rejected_command {
            return Err(Reply::Error("EXECABORT Transaction discarded because of previous errors.".into()));
        }
        let mut prepared =
            PreparedTransaction { transaction: queue.transaction, watched: Vec::new(), owner_checked: Vec::new() };
        for WatchedKey { key, holder, was_read } in watched {
            let index = prepared.transaction.add_key(&key);
            prepared.watched.push((index, holder));
            prepared.owner_checked.extend(was_read.then_some(index));
        }
        Ok(prepared)
    }

    /// The keys of a `WATCH` that are not watched yet.
    pub(super) fn unwatched_keys(&mut self, keys: &[Bytes]) -> Result<Vec<Bytes>, Reply> {
        if self.queue.is_some() {
            return Err(Reply::Error("ERR WATCH inside MULTI is not allowed".into()));
        }
        let mut new: Vec<Bytes> = Vec::new();
        for key in keys {
            if !new.contains(key) && !self.watched.iter().any(|watched| watched.key == key) {
                // A copy, because the key shares the buffer that it was read into.
                new.push(Bytes::copy_from_slice(key));
            }
        }
        if self.watched.len() + new.len() > WATCHED_KEYS_MAX {
            self.invalidate_watches();
            return Err(Reply::Error(format!("ERR a connection can watch at most {WATCHED_KEYS_MAX} keys")));
        }
        Ok(new)
    }

    /// Watches these keys. `occupants` None: the look failed, and the client may go on all the same.
    pub(super) fn watch(&mut self, keys: Vec<Bytes>, holders: Option<&[HolderSummary]>) {
        for (index, key) in keys.into_iter().enumerate() {
            let holder = holders.and_then(|holders| holders.get(index)).map(WatchedHolder::from);
            self.watched.push(WatchedKey { key, holder, was_read: false });
        }
    }

    /// `UNWATCH`.
    pub(super) fn unwatch(&mut self) {
        self.watched.clear();
    }

    /// Notes that the client has read what this command tells.
    pub(super) fn record_read(&mut self, command: &Command) {
        if let Command::Keys(command) = command
            && command.returns_values()
        {
            for watched in &mut self.watched {
                watched.was_read |= command.keys().contains(&watched.key);
            }
        }
    }

    /// Makes the next transaction fail, because the holders of the watched locks can no longer be compared.
    pub(super) fn invalidate_watches(&mut self) {
        self.watched.iter_mut().for_each(|watched| watched.holder = None);
    }
}

impl CommandQueue {
    fn enqueue(&mut self, server: &RedisServer, request: &Request) -> Result<Reply, CommandError> {
        self.command_count += 1;
        self.bytes += request.words.iter().map(Bytes::len).sum::<usize>();
        if self.command_count > TRANSACTION_COMMANDS_MAX || self.bytes > TRANSACTION_BYTES_MAX {
            // The queued commands will not be carried out.
            self.transaction = Transaction::default();
            return Err(CommandError::rejected(
                "transaction_length",
                format_args!(
                    "a transaction can have at most {TRANSACTION_COMMANDS_MAX} commands and {TRANSACTION_BYTES_MAX} bytes"
                ),
            ));
        }
        let reply = match parse(&request.deep_copy()) {
            Ok(Command::Keys(command)) => {
                self.transaction.add_command(&command);
                return Ok(queued_reply());
            }
            Ok(Command::Eval { body, keys, args }) => {
                let (_, script) = server.scripts().load(&body)?;
                self.transaction.add_script((*script).clone(), keys, args);
                return Ok(queued_reply());
            }
            Ok(Command::EvalSha { sha1, keys, args }) => {
                let Some(script) = server.scripts().get(sha1) else { return Ok(errors::no_script_reply()) };
                self.transaction.add_script((*script).clone(), keys, args);
                return Ok(queued_reply());
            }
            Ok(Command::Ping(None)) => Reply::Status("PONG".into()),
            Ok(Command::Ping(Some(text)) | Command::Echo(text)) => Reply::Bulk(text),
            Ok(Command::Select | Command::Unwatch) => Reply::ok(),
            Ok(Command::SelectNonZero(_)) => return Ok(errors::no_such_database_reply()),
            Ok(_) => return Ok(Reply::Error("ERR Command not allowed inside a transaction".into())),
            Err(error) => return Ok(error),
        };
        self.transaction.add_reply(reply);
        Ok(queued_reply())
    }
}

fn queued_reply() -> Reply {
    Reply::Status("QUEUED".into())
}
