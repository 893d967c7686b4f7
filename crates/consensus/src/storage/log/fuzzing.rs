//! Fuzz targets for log records, the durability marker and whole segments.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt as _;
use tempfile::TempDir;
use tokio::runtime::Runtime;

use super::durability_marker::{self, DurabilityMarker};
use super::format::{self, BLOCK_BYTES, RECORD_PREFIX_BYTES, Record, SegmentHeader};
use super::record::{StoredLogId, StoredVote, from_stored, to_stored};
use super::wal::WalState;
use super::{FORMAT_FILE, FORMAT_MAGIC, FORMAT_VERSION, LogStore, MARKER_FILE, files};
use crate::fuzzing::sample_entries;
use crate::storage::Storage;
use crate::types::{LeaderId, LogId, RaftId, Term, TypeConfig, Vote};

/// Maximum number of entries to read back. No fuzzed log can contain this many.
const READ_ENTRIES_MAX: u64 = 1 << 20;
const READ_BYTES_MAX: usize = 1 << 20;

/// Encodes a record without its length and checksum.
fn encode_body(record: &Record) -> Vec<u8> {
    let mut bytes = Vec::new();
    record.encode(0, &mut bytes).expect("the record fits");
    bytes.split_off(RECORD_PREFIX_BYTES)
}

/// Adds a length and a checksum to each body, chaining the checksums from `checksum`.
fn encode_records<'a>(mut checksum: u32, bodies: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for body in bodies {
        let length = u32::try_from(body.len()).expect("inputs are short").to_le_bytes();
        checksum = format::checksum(checksum, length, body);
        bytes.extend_from_slice(&length);
        bytes.extend_from_slice(&checksum.to_le_bytes());
        bytes.extend_from_slice(body);
    }
    bytes
}

/// Decodes the input as a record body.
pub(crate) fn fuzz_records(data: &[u8]) -> bool {
    let bytes = encode_records(7, std::iter::once(data));
    let Ok(Some((record, length, checksum))) = Record::decode(&bytes, 7) else { return false };
    assert_eq!(length, bytes.len());
    let mut round_tripped = Vec::new();
    assert_eq!(record.encode(7, &mut round_tripped).ok(), Some(checksum));
    assert_eq!(Record::decode(&round_tripped, 7).ok().flatten(), Some((record.clone(), length, checksum)));
    if let Record::Entry(id, payload) = record {
        let Ok(entry) = from_stored((id, payload)) else { return false };
        let round_tripped = to_stored(entry.clone());
        assert_eq!(round_tripped.0, id);
        assert_eq!(from_stored(round_tripped).ok(), Some(entry));
    }
    true
}

pub(crate) fn record_seeds() -> Vec<Vec<u8>> {
    let leader_id = LeaderId { term: Term(3), node_id: RaftId(1) };
    let id = StoredLogId::from(LogId { leader_id, index: 9 });
    let vote = StoredVote::from(Vote { leader_id, committed: true });
    let others =
        [Record::Truncate(Some(id)), Record::Truncate(None), Record::Purge(id), Record::Vote(vote), Record::Commit(id)];
    let entries = sample_entries().into_iter().map(to_stored).map(|(id, payload)| Record::Entry(id, payload));
    entries.chain(others).map(|record| encode_body(&record)).collect()
}

/// Decodes the input as one slot of the durability marker. If the first byte is odd, the CRC is fixed up first.
pub(crate) fn fuzz_marker(data: &[u8]) -> bool {
    let Some((mode, bytes)) = data.split_first() else { return false };
    let mut slot = [0; durability_marker::SLOT_BYTES];
    let length = bytes.len().min(slot.len());
    slot[..length].copy_from_slice(&bytes[..length]);
    if mode % 2 == 1 {
        let crc = crc32fast::hash(&slot[..durability_marker::CONTENT_BYTES]);
        slot[durability_marker::CONTENT_BYTES..durability_marker::CONTENT_BYTES + 4]
            .copy_from_slice(&crc.to_le_bytes());
    }
    let Ok(Some((sequence, marker))) = durability_marker::decode(&slot) else { return false };
    let round_tripped = durability_marker::encode(sequence, marker);
    assert_eq!(durability_marker::decode(&round_tripped).ok(), Some(Some((sequence, marker))));
    true
}

pub(crate) fn marker_seeds() -> Vec<Vec<u8>> {
    let leader_id = LeaderId { term: Term(3), node_id: RaftId(1) };
    let last_log_id = Some(StoredLogId::from(LogId { leader_id, index: 9 }));
    let vote = Some(StoredVote::from(Vote { leader_id, committed: true }));
    let markers = [
        DurabilityMarker { last_log_id, vote },
        DurabilityMarker { last_log_id, vote: None },
        DurabilityMarker::default(),
    ];
    let seed = |marker| [vec![0], durability_marker::encode(7, marker).to_vec()].concat();
    markers.into_iter().map(seed).collect()
}

