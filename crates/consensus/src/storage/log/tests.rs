//! Tests of how the log store handles corruption and crashes.

use std::fs;
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::entry::EntryPayload;
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage};
use openraft::type_config::TypeConfigExt as _;
use tempfile::TempDir;

use super::crash_tests::{SmallSegmentBackend, content_len, newest_segment, segment_files};
use super::durability_marker::MarkerFile;
use super::segments::WalLimits;
use super::{LogStore, StoredLogId, WalState, check_against_marker, open_marker, to_stored, wal};
use crate::storage::Storage;
use crate::types::{BatchBytes, Entry, LeaderId, LogId, RaftId, Term, TypeConfig, Vote};

const LEADER: LeaderId = LeaderId { term: Term(3), node_id: RaftId(1) };

fn entry(index: u64) -> Entry {
    let payload = EntryPayload::Normal(BatchBytes(Bytes::from(vec![u8::try_from(index % 251).unwrap(); 200])));
    Entry { log_id: LogId { leader_id: LEADER, index }, payload }
}

fn open_log(dir: &Path) -> Result<LogStore, super::LogError> {
    LogStore::open(dir, &Storage::on_disk())
}

async fn append(log: &mut LogStore, entries: impl IntoIterator<Item = u64> + Send) {
    let (done, flushed) = TypeConfig::oneshot();
    let entries: Vec<Entry> = entries.into_iter().map(entry).collect();
    log.append(entries, IOFlushed::signal(done)).await.unwrap();
    flushed.await.unwrap().unwrap();
}

/// Writes a vote and 100 entries, and drops the log without closing it, as if the process had been killed.
async fn fill_log(dir: &Path) {
    let mut log = open_log(dir).unwrap();
    log.save_vote(&Vote { leader_id: LEADER, committed: true }).await.unwrap();
    append(&mut log, 0..100).await;
}

async fn filled_log_dir() -> TempDir {
    let dir = TempDir::new().unwrap();
    fill_log(dir.path()).await;
    dir
}

#[tokio::test]
async fn acknowledged_entries_and_vote_survive_reopen() {
    let dir = filled_log_dir().await;
    let mut log = open_log(dir.path()).unwrap();
    assert_eq!(log.try_get_log_entries(0..200).await.unwrap(), (0..100).map(entry).collect::<Vec<_>>());
    assert_eq!(log.read_vote().await.unwrap(), Some(Vote { leader_id: LEADER, committed: true }));
}

/// A process that is killed after creating the log directory but before writing the format file must be able to
/// restart. The failpoint `log::create::after` kills a process at that point.
#[tokio::test]
async fn partly_created_log_directory_is_reinitialized() {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("wal")).unwrap();
    fill_log(dir.path()).await;
    drop(open_log(dir.path()).unwrap());
    // A log that has been used is never treated as new, whichever files are missing.
    fs::remove_file(dir.path().join("format")).unwrap();
    assert!(open_log(dir.path()).is_err());
    fs::remove_dir_all(dir.path().join("wal")).unwrap();
    assert!(open_log(dir.path()).is_err(), "the marker shows a log existed");
}

#[tokio::test]
async fn entries_are_readable_before_they_are_durable() {
    let dir = TempDir::new().unwrap();
    let mut log = open_log(dir.path()).unwrap();
    let (done, flushed) = TypeConfig::oneshot();
    log.append([entry(0)], IOFlushed::signal(done)).await.unwrap();
    assert_eq!(log.try_get_log_entries(0..1).await.unwrap(), [entry(0)]);
    flushed.await.unwrap().unwrap();
}

#[tokio::test]
async fn truncated_log_reopens() {
    let dir = filled_log_dir().await;
    let mut log = open_log(dir.path()).unwrap();
    log.truncate_after(Some(LogId { leader_id: LEADER, index: 49 })).await.unwrap();
    log.save_vote(&Vote { leader_id: LeaderId { term: Term(4), node_id: RaftId(2) }, committed: false }).await.unwrap();
    drop(log);
    let log = open_log(dir.path()).unwrap();
    assert_eq!(log.last_log_id().unwrap().index, 49);
}

#[tokio::test]
async fn log_purged_past_its_end_reopens() {
    let dir = filled_log_dir().await;
    let log = open_log(dir.path()).unwrap();
    log.purge_through(LogId { leader_id: LEADER, index: 150 }).await.unwrap();
    drop(log);
    let log = open_log(dir.path()).unwrap();
    assert_eq!((log.last_purged_id().unwrap().index, log.last_log_id().unwrap().index), (150, 150));
}

