//! Decides which processes get a signal, so that each gets only one for each stop.

use std::collections::HashSet;

use rustix::process::Signal;

use super::matcher::Decision;
use super::{Action, Job, Member};
use crate::control::StopRequest;

/// Records which processes have received which of the signals that can stop a job.
#[derive(Debug)]
pub(super) struct Deliveries<P> {
    /// Each signal that was sent to the job, with the processes that it has reached and that do not ignore it.
    reached: Vec<(Signal, HashSet<P>)>,
}

impl<P> Default for Deliveries<P> {
    fn default() -> Self {
        Self { reached: Vec::new() }
    }
}

impl<P: Copy + Eq + std::hash::Hash> Deliveries<P> {
    pub(super) fn was_sent(&self, signal: Signal) -> bool {
        self.reached.iter().any(|(sent, _)| *sent == signal)
    }

    /// Forwards a signal to those of its targets that its sender has not signaled.
    pub(super) fn deliver(&mut self, decision: Decision, has_command: bool, job: &impl Job<P>) -> Vec<Action<P>> {
        let (Decision::Forward(request) | Decision::Broadcast(request)) = decision;
        let StopRequest { signal, is_for_group } = request;
        // systemd misses a process that has moved to another control group, as a snap does when it starts.
        let has_signal = |member: &Member<P>| decision == Decision::Broadcast(request) && member.shares_control_group;
        let is_target = |member: &Member<P>| if is_for_group { member.is_in_group } else { member.is_command };
        let members = job.members(signal);
        let command_has_signal = members.iter().any(|member| member.is_command && has_signal(member));
        let actions = match (has_command && !command_has_signal, is_for_group) {
            // These need no listing, and miss no child that is just being forked.
            (true, true) => vec![Action::SignalGroup(signal)],
            (true, false) => vec![Action::SignalCommand(signal)],
            (false, _) => {
                let targets = members.iter().filter(|member| is_target(member) && !has_signal(member));
                targets.map(|member| Action::Signal(member.process, signal)).collect()
            }
        };
        if signal == Signal::TERM {
            // A further SIGTERM is a new stop, which every orphan gets once more.
            self.reached.clear();
        }
        self.record(signal, members.iter().filter(|member| is_target(member) || has_signal(member)));
        actions
    }

    /// Records that the terminal has sent `signal` to the command's process group.
    pub(super) fn record_from_terminal(&mut self, signal: Signal, job: &impl Job<P>) {
        self.record(signal, job.members(signal).iter().filter(|member| member.is_in_group));
    }

    fn record<'a>(&mut self, signal: Signal, members: impl Iterator<Item = &'a Member<P>>)
    where
        P: 'a,
    {
        // A shell starts background jobs with SIGINT and SIGQUIT ignored, so they still need SIGTERM.
        let reached = members.filter(|member| signal == Signal::TERM || !member.ignores_signal);
        self.processes_reached_by(signal).extend(reached.map(|member| member.process));
    }

    fn processes_reached_by(&mut self, signal: Signal) -> &mut HashSet<P> {
        let index = self.reached.iter().position(|(sent, _)| *sent == signal).unwrap_or_else(|| {
            self.reached.push((signal, HashSet::new()));
            self.reached.len() - 1
        });
        &mut self.reached[index].1
    }

    /// Sends SIGTERM to each process whose parent has ended, unless SIGTERM or the `fatal` signal that ended the
    /// command has reached it. Any other signal was a reload or a dump.
    pub(super) fn signal_orphans(&mut self, fatal: Option<Signal>, job: &impl Job<P>) -> Vec<Action<P>> {
        let is_stop = |signal: Signal| signal == Signal::TERM || Some(signal) == fatal;
        let mut actions = Vec::new();
        for orphan in job.orphans() {
            let is_reached = self.reached.iter().any(|(sent, reached)| is_stop(*sent) && reached.contains(&orphan));
            if !is_reached {
                self.processes_reached_by(Signal::TERM).insert(orphan);
                actions.push(Action::Signal(orphan, Signal::TERM));
            }
            // A suspended process handles its signal, whoever has sent it, only after SIGCONT.
            if self.processes_reached_by(Signal::CONT).insert(orphan) {
                actions.push(Action::Signal(orphan, Signal::CONT));
            }
        }
        actions
    }
}
