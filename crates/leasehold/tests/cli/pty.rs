//! A pseudo-terminal that runs an interactive shell.
#![allow(clippy::unwrap_used, reason = "tests fail by panicking")]

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};

use rustix::fs::{Mode, OFlags, open};
use rustix::io::{FdFlags, fcntl_setfd};
use rustix::process::setsid;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};

use crate::support::{eventually_with_message, signals};

/// The environment variable with the path of the pty that the shell opens as its controlling terminal.
const TERMINAL_VARIABLE: &str = "LEASEHOLD_TEST_TERMINAL";
const PROMPT: &str = "ready> ";

/// A pty and the output that has been written to it.
pub(crate) struct Terminal {
    input: File,
    screen: Arc<Mutex<String>>,
    /// Interprets the output like a terminal of 80 × 24.
    emulator: Arc<Mutex<vt100::Parser>>,
    /// The offset in `screen` up to which `expect` has consumed the output.
    read_offset: usize,
    shell: Child,
}

/// Starts a new Unix session with the pty as its controlling terminal, and execs a shell. Doing this between fork and
/// exec would require `unsafe`, so the test binary is run again and a dedicated test calls this function. It does
/// nothing unless `TERMINAL_VARIABLE` is set.
pub(crate) fn exec_shell_if_requested() {
    let Some(path) = std::env::var_os(TERMINAL_VARIABLE) else { return };
    setsid().unwrap();
    // The first terminal that a session leader opens becomes its controlling terminal.
    let terminal = open(&path, OFlags::RDWR, Mode::empty()).unwrap();
    let stdio = || Stdio::from(terminal.try_clone().unwrap());
    let failed = Command::new("sh")
        .arg("-i")
        .env_remove(TERMINAL_VARIABLE)
        .env_remove("ENV")
        .env("PS1", PROMPT)
        .stdin(stdio())
        .stdout(stdio())
        .stderr(stdio())
        .exec();
    panic!("{failed}");
}

impl Terminal {
    /// Opens a pty, starts an interactive shell on it, and waits for the prompt.
    pub(crate) fn open(variables: &[(&str, &str)]) -> Self {
        signals::reset_for_children();
        let master: OwnedFd = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        // `openpt` has no CLOEXEC flag on macOS.
        fcntl_setfd(&master, FdFlags::CLOEXEC).unwrap();
        grantpt(&master).unwrap();
        unlockpt(&master).unwrap();
        let path = ptsname(&master, Vec::new()).unwrap().into_string().unwrap();
        let shell = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "lock_terminal::shell", "--nocapture"])
            .env(TERMINAL_VARIABLE, path)
            .envs(variables.iter().copied())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let input = File::from(master);
        let screen = Arc::new(Mutex::new(String::new()));
        let (mut source, written) = (input.try_clone().unwrap(), screen.clone());
        let emulator = Arc::new(Mutex::new(vt100::Parser::default()));
        let parser = emulator.clone();
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            // The read fails once no process has the terminal open.
            while let Ok(count @ 1..) = source.read(&mut buffer) {
                parser.lock().unwrap().process(&buffer[..count]);
                written.lock().unwrap().push_str(&String::from_utf8_lossy(&buffer[..count]));
            }
        });
        let mut terminal = Self { input, screen, emulator, read_offset: 0, shell };
        terminal.expect(PROMPT);
        terminal
    }

    /// Sends keystrokes. A newline is Enter, `\x03` is Ctrl-C, and `\x1a` is Ctrl-Z.
    pub(crate) fn type_keys(&mut self, keys: &str) {
        self.input.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits for `text` to appear after the previous match.
    pub(crate) fn expect(&mut self, text: &str) {
        let mut found = None;
        let (screen, read_offset) = (self.screen.clone(), self.read_offset);
        let shown = || screen.lock().unwrap()[read_offset..].to_owned();
        eventually_with_message(
            || format!("{text:?} on the terminal, which shows {:?}", shown()),
            || {
                found = shown().find(text);
                found.is_some()
            },
        );
        self.read_offset += found.unwrap() + text.len();
    }

    /// Changes the size, which sends WINCH to the foreground job.
    pub(crate) fn resize(&self, columns: u16, rows: u16) {
        self.emulator.lock().unwrap().screen_mut().set_size(rows.try_into().unwrap(), columns.try_into().unwrap());
        tcsetwinsize(&self.input, Winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 }).unwrap();
    }

    /// Waits until what a user would see meets `condition`, and returns it.
    pub(crate) fn expect_screen(&self, description: &str, condition: impl Fn(&vt100::Screen) -> bool) -> vt100::Screen {
        let current = || self.emulator.lock().unwrap().screen().clone();
        let mut found = None;
        eventually_with_message(
            || format!("{description} on the terminal, which shows\n{}", current().contents()),
            || {
                found = Some(current()).filter(&condition);
                found.is_some()
            },
        );
        found.unwrap()
    }

    /// Returns whether the terminal echoes input and lets the user edit lines.
    pub(crate) fn is_in_line_mode(&self) -> bool {
        tcgetattr(&self.input).unwrap().local_modes.contains(LocalModes::ICANON | LocalModes::ECHO)
    }

    /// Returns all output so far.
    pub(crate) fn screen_text(&self) -> String {
        self.screen.lock().unwrap().clone()
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The shell may have exited already. Any remaining processes receive a hangup.
        let _ = self.shell.kill();
        let _ = self.shell.wait();
    }
}
