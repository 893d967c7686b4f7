//! Collects and checks the results of a simulated run.

use std::path::Path;

use anyhow::Result;
use leasehold_consensus::debug::dump_log_with_storage;
use leasehold_testkit::checker::{
    CheckerInput, Recovery, TimingBounds, UnrecordedGrant, check_progress, check_with_unrecorded_grants,
};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::dump::NodeLog;
use leasehold_testkit::history::History;
use leasehold_testkit::phase::{Phase, PhaseTimeline};

use super::clock;
use super::disk::SimDisk;
use super::faults::SimFault;
use super::host::data_dir;
use super::membership::{MembershipChange, MembershipDriver};
use super::mutex::LoggedHolds;
use super::run::{InjectedFault, SimRun, TargetRole};
use super::timeline::Timeline;

/// For coverage, a fault counts as hitting every lock phase that occurs within this many ms after the fault starts.
const COVERAGE_WINDOW_MS: u64 = 20;
/// Maximum delay before a waiter is notified of its grant, in runs with membership changes. Most clients wait longer
/// than this.
const JOINING_NOTIFICATION_SLACK_MS: u64 = 4_000;
/// Round trips needed to notify a waiter: one to commit an expiry, and one for the commit to reach the waiter's node.
const ROUND_TRIPS_PER_NOTIFICATION: u64 = 2;
/// Round trips needed for a leader change: replicating the last entries, the transfer or pre-vote, the vote, and
/// committing the new leader's first entry (RULES.md, M40).
pub(super) const ROUND_TRIPS_PER_LEADER_CHANGE: u64 = 5;
/// Round trips until a follower has seen its stream from the leader break, and has tried to connect to the leader.
const ROUND_TRIPS_PER_EXIT_PROBE: u64 = 3;
/// Round trips until a distant follower campaigns against a silent leader: the leader's lease and `election-max`.
const ROUND_TRIPS_PER_ELECTION_TIMEOUT: u64 = 8;
/// Fencing tokens are based on the Unix time in seconds multiplied by this factor (RULES.md, M58).
const TOKENS_PER_SECOND: u64 = 1 << 20;

impl InjectedFault {
    /// Returns until when a fault that was in place from `begin` to `end` counts as an outage. `next_begin` is when the
    /// next fault began.
    fn outage_end(self, begin: Moment, end: Moment, next_begin: Option<Moment>, round_trip_ms: u64) -> Moment {
        let restart_ms = (ROUND_TRIPS_PER_ELECTION_TIMEOUT + ROUND_TRIPS_PER_LEADER_CHANGE) * round_trip_ms;
        if self.fault == SimFault::KillAll
            && let Some(next_begin) =
                next_begin.filter(|next_begin| (end..end.plus_ms(restart_ms)).contains(next_begin))
        {
            // The checker allows time for each new term, but an election that is interrupted may not start one.
            return next_begin;
        }
        let leader_exits =
            self.role == TargetRole::Leader && matches!(self.fault, SimFault::Kill | SimFault::FailingDisk);
        if leader_exits && end < begin.plus_ms(ROUND_TRIPS_PER_EXIT_PROBE * round_trip_ms) {
            // No connection is refused, so the followers wait for their election timeout (RULES.md, M70).
            return begin.plus_ms(ROUND_TRIPS_PER_ELECTION_TIMEOUT * round_trip_ms);
        }
        end.plus_ms(self.fault.detection_delay_ms())
    }
}

