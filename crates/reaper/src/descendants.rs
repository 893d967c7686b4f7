//! Finds and signals all descendants of this process, regardless of their session or process group.
//!
//! Where a process cannot adopt orphans, they are identified by their process group: either `command_group`, or one
//! that a descendant leads. An orphan in any other group is missed.

use std::sync::OnceLock;
use std::time::Duration;

use leasehold_cli_support::os::{self, Process, ProcessEntry};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process_group, test_kill_process_group, wait,
};
use tokio::time::sleep;

/// The initial delay between two rounds of SIGKILL.
const KILL_BACKOFF_MIN: Duration = Duration::from_millis(2);
const KILL_BACKOFF_MAX: Duration = Duration::from_millis(100);

/// The groups that descendants may have led when they got SIGTERM, which can end their parents. Unset on Linux.
static TERMINATED_GROUPS: OnceLock<Vec<Pid>> = OnceLock::new();

fn known_groups(command_group: Option<Pid>) -> Vec<Pid> {
    TERMINATED_GROUPS.get().into_iter().flatten().copied().chain(command_group).collect()
}

/// Returns the descendants of a process, parents before children. The list is empty if the process table cannot be
/// read.
pub fn list(ancestor: Pid, command_group: Option<Pid>) -> Vec<Process> {
    entries(ancestor, command_group).into_iter().map(|entry| entry.process).collect()
}

/// Like [`list`], but with the parent of each process.
pub(crate) fn entries(ancestor: Pid, command_group: Option<Pid>) -> Vec<ProcessEntry> {
    let mut found = Vec::new();
    let mut rest = os::all_processes().unwrap_or_default();
    let (mut parents, mut groups) = (vec![ancestor], known_groups(command_group));
    loop {
        let mut next: Vec<ProcessEntry> = rest.extract_if(.., |entry| parents.contains(&entry.parent)).collect();
        if next.is_empty() {
            next.extend(rest.extract_if(.., |entry| entry.group.is_some_and(|group| groups.contains(&group))));
        }
        if next.is_empty() {
            return found;
        }
        parents = next.iter().map(|entry| entry.process.pid).collect();
        groups.extend(&parents);
        found.extend(next);
    }
}

/// Returns whether a known group has a member that is not a zombie, or `false` if this process would have adopted it.
fn has_unadopted_orphans(command_group: Pid) -> bool {
    let groups = known_groups(Some(command_group));
    let is_member = |entry: &ProcessEntry| entry.group.is_some_and(|group| groups.contains(&group));
    !os::CAN_ADOPT_ORPHANS
        && groups.iter().any(|group| test_kill_process_group(*group) != Err(Errno::SRCH))
        && os::all_processes().ok().is_none_or(|all| all.iter().any(is_member))
}

pub fn send_sigterm_to_all(command_group: Pid) {
    let descendants = list(getpid(), Some(command_group));
    if !os::CAN_ADOPT_ORPHANS {
        TERMINATED_GROUPS.get_or_init(|| descendants.iter().map(|process| process.pid).collect());
    }
    descendants.into_iter().for_each(send_sigterm);
}

/// Sends SIGTERM, followed by SIGCONT so that a stopped process can handle it.
pub(crate) fn send_sigterm(process: Process) {
    for signal in [Signal::TERM, Signal::CONT] {
        // Permission errors are reported later, when SIGKILL fails too.
        let _ = process.send_signal(signal);
    }
}

/// Sends SIGKILL to all current descendants. Returns the pids of those that could not be signaled.
pub fn send_sigkill_to_all(command_group: Option<Pid>) -> Vec<Pid> {
    // Where orphans are not adopted, stop the group before listing: killing it first would orphan its children.
    let signal_group = |signal| {
        if let Some(group) = command_group.filter(|_| !os::CAN_ADOPT_ORPHANS) {
            let _is_empty = kill_process_group(group, signal);
        }
    };
    signal_group(Signal::STOP);
    let descendants = list(getpid(), command_group);
    signal_group(Signal::KILL);
    let failed_pid = |process: Process| process.send_signal(Signal::KILL).err().map(|_| process.pid);
    descendants.into_iter().filter_map(failed_pid).collect()
}

pub enum ReapOutcome {
    /// This child has exited or stopped.
    ChildChanged(Pid, WaitStatus),
    /// Descendants exist, but no child has changed state.
    Unchanged,
    /// No descendants remain, provided that this process has called [`os::become_subreaper`].
    NoDescendants,
}

/// Polls for one child that has exited or stopped, without blocking.
pub fn reap(command_group: Option<Pid>) -> ReapOutcome {
    match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
        Ok(Some((pid, status))) => ReapOutcome::ChildChanged(pid, status),
        Ok(None) | Err(Errno::INTR) => ReapOutcome::Unchanged,
        Err(_) if command_group.is_some_and(has_unadopted_orphans) => ReapOutcome::Unchanged,
        Err(_) => ReapOutcome::NoDescendants,
    }
}

/// Kills and reaps descendants until none is left or `time_limit` elapses. Returns whether none is left. The calling
/// process must be a subreaper.
pub async fn kill_and_reap_all(command_group: Option<Pid>, time_limit: Duration) -> bool {
    let mut backoff = KillBackoff::default();
    let killing = async {
        loop {
            send_sigkill_to_all(command_group);
            loop {
                match reap(command_group) {
                    ReapOutcome::ChildChanged(..) => {}
                    ReapOutcome::Unchanged => break,
                    ReapOutcome::NoDescendants => return,
                }
            }
            sleep(backoff.next_delay()).await;
        }
    };
    tokio::time::timeout(time_limit, killing).await.is_ok()
}

/// Exponential backoff between rounds of SIGKILL. The delay starts short to catch newly forked processes, and grows for
/// processes that do not die.
#[derive(Debug)]
pub struct KillBackoff(Duration);

impl Default for KillBackoff {
    fn default() -> Self {
        Self(KILL_BACKOFF_MIN)
    }
}

impl KillBackoff {
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.0;
        self.0 = (self.0 * 2).min(KILL_BACKOFF_MAX);
        delay
    }
}
