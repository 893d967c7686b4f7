//! Fuzzes record files, and snapshots received from a peer.

use std::fs;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use leasehold_state_machine::ClusterId;
use leasehold_state_machine::storage::files::{read_record, write_record};
use leasehold_state_machine::storage::{SnapshotError, SnapshotFile, SnapshotReceiver};

use super::rows;
use crate::choices::Choices;

const MAGIC: [u8; 8] = *b"LHIDENT\n";
const VERSION: u8 = 1;
/// Size of a record file's header: magic (8 bytes), version (1), length (4) and CRC (4).
const RECORD_HEADER_BYTES: usize = 17;

/// A temporary directory for one run, removed on drop. Point `TMPDIR` at a tmpfs to avoid the cost of fsync.
pub struct ScratchDir(pub PathBuf);

impl ScratchDir {
    pub fn new() -> Self {
        static NEXT_DIR_NUMBER: AtomicU64 = AtomicU64::new(0);
        let number = NEXT_DIR_NUMBER.fetch_add(1, Ordering::Relaxed);
        let dir = std::env::temp_dir().join(format!("leasehold-fuzz-{}-{number}", std::process::id()));
        fs::create_dir_all(&dir).expect("create temp dir");
        Self(dir)
    }
}

impl Drop for ScratchDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Reads the input as a record file. If the first byte is odd, the length and CRC are fixed up first.
pub fn fuzz_record_file(data: &[u8]) -> bool {
    let Some((mode, content)) = data.split_first() else { return false };
    let mut content = content.to_vec();
    if mode % 2 == 1 && content.len() >= RECORD_HEADER_BYTES {
        let length = (content.len() - RECORD_HEADER_BYTES) as u32;
        content[9..13].copy_from_slice(&length.to_le_bytes());
        let mut crc = crc32fast::Hasher::new();
        crc.update(&content[..13]);
        crc.update(&content[RECORD_HEADER_BYTES..]);
        content[13..17].copy_from_slice(&crc.finalize().to_le_bytes());
    }
    let scratch = ScratchDir::new();
    let path = scratch.0.join("identity");
    fs::write(&path, &content).expect("write temp file");
    let Ok(record) = read_record(&path, MAGIC, VERSION) else { return false };
    let payload = record.expect("the file exists");
    assert_eq!(payload, content[RECORD_HEADER_BYTES..]);
    write_record(&path, MAGIC, VERSION, &payload).expect("write record");
    assert_eq!(fs::read(&path).expect("read record"), content, "round trip changed the bytes");
    true
}

pub fn record_seeds() -> Vec<Vec<u8>> {
    let scratch = ScratchDir::new();
    let path = scratch.0.join("identity");
    let payloads: [&[u8]; 3] = [b"", b"\x02\x01\xfd\x00", &[7; 300]];
    let seed = |payload: &[u8]| {
        write_record(&path, MAGIC, VERSION, payload).expect("write record");
        [vec![0], fs::read(&path).expect("read record")].concat()
    };
    payloads.into_iter().map(seed).collect()
}

/// Receives the input as a snapshot. The bits of the first byte select whether to fix up the CRC, require a cluster id,
/// and reverse the chunks. The second byte selects the chunk size.
pub fn fuzz_snapshot(data: &[u8]) -> bool {
    let mut choices = Choices::new(data);
    let (mode, chunk) = (choices.next_byte(), usize::from(choices.next_byte()) + 1);
    let mut content = choices.take_rest().to_vec();
    if mode & 1 != 0 && content.len() >= 4 {
        let end = content.len() - 4;
        let crc = crc32fast::hash(&content[..end]);
        content[end..].copy_from_slice(&crc.to_le_bytes());
    }
    let cluster = (mode & 2 != 0).then_some(ClusterId(7));
    let mut chunks: Vec<&[u8]> = content.chunks(chunk).collect();
    if mode & 4 != 0 {
        chunks.reverse();
    }
    let sent = chunks.concat();
    let scratch = ScratchDir::new();
    let Ok(received) = receive_snapshot(&scratch, cluster, &chunks) else { return false };
    assert_eq!(received.size_bytes, sent.len() as u64);
    assert_eq!(fs::read(&received.path).expect("read received file"), sent);
    let newest = SnapshotFile::open_newest(&scratch.0).expect("the received snapshot is valid").expect("no snapshot");
    assert_eq!(newest.header, received.header);
    let head = received.state_header();
    let Ok(mut state) = received.load() else { return false };
    let head = head.expect("the state has a header");
    assert_eq!((head.last_applied, head.cluster), (state.last_applied(), state.cluster()));
    // Any state that loads must be written back byte for byte.
    let written = SnapshotFile::write_from_state(&scratch.0, &mut state).expect("write snapshot");
    assert_eq!(fs::read(written.path).expect("read snapshot"), sent, "round trip changed the bytes");
    true
}

fn receive_snapshot(
    scratch: &ScratchDir,
    cluster: Option<ClusterId>,
    chunks: &[&[u8]],
) -> Result<SnapshotFile, SnapshotError> {
    let mut receiver = SnapshotReceiver::create(&scratch.0, cluster)?;
    let mut bytes = 0;
    for chunk in chunks {
        receiver.write_chunk(chunk)?;
        bytes += chunk.len() as u64;
        assert_eq!(receiver.received_bytes(), bytes);
    }
    let finished = receiver.finish().and_then(SnapshotFile::persist);
    let file_count = fs::read_dir(&scratch.0).map_or(0, Iterator::count);
    assert_eq!(file_count, usize::from(finished.is_ok()), "only complete snapshots remain");
    finished
}

pub fn snapshot_seeds() -> Vec<Vec<u8>> {
    let mut seeds = Vec::new();
    for (number, mut state) in rows::seed_machines().into_iter().enumerate().step_by(3) {
        let scratch = ScratchDir::new();
        let file = SnapshotFile::write_from_state(&scratch.0, &mut state).expect("write snapshot");
        let head = [u8::try_from(number % 4).unwrap_or(0), 200];
        seeds.push([head.to_vec(), fs::read(file.path).expect("read snapshot")].concat());
    }
    seeds
}
