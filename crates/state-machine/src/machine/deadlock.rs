//! Deadlock detection.
//!
//! The search goes through a graph of actors, which are tasks of sessions. A waiting request waits for each holder of
//! its locks, and for each waiter ahead, whose mode does not go together with its own. All other obstacles end by
//! themselves. Permits that leave too little room only together are no such obstacle, because any of them may make
//! room. Requests and grants without an actor take no part. Neither does a session that is due, because its locks are
//! free in a moment.
//!
//! Only a new wait can close a cycle, and the cycle goes through its actor. A grant from the queue leaves the graph as
//! it was. A grant at once blocks no waiter. An upgrade goes ahead of all waiters of its lock, so from then on they all
//! wait for it. If it is granted at once, its actor waits for nothing, so it is in no cycle.
//!
//! This is true for actors that wait for one thing at a time, as tasks do. An actor that asks for an upgrade while
//! another of its requests waits can come into a cycle unseen, if the upgrade is granted at once. Its next upgrade that
//! has to wait is told of the cycle, whether or not it makes anything worse.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use crate::tables::keys::{LockKey, WaiterId};
use crate::tables::rows::HOLD_ACTOR_SCOPE;
use crate::tables::rows::{Claim, Grant, RequestedLock, Waiter};
use crate::tables::schema::{Actor, Tables};
use crate::{
    DEADLOCK_CYCLE_MAX, DEADLOCK_STEPS_PER_SEARCH_MAX, DEADLOCK_STEPS_PER_SEARCH_MIN, Deadlock, DeadlockStep,
    FencingToken, LEVEL_REDUCED_ENTRY_WORK, LeaseId, Mode,
};

/// How many grants of a session are examined to avoid a search.
const GRANTS_EXAMINED_MAX: usize = 16;

/// An [`Actor`] borrowed from the tables, because a search may visit very many.
type ActorRef<'a> = (LeaseId, &'a str);

/// The request with which an actor waits, and the lock that it waits for.
type WaitEdge<'a> = (&'a Claim, &'a LockKey);

/// How the search reached an actor.
struct Visit<'a> {
    /// The actor that waits for it.
    parent: ActorRef<'a>,
    wait: WaitEdge<'a>,
    depth: usize,
}

/// A search that begins with a request which is about to wait.
struct CycleSearch<'a> {
    tables: &'a Tables,
    root: ActorRef<'a>,
    /// For an upgrade: its lock, whose waiters it would go ahead of.
    upgraded_lock: Option<&'a LockKey>,
    visited: BTreeMap<ActorRef<'a>, Visit<'a>>,
    frontier: VecDeque<ActorRef<'a>>,
    /// How many locks, holders and waiters it may examine.
    steps_max: usize,
    steps: usize,
}

impl Tables {
    /// The shortest cycle that this claim would close if it waited. Of several, the order of locks, holders and queues
    /// decides. `steps_left` is how many locks, holders and waiters the searches of this entry may still examine.
    pub(super) fn find_deadlock(&self, claim: &Claim, steps_left: &mut usize) -> Option<Deadlock> {
        let root = self.actor_ref_of(claim)?;
        if claim.converted_token().is_none() && !self.is_waited_for(root, claim) {
            return None;
        }
        let mut search = CycleSearch {
            tables: self,
            root,
            upgraded_lock: claim.converted_token().map(|_| &claim.locks[0].lock),
            visited: BTreeMap::new(),
            frontier: VecDeque::new(),
            steps_max: DEADLOCK_STEPS_PER_SEARCH_MAX.min(*steps_left).max(DEADLOCK_STEPS_PER_SEARCH_MIN),
            steps: 0,
        };
        let found = search.run(claim);
        *steps_left = steps_left.saturating_sub(search.steps);
        found
    }

    /// Whether any request waits for this actor, because of a lock that it holds or another wait of it. This claim is
    /// one of them if it wants a lock that the actor holds. If there is none, the actor is in no cycle.
    fn is_waited_for(&self, (session, name): ActorRef<'_>, claim: &Claim) -> bool {
        let Some(usage) = self.actors().get(&(session, name.into())) else { return false };
        let Some(lease) = self.leases().get(&session).filter(|_| usage.waits.is_empty()) else { return true };
        let grants = lease.grants.as_slice();
        // Below this level a search that finds nothing uses up steps as well. The searches after it depend on that.
        if self.header().level < LEVEL_REDUCED_ENTRY_WORK || grants.len() > GRANTS_EXAMINED_MAX {
            return true;
        }
        let belongs_to_actor = |grant: &&Grant| grant.extras.actor() == Some(name);
        grants.iter().filter_map(|token| self.grants().get(token)).filter(belongs_to_actor).any(|grant| {
            let lock = self.lock_of(grant);
            let is_contended = self.locks().lock_at(grant.slots.lock).waiter_count() > 0;
            is_contended || claim.locks.iter().any(|requested| requested.lock == *lock)
        })
    }
}

