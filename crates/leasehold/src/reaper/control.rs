//! The messages between `leasehold lock` and its reaper: lines of text over two pipes.
//!
//! `leasehold lock` makes both pipes and keeps both ends of each. The reaper opens the ends that it needs under
//! `/proc/PID/fd`, or asks for them ([`super::hand_over`]). So no process inherits a pipe, in particular not the
//! command, and no `unsafe` code is needed to pass descriptors on. When `leasehold lock` ends in any way, the pipe of
//! orders ends, too.
//!
//! A third pipe carries the connection settings once. They contain credentials, which must not be on a command line.

use std::fmt;
use std::fs::File;
use std::io::{self, Read as _, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use leasehold_cli::connection::ConnectionSettings;
use leasehold_client::clock::{Clock, Moment, TimeSource};
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};
use rustix::process::{Pid, Signal};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::unix::pipe;

use super::{OWN_BINARY, hand_over};

/// An order to the reaper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    /// The lease lasts until then. No process of the command may be left at that moment.
    Until(Moment),
    /// Pass this signal on to the command's process group.
    Signal(Signal),
    /// End all processes: TERM now, KILL after this time.
    End(Duration),
}

/// A report of the reaper.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Report {
    /// The command runs, in a process group of this number.
    Started(Pid),
    /// The command was stopped by this signal.
    Stopped(Signal),
    /// The lease is about to end, so the reaper ends all processes.
    Expiring,
    /// The command has ended with this exit code.
    Exited(u8),
    /// This signal has ended the command.
    Killed(Signal),
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Until(moment) => write!(f, "until {}", nanos(*moment)),
            Self::Signal(signal) => write!(f, "signal {}", signal.as_raw()),
            Self::End(grace) => write!(f, "end {}", grace.as_millis()),
        }
    }
}

impl FromStr for Order {
    type Err = Garbled;

    fn from_str(line: &str) -> Result<Self, Garbled> {
        let order = match parts(line) {
            ("until", Some(number)) => Some(Self::Until(moment(number))),
            ("signal", Some(number)) => signal(number).map(Self::Signal),
            ("end", Some(number)) => Some(Self::End(Duration::from_millis(number))),
            _ => None,
        };
        order.ok_or_else(|| Garbled(line.to_owned()))
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started(pid) => write!(f, "started {}", pid.as_raw_nonzero()),
            Self::Stopped(signal) => write!(f, "stopped {}", signal.as_raw()),
            Self::Expiring => f.write_str("expiring"),
            Self::Exited(code) => write!(f, "exited {code}"),
            Self::Killed(signal) => write!(f, "killed {}", signal.as_raw()),
        }
    }
}

impl FromStr for Report {
    type Err = Garbled;

    fn from_str(line: &str) -> Result<Self, Garbled> {
        let report = match parts(line) {
            ("started", Some(number)) => i32::try_from(number).ok().and_then(Pid::from_raw).map(Self::Started),
            ("stopped", Some(number)) => signal(number).map(Self::Stopped),
            ("expiring", None) => Some(Self::Expiring),
            ("exited", Some(number)) => u8::try_from(number).ok().map(Self::Exited),
            ("killed", Some(number)) => signal(number).map(Self::Killed),
            _ => None,
        };
        report.ok_or_else(|| Garbled(line.to_owned()))
    }
}

/// A line that is not a message.
#[derive(Debug)]
pub(crate) struct Garbled(String);

impl fmt::Display for Garbled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "malformed message: {:?}", self.0)
    }
}

fn parts(line: &str) -> (&str, Option<u64>) {
    match line.split_once(' ') {
        Some((word, number)) => (word, number.parse().ok()),
        None => (line, None),
    }
}

fn signal(number: u64) -> Option<Signal> {
    i32::try_from(number).ok().and_then(Signal::from_named_raw)
}

/// A moment in a form that other processes understand: nanoseconds of `CLOCK_BOOTTIME`, which is the same for all
/// processes of a machine.
pub(crate) fn nanos(moment: Moment) -> u64 {
    u64::try_from(moment.since(origin()).as_nanos()).unwrap_or(u64::MAX)
}

/// The moment that another process sent.
pub(crate) fn moment(nanos: u64) -> Moment {
    origin().after(Duration::from_nanos(nanos))
}

fn origin() -> Moment {
    struct Origin;
    impl TimeSource for Origin {
        fn boottime(&self) -> Duration {
            Duration::ZERO
        }
    }
    Clock::new(Arc::new(Origin)).now()
}

/// The receiving end.
#[derive(Debug)]
pub(crate) struct Incoming {
    lines: Lines<BufReader<pipe::Receiver>>,
}

impl Incoming {
    fn new(pipe: pipe::Receiver) -> Self {
        Self { lines: BufReader::new(pipe).lines() }
    }

