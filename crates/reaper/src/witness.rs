//! Finds out whether a stop signal to `leasehold lock` was also sent to the command's processes.
//!
//! Docker stops a service by signaling its first process, so the signal must be forwarded. systemd signals every
//! process of the unit, so a forwarded signal would be the command's second, which Terraform and many other programs
//! treat as the order to exit without cleanup. The two cases look the same to `leasehold lock`, and no system call
//! reports which signals another process has handled.
//!
//! So the reaper starts a witness beside the command: a `cat` that waits on an empty pipe with all signals blocked. A
//! signal to every process stays pending there, where the reaper can read it. The reaper cannot be the witness itself,
//! nor can any other process of this executable: `pkill leasehold` and `kill $(pidof leasehold)` would signal it too,
//! although they miss the command.
//!
//! Without a witness, as on macOS or in an image that has no `cat`, every stop signal is forwarded.

use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command, Stdio};

use leasehold_os as os;
use rustix::process::{Pid, Signal};

use crate::with_signals_blocked;

/// The signals that `leasehold lock` turns into a [`StopRequest`](crate::control::StopRequest).
const STOP_SIGNALS: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];
/// NixOS has no `/bin/cat`.
const PROGRAMS: [&str; 2] = ["/bin/cat", "cat"];

/// The witness process. It exits when the reaper does, because its pipe is then closed.
pub(crate) struct Witness(Child);

impl Witness {
    pub(crate) fn start() -> Option<Self> {
        // A witness needs access to a process's signals, and is stopped when the last other child has been reaped.
        os::ignored_signals(rustix::process::getpid()).filter(|_| os::can_adopt_orphans())?;
        Self::spawn()?.without_early_signals()
    }

    fn spawn() -> Option<Self> {
        PROGRAMS.iter().find_map(|program| {
            let mut cat = Command::new(program);
            cat.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path))).current_dir("/");
            // In a process group of its own, a signal to the group of the reaper or the command does not reach it.
            cat.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
            with_signals_blocked(|| cat.spawn()).ok().map(Self)
        })
    }

    /// Replaces a witness that has just started if it already has a signal. Until its exec, it was a process of this
    /// executable, so `kill $(pidof leasehold)` may have signaled it. That stop would never be forwarded.
    fn without_early_signals(self) -> Option<Self> {
        if self.received_stops().is_empty() {
            return Some(self);
        }
        self.stop();
        Self::spawn()
    }

    pub(crate) fn pid(&self) -> Pid {
        Pid::from_child(&self.0)
    }

    /// Returns the stop signals that the witness has received. They cannot be cleared, except by replacing the witness.
    pub(crate) fn received_stops(&self) -> Vec<Signal> {
        let pending = os::pending_signals(self.pid()).unwrap_or_default();
        STOP_SIGNALS.into_iter().filter(|signal| pending.contains(*signal)).collect()
    }

    /// Kills and reaps the witness. The caller must not have reaped it, because its pid could have been reused.
    pub(crate) fn stop(mut self) {
        if self.0.kill().is_ok() {
            let _status = self.0.wait();
        }
    }
}

#[cfg(test)]
mod tests {
    use rustix::process::kill_process;

    use super::*;

    #[test]
    fn signal_during_the_start_does_not_count() {
        // The fallbacks cannot read pending signals, and have no witness.
        if os::pending_signals(rustix::process::getpid()).is_none() {
            return;
        }
        let witness = Witness::spawn().unwrap();
        kill_process(witness.pid(), Signal::TERM).unwrap();
        assert_eq!(witness.received_stops(), [Signal::TERM]);
        let witness = witness.without_early_signals().unwrap();
        assert_eq!(witness.received_stops(), []);
        witness.stop();
    }
}
