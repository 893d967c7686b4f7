//! What the tables keep on disk: the checkpoint in sled, and snapshot files.
//!
//! All functions here block, so call them outside of async threads. A data folder belongs to one process, and the
//! caller makes sure of that.

mod backlog;
mod bounded_batch;
mod checkpoint;
mod checkpoint_error;
mod compaction;
pub mod files;
mod gate;
mod gathered;
mod merged_rows;
mod packed_changes;
mod pages;
mod receiver;
pub mod removal;
mod room;
mod row_store;
mod snapshot;
mod snapshot_error;
mod snapshot_format;
mod store;
mod temporary;
#[cfg(test)]
mod tests;

pub use checkpoint::*;
pub use checkpoint_error::*;
pub use gate::{HOLD_CHANGED_ROWS_MAX, HOLD_MS_MAX};
pub use receiver::*;
pub use row_store::*;
pub use snapshot::*;
pub use snapshot_error::*;
pub use snapshot_format::{ROW_KEY_BYTES_MAX, ROW_VALUE_BYTES_MAX, SnapshotHead};
