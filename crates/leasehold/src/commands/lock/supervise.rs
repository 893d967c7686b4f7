//! Supervises a command that runs under a lock, through its reaper.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use leasehold_cli::connection::ConnectionSettings;
use leasehold_cli::exit::Failure;
use leasehold_cli::output::{print_notice, printable};
use leasehold_cli::signals::{Signals, exit_code};
use leasehold_client::clock::{Clock, Moment};
use leasehold_client::{Loss, MultiGuard};
use rustix::process::{Pid, Signal, getpid, set_child_subreaper};
use tokio::process::Child;
use tokio::time::{MissedTickBehavior, interval};

use super::environment::Environment;
use super::terminal::{StopAction, Terminal};
use crate::commands::lock_format::loss_reason_text;
use crate::reaper::control::{ControlChannel, Instruction, MessageSender, ReaperEnds, Report};
use crate::reaper::{ReaperArgs, SignalMargins, descendants, release_standard_streams};

/// How long a command may take to end after the cluster said that the lock is lost. Another holder may have the lock
/// already.
const LOCK_LOST_KILL_DELAY: Duration = Duration::from_millis(500);
/// How often the reaper is told when the lease ends.
const DEADLINE_UPDATE_INTERVAL: Duration = Duration::from_millis(100);
/// How long killing may take if the reaper cannot do it.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// The locks that the command runs under.
pub(super) struct HeldLocks<'a> {
    /// The locks, in words.
    pub(super) description: &'a str,
    pub(super) guard: &'a MultiGuard,
    pub(super) ttl: Duration,
}

/// How a command ended.
#[derive(Debug)]
pub(super) enum CommandOutcome {
    /// It ended by itself, or by a signal (128 + its number). `is_stop_requested` tells whether this process was told to end
    /// meanwhile.
    Exited { code: u8, is_stop_requested: bool },
    /// A signal ended it that was for this process, too. `told` tells whether this process got it: a command that has
    /// the terminal gets Ctrl-C alone.
    Signaled { signal: Signal, was_received: bool, is_stop_requested: bool },
    /// It was ended because the lock was lost, or was about to be.
    Lost(String),
}

/// Runs the command to its end. No descendant of it is left afterwards.
pub(super) async fn supervise(
    command: &[OsString],
    environment: &Environment,
    connection: &ConnectionSettings,
    held_locks: &HeldLocks<'_>,
    signals: &mut Signals,
) -> Result<CommandOutcome, Failure> {
    let failed = |error: io::Error| {
        Failure::internal(format!("cannot start the command's supervisor process (reaper): {error}"))
    };
    // If the reaper dies, its descendants become children of this process. Some containers refuse that.
    let _best_effort = set_child_subreaper(Some(getpid()));
    let mut job_signals = Signals::listen_for_forwarded()?;
    let ControlChannel { instructions, mut reports, reaper_ends } = ControlChannel::new(connection).map_err(failed)?;
    let mut supervisor = Supervisor::new(held_locks, instructions);
    let mut reaper = supervisor.start_reaper(&reaper_ends, command, environment).map_err(failed)?;
    let mut reaper_ends = Some(reaper_ends);
    let mut deadline_ticker = interval(DEADLINE_UPDATE_INTERVAL.min(held_locks.ttl / 30).max(Duration::from_millis(5)));
    deadline_ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // The loss is looked at before the clock. A lost lease has no time left, and then the reason for the loss
            // would not be told.
            biased;
            report = reports.next() => match report {
                Some(report) => {
                    // The reaper has opened its ends. From now on the pipe of reports ends when the reaper does.
                    reaper_ends = None;
                    supervisor.handle_report(report);
                }
                None => break,
            },
            // Before the first report, the end of the pipe does not tell of the reaper's end.
            _ = reaper.wait(), if reaper_ends.is_some() => break,
            signal = signals.next() => supervisor.handle_stop_signal(signal),
            signal = job_signals.next() => supervisor.handle_job_signal(signal),
            loss = held_locks.guard.lost(), if !supervisor.is_lock_lost => supervisor.handle_loss(&loss),
            _ = deadline_ticker.tick() => supervisor.update_deadline(),
        }
    }
    drop(reaper_ends);
    while let Some(report) = reports.next().await {
        supervisor.handle_report(report);
    }
    // A service manager signals all processes of a service, and the command may have ended first.
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => supervisor.handle_stop_signal(signal),
            signal = job_signals.next() => supervisor.record_signal(signal),
            () = std::future::ready(()) => break,
        }
    }
    supervisor.finish(reaper).await
}

