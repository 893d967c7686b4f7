//! Per-node file systems that can lose unsynced writes or run out of space.
//!
//! A [`Disk`] is an ext4 image mounted through a loop device, which requires root. A power cut shuts the file system
//! down without flushing the journal or any other cached data, then remounts the image. Anything that the node did not
//! fsync is lost, as after a real power failure.
//!
//! Do not start nodes with `ip netns exec`: it gives each process its own mount namespace, whose copy of the mount
//! keeps the dead file system alive. Use `nsenter --net=/run/netns/NAME` instead.

mod leftovers;
mod tools;

pub use leftovers::remove_leftover_disks;
pub use tools::{DISKS_REQUIRED_ENV_VAR, check_disk_support, skip_without_disks};

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::clock::Moment;
use tools::run_tool;

/// Default disk size: several times the space that a test needs for its log, checkpoint and snapshots.
pub const DISK_BYTES_DEFAULT: u64 = 192 << 20;
/// Name of the file with which [`Disk::fill`] consumes space.
const FILLER_FILE: &str = "filling";
/// How long the kernel may keep a file system busy after its last user has exited.
const UNMOUNT_TIMEOUT: Duration = Duration::from_secs(10);

/// One node's mounted file system. It is unmounted and removed on drop, so all processes that use it must have exited
/// by then.
#[derive(Debug)]
pub struct Disk {
    /// The directory that contains the image and the mount point. Its name includes this process's pid, so that a later
    /// process can detect leftovers.
    dir: PathBuf,
    is_mounted: bool,
}

impl Disk {
    /// Creates and mounts a file system of the given size under `dir`, in which `name` must be unique. Blocks the
    /// calling thread.
    pub fn create(dir: &Path, name: &str, bytes: u64) -> Result<Self> {
        let dir = dir.join(leftovers::dir_name(name));
        fs::create_dir_all(dir.join("mount"))?;
        let mut disk = Self { dir, is_mounted: false };
        fs::File::create(disk.image_path())?.set_len(bytes)?;
        // Skip setup that a short-lived file system does not need. Keep the journal, which matters for power cuts.
        let options = ["-q", "-F", "-m", "0", "-O", "^resize_inode", "-E", "lazy_itable_init=1,nodiscard"];
        run_tool("mkfs.ext4", options.iter().map(AsRef::as_ref).chain([disk.image_path().as_os_str()]))?;
        disk.mount()?;
        Ok(disk)
    }

    /// Returns the root of the file system. ext4 puts `lost+found` there, so use a subdirectory as a node's data
    /// directory.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.dir.join("mount")
    }

    /// Discards unsynced writes and remounts the disk, as after a reboot. Call this immediately after killing all
    /// processes that use the disk, before the kernel starts writeback. Blocks the calling thread.
    pub fn power_cycle(&mut self) -> Result<()> {
        self.cut_power()?;
        self.restore_power()
    }

    /// Performs the first half of [`Disk::power_cycle`]: no further writes reach the disk, and I/O fails. To
    /// power-cycle several disks simultaneously, cut all of them before restoring any.
    pub fn cut_power(&mut self) -> Result<()> {
        tools::shut_down_file_system(&self.path())
    }

    /// Performs the second half of `power_cycle`: remounts the disk.
    pub fn restore_power(&mut self) -> Result<()> {
        self.unmount()?;
        self.mount()?;
        // If the dead file system is still mounted elsewhere, `mount` succeeds, and returns that one. The node would
        // then be blamed for its I/O errors.
        let probe = tempfile::tempfile_in(self.path());
        ensure!(
            !probe.is_err_and(|error| rustix::io::Errno::from_io_error(&error) == Some(rustix::io::Errno::IO)),
            "{} is still shut down, because a copy of its mount exists: do not run this test beside a program that \
             creates mount namespaces, such as `tests/run faults/persistent`",
            self.path().display()
        );
        Ok(())
    }

    /// Fills the disk until at most `bytes` are free. Undone by [`Disk::remove_filler`]. Blocks the calling thread.
    pub fn fill(&self, bytes: u64) -> Result<()> {
        let free = self.free_bytes()?;
        let file = fs::OpenOptions::new().create(true).append(true).open(self.path().join(FILLER_FILE))?;
        let length = file.metadata()?.len();
        let filler_bytes = free.saturating_sub(bytes);
        // Allocate the blocks without writing them.
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), length, filler_bytes.max(1))
            .or_else(|error| if error == rustix::io::Errno::NOSPC { Ok(()) } else { Err(error) })?;
        Ok(())
    }

    /// Frees the space consumed by [`Disk::fill`].
    pub fn remove_filler(&self) -> Result<()> {
        let path = self.path().join(FILLER_FILE);
        // Truncate first, because an unlinked file keeps its blocks while it is open. A child forked by another thread
        // holds all of this process's descriptors until it calls exec.
        match fs::OpenOptions::new().write(true).truncate(true).open(&path).and_then(|_| fs::remove_file(&path)) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    pub fn free_bytes(&self) -> Result<u64> {
        let stat = rustix::fs::statvfs(self.path())?;
        Ok(stat.f_bavail * stat.f_frsize)
    }

    fn image_path(&self) -> PathBuf {
        self.dir.join("image")
    }

    fn mount(&mut self) -> Result<()> {
        ensure!(!self.is_mounted, "{} is mounted", self.path().display());
        // The loop device is released automatically on unmount.
        let (image, mount_point) = (self.image_path(), self.path());
        let options = ["-t", "ext4", "-o", "loop"].map(AsRef::as_ref);
        run_tool("mount", options.into_iter().chain([image.as_os_str(), mount_point.as_os_str()]))?;
        self.is_mounted = true;
        Ok(())
    }

    fn unmount(&mut self) -> Result<()> {
        if !self.is_mounted {
            return Ok(());
        }
        let start = Moment::now();
        while let Err(error) = run_tool("umount", [self.path().as_os_str()]) {
            if start.elapsed() > UNMOUNT_TIMEOUT {
                return Err(error.context("does a process still use it?"));
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        self.is_mounted = false;
        Ok(())
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        let removed = self.unmount().and_then(|()| fs::remove_dir_all(&self.dir).context("it is unmounted"));
        if let Err(error) = removed {
            eprintln!("{} stays behind: {error:#}", self.dir.display());
        }
    }
}
