//! The line-based protocol between `leasehold lock` and its reaper, over two pipes.
//!
//! `leasehold lock` creates both pipes and keeps both ends of each. The reaper receives its ends over a socket
//! ([`os::offer_pipes`]), so neither the command nor any other process inherits a pipe. The instruction pipe is closed
//! no matter how `leasehold lock` exits.
//!
//! A third pipe carries the connection settings once. They contain credentials, which must not appear on a command
//! line.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _, Write};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::process::Stdio;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_client::clock::{Clock, Moment, TimeSource};
use leasehold_command_connection::settings::ConnectionSettings;
use leasehold_os as os;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe;

/// A message from `leasehold lock` to the reaper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Instruction {
    /// Updates the lease deadline. All of the command's processes must have exited by then.
    Deadline(Moment),
    /// Forwards this signal, which is no stop, at once.
    Signal(Signal),
    /// Stops the command, unless the sender of the signal has already done so.
    Stop(StopRequest),
    /// Terminates all processes: SIGTERM now, and SIGKILL after this delay.
    Terminate(Duration),
}

/// A termination signal that `leasehold lock` has received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StopRequest {
    pub signal: Signal,
    /// Whether the signal is for the command's process group, rather than for the command alone.
    pub is_for_group: bool,
}

/// A message from the reaper to `leasehold lock`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report {
    /// The command has started, in the process group with this id.
    Started(Pid),
    /// The command was stopped by this signal.
    Stopped(Signal),
    /// Acknowledges an [`Instruction::Stop`], which resumes the command and so outdates every earlier `Stopped`.
    StopReceived,
    /// The lease is about to expire, so the reaper is terminating all processes.
    LeaseExpiring,
    /// The command exited with this code.
    Exited(u8),
    /// The command was killed by this signal.
    Killed(Signal),
}

impl fmt::Display for Instruction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deadline(moment) => write!(f, "until {}", moment_to_nanos(*moment)),
            Self::Signal(signal) => write!(f, "signal {}", signal.as_raw()),
            Self::Stop(StopRequest { signal, is_for_group: false }) => write!(f, "stop {}", signal.as_raw()),
            Self::Stop(StopRequest { signal, is_for_group: true }) => write!(f, "stop-group {}", signal.as_raw()),
            Self::Terminate(grace) => write!(f, "end {}", grace.as_millis()),
        }
    }
}

impl FromStr for Instruction {
    type Err = MalformedMessage;

    fn from_str(line: &str) -> Result<Self, MalformedMessage> {
        let instruction = match split_message(line) {
            ("until", Some(number)) => Some(Self::Deadline(moment_from_nanos(number))),
            ("signal", Some(number)) => signal_from_number(number).map(Self::Signal),
            (word @ ("stop" | "stop-group"), Some(number)) => signal_from_number(number)
                .map(|signal| Self::Stop(StopRequest { signal, is_for_group: word != "stop" })),
            ("end", Some(number)) => Some(Self::Terminate(Duration::from_millis(number))),
            _ => None,
        };
        instruction.ok_or_else(|| MalformedMessage(line.to_owned()))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started(pid) => write!(f, "started {}", pid.as_raw_nonzero()),
            Self::Stopped(signal) => write!(f, "stopped {}", signal.as_raw()),
            Self::StopReceived => f.write_str("stop-received"),
            Self::LeaseExpiring => f.write_str("expiring"),
            Self::Exited(code) => write!(f, "exited {code}"),
            Self::Killed(signal) => write!(f, "killed {}", signal.as_raw()),
        }
    }
}

impl FromStr for Report {
    type Err = MalformedMessage;

    fn from_str(line: &str) -> Result<Self, MalformedMessage> {
        let report = match split_message(line) {
            ("started", Some(number)) => i32::try_from(number).ok().and_then(Pid::from_raw).map(Self::Started),
            ("stopped", Some(number)) => signal_from_number(number).map(Self::Stopped),
            ("stop-received", None) => Some(Self::StopReceived),
            ("expiring", None) => Some(Self::LeaseExpiring),
            ("exited", Some(number)) => u8::try_from(number).ok().map(Self::Exited),
            ("killed", Some(number)) => signal_from_number(number).map(Self::Killed),
            _ => None,
        };
        report.ok_or_else(|| MalformedMessage(line.to_owned()))
    }
}

/// The error for a line that is not a valid message.
#[derive(Debug)]
pub struct MalformedMessage(String);

impl fmt::Display for MalformedMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "malformed message: {:?}", self.0)
    }
}

fn split_message(line: &str) -> (&str, Option<u64>) {
    match line.split_once(' ') {
        Some((word, number)) => (word, number.parse().ok()),
        None => (line, None),
    }
}

fn signal_from_number(number: u64) -> Option<Signal> {
    i32::try_from(number).ok().and_then(Signal::from_named_raw)
}

/// Converts a moment to nanoseconds of `CLOCK_BOOTTIME`, which all processes on a machine share.
pub fn moment_to_nanos(moment: Moment) -> u64 {
    u64::try_from(moment.since(boot_moment()).as_nanos()).unwrap_or(u64::MAX)
}

/// The inverse of `moment_to_nanos`.
pub fn moment_from_nanos(nanos: u64) -> Moment {
    boot_moment().after(Duration::from_nanos(nanos))
}

