//! What a node is started with.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use leasehold_platform::net::Dialer;
use leasehold_state_machine::{LEVEL_MAX, LEVEL_MIN, LEVEL_RESTORE};

use crate::storage::Storage;
use crate::storage::backup::Backup;
use crate::types::OptionsError;
use crate::types::clock::Clock;

/// Everything that a node needs to start. Addresses are `HOST:PORT`.
#[derive(Debug, Clone)]
pub struct NodeOptions {
    /// The number of this node. It stays the same when the node gets a new data folder.
    pub node_id: u64,
    /// Folder of the log, the checkpoint, the snapshots and the identity. Belongs to this node alone.
    pub data_dir: PathBuf,
    /// Where peers reach this node. Must be among `peers` under `node_id`.
    pub peer_address: String,
    /// Where clients reach this node (shown in the cluster status).
    pub client_address: String,
    /// All members of a new cluster with their peer addresses, this node included.
    pub peers: BTreeMap<u64, String>,
    /// Form a new cluster once all peers say that they are new.
    pub bootstrap: bool,
    /// Join a formed cluster that does not know this node yet.
    pub join: bool,
    /// Form the new cluster alone, in the place of a lost one. Does nothing on a data folder of a formed cluster.
    pub restore: Option<RestoreOptions>,
    /// The highest format level that this node claims to support, at most [`LEVEL_MAX`]. Lower ones are for tests and
    /// for rehearsing an upgrade.
    pub level_max: u32,
    /// Leadership returns to the healthy voter with the highest priority.
    pub leader_priority: u32,
    /// Timing and sizes.
    pub tuning: Tuning,
    /// Real time.
    pub clock: Clock,
    /// What log and checkpoint are kept on.
    pub storage: Storage,
    /// How peers are reached.
    pub dialer: Dialer,
}

/// How a cluster takes the place of a lost one. One node forms it, and the others join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RestoreOptions {
    /// What was saved of the lost cluster.
    pub backup: Option<Backup>,
    /// For how long nothing is granted, because holders may still believe in their locks. None: for as long as a lease
    /// of the lost cluster can last.
    pub grace_period: Option<Duration>,
}

/// Timing and sizes of a node. The heartbeat and election timeouts are minimums: they grow with the round trip.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tuning {
    /// How often a leader without other messages shows that it lives.
    pub heartbeat: Duration,
    /// A follower without word from a leader stands for election after a random time between this …
    pub election_min: Duration,
    /// … and this.
    pub election_max: Duration,
    /// Entries between two snapshots.
    pub snapshot_entries: u64,
    /// Entries kept behind a snapshot, for followers that lag a little.
    pub keep_entries: u64,
    /// How long the log may be, in bytes and roughly, while the tables are small. Above that the node writes a snapshot
    /// and shortens the log, however few entries it has. A node that was away may have to apply as much.
    pub replay_bytes: u64,
    /// The same for tables of any size, so that the log does not fill the disk.
    pub log_bytes_max: u64,
    /// Time between two checkpoints. If one takes more than a twentieth of this, they come further apart, up to 5 s.
    pub checkpoint_interval: Duration,
    /// Bound on the drift between a client's clock and a leader's, in parts per million.
    pub drift_max_ppm: u32,
    /// The longest time that a follower, or a node without a leader, holds a call before it answers UNAVAILABLE. Nearly
    /// every election is over by then. A client that was refused at once would only come back.
    pub leader_wait_max: Duration,
}

impl Default for Tuning {
    fn default() -> Self {
        Self {
            // Heartbeats are most of what an idle cluster does. A longer interval would need longer election time-outs.
            heartbeat: Duration::from_millis(100),
            // These decide how long a frozen leader goes unnoticed. A leader whose process has ended is replaced sooner
            // (`lead::failover`). An hour under full load has no false election with these values.
            election_min: Duration::from_millis(200),
            election_max: Duration::from_millis(400),
            snapshot_entries: 50_000,
            keep_entries: 10_000,
            replay_bytes: 32 << 20,
            log_bytes_max: 1 << 30,
            checkpoint_interval: Duration::from_millis(300),
            drift_max_ppm: 1_000,
            leader_wait_max: Duration::from_secs(5),
        }
    }
}

/// A linearizable read asks a quorum within [`Tuning::leader_wait_max`], even when the leader is known. So it needs
/// this much.
const LEADER_WAIT_MIN: Duration = Duration::from_millis(100);

impl NodeOptions {
    /// Checks the options against each other.
    pub fn validate(&self) -> Result<(), OptionsError> {
        let reject = |field, problem: String| Err(OptionsError { field, problem });
        if self.node_id == 0 {
            return reject("node-id", "must be at least 1".into());
        }
        match self.peers.get(&self.node_id) {
            None => return reject("peers", format!("does not list this node (ID {})", self.node_id)),
            Some(listed) if *listed != self.peer_address => {
                return reject(
                    "peers",
                    format!("lists this node at {listed}, but peer-listen is {}", self.peer_address),
                );
            }
            Some(_) => {}
        }
        if !(LEVEL_MIN..=LEVEL_MAX).contains(&self.level_max) {
            return reject("level-max", format!("{} is not between {LEVEL_MIN} and {LEVEL_MAX}", self.level_max));
        }
        if let Some(restore) = &self.restore {
            let field = if restore.backup.is_some() { "restore" } else { "grace-period" };
            if !self.bootstrap {
                return reject(field, "requires --bootstrap on the node that restores the cluster".into());
            }
            let needed = restore.backup.as_ref().map_or(LEVEL_RESTORE, |backup| backup.level.max(LEVEL_RESTORE));
            if self.level_max < needed {
                return reject(
                    field,
                    format!("needs format level {needed}, but this node supports level {}", self.level_max),
                );
            }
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
