//! The storage backend of a checkpoint: sled, or a fake in simulations.

use std::any::Any;
use std::fmt::Debug;

use super::CheckpointError;

/// An iterator over rows in key order.
pub type RowScan<'a> = Box<dyn Iterator<Item = Result<(Vec<u8>, Vec<u8>), CheckpointError>> + 'a>;

/// A durable, ordered key-value store. All methods block.
pub trait RowStore: Debug + Send + Sync + 'static {
    fn is_empty(&self) -> Result<bool, CheckpointError>;
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, CheckpointError>;
    fn insert(&self, key: &[u8], value: &[u8]) -> Result<(), CheckpointError>;
    /// Applies a batch atomically. Until the next [`Self::flush`], a crash can lose the whole batch, but never part of
    /// it.
    fn apply(&self, batch: RowBatch) -> Result<(), CheckpointError>;
    /// Iterates over the rows whose keys start with `prefix`, in key order.
    fn scan(&self, prefix: &[u8]) -> Result<RowScan<'_>, CheckpointError>;
    /// Makes all previous writes durable.
    fn flush(&self) -> Result<(), CheckpointError>;
    /// Records that the store is about to be read, in case reading it crashes the process. The marker is removed when
    /// the returned guard is dropped.
    fn create_open_marker(&self) -> Result<Box<dyn Any>, CheckpointError>;
    /// Reclaims disk space if most of it is unused. `bytes` is the approximate size of the live rows. Must not run
    /// concurrently with any other operation.
    fn compact(&self, bytes: u64) -> Result<(), CheckpointError> {
        let _unused = bytes;
        Ok(())
    }
}

/// An ordered list of row changes.
#[derive(Debug, Default)]
pub struct RowBatch(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl RowBatch {
    pub fn insert(&mut self, key: Vec<u8>, value: Vec<u8>) {
        self.0.push((key, Some(value)));
    }

    pub fn remove(&mut self, key: Vec<u8>) {
        self.0.push((key, None));
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromIterator<(Vec<u8>, Option<Vec<u8>>)> for RowBatch {
    fn from_iter<T: IntoIterator<Item = (Vec<u8>, Option<Vec<u8>>)>>(changes: T) -> Self {
        Self(changes.into_iter().collect())
    }
}

impl IntoIterator for RowBatch {
    type Item = (Vec<u8>, Option<Vec<u8>>);
    type IntoIter = std::vec::IntoIter<Self::Item>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
