//! The keys of one command, script or transaction, and what it has done to them so far.
//!
//! Plain commands and scripts use the same keyspace. Each operation sees the changes of those before it, and all
//! changes together become one effect, or are refused. An effect has only keys that were looked at, and whose state
//! allows it.
//!
//! The keyspace also notes which keys made a difference, and whose owners were compared with something that the client
//! sent. The policies for unchecked releases need that.

mod combine;
mod reads;
mod writes;

use bytes::Bytes;

use crate::{CommandRejection, Entry, Reply, operation::Operation, text::printable};

/// The value of a key whose lock is in its lock-delay. No client has this owner.
static LOCK_DELAY_OWNER: Bytes = Bytes::from_static(b"leasehold:lock-delay");

/// See the module. Keys are named by their index.
#[derive(Debug)]
pub(crate) struct Keyspace<'a> {
    slots: Vec<KeySlot<'a>>,
    ttl_observed: bool,
}

/// A key: its state before, and what was done to it.
#[derive(Debug)]
struct KeySlot<'a> {
    key: &'a Bytes,
    entry: &'a Entry,
    /// Its state made a difference.
    observed: bool,
    /// Its owner was compared with something that the client sent, and is the same.
    owner_checked: bool,
    change: Change,
}

/// What was done to a key.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Change {
    Unchanged,
    /// The key was absent.
    Acquired {
        value: Bytes,
        ttl_ms: Option<u64>,
    },
    /// The key was held.
    Extended {
        /// None: for ever.
        ttl_ms: Option<u64>,
        unchecked: bool,
    },
    /// The key was held.
    Released {
        unchecked: bool,
    },
}

/// What the next operation sees of a key.
#[derive(Debug)]
enum KeyView<'v> {
    Absent,
    String {
        owner: &'v Bytes,
        /// None: for ever.
        remaining_ms: Option<u64>,
    },
    WrongType,
}

impl<'a> Keyspace<'a> {
    /// One entry for each key.
    pub(crate) fn new(keys: &'a [Bytes], entries: &'a [Entry]) -> Self {
        let slot =
            |(key, entry)| KeySlot { key, entry, observed: false, owner_checked: false, change: Change::Unchanged };
        Self { slots: keys.iter().zip(entries).map(slot).collect(), ttl_observed: false }
    }

    /// Carries out an operation in the keyspace. `from_client`: the client sent all arguments, and none of them was
    /// read from a key.
    pub(crate) fn execute(
        &mut self,
        operation: &Operation,
        keys: &[usize],
        from_client: bool,
    ) -> Result<Reply, CommandRejection> {
        let first = keys.first().copied().unwrap_or_default();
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
            Operation::Expire { ms, condition } => self.expire(first, *ms, *condition),
            Operation::Persist => self.persist(first),
            Operation::Publish => Ok(integer_reply(0)),
        }
    }

    /// Notes that the owner of a key was compared with something that the client sent, and is the same.
    pub(crate) fn mark_owner_checked(&mut self, key: usize) {
        self.slots[key].owner_checked = true;
    }

    /// Looks at a key, and notes that its state makes a difference.
    fn observe(&mut self, key: usize) -> KeyView<'_> {
        let slot = &mut self.slots[key];
        slot.observed = true;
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
            (_, Entry::OtherMode | Entry::Absent) => KeyView::WrongType,
        }
    }

    /// A refusal because of this key.
    fn rejection(&self, kind: &'static str, text: &str) -> CommandRejection {
        CommandRejection { kind, message: format!("ERR the lock '{}' {text}", printable(self.key)) }
    }
}

fn integer_reply(number: usize) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests;
