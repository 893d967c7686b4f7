//! The tables as rows, and back.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::{Changes, RowChange, StateMachine};
use crate::codec::{self, DecodeError};
use crate::tables::all::Tables;
use crate::tables::keys::{HEADER_KEY, RowKey};
use crate::tables::ledger::{Stamp, TakenRows, row_hash};
use crate::tables::own_limits::Own;
use crate::tables::owners::Owner;
use crate::tables::rows::Header;
use crate::tables::stored::StoredGrant;
use crate::{ClusterId, EntryId, FencingToken, LogTime, Revision};

/// The rows do not make a state machine.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A row cannot be decoded.
    #[error("row {key:02x?} cannot be decoded: {source}")]
    Row {
        /// Its key.
        key: Vec<u8>,
        /// Why.
        source: DecodeError,
    },
    /// There are rows, but no header row.
    #[error("the header row is missing")]
    NoHeader,
    /// The hash in the header is not that of the rows.
    #[error("state hash {computed:032x} of the rows is not the recorded {recorded:032x}")]
    Hash {
        /// Recomputed from the rows.
        computed: u128,
        /// In the header row.
        recorded: u128,
    },
    /// A row contradicts another one.
    #[error("rows contradict each other: {0}")]
    Inconsistent(String),
}

/// What the header row says about the whole state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateHead {
    /// The cluster; None before it was founded.
    pub cluster: Option<ClusterId>,
    /// Last applied entry.
    pub applied: Option<EntryId>,
    /// Membership as the consensus crate encoded it, and the entry that recorded it.
    pub membership: Option<(EntryId, Vec<u8>)>,
    /// Log time.
    pub now: LogTime,
    /// Format level in force.
    pub level: u32,
    /// Recorded hash of all rows, header included.
    pub state_hash: u128,
}

/// Reads the value of the row [`HEADER_KEY`] without the other rows, so without checking the hash.
pub fn decode_head(value: &[u8]) -> Result<StateHead, DecodeError> {
    let HeaderRow { header, state_hash } = codec::decode(value)?;
    let Header { cluster, applied, membership, now, level, .. } = header;
    Ok(StateHead { cluster, applied, membership, now, level, state_hash })
}

/// Computes the state hash of rows that pass by, without building the tables.
#[derive(Debug, Default)]
pub(crate) struct RowsCheck {
    sum: u128,
    recorded: Option<u128>,
}

impl RowsCheck {
    /// Counts a row.
    pub(crate) fn row(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        let hash = if key == HEADER_KEY {
            let HeaderRow { header, state_hash } = decode(key, value)?;
            self.recorded = Some(state_hash);
            row_hash(key, &codec::encode(&header))
        } else {
            row_hash(key, value)
        };
        self.sum = self.sum.wrapping_add(hash);
        Ok(())
    }

    /// Whether the rows were those of the recorded hash.
    pub(crate) fn finish(self) -> Result<(), RestoreError> {
        let recorded = self.recorded.ok_or(RestoreError::NoHeader)?;
        if self.sum == recorded { Ok(()) } else { Err(RestoreError::Hash { computed: self.sum, recorded }) }
    }
}

#[derive(Serialize, Deserialize)]
struct HeaderRow {
    header: Header,
    /// Over the header without this, and all rows.
    state_hash: u128,
}

/// Rows that were taken from the tables and are not sorted yet.
#[derive(Debug)]
pub struct Taken {
    header: Vec<u8>,
    rows: TakenRows,
    applied: Option<EntryId>,
    newest_event: Revision,
    stored_bytes: u64,
}

impl Taken {
    /// In key order, the header first.
    #[must_use]
    pub fn into_changes(self) -> Changes {
        let header = RowChange { key: HEADER_KEY.to_vec(), value: Some(self.header) };
        let rows = self.rows.into_rows().map(|(key, value)| RowChange { key, value });
        let rows = std::iter::once(header).chain(rows).collect();
        let Self { applied, newest_event, stored_bytes, .. } = self;
        Changes { rows, applied, newest_event, stored_bytes }
    }
}

impl StateMachine {
    /// Takes the rows that changed since the last call, in key order, the header first.
    pub fn take_changes(&mut self) -> Changes {
        self.take().into_changes()
    }

    /// The same, but the rows are sorted later, when no caller has to wait for the tables.
    pub fn take(&mut self) -> Taken {
        let rows = self.tables.take_rows();
        Taken {
            header: self.header_row(),
            rows,
            applied: self.applied(),
            newest_event: self.newest_event,
            stored_bytes: self.stored_bytes(),
        }
    }

    /// How many rows changed since the last [`Self::take_changes`], without the header and without those that came and
    /// went in between. This is cheap.
    #[must_use]
    pub fn changed_rows(&self) -> usize {
        self.tables.changed_rows()
    }

    /// About how many bytes the rows take in a checkpoint or a snapshot. This is cheap. It leaves out what changed since
    /// the last [`Self::take_changes`] or [`Self::state_hash`].
    #[must_use]
    pub fn stored_bytes(&self) -> u64 {
        self.tables.stored_bytes()
    }

    /// Every row, header first, as a snapshot contains them.
    #[must_use]
    pub fn rows(&mut self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let header = (HEADER_KEY.to_vec(), self.header_row());
        let tables = &self.tables;
        let row = |key: RowKey| tables.encoded(&key).map(|value| (key.to_bytes(), value));
        std::iter::once(header).chain(tables.keys().filter_map(row)).collect()
    }

