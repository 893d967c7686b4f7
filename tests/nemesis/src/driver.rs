//! Executes a fault plan: injects each fault when a lock enters the planned phase, monitors it, and heals it.

use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_testkit::clock::Moment;
use tokio::time::{MissedTickBehavior, interval};

use super::client::PhaseEvent;
use super::fault::{FaultScope, VictimRole};
use super::injection::{OngoingFault, Victim, choose_victim};
use super::node::log_tail;
use super::plan::{FaultPlan, FaultStep};
use super::print_progress;
use super::testbed::Testbed;

const TICK_INTERVAL: Duration = Duration::from_millis(5);
/// Must be shorter than the time that a node takes to fill a log segment.
const ARCHIVE_INTERVAL: Duration = Duration::from_millis(500);
/// How long a step waits for an available victim before it is skipped.
const VICTIM_WAIT_MAX: Duration = Duration::from_millis(2_500);
/// How long a step waits for a lock to enter its phase before the fault is injected anyway.
const PHASE_WAIT_MAX: Duration = Duration::from_millis(1_200);
/// Longest normal gap between two ticks. A longer gap means that the whole machine stalled, not just the driver.
const STALL_THRESHOLD: Duration = Duration::from_millis(400);
/// Number of violations above which the driver stops restarting nodes that exit unexpectedly.
const TOLERATED_VIOLATIONS_MAX: usize = 2;
/// Interval between progress messages during a long run.
const PROGRESS_REPORT_INTERVAL: Duration = Duration::from_secs(60);

/// A fault that was injected and healed.
#[derive(Debug, Clone)]
pub(super) struct CompletedFault {
    pub(super) step: FaultStep,
    pub(super) victim: Victim,
    pub(super) injection_window: (Moment, Moment),
    pub(super) healed_at: Moment,
    pub(super) notes: Vec<String>,
}

/// A step that is due but has not been injected yet.
struct PendingStep {
    step: FaultStep,
    due_at: Moment,
    /// When the clients were instructed to watch for the step's phase.
    phase_wait_start: Option<Moment>,
}

/// The result of executing a plan.
#[derive(Debug, Default)]
pub(super) struct PlanOutcome {
    pub(super) faults: Vec<CompletedFault>,
    pub(super) skipped_steps: Vec<String>,
    /// Intervals during which the machine stalled.
    pub(super) stalls: Vec<(Moment, Moment)>,
    pub(super) violations: Vec<String>,
}

pub(super) struct Driver<'a> {
    testbed: &'a mut Testbed,
    started_at: Moment,
    active_faults: Vec<OngoingFault>,
    pending_step: Option<PendingStep>,
    outcome: PlanOutcome,
}

impl<'a> Driver<'a> {
    pub(super) fn new(testbed: &'a mut Testbed) -> Self {
        let started_at = Moment::now();
        Self { testbed, started_at, active_faults: Vec::new(), pending_step: None, outcome: PlanOutcome::default() }
    }

    /// Runs until the plan is complete and all faults are healed.
    pub(super) async fn execute(mut self, plan: &FaultPlan) -> Result<PlanOutcome> {
        let mut steps = plan.steps.iter();
        let mut next = steps.next();
        let mut tick = interval(TICK_INTERVAL);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let [mut last_report, mut last_tick, mut last_archive] = [Moment::now(); 3];
        loop {
            self.detect_stall(last_tick);
            last_tick = Moment::now();
            let phase_event = tokio::select! {
                phase_event = self.testbed.phase_events.recv() => phase_event,
                _ = tick.tick() => None,
            };
            let elapsed_ms = u64::try_from(self.started_at.elapsed().as_millis())?;
            if self.pending_step.is_none()
                && let Some(step) = next.filter(|step| step.at_ms <= elapsed_ms)
            {
                self.pending_step =
                    Some(PendingStep { step: step.clone(), due_at: Moment::now(), phase_wait_start: None });
                next = steps.next();
            }
            self.inject_if_due(phase_event).await?;
            self.tick_active_faults().await?;
            if last_archive.elapsed() > ARCHIVE_INTERVAL {
                last_archive = Moment::now();
                self.testbed.archive_logs();
            }
            let is_finished = next.is_none() && self.pending_step.is_none() && self.active_faults.is_empty();
            if elapsed_ms >= plan.duration_ms && is_finished {
                return Ok(self.outcome);
            }
            if last_report.elapsed() > PROGRESS_REPORT_INTERVAL {
                last_report = Moment::now();
                self.report_progress(plan);
            }
        }
    }

    /// Records a stall if too much time has passed since the last tick. Assumes that the driver's own work in a tick is
    /// brief.
    fn detect_stall(&mut self, last_tick: Moment) {
        let now = Moment::now();
        if now.duration_since(last_tick) > STALL_THRESHOLD {
            self.outcome.stalls.push((last_tick, now));
        }
    }

