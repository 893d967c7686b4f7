//! The keys of one command, script or transaction, with their pending changes.
//!
//! Plain commands and scripts use the same keyspace. Each operation sees the changes of earlier ones, and at the end
//! all changes are either combined into one effect or rejected. A key is included in the effect only if its state was
//! read and allows the change.
//!
//! The keyspace also records which keys the result depends on, and which owners were compared with a client-supplied
//! value. The policies that restrict releasing a lock without an owner check rely on this.

mod combine;
mod hold_counts;
mod reads;
mod tokens;
mod writes;

use bytes::Bytes;

use crate::{
    CommandRejection, Entry, Environment, OWN_CONNECTION_HINT, Reply, effect::CommandResult, operation::Operation,
    text::to_printable,
};

/// The placeholder value of a key whose lock is in its lock delay. No client has this owner.
static LOCK_DELAY_OWNER: Bytes = Bytes::from_static(b"leasehold:lock-delay");

/// The keys that an evaluation operates on, addressed by index.
#[derive(Debug)]
pub(crate) struct Keyspace<'a> {
    slots: Vec<KeySlot<'a>>,
    depends_on_ttl: bool,
    pub(crate) environment: Environment,
}

/// A key's initial state and pending change.
#[derive(Debug)]
struct KeySlot<'a> {
    key: &'a Bytes,
    entry: &'a Entry,
    /// Whether the result depends on this key's state.
    is_observed: bool,
    /// Whether the owner was compared with a client-supplied value and matched.
    is_owner_checked: bool,
    /// Whether a held key was set without a TTL. A later operation must then set one, or release the key.
    needs_ttl: bool,
    change: Change,
    /// The hold count including pending changes, once it has been read or changed.
    hold_count: Option<i64>,
    role: KeyRole,
}

/// What the evaluation has used a key for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyRole {
    Lock,
    /// The target of `INCR`.
    Counter,
    /// The target of `LPUSH`.
    SignalList,
}

/// A pending change to a key.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Change {
    Unchanged,
    /// Acquires a key that was absent.
    Acquired {
        value: Bytes,
        ttl_ms: Option<u64>,
    },
    /// Sets the TTL of a key that was held.
    Extended {
        /// `None` removes the TTL.
        ttl_ms: Option<u64>,
        skips_owner_check: bool,
    },
    /// Releases a key that was held, or deletes a latch.
    Released {
        skips_owner_check: bool,
    },
}

/// A key as the next operation sees it, including any pending change.
#[derive(Debug)]
enum KeyView<'v> {
    Absent,
    String {
        owner: &'v Bytes,
        /// `None` if the key has no TTL.
        remaining_ms: Option<u64>,
    },
    WrongType,
}

impl<'a> Keyspace<'a> {
    /// Creates a keyspace. `entries` must have one element per key.
    pub(crate) fn new(keys: &'a [Bytes], entries: &'a [Entry], environment: Environment) -> Self {
        let slot = |(key, entry)| KeySlot {
            key,
            entry,
            is_observed: false,
            is_owner_checked: false,
            needs_ttl: false,
            change: Change::Unchanged,
            hold_count: None,
            role: KeyRole::Lock,
        };
        Self { slots: keys.iter().zip(entries).map(slot).collect(), depends_on_ttl: false, environment }
    }

