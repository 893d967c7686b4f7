//! Changes the membership of a simulated cluster, one change at a time, while faults are injected.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use super::disk::CrashKind;
use super::operator::{Operator, OperatorCommand};
use super::world::{INITIAL_NODES, World};

/// Steps between the end of one change and the start of the next.
const CHANGE_INTERVAL_STEPS: std::ops::Range<u64> = 100..1_500;
/// How many steps a node stays down when its data is wiped or swapped.
const DOWNTIME_STEPS: std::ops::Range<u64> = 20..1_000;
/// The node that repeatedly joins and is removed.
const EXTRA_NODE: u64 = INITIAL_NODES + 1;

/// A kind of membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MembershipChange {
    /// A node lost its data and rejoined.
    Rejoined,
    /// A fourth node joined.
    Joined,
    /// The fourth node was removed and detected its removal.
    Removed,
    /// A node was restarted with the data it had lost earlier, and was rejected.
    StaleDataRejected,
    /// An operator requested a leadership transfer.
    LeadershipTransferred,
}

pub(super) struct MembershipDriver {
    random: StdRng,
    operator: Operator,
    next_change_step: u64,
    /// The current change and its node. Only one runs at a time, because acknowledged entries could be lost if two
    /// nodes joined at once.
    in_progress: Option<(MembershipChange, u64)>,
    change_counts: BTreeMap<MembershipChange, u64>,
    /// Whether a majority has been ready, so that wiping one node cannot lose the bootstrap entry.
    is_bootstrapped: bool,
}

impl MembershipDriver {
    pub(super) fn new(seed: u64, world: &mut World<'_>) -> Self {
        let mut random = StdRng::seed_from_u64(!seed);
        let next_change_step = random.random_range(CHANGE_INTERVAL_STEPS);
        let operator = Operator::default();
        world.add_operator(&operator, &mut random);
        let change_counts = BTreeMap::new();
        Self { random, operator, next_change_step, in_progress: None, change_counts, is_bootstrapped: false }
    }

    /// Returns the number of changes made, by kind.
    pub(super) fn change_counts(&self) -> BTreeMap<MembershipChange, u64> {
        self.change_counts.clone()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.in_progress.is_none()
    }

    /// Checks on the current change, and finalizes it if it has completed.
    pub(super) fn poll_change(&mut self, world: &mut World<'_>, step: u64) {
        let Some((change, node)) = self.in_progress else { return };
        let is_done = match change {
            MembershipChange::Rejoined | MembershipChange::Joined => world.monitor.is_ready(node),
            MembershipChange::Removed => self.operator.is_idle() && world.monitor.has_exited(node),
            MembershipChange::StaleDataRejected => world.monitor.has_exited(node),
            MembershipChange::LeadershipTransferred => self.operator.is_idle(),
        };
        if !is_done {
            return;
        }
        world.monitor.log(format_args!("members: {change:?}, node {node}"));
        match change {
            MembershipChange::Removed => world.mark_removed(node),
            MembershipChange::StaleDataRejected => {
                world.crash_node(node, CrashKind::ProcessKill, step + 1);
                world.swap_with_wiped_data(node);
                world.monitor.clear_expected_exit(node);
            }
            _ => {}
        }
        *self.change_counts.entry(change).or_default() += 1;
        self.in_progress = None;
        self.next_change_step = step + self.random.random_range(CHANGE_INTERVAL_STEPS);
    }

    pub(super) fn begin_change_if_due(&mut self, world: &mut World<'_>, step: u64) {
        if step < self.next_change_step || self.in_progress.is_some() || world.monitor.leaders().is_empty() {
            return;
        }
        // A node can only join a bootstrapped cluster. Until the bootstrap entry is replicated, wiping the node that
        // wrote it loses it permanently (found by seed 5046).
        self.is_bootstrapped |=
            2 * world.nodes.keys().filter(|id| world.monitor.is_ready(**id)).count() > world.nodes.len();
        if !self.is_bootstrapped {
            return;
        }
        let members: Vec<u64> = world.nodes.keys().copied().collect();
        let node = members.iter().copied().choose(&mut self.random).unwrap_or(1);
        let wiped = world.nodes_with_wiped_data().into_iter().choose(&mut self.random);
        let (change, node) = match self.random.random_range(0..4) {
            0 => {
                world.crash_node(node, CrashKind::ProcessKill, step + self.random.random_range(DOWNTIME_STEPS));
                world.wipe_node(node);
                (MembershipChange::Rejoined, node)
            }
            1 if members.contains(&EXTRA_NODE) => {
                world.monitor.expect_exit(EXTRA_NODE);
                self.operator.submit(OperatorCommand::RemoveNode(EXTRA_NODE));
                (MembershipChange::Removed, EXTRA_NODE)
            }
            1 => {
                world.add_extra_node(EXTRA_NODE, &mut self.random);
                (MembershipChange::Joined, EXTRA_NODE)
            }
            2 if wiped.is_some() => {
                let node = wiped.unwrap_or(node);
                world.crash_node(node, CrashKind::ProcessKill, step + self.random.random_range(DOWNTIME_STEPS));
                world.swap_with_wiped_data(node);
                world.monitor.expect_exit(node);
                (MembershipChange::StaleDataRejected, node)
            }
            _ => {
                self.operator.submit(OperatorCommand::TransferLeadership(self.random.random::<bool>().then_some(node)));
                (MembershipChange::LeadershipTransferred, node)
            }
        };
        world.monitor.log(format_args!("members: {change:?} begins, node {node}"));
        self.in_progress = Some((change, node));
    }
}
