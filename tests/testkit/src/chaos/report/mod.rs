//! The result of a run, as JSON and as a summary.

mod availability;

pub use availability::{GapSummary, SecondStats, ServiceGap};

use std::fmt::Write;

use serde::Serialize;

use super::capabilities::Capabilities;
use super::client::WorkloadKind;
use super::coverage::{Coverage, CoverageCell};
use super::cpu_contention::ContentionStats;
use super::fault::{ChaosFault, VictimRole};
use super::leadership::LeaderChange;
use super::mutual_exclusion;
use super::phase::Phase;
use super::run::ReportInput;
use super::verify::phases_hit_by;
use crate::checker::Invariant;
use crate::clock::Moment;
use crate::history::{Record, Response};

/// Everything about a run, in numbers. Times are in ms from its first grant.
#[derive(Debug, Clone, Serialize)]
pub struct RunReport {
    /// What was under test.
    pub target: String,
    /// What its clients did.
    pub workload: WorkloadKind,
    /// What everything follows from.
    pub seed: u64,
    /// The command that repeats it.
    pub command: String,
    /// How long faults were brought, in seconds.
    pub fault_seconds: f64,
    /// With the start, the healing and the verdict.
    pub total_seconds: f64,
    /// Whether snapshots were frequent and logs short.
    pub small_logs: bool,
    /// Calls of clients that were sent.
    pub operations: usize,
    /// Grants among them.
    pub grants: usize,
    /// Calls whose fate nobody knows.
    pub unknown_calls: usize,
    /// Calls that were refused or certainly not done.
    pub failed_calls: usize,
    /// Faults that were brought.
    pub faults: Vec<FaultRow>,
    /// Steps that found nobody to hit.
    pub skipped_steps: Vec<String>,
    /// Faults that this machine does not allow, and why.
    pub unsupported_faults: Vec<(ChaosFault, String)>,
    /// Who led from when on.
    pub leaders: Vec<(u64, Option<u64>)>,
    /// Times without any answer.
    pub gaps: Vec<ServiceGap>,
    /// Times without any grant.
    pub grant_gaps: Vec<ServiceGap>,
    /// Those in short.
    pub grant_gap_summary: GapSummary,
    /// What clients counted on, where that is what they are judged by.
    pub exclusion: Option<mutual_exclusion::ExclusionVerdict>,
    /// C10: updates that were lost where nobody looked at tokens.
    pub unguarded_lost_updates: usize,
    /// How others held the run up.
    pub cpu_contention: ContentionStats,
    /// When the machine itself stood still: not the cluster's fault.
    pub stalls: Vec<ServiceGap>,
    /// Calls and latencies, second by second.
    pub by_second: Vec<SecondStats>,
    /// What each invariant was held against.
    pub invariants: Vec<InvariantRow>,
    /// What broke, in words.
    pub violations: Vec<String>,
    /// C13: from the last fault healed until every client process had fresh grants, in ms.
    pub fresh_grants_ms: Option<u64>,
    /// The same until all nodes had stopped in the same state, in ms.
    pub converged_ms: Option<u64>,
    /// Cells that were hit.
    pub coverage: Vec<(CoverageCell, u64)>,
}

/// One fault as it was brought.
#[derive(Debug, Clone, Serialize)]
pub struct FaultRow {
    /// What.
    pub fault: ChaosFault,
    /// On whom.
    pub role: VictimRole,
    /// By name.
    pub victim: String,
    /// From.
    pub from_ms: u64,
    /// Until it was taken back.
    pub until_ms: u64,
    /// What was aimed at.
    pub planned_phase: Phase,
    /// What was hit.
    pub phases_hit: Vec<Phase>,
    /// What became of it.
    pub notes: Vec<String>,
}

/// One invariant.
#[derive(Debug, Clone, Serialize)]
pub struct InvariantRow {
    /// Its name.
    pub name: String,
    /// What it says.
    pub rule: String,
    /// Facts that were held against it.
    pub checked: usize,
    /// Breaches.
    pub violated: bool,
}

const INVARIANTS: [Invariant; 16] = [
    Invariant::C1,
    Invariant::C2,
    Invariant::C3,
    Invariant::C4,
    Invariant::C5,
    Invariant::C6,
    Invariant::C7,
    Invariant::C8,
    Invariant::C9,
    Invariant::C10,
    Invariant::C11,
    Invariant::C12,
    Invariant::C13,
    Invariant::C14,
    Invariant::C15,
    Invariant::Linearizable,
];