    fn report_progress(&self, plan: &FaultPlan) {
        let grants: u64 = self.testbed.clients.iter().map(super::client::ClientProcess::grant_count).sum();
        let (elapsed, total) = (self.started_at.elapsed().as_secs(), plan.duration_ms / 1_000);
        print_progress(&format!("{elapsed} of {total} s: {} faults, {grants} grants", self.outcome.faults.len()));
    }

    async fn inject_if_due(&mut self, phase_event: Option<PhaseEvent>) -> Result<()> {
        let Some(mut pending) = self.pending_step.take() else { return Ok(()) };
        let Some(victim) = choose_victim(self.testbed, &pending.step, &self.active_faults) else {
            if pending.due_at.elapsed() > VICTIM_WAIT_MAX {
                let (fault, role) = (pending.step.fault, pending.step.role);
                self.outcome.skipped_steps.push(format!("{fault} of {role}: no process had that role"));
            } else {
                self.pending_step = Some(pending);
            }
            return Ok(());
        };
        let Some(watching_since) = pending.phase_wait_start else {
            self.watch_phase(&pending.step, victim);
            pending.phase_wait_start = Some(Moment::now());
            self.pending_step = Some(pending);
            return Ok(());
        };
        let phase_reached = phase_event.is_some_and(|(client, phase)| {
            phase == pending.step.phase && (pending.step.role != VictimRole::Client || victim == Victim::Client(client))
        });
        if !phase_reached && watching_since.elapsed() <= PHASE_WAIT_MAX {
            self.pending_step = Some(pending);
            return Ok(());
        }
        let step = &pending.step;
        let active = OngoingFault::inject(self.testbed, step, victim).await;
        let active = active.with_context(|| format!("cannot inject {} on {victim}", step.fault))?;
        let FaultStep { fault, role, phase, .. } = step;
        let seconds = self.started_at.elapsed().as_secs_f64();
        let notes: String = active.notes.iter().map(|note| format!(", {note}")).collect();
        print_progress(&format!("{seconds:>8.3} s  {fault} of {role} ({victim}), aimed at {phase}{notes}"));
        self.active_faults.push(active);
        Ok(())
    }

    fn watch_phase(&mut self, step: &FaultStep, victim: Victim) {
        // Discard events left over from an earlier step.
        while self.testbed.phase_events.try_recv().is_ok() {}
        match victim {
            Victim::Client(number) => self.testbed.client(number).watch_phase(step.phase),
            _ => self.testbed.clients.iter_mut().for_each(|client| client.watch_phase(step.phase)),
        }
    }

    async fn tick_active_faults(&mut self) -> Result<()> {
        let mut index = 0;
        while index < self.active_faults.len() {
            self.active_faults[index].tick(self.testbed).await?;
            if !self.active_faults[index].is_ready_to_heal() {
                index += 1;
                continue;
            }
            let mut active = self.active_faults.remove(index);
            let healed = active.heal(self.testbed).await;
            healed.with_context(|| format!("{} of {} cannot be healed", active.step.fault, active.victim))?;
            self.outcome.violations.append(&mut active.violations);
            let OngoingFault { step, victim, injection_window, notes, .. } = active;
            let healed_at = Moment::now();
            self.outcome.faults.push(CompletedFault { step, victim, injection_window, healed_at, notes });
        }
        self.check_unexpected_exits()
    }

    /// Records a violation for each process that exited without a fault causing it, and restarts the process.
    fn check_unexpected_exits(&mut self) -> Result<()> {
        for id in self.testbed.node_ids() {
            let is_under_fault = self.active_faults.iter().any(|active| {
                let is_victim = active.victim == Victim::Node(id) || active.victim == Victim::AllNodes;
                is_victim && matches!(active.step.fault.scope(), FaultScope::Process | FaultScope::Cluster)
            });
            if is_under_fault {
                continue;
            }
            if let Some(status) = self.testbed.node(id).poll_exit() {
                let output = log_tail(self.testbed.node(id));
                self.outcome.violations.push(format!("node {id} ended by itself: {status}:\n{output}"));
                if self.outcome.violations.len() <= TOLERATED_VIOLATIONS_MAX {
                    self.testbed.start_node(id)?;
                }
            }
        }
        for client in &mut self.testbed.clients {
            if client.pid().is_some()
                && let Some(status) = client.try_wait()?
            {
                let number = client.number();
                self.outcome.violations.push(format!("client {number} ended by itself: {status}"));
                client.kill()?;
                client.start()?;
            }
        }
        Ok(())
    }
}
