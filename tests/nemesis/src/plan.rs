//! Fault plans. A plan is fully determined by the seed and by which faults earlier runs have covered.

use std::time::Duration;

use leasehold_testkit::phase::Phase;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::coverage::{Coverage, CoverageCell};
use super::fault::{FaultScope, NemesisFault, VictimRole};
use super::to_millis;

/// One planned fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultStep {
    /// Start time, relative to the first grant of the run.
    pub at_ms: u64,
    pub fault: NemesisFault,
    /// The role of the victim.
    pub role: VictimRole,
    /// The fault is injected when a lock enters this phase, or after a short timeout if none does.
    pub phase: Phase,
    pub duration_ms: u64,
    /// Seed for the fault's remaining random parameters.
    pub seed: u64,
}

/// The fault schedule of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultPlan {
    /// Sorted by start time.
    pub steps: Vec<FaultStep>,
    /// Length of the fault injection period, after which the cluster is left to recover.
    pub duration_ms: u64,
    /// Whether the cluster starts at the lowest format level that serves.
    pub start_at_lowest_level: bool,
    /// Whether nodes snapshot often and purge their logs, so that lagging nodes must catch up from a snapshot.
    pub small_logs: bool,
}

/// Pause between faults in the sequential part of a run.
const FAULT_GAP_MS: u64 = 700;
/// Range of the delay between the starts of overlapping faults.
const OVERLAP_OFFSET_RANGE_MS: (u64, u64) = (250, 1_500);
/// One in this many generated plans sets `small_logs`.
const SMALL_LOGS_ONE_IN: u32 = 5;
/// Fraction of a run in which faults are sequential. In the remainder they overlap.
const SEQUENTIAL_FRACTION: f64 = 0.5;

impl FaultPlan {
    /// Returns a plan of the given duration with no faults.
    #[must_use]
    pub fn empty(duration: Duration) -> Self {
        Self { steps: Vec::new(), duration_ms: to_millis(duration), start_at_lowest_level: false, small_logs: false }
    }

    /// Generates a plan of the given duration from the faults that `is_allowed` accepts.
    #[must_use]
    pub fn generate(
        seed: u64,
        duration: Duration,
        coverage: &Coverage,
        is_allowed: impl Fn(NemesisFault) -> bool,
    ) -> Self {
        let mut random = StdRng::seed_from_u64(seed);
        let mut planned = coverage.clone();
        let mut plan = Self { small_logs: random.random_ratio(1, SMALL_LOGS_ONE_IN), ..Self::empty(duration) };
        let duration_ms = plan.duration_ms;
        let mut at_ms = 300;
        while at_ms + FAULT_GAP_MS < duration_ms {
            let remaining_ms = duration_ms - at_ms;
            let fits = |fault| {
                is_allowed(fault) && duration_range_ms(fault).0 <= remaining_ms && can_append_fault(&plan, fault)
            };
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
            plan.start_at_lowest_level |= step.fault == NemesisFault::LevelRaise;
            // Assume that the planned cell will be hit, as will the other phases unless the fault is instantaneous.
            for phase in Phase::ALL {
                if phase == cell.phase || !cell.fault.is_instantaneous() {
                    planned.record_hit(CoverageCell { phase, ..cell });
                }
            }
            let is_sequential =
                (at_ms as f64) < duration_ms as f64 * SEQUENTIAL_FRACTION || step.fault.scope() == FaultScope::Cluster;
            at_ms += if is_sequential {
                step.duration_ms + FAULT_GAP_MS
            } else {
                random.random_range(OVERLAP_OFFSET_RANGE_MS.0..=OVERLAP_OFFSET_RANGE_MS.1)
            };
            plan.steps.push(step);
        }
        plan
    }
}

/// Returns whether `fault` may be the next step. `LevelRaise` must come first: the format level can be raised only
/// once, and the workload is restricted until then.
fn can_append_fault(plan: &FaultPlan, fault: NemesisFault) -> bool {
    fault != NemesisFault::LevelRaise || plan.steps.is_empty()
}

/// Picks `LevelRaise` as the first step for half of all plans, as long as one of its coverage cells has no hits. That
/// fault is only valid as the first step, so it would otherwise rarely be chosen.
fn choose_initial_level_raise(
    random: &mut StdRng,
    planned: &Coverage,
    plan: &FaultPlan,
    is_allowed: &impl Fn(NemesisFault) -> bool,
) -> Option<CoverageCell> {
    if !plan.steps.is_empty() || random.random() {
        return None;
    }
    let missing = planned.missing_cells(|fault| fault == NemesisFault::LevelRaise && is_allowed(fault));
    missing.choose(random).copied()
}

/// Chooses randomly among the allowed cells with the fewest hits.
fn choose_least_hit_cell(
    random: &mut StdRng,
    planned: &Coverage,
    is_allowed: impl Fn(NemesisFault) -> bool,
) -> Option<CoverageCell> {
    let cells: Vec<CoverageCell> = Coverage::all_cells().filter(|cell| is_allowed(cell.fault)).collect();
    let least = cells.iter().map(|cell| planned.hits(*cell)).min()?;
    let candidates: Vec<CoverageCell> = cells.into_iter().filter(|cell| planned.hits(*cell) == least).collect();
    candidates.choose(random).copied()
}

/// Returns the minimum and maximum duration of a fault: long enough to have an effect, short enough to fit many faults
/// into a run.
fn duration_range_ms(fault: NemesisFault) -> (u64, u64) {
    match fault {
        NemesisFault::PauseShort => (200, 800),
        NemesisFault::DiskPause => (500, 5_000),
        NemesisFault::PauseLong => (2_400, 3_200),
        NemesisFault::Kill | NemesisFault::PowerCut => (500, 1_500),
        NemesisFault::KillInRecovery | NemesisFault::MonotonicOffset => (600, 1_500),
        NemesisFault::Wiped => (1_000, 2_000),
        NemesisFault::RollingRestart => (2_500, 4_000),
        NemesisFault::LevelRaise => (3_000, 4_500),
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
        for cell in Coverage::all_cells().filter(|cell| cell.fault != NemesisFault::Bridge) {
            coverage.record_hit(cell);
        }
        let plan = FaultPlan::generate(1, SHORT_RUN_DURATION, &coverage, |_| true);
        assert_eq!(plan.steps[0].fault, NemesisFault::Bridge);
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
