//! Changes the terminal's foreground process group.
//!
//! This module uses nix to block a signal in one thread, because rustix has no safe API for that.

use std::fs::File;

use nix::sys::signal::{SIGTTOU, SigSet};
use rustix::process::Pid;
use rustix::termios::{OptionalActions, Termios, tcsetattr, tcsetpgrp};

/// Opens the controlling terminal of this process, if it has one.
pub fn controlling_terminal() -> Option<File> {
    File::options().read(true).write(true).open("/dev/tty").ok()
}

/// Makes `group` the terminal's foreground process group and applies `settings`. Also works from the background.
///
/// The kernel stops a background process that changes the terminal, unless the calling thread blocks SIGTTOU. A
/// temporary thread is used so that later children do not inherit the blocked signal.
pub fn make_foreground(terminal: &File, group: Pid, settings: Option<&Termios>) {
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut signals = SigSet::empty();
            signals.add(SIGTTOU);
            if signals.thread_block().is_err() {
                return;
            }
            // This fails harmlessly if the terminal has been hung up.
            let _ = tcsetpgrp(terminal, group);
            if let Some(settings) = settings {
                let _ = tcsetattr(terminal, OptionalActions::Now, settings);
            }
        });
    });
}