    /// Builds the tables from rows in key order, and checks their hash. Afterwards no change waits for the checkpoint.
    pub fn from_rows<I>(rows: I) -> Result<Self, RestoreError>
    where
        I: IntoIterator<Item = (Vec<u8>, Vec<u8>)>,
    {
        let mut machine = Self::default();
        let mut grants = Vec::new();
        let mut recorded = None;
        let mut last = None;
        for (key, value) in rows {
            if last.as_ref().is_some_and(|last| *last >= key) {
                return Err(inconsistent(format!("row {key:02x?} is out of order")));
            }
            if key == HEADER_KEY {
                let row: HeaderRow = decode(&key, &value)?;
                check_canonical(&key, &value, Some(codec::encode(&row)))?;
                machine.tables.header = row.header;
                recorded = Some(row.state_hash);
            } else {
                machine.tables.restore_row(&key, &value, &mut grants)?;
            }
            last = Some(key);
        }
        let recorded = recorded.ok_or(RestoreError::NoHeader)?;
        let computed = machine.tables.state_hash();
        if computed != recorded {
            return Err(RestoreError::Hash { computed, recorded });
        }
        machine.tables.rebuild(grants)?;
        let all_of = |entry: EntryId| Revision { index: entry.index, ordinal: u32::MAX };
        machine.newest_event = machine.applied().map(all_of).unwrap_or_default();
        Ok(machine)
    }

    /// Takes over what a checkpoint has noted beside the rows.
    pub(crate) fn set_newest_event(&mut self, newest: Revision) {
        self.newest_event = newest;
    }

    fn header_row(&mut self) -> Vec<u8> {
        let state_hash = self.tables.state_hash();
        codec::encode(&HeaderRow { header: self.tables.header.clone(), state_hash })
    }
}

pub(crate) fn inconsistent(what: impl Into<String>) -> RestoreError {
    RestoreError::Inconsistent(what.into())
}

fn decode<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> Result<T, RestoreError> {
    codec::decode(value).map_err(|source| RestoreError::Row { key: key.to_vec(), source })
}

fn decode_owner(key: &[u8], value: &[u8]) -> Result<Owner, RestoreError> {
    Ok(Owner { caller: decode(key, value)?, stamp: Stamp::default() })
}

/// Refuses a row that this build would write differently. Numbers have longer encodings, which can be read too. But the
/// hash of the row as it came would stay in the sum for ever, because the hash of the row as it is written is
/// subtracted later.
fn check_canonical(key: &[u8], value: &[u8], written: Option<Vec<u8>>) -> Result<(), RestoreError> {
    if written.as_deref() == Some(value) {
        return Ok(());
    }
    Err(inconsistent(format!("row {key:02x?} is not as it would be written")))
}

/// A grant that is not in the tables yet.
pub(crate) type RestoredGrant = (FencingToken, StoredGrant<'static>);

impl Tables {
    /// Adds one row without indexes. Grants are collected and added later, because they need the rows that they refer
    /// to.
    fn restore_row(&mut self, key: &[u8], value: &[u8], grants: &mut Vec<RestoredGrant>) -> Result<(), RestoreError> {
        let parsed = RowKey::parse(key).ok_or_else(|| inconsistent(format!("unknown row {key:02x?}")))?;
        match parsed.clone() {
            RowKey::Limits(namespace) => self.restore_own_limits(namespace, Own::All(decode(key, value)?))?,
            RowKey::Lease(id) => self.restore_lease(id, decode(key, value)?),
            RowKey::Grant(token) => {
                let grant: StoredGrant<'static> = decode(key, value)?;
                check_canonical(key, value, Some(codec::encode(&grant)))?;
                grants.push((token, grant));
                self.count_restored(key, value);
                return Ok(());
            }
            RowKey::Waiter(id) => drop(self.waiters.insert(id, decode(key, value)?)),
            RowKey::Request(id) => drop(self.requests.add(id, decode(key, value)?)),
            RowKey::Instance(client) => drop(self.instances.insert(client, decode(key, value)?)),
            RowKey::Loss(age) => self.losses.restore(age, decode(key, value)?)?,
            RowKey::LeaseEnds(chunk) => self.lease_ends.restore(chunk, decode(key, value)?)?,
            RowKey::Delay(lock) => drop(self.delays.insert(lock, decode(key, value)?)),
            RowKey::Released(row) => self.releases.restore(row, decode(key, value)?),
            RowKey::ReleasedTokens(row) => self.released_tokens.restore(row, decode(key, value)?),
            RowKey::SomeLimits(namespace) => self.restore_own_limits(namespace, Own::Some(decode(key, value)?))?,
            RowKey::Origin => self.origin = Some(decode(key, value)?),
            RowKey::Caller(number) => self.access.restore(number, decode(key, value)?)?,
            RowKey::AccessRules => self.access.rules = Some(decode(key, value)?),
            RowKey::LeaseOwner(lease) => drop(self.owners.leases.insert(lease, decode_owner(key, value)?)),
            RowKey::WaiterOwner(waiter) => drop(self.owners.waiters.insert(waiter, decode_owner(key, value)?)),
        }
        check_canonical(key, value, self.encoded(&parsed))?;
        self.count_restored(key, value);
        Ok(())
    }
}

#[cfg(test)]
#[path = "../../tests/state_machine/log.rs"]
mod log;
#[cfg(test)]
#[path = "restore_tests.rs"]
mod tests;
