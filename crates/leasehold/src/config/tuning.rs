//! The `[tuning]` table of the config file.

use std::time::Duration;

use leasehold_consensus::Tuning;
use serde::Deserialize;

use super::{ConfigError, lenient};

/// The minimum for `log-mib`. The log needs room for a few segments.
const LOG_MIB_MIN: u64 = 64;
/// The minimum for `memory-mib`: roughly the memory that a node uses with a few thousand locks.
const MEMORY_MIB_MIN: u64 = 128;

/// The keys of the `[tuning]` table. Durations are strings, such as "50ms".
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct FileTuning {
    /// Interval of leader heartbeats. It grows with the election timeouts (default: `100ms`)
    #[serde(default, deserialize_with = "lenient::duration")]
    heartbeat: Option<String>,
    /// Minimum election timeout, at least two heartbeats. It grows to two round trips between nodes (default: `200ms`)
    #[serde(default, deserialize_with = "lenient::duration")]
    election_min: Option<String>,
    /// Maximum election timeout. It grows to four round trips between nodes, for round trips up to 500 ms (default: `400ms`)
    #[serde(default, deserialize_with = "lenient::duration")]
    election_max: Option<String>,
    /// Maximum number of log entries between two snapshots (default: 50000)
    #[serde(default, deserialize_with = "lenient::number")]
    snapshot_entries: Option<u64>,
    /// Maximum number of log entries kept after a snapshot, for lagging nodes (default: 10000)
    #[serde(default, deserialize_with = "lenient::number")]
    keep_entries: Option<u64>,
    /// Maximum log size in MiB, at least 64. To keep restarts short, the log is compacted earlier: once it exceeds both
    /// 32 MiB and four times the size of the state. Entries that a lagging node needs are kept up to twice this size.
    /// Above 1.5 times this size, writes are throttled for a node that has needed a second snapshot (default: 1024)
    #[serde(default, deserialize_with = "lenient::mib")]
    log_mib: Option<u64>,
    /// Memory use in MiB above which all nodes reject new locks, at least 128. Renewals and releases continue (default:
    /// 60 % of the memory of the machine or container)
    #[serde(default, deserialize_with = "lenient::mib")]
    memory_mib: Option<u64>,
    /// Interval between checkpoints. Under load it grows to as much as 5 s (default: `300ms`)
    #[serde(default, deserialize_with = "lenient::duration")]
    checkpoint_interval: Option<String>,
    /// Maximum difference between the rates of two clocks, in parts per million (default: 1000)
    #[serde(default, deserialize_with = "lenient::number")]
    drift_max_ppm: Option<u32>,
    /// How long a call waits for a leader to be elected, at least 100 ms (default: `5s`)
    #[serde(default, deserialize_with = "lenient::duration")]
    leader_wait_max: Option<String>,
}

impl FileTuning {
    /// Returns the configured memory limit in bytes.
    pub(super) fn memory_max(&self) -> Result<Option<u64>, ConfigError> {
        mib_to_bytes("tuning.memory-mib", self.memory_mib, MEMORY_MIB_MIN)
    }

    pub(super) fn resolve(self) -> Result<Tuning, ConfigError> {
        let default = Tuning::default();
        let duration = |field: &str, value: Option<String>, default: Duration| match value {
            None => Ok(default),
            Some(text) => leasehold_command_io::args::parse_duration(&text)
                .map_err(|error| ConfigError::new(format!("tuning.{field}"), format!("{text:?}: {error}"))),
        };
        let log_bytes_max = mib_to_bytes("tuning.log-mib", self.log_mib, LOG_MIB_MIN)?;
        Ok(Tuning {
            heartbeat: duration("heartbeat", self.heartbeat, default.heartbeat)?,
            election_min: duration("election-min", self.election_min, default.election_min)?,
            election_max: duration("election-max", self.election_max, default.election_max)?,
            snapshot_entries: self.snapshot_entries.unwrap_or(default.snapshot_entries),
            keep_entries: self.keep_entries.unwrap_or(default.keep_entries),
            replay_bytes: default.replay_bytes,
            log_bytes_max: log_bytes_max.unwrap_or(default.log_bytes_max),
            checkpoint_interval: duration(
                "checkpoint-interval",
                self.checkpoint_interval,
                default.checkpoint_interval,
            )?,
            deferral: default.deferral,
            drift_max_ppm: self.drift_max_ppm.unwrap_or(default.drift_max_ppm),
            leader_wait_max: duration("leader-wait-max", self.leader_wait_max, default.leader_wait_max)?,
        })
    }
}

fn mib_to_bytes(field: &str, mib: Option<u64>, min: u64) -> Result<Option<u64>, ConfigError> {
    match mib {
        Some(mib) if mib < min => Err(ConfigError::new(field, format!("{mib} is below the minimum of {min}"))),
        mib => Ok(mib.map(|mib| mib.saturating_mul(1 << 20))),
    }
}
