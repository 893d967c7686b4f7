//! Bytes of a snapshot file, written and read as a stream.
//!
//! ```text
//! magic (8) · format version (1) · head length (u32) · head (codec)
//! { key length (u32) · value length (u32) · key · value } per row
//! u32::MAX · number of rows (u64) · CRC-32 of everything before it (u32)
//! ```
//! Keys ascend. Integers are little endian. The number of rows comes last because a stream knows it last.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{SnapshotError, room};
use crate::{ClusterId, EntryId, StateHead, StateMachine, codec};

/// What stands at the head of a snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHead {
    /// The cluster; None before it was founded.
    pub cluster: Option<ClusterId>,
    /// Last entry that is included.
    pub last: Option<EntryId>,
    /// Membership as the consensus crate encoded it, and the entry that recorded it.
    pub membership: Option<(EntryId, Vec<u8>)>,
    /// Number of rows.
    pub rows: u64,
}

/// First bytes of every snapshot file.
pub(super) const MAGIC: [u8; 8] = *b"LHSNAPSH";
/// Version of this layout.
pub(super) const VERSION: u8 = 3;
/// Greatest length of a row's key, in bytes: its text came in a batch. A snapshot that announces more is damaged.
pub const ROW_KEY_BYTES_MAX: usize = codec::BATCH_BYTES_MAX;
/// Greatest length of a row's value, in bytes. A snapshot that announces more is damaged.
pub const ROW_VALUE_BYTES_MAX: usize = 1 + codec::VALUE_BYTES_MAX;
const HEAD_BYTES_MAX: usize = 1 << 20;
const END_OF_ROWS: u32 = u32::MAX;
const BUFFER_BYTES: usize = 256 << 10;
/// Dirty bytes after which the file is synced while it is written: one fsync of gigabytes at the end would hold up
/// those of the Raft log beside it.
const SYNC_EVERY_BYTES: usize = 8 << 20;
/// Bytes after which it is looked at whether the disk has room for more.
pub(super) const ROOM_EVERY_BYTES: u64 = 256 << 10;

/// What the rows of a snapshot file are of.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Head {
    pub(super) cluster: Option<ClusterId>,
    pub(super) last: Option<EntryId>,
    pub(super) membership: Option<(EntryId, Vec<u8>)>,
}

impl Head {
    pub(super) fn of(state: &StateMachine) -> Self {
        Self {
            cluster: state.cluster(),
            last: state.applied(),
            membership: state.membership().map(|(entry, encoded)| (entry, encoded.to_vec())),
        }
    }

    pub(super) fn with_rows(self, rows: u64) -> SnapshotHead {
        SnapshotHead { cluster: self.cluster, last: self.last, membership: self.membership, rows }
    }
}

impl From<StateHead> for Head {
    fn from(StateHead { cluster, applied, membership, .. }: StateHead) -> Self {
        Self { cluster, last: applied, membership }
    }
}

/// Panics if the row is too large for a snapshot.
pub(super) fn check_row(key: &[u8], value: &[u8]) {
    assert!(key.len() <= ROW_KEY_BYTES_MAX, "a row key of {} bytes exceeds {ROW_KEY_BYTES_MAX}", key.len());
    assert!(value.len() <= ROW_VALUE_BYTES_MAX, "a row of {} bytes exceeds {ROW_VALUE_BYTES_MAX}", value.len());
}

/// Writes the layout, front to back.
pub(super) struct Writer {
    file: File,
    /// Not yet written, and not yet in `crc`, which is many times faster on large pieces.
    buffer: Vec<u8>,
    crc: crc32fast::Hasher,
    rows: u64,
    last_key: Vec<u8>,
    bytes: u64,
    /// After so many of them there was room on the disk.
    looked_at: u64,
    unsynced_bytes: usize,
}

impl Writer {
    pub(super) fn new(file: File, head: &Head) -> io::Result<Self> {
        let buffer = Vec::with_capacity(BUFFER_BYTES);
        let (crc, last_key) = (crc32fast::Hasher::new(), Vec::new());
        let mut writer = Self { file, buffer, crc, rows: 0, last_key, bytes: 0, looked_at: 0, unsynced_bytes: 0 };
        let head = codec::encode(head);
        assert!(head.len() <= HEAD_BYTES_MAX, "a snapshot header of {} bytes exceeds {HEAD_BYTES_MAX}", head.len());
        writer.put(&MAGIC)?;
        writer.put(&[VERSION])?;
        writer.put(&(head.len() as u32).to_le_bytes())?;
        writer.put(&head)?;
        Ok(writer)
    }

