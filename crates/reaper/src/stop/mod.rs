//! Decides when the processes of a job get which signal. This module reads no clock and makes no system call: it turns
//! events into actions, and tests.rs has a table of them.
//!
//! 1. A stop is SIGTERM, or a SIGINT, SIGQUIT or SIGHUP that ends the command. Programs also use those three to cancel
//!    a query, to dump their stacks or to reload, so one that the command survives changes nothing.
//! 2. The command gets the signal first, unless it was sent to every process ([`matcher`]). It is trusted to stop its
//!    children in order, as Celery and Terraform do.
//! 3. A shell does not: `sh -c 'cd x && job'` dies at once, and leaves the job running. So after a stop has ended the
//!    command, each orphan gets SIGTERM unless the stop has reached it ([`delivery`]). A stop never becomes SIGKILL,
//!    because its deadline belongs to its sender.
//! 4. All processes get SIGTERM and then SIGKILL if the command ends without a stop, if the lease is about to expire,
//!    or if `leasehold lock` requests it. If `leasehold lock` dies, they get SIGKILL at once.
//! 5. Any other signal is forwarded at once. Programs count such signals, for example to add a worker for each, and the
//!    witness cannot count.
//!
//! No state means that the job has ended. Only the kernel's `wait` decides that ([`crate::descendants`]).

use std::hash::Hash;
use std::time::Duration;

use leasehold_client::clock::Moment;
use rustix::process::Signal;

use crate::control::{Instruction, Report};
use crate::descendants::Backoff;
use crate::margins::SignalMargins;

mod delivery;
mod matcher;
#[cfg(test)]
mod tests;

use delivery::Deliveries;
use matcher::StopMatcher;

/// The delay between the command's exit and SIGTERM to the processes that it left behind. The last process of a
/// pipeline may still be writing its output.
const LEFTOVER_TERM_DELAY: Duration = Duration::from_millis(200);
/// The delay between SIGTERM and SIGKILL for leftover processes.
const LEFTOVER_KILL_DELAY: Duration = Duration::from_secs(1);
/// How often the witness is read while a request waits for it. Between two readings, the witness records a signal only
/// once, and requests that become due are forwarded together, so the kernel may merge them. This interval is therefore
/// well below the shortest gap between two requests that the [`matcher`] keeps apart.
const WITNESS_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long processes may outlive a stopped command, or SIGKILL, before they are reported.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    Instruction(Instruction),
    /// The [witness](crate::witness) has received this signal.
    Witnessed(Signal),
    CommandSuspended(Signal),
    /// `signal` has killed the command, or it has exited with 128 plus that number, as shells and the JVM do after
    /// their cleanup. `is_from_terminal` is set for SIGINT and SIGQUIT if the command had the terminal.
    CommandEnded {
        signal: Option<Signal>,
        is_from_terminal: bool,
    },
    /// Another child has exited, which may have orphaned its own.
    ChildExited,
    WrapperDied,
}

/// `P` identifies a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action<P> {
    Report(Report),
    /// Only while the command has not been reaped, because its pid can then be reused.
    SignalCommand(Signal),
    /// Signals the command's process group, under the same condition.
    SignalGroup(Signal),
    Signal(P, Signal),
    TerminateAll,
    KillAll,
    /// Prints the remaining processes.
    Notice(Notice),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Notice {
    Leftovers,
    Stopping,
    Survivors,
}

