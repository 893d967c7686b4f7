//! Splits a large checkpoint update into batches of bounded size.

use super::{CheckpointError, RowBatch, RowStore};

/// Row and byte limits for each batch while the whole checkpoint is being replaced.
const BATCH_ROWS_MAX: usize = 1_000;
const BATCH_BYTES_MAX: usize = 1 << 20;

/// Applies changes in order, in batches of bounded size.
pub(super) struct BoundedBatch<'a> {
    store: &'a dyn RowStore,
    batch: RowBatch,
    bytes: usize,
    rows_max: usize,
    bytes_max: usize,
}

impl<'a> BoundedBatch<'a> {
    pub(super) fn new(store: &'a dyn RowStore) -> Self {
        let batch = RowBatch::default();
        Self { store, batch, bytes: 0, rows_max: BATCH_ROWS_MAX, bytes_max: BATCH_BYTES_MAX }
    }

    /// Creates a single unbounded batch, which is applied atomically.
    pub(super) fn unbounded(store: &'a dyn RowStore) -> Self {
        Self { rows_max: usize::MAX, bytes_max: usize::MAX, ..Self::new(store) }
    }

    /// Removes the row if `value` is `None`.
    pub(super) fn insert_or_remove(&mut self, key: Vec<u8>, value: Option<Vec<u8>>) -> Result<(), CheckpointError> {
        match value {
            Some(value) => self.insert(key, value),
            None => self.remove(key),
        }
    }

    pub(super) fn insert(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<(), CheckpointError> {
        let bytes = key.len() + value.len();
        self.batch.insert(key, value);
        self.apply_if_full(bytes)
    }

    pub(super) fn remove(&mut self, key: Vec<u8>) -> Result<(), CheckpointError> {
        let bytes = key.len();
        self.batch.remove(key);
        self.apply_if_full(bytes)
    }

    fn apply_if_full(&mut self, bytes: usize) -> Result<(), CheckpointError> {
        self.bytes += bytes;
        if self.batch.len() < self.rows_max && self.bytes < self.bytes_max { Ok(()) } else { self.apply() }
    }

    /// Applies the pending changes.
    pub(super) fn apply(&mut self) -> Result<(), CheckpointError> {
        self.bytes = 0;
        self.store.apply(std::mem::take(&mut self.batch))
    }
}
