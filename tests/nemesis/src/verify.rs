//! Verifies a run after all faults are healed: waits for progress (C13), reads all nodes' logs and runs the checker.

use std::collections::BTreeMap;
use std::fs;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use leasehold_testkit::checker::{
    CheckerInput, FinalNodeState, Recovery, Report, TimingBounds, check, check_fencing, check_progress,
};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::cluster::{ARCHIVE_ID, dump_raft_log, log_dir};
use leasehold_testkit::dump::NodeLog;
use leasehold_testkit::history::{self, History, Journal};
use leasehold_testkit::phase::{Phase, PhaseTimeline};

use super::client::ClientProcess;
use super::coverage::{Coverage, CoverageCell};
use super::cpu_contention::AdaptiveDeadline;
use super::driver::{CompletedFault, PlanOutcome};
use super::injection::Victim;
use super::node::{clear_dir, log_tail};
use super::panics::find_unhandled_panics;
use super::run::{NODES_MAX, RunOptions};
use super::testbed::Testbed;
use super::{resource, to_millis};

/// Number of new grants that each client process needs to show that the cluster is available.
const NEW_GRANTS_MIN: u64 = 5;
/// How long a healed cluster may take to grant locks again and to converge.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(90);
/// How long a graceful shutdown may take.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// Time for clients and nodes to reconnect after a fault is healed. It counts as part of the outage.
const RECOVERY_MARGIN_MS: u64 = 2_500;
/// How long after its deadline a lease may expire, allowing for a slow machine. Scaled up under CPU contention.
const EXPIRY_SLACK: Duration = Duration::from_secs(4);

/// The final state of each node, by id.
type FinalStates = BTreeMap<u64, FinalNodeState>;

/// The result of verifying a run.
#[derive(Debug)]
pub(super) struct NemesisVerdict {
    pub(super) checker_input: CheckerInput,
    pub(super) report: Report,
    /// Violations found outside the checker.
    pub(super) violations: Vec<String>,
    /// Number of updates lost by resources that do not check fencing tokens. Locks alone do not prevent such losses.
    pub(super) unfenced_lost_updates: usize,
    /// Time from healing the last fault until all nodes converged.
    pub(super) time_to_converge: Option<Duration>,
    pub(super) time_to_new_grants: Option<Duration>,
}

/// Waits for progress, stops all processes and checks the histories and logs.
pub(super) async fn verify_run(
    testbed: &mut Testbed,
    outcome: &PlanOutcome,
    options: &RunOptions,
) -> Result<NemesisVerdict> {
    let mut violations = Vec::new();
    let deadline = testbed.contention_monitor.deadline(PROGRESS_TIMEOUT);
    let new_grants = testbed.wait_for_new_grants(NEW_GRANTS_MIN, &deadline).await;
    let time_to_new_grants = (new_grants >= NEW_GRANTS_MIN).then(|| deadline.started_at().elapsed());
    stop_clients(testbed, &mut violations).await?;
    let (has_converged, mut final_states) = wait_for_final_states(testbed, &deadline).await;
    let (converged_at, mut time_limit) = (Moment::now(), deadline.effective_timeout());
    if time_to_new_grants.is_none() || !has_converged {
        // The wait timed out. CPU contention may have extended the deadline since then, so cap the limit below the
        // elapsed time to ensure that the checker reports the timeout.
        time_limit =
            time_limit.min(converged_at.duration_since(deadline.started_at()).saturating_sub(Duration::from_millis(1)));
    }
    let shutdown_deadline = testbed.contention_monitor.deadline(SHUTDOWN_TIMEOUT);
    for id in testbed.terminate_nodes(&shutdown_deadline).await {
        let output = log_tail(testbed.node(id));
        let timeout = shutdown_deadline.effective_timeout();
        violations.push(format!("node {id} did not end within {timeout:?} of SIGTERM:\n{output}"));
    }
    violations.extend(find_unhandled_panics(&options.dir)?);
    let mut data_dirs: Vec<_> = testbed.nodes.iter().map(|node| (node.id, node.data_dir.clone())).collect();
    match write_archive(testbed, &options.dir).await {
        Ok(archive) => data_dirs.push((ARCHIVE_ID, archive)),
        Err(error) => violations.push(format!("the complete log cannot be reassembled: {error:#}")),
    }
    let nodes = read_logs(&testbed.target.binary, &data_dirs, &options.dir).unwrap_or_else(|error| {
        violations.push(format!("the logs cannot be read: {error:#}"));
        Vec::new()
    });
    update_final_states_from_logs(&mut final_states, &nodes);
    let recovery =
        Recovery { healed_at: deadline.started_at(), converged_at, time_limit, new_grants, nodes: final_states };
    let history = History { records: read_journals(&options.dir)?, faults: outages_of(outcome), ..History::default() };
    let scaled_ms = |slack: Duration| to_millis(slack.mul_f64(testbed.contention_monitor.slowdown_factor()));
    let notification_slack = Duration::from_millis(TimingBounds::default().notification_slack_ms);
    let (expiry_slack_ms, notification_slack_ms) = (scaled_ms(EXPIRY_SLACK), scaled_ms(notification_slack));
    let bounds = TimingBounds { expiry_slack_ms, notification_slack_ms, ..TimingBounds::default() };
    let checker_input = CheckerInput { history, node_logs: nodes, bounds };
    let mut report = check(&checker_input);
    check_progress(&recovery, &mut report);
    let resources = resource::replay_log(&resource::log_path(&options.dir))?;
    let mut unfenced_lost_updates = 0;
    for (lock, pair) in &resources {
        check_fencing(lock, &pair.fenced, &mut report);
        unfenced_lost_updates += pair.unfenced.lost_updates();
    }
    Ok(NemesisVerdict {
        checker_input,
        report,
        violations,
        time_to_converge: has_converged.then(|| converged_at.duration_since(deadline.started_at())),
        time_to_new_grants,
        unfenced_lost_updates,
    })
}