/// The state of a running command.
struct Supervisor<'a> {
    held_locks: &'a HeldLocks<'a>,
    instructions: MessageSender,
    terminal: Option<Terminal>,
    /// The command has the terminal whenever this job is in the foreground.
    shares_terminal: bool,
    clock: Clock,
    margins: SignalMargins,
    /// The end of the lease, as the reaper knows it.
    deadline: Moment,
    process_group: Option<Pid>,
    exit_code: Option<u8>,
    /// This signal has ended it.
    killed_by: Option<Signal>,
    /// Ctrl-C or Ctrl-\ has ended it, and it had the terminal.
    was_interrupted: bool,
    /// The signals that this process got.
    received_signals: Vec<Signal>,
    /// A signal told this process to end.
    is_stop_requested: bool,
    /// Why the lock is lost, or is about to be.
    loss_reason: Option<String>,
    /// The lock is lost already.
    is_lock_lost: bool,
    /// The lease has ended, and the reaper has not ended the command. Something must have stopped the reaper.
    is_overdue: bool,
}

impl<'a> Supervisor<'a> {
    fn new(held_locks: &'a HeldLocks<'a>, instructions: MessageSender) -> Self {
        let (clock, margins) = (Clock::system(), SignalMargins::from_ttl(held_locks.ttl));
        let deadline = clock.now().after(held_locks.guard.deadline_left());
        Self {
            held_locks,
            instructions,
            terminal: Terminal::open_controlling(),
            shares_terminal: false,
            clock,
            margins,
            deadline,
            process_group: None,
            exit_code: None,
            killed_by: None,
            was_interrupted: false,
            received_signals: Vec::new(),
            is_stop_requested: false,
            loss_reason: None,
            is_lock_lost: false,
            is_overdue: false,
        }
    }