/// The processes of the job, which are read only when a decision needs them. If they cannot be read, the lists are
/// empty: that can delay a signal, but not end the wait for the job.
pub(crate) trait Job<P> {
    /// Returns all processes, with what matters for delivering `signal`.
    fn members(&self, signal: Signal) -> Vec<Member<P>>;
    /// Returns the processes whose parent has ended.
    fn orphans(&self) -> Vec<P>;
    fn has_witness(&self) -> bool;
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Member<P> {
    pub(crate) process: P,
    pub(crate) is_command: bool,
    /// Whether it is in the command's process group.
    pub(crate) is_in_group: bool,
    /// Whether it is in the control group of the reaper.
    pub(crate) shares_control_group: bool,
    pub(crate) ignores_signal: bool,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    Running,
    /// The command has ended. At this time, it is decided whether that was a stop.
    Draining(Moment),
    /// A stop has ended the command, and the remaining processes take as long as they need.
    Stopping {
        notice_at: Option<Moment>,
    },
    /// All processes have been sent SIGTERM, and get SIGKILL at this time.
    Terminating(Moment),
    Killing {
        notice_at: Option<Moment>,
    },
}

#[derive(Debug)]
pub(crate) struct StopMachine<P> {
    phase: Phase,
    /// The lease deadline.
    deadline: Moment,
    margins: SignalMargins,
    matcher: StopMatcher,
    deliveries: Deliveries<P>,
    has_command: bool,
    /// The signal that ended the command.
    fatal_signal: Option<Signal>,
    /// Never cleared: after SIGCONT, a background job that reads the terminal is suspended again before that is seen.
    was_suspended: bool,
    /// When to list the processes next, while stopping or killing.
    list_at: Moment,
    backoff: Backoff,
}

impl<P: Copy + Eq + Hash> StopMachine<P> {
    pub(crate) fn new(now: Moment, deadline: Moment, margins: SignalMargins) -> Self {
        Self {
            phase: Phase::Running,
            deadline,
            margins,
            matcher: StopMatcher::default(),
            deliveries: Deliveries::default(),
            has_command: true,
            fatal_signal: None,
            was_suspended: false,
            list_at: now,
            backoff: Backoff::default(),
        }
    }

    /// Handles an event. Call [`Self::on_time`] after all pending events: a new deadline may be among them.
    pub(crate) fn on_event(&mut self, event: Event, now: Moment, job: &impl Job<P>) -> Vec<Action<P>> {
        match event {
            Event::Instruction(Instruction::Deadline(deadline)) => {
                self.deadline = deadline;
                self.matcher.on_wrapper_alive(now);
            }
            Event::Instruction(Instruction::Signal(signal)) if self.has_command => {
                // These two would suspend each of the command's children that has no handler for them.
                let is_for_command = [Signal::TTIN, Signal::TTOU].contains(&signal);
                return vec![if is_for_command { Action::SignalCommand(signal) } else { Action::SignalGroup(signal) }];
            }
            Event::Instruction(Instruction::Signal(_)) => {}
            Event::Instruction(Instruction::Stop(request)) => {
                self.matcher.on_request(request, now, job.has_witness());
                return vec![Action::Report(Report::StopReceived)];
            }
            Event::Instruction(Instruction::Terminate(grace)) => return self.terminate(now, grace),
            Event::Witnessed(signal) => self.matcher.on_witnessed(signal),
            Event::CommandSuspended(signal) => {
                self.was_suspended = true;
                // `kill %1` sends SIGTERM and SIGCONT. The command resumes while the SIGTERM still waits for the witness,
                // reads the terminal, and is suspended again. `leasehold lock` must not follow it: it would never exit.
                if !self.matcher.has_request() {
                    return vec![Action::Report(Report::Stopped(signal))];
                }
            }
            Event::CommandEnded { signal, is_from_terminal } => {
                (self.has_command, self.fatal_signal) = (false, signal);
                if let Some(signal) = signal.filter(|_| is_from_terminal) {
                    self.deliveries.record_from_terminal(signal, job);
                }
                if matches!(self.phase, Phase::Running) {
                    self.phase = Phase::Draining(now.after(LEFTOVER_TERM_DELAY));
                }
                self.list_at = now;
            }
            Event::ChildExited => self.list_soon(now),
            Event::WrapperDied => self.kill(now),
        }
        Vec::new()
    }