impl<'a> CycleSearch<'a> {
    fn run(&mut self, claim: &'a Claim) -> Option<Deadlock> {
        let root = self.root;
        if let Some(last) = self.expand(root, claim, None, 1) {
            return Some(Deadlock { cycle: vec![self.describe_step(root, last)], more: 0 });
        }
        if self.upgraded_lock.is_some() {
            // All waiters of the lock wait for an upgrade from now on, so the other waits of its actor count too.
            self.frontier.push_back(root);
        }
        while let Some(actor) = self.frontier.pop_front() {
            let depth = self.visited.get(&actor).map_or(0, |visit| visit.depth) + 1;
            if depth > DEADLOCK_CYCLE_MAX || self.steps > self.steps_max {
                return None;
            }
            let tables = self.tables;
            let actor_key: Actor = (actor.0, actor.1.into());
            let waits = tables.actors().get(&actor_key).map(|found| &found.waits).into_iter().flatten();
            for waiter in waits {
                let Some(found) = tables.live_waiter(*waiter) else { continue };
                if let Some(last) = self.expand(actor, &found.claim, Some(*waiter), depth) {
                    return Some(self.build_cycle(actor, last));
                }
            }
        }
        None
    }

    /// Examines all that one request waits for. Some: the actor with which the search began is among it.
    fn expand(
        &mut self,
        parent: ActorRef<'a>,
        claim: &'a Claim,
        waiter: Option<WaiterId>,
        depth: usize,
    ) -> Option<WaitEdge<'a>> {
        let tables = self.tables;
        for RequestedLock { lock: key, mode } in &claim.locks {
            // A lock without a holder counts too, because a request may wait for many of them.
            self.steps += 1;
            let Some(lock) = tables.locks().get(key) else { continue };
            let wait = (claim, key);
            if waiter.is_some() && self.upgraded_lock == Some(key) {
                return Some(wait);
            }
            let converted_token = claim.converted_token();
            let holders = lock.holders().iter().filter(|token| Some(**token) != converted_token);
            let holders = holders.map(|token| tables.blocking_holder_actor(*token, *mode));
            // A request that does not wait yet comes last in the queue, or first if it is an upgrade.
            let ahead: Box<dyn Iterator<Item = (WaiterId, Mode)>> = match waiter {
                Some(waiter) => Box::new(lock.waiters_ahead_of(waiter)),
                None if converted_token.is_some() => Box::new(std::iter::empty()),
                None => Box::new(lock.waiters()),
            };
            // An earlier wait of the same actor, which it has given up by now. Nothing else tells so of a hold.
            let root = self.root;
            let is_own_earlier_wait =
                move |candidate: &ActorRef<'a>| waiter.is_none() && *candidate == root && root.0 == HOLD_ACTOR_SCOPE;
            let ahead = ahead.map(|(other, held)| {
                tables.blocking_waiter_actor(other, held, *mode).filter(|candidate| !is_own_earlier_wait(candidate))
            });
            for actor in holders.chain(ahead) {
                // Those that are no obstacle count too, because there can be very many.
                self.steps += 1;
                if actor == Some(self.root) {
                    return Some(wait);
                }
                if let Some(actor) = actor
                    && let Entry::Vacant(new) = self.visited.entry(actor)
                {
                    new.insert(Visit { parent, wait, depth });
                    self.frontier.push_back(actor);
                }
                if self.steps > self.steps_max {
                    return None;
                }
            }
        }
        None
    }

    /// The cycle from the root to `end`, whose wait closes it.
    fn build_cycle(&self, end: ActorRef<'a>, last: WaitEdge<'a>) -> Deadlock {
        let mut cycle = vec![self.describe_step(end, last)];
        let mut actor = end;
        while actor != self.root {
            let visit = self.visited.get(&actor).expect("every actor but the first was reached from another");
            cycle.push(self.describe_step(visit.parent, visit.wait));
            actor = visit.parent;
        }
        cycle.reverse();
        Deadlock { cycle, more: 0 }
    }

    fn describe_step(&self, (lease, actor): ActorRef<'_>, (claim, lock): WaitEdge<'_>) -> DeadlockStep {
        let (actor, owner) = (actor.to_owned(), self.tables.owner_of(claim).to_string());
        DeadlockStep { lease, actor, owner, name: lock.name().to_owned() }
    }
}

impl Tables {
    /// The actor of a grant that blocks a request in this mode.
    fn blocking_holder_actor(&self, token: FencingToken, mode: Mode) -> Option<ActorRef<'_>> {
        let grant = self.grants().get(&token)?;
        if grant.mode.is_compatible_with(mode) {
            return None;
        }
        let lease = self.lease_of(grant);
        let actor = grant.extras.actor().filter(|_| !self.is_due(lease.value.deadline))?;
        Some((lease.value.actor_scope(lease.key), actor))
    }

    /// A waiter, unless its wait is over and no entry has ended it yet.
    fn live_waiter(&self, waiter: WaiterId) -> Option<&Waiter> {
        self.waiters().get(&waiter).filter(|found| !self.is_due(found.deadline))
    }

    /// The actor of a waiter ahead that blocks a request in this mode.
    fn blocking_waiter_actor(&self, waiter: WaiterId, ahead: Mode, mode: Mode) -> Option<ActorRef<'_>> {
        if ahead.is_compatible_with(mode) {
            return None;
        }
        let claim = &self.live_waiter(waiter)?.claim;
        let is_due = |lease| self.leases().get(&lease).is_none_or(|lease| self.is_due(lease.deadline));
        // One without a lease has only its own deadline.
        if self.lease_of_claim(claim).is_some_and(is_due) { None } else { self.actor_ref_of(claim) }
    }
}
