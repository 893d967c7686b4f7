//! Restarts a cluster in which one disk was reverted, and only one running node has the newest entries (M77).
//!
//! The reverted node and the lagging ones are a majority, and have no record of what is missing. They must leave the
//! election to the node with the newest entries, but not wait for ever if it cannot win.

use anyhow::Result;
use leasehold_testkit::clock::Moment;
use rand::RngExt;
use rand::seq::SliceRandom;

use super::disk::CrashKind;
use super::rollback::{AuditedGrant, TokenAuditor};
use super::run::SimRun;
use crate::random::SeededRng;

/// The election is a race, so one seed holds several.
const ROUNDS: usize = 3;
/// How many steps the node with the newest entries runs alone.
const HEAD_START_STEPS: std::ops::Range<u64> = 0..600;

/// A cluster whose nodes are all down.
struct StoppedCluster {
    /// The node that has `last_grant`.
    newest: u64,
    /// The reverted node and the lagging ones, which all lack `last_grant`.
    outdated: Vec<u64>,
    /// With five voters, one more node has `last_grant`. It is down during the election.
    absent: Vec<u64>,
    last_grant: AuditedGrant,
}

impl SimRun<'_> {
    /// Checks that no lock is lost while the node with the newest entries is running.
    pub(super) fn check_newest_log_wins(&mut self, auditor: &TokenAuditor, random: &mut SeededRng) -> Result<()> {
        for _ in 0..ROUNDS {
            let cluster = self.revert_one_disk(auditor, random)?;
            self.start_alone(cluster.newest, random)?;
            self.start_nodes(&cluster.outdated);
            self.run_until_granted(auditor, 2, "after one disk was reverted")?;
            self.check_is_held(&cluster.last_grant, cluster.newest);
            self.start_nodes(&cluster.absent);
            self.step_until_all_ready()?;
            self.env.monitor.record_cases("reverted disk/newest log can win", 1);
        }
        Ok(())
    }

    /// Checks that the others elect a leader in the end if the node with the newest entries responds, but its disk
    /// hangs. That loses those entries, so the caller must check the recovery.
    pub(super) fn check_wait_for_newest_log_ends(
        &mut self,
        auditor: &TokenAuditor,
        random: &mut SeededRng,
    ) -> Result<()> {
        let cluster = self.revert_one_disk(auditor, random)?;
        self.start_alone(cluster.newest, random)?;
        self.env.with_disk(cluster.newest, |disk| disk.set_paused(true));
        self.start_nodes(&cluster.outdated);
        // With an even number of voters, the outdated nodes are no majority.
        if 2 * cluster.outdated.len() > self.env.nodes.len() {
            self.run_until_granted(auditor, 2, "while the node with the newest entries cannot win")?;
            self.env.monitor.record_cases("reverted disk/newest log cannot win", 1);
        }
        self.env.with_disk(cluster.newest, |disk| disk.set_paused(false));
        self.start_nodes(&cluster.absent);
        Ok(())
    }

    /// Lets a bare majority grant locks, stops all nodes, and reverts the disk of one member of that majority.
    fn revert_one_disk(&mut self, auditor: &TokenAuditor, random: &mut SeededRng) -> Result<StoppedCluster> {
        let mut nodes = self.member_nodes();
        nodes.shuffle(random);
        let (majority, lagging) = nodes.split_at(nodes.len() / 2 + 1);
        let newest = majority[0];
        let reverted = majority[1];
        self.env.monitor.log(format_args!("node {reverted} will be reverted, and node {newest} keeps the newest log"));
        for id in lagging {
            self.env.crash_node(*id, CrashKind::ProcessKill, u64::MAX);
        }
        self.env.crash_node(reverted, CrashKind::ProcessKill, self.step + 1);
        self.env.back_up_node(reverted)?;
        self.run_until_granted(auditor, 3, "with a bare majority")?;
        for id in majority {
            self.env.crash_node(*id, CrashKind::ProcessKill, u64::MAX);
        }
        self.env.roll_back_node(reverted)?;
        let outdated = [&[reverted], lagging].concat();
        Ok(StoppedCluster { newest, outdated, absent: majority[2..].to_vec(), last_grant: auditor.last_grant()? })
    }

    fn start_alone(&mut self, id: u64, random: &mut SeededRng) -> Result<()> {
        self.start_nodes(&[id]);
        self.step_while(Moment::now(), |run| run.env.monitor.node(id).is_none())?;
        for _ in 0..random.random_range(HEAD_START_STEPS) {
            self.step()?;
        }
        Ok(())
    }

    /// Checks the node that has applied the latest term, which is past the election.
    fn check_is_held(&self, grant: &AuditedGrant, newest: u64) {
        let AuditedGrant { name, token } = grant;
        let nodes = self.env.nodes.keys().filter_map(|id| self.env.monitor.node(*id));
        let current = nodes.max_by_key(|node| node.state().last_applied().map(|last| (last.leader.term, last.index)));
        let is_held = current.is_some_and(|node| node.state().listed_lock("default", name).is_some());
        if !is_held {
            self.env.monitor.record_violation(format!(
                "C6: {name} was acknowledged with token {token}, and was lost with one reverted disk, although node \
                 {newest} was running and had it"
            ));
        }
    }
}
