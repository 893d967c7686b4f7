//! Nodes that are restarted one after another, as an operator does it.

use std::time::Duration;

use anyhow::Result;
use rustix::process::Signal;
use tokio::time::timeout;

use super::super::node::ending;
use super::super::testbed::Testbed;

/// A node that answers does so within this.
const ANSWER_MAX: Duration = Duration::from_millis(150);
/// How long raising the level may take once all nodes run.
const RAISE_MAX: Duration = Duration::from_secs(15);

/// How far it has come.
#[derive(Debug, Default)]
pub(super) struct Rolling {
    /// Nodes that have been restarted and answer.
    done: u64,
    stage: Stage,
    endings: Vec<String>,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Next,
    Ending,
    Starting,
    Done,
}

impl Rolling {
    pub(super) async fn tick(&mut self, testbed: &mut Testbed, raise: bool) -> Result<()> {
        let id = self.done + 1;
        if id > testbed.nodes.len() as u64 {
            self.stage = Stage::Done;
            return Ok(());
        }
        match self.stage {
            Stage::Next if !testbed.node(id).heeds_term() => {}
            Stage::Next => {
                testbed.node(id).signal(Signal::TERM)?;
                self.stage = Stage::Ending;
            }
            Stage::Ending => {
                let ended = testbed.node(id).ended()?;
                if let Some(status) = ended.filter(|status| !testbed.target.ended_in_order(*status)) {
                    self.endings.push(format!("node {id} did not end in an orderly way: {}", ending(status)));
                }
                if !testbed.node(id).runs() {
                    if raise {
                        testbed.node(id).how.level_max = None;
                    }
                    testbed.start_node(id)?;
                    self.stage = Stage::Starting;
                }
            }
            Stage::Starting => {
                let (target, place) = (testbed.target.clone(), testbed.node(id).place.clone());
                // It takes part when it knows a leader.
                let status = timeout(ANSWER_MAX, target.status(&place)).await.ok().flatten();
                if status.is_some_and(|status| status.leader.is_some()) {
                    self.done = id;
                    self.stage = Stage::Next;
                }
            }
            Stage::Done => {}
        }
        Ok(())
    }

    pub(super) fn is_done(&self) -> bool {
        self.stage == Stage::Done
    }

    pub(super) async fn heal(
        self,
        testbed: &mut Testbed,
        raise: bool,
        notes: &mut Vec<String>,
        violations: &mut Vec<String>,
    ) -> Result<()> {
        violations.extend(self.endings);
        notes.push(format!("{} restarted", self.done));
        for id in 1..=testbed.nodes.len() as u64 {
            testbed.node(id).how.level_max = if raise { None } else { testbed.node(id).how.level_max };
        }
        if raise {
            let (places, patience) = (testbed.places(), testbed.machine.patience(RAISE_MAX));
            let mut result = testbed.target.raise_level(&places).await;
            while result.is_err() && !patience.is_over() {
                tokio::time::sleep(ANSWER_MAX).await;
                result = testbed.target.raise_level(&places).await;
            }
            match result {
                Ok(()) => notes.push("level raised".into()),
                Err(error) => {
                    violations.push(format!("the level was not raised within {:?}: {error:#}", patience.allowed()))
                }
            }
        }
        Ok(())
    }
}
