//! The identity of a data directory: its Raft id, its random incarnation, and the cluster that it belongs to.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_failpoints::failpoint;
use leasehold_platform::random;
use leasehold_state_machine::storage::files::{self, RecordError};
use leasehold_state_machine::{ClusterId, codec};
use parking_lot::Mutex;
use rand::RngExt;
use serde::{Deserialize, Serialize};

use crate::storage::join_date::embed_date;
use crate::storage::remedy::{self, REPLACE_DIR_ADVICE};
use crate::types::{NodeNumber, RaftId, StartError};

const IDENTITY_FILE: &str = "identity";
const MAGIC: [u8; 8] = *b"LHIDENT\n";
const VERSION: u8 = 1;
/// A marker file, created once a node that joined with this data directory has become a voter.
const VOTED_FILE: &str = "voted";

/// Returns whether `path` is the data directory of a node.
#[must_use]
pub fn is_data_dir(path: &Path) -> bool {
    path.join(IDENTITY_FILE).exists()
}

/// Returns whether the data directory belongs to a cluster. Returns false if its identity cannot be read.
#[must_use]
pub fn belongs_to_cluster(path: &Path) -> bool {
    let payload = files::read_record(&path.join(IDENTITY_FILE), MAGIC, VERSION).ok().flatten();
    payload.and_then(|payload| codec::decode::<Identity>(&payload).ok()).is_some_and(|found| found.cluster.is_some())
}

/// The contents of the identity file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// The directory's Raft id, which encodes the node number. No other node may use this directory's vote and log.
    pub(crate) node_id: RaftId,
    /// A random number that identifies the directory, and is recorded in the membership. A wiped directory gets a new
    /// one.
    pub(crate) incarnation: u64,
    /// The cluster that the node belongs to. Set at bootstrap, or by the first message from a leader.
    pub(crate) cluster: Option<ClusterId>,
}

/// The identity of this node, in memory and on disk.
pub(crate) struct IdentityFile {
    path: PathBuf,
    current: Mutex<Identity>,
    has_been_voter: AtomicBool,
    /// Whether the node has `rehearse-from`.
    pub(crate) is_set_to_rehearse: bool,
}

impl IdentityFile {
    /// Reads the identity of a data directory, or creates one if the directory is new.
    pub(crate) fn open(data_dir: &Path, node_id: NodeNumber) -> Result<Self, StartError> {
        let path = data_dir.join(IDENTITY_FILE);
        let identity = match Self::read(data_dir, node_id)? {
            Some(identity) => identity,
            None => {
                let identity =
                    Identity { node_id: RaftId(node_id), incarnation: random::rng().random(), cluster: None };
                let io = |error: io::Error| StartError::Data(format!("{}: {error}", path.display()));
                failpoint!("identity::create::before").map_err(io)?;
                write_identity(&path, &identity)
                    .map_err(|error| StartError::Data(format!("{}: {error}", path.display())))?;
                failpoint!("identity::create::after").map_err(io)?;
                identity
            }
        };
        let has_been_voter = AtomicBool::new(data_dir.join(VOTED_FILE).exists());
        let current = Mutex::new(identity);
        Ok(Self { path, current, has_been_voter, is_set_to_rehearse: false })
    }

    /// Reads and validates the identity of a data directory. Returns `None` if the directory is new.
    pub(crate) fn read(data_dir: &Path, node_id: NodeNumber) -> Result<Option<Identity>, StartError> {
        let path = data_dir.join(IDENTITY_FILE);
        let found = files::read_record(&path, MAGIC, VERSION)
            .map_err(|error| StartError::Data(remedy::describe_record_error(&error)))?;
        let Some(payload) = found else {
            if ["log", "snapshots"].iter().any(|name| data_dir.join(name).exists()) {
                return Err(StartError::Data(format!(
                    "{} is missing, but the data directory has a log: the directory is corrupt or was only partly \
                     copied. Restore the file if you have a copy. {REPLACE_DIR_ADVICE}",
                    path.display()
                )));
            }
            return Ok(None);
        };
        let identity: Identity = codec::decode(&payload)
            .map_err(|error| StartError::Data(format!("{}: {error}. {REPLACE_DIR_ADVICE}", path.display())))?;
        let owner = identity.node_id.number();
        if owner != node_id && identity.node_id.0 != node_id {
            return Err(StartError::Identity(format!(
                "data directory {} belongs to node {owner}, not to node {node_id}. Give node {node_id} its own \
                 directory, or start node {owner} on this one",
                data_dir.display(),
            )));
        }
        Ok(Some(identity))
    }

    pub(crate) fn get(&self) -> Identity {
        *self.current.lock()
    }

    /// Returns whether this node belongs to a rehearsal. Once it has a cluster, only the cluster's id counts, so no
    /// change of a setting turns a rehearsal into a real cluster, or a real cluster into a rehearsal.
    pub(crate) fn is_rehearsal(&self) -> bool {
        self.get().cluster.map_or(self.is_set_to_rehearse, ClusterId::is_rehearsal)
    }

    /// Returns whether the node joined a cluster with this data directory and became a voter. If so, it must not join
    /// again with the same directory, regardless of its log.
    pub(crate) fn has_been_voter(&self) -> bool {
        self.has_been_voter.load(Ordering::Acquire)
    }

    /// Records that this directory belongs to a voter.
    pub(crate) fn mark_as_voter(&self) {
        if !self.has_been_voter.swap(true, Ordering::AcqRel)
            && let Err(error) = files::write_record(&self.path.with_file_name(VOTED_FILE), MAGIC, VERSION, &[])
        {
            // Not fatal: at the next start the log also shows that this node is a voter, unless it has been removed by
            // then.
            tracing::warn!(%error, "failed to record that this data directory belongs to a voter");
        }
    }

    /// Assigns and persists the Raft id for joining an existing cluster, and encodes the join time in the low bits of
    /// `incarnation`. Does nothing once a cluster has contacted this node, because the node may have voted under its
    /// current id.
    pub(crate) fn assign_joined_id(&self, now: Duration) -> Result<(), RecordError> {
        let mut current = self.current.lock();
        if current.cluster.is_none() {
            let node_id = RaftId::for_joining_node(current.node_id.number(), current.incarnation);
            let updated = Identity { node_id, incarnation: embed_date(current.incarnation, now), ..*current };
            let io = |source| RecordError::Io { path: self.path.clone(), source };
            failpoint!("identity::rename::before").map_err(io)?;
            write_identity(&self.path, &updated)?;
            *current = updated;
            failpoint!("identity::rename::after").map_err(io)?;
        }
        Ok(())
    }

    /// Durably records `cluster`, unless a cluster is already recorded. Returns the recorded cluster.
    pub(crate) fn record_cluster(&self, cluster: ClusterId) -> Result<ClusterId, RecordError> {
        let mut current = self.current.lock();
        if let Some(existing) = current.cluster {
            return Ok(existing);
        }
        let joined = Identity { cluster: Some(cluster), ..*current };
        let io = |source| RecordError::Io { path: self.path.clone(), source };
        failpoint!("identity::join::before").map_err(io)?;
        write_identity(&self.path, &joined)?;
        *current = joined;
        failpoint!("identity::join::after").map_err(io)?;
        tracing::info!(%cluster, "joined a cluster");
        Ok(cluster)
    }
}

/// Generates a random, non-zero cluster id.
pub(crate) fn new_cluster_id() -> ClusterId {
    ClusterId(random::rng().random::<u128>().max(1))
}

fn write_identity(path: &Path, identity: &Identity) -> Result<(), RecordError> {
    files::write_record(path, MAGIC, VERSION, &codec::encode(identity))
}
