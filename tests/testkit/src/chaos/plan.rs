//! What is done to whom and when: all of it follows from the seed and from the cells that were not hit yet.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use super::coverage::{Coverage, CoverageCell};
use super::fault::{ChaosFault, FaultScope, VictimRole};
use super::phase::Phase;

/// One fault of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultStep {
    /// When, counted from the first grant of the run.
    pub at_ms: u64,
    /// What.
    pub fault: ChaosFault,
    /// To whom.
    pub role: VictimRole,
    /// It is injected when a lock comes into this phase, or a little later if none does.
    pub phase: Phase,
    /// How long it lasts.
    pub duration_ms: u64,
    /// What else it needs to know follows from this.
    pub seed: u64,
}

/// The faults of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultPlan {
    /// In the order of their times.
    pub steps: Vec<FaultStep>,
    /// When the last one is over and healing begins.
    pub duration_ms: u64,
    /// The cluster begins at the first format level.
    pub start_at_first_level: bool,
    /// Snapshots are taken often and the log behind them is thrown away, so that nodes are brought up by snapshots.
    pub small_logs: bool,
}

/// From one fault to the next while they come alone.
const FAULT_GAP_MS: u64 = 700;
/// Faults that overlap begin this long after one another.
const OVERLAP_OFFSET_MS: (u64, u64) = (250, 1_500);
/// Of all runs without demands, one in so many throws its logs away.
const SMALL_LOGS_ONE_IN: u32 = 5;
/// Share of a run in which faults come alone; then they overlap.
const SEQUENTIAL_SHARE: f64 = 0.5;

impl FaultPlan {
    /// No fault at all, for so long.
    #[must_use]
    pub fn empty(duration: Duration) -> Self {
        let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self { steps: Vec::new(), duration_ms, start_at_first_level: false, small_logs: false }
    }

    /// Draws the faults among those that `can` be brought, for so long.
    #[must_use]
    pub fn generate(
        seed: u64,
        duration: Duration,
        coverage: &Coverage,
        is_allowed: impl Fn(ChaosFault) -> bool,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let mut planned = coverage.clone();
        let mut plan = Self {
            steps: Vec::new(),
            duration_ms,
            start_at_first_level: false,
            small_logs: random.random_ratio(1, SMALL_LOGS_ONE_IN),
        };
        let mut at_ms = 300;
        while at_ms + FAULT_GAP_MS < duration_ms {
            let remaining_ms = duration_ms - at_ms;
            let fits =
                |fault| is_allowed(fault) && duration_range_ms(fault).0 <= remaining_ms && can_append(&plan, fault);
            let Some(cell) = choose_initial_level_raise(&mut random, &planned, &plan, &fits)
                .or_else(|| choose_least_hit_cell(&mut random, &planned, fits))
            else {
                break;
            };
            let (shortest, longest) = duration_range_ms(cell.fault);
            let step = FaultStep {
                at_ms,
                fault: cell.fault,
                role: cell.role,
                phase: cell.phase,
                duration_ms: random.random_range(shortest..=longest.min(remaining_ms.max(shortest))),
                seed: random.random(),
            };
            plan.start_at_first_level |= step.fault == ChaosFault::LevelRaise;
            // What is aimed at is most likely hit, and so is much of the rest of its row.
            for phase in Phase::ALL {
                if phase == cell.phase || !cell.fault.is_instantaneous() {
                    planned.record_hit(CoverageCell { phase, ..cell });
                }
            }
            let is_sequential =
                (at_ms as f64) < duration_ms as f64 * SEQUENTIAL_SHARE || step.fault.scope() == FaultScope::Cluster;
            at_ms += if is_sequential {
                step.duration_ms + FAULT_GAP_MS
            } else {
                random.random_range(OVERLAP_OFFSET_MS.0..=OVERLAP_OFFSET_MS.1)
            };
            plan.steps.push(step);
        }
        plan
    }
}

