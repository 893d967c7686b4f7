//! Removes disks left behind by processes that died before cleaning up.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::Result;
use rustix::process::{Pid, test_kill_process};

use super::tools::run_tool;

/// Prefix of disk directory names. It is followed by the owner's pid and the disk name.
const DIR_PREFIX: &str = "leasehold-disk-";

pub(super) fn dir_name(name: &str) -> String {
    format!("{DIR_PREFIX}{}-{name}", std::process::id())
}

/// Unmounts and removes the disks of exited processes, wherever they are mounted. Safe to call concurrently, but not in
/// a PID namespace, where every process outside it seems to have exited.
pub fn remove_leftover_disks() -> Result<()> {
    for mount in ext4_mounts()? {
        let Some(dir) = mount.parent().filter(|dir| owner_pid(dir).is_some_and(has_exited)) else { continue };
        if let Err(error) = run_tool("umount", ["-l".as_ref(), mount.as_os_str()])
            && ext4_mounts()?.contains(&mount)
        {
            return Err(error);
        }
        match fs::remove_dir_all(dir) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
            _ => {}
        }
        // Also remove the enclosing temporary directory if it is now empty.
        let _in_use = dir.parent().map(fs::remove_dir);
    }
    Ok(())
}

/// Returns the mount points of all ext4 file systems.
fn ext4_mounts() -> Result<Vec<PathBuf>> {
    let text = fs::read_to_string("/proc/self/mounts")?;
    let mount_points = text.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let (path, kind) = (fields.next()?, fields.next()?);
        (kind == "ext4").then(|| PathBuf::from(path.replace("\\040", " ")))
    });
    Ok(mount_points.collect())
}

fn owner_pid(dir: &Path) -> Option<Pid> {
    let (pid, _) = dir.file_name()?.to_str()?.strip_prefix(DIR_PREFIX)?.split_once('-')?;
    Pid::from_raw(pid.parse().ok()?)
}

fn has_exited(pid: Pid) -> bool {
    test_kill_process(pid) == Err(rustix::io::Errno::SRCH)
}
