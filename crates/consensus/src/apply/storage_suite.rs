//! Runs openraft's conformance suite against the log store and the applier.

use std::sync::Arc;

use leasehold_state_machine::LEVEL_MAX;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use crate::apply::applier::Applier;
use crate::apply::checkpointer::Checkpointer;
use crate::apply::published::PublishedState;
use crate::apply::recovery::recover;
use crate::apply::snapshots::SnapshotStore;
use crate::options::DeferralThresholds;
use crate::storage::Storage;
use crate::storage::data_dir::DataDir;
use crate::storage::log::LogStore;
use crate::testing::NoopObserver;
use crate::types::clock::Clock;
use crate::types::{RaftId, TypeConfig};

struct SuiteStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, Applier, (TempDir, DataDir)> for SuiteStoreBuilder {
    async fn build(&self) -> Result<((TempDir, DataDir), LogStore, Applier), StorageError<TypeConfig>> {
        let temp_dir = TempDir::new().unwrap();
        let dir = DataDir::lock(temp_dir.path()).unwrap();
        let recovered = recover(&dir, Storage::on_disk(), LEVEL_MAX, DeferralThresholds::default()).await.unwrap();
        let published = PublishedState::new(Clock::system(), recovered.state, 1_000, LEVEL_MAX, Arc::new(NoopObserver));
        let snapshots = SnapshotStore::new(dir.snapshot_dir(), recovered.snapshot, &published);
        let checkpointer = Checkpointer::new(
            Arc::clone(&published),
            recovered.checkpoint,
            Arc::clone(&snapshots),
            DeferralThresholds::default(),
        );
        Ok(((temp_dir, dir), recovered.log, Applier::new(RaftId(1), published, checkpointer, snapshots)))
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn log_store_and_applier_pass_openraft_conformance_suite() {
    Suite::test_all(SuiteStoreBuilder).await.unwrap();
}
