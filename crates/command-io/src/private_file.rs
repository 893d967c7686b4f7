//! Keeps secrets, tokens and backups from the other users of the machine.
//!
//! A shell creates the file of a redirection with the user's umask, which usually lets everyone read it. A command
//! therefore restricts its output before it creates anything secret, and fails if it cannot.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use leasehold_platform::settings::display_path;

use crate::exit::Failure;
use crate::user_file::is_stdout;

/// The permissions of the group and of others. Removing them also disables the entries of an ACL.
pub const SHARED_BITS: u32 = 0o077;

/// Restricts stdout to its owner if it is a regular file.
pub fn restrict_stdout() -> Result<(), Failure> {
    let restrict = || {
        let file = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let private = Some(file.metadata()?).filter(Metadata::is_file).as_ref().and_then(private_permissions);
        private.map_or(Ok(()), |permissions| file.set_permissions(permissions))
    };
    restrict().map_err(|error| failure("the output file", &error))
}

/// Restricts the destination of [`crate::user_file::write`] to its owner if it is an existing regular file.
pub fn restrict_destination(path: &Path) -> Result<(), Failure> {
    if is_stdout(path) {
        restrict_stdout()
    } else if path.is_file() {
        restrict_to_owner(path).map_err(|error| failure(&display_path(path), &error))
    } else {
        Ok(())
    }
}

/// Removes the permissions of the group and of others from a file or a directory.
pub fn restrict_to_owner(path: &Path) -> io::Result<()> {
    private_permissions(&fs::metadata(path)?).map_or(Ok(()), |permissions| fs::set_permissions(path, permissions))
}

/// Returns `None` if the file is already private. It may then belong to another user, as under `sudo -u`.
fn private_permissions(file: &Metadata) -> Option<Permissions> {
    let mode = file.permissions().mode();
    (mode & SHARED_BITS != 0).then(|| Permissions::from_mode(mode & !SHARED_BITS))
}

fn failure(name: &str, error: &io::Error) -> Failure {
    Failure::usage(format!(
        "other users can access {name}, and its mode cannot be changed: {error}. Run `chmod 600` on it as its owner"
    ))
}
