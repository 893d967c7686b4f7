//! Finds, freezes and signals the processes of a copy.

use std::iter::successors;

use leasehold_os::{self as os, Process};
use leasehold_reaper::descendants;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};

/// The sender of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Requester {
    pub(super) copy: usize,
    /// The process that opened the connection, if it was found.
    pub(super) process: Option<Process>,
}

impl Requester {
    /// Returns whether `other` may work under the locks of this requester: it is the same process or a descendant, or
    /// this process has exited and left its locks to the copy, as `curl` does.
    pub(super) fn includes(self, other: Self) -> bool {
        let includes = |(own, other): (Process, Process)| {
            successors(Some(other.pid), |pid| os::parent_of(*pid)).any(|pid| pid == own.pid)
                || os::parent_of(own.pid).is_none()
        };
        self.copy == other.copy && self.process.zip(other.process).is_none_or(includes)
    }
}

/// A running command and its descendants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ProcessTree {
    pub(super) reaper: Pid,
    /// The main process, which leads a process group.
    pub(super) group: Pid,
}

impl ProcessTree {
    /// Returns the processes, parents before children.
    pub(super) fn list(self) -> Vec<Process> {
        descendants::list(self.reaper, Some(self.group))
    }

    /// Stops `holder` and its descendants, as a long pause would. If it is unknown or has exited, this stops the whole
    /// tree. Parents stop first, so that none sees its child stop.
    pub(super) fn freeze(self, holder: Option<Process>) -> Frozen {
        let root = holder.filter(|holder| holder.pid != self.group && os::parent_of(holder.pid).is_some());
        // This usually stops everything, and does not have to wait for a scan of all processes.
        let _has_exited =
            root.map_or_else(|| kill_process_group(self.group, Signal::STOP), |root| root.send_signal(Signal::STOP));
        let mut frozen = Frozen { processes: root.into_iter().collect(), is_whole_copy: root.is_none() };
        loop {
            let mut running = root.map_or_else(|| self.list(), |root| descendants::list(root.pid, None));
            running.retain(|process| !frozen.processes.contains(process));
            if running.is_empty() {
                return frozen;
            }
            running.iter().for_each(|process| _ = process.send_signal(Signal::STOP));
            frozen.processes.extend(running);
        }
    }

    pub(super) fn terminate_main_process(self) {
        let _has_exited = kill_process(self.group, Signal::TERM);
    }
}

/// Stopped processes of one copy. Dropping this resumes them.
#[derive(Debug)]
pub(super) struct Frozen {
    processes: Vec<Process>,
    is_whole_copy: bool,
}

impl Frozen {
    /// `process` must belong to the same copy.
    pub(super) fn contains(&self, process: Option<Process>) -> bool {
        self.is_whole_copy || process.is_some_and(|process| self.processes.contains(&process))
    }

    /// Resumes all processes except `holder`. Returns false, and does nothing, unless it is one of several.
    pub(super) fn resume_except(&self, holder: Option<Process>) -> bool {
        let others: Vec<_> = self.processes.iter().rev().filter(|process| Some(**process) != holder).collect();
        let is_one_of_several = (1..self.processes.len()).contains(&others.len());
        others.iter().filter(|_| is_one_of_several).for_each(|process| _ = process.send_signal(Signal::CONT));
        is_one_of_several
    }

    pub(super) fn kill(self) {
        self.signal(Signal::KILL);
    }

    /// Signals children first. A process of another user cannot be signaled.
    pub(super) fn signal(&self, signal: Signal) {
        self.processes.iter().rev().for_each(|process| _ = process.send_signal(signal));
    }
}

impl Drop for Frozen {
    fn drop(&mut self) {
        self.signal(Signal::CONT);
    }
}
