//! The terminal that `leasehold lock` was started on, and its job control.
//!
//! The command has a process group of its own. So this process must make that group the terminal's foreground group
//! before the command may read from the terminal. The shell that controls this job must not notice, because it knows
//! only our group. If the command's input and output are the terminal, it gets the terminal at once. Otherwise, as in a
//! pipeline, another process of our group may need the terminal, so the command gets it when it asks.

use std::fs::File;
use std::io::IsTerminal;

use rustix::process::{Pid, Signal, getpgid, getpgrp, getpid, getppid, getsid, kill_current_process_group};
use rustix::termios::{Termios, tcgetattr, tcgetpgrp, tcsetpgrp};

use crate::reaper::descendants::parent_of;
use crate::reaper::foreground::{controlling_terminal, make_foreground};

/// The controlling terminal of this process.
#[derive(Debug)]
pub(super) struct Terminal {
    file: File,
    /// The process group of this process.
    own_group: Pid,
    /// The command's process group, while it has the terminal.
    lent_to: Option<Pid>,
    /// The terminal settings before the command.
    saved_settings: Option<Termios>,
}

/// What to do after the command was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopAction {
    /// Nothing: the sender of the signal has a reason.
    LeaveStopped,
    /// Let it go on.
    Resume,
}

impl Terminal {
    /// `None` if this process has no terminal.
    pub(super) fn open_controlling() -> Option<Self> {
        let file = controlling_terminal()?;
        let saved_settings = tcgetattr(&file).ok();
        Some(Self { file, own_group: getpgrp(), lent_to: None, saved_settings })
    }

    /// The process group of this process, if the command gets the terminal from the beginning. For that, our group must
    /// have the terminal now, and the command's input and output must be the terminal. Then no other process of our
    /// group can need it.
    pub(super) fn group_to_lend_from(&self) -> Option<Pid> {
        let is_interactive = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        (is_interactive && self.is_own_group_foreground()).then_some(self.own_group)
    }

    /// Notes that the command takes the terminal itself, as its first act.
    pub(super) fn record_lent_to(&mut self, group: Pid) {
        self.lent_to = Some(group);
    }

    /// Makes `group` the foreground group, if our own group is that now.
    pub(super) fn lend_to(&mut self, group: Pid) {
        if !self.is_own_group_foreground() {
            return;
        }
        // This fails if the group has ended.
        if tcsetpgrp(&self.file, group).is_ok() {
            self.lent_to = Some(group);
        }
    }

    /// Makes our own group the foreground group again, if the command's group was that. `restore` also resets the
    /// terminal settings, which a killed command leaves as they are.
    pub(super) fn reclaim(&mut self, restore: bool) {
        if self.lent_to.take().is_none() {
            return;
        }
        make_foreground(&self.file, self.own_group, self.saved_settings.as_ref().filter(|_| restore));
    }

    /// Decides what to do after the command's group was stopped. If the whole job is to stop, this returns when it goes
    /// on.
    pub(super) fn handle_command_stopped(&mut self, group: Pid, signal: Signal) -> StopAction {
        let wants_terminal = signal == Signal::TTIN || signal == Signal::TTOU;
        if wants_terminal {
            self.lend_to(group);
            // The command has the terminal now, or got it while it was stopped.
            if self.is_foreground(group) {
                return StopAction::Resume;
            }
        }
        if !has_job_control(self.own_group) {
            // No shell could let this job go on. So ^Z has no effect, as for every process without a shell above it.
            return if signal == Signal::TSTP { StopAction::Resume } else { StopAction::LeaveStopped };
        }
        let was_lent = self.lent_to.is_some();
        self.reclaim(false);
        // Stop the whole job, so that the shell sees it. This process stops here, too, until the shell lets it go on.
        let _ = kill_current_process_group(Signal::STOP);
        if was_lent || wants_terminal {
            self.lend_to(group);
        }
        StopAction::Resume
    }

    /// Whether the command has the terminal.
    pub(super) fn is_lent(&self) -> bool {
        self.lent_to.is_some()
    }

    fn is_own_group_foreground(&self) -> bool {
        self.is_foreground(self.own_group)
    }

    fn is_foreground(&self, group: Pid) -> bool {
        tcgetpgrp(&self.file).is_ok_and(|foreground| foreground == group)
    }
}

/// Whether a process of this session outside of our group controls the job. Only such a process can let it go on.
fn has_job_control(own_group: Pid) -> bool {
    let Ok(session) = getsid(None) else { return false };
    let mut parent = (getpid() != session).then(getppid).flatten();
    while let Some(pid) = parent {
        if getsid(Some(pid)) != Ok(session) {
            return false;
        }
        if getpgid(Some(pid)) != Ok(own_group) {
            return true;
        }
        parent = parent_of(pid);
    }
    false
}