impl SimRun<'_> {
    pub(super) fn collect_history_and_logs(&mut self, root_dir: &Path) -> Result<(History, Vec<NodeLog>)> {
        for wire_recorder in &self.env.wire_recorders {
            wire_recorder.records().into_iter().for_each(|record| self.env.recorder.push(record));
        }
        let history = self.env.recorder.take();
        let mut text = Vec::new();
        history.write(&mut text)?;
        let monitor = &self.env.monitor;
        monitor.log(format_args!("{}", String::from_utf8_lossy(&text)));
        // The running nodes have their data directories locked, so each log is dumped from a copy.
        let nodes = self.env.nodes.values().chain(self.env.removed_nodes.values());
        let disks: Vec<SimDisk> = nodes.map(|node| node.disk.clone()).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build()?;
        let _entered = runtime.enter();
        let mut logs = Vec::new();
        for (id, node) in &self.env.nodes {
            let archive = node.disk.with_full_log(&disks);
            let archive_dir = root_dir.join(format!("archive-{id}"));
            copy_log_format_file(&data_dir(root_dir, *id), &archive_dir)?;
            let mut dump = Vec::new();
            match dump_log_with_storage(&archive.storage(), &archive_dir, &mut dump) {
                Ok(()) => logs.push(NodeLog::read(*id, dump.as_slice())?),
                Err(error) => monitor.record_violation(format!("the log of node {id} cannot be replayed: {error}")),
            }
        }
        NodeLog::propagate_commits(&mut logs);
        Ok((history, logs))
    }

    /// Returns a pair for each fault and each lock phase during which it struck. The history lists faults in the same
    /// order as `injected_faults`.
    pub(super) fn coverage_cells(&self, history: &History) -> Vec<(InjectedFault, Phase)> {
        let phases = PhaseTimeline::from_records(&history.records);
        let mut cells = Vec::new();
        for (injected, fault) in self.injected_faults.iter().zip(&history.faults) {
            let until = fault.begin.plus_ms(COVERAGE_WINDOW_MS);
            let hit_phases =
                Phase::ALL.into_iter().filter(|phase| phases.was_in_phase(*phase, fault.begin, until, |_| true));
            cells.extend(hit_phases.map(|phase| (*injected, phase)));
        }
        cells
    }

    pub(super) fn check_invariants(&mut self, mut history: History, node_logs: Vec<NodeLog>, recovery: &Recovery) {
        let round_trip_ms = self.env.topology.round_trip_max_ms();
        let mut next_begin = None;
        for (injected, fault) in self.injected_faults.iter().zip(&mut history.faults).rev() {
            let following = next_begin.replace(fault.begin);
            let Some(end) = fault.end else { continue };
            let outage_end = injected.outage_end(fault.begin, end, following, round_trip_ms);
            if outage_end > end.plus_ms(injected.fault.detection_delay_ms()) {
                self.env.monitor.record_cases(&format!("delayed elections/after {}", injected.fault), 1);
            }
            fault.end = Some(outage_end);
        }
        for mut kill in self.membership.iter().flat_map(|driver| driver.leader_kills.clone()) {
            let injected = InjectedFault { fault: SimFault::Kill, role: TargetRole::Leader };
            kill.end = kill.end.map(|end| injected.outage_end(kill.begin, end, None, round_trip_ms));
            history.faults.push(kill);
        }
        // Replaying a log must produce the same states that the running nodes had.
        for log in &node_logs {
            for entry in log.committed_entries() {
                if let Some((hash, _)) = self.env.monitor.hash_and_time_at(entry.index)
                    && format!("{hash:032x}") != entry.hash
                {
                    self.env.monitor.record_violation(format!(
                        "C1: node {}'s log comes to {} after index {}, a running node had {hash:032x}",
                        log.node, entry.hash, entry.index
                    ));
                    break;
                }
            }
        }
        let mut bounds = TimingBounds::default();
        if self.membership.is_some() {
            // A joining node may accept a request before it has caught up, and only sees the grant afterward.
            bounds.notification_slack_ms = JOINING_NOTIFICATION_SLACK_MS;
        }
        bounds.expiry_slack_ms += ROUND_TRIPS_PER_NOTIFICATION * round_trip_ms;
        bounds.notification_slack_ms += ROUND_TRIPS_PER_NOTIFICATION * round_trip_ms;
        bounds.tick_ms += ROUND_TRIPS_PER_LEADER_CHANGE * round_trip_ms;
        let grants = self.check_against_timeline(&node_logs, &mut history);
        let mut report = check_with_unrecorded_grants(&CheckerInput { history, node_logs, bounds }, &grants);
        check_progress(recovery, &mut report);
        for (case, count) in report.cases() {
            self.env.monitor.record_cases(case, *count);
        }
        for violation in report.violations() {
            self.env.monitor.record_violation(violation.to_string());
        }
    }

    /// Checks the Redis, Dapr, watch and mutex clients against the log, and adds the calls of the last to `history`.
    /// Returns the grants and waits that `history` lacks.
    fn check_against_timeline(&self, node_logs: &[NodeLog], history: &mut History) -> Vec<UnrecordedGrant> {
        let (owners_and_watches, mutex_clients) = (&self.env.owners_and_watches, &self.env.mutex_clients);
        let mut grants = Vec::new();
        if owners_and_watches.is_none() && mutex_clients.is_none() {
            return grants;
        }
        let complete_logs = node_logs.iter().filter(|log| log.is_complete());
        let Some(log) = complete_logs.max_by_key(|log| log.committed_entries().count()) else {
            self.env.monitor.record_violation("no complete log to check the clients of other APIs against".to_owned());
            return grants;
        };
        let locks = owners_and_watches.iter().flat_map(|(owners, _)| owners.used_locks());
        let mut holds = LoggedHolds::default();
        let timeline = Timeline::replay(log, locks, |entry, events, model| holds.record_entry(entry, events, model));
        if let Some((owners, watches)) = owners_and_watches {
            watches.check(&timeline.events);
            grants.extend(owners.check(&timeline));
        }
        if let Some(clients) = mutex_clients {
            grants.extend(clients.check(&holds, self.is_fault_free(), &mut history.records));
        }
        grants
    }

    /// Returns whether the nodes stayed healthy and connected, at a single site.
    fn is_fault_free(&self) -> bool {
        self.env.options.only_fault == Some(SimFault::ClientKill)
            && self.injected_faults.iter().all(|injected| injected.fault == SimFault::ClientKill)
            && self.membership.is_none()
            && self.env.topology.round_trip_max_ms() == 0
    }

    /// Checks that one node's skewed wall clock does not push fencing tokens ahead of real time (RULES.md, M100). The
    /// guarantee needs readings of three nodes' clocks, which a node may lack after a restart, so runs with a single node,
    /// restarts or membership changes are skipped.
    pub(super) fn check_skewed_clock(&self) {
        let Some(skewed) = self.env.skewed_clock.filter(|_| self.env.nodes.len() >= 3) else { return };
        let changes = self.membership.as_ref().map(MembershipDriver::change_counts).unwrap_or_default();
        let causes_restart = |fault: SimFault| fault.is_crash() || fault == SimFault::FailingDisk;
        if self.injected_faults.iter().any(|injected| causes_restart(injected.fault))
            || changes.keys().any(|change| *change != MembershipChange::LeadershipTransferred)
        {
            return;
        }
        let Some(node) = self.env.monitor.node(skewed.node) else { return };
        let (tokens_s, now_s) = (node.state().counter_upper_bound() / TOKENS_PER_SECOND, clock::unix_time().as_secs());
        if tokens_s > now_s + 1 {
            let ahead_s = tokens_s - now_s;
            self.env.monitor.record_violation(format!("M100: tokens are {ahead_s} s ahead because of {skewed:?}"));
        }
    }
}

