//! Deadlock by its definition: the whole graph is built, then searched.
//!
//! Nodes are pairs of lease and actor. Each waiting request with an actor has an edge to every holder with an actor,
//! and to every such waiter ahead, whose mode does not go together with its own. A request closes a cycle if one of the
//! edges is new. For an upgrade, any cycle through its actor counts: the others wait for it from now on, and an actor
//! that asks for several things at once may be in a cycle already (see `machine/deadlock.rs` of the state machine).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use leasehold_state_machine::{DEADLOCK_CYCLE_MAX, Deadlock, DeadlockStep, LeaseId, Outcome};

use crate::Model;
use crate::queue::go_together;
use crate::rows::{Claim, GrantLease, LockKey};

type Node = (LeaseId, String);

const ALL_HOLDS: LeaseId = LeaseId(0);

/// A request that waits for a node, at one lock.
struct Edge {
    step: DeadlockStep,
    to: Node,
    /// It belongs to the request that is about to wait.
    of_new: bool,
}

type Graph = BTreeMap<Node, Vec<Edge>>;

impl Model {
    /// The cycle that a request would close if it waited. Of several, the one that the log names if it is right,
    /// otherwise a shortest one.
    pub(crate) fn deadlock(&self, claim: &Claim) -> Option<Deadlock> {
        let start = self.node(claim)?;
        let graph = self.graph(claim);
        let upgrade = claim.converts().is_some();
        let shortest = way_back(&graph, &start, |edge| upgrade || edge.of_new)?;
        match &self.observed {
            Some(Outcome::Deadlock(observed)) if observed.more == 0 && is_cycle(&graph, &start, observed, upgrade) => {
                Some(observed.clone())
            }
            _ => Some(shortest),
        }
    }

    /// Two upgrades of one lock wait for each other, with or without actors.
    pub(crate) fn rival_upgrade(&self, claim: &Claim) -> Option<Deadlock> {
        claim.converts()?;
        let key = claim.keys().next()?;
        let (_, rival) = self.tables.queue(&key).find(|(_, waiter)| waiter.claim.converts().is_some())?;
        Some(Deadlock { cycle: vec![step(claim, &key.1), step(&rival.claim, &key.1)], more: 0 })
    }

    /// The graph with the new request in its place, which is at the end of its queues, or ahead of all for an upgrade.
    fn graph(&self, new: &Claim) -> Graph {
        let mut graph = Graph::new();
        let mut locks: BTreeSet<LockKey> = self.tables.queued.clone();
        locks.extend(new.keys());
        for key in locks {
            let waiting = self.tables.queue(&key).filter(|(_, waiter)| waiter.deadline >= self.now);
            let mut queue: VecDeque<&Claim> = waiting.map(|(_, waiter)| &waiter.claim).collect();
            if new.keys().any(|wanted| wanted == key) {
                if new.converts().is_some() { queue.push_front(new) } else { queue.push_back(new) }
            }
            for (place, waiting) in queue.iter().enumerate() {
                let Some(from) = self.node(waiting) else { continue };
                let mode = waiting.mode_at(&key.1);
                let lives = |lease: LeaseId| self.tables.leases[&lease].deadline >= self.now;
                let holders = self.tables.holders(&key).filter(|(token, _)| Some(*token) != waiting.converts());
                let holders = holders.filter(|(_, grant)| lives(grant.lease));
                let holders = holders
                    .filter_map(|(_, grant)| Some((grant.mode, (self.party(grant.lease), grant.actor.clone()?))));
                let ahead = queue.iter().take(place).filter(|claim| claim.lease().is_none_or(lives));
                let ahead = ahead.filter_map(|claim| Some((claim.mode_at(&key.1), self.node(claim)?)));
                // What the same actor waited for before is over, as far as holds can tell.
                let is_over = |to: &Node| waiting.request == new.request && from.0 == ALL_HOLDS && *to == from;
                let ahead = ahead.filter(|(_, to)| !is_over(to));
                for (_, to) in holders.chain(ahead).filter(|(other, _)| !go_together(mode, *other)) {
                    let of_new = waiting.request == new.request;
                    let step = DeadlockStep { lease: from.0, ..step(waiting, &key.1) };
                    let edge = Edge { step, to, of_new };
                    graph.entry(from.clone()).or_default().push(edge);
                }
            }
        }
        graph
    }

    /// None: it names no actor, or has no lease yet.
    fn node(&self, claim: &Claim) -> Option<Node> {
        let party = match claim.grant_lease {
            GrantLease::Own { .. } => return None,
            GrantLease::Hold { .. } => ALL_HOLDS,
            GrantLease::Session(lease) | GrantLease::Convert { lease, .. } => self.party(lease),
        };
        Some((party, claim.actor.clone()?))
    }

    /// An actor that uses holds is the same one in all of them.
    fn party(&self, lease: LeaseId) -> LeaseId {
        if self.tables.leases[&lease].of_hold { ALL_HOLDS } else { lease }
    }
}

fn step(claim: &Claim, name: &str) -> DeadlockStep {
    DeadlockStep {
        lease: claim.lease().unwrap_or_default(),
        actor: claim.actor.clone().unwrap_or_default(),
        owner: claim.owner.clone(),
        name: name.to_owned(),
    }
}

/// A shortest way from a node back to itself, breadth first.
fn way_back(graph: &Graph, start: &Node, may_begin: impl Fn(&Edge) -> bool) -> Option<Deadlock> {
    let edges = |node: &Node| graph.get(node).into_iter().flatten();
    let first = edges(start).filter(|edge| may_begin(edge));
    let mut paths: VecDeque<(&Edge, Vec<DeadlockStep>)> = first.map(|edge| (edge, vec![edge.step.clone()])).collect();
    let mut reached: BTreeSet<&Node> = BTreeSet::new();
    while let Some((last, path)) = paths.pop_front() {
        if last.to == *start {
            return Some(Deadlock { cycle: path, more: 0 });
        }
        if path.len() < DEADLOCK_CYCLE_MAX && reached.insert(&last.to) {
            for edge in edges(&last.to) {
                let longer = path.iter().cloned().chain([edge.step.clone()]);
                paths.push_back((edge, longer.collect()));
            }
        }
    }
    None
}

/// Whether each step waits for the next one and the last one for the first. No node may come twice. The first edge must
/// be new, except for an upgrade.
fn is_cycle(graph: &Graph, start: &Node, observed: &Deadlock, upgrade: bool) -> bool {
    let nodes: Vec<Node> = observed.cycle.iter().map(|step| (step.lease, step.actor.clone())).collect();
    let distinct = nodes.iter().collect::<BTreeSet<_>>().len() == nodes.len();
    let edges = |at: usize| {
        let next = nodes[(at + 1) % nodes.len()].clone();
        let edges = graph.get(&nodes[at]).into_iter().flatten();
        edges.filter(move |edge| edge.step == observed.cycle[at] && edge.to == next)
    };
    if nodes.is_empty() {
        return false;
    }
    let is_new = upgrade || edges(0).any(|edge| edge.of_new);
    let waits = (0..nodes.len()).all(|at| edges(at).next().is_some());
    nodes[0] == *start && distinct && nodes.len() <= DEADLOCK_CYCLE_MAX && waits && is_new
}