/// A corrupt record looks like the end of the log, so only the durability marker can reveal the loss.
#[tokio::test]
async fn flipped_byte_never_silently_loses_acknowledged_entries() {
    let dir = filled_log_dir().await;
    let segment = newest_segment(dir.path());
    let original = fs::read(&segment).unwrap();
    // Corrupt each byte of a few records in the middle, including their checksums and lengths.
    let middle = content_len(&original) / 2;
    for at in middle..middle + 600 {
        let mut corrupt = original.clone();
        corrupt[at] ^= 0xFF;
        fs::write(&segment, &corrupt).unwrap();
        match open_log(dir.path()) {
            Err(error) => {
                let error = error.to_string();
                assert!(error.contains(&dir.path().display().to_string()) && !error.contains("locked"), "{error}");
            }
            Ok(mut log) => {
                let entries = log.try_get_log_entries(0..200).await.unwrap();
                assert_eq!(entries, (0..100).map(entry).collect::<Vec<_>>(), "flipped byte {at} went undetected");
            }
        }
        // Opening may have modified the file, so restore it for the next iteration.
        fs::write(&segment, &original).unwrap();
    }
}

#[tokio::test]
async fn missing_acknowledged_tail_is_rejected() {
    let dir = filled_log_dir().await;
    let segment = newest_segment(dir.path());
    let file = fs::File::options().write(true).open(&segment).unwrap();
    let end = content_len(&fs::read(&segment).unwrap()) as u64;
    file.set_len(end - 37).unwrap();
    let error = open_log(dir.path()).err().unwrap().to_string();
    assert!(error.contains("was acknowledged"), "{error}");
    assert!(error.contains("it will rejoin"), "{error}");
}

/// A symlink loop makes opening the file fail, as missing permissions would.
#[tokio::test]
async fn unreadable_segment_is_reported_as_io_error_with_path() {
    let dir = filled_log_dir().await;
    let file = newest_segment(dir.path());
    fs::remove_file(&file).unwrap();
    std::os::unix::fs::symlink(&file, &file).unwrap();
    let error = open_log(dir.path()).err().unwrap().to_string();
    assert!(error.contains(&*file.to_string_lossy()) && error.contains("keep the directory"), "{error}");
    assert!(!error.contains("rejoin"), "{error}");
}

#[tokio::test]
async fn unacknowledged_torn_record_is_dropped() {
    let dir = filled_log_dir().await;
    let segment = newest_segment(dir.path());
    let bytes = fs::read(&segment).unwrap();
    let end = content_len(&bytes);
    // Write half a record, as a kill during a write would.
    let mut file = fs::File::options().write(true).open(&segment).unwrap();
    file.seek(SeekFrom::Start(end as u64)).unwrap();
    let start = end - 250;
    file.write_all(&bytes[start..start + 100]).unwrap();
    drop(file);
    let mut log = open_log(dir.path()).unwrap();
    assert_eq!(log.try_get_log_entries(0..200).await.unwrap().len(), 100);
    // Entries appended after the torn record survive a reopen.
    append(&mut log, 100..120).await;
    drop(log);
    let mut log = open_log(dir.path()).unwrap();
    assert_eq!(log.try_get_log_entries(0..200).await.unwrap(), (0..120).map(entry).collect::<Vec<_>>());
}

#[tokio::test]
async fn corrupt_marker_is_rejected() {
    let dir = filled_log_dir().await;
    let path = dir.path().join("mark");
    let mut file = fs::File::options().read(true).write(true).open(&path).unwrap();
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes).unwrap();
    file.seek(SeekFrom::Start(0)).unwrap();
    file.write_all(&vec![0xAA; bytes.len()]).unwrap();
    let error = open_log(dir.path()).err().unwrap().to_string();
    assert!(error.contains("mark is corrupt"), "{error}");
}

#[tokio::test]
async fn unknown_format_version_is_rejected() {
    let dir = filled_log_dir().await;
    let path = dir.path().join("format");
    leasehold_state_machine::storage::files::write_record(&path, *b"LHRAFTLG", 99, &[]).unwrap();
    let error = open_log(dir.path()).err().unwrap().to_string();
    assert!(error.contains("99") && error.contains("format"), "{error}");
}

