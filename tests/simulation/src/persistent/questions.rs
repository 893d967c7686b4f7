//! Checks that a yes is true: asks what an operator would ask, does what the answer allows, and requires service.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use leasehold_client::{Acquisition, Client, ClientOptions, Error, Role, Wait, cluster_status, remove_node};
use leasehold_command_io::exit::Exit;
use leasehold_commands::health::{HealthReport, StopCheck, Verdict};
use leasehold_platform::simulation;
use leasehold_testkit::clock::Moment;
use rand::RngExt;
use rand::seq::{IndexedRandom, SliceRandom};
use serde::{Deserialize, Serialize};

use super::PersistentFaultRun;
use super::expectations::{Scenario, TIMELY_GRANTS_MIN};
use super::probe::MEASURED_TTL;
use crate::SimFault;
use crate::host::grpc_endpoint;

/// An operator repeats a question until the answer is yes, but only this often and for this long.
const ATTEMPTS: usize = 3;
const ATTEMPTS_DURATION: Duration = Duration::from_secs(6);
/// The time before each attempt, at a single site.
const DELAY_STEPS: Range<u64> = 0..1_000;
/// `can-stop --wait` documents that the node must be stopped within this time.
const APPROVAL_LIFETIME: Duration = Duration::from_secs(15);
/// A slow check can use up this much of its claim before it prints the approval.
const APPROVAL_END: Duration = Duration::from_secs(2);
const POLLS_PER_WAIT: usize = 2;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A node with one of these responds, and is as useful as any other once the fault has ended.
const TEMPORARY_FAULTS: [SimFault; 2] = [SimFault::DiskPause, SimFault::FullDisk];

/// What an operator asks, and then does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Question {
    /// The run skips the scenario.
    None,
    /// `cluster health`. As many nodes fail as it tolerates.
    Health,
    /// `cluster can-stop`. The node is stopped.
    CanStop,
    /// `cluster can-stop --wait` for one node after another. All approved nodes are stopped.
    CanStopWait,
    /// `cluster remove`. The removed node is stopped.
    Remove,
}

impl fmt::Display for Question {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// An answer that promises service.
struct Yes {
    text: String,
    /// The nodes that the cluster must not need.
    dispensable_nodes: Vec<u64>,
}

impl PersistentFaultRun<'_, '_> {
    /// Puts one node or all nodes at their memory limit. A yes then promises only renewals.
    pub(super) fn exhaust_memory(&mut self) -> Result<()> {
        let options = self.operator_options();
        let endpoints = self.probes.keys().filter(|id| !self.lagging.contains(id)).map(|id| grpc_endpoint(*id));
        let options = ClientOptions { endpoints: endpoints.collect(), ..options };
        let acquired = self.call(async move {
            Client::connect(options).await?.raw(["probe-renewed"]).ttl(MEASURED_TTL).run(Wait::Try).await
        })?;
        let Some(Ok(Acquisition::Acquired(grant))) = acquired else {
            self.record_violation(&format!("no lock is granted before the memory limit: {acquired:?}"));
            return Ok(());
        };
        self.probes.values().for_each(|probe| probe.measurements.lock().fallback_lease = Some(grant.lease.clone()));
        let mut nodes = self.run.member_nodes();
        nodes.shuffle(&mut self.random);
        nodes.truncate(if self.random.random() { 1 } else { usize::MAX });
        self.run.env.monitor.log(format_args!("nodes {nodes:?} are at their memory limit"));
        simulation::set_nodes_without_memory(nodes.into_iter().collect());
        Ok(())
    }

    /// Leaves the cluster without the stopped nodes, so nothing can follow it.
    pub(super) fn ask_and_check(&mut self, question: Question, scenario: &Scenario) -> Result<()> {
        if !scenario.faults.is_empty() || !scenario.lagging.is_empty() || self.plan.lacks_memory {
            self.run_steps(scenario.blind_ms())?;
        }
        let started_at = Moment::now();
        for _ in (0..ATTEMPTS).take_while(|_| started_at.elapsed() < ATTEMPTS_DURATION) {
            let delay = self.run.env.topology.scale_steps(self.random.random_range(DELAY_STEPS));
            self.run_steps(delay)?;
            let mut nodes = scenario.voters.clone();
            nodes.shuffle(&mut self.random);
            let answer = match question {
                Question::None => return Ok(()),
                Question::Health => self.ask_health(scenario, nodes)?,
                Question::CanStop => {
                    self.ask_can_stop(nodes[0], false)?.map(|text| Yes { text, dispensable_nodes: vec![nodes[0]] })
                }
                Question::CanStopWait => self.ask_in_turn(scenario, &nodes)?,
                Question::Remove => self.remove(nodes[0])?,
            };
            if let Some(yes) = answer {
                return self.check_yes(question, scenario, &yes);
            }
        }
        Ok(())
    }