    /// Executes an operation. `from_client` means that all arguments were supplied by the client and none was read from
    /// a key.
    pub(crate) fn execute(&mut self, operation: &Operation, keys: &[usize], from_client: bool) -> CommandResult<Reply> {
        let first = keys.first().copied().unwrap_or_default();
        self.check_counter_use(operation, keys)?;
        match operation {
            Operation::Get => Ok(self.get(first)),
            Operation::Mget => Ok(Reply::Array(keys.iter().map(|key| self.get_or_nil(*key)).collect())),
            Operation::GetRange { start, end } => Ok(self.get_range(first, *start, *end)),
            Operation::Strlen => Ok(self.strlen(first)),
            Operation::Exists => Ok(integer_reply(keys.iter().filter(|key| self.exists(**key)).count())),
            Operation::Ttl { in_ms } => Ok(self.remaining_ttl(first, *in_ms)),
            Operation::Set(set) => self.set(first, set, from_client),
            Operation::Setnx(value) => self.set_all_if_absent(&[first], std::slice::from_ref(value)),
            Operation::Mset { values, only_if_all_absent: true } => self.set_all_if_absent(keys, values),
            Operation::Mset { values, only_if_all_absent: false } => {
                for (key, value) in keys.iter().zip(values) {
                    self.observe(*key);
                    self.set_value(*key, value, None, from_client)?;
                }
                Ok(Reply::ok())
            }
            Operation::Delete => self.delete(keys),
            Operation::DeleteIfEqual(expected) => self.delete_if_equal(first, expected, from_client),
            Operation::Expire { ms, is_absolute, condition } => {
                let ms = if *is_absolute { self.environment.ttl_until(*ms)? } else { *ms };
                self.expire(first, ms, *condition)
            }
            Operation::Persist => self.persist(first),
            Operation::Publish => Ok(integer_reply(0)),
            Operation::Signal(items) => self.signal(first, *items),
            Operation::Token(owner) => Ok(self.token(first, owner, from_client)),
            Operation::Increment => self.increment(first),
            Operation::HasHoldCount(owner) => {
                Ok(Reply::Integer(self.hold_count_of(first, owner, from_client).is_some().into()))
            }
            Operation::GetHoldCount(owner) => Ok(self.get_hold_count(first, owner, from_client)),
            Operation::AddHoldCount { owner, amount } => self.add_hold_count(first, owner, *amount, from_client),
        }
    }

    /// Records that the key's owner was compared with a client-supplied value and matched.
    pub(crate) fn mark_owner_checked(&mut self, key: usize) {
        self.slots[key].is_owner_checked = true;
    }

    /// Returns the key's current view and records that the result depends on it.
    fn observe(&mut self, key: usize) -> KeyView<'_> {
        let slot = &mut self.slots[key];
        slot.is_observed = true;
        slot.view()
    }
}

impl KeySlot<'_> {
    fn view(&self) -> KeyView<'_> {
        match (&self.change, self.entry) {
            (Change::Acquired { value, ttl_ms }, _) => KeyView::String { owner: value, remaining_ms: *ttl_ms },
            (Change::Released { .. }, _) | (Change::Unchanged, Entry::Absent) => KeyView::Absent,
            (Change::Extended { ttl_ms, .. }, Entry::Held(held)) => {
                KeyView::String { owner: &held.owner, remaining_ms: *ttl_ms }
            }
            (_, Entry::Held(held)) => KeyView::String { owner: &held.owner, remaining_ms: Some(held.remaining_ms) },
            (_, Entry::InLockDelay { remaining_ms }) => {
                KeyView::String { owner: &LOCK_DELAY_OWNER, remaining_ms: Some(*remaining_ms) }
            }
            (_, Entry::Latch { result, remaining_ms }) => {
                KeyView::String { owner: result, remaining_ms: Some(*remaining_ms) }
            }
            (_, Entry::LatestToken(token)) => KeyView::String { owner: token, remaining_ms: None },
            (_, Entry::NonExclusive | Entry::Absent) => KeyView::WrongType,
        }
    }

    /// Returns a rejection whose message names this key.
    fn rejection(&self, kind: &'static str, text: &str) -> CommandRejection {
        let key = format!("'{}'", to_printable(self.key));
        CommandRejection::new(kind, format!("the lock {key} {text}")).quoting(&key)
    }

    /// Returns the rejection of a change that would leave this held lock without a TTL.
    fn ttl_removal_rejection(&self) -> CommandRejection {
        let mut problem = "is held: its TTL can be set, but not removed".to_owned();
        // A `SET` without a TTL is typical of a cache.
        if self.needs_ttl {
            problem = format!("{problem}. {OWN_CONNECTION_HINT}");
        }
        self.rejection("removes_ttl", &problem)
    }
}

fn integer_reply(number: usize) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
