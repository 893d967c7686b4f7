//! Converts the state to and from encoded rows.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::bitmap::BitmapRow;
use super::change_tracker::{DirtyState, row_hash};
use super::details::CowDetails;
use super::keys::{HEADER_KEY, RowKey};
use super::owners::OwnerRow;
use super::rebuild::RestoredGrant;
use super::restore_error::{RestoreError, inconsistency_error};
use super::rows::Header;
use super::schema::Tables;
use super::stored_rows::{StoredGrant, StoredRequest};
use crate::codec::tail::{self, Tail, tail};
use crate::codec::{self, DecodeError};
use crate::{ClusterId, EntryId, LogTime};

/// A summary of the state, read from the header row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateHeader {
    /// `None` before the cluster is bootstrapped.
    pub cluster: Option<ClusterId>,
    /// Last applied entry.
    pub last_applied: Option<EntryId>,
    /// The entry that recorded the membership, and the membership as encoded by the consensus crate.
    pub membership: Option<(EntryId, Vec<u8>)>,
    /// Log time.
    pub now: LogTime,
    /// The active format level.
    pub level: u32,
    /// Recorded hash of all rows, header included.
    pub state_hash: u128,
}

/// Decodes the value of the [`HEADER_KEY`] row. The hash is not verified, because that requires the other rows.
pub fn decode_header(value: &[u8]) -> Result<StateHeader, DecodeError> {
    let HeaderRow { header, state_hash } = tail::decode(value)?;
    let Header { cluster, last_applied, membership, now, level, .. } = header;
    Ok(StateHeader { cluster, last_applied, membership, now, level, state_hash })
}

/// Verifies the state hash of a stream of rows without building the state.
#[derive(Debug, Default)]
pub(crate) struct HashVerifier {
    computed_hash: u128,
    recorded_hash: Option<u128>,
}

impl HashVerifier {
    pub(crate) fn add_row(&mut self, key: &[u8], value: &[u8]) -> Result<(), RestoreError> {
        let hash = if key == HEADER_KEY {
            let HeaderRow { header, state_hash } = decode_row(key, value)?;
            self.recorded_hash = Some(state_hash);
            row_hash(key, &tail::encode(&header))
        } else {
            row_hash(key, value)
        };
        self.computed_hash = self.computed_hash.wrapping_add(hash);
        Ok(())
    }

    /// Checks that the rows match the recorded hash.
    pub(crate) fn finish(self) -> Result<(), RestoreError> {
        let recorded = self.recorded_hash.ok_or(RestoreError::MissingHeader)?;
        if self.computed_hash == recorded {
            Ok(())
        } else {
            Err(RestoreError::HashMismatch { computed: self.computed_hash, recorded })
        }
    }
}

#[derive(Serialize, Deserialize)]
struct HeaderRow {
    header: Header,
    /// Hash of `header` and all other rows.
    state_hash: u128,
}

tail!(HeaderRow: HeaderRow { header, .. } => header);

fn decode_row<T: DeserializeOwned + Tail>(key: &[u8], value: &[u8]) -> Result<T, RestoreError> {
    tail::decode(value).map_err(|source| RestoreError::InvalidRow { key: key.to_vec(), source })
}

/// Decodes a row that has no extension fields.
fn decode_fixed_row<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> Result<T, RestoreError> {
    codec::decode(value).map_err(|source| RestoreError::InvalidRow { key: key.to_vec(), source })
}

fn decode_bitmap_row(key: &[u8], value: &[u8]) -> Result<BitmapRow, RestoreError> {
    Ok(BitmapRow { bits: decode_fixed_row(key, value)?, dirty_state: DirtyState::default() })
}

fn decode_owner(key: &[u8], value: &[u8]) -> Result<OwnerRow, RestoreError> {
    Ok(OwnerRow { principal_id: decode_fixed_row(key, value)?, dirty_state: DirtyState::default() })
}

/// Rejects a row that this build would encode differently, such as one with an overlong integer.
///
/// The state hash is a sum of row hashes, and changing a row subtracts the hash of its canonical encoding. The hash of
/// the original bytes would therefore never be removed from the sum.
fn check_canonical(key: &[u8], value: &[u8], canonical: Option<Vec<u8>>) -> Result<(), RestoreError> {
    if canonical.as_deref() == Some(value) {
        return Ok(());
    }
    Err(inconsistency_error(format!("row {key:02x?} is not canonically encoded")))
}

