//! Creates the data directory. It holds lock values and the hashes of credentials, unencrypted.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const OWNER_ONLY_MODE: u32 = 0o700;

/// Creates the directory if needed, and restricts a new or empty one to its owner. A non-empty directory keeps the mode
/// that the operator set.
pub(crate) fn create(path: &Path) -> io::Result<()> {
    fs::create_dir_all(path)?;
    if fs::read_dir(path)?.next().is_none() {
        // This fails on a mounted volume owned by another user, but the node can still use the volume.
        let _best_effort = fs::set_permissions(path, Permissions::from_mode(OWNER_ONLY_MODE));
    }
    Ok(())
}
