//! Supervises a command that runs under a lock, through its reaper.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use leasehold_cli::connection::ConnectionSettings;
use leasehold_cli::exit::Failure;
use leasehold_cli::output::{note, printable};
use leasehold_cli::signals::{Signals, exit_code};
use leasehold_client::clock::{Clock, Moment};
use leasehold_client::{Loss, MultiGuard};
use rustix::process::{Pid, Signal, getpid, set_child_subreaper};
use tokio::process::Child;
use tokio::time::{MissedTickBehavior, interval};

use super::environment::Environment;
use super::terminal::{Stop, Terminal};
use crate::reaper::control::{Channel, Order, Outgoing, Report, Theirs};
use crate::reaper::{Margins, ReaperArgs, descendants, release_standard_streams};
use crate::verbs::locks::why_text;

/// How long a command may take to end after the cluster said that the lock is lost. Another holder may have the lock
/// already.
const GONE_GRACE: Duration = Duration::from_millis(500);
/// How often the reaper is told when the lease ends.
const TELL_EVERY: Duration = Duration::from_millis(100);
/// How long killing may take if the reaper cannot do it.
const SWEEP_MAX: Duration = Duration::from_secs(10);

/// The locks that the command runs under.
pub(super) struct Subject<'a> {
    /// The locks, in words.
    pub(super) title: &'a str,
    pub(super) guard: &'a MultiGuard,
    pub(super) ttl: Duration,
}

/// How a command ended.
#[derive(Debug)]
pub(super) enum Ending {
    /// It ended by itself, or by a signal (128 + its number). `is_over` tells whether this process was told to end
    /// meanwhile.
    Exited { code: u8, is_over: bool },
    /// A signal ended it that was for this process, too. `told` tells whether this process got it: a command that has
    /// the terminal gets Ctrl-C alone.
    Signalled { signal: Signal, told: bool, is_over: bool },
    /// It was ended because the lock was lost, or was about to be.
    Lost(String),
}

/// Runs the command to its end. No descendant of it is left afterwards.
pub(super) async fn supervise(
    command: &[OsString],
    environment: &Environment,
    connection: &ConnectionSettings,
    subject: &Subject<'_>,
    signals: &mut Signals,
) -> Result<Ending, Failure> {
    let failed = |error: io::Error| {
        Failure::internal(format!("cannot start the command's supervisor process (reaper): {error}"))
    };
    // If the reaper dies, its descendants become children of this process. Some containers refuse that.
    let _refused = set_child_subreaper(Some(getpid()));
    let mut job = Signals::for_a_command()?;
    let Channel { orders, mut reports, theirs } = Channel::new(connection).map_err(failed)?;
    let mut watch = Watch::new(subject, orders);
    let mut reaper = watch.start_reaper(&theirs, command, environment).map_err(failed)?;
    let mut theirs = Some(theirs);
    let mut tell = interval(TELL_EVERY.min(subject.ttl / 30).max(Duration::from_millis(5)));
    tell.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // The loss is looked at before the clock. A lost lease has no time left, and then the reason for the loss
            // would not be told.
            biased;
            report = reports.next() => match report {
                Some(report) => {
                    // The reaper has opened its ends. From now on the pipe of reports ends when the reaper does.
                    theirs = None;
                    watch.take_in(report);
                }
                None => break,
            },
            // Before the first report, the end of the pipe does not tell of the reaper's end.
            _ = reaper.wait(), if theirs.is_some() => break,
            signal = signals.next() => watch.told(signal),
            signal = job.next() => watch.job_signal(signal),
            loss = subject.guard.lost(), if !watch.is_gone => watch.lose(&loss),
            _ = tell.tick() => watch.look_at_the_clock(),
        }
    }
    drop(theirs);
    while let Some(report) = reports.next().await {
        watch.take_in(report);
    }
    // A service manager signals all processes of a service, and the command may have ended first.
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => watch.told(signal),
            signal = job.next() => watch.hear(signal),
            () = std::future::ready(()) => break,
        }
    }
    watch.end(reaper).await
}

/// The state of a running command.
struct Watch<'a> {
    subject: &'a Subject<'a>,
    orders: Outgoing,
    terminal: Option<Terminal>,
    /// The command has the terminal whenever this job is in the foreground.
    direct: bool,
    clock: Clock,
    margins: Margins,
    /// The end of the lease, as the reaper knows it.
    until: Moment,
    group: Option<Pid>,
    exited: Option<u8>,
    /// This signal has ended it.
    killed: Option<Signal>,
    /// Ctrl-C or Ctrl-\ has ended it, and it had the terminal.
    interrupted: bool,
    /// The signals that this process got.
    heard: Vec<Signal>,
    /// A signal told this process to end.
    is_over: bool,
    /// Why the lock is lost, or is about to be.
    lost: Option<String>,
    /// The lock is lost already.
    is_gone: bool,
    /// The lease has ended, and the reaper has not ended the command. Something must have stopped the reaper.
    overdue: bool,
}

impl<'a> Watch<'a> {
    fn new(subject: &'a Subject<'a>, orders: Outgoing) -> Self {
        let (clock, margins) = (Clock::system(), Margins::of(subject.ttl));
        let until = clock.now().after(subject.guard.deadline_left());
        Self {
            subject,
            orders,
            terminal: Terminal::controlling(),
            direct: false,
            clock,
            margins,
            until,
            group: None,
            exited: None,
            killed: None,
            interrupted: false,
            heard: Vec::new(),
            is_over: false,
            lost: None,
            is_gone: false,
            overdue: false,
        }
    }

