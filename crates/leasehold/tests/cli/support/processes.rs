//! Test support for observing the processes that run under a lock.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::setsid;

use super::is_alive;

/// The environment variable with the path of the file to which a heartbeat process writes.
pub(crate) const HEARTBEAT_FILE_VARIABLE: &str = "LEASEHOLD_TEST_ALIVE";

/// Returns the pids of the command, its descendants and the reaper, which all have `endpoint` and `token` in their
/// environment. The token alone is not enough, because clusters bootstrapped in the same second issue the same tokens.
pub(crate) fn pids_under_lock(endpoint: &str, token: &str) -> Vec<i32> {
    pids_with_variables(&[format!("LEASEHOLD_ENDPOINTS={endpoint}"), format!("LEASEHOLD_TOKEN={token}")])
}

/// Returns the pids of the processes whose environment has all these `NAME=VALUE` entries.
pub(crate) fn pids_with_variables(markers: &[String]) -> Vec<i32> {
    let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let has_markers = |pid: &i32| {
        let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        markers.iter().all(|marker| environment.split(|byte| *byte == 0).any(|variable| variable == marker.as_bytes()))
    };
    pids.filter(has_markers).filter(|pid| is_alive(*pid)).collect()
}

pub(crate) fn child_pids(pid: u32) -> Vec<i32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let lists = threads.map(|thread| fs::read_to_string(thread.path().join("children")).unwrap_or_default());
    lists.flat_map(|list| list.split_whitespace().map(|pid| pid.parse().unwrap()).collect::<Vec<_>>()).collect()
}

/// Returns the time since boot, including suspend. Leases are measured on the same clock.
pub(crate) fn uptime() -> Duration {
    let text = fs::read_to_string("/proc/uptime").unwrap();
    Duration::from_secs_f64(text.split_whitespace().next().unwrap().parse().unwrap())
}

/// Runs the heartbeat process, which leaves its Unix session and process group and repeatedly writes the uptime to a
/// file. It inherits the ignored signals of its shell.
///
/// The test binary itself serves as that process: a dedicated test calls this function, which does nothing unless
/// [`HEARTBEAT_FILE_VARIABLE`] is set.
pub(crate) fn run_heartbeat_if_requested() {
    let Some(file) = std::env::var_os(HEARTBEAT_FILE_VARIABLE) else { return };
    // The fallbacks find an orphan only by its process group, so with them the tests cover only that case.
    if !cfg!(feature = "posix-fallbacks") {
        setsid().unwrap();
    }
    // No test waits longer than this.
    while has_run_less_than(Duration::from_secs(120)) {
        write_uptime(Path::new(&file));
        // This is the heartbeat interval, not a wait for some condition.
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn has_run_less_than(limit: Duration) -> bool {
    use std::sync::OnceLock;
    static START_UPTIME: OnceLock<Duration> = OnceLock::new();
    // Read the start time first, so that the subtraction cannot underflow.
    let start = *START_UPTIME.get_or_init(uptime);
    uptime() - start < limit
}

fn write_uptime(file: &Path) {
    let new = file.with_extension("new");
    fs::write(&new, uptime().as_secs_f64().to_string()).unwrap();
    fs::rename(new, file).unwrap();
}

/// A heartbeat process that a shell can start under a lock.
pub(crate) struct HeartbeatProcess {
    dir: tempfile::TempDir,
}

impl HeartbeatProcess {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        // The path of the test binary may need quoting.
        symlink(std::env::current_exe().unwrap(), dir.path().join("helper")).unwrap();
        Self { dir }
    }

    fn heartbeat_file(&self) -> PathBuf {
        self.dir.path().join("alive")
    }

    /// Returns a shell snippet that starts the process as an orphan and waits for its first heartbeat. On timeout, the
    /// snippet prints the process's output and exits with 99.
    pub(crate) fn start_script(&self) -> String {
        let quoted = |path: PathBuf| format!("'{}'", path.display());
        let (file, binary) = (quoted(self.heartbeat_file()), quoted(self.dir.path().join("helper")));
        let start =
            format!("({HEARTBEAT_FILE_VARIABLE}={file} {binary} --exact lock_descendants::helper >{file}.said 2>&1 &)");
        let tries = "n=$((${n:-0} + 1)); [ $n -lt 3000 ]";
        format!("{start}; until [ -e {file} ]; do {tries} || {{ cat {file}.said >&2; exit 99; }}; sleep 0.01; done")
    }

    /// Returns the uptime at the last heartbeat.
    pub(crate) fn last_heartbeat(&self) -> Option<Duration> {
        let text = fs::read_to_string(self.heartbeat_file()).ok()?;
        Some(Duration::from_secs_f64(text.parse().unwrap()))
    }
}
