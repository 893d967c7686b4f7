//! Finds, signals and reaps all descendants of this process, regardless of their session or process group.
//!
//! Whether any descendant is left never depends on a listing, which can fail or miss a process. A subreaper adopts
//! every orphan, so it has a child for as long as it has a descendant, and `wait` reports that.
//!
//! Where a process cannot adopt orphans, they are identified by their process group: either the command's, or one that
//! a descendant leads. An orphan in any other group is missed.

use std::collections::HashSet;
use std::io;
use std::time::Duration;

use leasehold_os::{self as os, Process, ProcessEntry};
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process_group, test_kill_process_group, wait,
};
use tokio::time::sleep;

use crate::notices;

/// The number of SIGKILL rounds after which the remaining processes are reported. They take about 2 s.
const KILL_ROUNDS_BEFORE_NOTICE: u64 = 11;
const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_secs(1);

/// Returns the descendants of a process, parents before children. The list is empty if they cannot be read.
pub fn list(ancestor: Pid, command_group: Option<Pid>) -> Vec<Process> {
    let entries = Descendants::new(command_group).entries(ancestor, usize::MAX);
    entries.into_iter().flatten().map(|entry| entry.process).collect()
}

/// The descendants of this process, which must have called [`os::become_subreaper`].
#[derive(Debug)]
pub struct Descendants {
    /// The command's process group and, where orphans are not adopted, those that descendants may have led when they
    /// got SIGTERM, which can end their parents. A group is removed once it is empty, because its id can be reused.
    groups: Vec<Pid>,
}

pub(crate) enum ReapOutcome {
    /// This child has exited or stopped.
    ChildChanged(Pid, WaitStatus),
    /// Descendants exist, but no child has changed state.
    Unchanged,
    NoDescendants,
}

impl Descendants {
    pub fn new(command_group: Option<Pid>) -> Self {
        Self { groups: Vec::from_iter(command_group) }
    }

    /// Returns all descendants, parents before children.
    pub(crate) fn all(&self) -> io::Result<Vec<Process>> {
        Ok(self.entries(getpid(), usize::MAX)?.into_iter().map(|entry| entry.process).collect())
    }

    /// Returns the descendants whose parent is not a descendant: the children, and the orphans that were not adopted.
    pub(crate) fn roots(&self) -> io::Result<Vec<Process>> {
        let entries = self.entries(getpid(), 1)?;
        let pids: HashSet<Pid> = entries.iter().map(|entry| entry.process.pid).collect();
        Ok(entries.into_iter().filter(|entry| !pids.contains(&entry.parent)).map(|entry| entry.process).collect())
    }

    fn entries(&self, ancestor: Pid, depth_max: usize) -> io::Result<Vec<ProcessEntry>> {
        let (mut found, mut rest) = (Vec::new(), os::process_table(ancestor, depth_max)?);
        let (mut parents, mut groups) = (HashSet::from([ancestor]), HashSet::<Pid>::from_iter(self.groups.clone()));
        loop {
            let mut next: Vec<ProcessEntry> = rest.extract_if(.., |entry| parents.contains(&entry.parent)).collect();
            if next.is_empty() {
                let is_member = |entry: &&ProcessEntry| entry.group.is_some_and(|group| groups.contains(&group));
                let members: HashSet<Pid> = rest.iter().filter(is_member).map(|entry| entry.process.pid).collect();
                // The table has no order, so the child of a member is left for the next round, which finds it by parent.
                let is_orphan =
                    |entry: &mut ProcessEntry| members.contains(&entry.process.pid) && !members.contains(&entry.parent);
                next.extend(rest.extract_if(.., is_orphan));
            }
            if next.is_empty() {
                return Ok(found);
            }
            parents = next.iter().map(|entry| entry.process.pid).collect();
            groups.extend(&parents);
            found.extend(next);
        }
    }

    /// Sends SIGTERM to all descendants, followed by SIGCONT so that a stopped process can handle it.
    pub(crate) fn terminate_all(&mut self) {
        let descendants = self.all();
        if !os::can_adopt_orphans() {
            self.groups.extend(descendants.iter().flatten().map(|process| process.pid));
        }
        self.signal_all(&descendants, Signal::TERM);
        self.signal_all(&descendants, Signal::CONT);
    }

    /// Sends SIGKILL to all current descendants.
    pub fn kill_all(&self) {
        // Where orphans are not adopted, stop the groups before listing: killing them first would orphan their children.
        let signal_groups = |signal| {
            if !os::can_adopt_orphans() {
                self.signal_groups(signal);
            }
        };
        signal_groups(Signal::STOP);
        let descendants = self.all();
        signal_groups(Signal::KILL);
        self.signal_all(&descendants, Signal::KILL);
    }

    /// Signals at least the command's process group if the listing has failed. A process that cannot be signaled stays
    /// a descendant, and is reported later.
    fn signal_all(&self, descendants: &io::Result<Vec<Process>>, signal: Signal) {
        match descendants {
            Ok(processes) => processes.iter().for_each(|process| _ = process.send_signal(signal)),
            Err(_) => self.signal_groups(signal),
        }
    }

    fn signal_groups(&self, signal: Signal) {
        self.groups.iter().for_each(|group| _ = kill_process_group(*group, signal));
    }

    /// Polls for one child that has exited or stopped, without blocking.
    pub(crate) fn reap(&mut self) -> ReapOutcome {
        self.groups.retain(|group| test_kill_process_group(*group) != Err(Errno::SRCH));
        match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            Ok(Some((pid, status))) => ReapOutcome::ChildChanged(pid, status),
            Err(Errno::CHILD) if !self.may_have_unadopted_orphans() => ReapOutcome::NoDescendants,
            Ok(None) | Err(_) => ReapOutcome::Unchanged,
        }
    }

    /// The listing is needed because a group also exists while it has only zombies.
    fn may_have_unadopted_orphans(&self) -> bool {
        !os::can_adopt_orphans() && !self.groups.is_empty() && !self.all().is_ok_and(|all| all.is_empty())
    }

    /// Kills and reaps descendants, and returns only once none is left. Reports those that survive.
    pub async fn kill_and_reap_all(mut self) {
        let mut backoff = Backoff::default();
        for round in 1.. {
            self.kill_all();
            sleep(backoff.next_delay()).await;
            loop {
                match self.reap() {
                    ReapOutcome::ChildChanged(..) => {}
                    ReapOutcome::Unchanged => break,
                    ReapOutcome::NoDescendants => return,
                }
            }
            if round == KILL_ROUNDS_BEFORE_NOTICE {
                notices::report_survivors(self.all());
            }
        }
    }
}

/// Exponential backoff between two listings. The delay starts short to catch new processes, and grows so that a long
/// wait costs almost no CPU.
#[derive(Debug)]
pub(crate) struct Backoff(Duration);

impl Default for Backoff {
    fn default() -> Self {
        Self(BACKOFF_MIN)
    }
}

impl Backoff {
    pub(crate) fn next_delay(&mut self) -> Duration {
        let delay = self.0;
        self.0 = (self.0 * 2).min(BACKOFF_MAX);
        delay
    }
}
