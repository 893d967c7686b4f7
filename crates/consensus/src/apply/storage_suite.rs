//! openraft's own conformance suite on the log store and the applier.

use std::sync::Arc;

use leasehold_state_machine::LEVEL_MAX;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use parking_lot::Mutex;
use tempfile::TempDir;

use crate::apply::applier::Applier;
use crate::apply::checkpointer::Checkpointer;
use crate::apply::published::PublishedState;
use crate::apply::recovery::recover;
use crate::apply::snapshots::Snapshots;
use crate::storage::Storage;
use crate::storage::data_dir::DataDir;
use crate::storage::log::LogStore;
use crate::testing::Deaf;
use crate::types::TypeConfig;
use crate::types::clock::Clock;

struct Builder;

impl StoreBuilder<TypeConfig, LogStore, Applier, (TempDir, DataDir)> for Builder {
    async fn build(&self) -> Result<((TempDir, DataDir), LogStore, Applier), StorageError<TypeConfig>> {
        let folder = TempDir::new().unwrap();
        let dir = DataDir::lock(folder.path()).unwrap();
        let found = recover(&dir, Storage::files(), LEVEL_MAX).await.unwrap();
        let published = PublishedState::new(Clock::system(), found.state, 1_000, LEVEL_MAX, Arc::new(Deaf));
        let snapshots = Snapshots::new(dir.snapshots(), found.snapshot, &published);
        let checkpointer = Checkpointer::new(Arc::clone(&published), found.checkpoint, Arc::clone(&snapshots));
        Ok(((folder, dir), found.log, Applier::new(1, published, checkpointer, snapshots)))
    }
}

/// Takes longer than 5 s: some hundred stores are made, and synced.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_store_and_applier_pass_the_conformance_suite_of_openraft() {
    Suite::test_all(Builder).await.unwrap();
}
