//! Aggregated results of all seeds.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use anyhow::Result;
use leasehold_simulation::{AccessChangeKind, InjectedFault, MembershipChange, SimOutcome, WebSocketEvent};
use leasehold_testkit::phase::Phase;
use serde_json::json;

use super::arguments::Arguments;
use super::runner::SeedResult;

/// Maximum number of failed seeds to print.
const SHOWN_FAILURES_MAX: usize = 10;

#[derive(Default)]
pub(super) struct Summary {
    arguments: Arguments,
    seed_count: u64,
    failed_seeds: BTreeMap<u64, Vec<String>>,
    fault_counts: BTreeMap<InjectedFault, u64>,
    membership_changes: BTreeMap<MembershipChange, u64>,
    access_changes: BTreeMap<AccessChangeKind, u64>,
    websocket_events: BTreeMap<WebSocketEvent, u64>,
    cases: BTreeMap<String, u64>,
    coverage_cells: BTreeMap<(InjectedFault, Phase), u64>,
    steps: u64,
    calls: u64,
    grants: u64,
    entries: u64,
    syncs: u64,
    term_count: usize,
}

fn role_name(injected: InjectedFault) -> String {
    format!("{:?}", injected.role).to_lowercase()
}

impl Summary {
    pub(super) fn new(arguments: &Arguments) -> Self {
        Self { arguments: arguments.clone(), ..Self::default() }
    }

    pub(super) fn add(&mut self, seed: u64, result: SeedResult) {
        self.seed_count += 1;
        let mut problems = Vec::new();
        match result {
            SeedResult::Completed(outcome) => self.add_outcome(&outcome, &mut problems),
            SeedResult::Nondeterministic(outcome, second_digest) => {
                self.add_outcome(&outcome, &mut problems);
                problems.push(format!("two runs differ: digests {:016x} and {second_digest:016x}", outcome.digest));
            }
            SeedResult::Crashed(problem) => problems.push(problem),
        }
        if !problems.is_empty() {
            self.failed_seeds.insert(seed, problems);
        }
    }

    fn add_outcome(&mut self, outcome: &SimOutcome, problems: &mut Vec<String>) {
        problems.extend(outcome.violations.iter().cloned());
        for injected in &outcome.injected_faults {
            *self.fault_counts.entry(*injected).or_default() += 1;
        }
        for (change, count) in &outcome.membership_changes {
            *self.membership_changes.entry(*change).or_default() += count;
        }
        for (change, count) in &outcome.access_changes {
            *self.access_changes.entry(*change).or_default() += count;
        }
        for (event, count) in &outcome.websocket_events {
            *self.websocket_events.entry(*event).or_default() += count;
        }
        for (case, count) in &outcome.cases {
            *self.cases.entry(case.clone()).or_default() += count;
        }
        for cell in &outcome.coverage_cells {
            *self.coverage_cells.entry(*cell).or_default() += 1;
        }
        self.steps += outcome.steps;
        self.calls += outcome.calls as u64;
        self.grants += outcome.grants;
        self.entries += outcome.entries;
        self.syncs += outcome.syncs;
        self.term_count += outcome.terms;
    }

    pub(super) fn seed_count(&self) -> u64 {
        self.seed_count
    }

    pub(super) fn failure_count(&self) -> usize {
        self.failed_seeds.len()
    }

    /// Returns whether no seed failed and, with `--require-coverage`, every coverage cell was hit.
    pub(super) fn passed(&self) -> bool {
        self.failed_seeds.is_empty() && (!self.arguments.require_coverage || self.uncovered_cells().is_empty())
    }

    /// Returns the cells of fault × role × phase that were never hit.
    fn uncovered_cells(&self) -> Vec<String> {
        let enabled_faults =
            InjectedFault::all().filter(|injected| !self.arguments.without_faults.contains(&injected.fault));
        let coverage_cells =
            enabled_faults.flat_map(|injected| Phase::ALL.into_iter().map(move |phase| (injected, phase)));
        let missing = coverage_cells.filter(|cell| !self.coverage_cells.contains_key(cell));
        missing.map(|(injected, phase)| format!("{} {} {phase}", injected.fault, role_name(injected))).collect()
    }

    fn simulated_hours(&self) -> f64 {
        self.steps as f64 / 3_600_000.0
    }

