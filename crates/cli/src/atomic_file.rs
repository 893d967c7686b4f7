//! Replaces a file in one step, so that a failure or a crash leaves the previous contents.

use std::fs::{self, File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, fchown};
use std::path::{Path, PathBuf};

use tempfile::NamedTempFile;

/// New contents, synced to a temporary file beside their destination. Dropping them leaves the destination unchanged.
#[derive(Debug)]
pub struct StagedFile {
    temporary: NamedTempFile,
    dir: PathBuf,
    destination: PathBuf,
}

impl StagedFile {
    /// A new file gets `mode` minus the umask. An existing file keeps its mode and, where permitted, its owner. A
    /// symlink to an existing file is followed.
    pub fn new(path: &Path, contents: &str, mode: u32) -> io::Result<Self> {
        let existing = fs::metadata(path).ok();
        if existing.as_ref().is_some_and(|existing| !existing.is_file()) {
            return Err(io::Error::other("not a regular file"));
        }
        let destination = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
        let dir = destination.parent().unwrap_or(&destination).to_owned();
        let mut temporary = tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(&dir)?;
        if let Some(existing) = existing {
            let _best_effort = fchown(temporary.as_file(), Some(existing.uid()), Some(existing.gid()));
            temporary.as_file().set_permissions(existing.permissions())?;
        }
        temporary.write_all(contents.as_bytes())?;
        temporary.as_file().sync_all()?;
        Ok(Self { temporary, dir, destination })
    }

    pub fn commit(self) -> io::Result<()> {
        self.temporary.persist(&self.destination)?;
        File::open(&self.dir)?.sync_all()
    }
}
