//! Errors from loading the state from rows.

use crate::codec::DecodeError;

/// The rows do not form a valid state.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// A row cannot be decoded.
    #[error("row {key:02x?} cannot be decoded: {source}")]
    InvalidRow { key: Vec<u8>, source: DecodeError },
    #[error("the header row is missing")]
    MissingHeader,
    /// The hash in the header does not match the rows.
    #[error("state hash mismatch: expected {recorded:032x}, got {computed:032x}")]
    HashMismatch {
        /// The hash computed from the rows.
        computed: u128,
        /// The hash stored in the header row.
        recorded: u128,
    },
    /// The rows are inconsistent with each other.
    #[error("inconsistent state: {0}")]
    Inconsistent(String),
}

pub(super) fn inconsistency_error(message: impl Into<String>) -> RestoreError {
    RestoreError::Inconsistent(message.into())
}