impl RunReport {
    pub(super) fn new(
        data: &ReportInput<'_>,
        capabilities: &Capabilities,
        leaders: &[LeaderChange],
        coverage: &Coverage,
    ) -> Self {
        let records = &data.verdict.evidence.history.records;
        let offset_ms = |moment: Moment| ms_since(moment, data.started);
        let calls = || records.iter().filter(|record| record.is_call());
        let count_responses =
            |predicate: fn(&Response) -> bool| calls().filter(|record| predicate(&record.response)).count();
        let faults = data.plan_outcome.faults.iter().map(|completed_fault| FaultRow {
            fault: completed_fault.step.fault,
            role: completed_fault.step.role,
            victim: completed_fault.victim.to_string(),
            from_ms: offset_ms(completed_fault.injection_window.0),
            until_ms: offset_ms(completed_fault.healed_at),
            planned_phase: completed_fault.step.phase,
            phases_hit: phases_hit_by(completed_fault, data.phases),
            notes: completed_fault.notes.clone(),
        });
        let cells = Coverage::cells().map(|cell| (cell, coverage.hits(cell))).filter(|(_, hits)| *hits > 0);
        let completed = || records.iter().filter(|record| has_definite_response(record));
        let grant_gaps =
            availability::find_gaps(records.iter().filter(|record| record.as_grant().is_some()), data.started);
        Self {
            target: data.target_name.clone(),
            workload: data.options.workload,
            seed: data.options.seed,
            command: data.options.repro_command.clone(),
            fault_seconds: data.elapsed.as_secs_f64(),
            total_seconds: 0.0,
            small_logs: data.plan.small_logs,
            operations: calls().count(),
            grants: count_responses(|response| matches!(response, Response::Granted { .. })),
            unknown_calls: count_responses(|response| *response == Response::Unknown),
            failed_calls: count_responses(|response| matches!(response, Response::Failed { .. })),
            faults: faults.collect(),
            skipped_steps: data.plan_outcome.skipped_steps.clone(),
            unsupported_faults: capabilities
                .unsupported_faults()
                .into_iter()
                .map(|(fault, why)| (fault, why.to_owned()))
                .collect(),
            leaders: leaders.iter().map(|change| (offset_ms(change.observed_at), change.leader)).collect(),
            gaps: availability::find_gaps(completed(), data.started),
            grant_gap_summary: GapSummary::from_gaps(&grant_gaps),
            grant_gaps,
            exclusion: data.verdict.exclusion.clone(),
            unguarded_lost_updates: data.verdict.unguarded_lost_updates,
            cpu_contention: data.cpu_contention,
            stalls: data
                .plan_outcome
                .stalls
                .iter()
                .map(|(from, until)| ServiceGap::between(*from, *until, data.started))
                .collect(),
            by_second: availability::stats_by_second(completed(), data.started),
            invariants: INVARIANTS.iter().map(|invariant| invariant_row(*invariant, data)).collect(),
            violations: collect_violations(data),
            fresh_grants_ms: data
                .verdict
                .time_to_fresh_grants
                .map(|time| time.as_millis().try_into().unwrap_or(u64::MAX)),
            converged_ms: data.verdict.time_to_converge.map(|time| time.as_millis().try_into().unwrap_or(u64::MAX)),
            coverage: cells.collect(),
        }
    }

    /// A few lines for whoever watches.
    #[must_use]
    pub fn summary(&self) -> String {
        let longest = self.gaps.iter().map(|gap| gap.length_ms).max().unwrap_or(0);
        let mut text = format!(
            "seed {}: {}: {} faults in {:.0} s ({:.0} s in all); {} operations, {} grants, {} of unknown fate; longest gap {} ms, {} stalls of the machine, of which others took {:.0} %; ",
            self.seed,
            self.target,
            self.faults.len(),
            self.fault_seconds,
            self.total_seconds,
            self.operations,
            self.grants,
            self.unknown_calls,
            longest,
            self.stalls.len(),
            self.cpu_contention.stolen_percent,
        );
        let GapSummary { count, p50_ms, p99_ms, max_ms, .. } = self.grant_gap_summary;
        // Writing to a string does not fail.
        let _ = write!(text, "{count} gaps without a grant: p50 {p50_ms} ms, p99 {p99_ms} ms, longest {max_ms} ms; ");
        if let Some(exclusion) = &self.exclusion {
            let _ = write!(text, "{exclusion}; ");
        }
        let fresh = self.fresh_grants_ms.map_or("never".to_owned(), |ms| format!("{ms} ms"));
        let _ = write!(text, "fresh grants {fresh} after the last fault; {} violations", self.violations.len());
        text
    }
}

/// From the start of a run, in ms; what was before is at 0.
fn ms_since(moment: Moment, started: Moment) -> u64 {
    u64::try_from(moment.since(started).as_millis()).unwrap_or(u64::MAX)
}

/// Whether the cluster did what it was asked.
fn has_definite_response(record: &Record) -> bool {
    record.completed_at.is_some()
        && record.is_call()
        && !matches!(record.response, Response::Unknown | Response::Failed { .. })
}

fn invariant_row(invariant: Invariant, data: &ReportInput<'_>) -> InvariantRow {
    let report = &data.verdict.report;
    let text = invariant.to_string();
    let (name, rule) = text.split_once(" (").unwrap_or((&text, ""));
    InvariantRow {
        name: name.to_owned(),
        rule: rule.trim_end_matches(')').to_owned(),
        checked: report.checked(invariant),
        violated: report.violations().iter().any(|violation| violation.invariant == invariant),
    }
}

fn collect_violations(data: &ReportInput<'_>) -> Vec<String> {
    let checked = data.verdict.report.violations().iter().map(ToString::to_string);
    data.verdict.violations.iter().cloned().chain(checked).collect()
}
