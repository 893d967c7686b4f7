//! What a data folder belongs to: a node id, the random incarnation of the folder, and the cluster that it joined.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use leasehold_failpoints::failpoint;
use leasehold_platform::random;
use leasehold_state_machine::storage::files::{self, RecordError};
use leasehold_state_machine::{ClusterId, codec};
use parking_lot::Mutex;
use rand::Rng;
use serde::{Deserialize, Serialize};

use crate::storage::join_date::with_date;
use crate::storage::remedy::{self, REPLACE_DATA_DIR};
use crate::types::{StartError, joined_id, node_number};

const FILE: &str = "identity";
const MAGIC: [u8; 8] = *b"LHIDENT\n";
const VERSION: u8 = 1;
/// This file is there once a folder that joined has had a vote.
const VOTED_FILE: &str = "voted";

/// Whether a node has its data in this folder.
#[must_use]
pub fn is_data_dir(path: &Path) -> bool {
    path.join(FILE).exists()
}

/// Whether the data folder belongs to a cluster. False if that cannot be read.
#[must_use]
pub fn belongs_to_cluster(path: &Path) -> bool {
    let payload = files::read_record(&path.join(FILE), MAGIC, VERSION).ok().flatten();
    payload.and_then(|payload| codec::decode::<Identity>(&payload).ok()).is_some_and(|found| found.cluster.is_some())
}

/// What the identity file holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    /// The Raft id of the folder, which tells the node that it was made for. Another node must not use its vote and
    /// log.
    pub(crate) node_id: u64,
    /// A random name of the folder, which the membership records. A wiped folder comes back with another one.
    pub(crate) incarnation: u64,
    /// The cluster that the node belongs to. It is known from the founding, or from the first leader that spoke to the
    /// node.
    pub(crate) cluster: Option<ClusterId>,
}

/// The identity of this node, in memory and on disk.
pub(crate) struct IdentityFile {
    path: PathBuf,
    current: Mutex<Identity>,
    has_voted: AtomicBool,
    /// The cluster that this node is about to found alone. Peers must not take the node for a new one.
    pending_cluster: Mutex<Option<ClusterId>>,
}

impl IdentityFile {
    /// Reads the identity of a data folder, or gives a new folder one.
    pub(crate) fn open(data_dir: &Path, node_id: u64) -> Result<Self, StartError> {
        let path = data_dir.join(FILE);
        let identity = match Self::read(data_dir, node_id)? {
            Some(identity) => identity,
            None => {
                let identity = Identity { node_id, incarnation: random::rng().random(), cluster: None };
                let io = |error: io::Error| StartError::Data(format!("{}: {error}", path.display()));
                failpoint!("identity::create::before").map_err(io)?;
                write(&path, &identity).map_err(|error| StartError::Data(format!("{}: {error}", path.display())))?;
                failpoint!("identity::create::after").map_err(io)?;
                identity
            }
        };
        let has_voted = AtomicBool::new(data_dir.join(VOTED_FILE).exists());
        Ok(Self { path, current: Mutex::new(identity), has_voted, pending_cluster: Mutex::default() })
    }

    /// Reads and checks the identity of a data directory. None if the directory is new.
    pub(crate) fn read(data_dir: &Path, node_id: u64) -> Result<Option<Identity>, StartError> {
        let path = data_dir.join(FILE);
        let data_error = |text: String| StartError::Data(text);
        let found = files::read_record(&path, MAGIC, VERSION)
            .map_err(|error| data_error(remedy::describe_record_error(&error)))?;
        let Some(payload) = found else {
            if ["log", "snapshots"].iter().any(|name| data_dir.join(name).exists()) {
                return Err(data_error(format!(
                    "{} is missing, but the data directory has a log: the directory is corrupt or was only partly \
                     copied. Restore the file if you have a copy. {REPLACE_DATA_DIR}",
                    path.display()
                )));
            }
            return Ok(None);
        };
        let identity: Identity = codec::decode(&payload)
            .map_err(|error| data_error(format!("{}: {error}. {REPLACE_DATA_DIR}", path.display())))?;
        let owner = node_number(identity.node_id);
        if owner != node_id && identity.node_id != node_id {
            return Err(StartError::Identity(format!(
                "data directory {} belongs to node {owner}, not to node {node_id}. Give node {node_id} its own \
                 directory, or start node {owner} on this one",
                data_dir.display(),
            )));
        }
        Ok(Some(identity))
    }

