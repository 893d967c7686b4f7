//! Separates a long-lived child from the process that starts it.
//!
//! The closures here run between `fork` and `exec`. Another thread may have held a lock at the `fork`, so they only make
//! system calls, and neither allocate nor lock.

use std::fs::{self, File};
use std::io;
use std::os::fd::RawFd;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command};
use std::sync::{Mutex, PoisonError};

use nix::libc;
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::{Flock, FlockType, Pid, Resource, fcntl_getlk, getrlimit, setsid};

/// How many descriptors are tried at most if they cannot be listed. The limit on open files can be a billion.
const UNLISTED_DESCRIPTORS_MAX: RawFd = 1 << 16;

/// Held while this process has a pid file open. A process loses its lock when it closes any descriptor of the file, so a
/// child must not start with a second one, which `exec` would close.
static OPEN_PID_FILE: Mutex<()> = Mutex::new(());

/// Keeps every descriptor except stdin, stdout and stderr from the child.
///
/// Rust opens its own files with close-on-exec. This is for those that the caller of this process has passed, such as
/// the file that `flock` has locked, or the pipe whose end a test runner waits for.
#[expect(unsafe_code, reason = "only `pre_exec` can change the descriptors of one child")]
pub fn withhold_descriptors(command: &mut Command) {
    let mut descriptors = open_descriptors();
    descriptors.retain(|descriptor| *descriptor > libc::STDERR_FILENO);
    let mark_all = move || {
        for descriptor in &descriptors {
            // SAFETY: `F_SETFD` takes an integer and accesses no memory. It fails harmlessly if the descriptor is closed.
            unsafe { libc::fcntl(*descriptor, libc::F_SETFD, libc::FD_CLOEXEC) };
        }
        Ok(())
    };
    // SAFETY: The closure only makes system calls.
    unsafe { command.pre_exec(mark_all) };
}

/// Returns at least the descriptors that are open.
fn open_descriptors() -> Vec<RawFd> {
    if let Ok(entries) = fs::read_dir("/dev/fd") {
        return entries.filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok()).collect();
    }
    let limit = getrlimit(Resource::Nofile).current.and_then(|limit| RawFd::try_from(limit).ok());
    (0..limit.unwrap_or(RawFd::MAX).min(UNLISTED_DESCRIPTORS_MAX)).collect()
}

/// Starts `command` in a new session, with a lock on `pid_file` that lasts until it exits. Creates that file empty, or
/// empties it. Fails if another process has the lock.
///
/// The child takes the lock before `exec`, so this works for any program, and [`pid_file_holder`] finds the child even
/// if this process is killed at once. It is a POSIX record lock, which the child's own children do not inherit.
#[expect(unsafe_code, reason = "only `pre_exec` can act as the child")]
pub fn spawn_daemon(mut command: Command, pid_file: &Path) -> io::Result<Child> {
    let _open = OPEN_PID_FILE.lock().unwrap_or_else(PoisonError::into_inner);
    let file = File::create(pid_file)?;
    let detach = move || {
        fcntl_lock(&file, FlockOperation::NonBlockingLockExclusive)?;
        // Closures run in the order of their registration, so this overrides `withhold_descriptors`.
        fcntl_setfd(&file, FdFlags::empty())?;
        setsid()?;
        Ok(())
    };
    // SAFETY: The closure only makes system calls.
    let child = unsafe { command.pre_exec(detach) }.spawn();
    // This closes the file, which must happen before the mutex is released.
    drop(command);
    child
}

/// Returns the process that [`spawn_daemon`] has started with this file, unless it has exited. The kernel reports it, so
/// a reused pid or a copy of the file cannot be mistaken for it.
pub fn pid_file_holder(pid_file: &Path) -> Option<Pid> {
    let _open = OPEN_PID_FILE.lock().unwrap_or_else(PoisonError::into_inner);
    let file = File::open(pid_file).ok()?;
    fcntl_getlk(&file, &Flock::from(FlockType::WriteLock)).ok()??.pid
}
