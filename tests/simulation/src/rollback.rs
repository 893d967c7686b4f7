//! Rolls data directories back to older copies, after the rest of the run has finished and been checked.
//!
//! Unless a running node has them (`reverted_disk`), locks granted since the copy was made may be granted again.
//! Fencing tokens must still increase, and once all nodes are back they must converge and serve requests.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Context, Result};
use leasehold_client::{ClientOptions, Token};
use leasehold_testkit::checker::{Recovery, Report, check_progress};
use leasehold_testkit::clock::Moment;
use leasehold_testkit::token_audit::{TokenAudit, acquire_token};
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use tokio::time::sleep;

use super::disk::CrashKind;
use super::monitor::Monitor;
use super::run::SimRun;
use crate::random::SeededRng;

const HOST_NAME: &str = "auditor";
const GRANTS_PER_PHASE: std::ops::Range<u64> = 1..30;
/// How many steps the majority runs before the remaining nodes are started.
const MAJORITY_ONLY_STEPS: std::ops::Range<u64> = 1..8_000;
/// How many steps a node stays down for a rollback. This exceeds the error of the nodes' wall clocks.
const DOWNTIME_STEPS: std::ops::Range<u64> = 100..3_000;
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Acquires one lock after another and checks that the tokens increase. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct TokenAuditor(Arc<Mutex<AuditorState>>);

#[derive(Default)]
struct AuditorState {
    audit: TokenAudit,
    last_grant: Option<AuditedGrant>,
    is_stopped: bool,
}

/// A lock that the auditor holds for the rest of the run.
#[derive(Clone)]
pub(super) struct AuditedGrant {
    pub(super) name: String,
    pub(super) token: Token,
}

impl TokenAuditor {
    fn lock_state(&self) -> MutexGuard<'_, AuditorState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn grant_count(&self) -> u64 {
        self.lock_state().audit.grant_count
    }

    pub(super) fn last_grant(&self) -> Result<AuditedGrant> {
        self.lock_state().last_grant.clone().context("the auditor has not acquired any lock")
    }

    async fn run(self, options: ClientOptions, monitor: Monitor) -> turmoil::Result {
        let mut number = 0_u64;
        while !self.lock_state().is_stopped {
            number += 1;
            let name = format!("audit-{number}");
            match acquire_token(&options, &name).await {
                Some(token) => {
                    self.lock_state().last_grant = Some(AuditedGrant { name, token });
                    let violation = self.lock_state().audit.record(token);
                    violation.into_iter().for_each(|violation| monitor.record_violation(violation));
                }
                None => sleep(RETRY_DELAY).await,
            }
        }
        Ok(())
    }
}

impl SimRun<'_> {
    /// Rolls back one node or all nodes, and checks the recovery.
    pub(super) fn run_rollback_scenario(&mut self, seed: u64) -> Result<()> {
        let mut random = SeededRng::seed_from_u64(seed.swap_bytes());
        if !self.env.can_roll_back() {
            return Ok(());
        }
        let monitor = self.env.monitor.clone();
        monitor.allow_divergence();
        let auditor = TokenAuditor::default();
        let options = self.env.client_options(&mut random);
        let (host, host_monitor) = (auditor.clone(), monitor.clone());
        self.env.sim.host(HOST_NAME, move || host.clone().run(options.clone(), host_monitor.clone()));
        self.run_until_granted(&auditor, 1, "before the copies")?;
        self.check_newest_log_wins(&auditor, &mut random)?;

        let mut nodes: Vec<u64> = self.env.nodes.keys().copied().collect();
        nodes.shuffle(&mut random);
        for id in &nodes {
            self.env.crash_node(*id, CrashKind::ProcessKill, self.step + 1);
            self.env.back_up_node(*id)?;
            self.run_until_granted(&auditor, random.random_range(GRANTS_PER_PHASE), "after a copy")?;
        }
        let (rolled_back, lagging) = (nodes[0], nodes[1]);
        match random.random_range(0..4) {
            0 => {
                monitor.log(format_args!("node {rolled_back} gets an older copy while the others go on"));
                let until = self.step + random.random_range(DOWNTIME_STEPS);
                self.env.crash_node(rolled_back, CrashKind::ProcessKill, until);
                self.env.roll_back_node(rolled_back)?;
            }
            1 => {
                monitor.log(format_args!("all nodes get older copies"));
                for id in &nodes {
                    self.env.crash_node(*id, CrashKind::ProcessKill, self.step + random.random_range(DOWNTIME_STEPS));
                    self.env.roll_back_node(*id)?;
                }
            }
            2 => self.check_wait_for_newest_log_ends(&auditor, &mut random)?,
            _ => {
                monitor.log(format_args!("node {rolled_back} gets an older copy, and node {lagging} was away"));
                self.env.crash_node(lagging, CrashKind::ProcessKill, u64::MAX);
                self.run_until_granted(&auditor, random.random_range(GRANTS_PER_PHASE), "without a node")?;
                for id in &nodes {
                    self.env.crash_node(*id, CrashKind::ProcessKill, u64::MAX);
                }
                self.env.roll_back_node(rolled_back)?;
                // Start a majority in which no node has the latest grants.
                let (first, last) = nodes.split_at(nodes.len() / 2 + 1);
                for _ in 0..random.random_range(DOWNTIME_STEPS) {
                    self.step()?;
                }
                self.start_nodes(first);
                for _ in 0..random.random_range(MAJORITY_ONLY_STEPS) {
                    self.step()?;
                }
                self.start_nodes(last);
            }
        }
        self.check_rollback_recovery(&auditor)
    }

    /// Starts nodes that are down.
    pub(super) fn start_nodes(&mut self, nodes: &[u64]) {
        for id in nodes {
            if let Some(node) = self.env.nodes.get_mut(id) {
                node.down_until_step = Some(self.step);
            }
        }
    }

    /// Steps the simulation until the auditor has received `grants` more grants.
    pub(super) fn run_until_granted(&mut self, auditor: &TokenAuditor, grants: u64, phase: &str) -> Result<()> {
        let (since, goal) = (Moment::now(), auditor.grant_count() + grants);
        if !self.step_while(since, |_| auditor.grant_count() < goal)? {
            let problem = format!("C13: no lock is granted within {:?} {phase}", self.heal_timeout);
            self.env.monitor.record_violation(problem);
        }
        Ok(())
    }

    pub(super) fn step_until_all_ready(&mut self) -> Result<()> {
        self.step_while(Moment::now(), |run| !run.env.nodes.keys().all(|id| run.env.monitor.is_ready(*id))).map(drop)
    }

    /// Checks that, with all nodes back, the cluster grants locks and converges.
    fn check_rollback_recovery(&mut self, auditor: &TokenAuditor) -> Result<()> {
        let healed_at = Moment::now();
        self.step_until_all_ready()?;
        let before = auditor.grant_count();
        self.run_until_granted(auditor, 20, "after older copies were put back")?;
        let new_grants = auditor.grant_count() - before;
        auditor.lock_state().is_stopped = true;
        loop {
            let nodes = self.env.current_node_states();
            let recovery =
                Recovery { healed_at, converged_at: Moment::now(), time_limit: self.heal_timeout, new_grants, nodes };
            let mut report = Report::default();
            check_progress(&recovery, &mut report);
            if report.violations().is_empty() {
                return Ok(());
            }
            if healed_at.elapsed() > self.heal_timeout {
                for violation in report.violations() {
                    self.env.monitor.record_violation(format!("after older copies were put back: {violation}"));
                }
                return Ok(());
            }
            self.step()?;
        }
    }
}