    /// Returns options with all nodes as endpoints or, as in a `preStop` hook, with only one.
    fn operator_options(&mut self) -> ClientOptions {
        let mut nodes = self.run.member_nodes();
        nodes.shuffle(&mut self.random);
        nodes.truncate(if self.random.random() { 1 } else { usize::MAX });
        // The commands have longer timeouts than the other simulated clients.
        let ClientOptions { endpoints, connect_timeout, call_timeout, .. } =
            ClientOptions::new(nodes.into_iter().map(grpc_endpoint));
        ClientOptions { endpoints, connect_timeout, call_timeout, ..self.run.env.client_options(&mut self.random) }
    }

    fn record_answer(&self, question: Question, answer: &str, text: &str) {
        let monitor = &self.run.env.monitor;
        monitor.log(format_args!("operator: {question}: {answer}: {text}"));
        monitor.record_cases(&format!("answers/{question} {answer}"), 1);
    }

    fn ask_health(&mut self, scenario: &Scenario, mut nodes: Vec<u64>) -> Result<Option<Yes>> {
        let options = self.operator_options();
        let Some(Ok(status)) = self.call(async move { cluster_status(&options).await })? else {
            self.record_answer(Question::Health, "no", "no response");
            return Ok(None);
        };
        let report = HealthReport::from_status(&status);
        let text = format!("node {} reports {report:?}", status.node_id);
        let is_yes = report.exit != Exit::Unavailable;
        self.record_answer(Question::Health, if is_yes { "yes" } else { "no" }, &text);
        let has_leader_elsewhere = status.nodes.iter().any(|node| node.role() == Role::Leader);
        for (case, applies) in [
            ("health from a faulty node", scenario.is_faulty(status.node_id)),
            (
                "health no from a node that misses the leader",
                !is_yes && status.leader.is_none() && has_leader_elsewhere,
            ),
        ] {
            self.run.env.monitor.record_cases(&format!("answers/{case}"), applies.into());
        }
        // The status has no field for this, so the simulation reads the report as an operator would. If the wording
        // changes, the check requires new grants at the memory limit, and fails.
        if is_yes && !report.reason.contains("new locks are rejected") {
            self.probes.values().for_each(|probe| probe.measurements.lock().fallback_lease = None);
        }
        // The worst case is that the nodes without a problem fail.
        nodes.sort_by_key(|id| scenario.is_faulty(*id) || scenario.lagging.contains(id));
        nodes.truncate(status.failures_tolerated.unwrap_or(0) as usize);
        if is_yes && report.exit != Exit::Ok && nodes.is_empty() && !scenario.has_sound_quorum() {
            self.repair_disks_that_still_commit();
        }
        Ok(is_yes.then_some(Yes { text, dispensable_nodes: nodes }))
    }

    /// `degraded` means that a majority stores entries, not how fast or for how much longer. If that majority needs a
    /// very slow or full disk, the operator therefore repairs such disks, and the usual limit applies afterward.
    ///
    /// Nothing else is repaired. A `degraded` that counts on a node that is down, hangs or lags is still caught.
    fn repair_disks_that_still_commit(&mut self) {
        let still_commits = |fault| matches!(fault, SimFault::VerySlowDisk | SimFault::FullDisk);
        for active in self.run.active_faults.iter().filter(|active| still_commits(active.fault)) {
            self.run.env.nodes[&active.node].disk.hurry_running_sync();
            self.run.env.monitor.record_cases("answers/repaired disks", 1);
        }
        self.run.end_faults(|active, _| still_commits(active.fault));
    }

    /// Returns the text of an approval.
    fn ask_can_stop(&mut self, node: u64, waits: bool) -> Result<Option<String>> {
        let mut check = StopCheck::new(self.operator_options(), Some(node), waits);
        let answer = self.call(async move {
            let mut answer = Box::pin(check.run()).await;
            for _ in 1..if waits { POLLS_PER_WAIT } else { 1 } {
                if !matches!(answer, Ok((Verdict::Safe, _))) {
                    tokio::time::sleep(POLL_INTERVAL).await;
                    answer = Box::pin(check.run()).await;
                }
            }
            if !matches!(answer, Ok((Verdict::Safe, _))) {
                Box::pin(check.leave()).await;
            }
            answer
        })?;
        let (is_yes, text) = (matches!(answer, Some(Ok((Verdict::Safe, _)))), format!("{answer:?}"));
        let question = if waits { Question::CanStopWait } else { Question::CanStop };
        self.record_answer(question, if is_yes { "yes" } else { "no" }, &text);
        Ok(is_yes.then_some(text))
    }

