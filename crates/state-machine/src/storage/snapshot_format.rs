//! The snapshot file format, with a streaming writer and reader.
//!
//! ```text
//! magic (8) · format version (1) · head length (u32) · head (codec)
//! { key length (u32) · value length (u32) · key · value } per row
//! u32::MAX · number of rows (u64) · CRC-32 of everything before it (u32)
//! ```
//! Keys are in ascending order, and integers are little-endian. The row count is in the footer because it is not known
//! until all rows have been written.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{SnapshotError, disk_space};
use crate::{ClusterId, EntryId, StateHeader, StateMachine, codec};

/// Metadata of a snapshot file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// `None` before the cluster is bootstrapped.
    pub cluster: Option<ClusterId>,
    /// The last log entry that the snapshot includes.
    pub last_entry: Option<EntryId>,
    /// The entry that recorded the membership, and the membership as encoded by the consensus crate.
    pub membership: Option<(EntryId, Vec<u8>)>,
    pub row_count: u64,
}

pub(super) const MAGIC: [u8; 8] = *b"LHSNAPSH";
/// Version of the snapshot file format.
pub(super) const VERSION: u8 = 3;
/// Maximum length of a row key, in bytes. The strings in a key come from a batch, which bounds their size. A snapshot
/// that declares a longer key is corrupt.
pub const ROW_KEY_BYTES_MAX: usize = codec::BATCH_BYTES_MAX;
/// Maximum length of a row value, in bytes. A snapshot that declares a longer value is corrupt.
pub const ROW_VALUE_BYTES_MAX: usize = 1 + codec::VALUE_BYTES_MAX;
const HEADER_BYTES_MAX: usize = 1 << 20;
const END_OF_ROWS: u32 = u32::MAX;
const BUFFER_BYTES: usize = 256 << 10;
/// Bytes written between fsyncs. A single fsync of gigabytes at the end would stall the fsyncs of the Raft log on the
/// same disk.
const SYNC_INTERVAL_BYTES: usize = 8 << 20;
/// Bytes written between checks for free disk space.
pub(super) const SPACE_CHECK_INTERVAL_BYTES: u64 = 256 << 10;

/// The header as it is encoded in the file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredSnapshotHeader {
    pub(super) cluster: Option<ClusterId>,
    pub(super) last_entry: Option<EntryId>,
    pub(super) membership: Option<(EntryId, Vec<u8>)>,
}

impl StoredSnapshotHeader {
    pub(super) fn from_state(state: &StateMachine) -> Self {
        let membership = state.membership().map(|(entry, encoded)| (entry, encoded.to_vec()));
        Self { cluster: state.cluster(), last_entry: state.last_applied(), membership }
    }

    pub(super) fn with_row_count(self, row_count: u64) -> SnapshotHeader {
        SnapshotHeader { cluster: self.cluster, last_entry: self.last_entry, membership: self.membership, row_count }
    }
}

impl From<StateHeader> for StoredSnapshotHeader {
    fn from(StateHeader { cluster, last_applied, membership, .. }: StateHeader) -> Self {
        Self { cluster, last_entry: last_applied, membership }
    }
}

/// Panics if the row is too large for a snapshot.
pub(super) fn assert_row_size(key: &[u8], value: &[u8]) {
    assert!(key.len() <= ROW_KEY_BYTES_MAX, "a row key of {} bytes exceeds {ROW_KEY_BYTES_MAX}", key.len());
    assert!(value.len() <= ROW_VALUE_BYTES_MAX, "a row of {} bytes exceeds {ROW_VALUE_BYTES_MAX}", value.len());
}

pub(super) struct SnapshotWriter {
    file: File,
    /// Bytes not yet written or added to `crc`. Computing the CRC is much faster on large blocks.
    buffer: Vec<u8>,
    crc: crc32fast::Hasher,
    row_count: u64,
    last_key: Vec<u8>,
    bytes_written: u64,
    /// Value of `bytes_written` at the last check for free disk space.
    bytes_at_space_check: u64,
    unsynced_bytes: usize,
}

impl SnapshotWriter {
    pub(super) fn new(file: File, header: &StoredSnapshotHeader) -> io::Result<Self> {
        let buffer = Vec::with_capacity(BUFFER_BYTES);
        let (crc, last_key) = (crc32fast::Hasher::new(), Vec::new());
        let mut writer = Self {
            file,
            buffer,
            crc,
            row_count: 0,
            last_key,
            bytes_written: 0,
            bytes_at_space_check: 0,
            unsynced_bytes: 0,
        };
        let header = codec::encode(header);
        let length = header.len();
        assert!(length <= HEADER_BYTES_MAX, "a snapshot header of {length} bytes exceeds {HEADER_BYTES_MAX}");
        writer.write_bytes(&MAGIC)?;
        writer.write_bytes(&[VERSION])?;
        writer.write_bytes(&(length as u32).to_le_bytes())?;
        writer.write_bytes(&header)?;
        Ok(writer)
    }

