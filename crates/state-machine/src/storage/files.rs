//! File access of a node: the one place where files are made durable.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;

/// Greatest payload of a record file, in bytes.
pub const RECORD_BYTES_MAX: usize = 1 << 20;

/// Why a record file cannot be read or written.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The file system.
    #[error("file {path}: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// What it says.
        source: io::Error,
    },
    /// Another program's file, or another file of ours.
    #[error(
        "file {path} does not have the header that Leasehold expects. If this is the right data directory, move the \
         file aside: the node will then report what is missing"
    )]
    BadMagic {
        /// The file.
        path: PathBuf,
    },
    /// Another format version wrote it.
    #[error(
        "file {path} has format version {found}, but this build supports only version {supported}: run the \
         Leasehold release that wrote it"
    )]
    Version {
        /// The file.
        path: PathBuf,
        /// Version in the file.
        found: u8,
        /// Version of this build.
        supported: u8,
    },
    /// Cut short, too long, or altered.
    #[error("file {path} is corrupt: {problem}")]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        problem: String,
    },
}

/// Writes a whole small file so that after a crash either the old or the new content is there: temporary name,
/// fsync, rename, fsync of the directory.
pub fn write_atomically(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = with_suffix(path, ".tmp");
    failpoint!("record::create::before")?;
    let mut file = File::create(&temporary)?;
    failpoint!("record::write::before")?;
    file.write_all(content)?;
    failpoint!("record::write::after")?;
    if failpoint!("record::sync::before", step)? {
        file.sync_all()?;
    }
    failpoint!("record::sync::after")?;
    drop(file);
    failpoint!("record::rename::before")?;
    std::fs::rename(&temporary, path)?;
    failpoint!("record::rename::after")?;
    sync_parent(path)
}

/// Makes the directory entry of `path` durable.
pub fn sync_parent(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => sync_dir(parent),
        _ => sync_dir(Path::new(".")),
    }
}

/// Makes the entries of a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    if failpoint!("folder::sync::before", step)? {
        File::open(dir)?.sync_all()?;
    }
    failpoint!("folder::sync::after")
}

/// Turns a "not found" error into None.
pub(super) fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Appends to the last component of `path`, extension included, so that two files never share a temporary name.
pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path.as_os_str());
    name.push(suffix);
    PathBuf::from(name)
}

// A record: magic (8), version (1), payload length (u32 little endian), CRC-32 of all that and of the payload (u32),
// payload.
const RECORD_HEADER_BYTES: usize = 8 + 1 + 4 + 4;

/// Writes a small file of one payload that [`read_record`] can tell from any other file, atomically.
///
/// # Panics
/// When the payload exceeds [`RECORD_BYTES_MAX`].
pub fn write_record(path: &Path, magic: [u8; 8], version: u8, payload: &[u8]) -> Result<(), RecordError> {
    assert!(payload.len() <= RECORD_BYTES_MAX, "a record of {} bytes exceeds {RECORD_BYTES_MAX}", payload.len());
    let mut content = Vec::with_capacity(RECORD_HEADER_BYTES + payload.len());
    content.extend_from_slice(&magic);
    content.push(version);
    content.extend_from_slice(&(payload.len() as u32).to_le_bytes());
    let crc = record_crc(&content, payload);
    content.extend_from_slice(&crc.to_le_bytes());
    content.extend_from_slice(payload);
    write_atomically(path, &content).map_err(|source| RecordError::Io { path: path.to_owned(), source })
}

/// Reads what [`write_record`] wrote; None when there is no such file.
pub fn read_record(path: &Path, magic: [u8; 8], version: u8) -> Result<Option<Vec<u8>>, RecordError> {
    let io_error = |source| RecordError::Io { path: path.to_owned(), source };
    let corrupt = |problem: String| RecordError::Corrupt { path: path.to_owned(), problem };
    let Some(file) = ignore_not_found(File::open(path)).map_err(io_error)? else { return Ok(None) };
    let mut content = Vec::new();
    let bound = (RECORD_HEADER_BYTES + RECORD_BYTES_MAX + 1) as u64;
    file.take(bound).read_to_end(&mut content).map_err(io_error)?;

    if content.len() < magic.len() && magic.starts_with(&content) {
        return Err(corrupt(format!("truncated after {} bytes", content.len())));
    }
    let Some(rest) = content.strip_prefix(&magic) else {
        return Err(RecordError::BadMagic { path: path.to_owned() });
    };
    let Some((&found, rest)) = rest.split_first() else {
        return Err(corrupt("truncated after the magic number".to_owned()));
    };
    if found != version {
        return Err(RecordError::Version { path: path.to_owned(), found, supported: version });
    }
    let Some((length, rest)) = rest.split_first_chunk::<4>() else {
        return Err(corrupt("truncated header".to_owned()));
    };
    let Some((crc, payload)) = rest.split_first_chunk::<4>() else {
        return Err(corrupt("truncated header".to_owned()));
    };
    let length = u32::from_le_bytes(*length) as usize;
    if length != payload.len() {
        return Err(corrupt(format!("length mismatch: expected {length} bytes, got {}", payload.len())));
    }
    let computed = record_crc(&content[..RECORD_HEADER_BYTES - 4], payload);
    let recorded = u32::from_le_bytes(*crc);
    if computed != recorded {
        return Err(corrupt(format!("CRC mismatch: expected {recorded:08x}, got {computed:08x}")));
    }
    Ok(Some(payload.to_vec()))
}

fn record_crc(header: &[u8], payload: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(header);
    hasher.update(payload);
    hasher.finalize()
}
