//! Coalesces small checkpoint batches.
//!
//! sled writes and syncs two or three blocks for every batch, however small. A nearly idle node occasionally changes a
//! few rows, usually the same ones. Writing each batch separately would account for two thirds of such a node's disk
//! writes.

use std::collections::BTreeMap;

use super::RowBatch;

/// Maximum number of buffered batches. On a nearly idle node this covers a few seconds, which are replayed from the log
/// after a crash.
const BATCHES_MAX: usize = 16;
/// Maximum number of buffered rows. Larger batches bypass the buffer.
const ROWS_MAX: usize = 500;

/// Changes that have not been written yet. Only the latest change to each row is kept.
#[derive(Debug, Default)]
pub(super) struct WriteBuffer {
    rows: BTreeMap<Vec<u8>, Option<Vec<u8>>>,
    batch_count: usize,
}

impl WriteBuffer {
    /// Adds a batch. Returns the batches that must be written now, in order and each atomically.
    pub(super) fn add(&mut self, batch: RowBatch) -> impl Iterator<Item = RowBatch> + use<> {
        let (mut due, mut large) = (None, None);
        if batch.len() > ROWS_MAX {
            (due, large) = (self.take(), Some(batch));
        } else {
            self.rows.extend(batch);
            self.batch_count += 1;
            if self.batch_count == BATCHES_MAX || self.rows.len() > ROWS_MAX {
                due = self.take();
            }
        }
        due.into_iter().chain(large)
    }

    /// Removes all buffered changes and returns them as one batch.
    pub(super) fn take(&mut self) -> Option<RowBatch> {
        let Self { rows, batch_count } = std::mem::take(self);
        (batch_count > 0).then(|| rows.into_iter().collect())
    }

    /// Returns the buffered change for `key`, if any.
    pub(super) fn get(&self, key: &[u8]) -> Option<&Option<Vec<u8>>> {
        self.rows.get(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_batch(rows: impl IntoIterator<Item = usize>, value: u8) -> RowBatch {
        rows.into_iter().map(|row| (row.to_be_bytes().to_vec(), Some(vec![value]))).collect()
    }

    type BatchChanges = Vec<(Vec<u8>, Option<Vec<u8>>)>;

    fn collect_changes(batches: impl Iterator<Item = RowBatch>) -> Vec<BatchChanges> {
        batches.map(|batch| batch.into_iter().collect()).collect()
    }

    #[test]
    fn small_batches_are_merged_and_last_value_wins() {
        let mut buffer = WriteBuffer::default();
        for count in 1..BATCHES_MAX {
            assert_eq!(buffer.add(make_batch([1], count as u8)).count(), 0, "batch {count}");
        }
        assert_eq!(buffer.get(&1_usize.to_be_bytes()), Some(&Some(vec![BATCHES_MAX as u8 - 1])));
        let all = collect_changes(buffer.add(make_batch([0, 1], 99)));
        assert_eq!(all, collect_changes([make_batch([0, 1], 99)].into_iter()));
        assert!(buffer.get(&1_usize.to_be_bytes()).is_none() && buffer.take().is_none());
    }

    #[test]
    fn exceeding_row_limit_flushes_buffer_in_order() {
        let mut buffer = WriteBuffer::default();
        assert_eq!(buffer.add(make_batch([1], 1)).count(), 0);
        let many = || make_batch(0..=ROWS_MAX, 2);
        assert_eq!(collect_changes(buffer.add(many())), collect_changes([make_batch([1], 1), many()].into_iter()));
        let half = ROWS_MAX / 2 + 1;
        assert_eq!(buffer.add(make_batch(0..half, 3)).count(), 0);
        assert_eq!(
            collect_changes(buffer.add(make_batch(half..2 * half, 3))),
            collect_changes([make_batch(0..2 * half, 3)].into_iter())
        );
    }
}
