//! openraft's configuration, made from a node's options.

use std::sync::Arc;
use std::time::Duration;

use openraft::{Config, SnapshotPolicy};

use crate::options::Tuning;
use crate::types::StartError;

/// Enough for some million locks, over a slow network and to a busy disk. A transfer that stands still ends sooner,
/// because each chunk has a time-out of its own.
const INSTALL_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(600);
const ENTRIES_PER_APPEND_MAX: u64 = 64;
const PURGE_BATCH: u64 = 256;
/// How many commands may wait for the applier. Nearly all of them say to apply a range of entries. When the queue is
/// full, openraft's core waits for room and answers neither votes nor heartbeats. So a follower that is behind with
/// applying must never find it full.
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
        // With `true`, a restarted leader would go on under its old leader id, with a log time that it no longer knows.
        enable_leader_restore: Some(false),
        // A follower may have less than it acknowledged, because an operator put an older copy of its data folder back.
        // This lets the leader send it the log anew. Otherwise the leader would send what follows the missing part, for
        // ever.
        allow_log_reversion: Some(true),
        quorum_loss_probe_interval: Some(2 * election_max),
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|error| StartError::Raft(error.to_string()))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