/// Writes the complete log to the data directory of an additional node, so that the binary under test can replay it.
/// All nodes must be stopped.
async fn write_archive(testbed: &mut Testbed, dir: &Path) -> Result<PathBuf> {
    let mut archive = std::mem::take(&mut testbed.log_archive);
    testbed.nodes.iter().try_for_each(|node| archive.add_all_segments(&log_dir(&node.data_dir)))?;
    let data_dir = dir.join("archive");
    fs::create_dir_all(&data_dir)?;
    clear_dir(&data_dir)?;
    archive.write_log(&log_dir(&data_dir)).await?;
    Ok(data_dir)
}

/// Reads the Raft logs of stopped nodes, and keeps their dumps in `dir`.
fn read_logs(binary: &Path, data_dirs: &[(u64, PathBuf)], dir: &Path) -> Result<Vec<NodeLog>> {
    let mut logs = Vec::new();
    for (id, data_dir) in data_dirs {
        logs.push(dump_raft_log(binary, *id, data_dir, &dir.join(format!("node-{id}.dump")), &logs)?);
    }
    NodeLog::propagate_commits(&mut logs);
    Ok(logs)
}

/// Reruns the checker on the histories and logs of an earlier run, for example after the checker has changed. Fault
/// timing and progress are not checked.
pub fn recheck_run(dir: &Path) -> Result<Report> {
    let mut node_logs: Vec<NodeLog> = Vec::new();
    for id in ARCHIVE_ID..=NODES_MAX {
        let Ok(dump) = fs::File::open(dir.join(format!("node-{id}.dump"))) else { continue };
        node_logs.push(NodeLog::read_deduplicated(id, BufReader::new(dump), &node_logs)?);
    }
    // The actual faults are unknown, so assume one that never ended. This disables the bound on late expiry.
    let unknown =
        history::FaultRecord { description: "not known".into(), node: None, begin: Moment::default(), end: None };
    let history = History { records: read_journals(dir)?, faults: vec![unknown], ..History::default() };
    ensure!(!history.records.is_empty(), "{}: there is no journal of a client", dir.display());
    Ok(check(&CheckerInput { history, node_logs, bounds: TimingBounds::default() }))
}

/// Waits for the nodes to converge. Returns whether they did, and the final state that each one reports.
async fn wait_for_final_states(testbed: &mut Testbed, deadline: &AdaptiveDeadline) -> (bool, FinalStates) {
    loop {
        let has_converged = testbed.wait_for_convergence(deadline).await;
        let mut final_states = FinalStates::new();
        for node in &testbed.nodes {
            let leader = testbed.target.status(&node.addresses.client).await.and_then(|status| status.leader);
            final_states.insert(node.id, FinalNodeState { leader, ..FinalNodeState::default() });
        }
        // A lease expiry or an election between two responses can make the states differ temporarily, so retry.
        let agree = final_states.values().all(|end| end.leader.is_some() && Some(end) == final_states.values().next());
        if agree || deadline.has_expired() {
            return (has_converged, final_states);
        }
    }
}

async fn stop_clients(testbed: &mut Testbed, violations: &mut Vec<String>) -> Result<()> {
    for client in &mut testbed.clients {
        client.request_stop();
    }
    let deadline = testbed.contention_monitor.deadline(SHUTDOWN_TIMEOUT);
    for client in &mut testbed.clients {
        if !client.wait_for_exit(&deadline).await? {
            let timeout = deadline.effective_timeout();
            violations.push(format!("client {} did not end within {timeout:?}", client.number()));
        }
    }
    Ok(())
}

