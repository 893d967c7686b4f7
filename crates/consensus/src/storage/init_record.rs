//! The decision to form a cluster, stored until the cluster's first entry is applied (RULES.md, M84).
//!
//! The node writes the file `init`, and then the cluster id into its identity. The second write is the commit point:
//!
//! - After a crash before it, the node is still empty. The file names a cluster that the node does not belong to, and
//!   is ignored.
//! - After a crash behind it, the node reads the file and finishes the same init, with the same backup.
//!
//! If the file is lost or corrupt by then, the cluster id still marks a restore, and no first entry is written
//! (`leader::bootstrap_command`). No crash therefore turns a restore into an empty cluster that grants locks at once.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use leasehold_failpoints::failpoint;
use leasehold_state_machine::ClusterId;
use leasehold_state_machine::storage::files::{self, RecordError};
use parking_lot::Mutex;

use crate::storage::identity::{self, IdentityFile};
use crate::storage::restore_options::{RestoreChecksum, RestoreOptions};
use crate::types::StartError;

const FILE_NAME: &str = "init";

/// A cluster that this node has decided to form.
#[derive(Debug, Clone)]
pub(crate) struct PendingInit {
    pub(crate) cluster: ClusterId,
    /// `None` for a cluster that has never served.
    pub(crate) restore: Option<Arc<RestoreOptions>>,
}

/// The result of `cluster init`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InitOutcome {
    pub cluster: ClusterId,
    /// False if the cluster already existed.
    pub is_changed: bool,
}

pub(crate) struct InitRecord {
    path: PathBuf,
    identity: Arc<IdentityFile>,
    /// The contents of the file. The lock also serializes concurrent decisions.
    stored: Mutex<Option<PendingInit>>,
}

impl InitRecord {
    pub(crate) fn open(data_dir: &Path, identity: Arc<IdentityFile>) -> Result<Self, StartError> {
        let path = data_dir.join(FILE_NAME);
        let stored = match std::fs::read(&path) {
            Ok(bytes) => identity.get().cluster.and_then(|cluster| decode(&bytes, cluster)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(error) => return Err(StartError::Data(format!("{}: {error}", path.display()))),
        };
        Ok(Self { path, identity, stored: Mutex::new(stored) })
    }

    /// Returns the init that this node has committed to, until [`Self::remove`] is called.
    pub(crate) fn pending(&self) -> Option<PendingInit> {
        self.stored.lock().clone().filter(|init| Some(init.cluster) == self.identity.get().cluster)
    }

    /// Commits this node to forming a cluster, unless it already belongs to one.
    pub(crate) fn commit(&self, restore: Option<&RestoreOptions>) -> Result<InitOutcome, RecordError> {
        let mut stored = self.stored.lock();
        if let Some(cluster) = self.identity.get().cluster {
            return Ok(InitOutcome { cluster, is_changed: false });
        }
        let text = restore.map(RestoreOptions::to_text);
        let cluster = match &text {
            Some(text) => RestoreChecksum::of(text).new_cluster_id(self.identity.is_rehearsal()),
            None => identity::new_cluster_id(),
        };
        let io = |source| RecordError::Io { path: self.path.clone(), source };
        files::write_atomically(&self.path, format!("{cluster}\n{}", text.unwrap_or_default()).as_bytes())
            .map_err(io)?;
        *stored = Some(PendingInit { cluster, restore: restore.cloned().map(Arc::new) });
        failpoint!("formation::record::after", pass);
        let recorded = self.identity.record_cluster(cluster)?;
        Ok(InitOutcome { cluster: recorded, is_changed: recorded == cluster })
    }

    /// Deletes the record. The caller must have applied the cluster's first entry.
    pub(crate) fn remove(&self) {
        *self.stored.lock() = None;
        if let Err(error) = std::fs::remove_file(&self.path)
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "failed to delete {}, which is no longer needed", self.path.display());
        }
    }
}

/// Returns `None` unless the file is intact, and was written for `cluster`.
fn decode(bytes: &[u8], cluster: ClusterId) -> Option<PendingInit> {
    let text = str::from_utf8(bytes).ok()?.strip_prefix(&format!("{cluster}\n"))?;
    if !cluster.is_restored() {
        return Some(PendingInit { cluster, restore: None });
    }
    let restore = RestoreOptions::parse(text).ok().filter(|_| RestoreChecksum::of(text).is_in(cluster))?;
    Some(PendingInit { cluster, restore: Some(Arc::new(restore)) })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tempfile::TempDir;

    use super::*;

    const RESTORE: RestoreOptions = RestoreOptions { backup: None, grace_period: Some(Duration::from_secs(90)) };

    fn open(dir: &TempDir) -> InitRecord {
        InitRecord::open(dir.path(), Arc::new(IdentityFile::open(dir.path(), 1).unwrap())).unwrap()
    }

    #[test]
    fn first_decision_wins_and_survives_a_restart() {
        let dir = TempDir::new().unwrap();
        let first = open(&dir).commit(Some(&RESTORE)).unwrap();
        assert!(first.is_changed);
        let restarted = open(&dir);
        assert_eq!(restarted.commit(None).unwrap(), InitOutcome { is_changed: false, ..first });
        let pending = restarted.pending().unwrap();
        assert_eq!((pending.cluster, pending.restore.as_deref()), (first.cluster, Some(&RESTORE)));
        restarted.remove();
        assert!(open(&dir).pending().is_none());
    }

    #[test]
    fn record_without_its_cluster_id_is_ignored() {
        let dir = TempDir::new().unwrap();
        open(&dir).commit(Some(&RESTORE)).unwrap();
        std::fs::remove_file(dir.path().join("identity")).unwrap();
        let emptied = open(&dir);
        assert!(emptied.pending().is_none());
        assert!(emptied.commit(None).unwrap().is_changed);
        assert!(open(&dir).pending().unwrap().restore.is_none());
    }

    #[test]
    fn corrupt_restore_is_not_continued() {
        let dir = TempDir::new().unwrap();
        let cluster = open(&dir).commit(Some(&RESTORE)).unwrap().cluster;
        for text in ["", "0\n"] {
            std::fs::write(dir.path().join(FILE_NAME), format!("{cluster}\n{text}")).unwrap();
            assert!(open(&dir).pending().is_none(), "{text:?}");
        }
    }
}
