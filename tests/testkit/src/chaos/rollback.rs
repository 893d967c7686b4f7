//! After the verdict, older copies of data folders are put back, on all nodes and on one.
//!
//! What was granted since the copy can be granted again: nobody can prevent that. But tokens have to rise all the same,
//! and once all nodes are back, they have to agree and serve.

use std::time::Duration;

use anyhow::Result;
use leasehold_client::ClientOptions;

use super::cpu_contention::AdaptiveDeadline;
use super::node::{clear_dir, copy_dir};
use super::print_progress;
use super::target::agreed_leader_and_term;
use super::testbed::Testbed;
use crate::token_audit::{TokenAudit, acquire_token};

/// How long the nodes may take to serve, and to come to agree.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long they have for an orderly end.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(20);
/// Locks that are taken each time.
const GRANTS_PER_CHECK: u64 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Beside the data of a node.
const BACKUP_SUFFIX: &str = "older";

/// Puts them back, and returns what went wrong. The nodes are down before and after.
///
/// If wall clocks were ahead before, so are the tokens, and nobody can tell which of them were given out.
pub(super) async fn run_rollback_scenario(
    testbed: &mut Testbed,
    wall_clocks_were_correct: bool,
) -> Result<Vec<String>> {
    print_progress("older copies of the data folders are put back");
    let mut scenario = DataRollbackScenario {
        testbed,
        audit: TokenAudit::default(),
        wall_clocks_were_correct,
        violations: Vec::new(),
    };
    scenario.start_nodes(&[1, 2, 3]).await?;
    scenario.check_convergence().await?;
    // A run may have begun at the first level.
    scenario.testbed.target.raise_level(&scenario.testbed.node_specs()).await?;
    scenario.check_grants("before the copies").await?;

    scenario.stop_nodes(&[1, 2, 3]).await?;
    scenario.back_up_data_dirs()?;
    scenario.start_nodes(&[1, 2, 3]).await?;
    scenario.check_grants("after the copies were made").await?;
    scenario.stop_nodes(&[1, 2, 3]).await?;
    (1..=3).try_for_each(|id| scenario.roll_back(id))?;
    scenario.start_nodes(&[1, 2, 3]).await?;
    scenario.check_grants("with older copies on all nodes").await?;

    // Node 1 was away while node 3 had what is lost, and only node 2 still knows it.
    scenario.stop_nodes(&[1, 2, 3]).await?;
    scenario.back_up_data_dirs()?;
    scenario.start_nodes(&[2, 3]).await?;
    scenario.check_grants("without node 1").await?;
    scenario.stop_nodes(&[2, 3]).await?;
    scenario.roll_back(3)?;
    scenario.start_nodes(&[1, 3]).await?;
    scenario.check_grants("with an older copy on node 3, and without node 2").await?;
    scenario.start_nodes(&[2]).await?;
    scenario.check_grants("with all nodes, of which one has a log that the others have lost").await?;
    scenario.check_convergence().await?;
    scenario.stop_nodes(&[1, 2, 3]).await?;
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

    async fn stop_nodes(&mut self, nodes: &[u64]) -> Result<()> {
        let deadline = self.testbed.contention_monitor.deadline(SHUTDOWN_TIMEOUT);
        for id in self.testbed.terminate_nodes(&deadline).await? {
            self.violations.push(format!(
                "node {id} of {nodes:?} did not end within {:?} of SIGTERM",
                deadline.effective_timeout()
            ));
        }
        Ok(())
    }

    fn back_up_data_dirs(&mut self) -> Result<()> {
        for id in 1..=3 {
            let node = self.testbed.node(id);
            copy_dir(&node.spec.data_dir, &node.sibling_dir(BACKUP_SUFFIX))?;
        }
        Ok(())
    }

    fn roll_back(&mut self, id: u64) -> Result<()> {
        let node = self.testbed.node(id);
        clear_dir(&node.spec.data_dir)?;
        copy_dir(&node.sibling_dir(BACKUP_SUFFIX), &node.spec.data_dir)?;
        Ok(std::fs::remove_dir_all(node.sibling_dir(BACKUP_SUFFIX))?)
    }

    /// As a service manager does.
    fn restart_exited_nodes(&mut self) -> Result<()> {
        for id in 1..=3 {
            if self.testbed.node(id).try_wait()?.is_some() {
                self.testbed.start_node(id)?;
            }
        }
        Ok(())
    }

    /// Takes some locks.
    async fn check_grants(&mut self, stage: &str) -> Result<()> {
        let mut options =
            ClientOptions::new(self.testbed.node_specs().iter().map(super::target::NodeSpec::client_address));
        options.dialer = self.testbed.target.dialer();
        let (goal, deadline) =
            (self.audit.grants + GRANTS_PER_CHECK, self.testbed.contention_monitor.deadline(RECOVERY_TIMEOUT));
        while self.audit.grants < goal {
            self.restart_exited_nodes()?;
            match acquire_token(&options, &format!("audit-{}", self.audit.grants)).await {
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

    /// All nodes come to the same.
    async fn check_convergence(&mut self) -> Result<()> {
        let deadline = self.testbed.contention_monitor.deadline(RECOVERY_TIMEOUT);
        while agreed_leader_and_term(&*self.testbed.target, &self.testbed.node_specs(), 0).await.is_none() {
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
