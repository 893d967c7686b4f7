//! The storage interfaces through which a node uses its simulated disk.

use std::any::Any;
use std::io;
use std::path::Path;
use std::time::Duration;

use leasehold_consensus::runtime;
use leasehold_consensus::storage::{
    Backend, MarkerStorage, StoredLogId, StoredPayload, StoredVote, SyncCompletion, Wal, WalState,
};
use leasehold_state_machine::storage::{Checkpoint, CheckpointError, RowBatch, RowScan, RowStore};
use rand::RngExt;

use super::{DiskSpace, IO_ERROR, NO_SPACE_ERROR, RowChanges, SimDisk, WalRecord, write_rows};

/// Interval at which a pending sync checks whether its disk is still paused.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_millis(1);

impl Backend for SimDisk {
    fn open_log(&self, _: &Path) -> io::Result<Box<dyn Wal>> {
        Ok(Box::new(self.clone()))
    }

    fn open_marker(&self, _: &Path) -> io::Result<Box<dyn MarkerStorage>> {
        Ok(Box::new(self.clone()))
    }

    fn open_checkpoint(&self, dir: &Path) -> Result<Checkpoint, CheckpointError> {
        Checkpoint::with_store(Box::new(self.clone()), dir)
    }

    fn free_bytes(&self, _: &Path) -> Option<u64> {
        Some(if self.lock_state().space == DiskSpace::Free { 1 << 40 } else { 0 })
    }

    fn discard_external_data(&self) -> io::Result<()> {
        self.wipe();
        Ok(())
    }

    fn discard_checkpoint(&self, _: &Path) -> io::Result<()> {
        let mut inner = self.lock_state();
        inner.written.rows.clear();
        inner.durable.rows.clear();
        inner.unsynced_rows.clear();
        Ok(())
    }
}

impl Wal for SimDisk {
    fn state(&self) -> WalState {
        self.lock_state().written.log.state
    }

    fn read(&self, from: u64, to: u64, bytes_max: usize) -> io::Result<Vec<(StoredLogId, StoredPayload)>> {
        let inner = self.lock_state();
        let mut bytes = 0;
        let mut entries: Vec<(StoredLogId, StoredPayload)> = Vec::new();
        for entry in inner.written.log.entries.range(from..to).map(|(_, entry)| entry) {
            bytes += entry.1.len();
            if bytes > bytes_max && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn append(&mut self, entries: &mut dyn Iterator<Item = (StoredLogId, StoredPayload)>) -> io::Result<()> {
        for (id, payload) in entries {
            self.write(WalRecord::Append(id, payload))?;
        }
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> io::Result<()> {
        self.write(WalRecord::Truncate(from))
    }

    fn purge(&mut self, through: StoredLogId) -> io::Result<()> {
        self.write(WalRecord::Purge(through))
    }

    fn save_vote(&mut self, vote: StoredVote) -> io::Result<()> {
        self.write(WalRecord::Vote(vote))
    }

    fn commit(&mut self, through: StoredLogId) -> io::Result<()> {
        self.write(WalRecord::Commit(through))
    }

    fn sync(&mut self, done: SyncCompletion) -> io::Result<()> {
        let (latency, covered, generation) = {
            let inner = &mut *self.lock_state();
            let (shortest, longest) = inner.options.sync_latency;
            let latency = inner.random.random_range(shortest.as_micros()..=longest.as_micros());
            let latency = Duration::from_micros(u64::try_from(latency).unwrap_or(0)) * inner.slowdown_factor;
            inner.is_last_sync_spike = !inner.spike.is_zero();
            let latency = latency + inner.extra_latency + std::mem::take(&mut inner.spike);
            (latency, inner.unsynced_records.len(), inner.crash_generation)
        };
        let (disk, latency_end) = (self.clone(), self.lock_state().latency_end.clone());
        runtime::spawn(async move {
            latency_end.run_until_cancelled(tokio::time::sleep(latency)).await;
            while disk.lock_state().is_paused {
                tokio::time::sleep(PAUSE_POLL_INTERVAL).await;
            }
            let result = {
                let inner = &mut *disk.lock_state();
                if inner.crash_generation != generation {
                    // The node crashed after this sync started.
                    return;
                }
                if inner.is_failing {
                    // As on Linux, the error is reported once and the pages are marked clean. A later sync succeeds
                    // without writing them.
                    inner.has_lost_writes = true;
                    Err(io::Error::other(IO_ERROR))
                } else if inner.space == DiskSpace::Exhausted {
                    inner.has_lost_writes = true;
                    Err(io::Error::new(io::ErrorKind::StorageFull, NO_SPACE_ERROR))
                } else {
                    inner.sync_count += 1;
                    let covered = if inner.options.drops_syncs || inner.has_lost_writes { 0 } else { covered };
                    for record in inner.unsynced_records.drain(..covered) {
                        inner.durable.log.apply(&record);
                    }
                    Ok(())
                }
            };
            done.report(result);
        });
        Ok(())
    }
}

impl MarkerStorage for SimDisk {
    fn read(&self) -> io::Result<Vec<u8>> {
        Ok(self.lock_state().written.commit_marker.clone())
    }

    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut inner = self.lock_state();
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        let length = inner.written.commit_marker.len().max(offset + bytes.len());
        inner.written.commit_marker.resize(length, 0);
        inner.written.commit_marker[offset..offset + bytes.len()].copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let mut inner = self.lock_state();
        inner.durable.commit_marker = inner.written.commit_marker.clone();
        Ok(())
    }
}

impl RowStore for SimDisk {
    fn is_empty(&self) -> Result<bool, CheckpointError> {
        Ok(self.lock_state().written.rows.is_empty())
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, CheckpointError> {
        Ok(self.lock_state().written.rows.get(key).cloned())
    }

    fn insert(&self, key: &[u8], value: &[u8]) -> Result<(), CheckpointError> {
        let mut batch = RowBatch::default();
        batch.insert(key.to_vec(), value.to_vec());
        self.apply(batch)
    }

    fn apply(&self, batch: RowBatch) -> Result<(), CheckpointError> {
        let batch: RowChanges = batch.into_iter().collect();
        let mut inner = self.lock_state();
        write_rows(&mut inner.written.rows, batch.clone());
        inner.unsynced_rows.push(batch);
        Ok(())
    }

    fn scan(&self, prefix: &[u8]) -> Result<RowScan<'_>, CheckpointError> {
        let inner = self.lock_state();
        let rows = inner.written.rows.range(prefix.to_vec()..).take_while(|(key, _)| key.starts_with(prefix));
        let rows: Vec<_> = rows.map(|(key, value)| Ok((key.clone(), value.clone()))).collect();
        Ok(Box::new(rows.into_iter()))
    }

    fn flush(&self) -> Result<(), CheckpointError> {
        let inner = &mut *self.lock_state();
        for batch in inner.unsynced_rows.drain(..) {
            write_rows(&mut inner.durable.rows, batch);
        }
        Ok(())
    }

    fn create_open_marker(&self) -> Result<Box<dyn Any>, CheckpointError> {
        Ok(Box::new(()))
    }
}