    fn seeds_per_minute(&self, elapsed: Duration) -> f64 {
        self.seed_count as f64 * 60.0 / elapsed.as_secs_f64().max(0.001)
    }

    pub(super) fn write_text(&self, out: &mut impl Write, elapsed: Duration) -> io::Result<()> {
        writeln!(
            out,
            "{} seeds from {}, {} steps each{}: {:.2} simulated hours in {:.1} s, {:.0} seeds a minute",
            self.seed_count,
            self.arguments.first_seed,
            self.arguments.steps,
            if self.arguments.run_once { "" } else { ", each run twice and compared" },
            self.simulated_hours(),
            elapsed.as_secs_f64(),
            self.seeds_per_minute(elapsed)
        )?;
        let Self { calls, grants, entries, syncs, term_count, .. } = self;
        let faults: u64 = self.fault_counts.values().sum();
        writeln!(
            out,
            "{calls} calls, {grants} grants, {entries} log entries, {syncs} syncs, {term_count} terms, {faults} faults"
        )?;
        writeln!(out, "changes of members: {:?}", self.membership_changes)?;
        writeln!(out, "changes of callers: {:?}", self.access_changes)?;
        writeln!(out, "holds on the WebSocket: {:?}", self.websocket_events)?;
        self.write_cases(out)?;
        writeln!(out, "{:<14} {:<9} {:>8} {:>8?}", "fault", "role", "hits", Phase::ALL.map(Phase::name))?;
        for (injected, count) in &self.fault_counts {
            let phases = Phase::ALL.map(|phase| self.coverage_cells.get(&(*injected, phase)).copied().unwrap_or(0));
            writeln!(out, "{:<14} {:<9} {count:>8} {phases:>8?}", injected.fault, role_name(*injected))?;
        }
        let missing = self.uncovered_cells();
        if !missing.is_empty() {
            writeln!(out, "never hit: {}", missing.join(", "))?;
        }
        for (seed, problems) in self.failed_seeds.iter().take(SHOWN_FAILURES_MAX) {
            writeln!(out, "seed {seed}:")?;
            for problem in problems {
                writeln!(out, "  {problem}")?;
            }
            let repeat = self.arguments.child_args(*seed).join(" ");
            writeln!(out, "  repeat: cargo run --release -p leasehold-simulation --bin sim -- {repeat}")?;
        }
        writeln!(out, "{} passed, {} failed", self.seed_count - self.failed_seeds.len() as u64, self.failed_seeds.len())
    }

    fn write_cases(&self, out: &mut impl Write) -> io::Result<()> {
        let mut groups: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (case, count) in &self.cases {
            let (group, case) = case.split_once('/').unwrap_or(("minimum holds and slots", case));
            groups.entry(group).or_default().push(format!("{count} {case}"));
        }
        for (group, counts) in groups {
            writeln!(out, "{group}: {}", counts.join(", "))?;
        }
        Ok(())
    }

    pub(super) fn to_json(&self, elapsed: Duration) -> Result<String> {
        let fault_counts: Vec<_> =
            self.fault_counts.iter().map(|(hit, count)| json!({ "hit": hit, "count": count })).collect();
        let cell_to_json = |(&(hit, phase), count)| json!({ "hit": hit, "phase": phase, "count": count });
        let coverage_cells: Vec<_> = self.coverage_cells.iter().map(cell_to_json).collect();
        let failed_seeds: Vec<_> =
            self.failed_seeds.iter().map(|(seed, problems)| json!({ "seed": seed, "problems": problems })).collect();
        let summary = json!({
            "first": self.arguments.first_seed, "seeds": self.seed_count, "steps": self.arguments.steps, "twice": !self.arguments.run_once,
            "simulated_hours": self.simulated_hours(), "seconds": elapsed.as_secs_f64(), "seeds_per_minute": self.seeds_per_minute(elapsed),
            "calls": self.calls, "grants": self.grants, "entries": self.entries, "syncs": self.syncs, "terms": self.term_count,
            "hits": fault_counts, "cells": coverage_cells,
            "never_hit": self.uncovered_cells(), "member_changes": self.membership_changes,
            "caller_changes": self.access_changes, "websocket_events": self.websocket_events,
            "cases": self.cases, "broken": failed_seeds,
        });
        Ok(serde_json::to_string_pretty(&summary)?)
    }
}
