//! After a run is verified, rolls data directories back to older copies, first on all nodes and then on one.
//!
//! Locks granted since the copy was made can be granted again, which is unavoidable. Fencing tokens must still
//! increase, and once all nodes are back, they must converge and serve requests.

use std::time::Duration;

use anyhow::Result;
use leasehold_testkit::token_audit::{TokenAudit, acquire_token};

use super::cpu_contention::AdaptiveDeadline;
use super::node::{clear_dir, copy_dir};
use super::print_progress;
use super::testbed::Testbed;

/// How long the nodes may take to serve requests or to converge.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a graceful shutdown may take.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
const GRANTS_PER_CHECK: u64 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Extension of the directory that holds the copy of a node's data.
const BACKUP_EXTENSION: &str = "older";

/// Runs the scenario and returns the violations. The nodes must be stopped beforehand and are stopped afterwards.
///
/// Token order is checked only if `wall_clocks_were_correct`. A wall clock that ran ahead also pushed the tokens ahead,
/// so after a rollback the nodes cannot determine which tokens were already issued.
pub(super) async fn run_rollback_scenario(
    testbed: &mut Testbed,
    wall_clocks_were_correct: bool,
) -> Result<Vec<String>> {
    print_progress("rolling back the data directories");
    let (audit, all) = (TokenAudit::default(), testbed.node_ids().collect::<Vec<_>>());
    let mut scenario = DataRollbackScenario { testbed, audit, wall_clocks_were_correct, violations: Vec::new() };
    scenario.start_nodes(&all).await?;
    scenario.check_convergence().await?;
    // The run may have started at a lower format level, so raise the level now.
    scenario.testbed.target.raise_level(&scenario.testbed.nodes).await?;
    scenario.check_grants("before the copies").await?;

    scenario.stop_nodes().await;
    scenario.back_up_data_dirs()?;
    scenario.start_nodes(&all).await?;
    scenario.check_grants("after the copies were made").await?;
    scenario.stop_nodes().await;
    all.iter().try_for_each(|id| scenario.roll_back(*id))?;
    scenario.start_nodes(&all).await?;
    scenario.check_grants("with older copies on all nodes").await?;

    // Two majorities share only the last node. It loses the entries of the first in a rollback, and joins the second.
    let (last, half) = (all.len() as u64, all.len() / 2);
    let (absent, keeping) = (&all[..half], &all[half..all.len() - 1]);
    scenario.stop_nodes().await;
    scenario.back_up_data_dirs()?;
    scenario.start_nodes(&[keeping, &[last]].concat()).await?;
    scenario.check_grants("without a minority").await?;
    scenario.stop_nodes().await;
    scenario.roll_back(last)?;
    scenario.start_nodes(&[absent, &[last]].concat()).await?;
    scenario.check_grants("with an older copy on the last node, and without the other minority").await?;
    scenario.start_nodes(keeping).await?;
    scenario.check_grants("with all nodes, of which a minority has a log that the others have lost").await?;
    scenario.check_convergence().await?;
    scenario.stop_nodes().await;
    Ok(scenario.violations)
}

struct DataRollbackScenario<'a> {
    testbed: &'a mut Testbed,
    audit: TokenAudit,
    wall_clocks_were_correct: bool,
    violations: Vec<String>,
}

impl DataRollbackScenario<'_> {
    async fn start_nodes(&mut self, nodes: &[u64]) -> Result<()> {
        nodes.iter().try_for_each(|id| self.testbed.start_node(*id))
    }

    async fn stop_nodes(&mut self) {
        let deadline = self.testbed.contention_monitor.deadline(SHUTDOWN_TIMEOUT);
        for id in self.testbed.terminate_nodes(&deadline).await {
            let timeout = deadline.effective_timeout();
            self.violations.push(format!("node {id} did not end within {timeout:?} of SIGTERM"));
        }
    }

    fn back_up_data_dirs(&mut self) -> Result<()> {
        for id in self.testbed.node_ids() {
            let node = self.testbed.node(id);
            copy_dir(&node.data_dir, &node.log_path.with_extension(BACKUP_EXTENSION))?;
        }
        Ok(())
    }

    fn roll_back(&mut self, id: u64) -> Result<()> {
        let node = self.testbed.node(id);
        clear_dir(&node.data_dir)?;
        copy_dir(&node.log_path.with_extension(BACKUP_EXTENSION), &node.data_dir)?;
        Ok(std::fs::remove_dir_all(node.log_path.with_extension(BACKUP_EXTENSION))?)
    }

    /// Restarts nodes that have exited, as a service manager would.
    fn restart_exited_nodes(&mut self) -> Result<()> {
        for id in self.testbed.node_ids() {
            if self.testbed.node(id).poll_exit().is_some() {
                self.testbed.start_node(id)?;
            }
        }
        Ok(())
    }

    /// Acquires several locks and checks that their tokens increase.
    async fn check_grants(&mut self, stage: &str) -> Result<()> {
        let options = self.testbed.target.operator_options(&self.testbed.nodes);
        let (goal, deadline) =
            (self.audit.grant_count + GRANTS_PER_CHECK, self.testbed.contention_monitor.deadline(RECOVERY_TIMEOUT));
        while self.audit.grant_count < goal {
            self.restart_exited_nodes()?;
            match acquire_token(&options, &format!("audit-{}", self.audit.grant_count)).await {
                Some(token) => {
                    let violation = self.audit.record(token).filter(|_| self.wall_clocks_were_correct);
                    self.violations.extend(violation.map(|violation| format!("{violation}, {stage}")));
                }
                None if self.check_timeout(&deadline, stage) => break,
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
        Ok(())
    }

    /// Waits for all nodes to converge, and records a violation on timeout.
    async fn check_convergence(&mut self) -> Result<()> {
        let deadline = self.testbed.contention_monitor.deadline(RECOVERY_TIMEOUT);
        while !self.testbed.target.has_converged(&self.testbed.nodes).await {
            self.restart_exited_nodes()?;
            if self.check_timeout(&deadline, "by all nodes that agree") {
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn check_timeout(&mut self, deadline: &AdaptiveDeadline, stage: &str) -> bool {
        if deadline.has_expired() {
            self.violations.push(format!("C13: no lock was granted within {:?} {stage}", deadline.effective_timeout()));
        }
        deadline.has_expired()
    }
}
