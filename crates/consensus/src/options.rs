//! Startup options of a node.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_platform::net::Dialer;
use leasehold_state_machine::{LEVEL_MAX, LEVEL_SERVING_MIN, REQUEST_RETENTION_MS};

use crate::storage::Storage;
use crate::storage::backup::Backup;
use crate::types::clock::Clock;
use crate::types::{NodeNumber, OptionsError};

/// Everything that a node needs to start. Addresses are `HOST:PORT`.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// This node's number. It stays the same when the data directory is replaced.
    pub node_id: NodeNumber,
    /// Directory for the log, the checkpoint, the snapshots and the identity. Must not be shared with another node.
    pub data_dir: PathBuf,
    /// The address that peers connect to. Must equal the entry for `node_id` in `peers`.
    pub peer_address: String,
    /// The address that clients connect to, as shown in the cluster status.
    pub client_address: String,
    /// The peer addresses of all members of a new cluster, including this node.
    pub peers: BTreeMap<NodeNumber, String>,
    /// Whether to form a cluster once all peers report that they are new, instead of waiting for `Node::init`.
    pub bootstrap: bool,
    /// If set, a cluster that this node forms is a rehearsal, by default of this backup. The error describes why the
    /// file cannot be used, which matters only if this node has to restore it.
    pub rehearse_from: Option<Result<Backup, String>>,
    /// Whether a cluster requires access tokens from its first entry, if this node writes that entry without a backup.
    pub bootstrap_requires_tokens: bool,
    /// A file with the number of nodes. A node with a higher number is removed once it stops.
    pub cluster_size_file: Option<PathBuf>,
    /// Whether to join an existing cluster that this node is not yet a member of.
    pub join: bool,
    /// The highest format level that this node advertises, at most [`LEVEL_MAX`]. Lower values are for tests and for
    /// rehearsing an upgrade.
    pub level_max: u32,
    /// This node's leader priority. Leadership returns to the healthy voter with the highest one.
    pub leader_priority: u32,
    /// Timeouts and size limits.
    pub tuning: Tuning,
    /// The source of real time.
    pub clock: Clock,
    /// The storage backend for the log and the checkpoint.
    pub storage: Storage,
    /// Opens connections to peers.
    pub dialer: Dialer,
}

/// Timeouts and size limits of a node. The heartbeat interval and the election timeouts are minimums: they grow with
/// the round-trip time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tuning {
    /// Interval between heartbeats from a leader that has nothing else to send.
    pub heartbeat: Duration,
    /// Lower bound of the randomized election timeout.
    pub election_min: Duration,
    /// Upper bound of the randomized election timeout.
    pub election_max: Duration,
    /// Number of entries between two snapshots.
    pub snapshot_entries: u64,
    /// Number of entries that stay in the log although a snapshot covers them, for followers that lag slightly.
    pub keep_entries: u64,
    /// Approximate limit on the size of the log, in bytes. For a large state, the limit grows with the state's size.
    /// Above the limit, the node writes a snapshot and purges the log regardless of the number of entries. A node that
    /// was offline may have to replay this many bytes.
    pub replay_bytes: u64,
    /// Limit on the size of the log, in bytes, so that the log does not fill the disk. Unlike `replay_bytes`, it does
    /// not grow with the state.
    pub log_bytes_max: u64,
    /// Interval between checkpoints. If a checkpoint takes more than a twentieth of the interval, the interval grows,
    /// up to 5 seconds.
    pub checkpoint_interval: Duration,
    /// When checkpoints are deferred.
    pub deferral: DeferralThresholds,
    /// Bound on the drift between a client's clock and a leader's, in parts per million.
    pub drift_max_ppm: u32,
    /// How long a follower, or a node without a leader, keeps a request waiting before it returns UNAVAILABLE. Almost
    /// all elections finish within this time, and a client that was rejected immediately would only retry.
    pub leader_wait_max: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            // Heartbeats are most of the work in an idle cluster, but a longer interval would need longer election
            // timeouts.
            heartbeat: Duration::from_millis(100),
            // The election timeouts determine how long a frozen leader goes undetected. A leader whose process has
            // exited is replaced sooner (`leader::failover`). With these values, an hour under full load causes no
            // spurious election.
            election_min: Duration::from_millis(200),
            election_max: Duration::from_millis(400),
            snapshot_entries: 50_000,
            keep_entries: 10_000,
            replay_bytes: 32 << 20,
            log_bytes_max: 1 << 30,
            checkpoint_interval: Duration::from_millis(300),
            deferral: DeferralThresholds::default(),
            drift_max_ppm: 1_000,
            leader_wait_max: Duration::from_secs(5),
        }
    }
}