/// A level can be raised once, and before that the workload can do little: so that comes first or not at all.
fn can_append(plan: &FaultPlan, fault: ChaosFault) -> bool {
    fault != ChaosFault::LevelRaise || plan.steps.is_empty()
}

/// What can come first only would hardly ever come: every other run begins with it while it was never hit.
fn choose_initial_level_raise(
    random: &mut StdRng,
    planned: &Coverage,
    plan: &FaultPlan,
    is_allowed: &impl Fn(ChaosFault) -> bool,
) -> Option<CoverageCell> {
    if !plan.steps.is_empty() || random.random() {
        return None;
    }
    let missing = planned.missing(|fault| fault == ChaosFault::LevelRaise && is_allowed(fault));
    missing.choose(random).copied()
}

/// Among the cells that were hit least often.
fn choose_least_hit_cell(
    random: &mut StdRng,
    planned: &Coverage,
    is_allowed: impl Fn(ChaosFault) -> bool,
) -> Option<CoverageCell> {
    let cells: Vec<CoverageCell> = Coverage::cells().filter(|cell| is_allowed(cell.fault)).collect();
    let least = cells.iter().map(|cell| planned.hits(*cell)).min()?;
    let candidates: Vec<CoverageCell> = cells.into_iter().filter(|cell| planned.hits(*cell) == least).collect();
    candidates.choose(random).copied()
}

/// Shortest and longest time that a fault lasts, in ms: wide enough to matter, short enough for many of them.
fn duration_range_ms(fault: ChaosFault) -> (u64, u64) {
    match fault {
        ChaosFault::PauseShort => (200, 800),
        ChaosFault::DiskPause => (500, 5_000),
        ChaosFault::PauseLong => (2_400, 3_200),
        ChaosFault::Kill | ChaosFault::PowerCut => (500, 1_500),
        ChaosFault::KillInRecovery | ChaosFault::MonotonicOffset => (600, 1_500),
        ChaosFault::Wiped => (1_000, 2_000),
        ChaosFault::RollingRestart => (2_500, 4_000),
        ChaosFault::LevelRaise => (3_000, 4_500),
        _ => (800, 2_500),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT_RUN_DURATION: Duration = Duration::from_secs(12);

    #[test]
    fn plan_is_determined_by_seed() {
        let coverage = Coverage::default();
        let plan = |seed| FaultPlan::generate(seed, SHORT_RUN_DURATION, &coverage, |_| true);
        assert_eq!(plan(7), plan(7));
        assert_ne!(plan(7), plan(8));
    }

    #[test]
    fn plan_prefers_uncovered_cells() {
        let mut coverage = Coverage::default();
        for cell in Coverage::cells().filter(|cell| cell.fault != ChaosFault::Bridge) {
            coverage.record_hit(cell);
        }
        let plan = FaultPlan::generate(1, SHORT_RUN_DURATION, &coverage, |_| true);
        assert_eq!(plan.steps[0].fault, ChaosFault::Bridge);
    }

    #[test]
    fn unsupported_faults_are_not_planned() {
        let plan = FaultPlan::generate(3, Duration::from_secs(600), &Coverage::default(), |fault| {
            fault.required_capabilities().is_empty()
        });
        assert!(plan.steps.len() > 100 && plan.steps.iter().all(|step| step.fault.required_capabilities().is_empty()));
    }

    #[test]
    fn faults_overlap_only_in_second_half() {
        let plan = FaultPlan::generate(5, Duration::from_secs(120), &Coverage::default(), |_| true);
        let overlaps = |pair: &[FaultStep]| pair[0].at_ms + pair[0].duration_ms > pair[1].at_ms;
        let half = plan.steps.partition_point(|step| step.at_ms < 60_000);
        assert!(!plan.steps[..half].windows(2).any(overlaps));
        assert!(plan.steps[half..].windows(2).filter(|pair| overlaps(pair)).count() > 5);
    }
}
