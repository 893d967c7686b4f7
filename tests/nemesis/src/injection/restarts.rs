//! Rolling restart of all nodes, as an operator would perform it.

use std::time::Duration;

use anyhow::Result;
use rustix::process::Signal;
use tokio::time::timeout;

use super::super::node::handles_sigterm;
use super::super::testbed::{Testbed, upgrade};

/// Timeout for a status request, and the delay between attempts to raise the format level.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(150);
/// How long raising the format level may take once all nodes are running.
const RAISE_LEVEL_TIMEOUT: Duration = Duration::from_secs(15);

/// Progress of a rolling restart.
#[derive(Debug, Default)]
pub(super) struct RollingRestart {
    /// Number of nodes that have been restarted and are responding.
    restarted_count: u64,
    stage: RestartStage,
    unclean_exits: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum RestartStage {
    #[default]
    Idle,
    Stopping,
    Starting,
    Done,
}

impl RollingRestart {
    pub(super) async fn tick(&mut self, testbed: &mut Testbed, raise_level: bool) -> Result<()> {
        let id = self.restarted_count + 1;
        if id > testbed.nodes.len() as u64 {
            self.stage = RestartStage::Done;
            return Ok(());
        }
        match self.stage {
            RestartStage::Idle if !handles_sigterm(testbed.node(id)) => {}
            RestartStage::Idle => {
                testbed.node(id).signal(Signal::TERM);
                self.stage = RestartStage::Stopping;
            }
            RestartStage::Stopping => {
                let exit_status = testbed.node(id).poll_exit();
                if let Some(status) = exit_status.filter(|status| !status.success()) {
                    self.unclean_exits.push(format!("node {id} did not end in an orderly way: {status}"));
                }
                if testbed.node(id).pid().is_none() {
                    if raise_level {
                        upgrade(testbed.node(id));
                    }
                    testbed.start_node(id)?;
                    self.stage = RestartStage::Starting;
                }
            }
            RestartStage::Starting => {
                let address = testbed.node(id).addresses.client.clone();
                // The node has rejoined once it reports a leader.
                let status = timeout(RESPONSE_TIMEOUT, testbed.target.status(&address)).await.ok().flatten();
                if status.is_some_and(|status| status.leader.is_some()) {
                    self.restarted_count = id;
                    self.stage = RestartStage::Idle;
                }
            }
            RestartStage::Done => {}
        }
        Ok(())
    }

    pub(super) fn is_done(&self) -> bool {
        self.stage == RestartStage::Done
    }

    pub(super) async fn heal(
        self,
        testbed: &mut Testbed,
        raise_level: bool,
        notes: &mut Vec<String>,
        violations: &mut Vec<String>,
    ) -> Result<()> {
        violations.extend(self.unclean_exits);
        notes.push(format!("{} restarted", self.restarted_count));
        if raise_level {
            testbed.nodes.iter_mut().for_each(upgrade);
            let deadline = testbed.contention_monitor.deadline(RAISE_LEVEL_TIMEOUT);
            let mut result = testbed.target.raise_level(&testbed.nodes).await;
            while result.is_err() && !deadline.has_expired() {
                tokio::time::sleep(RESPONSE_TIMEOUT).await;
                result = testbed.target.raise_level(&testbed.nodes).await;
            }
            match result {
                Ok(()) => notes.push("level raised".into()),
                Err(error) => violations
                    .push(format!("the level was not raised within {:?}: {error:#}", deadline.effective_timeout())),
            }
        }
        Ok(())
    }
}