    /// Asks for one node more than the cluster can spare. After the first approval, the next node may become sick. That
    /// approval could not foresee it, so the fault ends before the nodes stop.
    fn ask_in_turn(&mut self, scenario: &Scenario, nodes: &[u64]) -> Result<Option<Yes>> {
        let (mut texts, mut approved, mut first_approved_at, mut temporary) = (Vec::new(), Vec::new(), None, None);
        for &node in nodes.iter().take(self.failures_tolerated() + 1) {
            if !approved.is_empty() && temporary.is_none() && !scenario.is_faulty(node) && self.random.random() {
                let fault = *TEMPORARY_FAULTS.choose(&mut self.random).unwrap_or(&SimFault::DiskPause);
                self.inject_fault(fault, node);
                temporary = Some((fault, node));
                self.run.env.monitor.record_cases("answers/faults between approvals", 1);
                let delay = self.random.random_range(scenario.blind_ms() / 2..=scenario.blind_ms());
                self.run_steps(delay)?;
            }
            let approval = self.ask_can_stop(node, true)?;
            let age = first_approved_at.map_or(Duration::ZERO, Moment::elapsed);
            if age >= APPROVAL_LIFETIME {
                break;
            }
            let is_late_no = approval.is_none() && age >= APPROVAL_LIFETIME - APPROVAL_END;
            self.run.env.monitor.record_cases("answers/no near the end of an approval", is_late_no.into());
            if let Some(text) = approval {
                first_approved_at.get_or_insert_with(Moment::now);
                texts.push(text);
                approved.push(node);
            }
        }
        self.run.end_faults(|active, _| temporary == Some((active.fault, active.node)));
        Ok((!approved.is_empty()).then(|| Yes { text: texts.join(", then "), dispensable_nodes: approved }))
    }

    /// A removal without a response may have begun, so it must not end service either.
    fn remove(&mut self, node: u64) -> Result<Option<Yes>> {
        let options = self.operator_options();
        self.run.env.monitor.expect_exit(node);
        let result = self.call(async move { remove_node(&options, node).await })?;
        let (answer, dispensable_nodes) = match result {
            Some(Ok(())) => ("yes", Some(vec![node])),
            Some(Err(Error::Refused { .. })) => ("no", None),
            _ => ("unknown", Some(Vec::new())),
        };
        let text = format!("removal of node {node}: {result:?}");
        self.record_answer(Question::Remove, answer, &text);
        Ok(dispensable_nodes.map(|dispensable_nodes| Yes { text, dispensable_nodes }))
    }

    /// Stops the dispensable nodes, and runs until any other node grants locks steadily.
    fn check_yes(&mut self, question: Question, scenario: &Scenario, yes: &Yes) -> Result<()> {
        let Yes { text, dispensable_nodes } = yes;
        for node in dispensable_nodes {
            let loses_power = question == Question::Health && self.random.random();
            self.inject_fault(if loses_power { SimFault::PowerCut } else { SimFault::Kill }, *node);
        }
        self.start_load();
        self.probes.values().for_each(|probe| probe.measurements.lock().latencies.clear());
        let (stopped_at, latency_max) = (Moment::now(), scenario.expectations().latency_max);
        let limit = scenario.outage_max_after_yes(question != Question::Health) + latency_max;
        loop {
            self.run.step()?;
            let streaks = self.probes.values().map(|probe| probe.measurements.lock().timely_grants(latency_max));
            match streaks.max().unwrap_or(0) {
                TIMELY_GRANTS_MIN.. => break,
                0 if stopped_at.elapsed() > limit => {
                    self.run.env.monitor.record_violation(format!(
                        "C13 (a yes is true): {question}: {text}; but {:?} after nodes {dispensable_nodes:?} stopped, \
                         no node grants a lock within {latency_max:?} ({scenario:?})",
                        stopped_at.elapsed()
                    ));
                    break;
                }
                _ => {}
            }
        }
        let monitor = &self.run.env.monitor;
        monitor.record_cases("checked answers/all", 1);
        monitor.record_cases("checked answers/with faults", (!scenario.faults.is_empty()).into());
        monitor.record_cases("checked answers/with lagging followers", (!scenario.lagging.is_empty()).into());
        monitor.record_cases("checked answers/at the memory limit", self.plan.lacks_memory.into());
        monitor.record_cases("checked answers/with several stopped nodes", (dispensable_nodes.len() > 1).into());
        Ok(())
    }
}