/// Creates a log directory with the node's format file, but without its lock file.
fn copy_log_format_file(from: &Path, to: &Path) -> Result<()> {
    std::fs::create_dir_all(to.join("log").join("wal"))?;
    std::fs::copy(from.join("log").join("format"), to.join("log").join("format"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_outlasts_only_a_leader_that_restarts_before_it_is_probed() {
        let at = |ms| Moment::default().plus_ms(ms);
        for (role, down_ms, round_trip_ms, outage_ms) in [
            (TargetRole::Leader, 432, 300, 2_400),
            (TargetRole::Leader, 900, 300, 900),
            (TargetRole::Leader, 432, 0, 432),
            (TargetRole::Follower, 432, 300, 432),
        ] {
            for fault in [SimFault::Kill, SimFault::FailingDisk] {
                let end = InjectedFault { fault, role }.outage_end(at(0), at(down_ms), None, round_trip_ms);
                assert_eq!(end, at(outage_ms), "{fault:?}");
            }
        }
    }

    #[test]
    fn restart_of_all_nodes_lasts_until_a_fault_that_interrupts_their_election() {
        let at = |ms| Moment::default().plus_ms(ms);
        let kill_all = InjectedFault { fault: SimFault::KillAll, role: TargetRole::Cluster };
        for (next_begin_ms, round_trip_ms, outage_ms) in
            [(2_299, 100, 2_299), (2_300, 100, 1_000), (1_001, 0, 1_000), (500, 100, 1_000)]
        {
            assert_eq!(kill_all.outage_end(at(0), at(1_000), Some(at(next_begin_ms)), round_trip_ms), at(outage_ms));
        }
    }
}
