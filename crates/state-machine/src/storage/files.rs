//! Durable file operations shared by all of a node's storage code.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use leasehold_failpoints::failpoint;

/// Maximum payload size of a record file, in bytes.
pub const RECORD_BYTES_MAX: usize = 1 << 20;

/// An error from reading or writing a record file.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    #[error("file {path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// The file belongs to another program, or is a different kind of Leasehold file.
    #[error(
        "file {path} does not have the header that Leasehold expects. If this is the right data directory, move the \
         file aside: the node will then report what is missing"
    )]
    BadMagic { path: PathBuf },
    /// The file has an unsupported format version.
    #[error(
        "file {path} has format version {found}, but this build supports only version {supported}: run the \
         Leasehold release that wrote it"
    )]
    UnsupportedVersion { path: PathBuf, found: u8, supported: u8 },
    /// The file is truncated, too long, or fails its checksum.
    #[error("file {path} is corrupt: {problem}")]
    Corrupt { path: PathBuf, problem: String },
}

/// Writes a small file so that a crash leaves either the old or the new content: writes a temporary file, fsyncs it,
/// renames it, and fsyncs the directory.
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
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    sync_dir(parent.unwrap_or(Path::new(".")))
}

/// Makes the entries of a directory durable.
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    if failpoint!("folder::sync::before", step)? {
        File::open(dir)?.sync_all()?;
    }
    failpoint!("folder::sync::after")
}

/// Converts a "not found" error to `None`.
pub(super) fn ignore_not_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// Appends `suffix` to the file name, keeping the extension, so that two files never share a temporary name.
pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = OsString::from(path.as_os_str());
    name.push(suffix);
    PathBuf::from(name)
}

// Record layout: magic (8 bytes), version (1), payload length (little-endian u32), CRC-32 of those fields and the
// payload (u32), payload.
const RECORD_HEADER_BYTES: usize = 8 + 1 + 4 + 4;

/// Atomically writes a small file with a header that lets [`read_record`] distinguish it from any other file.
///
/// # Panics
/// Panics if the payload exceeds [`RECORD_BYTES_MAX`].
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

/// Reads a file written by [`write_record`]. Returns `None` if the file does not exist.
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
    let rest = content.strip_prefix(&magic).ok_or_else(|| RecordError::BadMagic { path: path.to_owned() })?;
    let (&found, rest) = rest.split_first().ok_or_else(|| corrupt("truncated after the magic number".to_owned()))?;
    if found != version {
        return Err(RecordError::UnsupportedVersion { path: path.to_owned(), found, supported: version });
    }
    let truncated = || corrupt("truncated header".to_owned());
    let (length, rest) = rest.split_first_chunk::<4>().ok_or_else(truncated)?;
    let (crc, payload) = rest.split_first_chunk::<4>().ok_or_else(truncated)?;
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
