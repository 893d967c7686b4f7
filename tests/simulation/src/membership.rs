//! Changes the membership of a simulated cluster, one change at a time, while faults are injected.

use std::collections::BTreeMap;

use leasehold_testkit::clock::Moment;
use leasehold_testkit::history::FaultRecord;
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::disk::CrashKind;
use super::environment::{STEP_DURATION, SimEnv};
use super::operator::{Operator, OperatorCommand};
use super::topology::initial_node_count;
use crate::random::SeededRng;

/// Steps between the end of one change and the start of the next.
const CHANGE_INTERVAL_STEPS: std::ops::Range<u64> = 100..1_500;
/// How many steps a node stays down when its data is wiped or swapped.
const DOWNTIME_STEPS: std::ops::Range<u64> = 20..1_000;

/// A kind of membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MembershipChange {
    /// A node lost its data and rejoined.
    Rejoined,
    /// An extra node joined.
    Joined,
    /// The extra node was removed and detected its removal.
    Removed,
    /// A node was restarted with the data it had lost earlier, and was rejected.
    StaleDataRejected,
    /// An operator requested a leadership transfer.
    LeadershipTransferred,
}

pub(super) struct MembershipDriver {
    random: SeededRng,
    operator: Operator,
    next_change_step: u64,
    /// The current change and its node. Only one runs at a time, because acknowledged entries could be lost if two
    /// nodes joined at once.
    current_change: Option<(MembershipChange, u64)>,
    change_counts: BTreeMap<MembershipChange, u64>,
    /// Whether a majority has been ready, so that wiping one node cannot lose the bootstrap entry.
    is_bootstrapped: bool,
    /// The changes that began by killing the leader. They interrupt the service like a fault.
    pub(super) leader_kills: Vec<FaultRecord>,
}

impl MembershipDriver {
    pub(super) fn new(seed: u64, env: &mut SimEnv<'_>) -> Self {
        let mut random = SeededRng::seed_from_u64(!seed);
        let next_change_step = random.random_range(CHANGE_INTERVAL_STEPS);
        let operator = Operator::default();
        env.add_operator(&operator, &mut random);
        let (change_counts, leader_kills, is_bootstrapped) = Default::default();
        Self { random, operator, next_change_step, current_change: None, change_counts, is_bootstrapped, leader_kills }
    }

    /// Returns the number of changes made, by kind.
    pub(super) fn change_counts(&self) -> BTreeMap<MembershipChange, u64> {
        self.change_counts.clone()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.current_change.is_none()
    }

    /// Checks on the current change, and finalizes it if it has completed.
    pub(super) fn poll_change(&mut self, env: &mut SimEnv<'_>, step: u64) {
        let Some((change, node)) = self.current_change else { return };
        let is_done = match change {
            MembershipChange::Rejoined | MembershipChange::Joined => env.monitor.is_ready(node),
            MembershipChange::Removed => self.operator.is_idle() && env.monitor.has_exited_as_expected(node),
            MembershipChange::StaleDataRejected => env.monitor.has_exited_as_expected(node),
            MembershipChange::LeadershipTransferred => self.operator.is_idle(),
        };
        if !is_done {
            return;
        }
        env.monitor.log(format_args!("members: {change:?}, node {node}"));
        match change {
            MembershipChange::Removed => env.mark_removed(node),
            MembershipChange::StaleDataRejected => {
                env.crash_node(node, CrashKind::ProcessKill, step + 1);
                env.swap_with_wiped_data(node);
                env.monitor.clear_expected_exit(node);
            }
            _ => {}
        }
        *self.change_counts.entry(change).or_default() += 1;
        self.current_change = None;
        self.next_change_step = step + self.random.random_range(CHANGE_INTERVAL_STEPS);
    }

    pub(super) fn begin_change_if_due(&mut self, env: &mut SimEnv<'_>, step: u64) {
        if step < self.next_change_step || self.current_change.is_some() || env.monitor.leaders().is_empty() {
            return;
        }
        // A node can only join a bootstrapped cluster. Until the bootstrap entry is replicated, wiping the node that
        // wrote it loses it permanently (found by seed 5046).
        self.is_bootstrapped |= 2 * env.nodes.keys().filter(|id| env.monitor.is_ready(**id)).count() > env.nodes.len();
        if !self.is_bootstrapped {
            return;
        }
        let members: Vec<u64> = env.nodes.keys().copied().collect();
        let node = members.iter().copied().choose(&mut self.random).unwrap_or(1);
        let wiped = env.nodes_with_wiped_data().into_iter().choose(&mut self.random);
        // This node repeatedly joins and is removed.
        let extra_node = initial_node_count() + 1;
        let (change, node) = match self.random.random_range(0..4) {
            0 => {
                self.kill(env, node, step);
                env.wipe_node(node);
                (MembershipChange::Rejoined, node)
            }
            1 if members.contains(&extra_node) => {
                env.monitor.expect_exit(extra_node);
                self.operator.submit(OperatorCommand::RemoveNode(extra_node));
                (MembershipChange::Removed, extra_node)
            }
            1 => {
                env.add_extra_node(extra_node, &mut self.random);
                (MembershipChange::Joined, extra_node)
            }
            2 if wiped.is_some() => {
                let node = wiped.unwrap_or(node);
                self.kill(env, node, step);
                env.swap_with_wiped_data(node);
                env.monitor.expect_exit(node);
                (MembershipChange::StaleDataRejected, node)
            }
            _ => {
                self.operator.submit(OperatorCommand::TransferLeadership(self.random.random::<bool>().then_some(node)));
                (MembershipChange::LeadershipTransferred, node)
            }
        };
        env.monitor.log(format_args!("members: {change:?} begins, node {node}"));
        self.current_change = Some((change, node));
    }

    fn kill(&mut self, env: &mut SimEnv<'_>, node: u64, step: u64) {
        let down_steps = self.random.random_range(DOWNTIME_STEPS);
        if env.monitor.leaders().contains(&node) {
            env.monitor.record_cases("membership changes/killed leaders", 1);
            let begin = Moment::now();
            let end = Some(begin.plus_ms(down_steps * STEP_DURATION.as_millis() as u64));
            self.leader_kills.push(FaultRecord { description: "kill".to_owned(), node: Some(node), begin, end });
        }
        env.crash_node(node, CrashKind::ProcessKill, step + down_steps);
    }
}
