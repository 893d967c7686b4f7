//! Deadlock detection by definition: builds the whole wait-for graph and searches it.
//!
//! Nodes are (lease, actor) pairs. Each waiting request with an actor has an edge to every conflicting holder and
//! waiter ahead of it that has an actor, unless one of the two is oversized. A request closes a cycle if the cycle uses one of its new edges. For an upgrade,
//! any cycle through its actor counts: the other waiters now wait for it, and an actor with several concurrent requests
//! may already be in a cycle (see `machine/deadlock.rs` in the state machine).

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use leasehold_state_machine::{DEADLOCK_CYCLE_LEN_MAX, Deadlock, DeadlockStep, LeaseId, Outcome};

use crate::Model;
use crate::queue::are_compatible;
use crate::rows::{Claim, LeaseTarget, LockKey};

type ActorRef = (LeaseId, String);

const HOLD_ACTOR_SCOPE: LeaseId = LeaseId(0);

/// An edge of the wait-for graph: a request waits for `target`, which holds or is queued for the same lock.
struct WaitEdge {
    step: DeadlockStep,
    target: ActorRef,
    is_from_new_request: bool,
}

type WaitGraph = BTreeMap<ActorRef, Vec<WaitEdge>>;

impl Model {
    /// Returns the cycle that a request would close by waiting. Returns the cycle that the real state machine reported
    /// if that is valid, and otherwise a shortest one.
    pub(crate) fn find_deadlock(&self, claim: &Claim) -> Option<Deadlock> {
        let start = self.actor_ref_of(claim).filter(|_| !self.is_oversized(self.tables.next_waiter_id(), claim))?;
        let graph = self.build_wait_graph(claim);
        let is_upgrade = claim.converted_token().is_some();
        let shortest = find_shortest_cycle(&graph, &start, is_upgrade)?;
        let is_valid = |observed: &Deadlock| observed.more == 0 && is_valid_cycle(&graph, &start, observed, is_upgrade);
        match &self.observed_outcome {
            Some(Outcome::Deadlock(observed)) if is_valid(observed) => Some(observed.clone()),
            _ => Some(shortest),
        }
    }

    /// Two upgrades of the same lock always deadlock, with or without actors.
    pub(crate) fn find_upgrade_deadlock(&self, claim: &Claim) -> Option<Deadlock> {
        claim.converted_token()?;
        let key = claim.lock_keys().next()?;
        let (_, other) = self.tables.queue(&key).find(|(_, waiter)| waiter.claim.converted_token().is_some())?;
        Some(Deadlock { cycle: vec![deadlock_step(claim, &key.1), deadlock_step(&other.claim, &key.1)], more: 0 })
    }

    /// Builds the graph with the new request in its queues.
    fn build_wait_graph(&self, new: &Claim) -> WaitGraph {
        let mut graph = WaitGraph::new();
        let mut locks: BTreeSet<LockKey> = self.tables.contended_locks.clone();
        locks.extend(new.lock_keys());
        for key in locks {
            let waiting = self.active_queue(&key).filter(|(_, waiter)| waiter.deadline >= self.now);
            let mut queue: VecDeque<&Claim> = waiting.map(|(_, waiter)| &waiter.claim).collect();
            if new.lock_keys().any(|requested| requested == key) {
                queue.insert(queue.partition_point(|queued| queued.is_ahead_of_new(new)), new);
            }
            for (position, waiting) in queue.iter().enumerate() {
                let Some(from) = self.actor_ref_of(waiting) else { continue };
                let mode = self.effective_mode(&key, waiting.mode_for(&key.1));
                let is_alive = |lease: LeaseId| self.tables.leases[&lease].deadline >= self.now;
                let holders = self.tables.holders(&key).filter(|(token, _)| Some(*token) != waiting.converted_token());
                let holders = holders.filter(|(_, grant)| is_alive(grant.lease));
                let holders = holders
                    .filter_map(|(_, grant)| Some((grant.mode, (self.actor_scope(grant.lease), grant.actor.clone()?))));
                let ahead = queue.iter().take(position).filter(|claim| claim.lease().is_none_or(is_alive));
                let ahead = ahead.filter_map(|claim| Some((claim.mode_for(&key.1), self.actor_ref_of(claim)?)));
                // If the new request is a hold, its actor is assumed to have abandoned its earlier waits.
                let is_own_earlier_wait =
                    |target: &ActorRef| waiting.request == new.request && from.0 == HOLD_ACTOR_SCOPE && *target == from;
                let ahead = ahead.filter(|(_, target)| !is_own_earlier_wait(target));
                for (_, target) in holders.chain(ahead).filter(|(other, _)| !are_compatible(*other, mode)) {
                    let is_from_new_request = waiting.request == new.request;
                    let step = DeadlockStep { lease: from.0, ..deadlock_step(waiting, &key.1) };
                    let edge = WaitEdge { step, target, is_from_new_request };
                    graph.entry(from.clone()).or_default().push(edge);
                }
            }
        }
        graph
    }

