//! What a simulated run has come to.

use std::path::Path;

use anyhow::Result;
use leasehold_consensus::debug::dump_log_on;

use super::clock;
use super::disk::SimDisk;
use super::faults::SimFault;
use super::host::data_dir;
use super::members::{MemberChange, Members};
use super::run::{Hit, Run};
use crate::chaos::phase::{Phase, Phases};
use crate::checker::{Bounds, Ending, Evidence, check, check_progress};
use crate::dump::NodeLog;
use crate::history::History;

/// A fault hits what a lock goes through within this of its beginning, in ms.
const HIT_MS: u64 = 20;
/// While members change, whoever waits may be told of the grant so late, in ms. Most clients wait longer.
const JOINING_TOLD_SLACK_MS: u64 = 4_000;
/// An expiry is committed, and then reaches the node of the waiter.
const ROUND_TRIPS_PER_NOTICE: u64 = 2;
/// The last entries, the transfer or pre-vote, the vote, and the new leader's first entry (RULES.md, M40).
const ROUND_TRIPS_PER_LEADER_CHANGE: u64 = 5;
/// Fencing tokens are this many times the Unix time in seconds (RULES.md, M58).
const TOKENS_PER_SECOND: u64 = 1 << 20;

impl Run<'_> {
    /// What clients saw, and what the logs say.
    pub(super) fn finish(&mut self, folder: &Path) -> Result<(History, Vec<NodeLog>)> {
        for wire in &self.world.wires {
            wire.records().into_iter().for_each(|record| self.world.recorder.push(record));
        }
        let history = self.world.recorder.take();
        let mut text = Vec::new();
        history.write(&mut text)?;
        self.world.stage.note(format_args!("{}", String::from_utf8_lossy(&text)));
        // A folder is one process's: the nodes end first.
        let places = self.world.nodes.values().chain(self.world.away.values());
        let disks: Vec<SimDisk> = places.map(|place| place.disk.clone()).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let _entered = runtime.enter();
        let mut logs = Vec::new();
        for (id, place) in &self.world.nodes {
            let archive = place.disk.archive(&disks);
            let empty = folder.join(format!("archive-{id}"));
            copy_plain_files(&data_dir(folder, *id), &empty)?;
            let mut dump = Vec::new();
            match dump_log_on(&archive.storage(), &empty, &mut dump) {
                Ok(()) => logs.push(NodeLog::read(*id, dump.as_slice())?),
                Err(error) => self.world.stage.violation(format!("the log of node {id} cannot be replayed: {error}")),
            }
        }
        NodeLog::share_commits(&mut logs);
        Ok((history, logs))
    }

    /// Which phases of locks every fault hit. Faults are recorded in the order of the hits.
    pub(super) fn cells(&self, history: &History) -> Vec<(Hit, Phase)> {
        let phases = Phases::of(&history.records);
        let mut cells = Vec::new();
        for (hit, fault) in self.hits.iter().zip(&history.faults) {
            let until = fault.begin.plus_ms(HIT_MS);
            let hit_phases = Phase::ALL.into_iter().filter(|phase| phases.hit(*phase, fault.begin, until, |_| true));
            cells.extend(hit_phases.map(|phase| (*hit, phase)));
        }
        cells
    }

    pub(super) fn judge(&mut self, mut history: History, nodes: Vec<NodeLog>, ending: &Ending) {
        for (hit, fault) in self.hits.iter().zip(&mut history.faults) {
            fault.end = fault.end.map(|end| end.plus_ms(hit.fault.noticed_after_ms()));
        }
        // What the nodes came to while they ran is what their logs come to.
        for log in &nodes {
            for entry in log.committed() {
                if let Some((hash, _)) = self.world.stage.state_after(entry.index)
                    && format!("{hash:032x}") != entry.hash
                {
                    self.world.stage.violation(format!(
                        "C1: node {}'s log comes to {} after index {}, a running node had {hash:032x}",
                        log.node, entry.hash, entry.index
                    ));
                    break;
                }
            }
        }
        let mut bounds = Bounds::default();
        if self.members.is_some() {
            // A node that joins may take a call before it has the log, and hears of the grant only then.
            bounds.told_slack_ms = JOINING_TOLD_SLACK_MS;
        }
        let round_trip_ms = self.world.sites.round_trip_max_ms();
        bounds.late_slack_ms += ROUND_TRIPS_PER_NOTICE * round_trip_ms;
        bounds.told_slack_ms += ROUND_TRIPS_PER_NOTICE * round_trip_ms;
        bounds.tick_ms += ROUND_TRIPS_PER_LEADER_CHANGE * round_trip_ms;
        let mut report = check(&Evidence { history, nodes, bounds });
        check_progress(ending, &mut report);
        for violation in report.violations() {
            self.world.stage.violation(violation.to_string());
        }
    }

    /// One wrong clock must not move fencing tokens (RULES.md, M100). That needs three readings, which a node may lack
    /// after a restart.
    pub(super) fn check_wrong_clock(&self) {
        let Some(wrong) = self.world.wrong_clock else { return };
        let changes = self.members.as_ref().map(Members::made).unwrap_or_default();
        if self.hits.iter().any(|hit| hit.fault.is_crash() || hit.fault == SimFault::FailingDisk)
            || changes.keys().any(|change| *change != MemberChange::Transferred)
        {
            return;
        }
        let Some(node) = self.world.stage.node(wrong.node) else { return };
        let (tokens_s, now_s) = (node.state().next_number() / TOKENS_PER_SECOND, clock::unix().as_secs());
        if tokens_s > now_s + 1 {
            self.world.stage.violation(format!("M100: tokens are {} s ahead because of {wrong:?}", tokens_s - now_s));
        }
    }
}

/// The folder of a log without its node's lock.
fn copy_plain_files(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to.join("log").join("wal"))?;
    std::fs::copy(from.join("log").join("format"), to.join("log").join("format"))?;
    Ok(())
}