    /// Receives the next message. It is `None` when the other side has ended or sends something else. Dropping the
    /// future loses no message.
    pub(crate) async fn next<T: FromStr>(&mut self) -> Option<T> {
        let line = self.lines.next_line().await.ok()??;
        line.parse().ok()
    }
}

/// The sending end.
#[derive(Debug)]
pub(crate) struct Outgoing(File);

impl Outgoing {
    /// Writes to `pipe` never wait.
    fn new(pipe: OwnedFd) -> io::Result<Self> {
        let flags = fcntl_getfl(&pipe)?;
        fcntl_setfl(&pipe, flags | OFlags::NONBLOCK)?;
        Ok(Self(pipe.into()))
    }

    /// Sends a message. A line always fits into a pipe at once. If the pipe is full or has no reader, the message is
    /// lost; nothing that must happen depends on a message.
    pub(crate) fn send(&self, message: &impl fmt::Display) {
        let _ = (&self.0).write(format!("{message}\n").as_bytes());
    }
}

/// The ends of `leasehold lock`, and those that the reaper must open.
#[derive(Debug)]
pub(crate) struct Channel {
    pub(crate) orders: Outgoing,
    pub(crate) reports: Incoming,
    /// The ends that the reaper opens for itself.
    pub(crate) theirs: Theirs,
}

/// They stay open until the reaper has opened them.
#[derive(Debug)]
pub(crate) struct Theirs {
    orders: io::PipeReader,
    reports: io::PipeWriter,
    connection: io::PipeReader,
}

impl Theirs {
    /// What the reaper finds them by: files, or a name to ask for all of them.
    pub(crate) fn places(&self) -> io::Result<Vec<String>> {
        // The kernel hides these files if it runs a program that its user may not read.
        if File::open(OWN_BINARY).is_ok() {
            let numbers = [self.orders.as_raw_fd(), self.reports.as_raw_fd(), self.connection.as_raw_fd()];
            return Ok(numbers.map(|number| format!("/proc/{}/fd/{number}", std::process::id())).into());
        }
        Ok(vec![hand_over::offer([
            self.orders.try_clone()?.into(),
            self.reports.try_clone()?.into(),
            self.connection.try_clone()?.into(),
        ])?])
    }
}

/// Opens what [`Theirs::places`] named. Also returns the serialized connection settings.
pub(crate) fn open(places: &[String]) -> io::Result<(Incoming, Outgoing, Vec<u8>)> {
    let [orders, reports, connection] = match places {
        [orders, reports, connection] => {
            [File::open(orders)?, File::options().write(true).open(reports)?, File::open(connection)?]
                .map(OwnedFd::from)
        }
        [name] => hand_over::take(name)?,
        _ => return Err(io::Error::other("--pipe takes three paths or one socket name")),
    };
    let mut settings = Vec::new();
    File::from(connection).read_to_end(&mut settings)?;
    Ok((Incoming::new(pipe::Receiver::from_owned_fd(orders)?), Outgoing::new(reports)?, settings))
}

impl Channel {
    pub(crate) fn new(connection: &ConnectionSettings) -> io::Result<Self> {
        let settings = serde_json::to_vec(connection)?;
        let (their_connection, mut writer) = io::pipe()?;
        // A CA bundle can exceed the pipe's capacity, so the write may block until the reaper reads.
        std::thread::Builder::new().name("settings".to_owned()).spawn(move || writer.write_all(&settings))?;
        let (their_orders, orders) = io::pipe()?;
        let (reports, their_reports) = io::pipe()?;
        Ok(Self {
            orders: Outgoing::new(orders.into())?,
            reports: Incoming::new(pipe::Receiver::from_owned_fd(reports.into())?),
            theirs: Theirs { orders: their_orders, reports: their_reports, connection: their_connection },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_read_as_they_were_written() {
        let now = Clock::system().now();
        for order in [Order::Until(now), Order::Signal(Signal::HUP), Order::End(Duration::from_millis(500))] {
            assert_eq!(order.to_string().parse::<Order>().unwrap(), order);
        }
        let pid = Pid::from_raw(77).unwrap();
        for report in [
            Report::Started(pid),
            Report::Stopped(Signal::TTIN),
            Report::Expiring,
            Report::Exited(255),
            Report::Killed(Signal::INT),
        ] {
            assert_eq!(report.to_string().parse::<Report>().unwrap(), report);
        }
    }

    #[test]
    fn nonsense_is_nothing() {
        for line in ["", "until", "until soon", "signal 9999", "end -1"] {
            assert!(line.parse::<Order>().is_err(), "{line}");
        }
        for line in ["", "started 0", "exited 256", "stopped", "expiring 1"] {
            assert!(line.parse::<Report>().is_err(), "{line}");
        }
    }
}
