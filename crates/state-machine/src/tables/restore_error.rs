//! Why rows cannot be read back.

use crate::codec::DecodeError;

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
    MissingHeader,
    /// The hash in the header is not that of the rows.
    #[error("state hash mismatch: expected {recorded:032x}, got {computed:032x}")]
    HashMismatch {
        /// Recomputed from the rows.
        computed: u128,
        /// In the header row.
        recorded: u128,
    },
    /// A row contradicts another one.
    #[error("inconsistent state: {0}")]
    Inconsistent(String),
}

pub(super) fn inconsistent(message: impl Into<String>) -> RestoreError {
    RestoreError::Inconsistent(message.into())
}