    /// Returns `None` if the claim has no actor or uses a dedicated lease.
    fn actor_ref_of(&self, claim: &Claim) -> Option<ActorRef> {
        let scope = match claim.lease_target {
            LeaseTarget::Dedicated { .. } => return None,
            LeaseTarget::Hold { .. } => HOLD_ACTOR_SCOPE,
            LeaseTarget::Session(lease) | LeaseTarget::Convert { lease, .. } => self.actor_scope(lease),
        };
        Some((scope, claim.actor.clone()?))
    }

    /// Returns the scope in which actor names are unique: normally the lease. All holds share one scope, so an actor
    /// keeps its identity across them.
    fn actor_scope(&self, lease: LeaseId) -> LeaseId {
        if self.tables.leases[&lease].is_hold { HOLD_ACTOR_SCOPE } else { lease }
    }
}

fn deadlock_step(claim: &Claim, name: &str) -> DeadlockStep {
    DeadlockStep {
        lease: claim.lease().unwrap_or_default(),
        actor: claim.actor.clone().unwrap_or_default(),
        owner: claim.owner.clone(),
        name: name.to_owned(),
    }
}

/// Finds a shortest cycle through `start` by breadth-first search. Except for an upgrade, the first edge must be new.
fn find_shortest_cycle(graph: &WaitGraph, start: &ActorRef, is_upgrade: bool) -> Option<Deadlock> {
    let edges = |node: &ActorRef| graph.get(node).into_iter().flatten();
    let first = edges(start).filter(|edge| is_upgrade || edge.is_from_new_request);
    let mut paths: VecDeque<_> = first.map(|edge| (edge, vec![edge.step.clone()])).collect();
    let mut visited: BTreeSet<&ActorRef> = BTreeSet::new();
    while let Some((last, path)) = paths.pop_front() {
        if last.target == *start {
            return Some(Deadlock { cycle: path, more: 0 });
        }
        if path.len() < DEADLOCK_CYCLE_LEN_MAX && visited.insert(&last.target) {
            for edge in edges(&last.target) {
                let longer = path.iter().cloned().chain([edge.step.clone()]);
                paths.push_back((edge, longer.collect()));
            }
        }
    }
    None
}

/// Returns whether each step waits for the next, and the last for the first, with no node repeated. Except for an
/// upgrade, the first edge must be new.
fn is_valid_cycle(graph: &WaitGraph, start: &ActorRef, observed: &Deadlock, is_upgrade: bool) -> bool {
    let nodes: Vec<ActorRef> = observed.cycle.iter().map(|step| (step.lease, step.actor.clone())).collect();
    let distinct = nodes.iter().collect::<BTreeSet<_>>().len() == nodes.len();
    let edges = |index: usize| {
        let next = nodes[(index + 1) % nodes.len()].clone();
        let edges = graph.get(&nodes[index]).into_iter().flatten();
        edges.filter(move |edge| edge.step == observed.cycle[index] && edge.target == next)
    };
    if nodes.is_empty() {
        return false;
    }
    let is_new = is_upgrade || edges(0).any(|edge| edge.is_from_new_request);
    let all_edges_exist = (0..nodes.len()).all(|index| edges(index).next().is_some());
    nodes[0] == *start && distinct && nodes.len() <= DEADLOCK_CYCLE_LEN_MAX && all_edges_exist && is_new
}
