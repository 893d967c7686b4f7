//! The small files through which the processes of a local cluster communicate.

use std::fs::Permissions;
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use leasehold_command_io::exit::{Exit, Failure};

/// Returns the failure of a verb that was understood, but could not be carried out.
pub(crate) fn failure(message: impl Into<String>) -> Failure {
    Failure::new(Exit::Custom(1), message)
}

pub(crate) fn file_failure(path: &Path, error: &io::Error) -> Failure {
    failure(format!("{}: {error}", path.display()))
}

/// Returns `None` if there is no such file.
pub(crate) fn read(path: &Path) -> Result<Option<String>, Failure> {
    match std::fs::read(path) {
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(file_failure(path, &error)),
    }
}

/// Replaces a file atomically, because another process may read it at any time.
pub(crate) fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    replace_with_mode(path, text, 0o666)
}

/// Like [`replace`], with these permissions, less the umask.
pub(crate) fn replace_with_mode(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let dir = path.parent().unwrap_or(Path::new("."));
    let replace = || -> io::Result<()> {
        let mut file = tempfile::Builder::new().permissions(Permissions::from_mode(mode)).tempfile_in(dir)?;
        file.write_all(text.as_bytes())?;
        file.persist(path)?;
        Ok(())
    };
    replace().map_err(|error| file_failure(path, &error))
}