/// Reads the journals of all client processes, including killed ones.
fn read_journals(dir: &Path) -> Result<Vec<history::Record>> {
    let mut records = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "journal") {
            records.append(&mut Journal::read(&path).with_context(|| path.display().to_string())?);
        }
    }
    Ok(records)
}

fn outages_of(outcome: &PlanOutcome) -> Vec<history::FaultRecord> {
    let stall = |(begin, end): &(Moment, Moment)| history::FaultRecord {
        description: "the machine stalled".into(),
        node: None,
        begin: *begin,
        end: Some(end.plus_ms(RECOVERY_MARGIN_MS)),
    };
    outcome.faults.iter().map(outage_for_fault).chain(outcome.stalls.iter().map(stall)).collect()
}

fn outage_for_fault(fault: &CompletedFault) -> history::FaultRecord {
    let node = match fault.victim {
        Victim::Node(id) => Some(id),
        Victim::Client(_) | Victim::AllNodes => None,
    };
    history::FaultRecord {
        description: format!("{} of {}", fault.step.fault, fault.victim),
        node,
        begin: fault.injection_window.0,
        end: Some(fault.healed_at.plus_ms(RECOVERY_MARGIN_MS)),
    }
}

/// Sets each node's final state from its log. Uses the last index that all nodes have reached, because the leader may
/// append another entry while the nodes are shutting down.
fn update_final_states_from_logs(final_states: &mut FinalStates, nodes: &[NodeLog]) {
    let nodes = nodes.iter().filter(|log| log.node != ARCHIVE_ID);
    let common = nodes.clone().map(|log| log.last_committed_entry().map(|end| end.index)).min().flatten();
    for log in nodes {
        let entry = common.and_then(|index| log.entry_at(index)).map(|entry| &**entry);
        let last = entry.or_else(|| log.last_committed_entry());
        let end = final_states.entry(log.node).or_default();
        end.applied_index = last.map_or(0, |entry| entry.index);
        end.state_hash = last.map(|entry| entry.hash.clone());
    }
}

/// Returns the cells that a run hit, based on the phases that the workload was in during each fault.
pub(super) fn compute_coverage(faults: &[CompletedFault], phases: &PhaseTimeline) -> Coverage {
    let mut coverage = Coverage::default();
    for fault in faults {
        for phase in phases_hit_by(fault, phases) {
            coverage.record_hit(CoverageCell { fault: fault.step.fault, role: fault.step.role, phase });
        }
    }
    coverage
}

pub(super) fn phases_hit_by(fault: &CompletedFault, phases: &PhaseTimeline) -> Vec<Phase> {
    let until = if fault.step.fault.is_instantaneous() { fault.injection_window.1 } else { fault.healed_at };
    let is_affected = |worker| match fault.victim {
        Victim::Client(number) => ClientProcess::number_for_worker(worker) == number,
        Victim::Node(_) | Victim::AllNodes => true,
    };
    let is_hit = |phase: &Phase| phases.was_in_phase(*phase, fault.injection_window.0, until, is_affected);
    Phase::ALL.into_iter().filter(is_hit).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: the leader committed a tick while the nodes were being stopped one by one.
    #[test]
    fn final_states_are_compared_at_last_common_entry() {
        let log = |node, last: u64, hash: &str| {
            let line = |index: u64| {
                format!(
                    r#"{{"index":{index},"term":1,"leader":1,"kind":"normal","committed":true,"now":0,"hash":"{hash}{index}"}}"#
                )
            };
            NodeLog::read(node, (1..=last).map(line).collect::<Vec<_>>().join("\n").as_bytes()).unwrap()
        };
        let ends = |logs: &[NodeLog]| {
            let mut ends = BTreeMap::new();
            update_final_states_from_logs(&mut ends, logs);
            ends.into_values().map(|end| (end.applied_index, end.state_hash.unwrap_or_default())).collect::<Vec<_>>()
        };
        let same = (8, "a8".to_owned());
        assert_eq!(ends(&[log(1, 9, "a"), log(2, 8, "a"), log(3, 9, "a")]), [same.clone(), same.clone(), same.clone()]);
        assert_eq!(ends(&[log(1, 9, "b"), log(2, 8, "a")]), [(8, "b8".to_owned()), same]);
        assert_eq!(ends(&[log(1, 1, "a"), log(2, 0, "a")]), [(1, "a1".to_owned()), (0, String::new())]);
    }
}
