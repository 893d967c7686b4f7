//! Supervises a command that runs under a lock. The command is started by the reaper, a helper process that kills it
//! and its descendants before the lease expires.

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};
use leasehold_client::{Loss, MultiGuard};
use leasehold_command_connection::settings::ConnectionSettings;
use leasehold_command_io::exit::Failure;
use leasehold_command_io::output::{format_duration, print_notice, sanitize};
use leasehold_command_io::signals::{Signals, exit_code};
use leasehold_os as os;
use leasehold_reaper::control::{ControlChannel, Instruction, MessageSender, ReaperPipes, Report, StopRequest};
use leasehold_reaper::descendants::Descendants;
use leasehold_reaper::{ReaperArgs, SignalMargins, detach_stdio};
use rustix::process::{Pid, Signal};
use tokio::process::Child;
use tokio::time::{MissedTickBehavior, interval};

use super::environment::Environment;
use super::terminal::{StopAction, Terminal};
use crate::args::SignalArgs;
use crate::lock_format::loss_reason_text;

/// The delay between SIGTERM and SIGKILL after the cluster has reported the lock as lost. It is short because another
/// client may already hold the lock.
const LOCK_LOST_KILL_DELAY: Duration = Duration::from_millis(500);
/// How often the lease deadline is sent to the reaper. A short TTL shortens the interval.
const DEADLINE_UPDATE_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct HeldLocks<'a> {
    /// Names the locks in messages.
    pub(super) description: &'a str,
    pub(super) guard: &'a MultiGuard,
    pub(super) ttl: Duration,
    pub(super) max_hold: Option<Duration>,
}

#[derive(Debug)]
pub(super) enum CommandOutcome {
    /// The command exited, or was killed by a signal (code 128 + the signal number). `is_stop_requested` is set if this
    /// process received a termination signal other than SIGHUP in the meantime.
    Exited { code: u8, is_stop_requested: bool },
    /// The command was killed by a signal that was also meant for this process, its wrapper. `reached_wrapper` is false
    /// if only the command received the signal, as happens with Ctrl-C while the command has the terminal.
    Signaled { signal: Signal, reached_wrapper: bool, is_stop_requested: bool },
    /// The command was terminated because a lock was lost or about to be lost.
    LockLost(String),
}

/// Runs the command, and returns only once none of its processes is left, however long that takes.
pub(super) async fn supervise(
    command: &[OsString],
    environment: &Environment,
    connection: &ConnectionSettings,
    held_locks: &HeldLocks<'_>,
    signals: &mut Signals,
    signal_args: SignalArgs,
) -> Result<CommandOutcome, Failure> {
    let failed = |error| Failure::internal(format!("cannot start the command's supervisor process (reaper): {error}"));
    // Adopt the reaper's descendants if it dies.
    os::become_subreaper();
    let mut forwarded_signals = Signals::for_forwarding()?;
    let ControlChannel { instructions, mut reports, reaper_pipes } =
        ControlChannel::new(Some(connection)).map_err(failed)?;
    let mut supervisor = Supervisor::new(held_locks, instructions, signal_args);
    let mut reaper = supervisor.start_reaper(&reaper_pipes, command, environment).map_err(failed)?;
    let mut reaper_pipes = Some(reaper_pipes);
    let mut deadline_ticker = interval(DEADLINE_UPDATE_INTERVAL.min(held_locks.ttl / 30).max(Duration::from_millis(5)));
    deadline_ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // Poll for a loss before the deadline ticker. A lost lease has no time left, so the ticker would report an
            // expiry instead of the real reason.
            biased;
            // A signal precedes the reports, which could otherwise suspend this process before it has seen `kill %1`.
            signal = signals.next() => supervisor.handle_termination_signal(signal),
            report = reports.next() => match report {
                Some(report) => {
                    // The first report shows that the reaper has opened its pipe ends. Close our copies of them, so
                    // that the report pipe reaches EOF when the reaper exits.
                    reaper_pipes = None;
                    supervisor.handle_report(report);
                }
                None => break,
            },
            // Until the first report, this process holds the write end too, so the reaper's exit does not cause an EOF.
            _ = reaper.wait(), if reaper_pipes.is_some() => break,
            signal = forwarded_signals.next() => supervisor.handle_forwarded_signal(signal),
            loss = held_locks.guard.lost(), if !supervisor.is_lock_lost => supervisor.handle_loss(&loss),
            _ = deadline_ticker.tick() => supervisor.update_deadline(),
        }
    }
    drop(reaper_pipes);
    while let Some(report) = reports.next().await {
        supervisor.handle_report(report);
    }
    // Drain pending signals: a service manager signals all processes of a service, and the command may have exited
    // first.
    loop {
        tokio::select! {
            biased;
            signal = signals.next() => supervisor.handle_termination_signal(signal),
            signal = forwarded_signals.next() => supervisor.record_signal(signal),
            () = std::future::ready(()) => break,
        }
    }
    supervisor.finish(reaper).await
}