/// If such a log were accepted, its first read would panic.
#[tokio::test]
async fn log_ending_before_purge_point_is_rejected() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("mark");
    let marker = MarkerFile::open(open_marker(&path).unwrap(), &path).unwrap();
    let id = |index| Some(StoredLogId::from(LogId { leader_id: LEADER, index }));
    let state = |last_log_id, last_purged_id| WalState { last_log_id, last_purged_id, ..WalState::default() };
    let error = check_against_marker(&state(id(3), id(4)), &marker).unwrap_err();
    assert!(error.to_string().contains("was purged through"), "{error}");
    assert!(check_against_marker(&state(None, id(4)), &marker).is_err());
    assert!(check_against_marker(&state(id(4), id(4)), &marker).is_ok());
}

#[tokio::test]
async fn reversed_range_reads_no_entries() {
    let dir = filled_log_dir().await;
    let log = open_log(dir.path()).unwrap();
    assert_eq!(log.read(7, 3, usize::MAX).unwrap(), []);
}

/// Segments are recycled because deleting one makes the file system discard each of its blocks, which would delay every
/// sync.
#[tokio::test]
async fn segments_are_recycled_and_evicted_entries_are_read_from_disk() {
    let dir = TempDir::new().unwrap();
    let storage = Storage::new(Arc::new(SmallSegmentBackend));
    let mut log = LogStore::open(dir.path(), &storage).unwrap();
    let files = || segment_files(dir.path()).len();
    for round in 0..20 {
        for first in (round * 200..(round + 1) * 200).step_by(20) {
            append(&mut log, first..first + 20).await;
        }
        let all: Vec<Entry> = (round * 200..(round + 1) * 200).map(entry).collect();
        assert_eq!(log.try_get_log_entries(0..u64::MAX).await.unwrap(), all);
        log.purge_through(all[199].log_id).await.unwrap();
        log.close().await.unwrap();
        // Up to eight spare segments are kept for reuse. The rest are removed while the log is idle.
        let cleaned_up = async {
            while files() > 10 {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), cleaned_up).await.expect("excess files are removed");
        if round % 5 == 4 {
            drop(log);
            log = LogStore::open(dir.path(), &storage).unwrap();
            assert_eq!((log.last_log_id(), log.last_purged_id()), (Some(all[199].log_id), Some(all[199].log_id)));
        }
    }
}

/// Followers can commit without a leader whose disk has stalled. That leader must not buffer an unbounded log in
/// memory.
#[test]
fn append_fails_when_unwritten_bytes_exceed_limit() {
    let dir = TempDir::new().unwrap();
    let sizes = WalLimits { segment_bytes: 16 << 20, cached_entries: 10, unwritten_bytes_max: 1_000 };
    let mut log = wal::open_with_limits(dir.path(), sizes).unwrap();
    // Without a sync, nothing is written.
    let mut append = |index| log.append(&mut std::iter::once(to_stored(entry(index))));
    (0..4).for_each(|index| append(index).unwrap());
    let error = (4..10).find_map(|index| append(index).err()).expect("should hit the limit");
    assert!(error.to_string().contains("the disk cannot keep up"), "{error}");
}

#[tokio::test]
async fn log_with_missing_segment_is_rejected() {
    let dir = TempDir::new().unwrap();
    let storage = Storage::new(Arc::new(SmallSegmentBackend));
    let mut log = LogStore::open(dir.path(), &storage).unwrap();
    for first in (0..200).step_by(20) {
        append(&mut log, first..first + 20).await;
    }
    drop(log);
    let files = segment_files(dir.path());
    assert!(files.len() > 3, "{files:?}");
    for file in files {
        let content = fs::read(&file).unwrap();
        fs::remove_file(&file).unwrap();
        let error = LogStore::open(dir.path(), &storage).err().unwrap().to_string();
        assert!(error.contains("it will rejoin"), "{error}");
        fs::write(&file, content).unwrap();
    }
    // A missing segment is also detected after a crash while starting a new one.
    fs::write(dir.path().join("wal").join("0000000000000099.wal"), []).unwrap();
    drop(LogStore::open(dir.path(), &storage).unwrap());
    fs::remove_file(dir.path().join("wal").join("0000000000000001.wal")).unwrap();
    let error = LogStore::open(dir.path(), &storage).err().unwrap().to_string();
    assert!(error.contains("are missing"), "{error}");
}