    /// Call this on the main thread: the reaper gets its parent-death signal when the thread ends, not the process.
    fn start_reaper(&mut self, theirs: &Theirs, command: &[OsString], environment: &Environment) -> io::Result<Child> {
        let home = self.terminal.as_ref().and_then(Terminal::to_give);
        self.direct = home.is_some();
        let mut reaper = ReaperArgs::command(theirs, self.until, self.margins, home, command)?;
        for (name, value) in &environment.0 {
            match value {
                Some(value) => reaper.env(name, value),
                None => reaper.env_remove(name),
            };
        }
        let reaper = reaper.spawn()?;
        release_standard_streams();
        Ok(reaper)
    }

    fn take_in(&mut self, report: Report) {
        match report {
            Report::Started(group) => {
                self.group = Some(group);
                if let Some(terminal) = &mut self.terminal
                    && self.direct
                {
                    terminal.is_taken_by(group);
                }
            }
            Report::Stopped(by) => self.stopped(by),
            Report::Expiring => self.running_out(),
            Report::Exited(code) => {
                self.exited = Some(code);
                self.take_terminal_back();
            }
            Report::Killed(signal) => {
                self.exited = Some(exit_code(signal));
                self.killed = Some(signal);
                let has_terminal = self.terminal.as_ref().is_some_and(Terminal::is_given);
                self.interrupted = has_terminal && [Signal::INT, Signal::QUIT].contains(&signal);
                self.take_terminal_back();
            }
        }
    }

    fn stopped(&mut self, by: Signal) {
        let (Some(terminal), Some(group)) = (&mut self.terminal, self.group) else { return };
        if terminal.stopped(group, by) == Stop::GoOn {
            self.orders.send(&Order::Signal(Signal::CONT));
        }
    }

    fn hear(&mut self, signal: Signal) {
        if !self.heard.contains(&signal) {
            self.heard.push(signal);
        }
    }

    /// Passes on a signal that ends most programs.
    fn told(&mut self, signal: Signal) {
        // Many programs reload their settings on HUP.
        self.is_over |= signal != Signal::HUP;
        self.hear(signal);
        self.orders.send(&Order::Signal(signal));
    }

    fn job_signal(&mut self, signal: Signal) {
        self.heard.push(signal);
        // This job may be in the foreground again.
        if signal == Signal::CONT
            && self.direct
            && let (Some(terminal), Some(group), None) = (&mut self.terminal, self.group, self.exited)
        {
            terminal.give(group);
        }
        self.orders.send(&Order::Signal(signal));
    }

    fn look_at_the_clock(&mut self) {
        let now = self.clock.now();
        if self.lost.is_none() {
            self.until = now.after(self.subject.guard.deadline_left());
            self.orders.send(&Order::Until(self.until));
        }
        if self.until.since(now) <= self.margins.kill / 2 {
            self.overdue = true;
            // Kill first, and print afterwards: printing may block. This also holds below.
            descendants::kill();
            self.running_out();
        }
    }

    fn lose(&mut self, loss: &Loss) {
        self.is_gone = true;
        if matches!(loss, Loss::Expired) && self.lost.is_some() {
            // The loss was expected, and the user knows of it.
            return;
        }
        let grace = match loss {
            Loss::Expired => Duration::ZERO,
            Loss::Ended { .. } | Loss::SessionEnded { .. } | Loss::Closed => GONE_GRACE,
        };
        // Names the lost locks if there are several.
        let lost: Vec<String> = self.subject.guard.lost_locks().into_iter().map(|(name, _)| name).collect();
        let some = !lost.is_empty() && lost.len() < self.subject.guard.grants().len();
        let which = if some { format!("{}: ", printable(&lost.join(", "))) } else { String::new() };
        self.until = self.until.min(self.clock.now().after(grace + self.margins.kill));
        self.orders.send(&Order::Until(self.until));
        self.orders.send(&Order::End(grace));
        self.losing(format!("{which}{}", why_text(loss)));
    }

    fn running_out(&mut self) {
        if self.lost.is_none() {
            self.losing("its lease cannot be renewed in time".to_owned());
        }
    }

    fn losing(&mut self, why: String) {
        note(&format!("leasehold: losing {}: {why}; stopping the command", self.subject.title));
        self.lost = Some(why);
    }

    fn take_terminal_back(&mut self) {
        if let Some(terminal) = &mut self.terminal {
            terminal.take_back(self.lost.is_some());
        }
    }

    /// The reaper has ended. All its descendants have ended, too, unless the reaper was killed.
    async fn end(mut self, mut reaper: Child) -> Result<Ending, Failure> {
        let status = reaper.wait().await;
        if self.overdue || !status.as_ref().is_ok_and(std::process::ExitStatus::success) {
            descendants::kill_all(SWEEP_MAX).await;
        }
        self.take_terminal_back();
        let told = self.killed.is_some_and(|signal| self.heard.contains(&signal));
        let shared = self.killed.filter(|_| told || self.interrupted);
        let is_over = self.is_over || self.interrupted;
        match (self.lost, shared, self.exited, status) {
            (Some(why), ..) => Ok(Ending::Lost(why)),
            (None, Some(signal), ..) => Ok(Ending::Signalled { signal, told, is_over }),
            (None, None, Some(code), _) => Ok(Ending::Exited { code, is_over }),
            (None, None, None, Ok(status)) => Err(Failure::internal(format!(
                "the command was stopped because its supervisor process (reaper) exited: {status}"
            ))),
            (None, None, None, Err(error)) => {
                Err(Failure::internal(format!("cannot wait for the command's supervisor process (reaper): {error}")))
            }
        }
    }
}
