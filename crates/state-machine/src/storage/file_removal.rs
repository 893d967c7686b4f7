//! Removes large files without stalling the disk.
//!
//! A file system may issue a discard for every block of a removed file (ext4 with `discard`). Concurrent fsyncs have to
//! wait, so removing a 190 MB file stalls the logs of all nodes on the disk for 80 ms. Files are therefore truncated in
//! steps. A reader locks the file to prevent truncation, in which case all blocks are freed together when the reader
//! closes it.

use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use super::files::ignore_not_found;
use super::temporary_file::remove_if_exists;

const TRUNCATE_STEP_BYTES: u64 = 4 << 20;

/// Opens a file so that it stays fully readable after a concurrent [`remove`]. Fails with `NotFound` if the removal has
/// already started.
pub(super) fn open_shared(path: &Path) -> io::Result<File> {
    let file = File::open(path)?;
    match file.try_lock_shared() {
        Ok(()) if file.metadata()?.nlink() > 0 => Ok(file),
        Ok(()) | Err(TryLockError::WouldBlock) => Err(io::ErrorKind::NotFound.into()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

/// Removes the file if it exists.
pub fn remove(path: &Path) -> io::Result<()> {
    let Some(file) = ignore_not_found(File::options().write(true).open(path))? else { return Ok(()) };
    // Unlink first, so that no process can find a partially truncated file.
    remove_if_exists(path)?;
    // The file is already unlinked, so a failure here is only logged.
    if let Err(error) = truncate_gradually(&file) {
        tracing::warn!(path = %path.display(), %error, "cannot free a removed file's blocks gradually: freeing them \
             all at once");
    }
    Ok(())
}

fn truncate_gradually(file: &File) -> io::Result<()> {
    if file.try_lock().is_ok() {
        let mut bytes = file.metadata()?.len();
        while bytes > 0 {
            bytes = bytes.saturating_sub(TRUNCATE_STEP_BYTES);
            file.set_len(bytes)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn removed_file_stays_readable_for_open_reader() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        let content = vec![7; 5 << 20];
        std::fs::write(&path, &content).unwrap();
        let mut reader = open_shared(&path).unwrap();
        remove(&path).unwrap();
        assert!(!path.exists());
        let mut read = Vec::new();
        reader.read_to_end(&mut read).unwrap();
        assert!(read == content, "{} bytes", read.len());
    }

    #[test]
    fn removed_file_without_reader_is_truncated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("file");
        std::fs::write(&path, vec![7; 9 << 20]).unwrap();
        // Open without the lock, like a reader that lost the race for it.
        let late = File::open(&path).unwrap();
        remove(&path).unwrap();
        assert_eq!(late.metadata().unwrap().len(), 0);
        assert_eq!(open_shared(&path).unwrap_err().kind(), io::ErrorKind::NotFound);
        remove(&path).unwrap();
    }
}
