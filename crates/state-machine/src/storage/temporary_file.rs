//! Files that are renamed to their final name only once they are complete.

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use leasehold_failpoints::failpoint;

use super::files::{ignore_not_found, sync_parent};

/// Suffix of incomplete files.
const SUFFIX: &str = ".tmp";
/// Makes temporary file names unique within the process.
static NEXT_FILE_NUMBER: AtomicU64 = AtomicU64::new(0);

/// A temporary file that is removed on drop unless it was renamed. It is locked while being written, which
/// distinguishes it from files left by exited processes.
#[derive(Debug)]
pub(super) struct TemporaryFile {
    path: PathBuf,
    locked_file: File,
    is_renamed: AtomicBool,
}

impl TemporaryFile {
    /// Creates an empty file `PREFIX….tmp` in `dir`, creating the directory if necessary.
    pub(super) fn create(dir: &Path, prefix: &str) -> io::Result<(Self, File)> {
        failpoint!("snapshot::create::before")?;
        std::fs::create_dir_all(dir)?;
        loop {
            let number = NEXT_FILE_NUMBER.fetch_add(1, Ordering::Relaxed);
            let path = dir.join(format!("{prefix}{}-{number}{SUFFIX}", std::process::id()));
            let file = match File::options().read(true).write(true).create_new(true).open(&path) {
                Ok(file) => file,
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => continue,
                Err(error) => return Err(error),
            };
            let locked_file = file.lock().and_then(|()| file.try_clone()).inspect_err(|_| {
                // The caller keeps retrying while file descriptors are exhausted, so a failed attempt must not leave a
                // file behind.
                let _ = std::fs::remove_file(&path);
            })?;
            failpoint!("snapshot::create::after")?;
            return Ok((Self { path, locked_file, is_renamed: AtomicBool::new(false) }, file));
        }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        if failpoint!("snapshot::sync::before", step)? {
            self.locked_file.sync_all()?;
        }
        failpoint!("snapshot::sync::after")
    }

    /// Durably renames the file without syncing its content. Can be retried after an error.
    pub(super) fn rename(&self, to: &Path) -> io::Result<()> {
        failpoint!("snapshot::rename::before")?;
        if !self.is_renamed.load(Ordering::Relaxed) {
            std::fs::rename(&self.path, to)?;
            self.is_renamed.store(true, Ordering::Relaxed);
        }
        // Unlock explicitly, because readers need a shared lock on the file and other references may keep `self` alive.
        self.locked_file.unlock()?;
        failpoint!("snapshot::rename::after")?;
        sync_parent(to)
    }

    /// Removes the temporary files that exited processes left in `dir`. Files that are being written are kept.
    pub(super) fn remove_stale(dir: &Path, prefix: &str) -> io::Result<()> {
        for entry in std::fs::read_dir(dir)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if !(name.starts_with(prefix) && name.ends_with(SUFFIX)) {
                continue;
            }
            let Some(file) = ignore_not_found(File::open(&path))? else { continue };
            match file.try_lock() {
                Ok(()) => {
                    failpoint!("snapshot::left_over::before")?;
                    tracing::info!(path = %path.display(), "removing an unfinished snapshot");
                    remove_if_exists(&path)?;
                }
                Err(TryLockError::WouldBlock) => {}
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
        Ok(())
    }
}

impl Drop for TemporaryFile {
    fn drop(&mut self) {
        if !*self.is_renamed.get_mut()
            && let Err(error) = remove_if_exists(&self.path)
        {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove a temporary file");
        }
    }
}

pub(super) fn remove_if_exists(path: &Path) -> io::Result<()> {
    ignore_not_found(std::fs::remove_file(path)).map(drop)
}