    /// Writes the next row. Keys must be in ascending order.
    pub(super) fn write_row(&mut self, key: &[u8], value: &[u8]) -> io::Result<()> {
        assert_row_size(key, value);
        assert!(self.row_count == 0 || *key > *self.last_key, "rows must be sorted");
        self.last_key.clear();
        self.last_key.extend_from_slice(key);
        self.row_count += 1;
        self.write_bytes(&(key.len() as u32).to_le_bytes())?;
        self.write_bytes(&(value.len() as u32).to_le_bytes())?;
        self.write_bytes(key)?;
        self.write_bytes(value)?;
        if self.unsynced_bytes >= SYNC_INTERVAL_BYTES {
            self.unsynced_bytes = 0;
            self.flush()?;
            self.file.sync_data()?;
        }
        if self.bytes_written >= self.bytes_at_space_check + SPACE_CHECK_INTERVAL_BYTES {
            self.bytes_at_space_check = self.bytes_written;
            disk_space::check_free_space(&self.file, self.bytes_written)?;
        }
        Ok(())
    }

    /// Writes the footer. Returns the file (not yet synced), the row count and the size in bytes.
    pub(super) fn finish(mut self) -> io::Result<(File, u64, u64)> {
        let rows = self.row_count;
        self.write_bytes(&END_OF_ROWS.to_le_bytes())?;
        self.write_bytes(&rows.to_le_bytes())?;
        self.flush()?;
        let crc = self.crc.clone().finalize();
        self.write_bytes(&crc.to_le_bytes())?;
        self.flush()?;
        Ok((self.file, rows, self.bytes_written))
    }

    fn write_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.buffer.len() + bytes.len() > BUFFER_BYTES {
            self.flush()?;
        }
        self.bytes_written += bytes.len() as u64;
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

pub(super) type RowResult = Result<(Vec<u8>, Vec<u8>), SnapshotError>;

/// Returns the key and value of the row at the start of `bytes`, or `None` if the row is incomplete.
fn split_row(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (key_length, rest) = bytes.split_first_chunk()?;
    let (value_length, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u32::from_le_bytes(*key_length) as usize)?;
    Some((key, rest.get(..u32::from_le_bytes(*value_length) as usize)?))
}

/// Reads and validates a snapshot file sequentially. The file is only known to be intact after the last row.
pub(super) struct SnapshotReader {
    path: PathBuf,
    file: BufReader<Arc<File>>,
    crc: crc32fast::Hasher,
    /// Number of rows read so far.
    pub(super) row_count: u64,
    last_key: Vec<u8>,
    /// Number of bytes read so far.
    pub(super) bytes_read: u64,
}

impl SnapshotReader {
    /// Opens the file and reads its header.
    pub(super) fn open(path: &Path) -> Result<(Self, StoredSnapshotHeader), SnapshotError> {
        let file = File::open(path).map_err(|source| SnapshotError::Io { path: path.to_owned(), source })?;
        Self::from_file(path, Arc::new(file))
    }

    /// Like `open`, but rewinds an already open file, which must have no other reader.
    pub(super) fn from_file(path: &Path, mut file: Arc<File>) -> Result<(Self, StoredSnapshotHeader), SnapshotError> {
        file.rewind().map_err(|source| SnapshotError::Io { path: path.to_owned(), source })?;
        let file = BufReader::with_capacity(BUFFER_BYTES, file);
        let crc = crc32fast::Hasher::new();
        let mut reader = Self { path: path.to_owned(), file, crc, row_count: 0, last_key: Vec::new(), bytes_read: 0 };
        let magic = reader.read_array::<8>("its magic number")?;
        if magic != MAGIC {
            return Err(reader.corrupt_error("bad magic number".to_owned()));
        }
        let [found] = reader.read_array::<1>("its version")?;
        if found != VERSION {
            return Err(SnapshotError::UnsupportedVersion { path: path.to_owned(), found, supported: VERSION });
        }
        let length = u32::from_le_bytes(reader.read_array("its header")?) as usize;
        if length > HEADER_BYTES_MAX {
            return Err(reader.corrupt_error(format!("header too large ({length} bytes)")));
        }
        let mut header = Vec::new();
        reader.read_into(&mut header, length, "its header")?;
        let header = codec::decode(&header).map_err(|error| reader.corrupt_error(format!("its header: {error}")))?;
        Ok((reader, header))
    }

