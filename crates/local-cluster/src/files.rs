//! The small files through which the processes of a local cluster communicate.

use std::fs::{File, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use leasehold_command_io::exit::{Exit, Failure};
use serde::Serialize;
use serde::de::DeserializeOwned;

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

/// Returns the values that [`append_json_line`] has written, without a last line that is still incomplete.
pub(crate) fn read_json_lines<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, Failure> {
    Ok(read(path)?.unwrap_or_default().lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
}

pub(crate) fn append_json_line(path: &Path, value: &impl Serialize) -> Result<(), Failure> {
    let append = || {
        let line = serde_json::to_string(value)? + "\n";
        File::options().create(true).append(true).open(path)?.write_all(line.as_bytes())
    };
    append().map_err(|error| file_failure(path, &error))
}

/// Succeeds also if there is no such file.
pub(crate) fn remove(path: &Path) -> Result<(), Failure> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(file_failure(path, &error)),
        _ => Ok(()),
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
