//! Reassembles a cluster's complete log from the segment files of its nodes. The nemesis uses it to check a history that
//! the nodes have compacted.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::format::{BLOCK_BYTES, Record, SegmentHeader};
use super::record::{StoredLogId, StoredPayload};
use super::replay::list_segment_numbers;
use super::segments::segment_path;
use super::{LogStore, WAL_DIR};
use crate::storage::Storage;

/// Keeps the unsynced data below the log's limit.
const ENTRIES_PER_SYNC: usize = 1_000;

/// Every entry found in any node's log, including those that were later truncated or purged.
#[derive(Debug, Default)]
pub struct LogArchive {
    /// Each entry's predecessor and payload. Terms alone do not show which of the entries at one index was committed.
    entries: BTreeMap<StoredLogId, (Option<StoredLogId>, StoredPayload)>,
    committed_id: Option<StoredLogId>,
    archived_segments: BTreeSet<PathBuf>,
}

impl LogArchive {
    /// Adds the segments in `log_dir` that a running node has finished writing. Must be called before the node has
    /// filled another segment, because it may then recycle them. Can be retried after an error.
    pub fn add_finished_segments(&mut self, log_dir: &Path) -> io::Result<()> {
        let mut paths = segment_paths(log_dir)?;
        paths.pop();
        paths.into_iter().try_for_each(|path| self.add_segment(path))
    }

    /// Adds all segments of a stopped node. The directory may then be wiped.
    pub fn add_all_segments(&mut self, log_dir: &Path) -> io::Result<()> {
        let result = segment_paths(log_dir)?.into_iter().try_for_each(|path| self.add_segment(path));
        self.archived_segments.retain(|path| !path.starts_with(log_dir));
        result
    }

    fn add_segment(&mut self, path: PathBuf) -> io::Result<()> {
        if self.archived_segments.contains(&path) {
            return Ok(());
        }
        let bytes = fs::read(&path)?;
        let (header, mut records) = bytes.split_at(BLOCK_BYTES.min(bytes.len()));
        let Some((header, mut checksum)) = SegmentHeader::decode(header)? else { return Ok(()) };
        let mut last = header.state.last_log_id;
        while let Some((record, length, next_checksum)) = Record::decode(records, checksum)? {
            (records, checksum) = (&records[length..], next_checksum);
            match record {
                Record::Entry(id, payload) => drop(self.entries.insert(id, (last.replace(id), payload))),
                Record::Truncate(id) => last = id,
                Record::Purge(id) => last = last.filter(|last| last.index() >= id.index()).or(Some(id)),
                Record::Commit(id) => self.committed_id = self.committed_id.max(Some(id)),
                Record::Vote(_) => {}
            }
        }
        self.archived_segments.insert(path);
        Ok(())
    }

    /// Writes all committed entries as a new log in `log_dir`. Fails if one is missing.
    pub async fn write_log(mut self, log_dir: &Path) -> io::Result<()> {
        let (mut entries, mut next) = (Vec::new(), self.committed_id);
        while let Some(id) = next {
            let missing = || io::Error::other(format!("log entry {} was not archived", id.index()));
            let (previous, payload) = self.entries.remove(&id).ok_or_else(missing)?;
            entries.push((id, payload));
            next = previous;
        }
        let log = LogStore::open(log_dir, &Storage::on_disk()).map_err(io::Error::other)?;
        for chunk in entries.rchunks(ENTRIES_PER_SYNC) {
            log.wal.lock().append(&mut chunk.iter().rev().cloned())?;
            log.sync().await?;
        }
        if let Some(id) = self.committed_id {
            log.wal.lock().commit(id)?;
        }
        log.close().await
    }
}

/// Returns the segment files in ascending order, or none if the log has not been created.
fn segment_paths(log_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let dir = log_dir.join(WAL_DIR);
    let numbers = if dir.try_exists()? { list_segment_numbers(&dir)? } else { Vec::new() };
    Ok(numbers.into_iter().map(|number| segment_path(&dir, number)).collect())
}

#[cfg(test)]
mod tests {
    use std::ops::Range;
    use std::sync::Arc;

    use bytes::Bytes;
    use openraft::entry::EntryPayload;
    use openraft::storage::RaftLogStorage as _;
    use tempfile::TempDir;

    use super::super::{SmallSegmentBackend, to_stored};
    use super::*;
    use crate::testing::follower::log_id;
    use crate::types::{BatchBytes, Entry};

    fn open_log(dir: &Path) -> LogStore {
        LogStore::open(dir, &Storage::new(Arc::new(SmallSegmentBackend))).unwrap()
    }

    fn entries(term: u64, indexes: Range<u64>) -> impl Iterator<Item = Entry> {
        let payload = |index: u64| EntryPayload::Normal(BatchBytes(Bytes::from(index.to_le_bytes().repeat(512))));
        indexes.map(move |index| Entry { log_id: log_id(term, index), payload: payload(index) })
    }

    async fn append(log: &mut LogStore, term: u64, indexes: Range<u64>, is_committed: bool) {
        log.wal.lock().append(&mut entries(term, indexes).map(to_stored)).unwrap();
        log.save_committed(log.last_log_id().filter(|_| is_committed)).await.unwrap();
        log.sync().await.unwrap();
    }

    async fn archived_entries(mut archive: LogArchive, stopped: &Path) -> io::Result<Vec<Entry>> {
        let dir = TempDir::new()?;
        archive.add_all_segments(stopped)?;
        archive.write_log(dir.path()).await?;
        open_log(dir.path()).read(0, u64::MAX, usize::MAX)
    }

    #[tokio::test]
    async fn entries_of_recycled_segments_are_kept() {
        let (dir, mut archive) = (TempDir::new().unwrap(), LogArchive::default());
        let mut log = open_log(dir.path());
        for index in 0..100 {
            append(&mut log, 1, index..index + 1, true).await;
            archive.add_finished_segments(dir.path()).unwrap();
            log.purge_through(log_id(1, index)).await.unwrap();
        }
        assert!(archived_entries(archive, dir.path()).await.unwrap().into_iter().eq(entries(1, 0..100)));
        let error = archived_entries(LogArchive::default(), dir.path()).await.unwrap_err();
        assert!(error.to_string().contains("was not archived"), "{error}");
    }

    #[tokio::test]
    async fn log_is_reassembled_across_truncation_wipe_and_snapshot() {
        let (dir, mut archive) = (TempDir::new().unwrap(), LogArchive::default());
        let mut log = open_log(dir.path());
        append(&mut log, 1, 0..2, true).await;
        // The entries with the higher term are the ones that are discarded.
        append(&mut log, 2, 2..4, false).await;
        log.truncate_after(Some(log_id(1, 1))).await.unwrap();
        append(&mut log, 1, 2..4, false).await;
        drop(log);
        archive.add_all_segments(dir.path()).unwrap();
        fs::remove_dir_all(dir.path()).unwrap();

        let mut log = open_log(dir.path());
        log.purge_through(log_id(1, 3)).await.unwrap();
        append(&mut log, 3, 4..6, true).await;
        append(&mut log, 3, 6..7, false).await;
        let expected = entries(1, 0..4).chain(entries(3, 4..6));
        assert!(archived_entries(archive, dir.path()).await.unwrap().into_iter().eq(expected));
    }
}
