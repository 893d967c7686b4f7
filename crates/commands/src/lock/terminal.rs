//! Job control for the terminal on which `leasehold lock` was started.
//!
//! The command runs in its own process group, which must be the terminal's foreground group before the command can read
//! from the terminal. This must be transparent to the shell, which tracks only our group. If stdin and stdout are both
//! the terminal, the command gets it immediately. Otherwise, as in a pipeline, another process in our group may need
//! the terminal, so the command gets it only when it tries to use it.

use std::fs::File;
use std::io::IsTerminal;

use leasehold_os::parent_of;
use leasehold_reaper::foreground::{controlling_terminal, make_foreground};
use rustix::process::{Pid, Signal, getpgid, getpgrp, getpid, getppid, getsid, kill_current_process_group};
use rustix::termios::{Termios, tcgetattr, tcgetpgrp, tcsetpgrp};

/// The controlling terminal of this process.
#[derive(Debug)]
pub(super) struct Terminal {
    file: File,
    own_group: Pid,
    /// The command's process group, while it has the terminal.
    command_group: Option<Pid>,
    /// The terminal settings from before the command started.
    saved_settings: Option<Termios>,
}

/// What to do after the command was stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum StopAction {
    /// Leave the command stopped, as the sender of the signal intended.
    LeaveStopped,
    /// Send SIGCONT to the command.
    Resume,
}

impl Terminal {
    /// Returns `None` if this process has no controlling terminal.
    pub(super) fn open_controlling() -> Option<Self> {
        let file = controlling_terminal()?;
        let saved_settings = tcgetattr(&file).ok();
        Some(Self { file, own_group: getpgrp(), command_group: None, saved_settings })
    }

    /// Returns our process group if the command should get the terminal at startup. That requires our group to be in
    /// the foreground, and both stdin and stdout to be the terminal, so that no other process in our group can need it.
    pub(super) fn interactive_group(&self) -> Option<Pid> {
        let is_interactive = std::io::stdin().is_terminal() && std::io::stdout().is_terminal();
        (is_interactive && self.is_own_group_foreground()).then_some(self.own_group)
    }

    /// Records that the command moves itself to the foreground at startup.
    pub(super) fn record_foreground(&mut self, group: Pid) {
        self.command_group = Some(group);
    }

    /// Moves `group` to the foreground, provided that our own group is in the foreground.
    pub(super) fn move_to_foreground(&mut self, group: Pid) {
        // `tcsetpgrp` fails if the group no longer exists.
        if self.is_own_group_foreground() && tcsetpgrp(&self.file, group).is_ok() {
            self.command_group = Some(group);
        }
    }

    /// Moves our own group back to the foreground if the command has the terminal. `restore` also restores the saved
    /// terminal settings, which a killed command cannot do itself.
    pub(super) fn reclaim(&mut self, restore: bool) {
        if self.command_group.take().is_some() {
            make_foreground(&self.file, self.own_group, self.saved_settings.as_ref().filter(|_| restore));
        }
    }

    /// Decides what to do after the command's group has stopped. If the whole job must stop, this blocks until the job
    /// is resumed.
    pub(super) fn handle_command_stopped(&mut self, group: Pid, signal: Signal) -> StopAction {
        let wants_terminal = signal == Signal::TTIN || signal == Signal::TTOU;
        if wants_terminal {
            self.move_to_foreground(group);
            // The command has the terminal now, or got it while it was stopped.
            if self.is_foreground(group) {
                return StopAction::Resume;
            }
        }
        if !has_job_control(self.own_group) {
            // No shell could resume this job, so ignore Ctrl-Z, as the kernel does for an orphaned process group.
            return if signal == Signal::TSTP { StopAction::Resume } else { StopAction::LeaveStopped };
        }
        let had_terminal = self.command_group.is_some();
        self.reclaim(false);
        // Stop the whole job, so that the shell notices. This process also stops here until the shell resumes it.
        let _ = kill_current_process_group(Signal::STOP);
        if had_terminal || wants_terminal {
            self.move_to_foreground(group);
        }
        StopAction::Resume
    }

    pub(super) fn is_held_by_command(&self) -> bool {
        self.command_group.is_some()
    }

    fn is_own_group_foreground(&self) -> bool {
        self.is_foreground(self.own_group)
    }

    fn is_foreground(&self, group: Pid) -> bool {
        tcgetpgrp(&self.file).is_ok_and(|foreground| foreground == group)
    }
}

/// Returns whether an ancestor is in our session but outside our process group. Only such a process, typically a shell,
/// can resume the job.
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
