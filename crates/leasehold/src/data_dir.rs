//! Creates the data directory. It holds lock values and the hashes of credentials, unencrypted.

use std::fs;
use std::io;
use std::path::Path;

use leasehold_command_io::private_file::{SHARED_BITS, restrict_to_owner};
use rustix::fs::Mode;
use rustix::process::umask;

/// The subdirectories that contain the state.
const STATE_DIRS: [&str; 3] = ["log", "checkpoint", "snapshots"];
/// The prefix of the subdirectories with the state from before a log conflict.
const SET_ASIDE_PREFIX: &str = "set-aside-";

/// Creates the directory if needed, and makes the node's data private to its user, whatever umask it was started with.
///
/// A directory that is not empty keeps its mode, because it may contain other files, such as `lost+found`. The state
/// in it may be from an older release or a copy, so its subdirectories are restricted instead.
pub(crate) fn create(path: &Path) -> io::Result<()> {
    // The umask also covers the files that sled creates.
    umask(Mode::from_bits_truncate(SHARED_BITS as _));
    fs::create_dir_all(path)?;
    let names = fs::read_dir(path)?.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()?;
    let is_state = |name: &&str| STATE_DIRS.contains(name) || name.starts_with(SET_ASIDE_PREFIX);
    let state_dirs = names.iter().filter_map(|name| name.to_str()).filter(is_state).map(|name| path.join(name));
    for dir in state_dirs.chain(names.is_empty().then(|| path.to_owned())) {
        // This fails on a mounted volume owned by another user, but the node can still use the volume.
        let _best_effort = restrict_to_owner(&dir);
    }
    Ok(())
}
