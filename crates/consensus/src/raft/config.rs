//! Builds openraft's configuration from a node's options.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::options::Tuning;
use crate::types::StartError;

/// Timeout for a whole snapshot transfer. It allows for a few million locks over a slow network to a busy disk. A
/// stalled transfer fails sooner, because each chunk has its own timeout.
const INSTALL_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
const ENTRIES_PER_APPEND_MAX: u64 = 64;
const PURGE_BATCH: u64 = 256;
/// The capacity of the applier's command queue. Almost every command applies a range of entries. When the queue is
/// full, openraft's core blocks and responds to neither vote requests nor heartbeats, so the queue must never fill up
/// on a follower that is slow to apply.
const APPLY_QUEUE_CAPACITY: u64 = 1 << 20;

pub(crate) fn build_config(tuning: &Tuning) -> Result<Arc<Config>, StartError> {
    let election_max = millis(tuning.election_max);
    let config = Config {
        cluster_name: "leasehold".into(),
        heartbeat_interval: millis(tuning.heartbeat),
        election_timeout_min: millis(tuning.election_min),
        election_timeout_max: election_max,
        install_snapshot_timeout: millis(INSTALL_SNAPSHOT_TIMEOUT),
        max_payload_entries: ENTRIES_PER_APPEND_MAX,
        replication_lag_threshold: tuning.keep_entries.max(1),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(tuning.snapshot_entries),
        max_in_snapshot_log_to_keep: tuning.keep_entries,
        purge_batch_size: PURGE_BATCH,
        state_machine_channel_size: Some(APPLY_QUEUE_CAPACITY),
        enable_pre_vote: Some(true),
        // With `true`, a restarted leader would resume under its old leader id, although it has lost track of log time.
        enable_leader_restore: Some(false),
        // A follower may have fewer entries than it acknowledged if its data directory was rolled back. This lets the
        // leader resend them. Otherwise the leader would keep sending the entries after the gap forever.
        allow_log_reversion: Some(true),
        quorum_loss_probe_interval: Some(2 * election_max),
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|error| StartError::Raft(error.to_string()))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
