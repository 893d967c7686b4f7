//! A node that loses its data, and has to join again by itself.

use std::time::Duration;

use anyhow::Result;
use tokio::time::timeout;

use super::super::node::{empty_folder, ending, flush};
use super::super::testbed::Testbed;

/// A node that answers does so within this.
const ANSWER_MAX: Duration = Duration::from_millis(150);

/// A node that was started with an empty folder.
#[derive(Debug)]
pub(super) struct Emptied {
    node: u64,
    has_joined: bool,
}

impl Emptied {
    pub(super) fn begin(testbed: &mut Testbed, node: u64) -> Result<Self> {
        testbed.node(node).kill()?;
        let data = testbed.node(node).place.data_dir.clone();
        empty_folder(&data)?;
        flush(&data)?;
        testbed.joining.insert(node);
        testbed.start_node(node)?;
        Ok(Self { node, has_joined: false })
    }

    pub(super) async fn tick(&mut self, testbed: &mut Testbed) {
        if !self.has_joined {
            let (target, place) = (testbed.target.clone(), testbed.node(self.node).place.clone());
            self.has_joined = timeout(ANSWER_MAX, target.has_joined(&place)).await.unwrap_or(false);
        }
        if self.has_joined {
            testbed.joining.remove(&self.node);
        }
    }

    pub(super) fn has_joined(&self) -> bool {
        self.has_joined
    }

    /// It keeps its new folder. The old one must not come back.
    pub(super) async fn heal(
        mut self,
        testbed: &mut Testbed,
        notes: &mut Vec<String>,
        bad: &mut Vec<String>,
    ) -> Result<()> {
        self.tick(testbed).await;
        let whole = testbed.nodes.iter().all(|node| node.runs()) && testbed.leadership.leader().is_some();
        let node = testbed.node(self.node);
        match (self.has_joined, node.ended()?) {
            (true, _) => notes.push("it joined again".into()),
            (false, Some(status)) => {
                bad.push(format!("node {}: emptied: {}:\n{}", self.node, ending(status), node.words()?));
            }
            (false, None) if whole => {
                bad.push(format!("node {}: emptied: it has not joined in time:\n{}", self.node, node.words()?));
            }
            (false, None) => notes.push("it has not joined yet, as others are down".into()),
        }
        Ok(())
    }
}