    /// Writes the next row. Keys ascend.
    pub(super) fn row(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        check_row(key, value);
        assert!(self.rows == 0 || *key > *self.last_key, "rows come in key order");
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.rows += 1;
        self.put(&(key.len() as u32).to_le_bytes())?;
        self.put(&(value.len() as u32).to_le_bytes())?;
        self.put(key)?;
        self.put(value)?;
        if self.unsynced_bytes >= SYNC_EVERY_BYTES {
            self.unsynced_bytes = 0;
            self.flush()?;
            self.file.sync_data()?;
        }
        if self.bytes >= self.looked_at + ROOM_EVERY_BYTES {
            self.looked_at = self.bytes;
            room::check(&self.file, self.bytes)?;
        }
        Ok(())
    }

    /// Ends the rows. Returns the file, not yet synced, the number of rows and the size in bytes.
    pub(super) fn finish(mut self) -> io::Result<(File, u64, u64)> {
        let rows = self.rows;
        self.put(&END_OF_ROWS.to_le_bytes())?;
        self.put(&rows.to_le_bytes())?;
        self.flush()?;
        let crc = self.crc.clone().finalize();
        self.put(&crc.to_le_bytes())?;
        self.flush()?;
        Ok((self.file, rows, self.bytes))
    }

    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.buffer.len() + bytes.len() > BUFFER_BYTES {
            self.flush()?;
        }
        self.bytes += bytes.len() as u64;
        self.unsynced_bytes += bytes.len();
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.crc.update(&self.buffer);
        self.file.write_all(&self.buffer)?;
        self.buffer.clear();
        Ok(())
    }
}

/// The key and value of a row, or the error that reading it returned.
pub(super) type FileRow = Result<(Vec<u8>, Vec<u8>), SnapshotError>;

/// The key and value of the row at the start of `bytes`. None if it is incomplete.
fn split_row(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (key_length, rest) = bytes.split_first_chunk()?;
    let (value_length, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_length) as usize)?;
    Some((key, rest.get(..u32::from_le_bytes(*value_length) as usize)?))
}

/// Reads the layout, front to back, and checks it. Only after the last row is it known to be whole.
pub(super) struct Reader {
    path: PathBuf,
    file: BufReader<Arc<File>>,
    crc: crc32fast::Hasher,
    rows: u64,
    last_key: Vec<u8>,
    bytes: u64,
}

impl Reader {
    /// Reads the head.
    pub(super) fn open(path: &Path) -> Result<(Self, Head), SnapshotError> {
        let file = File::open(path).map_err(|source| SnapshotError::Io { path: path.to_owned(), source })?;
        Self::rewind(path, Arc::new(file))
    }

    /// The same for an open file, which must have no other reader.
    pub(super) fn rewind(path: &Path, mut file: Arc<File>) -> Result<(Self, Head), SnapshotError> {
        file.rewind().map_err(|source| SnapshotError::Io { path: path.to_owned(), source })?;
        let file = BufReader::with_capacity(BUFFER_BYTES, file);
        let mut reader = Self {
            path: path.to_owned(),
            file,
            crc: crc32fast::Hasher::new(),
            rows: 0,
            last_key: Vec::new(),
            bytes: 0,
        };
        let magic = reader.take::<8>("its magic number")?;
        if magic != MAGIC {
            return Err(reader.damaged("bad magic number".to_owned()));
        }
        let [found] = reader.take::<1>("its version")?;
        if found != VERSION {
            return Err(SnapshotError::Version { path: path.to_owned(), found, supported: VERSION });
        }
        let length = u32::from_le_bytes(reader.take("its header")?) as usize;
        if length > HEAD_BYTES_MAX {
            return Err(reader.damaged(format!("header too large ({length} bytes)")));
        }
        let mut head = Vec::new();
        reader.fill(&mut head, length, "its header")?;
        let head = codec::decode(&head).map_err(|error| reader.damaged(format!("its header: {error}")))?;
        Ok((reader, head))
    }