/// Determines when changes go to the checkpoint's in-memory backlog instead of to disk. These are not user settings:
/// tests lower them to reach deferral with a light load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeferralThresholds {
    /// Changes are deferred when at least this many requests per second have random (non-consecutive) ids. With 0, all
    /// changes are deferred.
    pub random_ids_per_second_min: u32,
    /// How long the rate must stay below that threshold before the backlog is written to disk.
    pub flush_delay: Duration,
    /// Maximum number of snapshot rows that are written directly to the checkpoint.
    pub direct_install_rows_max: u64,
}

impl Default for DeferralThresholds {
    fn default() -> Self {
        Self {
            random_ids_per_second_min: 1_000,
            // By then the ended requests in the backlog have expired, so they need not be written.
            flush_delay: Duration::from_millis(REQUEST_RETENTION_MS + 10_000),
            // Writing this many rows takes about a second.
            direct_install_rows_max: 100_000,
        }
    }
}

/// Lower bound for [`Tuning::leader_wait_max`]. A linearizable read must confirm a quorum within that time, even if the
/// leader is known.
const LEADER_WAIT_MIN: Duration = Duration::from_millis(100);

impl NodeOptions {
    /// Checks that the options are in range and consistent with each other.
    pub fn validate(&self) -> Result<(), OptionsError> {
        let reject = |field, problem: String| Err(OptionsError { field, problem });
        if self.node_id == 0 {
            return reject("node-id", "must be at least 1".into());
        }
        match self.peers.get(&self.node_id) {
            None => return reject("peers", format!("does not list this node (ID {})", self.node_id)),
            Some(listed) if *listed != self.peer_address => {
                let problem = format!("lists this node at {listed}, but peer-listen is {}", self.peer_address);
                return reject("peers", problem);
            }
            Some(_) => {}
        }
        if !(LEVEL_SERVING_MIN..=LEVEL_MAX).contains(&self.level_max) {
            return reject(
                "level-max",
                format!("{} is not between {LEVEL_SERVING_MIN} and {LEVEL_MAX}", self.level_max),
            );
        }
        let tuning = &self.tuning;
        if tuning.heartbeat < Duration::from_millis(5) {
            return reject("heartbeat", format!("{:?} is below the minimum of 5 ms", tuning.heartbeat));
        }
        if tuning.election_min < tuning.heartbeat * 2 {
            let (min, heartbeat) = (tuning.election_min, tuning.heartbeat);
            return reject("election-min", format!("{min:?} is below {:?} (two heartbeats)", heartbeat * 2));
        }
        if tuning.election_max <= tuning.election_min {
            return reject("election-max", format!("{:?} must be greater than election-min", tuning.election_max));
        }
        if tuning.snapshot_entries == 0 {
            return reject("snapshot-entries", "must be at least 1".into());
        }
        if tuning.leader_wait_max < LEADER_WAIT_MIN {
            let problem = format!(
                "{:?} is below the minimum of {LEADER_WAIT_MIN:?}: it is also the timeout for reads",
                tuning.leader_wait_max
            );
            return reject("leader-wait-max", problem);
        }
        if tuning.drift_max_ppm > 100_000 {
            return reject("drift-max-ppm", format!("{} is above 100000 (10 %)", tuning.drift_max_ppm));
        }
        Ok(())
    }
}