    /// Call this on the main thread: the reaper gets its parent-death signal when the thread ends, not the process.
    fn start_reaper(
        &mut self,
        reaper_ends: &ReaperEnds,
        command: &[OsString],
        environment: &Environment,
    ) -> io::Result<Child> {
        let wrapper_group = self.terminal.as_ref().and_then(Terminal::group_to_lend_from);
        self.shares_terminal = wrapper_group.is_some();
        let mut reaper = ReaperArgs::command(reaper_ends, self.deadline, self.margins, wrapper_group, command)?;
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

    fn handle_report(&mut self, report: Report) {
        match report {
            Report::Started(group) => {
                self.process_group = Some(group);
                if let Some(terminal) = &mut self.terminal
                    && self.shares_terminal
                {
                    terminal.record_lent_to(group);
                }
            }
            Report::Stopped(stop_signal) => self.handle_command_stopped(stop_signal),
            Report::Expiring => self.handle_expiring(),
            Report::Exited(code) => {
                self.exit_code = Some(code);
                self.reclaim_terminal();
            }
            Report::Killed(signal) => {
                self.exit_code = Some(exit_code(signal));
                self.killed_by = Some(signal);
                let has_terminal = self.terminal.as_ref().is_some_and(Terminal::is_lent);
                self.was_interrupted = has_terminal && [Signal::INT, Signal::QUIT].contains(&signal);
                self.reclaim_terminal();
            }
        }
    }

    fn handle_command_stopped(&mut self, stop_signal: Signal) {
        let (Some(terminal), Some(group)) = (&mut self.terminal, self.process_group) else { return };
        if terminal.handle_command_stopped(group, stop_signal) == StopAction::Resume {
            self.instructions.send(&Instruction::Signal(Signal::CONT));
        }
    }

    fn record_signal(&mut self, signal: Signal) {
        if !self.received_signals.contains(&signal) {
            self.received_signals.push(signal);
        }
    }

    /// Passes on a signal that ends most programs.
    fn handle_stop_signal(&mut self, signal: Signal) {
        // Many programs reload their settings on HUP.
        self.is_stop_requested |= signal != Signal::HUP;
        self.record_signal(signal);
        self.instructions.send(&Instruction::Signal(signal));
    }

    fn handle_job_signal(&mut self, signal: Signal) {
        self.received_signals.push(signal);
        // This job may be in the foreground again.
        if signal == Signal::CONT
            && self.shares_terminal
            && let (Some(terminal), Some(group), None) = (&mut self.terminal, self.process_group, self.exit_code)
        {
            terminal.lend_to(group);
        }
        self.instructions.send(&Instruction::Signal(signal));
    }

    fn update_deadline(&mut self) {
        let now = self.clock.now();
        if self.loss_reason.is_none() {
            self.deadline = now.after(self.held_locks.guard.deadline_left());
            self.instructions.send(&Instruction::Deadline(self.deadline));
        }
        if self.deadline.since(now) <= self.margins.kill / 2 {
            self.is_overdue = true;
            // Kill first, and print afterwards: printing may block. This also holds below.
            descendants::send_sigkill_to_all();
            self.handle_expiring();
        }
    }

    fn handle_loss(&mut self, loss: &Loss) {
        self.is_lock_lost = true;
        if matches!(loss, Loss::Expired) && self.loss_reason.is_some() {
            // The loss was expected, and the user knows of it.
            return;
        }
        let grace = match loss {
            Loss::Expired => Duration::ZERO,
            Loss::Ended { .. } | Loss::SessionEnded { .. } | Loss::Closed => LOCK_LOST_KILL_DELAY,
        };
        // Names the lost locks if there are several.
        let lost: Vec<String> = self.held_locks.guard.lost_locks().into_iter().map(|(name, _)| name).collect();
        let is_partial = !lost.is_empty() && lost.len() < self.held_locks.guard.grants().len();
        let prefix = if is_partial { format!("{}: ", printable(&lost.join(", "))) } else { String::new() };
        self.deadline = self.deadline.min(self.clock.now().after(grace + self.margins.kill));
        self.instructions.send(&Instruction::Deadline(self.deadline));
        self.instructions.send(&Instruction::Terminate(grace));
        self.record_loss(format!("{prefix}{}", loss_reason_text(loss)));
    }

    fn handle_expiring(&mut self) {
        if self.loss_reason.is_none() {
            self.record_loss("its lease cannot be renewed in time".to_owned());
        }
    }

    fn record_loss(&mut self, reason: String) {
        print_notice(&format!("leasehold: losing {}: {reason}; stopping the command", self.held_locks.description));
        self.loss_reason = Some(reason);
    }

    fn reclaim_terminal(&mut self) {
        if let Some(terminal) = &mut self.terminal {
            terminal.reclaim(self.loss_reason.is_some());
        }
    }

    /// The reaper has ended. All its descendants have ended, too, unless the reaper was killed.
    async fn finish(mut self, mut reaper: Child) -> Result<CommandOutcome, Failure> {
        let status = reaper.wait().await;
        if self.is_overdue || !status.as_ref().is_ok_and(std::process::ExitStatus::success) {
            descendants::kill_until_none_left(KILL_TIMEOUT).await;
        }
        self.reclaim_terminal();
        let was_received = self.killed_by.is_some_and(|signal| self.received_signals.contains(&signal));
        let shared_signal = self.killed_by.filter(|_| was_received || self.was_interrupted);
        let is_stop_requested = self.is_stop_requested || self.was_interrupted;
        match (self.loss_reason, shared_signal, self.exit_code, status) {
            (Some(reason), ..) => Ok(CommandOutcome::Lost(reason)),
            (None, Some(signal), ..) => Ok(CommandOutcome::Signaled { signal, was_received, is_stop_requested }),
            (None, None, Some(code), _) => Ok(CommandOutcome::Exited { code, is_stop_requested }),
            (None, None, None, Ok(status)) => Err(Failure::internal(format!(
                "the command was stopped because its supervisor process (reaper) exited: {status}"
            ))),
            (None, None, None, Err(error)) => {
                Err(Failure::internal(format!("cannot wait for the command's supervisor process (reaper): {error}")))
            }
        }
    }
}