    /// Reads the next row into two buffers; false after the last one, when everything has been checked.
    pub(super) fn row(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<bool, SnapshotError> {
        if !self.buffered_row(key, value) && !self.unbuffered_row(key, value)? {
            return Ok(false);
        }
        if self.rows > 0 && *key <= self.last_key {
            return Err(self.damaged(format!("row {} is not in key order", self.rows)));
        }
        self.last_key.clone_from(key);
        self.rows += 1;
        Ok(true)
    }

    /// Reads the next row if all of it is in the buffer, which also implies that its lengths are within the limits.
    fn buffered_row(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> bool {
        const { assert!(BUFFER_BYTES <= ROW_KEY_BYTES_MAX && BUFFER_BYTES <= ROW_VALUE_BYTES_MAX) };
        let buffer = self.file.buffer();
        let Some((found_key, found_value)) = split_row(buffer) else { return false };
        found_key.clone_into(key);
        found_value.clone_into(value);
        let length = 2 * size_of::<u32>() + key.len() + value.len();
        self.crc.update(&buffer[..length]);
        self.bytes += length as u64;
        self.file.consume(length);
        true
    }

    fn unbuffered_row(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<bool, SnapshotError> {
        let key_length = u32::from_le_bytes(self.take("a row")?);
        if key_length == END_OF_ROWS {
            self.end()?;
            return Ok(false);
        }
        let (key_length, value_length) = (key_length as usize, u32::from_le_bytes(self.take("a row")?) as usize);
        if key_length > ROW_KEY_BYTES_MAX || value_length > ROW_VALUE_BYTES_MAX {
            return Err(self.damaged(format!(
                "row {} is too large: key {key_length} bytes (maximum {ROW_KEY_BYTES_MAX}), value \
                 {value_length} bytes (maximum {ROW_VALUE_BYTES_MAX})",
                self.rows
            )));
        }
        self.fill(key, key_length, "a row")?;
        self.fill(value, value_length, "a row")?;
        Ok(true)
    }

    /// Iterator over the remaining rows. It ends after its first error.
    pub(super) fn into_rows(self) -> impl Iterator<Item = FileRow> {
        let mut reader = Some(self);
        std::iter::from_fn(move || {
            let (mut key, mut value) = (Vec::new(), Vec::new());
            let read = reader.as_mut()?.row(&mut key, &mut value);
            if !matches!(read, Ok(true)) {
                reader = None;
            }
            read.map(|found| found.then_some((key, value))).transpose()
        })
    }

    /// Rows read so far.
    pub(super) fn rows(&self) -> u64 {
        self.rows
    }

    /// Bytes read so far.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(super) fn damaged(&self, problem: String) -> SnapshotError {
        SnapshotError::Damaged { path: self.path.clone(), problem }
    }

    fn end(&mut self) -> Result<(), SnapshotError> {
        let rows = u64::from_le_bytes(self.take("its footer")?);
        let computed = self.crc.clone().finalize();
        let recorded = u32::from_le_bytes(self.take("its footer")?);
        if computed != recorded {
            return Err(self.damaged(format!("CRC mismatch: expected {recorded:08x}, got {computed:08x}")));
        }
        if rows != self.rows {
            return Err(self.damaged(format!("row count mismatch: expected {rows}, got {}", self.rows)));
        }
        match self.file.read(&mut [0]) {
            Ok(0) => Ok(()),
            Ok(_) => Err(self.damaged("unexpected trailing data".to_owned())),
            Err(source) => Err(SnapshotError::Io { path: self.path.clone(), source }),
        }
    }

    fn take<const N: usize>(&mut self, what: &str) -> Result<[u8; N], SnapshotError> {
        let mut bytes = [0; N];
        self.file.read_exact(&mut bytes).map_err(|error| self.failed(error, what))?;
        self.crc.update(&bytes);
        self.bytes += N as u64;
        Ok(bytes)
    }

    /// Fills a buffer, which grows only with what is really there.
    fn fill(&mut self, buffer: &mut Vec<u8>, length: usize, what: &str) -> Result<(), SnapshotError> {
        buffer.clear();
        buffer.reserve(length.min(BUFFER_BYTES));
        let read = self.file.by_ref().take(length as u64).read_to_end(buffer);
        if read.map_err(|error| self.failed(error, what))? != length {
            return Err(self.failed(io::ErrorKind::UnexpectedEof.into(), what));
        }
        self.crc.update(buffer);
        self.bytes += length as u64;
        Ok(())
    }

    fn failed(&self, source: io::Error, what: &str) -> SnapshotError {
        if source.kind() == io::ErrorKind::UnexpectedEof {
            self.damaged(format!("unexpected end of file while reading {what}"))
        } else {
            SnapshotError::Io { path: self.path.clone(), source }
        }
    }
}