    /// Returns the actions that are due.
    pub(crate) fn on_time(&mut self, now: Moment, job: &impl Job<P>) -> Vec<Action<P>> {
        let mut actions = Vec::new();
        while let Some(decision) = self.matcher.take_decision(now) {
            actions.extend(self.deliveries.deliver(decision, self.has_command, job));
            if self.has_command && self.was_suspended {
                actions.push(Action::SignalGroup(Signal::CONT));
            }
            self.list_soon(now);
        }
        let lease_left = self.deadline.since(now);
        if lease_left <= self.margins.sigterm && !self.is_terminating() {
            actions.push(Action::Report(Report::LeaseExpiring));
            actions.extend(self.terminate(now, self.margins.sigterm));
        }
        // A stop that was sent to every process can end the command before `leasehold lock` has reported it.
        let is_decided = !self.matcher.is_undecided();
        match self.phase {
            Phase::Draining(at) if now >= at && self.is_stopped() => {
                self.phase = Phase::Stopping { notice_at: Some(now.after(NOTICE_DELAY)) };
            }
            Phase::Draining(at) if now >= at && is_decided => {
                actions.push(Action::Notice(Notice::Leftovers));
                actions.extend(self.terminate(now, LEFTOVER_KILL_DELAY));
            }
            Phase::Stopping { notice_at: Some(at) } if now >= at => {
                self.phase = Phase::Stopping { notice_at: None };
                actions.push(Action::Notice(Notice::Stopping));
            }
            Phase::Killing { notice_at: Some(at) } if now >= at => {
                self.phase = Phase::Killing { notice_at: None };
                actions.push(Action::Notice(Notice::Survivors));
            }
            Phase::Terminating(at) if now >= at || lease_left <= self.margins.sigkill => self.kill(now),
            _ => {}
        }
        match self.phase {
            Phase::Stopping { .. } if now >= self.list_at && is_decided => {
                actions.extend(self.deliveries.signal_orphans(self.fatal_signal, job));
                self.list_at = now.after(self.backoff.next_delay());
            }
            Phase::Killing { .. } if now >= self.list_at => {
                actions.push(Action::KillAll);
                self.list_at = now.after(self.backoff.next_delay());
            }
            _ => {}
        }
        actions
    }

    /// Returns the time until [`Self::on_time`] may have something to do.
    pub(crate) fn next_delay(&self, now: Moment) -> Duration {
        let lease_left = self.deadline.since(now);
        let until_sigterm = lease_left.saturating_sub(self.margins.sigterm);
        let delay = match self.phase {
            Phase::Draining(at) if now < at => at.since(now).min(until_sigterm),
            Phase::Stopping { .. } if now < self.list_at => self.list_at.since(now).min(until_sigterm),
            Phase::Running | Phase::Draining(_) | Phase::Stopping { .. } => until_sigterm,
            Phase::Terminating(at) => at.since(now).min(lease_left.saturating_sub(self.margins.sigkill)),
            Phase::Killing { .. } => self.list_at.since(now),
        };
        if self.matcher.has_request() { delay.min(WITNESS_POLL_INTERVAL) } else { delay }
    }

    fn is_stopped(&self) -> bool {
        [Some(Signal::TERM), self.fatal_signal].into_iter().flatten().any(|signal| self.deliveries.was_sent(signal))
    }

    fn is_terminating(&self) -> bool {
        matches!(self.phase, Phase::Terminating(_) | Phase::Killing { .. })
    }

    /// Sends SIGTERM now and schedules SIGKILL after `grace`, unless termination has already begun.
    fn terminate(&mut self, now: Moment, grace: Duration) -> Vec<Action<P>> {
        if self.is_terminating() {
            return Vec::new();
        }
        self.phase = Phase::Terminating(now.after(grace));
        vec![Action::TerminateAll]
    }

    fn kill(&mut self, now: Moment) {
        if !matches!(self.phase, Phase::Killing { .. }) {
            self.phase = Phase::Killing { notice_at: Some(now.after(NOTICE_DELAY)) };
            self.list_soon(now);
        }
    }

    fn list_soon(&mut self, now: Moment) {
        (self.list_at, self.backoff) = (now, Backoff::default());
    }
}