fn runtime() -> &'static Runtime {
    static RUNTIME: OnceLock<Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        builder.worker_threads(1).enable_all().build().expect("a runtime")
    })
}

/// Opens the input as the only segment of an otherwise valid log. If the first byte is odd, the input is a list of
/// record bodies, each with a two-byte length prefix, and the header and checksums are added. The log must either be
/// rejected or be fully readable.
pub(crate) fn fuzz_segment(data: &[u8]) -> bool {
    let Some((mode, bytes)) = data.split_first() else { return false };
    let content = if mode % 2 == 1 { add_checksums(bytes) } else { bytes.to_vec() };
    let dir = TempDir::new().expect("create temp dir");
    let wal = dir.path().join("wal");
    fs::create_dir_all(&wal).expect("create WAL dir");
    files::write_record(&dir.path().join(FORMAT_FILE), FORMAT_MAGIC, FORMAT_VERSION, &[]).expect("write file");
    fs::write(wal.join(FIRST_SEGMENT), content).expect("write file");
    let _in_runtime = runtime().enter();
    let Ok(log) = LogStore::open(dir.path(), &Storage::on_disk()) else { return false };
    let (purged, last) = (log.last_purged_id().map(|id| id.index), log.last_log_id().map(|id| id.index));
    let _ = log.committed_id();
    let from = purged.map_or(0, |index| index.saturating_add(1));
    let to = last.map_or(0, |index| index.saturating_add(1));
    log.read(from, to.min(from.saturating_add(READ_ENTRIES_MAX)), READ_BYTES_MAX).is_ok()
}

const FIRST_SEGMENT: &str = "0000000000000001.wal";

fn add_checksums(mut bytes: &[u8]) -> Vec<u8> {
    let mut bodies = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<2>() {
        let (body, rest) = rest.split_at(usize::from(u16::from_le_bytes(*length)).min(rest.len()));
        bodies.push(body);
        bytes = rest;
    }
    let header = SegmentHeader { number: 1, prev_checksum: 0, state: WalState::default() }.encode();
    [header.bytes, encode_records(header.checksum, bodies.into_iter())].concat()
}

pub(crate) fn segment_seeds() -> Vec<Vec<u8>> {
    let dir = TempDir::new().expect("create temp dir");
    let content = runtime().block_on(async {
        let mut log = LogStore::open(dir.path(), &Storage::on_disk()).expect("open log");
        let leader_id = LeaderId { term: Term(3), node_id: RaftId(1) };
        log.save_vote(&Vote { leader_id, committed: true }).await.expect("save vote");
        let (done, flushed) = TypeConfig::oneshot();
        log.append(sample_entries(), IOFlushed::signal(done)).await.expect("append entries");
        flushed.await.expect("await flush").expect("flush entries");
        log.truncate_after(Some(LogId { leader_id, index: 3 })).await.expect("truncate log");
        log.save_committed(Some(LogId { leader_id, index: 2 })).await.expect("save commit");
        log.purge_through(LogId { leader_id, index: 1 }).await.expect("purge log");
        fs::read(single_segment_path(&dir.path().join("wal"))).expect("read segment")
    });
    let end = content.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
    let content = &content[..end];
    assert!(dir.path().join(MARKER_FILE).exists());
    vec![[&[0], content].concat(), [vec![1], strip_checksums(content)].concat()]
}

/// The inverse of `add_checksums`.
fn strip_checksums(content: &[u8]) -> Vec<u8> {
    let (_, mut checksum) = SegmentHeader::decode(&content[..BLOCK_BYTES]).expect("a header").expect("a header");
    let (mut records, mut rest) = (Vec::new(), &content[BLOCK_BYTES..]);
    while let Ok(Some((_, length, next))) = Record::decode(rest, checksum) {
        let body = &rest[RECORD_PREFIX_BYTES..length];
        records.extend_from_slice(&u16::try_from(body.len()).expect("seed records are short").to_le_bytes());
        records.extend_from_slice(body);
        (rest, checksum) = (&rest[length..], next);
    }
    records
}

fn single_segment_path(wal: &Path) -> PathBuf {
    let paths = fs::read_dir(wal).expect("read WAL dir").map(|entry| entry.expect("read dir entry").path());
    let mut files: Vec<PathBuf> = paths.filter(|path| path.extension().is_some_and(|kind| kind == "wal")).collect();
    assert_eq!(files.len(), 1);
    let file = files.remove(0);
    assert!(file.ends_with(FIRST_SEGMENT), "{} is not the first segment", file.display());
    file
}
