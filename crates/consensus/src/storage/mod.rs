//! The files in a data directory, and backups. `data_dir` lists the files.

mod backend;
pub(crate) mod backup;
pub(crate) mod data_dir;
pub mod debug;
pub(crate) mod descriptors;
mod faulty_disk;
pub(crate) mod format_level;
pub(crate) mod identity;
pub(crate) mod init_record;
pub(crate) mod join_date;
pub(crate) mod log;
pub(crate) mod move_aside;
pub(crate) mod past_addresses;
pub(crate) mod remedy;
pub(crate) mod restore_options;
pub(crate) mod stop_marker;

pub(crate) use backend::disk_space;
pub use backend::{Backend, Storage};
pub use faulty_disk::SyncFault;
pub use log::{LogArchive, MarkerStorage, StoredLogId, StoredPayload, StoredVote, SyncCompletion, Wal, WalState};
