//! On-disk storage of the state: the sled checkpoint and snapshot files.
//!
//! All functions here block, so do not call them on async runtime threads. The caller must ensure that only one process
//! uses a data directory.

mod backlog;
mod bounded_batch;
mod checkpoint;
mod checkpoint_error;
mod compaction;
mod disk_space;
pub mod file_removal;
pub mod files;
mod merged_rows;
mod packed_changes;
mod pages;
mod pin_lock;
mod receiver;
mod row_store;
mod sled_store;
mod snapshot;
mod snapshot_error;
mod snapshot_format;
mod temporary_file;
#[cfg(test)]
mod tests;
mod write_buffer;

pub use checkpoint::*;
pub use checkpoint_error::*;
pub use pin_lock::{PIN_CHANGED_ROWS_MAX, PIN_WAIT_MS_MAX};
pub use receiver::*;
pub use row_store::*;
pub use snapshot::*;
pub use snapshot_error::*;
pub use snapshot_format::{ROW_KEY_BYTES_MAX, ROW_VALUE_BYTES_MAX, SnapshotHeader};