/// The state of a running command.
struct Supervisor<'a> {
    held_locks: &'a HeldLocks<'a>,
    to_reaper: MessageSender,
    signal_args: SignalArgs,
    started_at: Moment,
    terminal: Option<Terminal>,
    /// Whether the command gets the terminal whenever this job is in the foreground.
    shares_terminal: bool,
    clock: Clock,
    margins: SignalMargins,
    /// The latest lease deadline. The reaper gets [`Self::reaper_deadline`].
    deadline: Moment,
    process_group: Option<Pid>,
    exit_code: Option<u8>,
    /// The signal that killed the command.
    killed_by: Option<Signal>,
    /// Whether the command was killed by SIGINT or SIGQUIT while it had the terminal.
    was_interrupted: bool,
    /// Each kind of signal that this process has received, once.
    received_signals: Vec<Signal>,
    /// Whether this process received a termination signal other than SIGHUP.
    is_stop_requested: bool,
    /// The number of [`Instruction::Stop`] that the reaper has not acknowledged.
    stops_in_flight: usize,
    /// Why the command is being terminated: a lock is lost or about to be lost, or the maximum hold has passed.
    loss_reason: Option<String>,
    /// Set once a lock is lost or about to be lost. The deadline then no longer advances.
    is_deadline_final: bool,
    /// Whether a lock has actually been lost.
    is_lock_lost: bool,
    /// Whether the reaper was still running well after it should have sent SIGKILL to the command. This suggests that
    /// the reaper itself is suspended.
    is_reaper_overdue: bool,
}

impl<'a> Supervisor<'a> {
    fn new(held_locks: &'a HeldLocks<'a>, to_reaper: MessageSender, signal_args: SignalArgs) -> Self {
        let (clock, margins) = (Clock::system(), SignalMargins::from_ttl(held_locks.ttl));
        let deadline = clock.now().after(held_locks.guard.deadline_left());
        Self {
            held_locks,
            to_reaper,
            signal_args,
            started_at: clock.now(),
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
            stops_in_flight: 0,
            loss_reason: None,
            is_deadline_final: false,
            is_lock_lost: false,
            is_reaper_overdue: false,
        }
    }

    /// Spawns the reaper. Must be called on the main thread: the reaper receives its parent-death signal when the
    /// spawning thread exits, not when the process does.
    fn start_reaper(
        &mut self,
        reaper_ends: &ReaperPipes,
        command: &[OsString],
        environment: &Environment,
    ) -> io::Result<Child> {
        let wrapper_group = self.terminal.as_ref().and_then(Terminal::interactive_group);
        self.shares_terminal = wrapper_group.is_some();
        let deadline = self.reaper_deadline();
        let mut reaper = ReaperArgs::command(reaper_ends, deadline, self.margins, wrapper_group, command, io::stdin())?;
        for (name, value) in &environment.0 {
            match value {
                Some(value) => reaper.env(name, value),
                None => reaper.env_remove(name),
            };
        }
        let reaper = ReaperArgs::spawn(reaper)?;
        detach_stdio();
        Ok(reaper)
    }

    fn handle_report(&mut self, report: Report) {
        match report {
            Report::Started(group) => {
                self.process_group = Some(group);
                if let Some(terminal) = &mut self.terminal
                    && self.shares_terminal
                {
                    terminal.record_foreground(group);
                }
            }
            Report::Stopped(stop_signal) => self.handle_command_stopped(stop_signal),
            Report::StopReceived => self.stops_in_flight = self.stops_in_flight.saturating_sub(1),
            // The reaper cannot distinguish the end of the maximum hold from that of the lease.
            Report::LeaseExpiring if self.passed_max_hold(self.clock.now()).is_some() => {
                self.check_max_hold(self.clock.now())
            }
            Report::LeaseExpiring => self.handle_lease_expiring(),
            Report::Exited(code) => {
                self.exit_code = Some(code);
                self.reclaim_terminal();
            }
            Report::Killed(signal) => {
                self.exit_code = Some(exit_code(signal));
                self.killed_by = Some(signal);
                let has_terminal = self.terminal.as_ref().is_some_and(Terminal::is_held_by_command);
                self.was_interrupted = has_terminal && [Signal::INT, Signal::QUIT].contains(&signal);
                self.reclaim_terminal();
            }
        }
    }

    fn handle_command_stopped(&mut self, stop_signal: Signal) {
        // The fallbacks stop the command just before they kill it. A stop resumes it.
        if self.is_reaper_overdue || self.stops_in_flight > 0 {
            return;
        }
        let (Some(terminal), Some(group)) = (&mut self.terminal, self.process_group) else { return };
        if terminal.handle_command_stopped(group, stop_signal) == StopAction::Resume {
            self.to_reaper.send(&Instruction::Signal(Signal::CONT));
        }
    }

    fn record_signal(&mut self, signal: Signal) {
        if !self.received_signals.contains(&signal) {
            self.received_signals.push(signal);
        }
    }