impl Tables {
    /// Builds the state from rows in key order and verifies their hash.
    pub(crate) fn from_rows(rows: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<Self, RestoreError> {
        let mut tables = Self::default();
        let mut grants = Vec::new();
        let mut recorded = None;
        let mut last = None;
        for (key, value) in rows {
            if last.as_ref().is_some_and(|last| *last >= key) {
                return Err(inconsistency_error(format!("row {key:02x?} is out of order")));
            }
            if key == HEADER_KEY {
                let row: HeaderRow = decode_row(&key, &value)?;
                check_canonical(&key, &value, Some(tail::encode(&row)))?;
                tables.header = row.header;
                recorded = Some(row.state_hash);
            } else {
                tables.restore_row(&key, &value, &mut grants)?;
            }
            last = Some(key);
        }
        let recorded = recorded.ok_or(RestoreError::MissingHeader)?;
        let computed = tables.state_hash();
        if computed != recorded {
            return Err(RestoreError::HashMismatch { computed, recorded });
        }
        tables.rebuild(grants)?;
        Ok(tables)
    }

    /// Iterates over all rows, starting with the header.
    pub(crate) fn rows(&mut self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let header = (HEADER_KEY.to_vec(), self.header_row());
        let tables = &*self;
        let row = |key: RowKey| tables.encode_row(&key).map(|value| (key.to_bytes(), value));
        std::iter::once(header).chain(tables.row_keys().filter_map(row))
    }

    pub(crate) fn header_row(&mut self) -> Vec<u8> {
        let state_hash = self.state_hash();
        tail::encode(&HeaderRow { header: self.header.clone(), state_hash })
    }

    /// Adds one row without indexing it. Grants are collected and added later, because they need the rows that they
    /// refer to.
    fn restore_row(&mut self, key: &[u8], value: &[u8], grants: &mut Vec<RestoredGrant>) -> Result<(), RestoreError> {
        let parsed = RowKey::parse(key).ok_or_else(|| inconsistency_error(format!("unknown row {key:02x?}")))?;
        match parsed.clone() {
            RowKey::Lease(id) => self.restore_lease(id, decode_row(key, value)?),
            RowKey::Grant(token) => {
                let grant: StoredGrant = decode_row(key, value)?;
                check_canonical(key, value, Some(tail::encode(&grant)))?;
                grants.push((token, grant));
                self.tracker.record_restored_row(key, value);
                return Ok(());
            }
            RowKey::Waiter(id) => drop(self.waiters.insert(id, decode_row(key, value)?)),
            RowKey::Request(id) => {
                let StoredRequest { request, shared_details } = decode_row(key, value)?;
                self.requests.insert_new(id, request.into_owned());
                self.shared_details.extend((shared_details != CowDetails::default()).then_some((id, shared_details)));
            }
            RowKey::ClientInstance(client) => self.requests.insert_instance(client, decode_row(key, value)?),
            RowKey::LossRecord(sequence) => self.losses.restore(sequence, decode_row(key, value)?)?,
            RowKey::LeaseEnds(chunk) => self.lease_ends.restore(chunk, decode_fixed_row(key, value)?)?,
            RowKey::LockDelay(lock) => drop(self.delays.insert(lock, decode_row(key, value)?)),
            RowKey::ReleasedLeases(row) => drop(self.released_leases.0.insert(row, decode_bitmap_row(key, value)?)),
            RowKey::ReleasedTokens(row) => drop(self.released_tokens.0.insert(row, decode_bitmap_row(key, value)?)),
            RowKey::ForcedReservations(row) => {
                self.forced_reservations.0.insert(row, decode_bitmap_row(key, value)?);
            }
            RowKey::LimitOverrides(namespace) => {
                self.restore_limit_overrides(namespace, decode_fixed_row(key, value)?)?
            }
            RowKey::RestoreRecord => self.restore_record = Some(decode_row(key, value)?),
            RowKey::Principal(principal_id) => self.access.restore(principal_id, decode_fixed_row(key, value)?)?,
            RowKey::AccessSettings => self.access.settings = Some(decode_fixed_row(key, value)?),
            RowKey::LeaseOwner(lease) => drop(self.owners.leases.insert(lease, decode_owner(key, value)?)),
            RowKey::WaiterOwner(waiter) => self.owners.add_waiter(waiter, decode_owner(key, value)?),
            RowKey::Reservation(token) => drop(self.reservations.insert(token, decode_row(key, value)?)),
            RowKey::Latch(number) => self.latches.restore(number, decode_row(key, value)?)?,
            RowKey::TrackedLock(lock) => drop(self.tracked.rows.insert(lock, decode_row(key, value)?)),
            RowKey::Semaphore(lock) => self.restore_semaphore(lock, decode_row(key, value)?)?,
        }
        check_canonical(key, value, self.encode_row(&parsed))?;
        self.tracker.record_restored_row(key, value);
        Ok(())
    }
}

#[cfg(test)]
#[path = "../../tests/state_machine/log.rs"]
mod log;
#[cfg(test)]
#[path = "restore_tests.rs"]
mod tests;