    /// Reads the next row into the buffers. Returns false after the last row, once the footer has been validated.
    pub(super) fn read_row(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<bool, SnapshotError> {
        if !self.read_buffered_row(key, value) && !self.read_unbuffered_row(key, value)? {
            return Ok(false);
        }
        if self.row_count > 0 && *key <= self.last_key {
            return Err(self.corrupt_error(format!("row {} is not in key order", self.row_count)));
        }
        self.last_key.clone_from(key);
        self.row_count += 1;
        Ok(true)
    }

    /// Reads the next row if it is fully buffered, which also implies that its lengths are within the limits.
    fn read_buffered_row(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> bool {
        const { assert!(BUFFER_BYTES <= ROW_KEY_BYTES_MAX && BUFFER_BYTES <= ROW_VALUE_BYTES_MAX) };
        let buffer = self.file.buffer();
        let Some((found_key, found_value)) = split_row(buffer) else { return false };
        found_key.clone_into(key);
        found_value.clone_into(value);
        let length = 2 * size_of::<u32>() + key.len() + value.len();
        self.crc.update(&buffer[..length]);
        self.bytes_read += length as u64;
        self.file.consume(length);
        true
    }

    fn read_unbuffered_row(&mut self, key: &mut Vec<u8>, value: &mut Vec<u8>) -> Result<bool, SnapshotError> {
        let key_length = u32::from_le_bytes(self.read_array("a row")?);
        if key_length == END_OF_ROWS {
            self.read_footer()?;
            return Ok(false);
        }
        let (key_length, value_length) = (key_length as usize, u32::from_le_bytes(self.read_array("a row")?) as usize);
        if key_length > ROW_KEY_BYTES_MAX || value_length > ROW_VALUE_BYTES_MAX {
            return Err(self.corrupt_error(format!(
                "row {} is too large: key {key_length} bytes (maximum {ROW_KEY_BYTES_MAX}), value \
                 {value_length} bytes (maximum {ROW_VALUE_BYTES_MAX})",
                self.row_count
            )));
        }
        self.read_into(key, key_length, "a row")?;
        self.read_into(value, value_length, "a row")?;
        Ok(true)
    }

    /// Iterates over the remaining rows, stopping after the first error.
    pub(super) fn into_rows(self) -> impl Iterator<Item = RowResult> {
        let mut reader = Some(self);
        std::iter::from_fn(move || {
            let (mut key, mut value) = (Vec::new(), Vec::new());
            let read = reader.as_mut()?.read_row(&mut key, &mut value);
            if !matches!(read, Ok(true)) {
                reader = None;
            }
            read.map(|found| found.then_some((key, value))).transpose()
        })
    }

    pub(super) fn corrupt_error(&self, problem: String) -> SnapshotError {
        SnapshotError::Corrupt { path: self.path.clone(), problem }
    }

    fn read_footer(&mut self) -> Result<(), SnapshotError> {
        let rows = u64::from_le_bytes(self.read_array("its footer")?);
        let computed = self.crc.clone().finalize();
        let recorded = u32::from_le_bytes(self.read_array("its footer")?);
        if computed != recorded {
            return Err(self.corrupt_error(format!("CRC mismatch: expected {recorded:08x}, got {computed:08x}")));
        }
        if rows != self.row_count {
            return Err(self.corrupt_error(format!("row count mismatch: expected {rows}, got {}", self.row_count)));
        }
        match self.file.read(&mut [0]) {
            Ok(0) => Ok(()),
            Ok(_) => Err(self.corrupt_error("unexpected trailing data".to_owned())),
            Err(source) => Err(SnapshotError::Io { path: self.path.clone(), source }),
        }
    }

    fn read_array<const N: usize>(&mut self, section: &str) -> Result<[u8; N], SnapshotError> {
        let mut bytes = [0; N];
        self.file.read_exact(&mut bytes).map_err(|error| self.read_error(error, section))?;
        self.crc.update(&bytes);
        self.bytes_read += N as u64;
        Ok(bytes)
    }

    /// Reads `length` bytes. The buffer grows as data is read, so a corrupt length cannot cause a huge allocation.
    fn read_into(&mut self, buffer: &mut Vec<u8>, length: usize, section: &str) -> Result<(), SnapshotError> {
        buffer.clear();
        buffer.reserve(length.min(BUFFER_BYTES));
        let read = self.file.by_ref().take(length as u64).read_to_end(buffer);
        if read.map_err(|error| self.read_error(error, section))? != length {
            return Err(self.read_error(io::ErrorKind::UnexpectedEof.into(), section));
        }
        self.crc.update(buffer);
        self.bytes_read += length as u64;
        Ok(())
    }

    fn read_error(&self, source: io::Error, section: &str) -> SnapshotError {
        if source.kind() == io::ErrorKind::UnexpectedEof {
            self.corrupt_error(format!("unexpected end of file while reading {section}"))
        } else {
            SnapshotError::Io { path: self.path.clone(), source }
        }
    }
}
