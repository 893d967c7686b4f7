//! Changes of the members of a simulated cluster, one after the other, in the middle of all faults.

use std::collections::BTreeMap;

use leasehold_consensus::Readiness;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use rand::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};

use super::disk::Loss;
use super::operator::{Operator, Order};
use super::world::{NODES, World};

/// Steps between the end of one change and the next one.
const PAUSE_STEPS: std::ops::Range<u64> = 100..1_500;
/// For so many steps a node is down that loses its data.
const DOWN_STEPS: std::ops::Range<u64> = 20..1_000;
/// The node that joins and is removed.
const GUEST: u64 = NODES + 1;

/// One kind of change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MemberChange {
    /// A node lost its data, and has joined again.
    JoinedAgain,
    /// A fourth node has joined.
    Joined,
    /// It was removed, and has noticed that.
    Removed,
    /// Data that a node had lost came back in the place of those that it has, and were refused.
    Refused,
    /// An operator asked for another leader.
    Transferred,
}

/// Makes the changes.
pub(super) struct Members {
    random: StdRng,
    operator: Operator,
    next: u64,
    /// What is under way. With two nodes that join at once, what was acknowledged could be gone.
    under_way: Option<(MemberChange, u64)>,
    made: BTreeMap<MemberChange, u64>,
    /// A majority has served, so the founding cannot be lost with one node.
    is_founded: bool,
}

impl Members {
    pub(super) fn new(seed: u64, world: &mut World<'_>) -> Self {
        let mut random = StdRng::seed_from_u64(!seed);
        let next = random.random_range(PAUSE_STEPS);
        let operator = Operator::default();
        world.add_operator(&operator, &mut random);
        Self { random, operator, next, under_way: None, made: BTreeMap::new(), is_founded: false }
    }

    /// How many changes of each kind were made.
    pub(super) fn made(&self) -> BTreeMap<MemberChange, u64> {
        self.made.clone()
    }

    /// Whether nothing is under way.
    pub(super) fn are_settled(&self) -> bool {
        self.under_way.is_none()
    }

    /// Sees how far a change is, and ends it if it is done.
    pub(super) fn follow(&mut self, world: &mut World<'_>, step: u64) {
        let Some((change, node)) = self.under_way else { return };
        let is_done = match change {
            MemberChange::JoinedAgain | MemberChange::Joined => {
                world.stage.node(node).is_some_and(|node| node.readiness() == Readiness::Ready)
            }
            MemberChange::Removed => self.operator.is_done() && world.stage.has_left(node),
            MemberChange::Refused => world.stage.has_left(node),
            MemberChange::Transferred => self.operator.is_done(),
        };
        if !is_done {
            return;
        }
        world.stage.note(format_args!("members: {change:?}, node {node}"));
        match change {
            MemberChange::Removed => world.take_away(node),
            MemberChange::Refused => {
                world.crash_node(node, Loss::Process, step + 1);
                world.swap(node);
                world.stage.forget(node);
            }
            _ => {}
        }
        *self.made.entry(change).or_default() += 1;
        self.under_way = None;
        self.next = step + self.random.random_range(PAUSE_STEPS);
    }

    /// Begins the next change when its time has come.
    pub(super) fn begin(&mut self, world: &mut World<'_>, step: u64) {
        if step < self.next || self.under_way.is_some() || world.stage.leaders().is_empty() {
            return;
        }
        // Without a founding there is nothing that a node could join. It is lost for good with the disk of the node that
        // founded the cluster, as long as no other one has it (seed 5046).
        let is_ready = |id: &u64| world.stage.node(*id).is_some_and(|node| node.readiness() == Readiness::Ready);
        self.is_founded |= 2 * world.nodes.keys().filter(|id| is_ready(id)).count() > world.nodes.len();
        if !self.is_founded {
            return;
        }
        let members: Vec<u64> = world.nodes.keys().copied().collect();
        let node = members.iter().copied().choose(&mut self.random).unwrap_or(1);
        let lost = world.have_lost().into_iter().choose(&mut self.random);
        let (change, node) = match self.random.random_range(0..4) {
            0 => {
                world.crash_node(node, Loss::Process, step + self.random.random_range(DOWN_STEPS));
                world.empty(node);
                (MemberChange::JoinedAgain, node)
            }
            1 if members.contains(&GUEST) => {
                world.stage.lets_go(GUEST);
                self.operator.give(Order::Remove(GUEST));
                (MemberChange::Removed, GUEST)
            }
            1 => {
                world.add_guest(GUEST, &mut self.random);
                (MemberChange::Joined, GUEST)
            }
            2 if lost.is_some() => {
                let node = lost.unwrap_or(node);
                world.crash_node(node, Loss::Process, step + self.random.random_range(DOWN_STEPS));
                world.swap(node);
                world.stage.lets_go(node);
                (MemberChange::Refused, node)
            }
            _ => {
                self.operator.give(Order::Transfer(self.random.random::<bool>().then_some(node)));
                (MemberChange::Transferred, node)
            }
        };
        world.stage.note(format_args!("members: {change:?} begins, node {node}"));
        self.under_way = Some((change, node));
    }
}
