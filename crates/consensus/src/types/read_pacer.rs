//! Keeps long reads from delaying other calls.

use std::time::Duration;

/// The work between two yields. A renewal needs several turns of the scheduler, and waits for one step in each.
const ROWS_PER_STEP: usize = 64;
/// A step of this size takes about as long as a renewal.
const OVERSIZED_STEP_ROWS: usize = 8 * ROWS_PER_STEP;
const PAUSE: Duration = Duration::from_millis(1);
/// The size of a typical row in a response.
const BYTES_PER_ROW: usize = 64;
/// Scanning a chunk of a few hundred rows costs about as much as copying this many.
const ROWS_PER_CHUNK: usize = 32;

/// Divides a read into steps of bounded work, and lets other tasks run in between.
///
/// Reads share the runtime's threads with Raft, and a small machine has only one such thread. No entry is applied while
/// a read holds the state. A read whose work grows with the state therefore holds it for one item or chunk at a time,
/// and records that work here. The unit is a row: the work to copy one holder into a response, which is under 1 µs.
///
/// `tokio::task::consume_budget` is no substitute, because it yields only on every 128th call.
#[derive(Debug, Default)]
pub struct ReadPacer {
    step_rows: usize,
}

impl ReadPacer {
    /// Records work that has been done, and yields if it completes a step.
    pub async fn record_rows(&mut self, count: usize) {
        self.step_rows += count;
        if self.step_rows < ROWS_PER_STEP {
            return;
        }
        // Some items cannot be divided: the thousand holders of one lock must be read from the same state. After a mere
        // yield, a renewal would wait for such an item in each of its turns. The pause lets it finish first.
        if std::mem::take(&mut self.step_rows) >= OVERSIZED_STEP_ROWS {
            tokio::time::sleep(PAUSE).await;
        } else {
            tokio::task::yield_now().await;
        }
    }

    /// Records that an item of this size has been added to a response.
    pub async fn record_bytes(&mut self, count: usize) {
        self.record_rows(count.div_ceil(BYTES_PER_ROW)).await;
    }

    /// Records that one chunk of a table has been scanned.
    pub async fn record_chunk(&mut self) {
        self.record_rows(ROWS_PER_CHUNK).await;
    }
}
