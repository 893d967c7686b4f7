//! The report of a run, as JSON and as a text summary.

mod availability;

pub use availability::{GapSummary, PerSecondStats, ServiceGap};

use std::fmt::Write;

use leasehold_testkit::checker::Invariant::{
    self, C1, C2, C3, C4, C5, C6, C7, C8, C9, C10, C11, C12, C13, C14, C15, C18, Linearizable,
};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::history::{Record, Response};
use leasehold_testkit::phase::Phase;
use serde::Serialize;

use super::capabilities::Capabilities;
use super::client::WorkloadKind;
use super::coverage::{Coverage, CoverageCell};
use super::cpu_contention::ContentionStats;
use super::fault::{NemesisFault, VictimRole};
use super::leadership::LeaderChange;
use super::run::ReportInput;
use super::to_millis;
use super::verify::phases_hit_by;

/// The results of a run. Timestamps are in milliseconds since the first grant.
#[derive(Debug, Clone, Serialize)]
pub struct RunReport {
    /// Name of the system under test.
    pub target: String,
    pub workload: WorkloadKind,
    pub seed: u64,
    /// The command line that reproduces the run.
    pub command: String,
    /// Duration of the fault injection period.
    pub fault_seconds: f64,
    /// Total duration, including startup, recovery and verification.
    pub total_seconds: f64,
    /// Whether nodes took frequent snapshots and kept short logs.
    pub small_logs: bool,
    /// Number of calls sent by the clients.
    pub operations: usize,
    /// Number of calls that resulted in a grant.
    pub grants: usize,
    /// Number of calls whose outcome is unknown.
    pub unknown_calls: usize,
    /// Number of calls that were rejected or definitely not applied.
    pub failed_calls: usize,
    /// The faults that were injected.
    pub faults: Vec<FaultRow>,
    /// Steps that were skipped because no victim was available.
    pub skipped_steps: Vec<String>,
    /// Faults that this machine does not support, with the reason for each.
    pub unsupported_faults: Vec<(NemesisFault, String)>,
    /// Leader changes, as pairs of timestamp and new leader.
    #[serde(rename = "leaders")]
    pub leader_changes: Vec<(u64, Option<u64>)>,
    /// Periods without any successful response.
    pub gaps: Vec<ServiceGap>,
    /// Periods without any grant.
    pub grant_gaps: Vec<ServiceGap>,
    pub grant_gap_summary: GapSummary,
    /// Number of updates lost by resources that do not check fencing tokens (C10).
    #[serde(rename = "unguarded_lost_updates")]
    pub unfenced_lost_updates: usize,
    pub cpu_contention: ContentionStats,
    /// Periods during which the whole machine stalled. They are not attributed to the cluster.
    pub stalls: Vec<ServiceGap>,
    /// Response counts and latencies for each second.
    #[serde(rename = "by_second")]
    pub per_second_stats: Vec<PerSecondStats>,
    /// Check results for each invariant.
    pub invariants: Vec<InvariantRow>,
    /// Descriptions of all violations.
    pub violations: Vec<String>,
    /// Time from healing the last fault until every client process had new grants (C13).
    #[serde(rename = "fresh_grants_ms")]
    pub time_to_new_grants_ms: Option<u64>,
    /// Time from healing the last fault until all nodes had converged.
    #[serde(rename = "converged_ms")]
    pub time_to_converge_ms: Option<u64>,
    /// The combinations of fault, role and phase that the run covered, with their hit counts.
    pub coverage: Vec<(CoverageCell, u64)>,
}

/// An injected fault in the report.
#[derive(Debug, Clone, Serialize)]
pub struct FaultRow {
    pub fault: NemesisFault,
    pub role: VictimRole,
    pub victim: String,
    /// When the fault was injected.
    pub from_ms: u64,
    /// When the fault was healed.
    pub until_ms: u64,
    pub planned_phase: Phase,
    pub phases_hit: Vec<Phase>,
    /// Fault-specific details.
    pub notes: Vec<String>,
}

