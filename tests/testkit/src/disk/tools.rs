//! Runs the system tools that manage disks, and checks that they are available.

use std::ffi::OsStr;
use std::path::Path;
use std::process::{Command, Output, Stdio};
use std::sync::OnceLock;

use anyhow::{Context, Result, bail, ensure};

use super::{DISK_BYTES_DEFAULT, Disk, remove_leftover_disks};

/// If this variable is `1`, a test that needs disks fails instead of being skipped when they are unavailable.
pub const DISKS_REQUIRED_ENV_VAR: &str = "LEASEHOLD_DISKS_REQUIRED";

/// Alternative commands that shut down a file system without flushing its journal (EXT4_IOC_SHUTDOWN with
/// EXT4_GOING_FLAGS_NOLOGFLUSH). There is no safe Rust wrapper for this ioctl, so an external program issues it.
const SHUTDOWN_COMMANDS: [(&str, &[&str]); 3] = [
    (
        "python3",
        &[
            "-c",
            "import fcntl,os,struct,sys; fcntl.ioctl(os.open(sys.argv[1],os.O_RDONLY),0x8004587d,struct.pack('I',2))",
        ],
    ),
    ("perl", &["-e", "open(my $f,'<',$ARGV[0].'/.') or die $!; my $n=pack('L',2); ioctl($f,0x8004587d,$n) or die $!"]),
    ("xfs_io", &["-x", "-c", "shutdown"]),
];

static DISK_SUPPORT: OnceLock<Result<(), String>> = OnceLock::new();

/// Checks that disks can be created and power-cycled on this machine. Probes once with a small disk and caches the
/// result.
pub fn check_disk_support() -> Result<(), String> {
    DISK_SUPPORT.get_or_init(|| probe_disk_support().map_err(|error| format!("{error:#}"))).clone()
}

/// Reports `test` as skipped and returns `true` if disks are unavailable. Returns an error instead if
/// [`DISKS_REQUIRED_ENV_VAR`] is `1`. If they are available, removes those that dead tests have left behind.
pub fn skip_without_disks(test: &str) -> Result<bool> {
    let Err(reason) = check_disk_support() else { return remove_leftover_disks().map(|()| false) };
    if std::env::var(DISKS_REQUIRED_ENV_VAR).is_ok_and(|required| required == "1") {
        bail!("{test} needs disks of its own ({DISKS_REQUIRED_ENV_VAR}=1): {reason}");
    }
    crate::report_skipped(&format!("{test}: no loop-mounted disks here: {reason}"));
    Ok(true)
}

fn probe_disk_support() -> Result<()> {
    ensure!(rustix::process::geteuid().is_root(), "only root can mount");
    let dir = tempfile::Builder::new().prefix("leasehold-").tempdir()?;
    let mut disk = Disk::create(dir.path(), "trial", DISK_BYTES_DEFAULT.min(16 << 20))?;
    let (kept, lost) = (disk.path().join("kept"), disk.path().join("lost"));
    std::fs::write(&kept, b"kept")?;
    std::fs::File::open(&kept)?.sync_all()?;
    std::fs::write(&lost, b"lost")?;
    disk.power_cycle()?;
    ensure!(std::fs::read(&kept)? == b"kept", "a synced file did not survive the power cut of a trial");
    ensure!(!lost.exists(), "a file that was not synced survived the power cut of a trial");
    Ok(())
}

/// Stops all further writes to the file system mounted at `mount`.
pub(super) fn shut_down_file_system(mount: &Path) -> Result<()> {
    let mut errors = Vec::new();
    for (program, arguments) in SHUTDOWN_COMMANDS {
        match run_tool(program, arguments.iter().map(OsStr::new).chain([mount.as_os_str()])) {
            Ok(()) => return Ok(()),
            Err(error) => errors.push(format!("{error:#}")),
        }
    }
    bail!("{} cannot be shut down: {}", mount.display(), errors.join("; "))
}

/// Runs a program to completion.
pub(super) fn run_tool<'a>(program: &str, arguments: impl IntoIterator<Item = &'a OsStr>) -> Result<()> {
    // The caller's `PATH` may lack the sbin directories.
    let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin:/sbin";
    let mut command = Command::new(program);
    command.args(arguments).env("PATH", path).stdin(Stdio::null()).stdout(Stdio::null());
    let Output { status, stderr, .. } = command.output().with_context(|| format!("cannot start {program}"))?;
    ensure!(status.success(), "{program}: {status}: {}", String::from_utf8_lossy(&stderr).trim());
    Ok(())
}
