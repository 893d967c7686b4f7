//! Delivers a stop to the command's processes, so that each gets one signal.
//!
//! The command gets the signal first, and is trusted to stop its children in order, as Celery and Terraform do. A
//! shell does not: `sh -c 'cd x && job'` dies at once, and leaves the job running. So each process whose parent has
//! ended takes the place of the command, and gets SIGTERM unless the stop has already reached it. Nothing here sends
//! SIGKILL, because the deadline belongs to whoever sent the stop.

use leasehold_cli_support::os::{self, Process, ProcessEntry};
use leasehold_client::clock::Moment;
use rustix::process::{Pid, Signal, getpgid, getpid, kill_process, kill_process_group};

use crate::control::StopRequest;
use crate::descendants;
use crate::stop_matcher::{Decision, StopMatcher};
use crate::witness::Witness;

/// The signals that `leasehold lock` turns into a [`StopRequest`].
const STOP_SIGNALS: [Signal; 4] = [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT];

pub(crate) struct Stops {
    /// The command's pid, which is also its process group id.
    command_pid: Pid,
    has_command_exited: bool,
    /// The signal that killed the command.
    killed_by: Option<Signal>,
    witness: Option<Witness>,
    matcher: StopMatcher,
    /// The signal of the latest stop.
    signal: Option<Signal>,
    /// The processes that the latest stop has reached.
    reached: Vec<Process>,
}

impl Stops {
    /// Start the witness only after the command. Otherwise it could receive a signal that the command has missed.
    pub(crate) fn new(command_pid: Pid, witness: Option<Witness>) -> Self {
        let (matcher, reached) = (StopMatcher::default(), Vec::new());
        Self { command_pid, has_command_exited: false, killed_by: None, witness, matcher, signal: None, reached }
    }

    pub(crate) fn on_request(&mut self, request: StopRequest, now: Moment) {
        self.matcher.on_request(request, now, self.witness.is_some());
    }

    /// Records that the terminal has sent `signal` to the command's process group.
    pub(crate) fn on_interrupted(&mut self, signal: Signal) {
        let reached = self.processes().filter(|process| self.is_in_group(*process)).collect();
        self.record_stop(signal, reached);
    }

    pub(crate) fn on_wrapper_alive(&mut self, now: Moment) {
        self.matcher.on_wrapper_alive(now);
    }

    pub(crate) fn on_command_exited(&mut self, killed_by: Option<Signal>) {
        (self.has_command_exited, self.killed_by) = (true, killed_by);
    }

    /// Records that another child has been reaped. If something has killed the witness, all signals are forwarded.
    pub(crate) fn on_child_exited(&mut self, pid: Pid) {
        self.witness.take_if(|witness| witness.pid() == pid);
    }

    /// Returns whether a stop may have begun that has not been delivered yet.
    pub(crate) fn is_undecided(&self) -> bool {
        self.matcher.is_undecided()
    }

    /// Returns whether a stop has ended the command. SIGHUP counts only if it killed the command, because many
    /// programs use it to reload their settings.
    pub(crate) fn has_ended_command(&self) -> bool {
        let is_stop = |signal| signal != Signal::HUP || self.killed_by == Some(signal);
        self.has_command_exited && self.signal.is_some_and(is_stop)
    }

    /// Delivers the requests that can be decided by now.
    pub(crate) fn poll(&mut self, now: Moment) {
        let received = self.witness.as_ref().map(Witness::received).unwrap_or_default();
        if STOP_SIGNALS.iter().any(|signal| received.contains(*signal)) {
            STOP_SIGNALS.into_iter().filter(|signal| received.contains(*signal)).for_each(|signal| {
                self.matcher.on_witnessed(signal);
            });
            self.stop_witness();
            self.witness = Witness::start();
        }
        while let Some(decision) = self.matcher.take_decision(now) {
            self.deliver(decision);
        }
        // The reaper exits when it has no child left.
        if self.has_command_exited && self.witness.is_some() && self.entries().is_empty() {
            self.stop_witness();
        }
    }

    pub(crate) fn stop_witness(&mut self) {
        if let Some(witness) = self.witness.take() {
            witness.stop();
        }
    }

    /// Sends SIGTERM to each process whose parent has ended, unless the stop has reached it.
    pub(crate) fn signal_orphans(&mut self) {
        let entries = self.entries();
        let has_parent = |entry: &ProcessEntry| entries.iter().any(|other| other.process.pid == entry.parent);
        for orphan in entries.iter().filter(|entry| !has_parent(entry)).map(|entry| entry.process) {
            if !self.reached.contains(&orphan) {
                self.reached.push(orphan);
                descendants::send_sigterm(orphan);
            }
        }
    }

    /// Returns the command's processes.
    pub(crate) fn processes(&self) -> impl Iterator<Item = Process> + use<> {
        self.entries().into_iter().map(|entry| entry.process)
    }

    fn entries(&self) -> Vec<ProcessEntry> {
        let mut entries = descendants::entries(getpid(), Some(self.command_pid));
        entries.retain(|entry| Some(entry.process.pid) != self.witness.as_ref().map(Witness::pid));
        entries
    }

    fn is_in_group(&self, process: Process) -> bool {
        getpgid(Some(process.pid)) == Ok(self.command_pid)
    }

    fn deliver(&mut self, decision: Decision) {
        let (request, mut reached) = match decision {
            Decision::Forward(request) => (request, Vec::new()),
            // systemd misses a process that has moved to another control group, as a snap does when it starts.
            Decision::Broadcast(request) => {
                (request, self.processes().filter(|process| os::shares_control_group(process.pid)).collect())
            }
        };
        let StopRequest { signal, is_for_group } = request;
        let is_command = |process: &Process| process.pid == self.command_pid;
        let is_target = |process: &Process| if is_for_group { self.is_in_group(*process) } else { is_command(process) };
        let targets: Vec<Process> =
            self.processes().filter(|process| is_target(process) && !reached.contains(process)).collect();
        if !self.has_command_exited && !reached.iter().any(is_command) {
            // This needs no process table, and misses no child that is just being forked. The pid cannot be reused
            // until the command has been reaped.
            let send = if is_for_group { kill_process_group } else { kill_process };
            let _has_just_exited = send(self.command_pid, signal);
        } else {
            for target in &targets {
                let _is_not_permitted = target.send_signal(signal);
            }
        }
        reached.extend(targets);
        self.record_stop(signal, reached);
    }

    fn record_stop(&mut self, signal: Signal, mut reached: Vec<Process>) {
        // With `SendSIGHUP=yes`, systemd sends SIGHUP right after SIGTERM. That is not a further stop.
        if signal == Signal::HUP && self.signal.is_some_and(|earlier| earlier != Signal::HUP) {
            return;
        }
        // A shell starts background jobs with SIGINT and SIGQUIT ignored, so they still need SIGTERM.
        let is_handled =
            |process: &Process| os::ignored_signals(process.pid).is_some_and(|mask| !mask.contains(signal));
        reached.retain(|process| signal == Signal::TERM || is_handled(process));
        (self.signal, self.reached) = (Some(signal), reached);
    }
}