/// The check result for one invariant.
#[derive(Debug, Clone, Serialize)]
pub struct InvariantRow {
    pub name: String,
    /// The statement of the invariant.
    pub rule: String,
    /// Number of times that the invariant was checked.
    #[serde(rename = "checked")]
    pub check_count: usize,
    pub violated: bool,
}

const INVARIANTS: [Invariant; 17] =
    [C1, C2, C3, C4, C5, C6, C7, C8, C9, C10, C11, C12, C13, C14, C15, C18, Linearizable];

impl RunReport {
    pub(super) fn new(data: &ReportInput<'_>, capabilities: &Capabilities, leaders: &[LeaderChange]) -> Self {
        let records = &data.verdict.checker_input.history.records;
        let offset_ms = |moment: Moment| ms_since(moment, data.started_at);
        let calls = || records.iter().filter(|record| record.is_api_call());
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
        let cells = Coverage::all_cells().map(|cell| (cell, data.coverage.hits(cell))).filter(|(_, hits)| *hits > 0);
        let unsupported = capabilities.unsupported_faults().into_iter().map(|(fault, why)| (fault, why.to_owned()));
        let stalls = data.plan_outcome.stalls.iter();
        let completed = || records.iter().filter(|record| has_definite_response(record));
        let grant_gaps =
            availability::find_gaps(records.iter().filter(|record| record.as_grant().is_some()), data.started_at);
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
            unsupported_faults: unsupported.collect(),
            leader_changes: leaders.iter().map(|change| (offset_ms(change.observed_at), change.leader)).collect(),
            gaps: availability::find_gaps(completed(), data.started_at),
            grant_gap_summary: GapSummary::from_gaps(&grant_gaps),
            grant_gaps,
            unfenced_lost_updates: data.verdict.unfenced_lost_updates,
            cpu_contention: data.cpu_contention,
            stalls: stalls.map(|(from, until)| ServiceGap::between(*from, *until, data.started_at)).collect(),
            per_second_stats: availability::stats_by_second(completed(), data.started_at),
            invariants: INVARIANTS.iter().map(|invariant| invariant_row(*invariant, data)).collect(),
            violations: collect_violations(data),
            time_to_new_grants_ms: data.verdict.time_to_new_grants.map(to_millis),
            time_to_converge_ms: data.verdict.time_to_converge.map(to_millis),
            coverage: cells.collect(),
        }
    }

    /// Returns a short human-readable summary.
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
        // Writing to a `String` cannot fail.
        let _ = write!(text, "{count} gaps without a grant: p50 {p50_ms} ms, p99 {p99_ms} ms, longest {max_ms} ms; ");
        let fresh = self.time_to_new_grants_ms.map_or("never".to_owned(), |ms| format!("{ms} ms"));
        let _ = write!(text, "fresh grants {fresh} after the last fault; {} violations", self.violations.len());
        text
    }
}

/// Returns the milliseconds from `started` to `moment`, or 0 if `moment` is earlier.
fn ms_since(moment: Moment, started: Moment) -> u64 {
    to_millis(moment.duration_since(started))
}

/// Returns whether the call completed and the cluster executed it.
fn has_definite_response(record: &Record) -> bool {
    record.completed_at.is_some()
        && record.is_api_call()
        && !matches!(record.response, Response::Unknown | Response::Failed { .. })
}

fn invariant_row(invariant: Invariant, data: &ReportInput<'_>) -> InvariantRow {
    let report = &data.verdict.report;
    let text = invariant.to_string();
    let (name, rule) = text.split_once(" (").unwrap_or((&text, ""));
    InvariantRow {
        name: name.to_owned(),
        rule: rule.trim_end_matches(')').to_owned(),
        check_count: report.checked_count(invariant),
        violated: report.violations().iter().any(|violation| violation.invariant == invariant),
    }
}

fn collect_violations(data: &ReportInput<'_>) -> Vec<String> {
    let checked = data.verdict.report.violations().iter().map(ToString::to_string);
    data.verdict.violations.iter().cloned().chain(checked).collect()
}
