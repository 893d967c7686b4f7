//! What runs under a lock, as the kernel sees it.
#![allow(clippy::unwrap_used, reason = "a test that gets no answer has failed")]

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::setsid;

use super::is_alive;

/// Where a helper writes that it is alive.
pub(crate) const HEARTBEAT_FILE_VARIABLE: &str = "LEASEHOLD_TEST_ALIVE";

/// Processes that run under the lock with this token of the server at `endpoint`, or have come from one, and the
/// reaper: all have both in their environment. (Servers that are founded in one second give the same tokens.)
pub(crate) fn processes_under_lock(endpoint: &str, token: &str) -> Vec<i32> {
    let markers = [format!("LEASEHOLD_ENDPOINTS={endpoint}"), format!("LEASEHOLD_TOKEN={token}")];
    let pids = fs::read_dir("/proc").unwrap().flatten().filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let has_markers = |pid: &i32| {
        let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        markers.iter().all(|marker| environment.split(|byte| *byte == 0).any(|variable| variable == marker.as_bytes()))
    };
    pids.filter(has_markers).filter(|pid| is_alive(*pid)).collect()
}

/// The children of a process.
pub(crate) fn children(pid: u32) -> Vec<i32> {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).unwrap().flatten();
    let lists = threads.map(|thread| fs::read_to_string(thread.path().join("children")).unwrap_or_default());
    lists.flat_map(|list| list.split_whitespace().map(|pid| pid.parse().unwrap()).collect::<Vec<_>>()).collect()
}

/// Time since the machine started, suspend included: the clock that leases are counted on.
pub(crate) fn uptime() -> Duration {
    let text = fs::read_to_string("/proc/uptime").unwrap();
    Duration::from_secs_f64(text.split_whitespace().next().unwrap().parse().unwrap())
}

/// A process that leaves the session and the process group in which it was started, and writes again and again when it
/// was alive. It ignores what its shell was told to ignore.
///
/// A test binary is its own helper: a test of that name calls this, and does nothing unless [`HEARTBEAT_FILE_VARIABLE`] is set.
pub(crate) fn run_heartbeat_if_requested() {
    let Some(file) = std::env::var_os(HEARTBEAT_FILE_VARIABLE) else { return };
    setsid().unwrap();
    // Nobody waits for more than this.
    while has_run_less_than(Duration::from_secs(120)) {
        write_uptime(Path::new(&file));
        // The time between two signs of life. Nothing waits for its end.
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn has_run_less_than(limit: Duration) -> bool {
    use std::sync::OnceLock;
    static START: OnceLock<Duration> = OnceLock::new();
    // The start is read first: it must not be later than now.
    let start = *START.get_or_init(uptime);
    uptime() - start < limit
}

fn write_uptime(file: &Path) {
    let new = file.with_extension("new");
    fs::write(&new, uptime().as_secs_f64().to_string()).unwrap();
    fs::rename(new, file).unwrap();
}

/// A helper of the test binary that runs, to be started from a shell under a lock.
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

    /// Words for a shell: starts the helper, as an orphan, and goes on when it lives. One that does not come is an
    /// error, with what it said.
    pub(crate) fn start_script(&self) -> String {
        let quoted = |path: PathBuf| format!("'{}'", path.display());
        let (file, binary) = (quoted(self.heartbeat_file()), quoted(self.dir.path().join("helper")));
        let start =
            format!("({HEARTBEAT_FILE_VARIABLE}={file} {binary} --exact lock_descendants::helper >{file}.said 2>&1 &)");
        let tries = "n=$((${n:-0} + 1)); [ $n -lt 3000 ]";
        format!("{start}; until [ -e {file} ]; do {tries} || {{ cat {file}.said >&2; exit 99; }}; sleep 0.01; done")
    }

    /// When it was last seen alive.
    pub(crate) fn last_alive(&self) -> Option<Duration> {
        let text = fs::read_to_string(self.heartbeat_file()).ok()?;
        Some(Duration::from_secs_f64(text.parse().unwrap()))
    }
}
