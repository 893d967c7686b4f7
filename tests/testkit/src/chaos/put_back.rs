//! After the verdict, older copies of data folders are put back, on all nodes and on one.
//!
//! What was granted since the copy can be granted again: nobody can prevent that. But tokens have to rise all the same,
//! and once all nodes are back, they have to agree and serve.

use std::time::Duration;

use anyhow::Result;
use leasehold_client::ClientOptions;

use super::machine::Patience;
use super::node::{copy_folder, empty_folder};
use super::say;
use super::target::agreement;
use super::testbed::Testbed;
use crate::audit::{Audit, take};

/// How long the nodes may take to serve, and to come to agree.
const SERVES_WITHIN: Duration = Duration::from_secs(60);
/// How long they have for an orderly end.
const END_MAX: Duration = Duration::from_secs(20);
/// Locks that are taken each time.
const GRANTS: u64 = 5;
const PAUSE: Duration = Duration::from_millis(100);
/// Beside the data of a node.
const COPY: &str = "older";

/// Puts them back, and returns what went wrong. The nodes are down before and after.
///
/// If wall clocks were ahead before, so are the tokens, and nobody can tell which of them were given out.
pub(super) async fn put_back(testbed: &mut Testbed, clocks_were_right: bool) -> Result<Vec<String>> {
    say("older copies of the data folders are put back");
    let mut scene = Scene { testbed, audit: Audit::default(), clocks_were_right, wrong: Vec::new() };
    scene.run(&[1, 2, 3]).await?;
    scene.agrees().await?;
    // A run may have begun at the first level.
    scene.testbed.target.raise_level(&scene.testbed.places()).await?;
    scene.serves("before the copies").await?;

    scene.end(&[1, 2, 3]).await?;
    scene.keep_copies()?;
    scene.run(&[1, 2, 3]).await?;
    scene.serves("after the copies were made").await?;
    scene.end(&[1, 2, 3]).await?;
    (1..=3).try_for_each(|id| scene.restore(id))?;
    scene.run(&[1, 2, 3]).await?;
    scene.serves("with older copies on all nodes").await?;

    // Node 1 was away while node 3 had what is lost, and only node 2 still knows it.
    scene.end(&[1, 2, 3]).await?;
    scene.keep_copies()?;
    scene.run(&[2, 3]).await?;
    scene.serves("without node 1").await?;
    scene.end(&[2, 3]).await?;
    scene.restore(3)?;
    scene.run(&[1, 3]).await?;
    scene.serves("with an older copy on node 3, and without node 2").await?;
    scene.run(&[2]).await?;
    scene.serves("with all nodes, of which one has a log that the others have lost").await?;
    scene.agrees().await?;
    scene.end(&[1, 2, 3]).await?;
    Ok(scene.wrong)
}

struct Scene<'a> {
    testbed: &'a mut Testbed,
    audit: Audit,
    clocks_were_right: bool,
    wrong: Vec<String>,
}

impl Scene<'_> {
    async fn run(&mut self, nodes: &[u64]) -> Result<()> {
        nodes.iter().try_for_each(|id| self.testbed.start_node(*id))
    }

    async fn end(&mut self, nodes: &[u64]) -> Result<()> {
        let patience = self.testbed.machine.patience(END_MAX);
        for id in self.testbed.terminate(&patience).await? {
            self.wrong.push(format!("node {id} of {nodes:?} did not end within {:?} of SIGTERM", patience.allowed()));
        }
        Ok(())
    }

    fn keep_copies(&mut self) -> Result<()> {
        for id in 1..=3 {
            let node = self.testbed.node(id);
            copy_folder(&node.place.data_dir, &node.aside(COPY))?;
        }
        Ok(())
    }

    fn restore(&mut self, id: u64) -> Result<()> {
        let node = self.testbed.node(id);
        empty_folder(&node.place.data_dir)?;
        copy_folder(&node.aside(COPY), &node.place.data_dir)?;
        Ok(std::fs::remove_dir_all(node.aside(COPY))?)
    }

    /// As a service manager does.
    fn start_again(&mut self) -> Result<()> {
        for id in 1..=3 {
            if self.testbed.node(id).ended()?.is_some() {
                self.testbed.start_node(id)?;
            }
        }
        Ok(())
    }

    /// Takes some locks.
    async fn serves(&mut self, when: &str) -> Result<()> {
        let mut options =
            ClientOptions::new(self.testbed.places().iter().map(super::target::NodePlace::client_address));
        options.dialer = self.testbed.target.dialer();
        let (goal, patience) = (self.audit.grants + GRANTS, self.testbed.machine.patience(SERVES_WITHIN));
        while self.audit.grants < goal {
            self.start_again()?;
            match take(&options, &format!("audit-{}", self.audit.grants)).await {
                Some(token) => {
                    let wrong = self.audit.note(token).filter(|_| self.clocks_were_right);
                    self.wrong.extend(wrong.map(|wrong| format!("{wrong}, {when}")));
                }
                None if self.is_over(&patience, when) => break,
                None => tokio::time::sleep(PAUSE).await,
            }
        }
        Ok(())
    }

    /// All nodes come to the same.
    async fn agrees(&mut self) -> Result<()> {
        let patience = self.testbed.machine.patience(SERVES_WITHIN);
        while agreement(&*self.testbed.target, &self.testbed.places(), 0).await.is_none() {
            self.start_again()?;
            if self.is_over(&patience, "by all nodes that agree") {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    fn is_over(&mut self, patience: &Patience, when: &str) -> bool {
        if patience.is_over() {
            self.wrong.push(format!("C13: no lock was granted within {:?} {when}", patience.allowed()));
        }
        patience.is_over()
    }
}