    /// Forwards a termination signal to the command.
    fn handle_termination_signal(&mut self, signal: Signal) {
        // SIGHUP is not a stop request, because many programs use it to reload their settings.
        self.is_stop_requested |= signal != Signal::HUP;
        self.record_signal(signal);
        // Programs such as Celery and Terraform stop their children in order, which needs them alive.
        let is_for_group = signal != Signal::TERM || self.signal_args.signal_group;
        self.stops_in_flight += 1;
        self.to_reaper.send(&Instruction::Stop(StopRequest { signal, is_for_group }));
    }

    fn handle_forwarded_signal(&mut self, signal: Signal) {
        self.record_signal(signal);
        // After SIGCONT this job may be in the foreground again. If so, give the terminal back to the command.
        if signal == Signal::CONT
            && self.shares_terminal
            && let (Some(terminal), Some(group), None) = (&mut self.terminal, self.process_group, self.exit_code)
        {
            terminal.move_to_foreground(group);
        }
        self.to_reaper.send(&Instruction::Signal(signal));
    }

    /// Returns the lease deadline, or an earlier one at which the reaper sends SIGTERM as the maximum hold passes. The
    /// limit then applies even while this process is suspended.
    fn reaper_deadline(&self) -> Moment {
        let limit =
            self.held_locks.max_hold.map(|max_hold| self.started_at.after(max_hold).after(self.margins.sigterm));
        limit.map_or(self.deadline, |limit| limit.min(self.deadline))
    }

    fn update_deadline(&mut self) {
        let now = self.clock.now();
        if !self.is_deadline_final {
            self.deadline = now.after(self.held_locks.guard.deadline_left());
            self.to_reaper.send(&Instruction::Deadline(self.reaper_deadline()));
            self.check_max_hold(now);
        }
        if self.deadline.since(now) <= self.margins.sigkill / 2 {
            self.is_reaper_overdue = true;
            Descendants::new(self.process_group).kill_all();
            self.handle_lease_expiring();
        }
    }

    /// The lease is not in danger, so the command gets as long to stop as when the lease is about to expire. The
    /// lease is still renewed, so a process that cannot be killed keeps the lock.
    fn check_max_hold(&mut self, now: Moment) {
        if let Some(max_hold) = self.passed_max_hold(now).filter(|_| self.loss_reason.is_none()) {
            let SignalMargins { sigterm, sigkill } = self.margins;
            self.to_reaper.send(&Instruction::Terminate(sigterm.saturating_sub(sigkill)));
            self.record_loss(format!("its maximum hold of {} has passed", format_duration(max_hold)));
        }
    }

    fn passed_max_hold(&self, now: Moment) -> Option<Duration> {
        self.held_locks.max_hold.filter(|max_hold| now.since(self.started_at) >= *max_hold)
    }

    fn handle_loss(&mut self, loss: &Loss) {
        self.is_lock_lost = true;
        if std::mem::replace(&mut self.is_deadline_final, true) && matches!(loss, Loss::Expired) {
            // The expiry was anticipated and has already been reported.
            return;
        }
        let grace = match loss {
            Loss::Expired => Duration::ZERO,
            Loss::Ended { .. } | Loss::SessionEnded { .. } | Loss::Closed => LOCK_LOST_KILL_DELAY,
        };
        // If only some of the locks were lost, name them.
        let lost: Vec<String> = self.held_locks.guard.lost_locks().into_iter().map(|(name, _)| name).collect();
        let is_partial = !lost.is_empty() && lost.len() < self.held_locks.guard.grants().len();
        let prefix = if is_partial { format!("{}: ", sanitize(&lost.join(", "))) } else { String::new() };
        self.deadline = self.deadline.min(self.clock.now().after(grace + self.margins.sigkill));
        self.to_reaper.send(&Instruction::Deadline(self.reaper_deadline()));
        self.to_reaper.send(&Instruction::Terminate(grace));
        self.record_loss(format!("{prefix}{}", loss_reason_text(loss)));
    }

    fn handle_lease_expiring(&mut self) {
        self.is_deadline_final = true;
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

    /// Waits for the reaper and determines the outcome. If the reaper failed or is overdue, first kills any remaining
    /// descendants.
    async fn finish(mut self, mut reaper: Child) -> Result<CommandOutcome, Failure> {
        let status = reaper.wait().await;
        if self.is_reaper_overdue || !status.as_ref().is_ok_and(std::process::ExitStatus::success) {
            Descendants::new(self.process_group).kill_and_reap_all().await;
        }
        self.reclaim_terminal();
        let reached_wrapper = self.killed_by.is_some_and(|signal| self.received_signals.contains(&signal));
        let shared_signal = self.killed_by.filter(|_| reached_wrapper || self.was_interrupted);
        let is_stop_requested = self.is_stop_requested || self.was_interrupted;
        match (self.loss_reason, shared_signal, self.exit_code, status) {
            (Some(reason), ..) => Ok(CommandOutcome::LockLost(reason)),
            (None, Some(signal), ..) => Ok(CommandOutcome::Signaled { signal, reached_wrapper, is_stop_requested }),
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
