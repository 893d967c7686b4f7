//! Connects the [state machine](crate::stop) to the real processes: it observes their events, and performs its actions.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::ExitStatus;

use leasehold_os::{self as os, Process};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitStatus, getpgid, kill_process, kill_process_group};
use rustix::termios::tcgetpgrp;

use crate::control::{MessageSender, Report};
use crate::descendants::{Descendants, ReapOutcome};
use crate::foreground::controlling_terminal;
use crate::notices;
use crate::stop::{Action, Event, Job, Member, Notice};
use crate::witness::Witness;

/// The command and its descendants.
pub(crate) struct RunningJob {
    /// The command's pid, which is also its process group id.
    command_pid: Pid,
    has_command: bool,
    descendants: Descendants,
    witness: Option<Witness>,
    reports: MessageSender,
}

impl RunningJob {
    /// Start the witness only after the command. Otherwise it could receive a signal that the command has missed.
    pub(crate) fn new(command_pid: Pid, witness: Option<Witness>, reports: MessageSender) -> Self {
        reports.send(&Report::Started(command_pid));
        Self { command_pid, has_command: true, descendants: Descendants::new(Some(command_pid)), witness, reports }
    }

    /// Reaps children, and returns what has happened since the last call. Returns `None` once no process is left.
    pub(crate) fn observe(&mut self) -> Option<Vec<Event>> {
        let mut events = self.read_witness();
        let mut has_reaped = false;
        loop {
            match self.descendants.reap() {
                ReapOutcome::ChildChanged(pid, status) => {
                    has_reaped = true;
                    events.extend(self.handle_status(pid, status));
                }
                // The witness is a child too, so it must go with the last process of the job, or if that is unknown.
                ReapOutcome::Unchanged if has_reaped && self.is_witness_alone() => self.stop_witness(),
                ReapOutcome::Unchanged => return Some(events),
                ReapOutcome::NoDescendants => return None,
            }
        }
    }

    fn is_witness_alone(&self) -> bool {
        !self.has_command && self.witness.is_some() && self.orphans().is_empty()
    }

    fn read_witness(&mut self) -> Vec<Event> {
        if self.witnessed_signals().is_empty() {
            return Vec::new();
        }
        // The successor starts before the last reading, so that a stop in this moment reaches at least one of the two.
        // A signal that reaches both is reported twice. The same signal, sent to the wrapper alone within the next
        // second, is then not forwarded. That is the lesser harm, because the command has just received it.
        let successor = Witness::start();
        let events = self.witnessed_signals();
        self.stop_witness();
        self.witness = successor;
        events
    }

    fn witnessed_signals(&self) -> Vec<Event> {
        self.witness.iter().flat_map(Witness::received_stops).map(Event::Witnessed).collect()
    }

    fn stop_witness(&mut self) {
        if let Some(witness) = self.witness.take() {
            witness.stop();
        }
    }

    fn handle_status(&mut self, pid: Pid, status: WaitStatus) -> Option<Event> {
        let is_command = self.has_command && pid == self.command_pid;
        if let Some(signal) = status.stopping_signal() {
            return Signal::from_named_raw(signal).filter(|_| is_command).map(Event::CommandSuspended);
        }
        if !is_command {
            // If something has killed the witness, all signals are forwarded from now on.
            self.witness.take_if(|witness| witness.pid() == pid);
            return Some(Event::ChildExited);
        }
        self.has_command = false;
        let code = exit_code(status);
        let signal = code.checked_sub(128).and_then(|number| Signal::from_named_raw(number.into()));
        // Read the terminal before the report, which makes `leasehold lock` reclaim it.
        let is_from_terminal = signal.is_some_and(|signal| [Signal::INT, Signal::QUIT].contains(&signal))
            && controlling_terminal().is_some_and(|terminal| tcgetpgrp(terminal) == Ok(self.command_pid));
        self.reports.send(&signal.filter(|_| status.signaled()).map_or(Report::Exited(code), Report::Killed));
        Some(Event::CommandEnded { signal, is_from_terminal })
    }

    /// A signal can fail because its process has just exited, or belongs to another user. The latter remains a
    /// descendant, and so keeps the lock.
    pub(crate) fn perform(&mut self, action: Action<Process>) {
        match action {
            Action::Report(report) => self.reports.send(&report),
            Action::SignalCommand(signal) => {
                if kill_process(self.command_pid, signal) == Err(Errno::PERM) {
                    notices::report_denied_stop(self.command_pid);
                }
            }
            Action::SignalGroup(signal) => _ = kill_process_group(self.command_pid, signal),
            Action::Signal(process, signal) => _ = process.send_signal(signal),
            Action::TerminateAll => {
                self.stop_witness();
                self.descendants.terminate_all();
            }
            Action::KillAll => {
                self.stop_witness();
                if self.has_command && os::can_adopt_orphans() {
                    // Unlike a listing, this cannot be outrun by a fork.
                    let _has_just_exited = kill_process_group(self.command_pid, Signal::KILL);
                }
                self.descendants.kill_all();
            }
            Action::Notice(Notice::Leftovers) => notices::report_leftover_processes(self.processes()),
            Action::Notice(Notice::Stopping) => notices::report_stopping_processes(self.processes()),
            Action::Notice(Notice::Survivors) => notices::report_survivors(self.processes()),
        }
    }

    fn processes(&self) -> io::Result<Vec<Process>> {
        self.descendants.all().map(|all| self.without_witness(all))
    }

    fn without_witness(&self, mut processes: Vec<Process>) -> Vec<Process> {
        processes.retain(|process| Some(process.pid) != self.witness.as_ref().map(Witness::pid));
        processes
    }
}

impl Job<Process> for RunningJob {
    fn members(&self, signal: Signal) -> Vec<Member<Process>> {
        let member = |process: Process| Member {
            process,
            is_command: self.has_command && process.pid == self.command_pid,
            is_in_group: getpgid(Some(process.pid)) == Ok(self.command_pid),
            shares_control_group: os::shares_control_group(process.pid),
            ignores_signal: os::ignored_signals(process.pid).is_none_or(|mask| mask.contains(signal)),
        };
        self.processes().into_iter().flatten().map(member).collect()
    }

    fn orphans(&self) -> Vec<Process> {
        self.without_witness(self.descendants.roots().unwrap_or_default())
    }

    fn has_witness(&self) -> bool {
        self.witness.is_some()
    }
}

/// Converts a wait status to the exit code that a shell would report.
fn exit_code(status: WaitStatus) -> u8 {
    let status = ExitStatus::from_raw(status.as_raw());
    let code = status.code().or_else(|| status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(255)
}
