//! What a simulated run has come to.

use std::path::Path;

use anyhow::Result;
use leasehold_consensus::debug::dump_log_on;

use super::disk::SimDisk;
use super::host::data_dir;
use super::run::{Hit, Run};
use crate::chaos::phase::{Phase, Phases};
use crate::checker::{Bounds, Ending, Evidence, check, check_progress};
use crate::dump::NodeLog;
use crate::history::History;

/// A fault hits what a lock goes through within this of its beginning, in ms.
const HIT_MS: u64 = 20;
/// While members change, whoever waits may be told of the grant so late, in ms. Most clients wait longer.
const JOINING_TOLD_SLACK_MS: u64 = 4_000;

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
        let mut report = check(&Evidence { history, nodes, bounds });
        check_progress(ending, &mut report);
        for violation in report.violations() {
            self.world.stage.violation(violation.to_string());
        }
    }
}

/// The folder of a log without its node's lock.
fn copy_plain_files(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to.join("log").join("wal"))?;
    std::fs::copy(from.join("log").join("format"), to.join("log").join("format"))?;
    Ok(())
}