    /// An identity without a file or a cluster, which is enough to call `Identify` on other nodes.
    pub(crate) fn detached(node_id: u64) -> Self {
        let current = Mutex::new(Identity { node_id, incarnation: 0, cluster: None });
        Self { path: PathBuf::new(), current, has_voted: AtomicBool::new(false), pending_cluster: Mutex::default() }
    }

    pub(crate) fn get(&self) -> Identity {
        *self.current.lock()
    }

    /// Whether this folder joined, and has had a vote. It must not join again then, whatever its log says.
    pub(crate) fn has_voted(&self) -> bool {
        self.has_voted.load(Ordering::Acquire)
    }

    /// Notes that this folder has a vote.
    pub(crate) fn record_vote(&self) {
        if !self.has_voted.swap(true, Ordering::AcqRel)
            && let Err(error) = files::write_record(&self.path.with_file_name(VOTED_FILE), MAGIC, VERSION, &[])
        {
            // Its log tells the same, unless the node is removed before its next start.
            tracing::warn!(%error, "failed to record that this data directory belongs to a voter");
        }
    }

    /// The cluster that this node is about to found alone.
    pub(crate) fn pending_cluster(&self) -> Option<ClusterId> {
        *self.pending_cluster.lock()
    }

    /// Decides that this node founds a cluster alone, as soon as nothing hinders it.
    pub(crate) fn begin_bootstrap(&self) {
        let cluster = self.get().cluster.unwrap_or_else(new_cluster_id);
        *self.pending_cluster.lock() = Some(cluster);
    }

    /// The founding is over, or another node has founded the cluster.
    pub(crate) fn end_bootstrap(&self) {
        *self.pending_cluster.lock() = None;
    }

    /// Takes the Raft id of a folder that joins a formed cluster, durably, and notes the date. Does nothing once a
    /// cluster has spoken to this node: it has an id then, and may have voted under it.
    pub(crate) fn assign_joined_id(&self, now: Duration) -> Result<(), RecordError> {
        let mut current = self.current.lock();
        if current.cluster.is_none() {
            let node_id = joined_id(node_number(current.node_id), current.incarnation);
            let renamed = Identity { node_id, incarnation: with_date(current.incarnation, now), ..*current };
            let io = |source| RecordError::Io { path: self.path.clone(), source };
            failpoint!("identity::rename::before").map_err(io)?;
            write(&self.path, &renamed)?;
            *current = renamed;
            failpoint!("identity::rename::after").map_err(io)?;
        }
        Ok(())
    }

    /// Records the cluster durably, unless one is recorded already. Returns the cluster in force.
    pub(crate) fn join(&self, cluster: ClusterId) -> Result<ClusterId, RecordError> {
        let mut current = self.current.lock();
        if let Some(existing) = current.cluster {
            return Ok(existing);
        }
        let joined = Identity { cluster: Some(cluster), ..*current };
        let io = |source| RecordError::Io { path: self.path.clone(), source };
        failpoint!("identity::join::before").map_err(io)?;
        write(&self.path, &joined)?;
        *current = joined;
        failpoint!("identity::join::after").map_err(io)?;
        tracing::info!(%cluster, "joined a cluster");
        Ok(cluster)
    }
}

/// The id of a cluster that is to be founded.
pub(crate) fn new_cluster_id() -> ClusterId {
    ClusterId(random::rng().random::<u128>().max(1))
}

fn write(path: &Path, identity: &Identity) -> Result<(), RecordError> {
    files::write_record(path, MAGIC, VERSION, &codec::encode(identity))
}