fn boot_moment() -> Moment {
    struct ZeroTimeSource;
    impl TimeSource for ZeroTimeSource {
        fn boottime(&self) -> Duration {
            Duration::ZERO
        }
    }
    Clock::new(Arc::new(ZeroTimeSource)).now()
}

#[derive(Debug)]
pub struct MessageReceiver {
    lines: Lines<BufReader<pipe::Receiver>>,
}

impl MessageReceiver {
    fn new(pipe: pipe::Receiver) -> Self {
        Self { lines: BufReader::new(pipe).lines() }
    }

    /// Receives the next message. Returns `None` if the other side has closed the pipe or sent a malformed line. This
    /// method is cancel safe.
    pub async fn next<T: FromStr>(&mut self) -> Option<T> {
        let line = self.lines.next_line().await.ok()??;
        line.parse().ok()
    }
}

#[derive(Debug)]
pub struct MessageSender(File);

impl MessageSender {
    /// Puts `pipe` in non-blocking mode.
    fn new(pipe: OwnedFd) -> io::Result<Self> {
        let flags = fcntl_getfl(&pipe)?;
        fcntl_setfl(&pipe, flags | OFlags::NONBLOCK)?;
        Ok(Self(pipe.into()))
    }

    /// Sends a message. A line is short enough to be written atomically. If the pipe is full or has no reader, the
    /// message is dropped: correctness never depends on its delivery.
    pub fn send(&self, message: &impl fmt::Display) {
        let _ = (&self.0).write(format!("{message}\n").as_bytes());
    }
}

/// The pipes between `leasehold lock` and the reaper, as held by `leasehold lock`.
#[derive(Debug)]
pub struct ControlChannel {
    pub instructions: MessageSender,
    pub reports: MessageReceiver,
    pub reaper_pipes: ReaperPipes,
}

/// The reaper's ends of the pipes.
#[derive(Debug)]
pub struct ReaperPipes {
    instructions: io::PipeReader,
    reports: io::PipeWriter,
    connection: io::PipeReader,
    has_connection: bool,
}

impl ReaperPipes {
    /// Returns whether the command runs under `leasehold lock`, rather than under `leasehold chaos`.
    pub(crate) fn is_for_locks(&self) -> bool {
        self.has_connection
    }

    /// Returns the stdin to start the reaper with. It delivers the pipes, and `stdin` for the command.
    pub(crate) fn offer(&self, stdin: BorrowedFd<'_>) -> io::Result<Stdio> {
        os::offer_pipes(stdin, [self.instructions.as_fd(), self.reports.as_fd(), self.connection.as_fd()])
    }
}

/// Receives what [`ReaperPipes::offer`] has sent. Also returns the serialized connection settings.
pub(crate) fn open_pipes() -> io::Result<(MessageReceiver, MessageSender, Vec<u8>)> {
    let [instructions, reports, connection] = os::receive_pipes()?;
    let mut settings = Vec::new();
    File::from(connection).read_to_end(&mut settings)?;
    Ok((MessageReceiver::new(pipe::Receiver::from_owned_fd(instructions)?), MessageSender::new(reports)?, settings))
}

impl ControlChannel {
    /// Without a `connection`, the command holds no locks that the reaper would have to release.
    pub fn new(connection: Option<&ConnectionSettings>) -> io::Result<Self> {
        let (settings, has_connection) = (serde_json::to_vec(&connection)?, connection.is_some());
        let (connection, mut writer) = io::pipe()?;
        // A CA bundle can exceed the pipe's capacity, so the write may block until the reaper reads.
        std::thread::Builder::new().name("settings".to_owned()).spawn(move || writer.write_all(&settings))?;
        let (reaper_instructions, instructions) = io::pipe()?;
        let (reports, reaper_reports) = io::pipe()?;
        Ok(Self {
            instructions: MessageSender::new(instructions.into())?,
            reports: MessageReceiver::new(pipe::Receiver::from_owned_fd(reports.into())?),
            reaper_pipes: ReaperPipes {
                instructions: reaper_instructions,
                reports: reaper_reports,
                connection,
                has_connection,
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip() {
        let now = Clock::system().now();
        for instruction in [
            Instruction::Deadline(now),
            Instruction::Signal(Signal::HUP),
            Instruction::Stop(StopRequest { signal: Signal::TERM, is_for_group: false }),
            Instruction::Stop(StopRequest { signal: Signal::INT, is_for_group: true }),
            Instruction::Terminate(Duration::from_millis(500)),
        ] {
            assert_eq!(instruction.to_string().parse::<Instruction>().unwrap(), instruction);
        }
        let pid = Pid::from_raw(77).unwrap();
        for report in [
            Report::Started(pid),
            Report::Stopped(Signal::TTIN),
            Report::StopReceived,
            Report::LeaseExpiring,
            Report::Exited(255),
            Report::Killed(Signal::INT),
        ] {
            assert_eq!(report.to_string().parse::<Report>().unwrap(), report);
        }
    }

    #[test]
    fn malformed_messages_fail_to_parse() {
        for line in ["", "until", "until soon", "signal 9999", "end -1"] {
            assert!(line.parse::<Instruction>().is_err(), "{line}");
        }
        for line in ["", "started 0", "exited 256", "stopped", "expiring 1"] {
            assert!(line.parse::<Report>().is_err(), "{line}");
        }
    }
}
