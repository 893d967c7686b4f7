//! Deadlock detection.
//!
//! The search traverses a wait-for graph of actors, which are tasks within sessions. A queued request waits for every
//! holder of its locks, and every waiter ahead of it, whose mode is incompatible with its own. All other obstacles
//! clear without intervention. Permit holders that block a request only collectively add no edge, because any one of
//! them may free enough permits. Requests and grants without an actor are ignored, as are sessions that are due, since
//! their locks are about to be freed. So are oversized waiters, which wait for an operator and block nobody.
//!
//! Only a new wait can close a cycle, and that cycle passes through the wait's actor. A grant from the queue leaves the
//! graph unchanged. An upgrade goes ahead of all waiters on its lock, and any other request ahead of those with a lower
//! priority. They wait for it from then on, so it can close a cycle even if its actor holds nothing. For example, A
//! holds `x` and waits for `y`, and B requests both with a higher priority. If such a request is granted immediately,
//! its actor is not waiting and so cannot be in a cycle.
//!
//! This reasoning assumes that an actor waits for one thing at a time, as tasks do. If an actor is granted an upgrade
//! immediately while another of its requests is waiting, it can enter a cycle undetected. The cycle is then reported to
//! the actor's next upgrade that has to wait, whether or not that upgrade contributes to it.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};

use crate::tables::keys::{LockKey, QueueKey, WaiterId};
use crate::tables::rows::{Claim, Grant, HOLD_ACTOR_SCOPE, RequestedLock, Waiter};
use crate::tables::schema::{Actor, Tables};
use crate::{
    DEADLOCK_CYCLE_LEN_MAX, DEADLOCK_STEPS_PER_SEARCH_MAX, DEADLOCK_STEPS_PER_SEARCH_MIN, Deadlock, DeadlockStep,
    FencingToken, LEVEL_REDUCED_ENTRY_WORK, LeaseId, Mode,
};

/// The maximum number of grants that `may_have_waiters` examines. For a session with more, the deadlock search always
/// runs.
const GRANTS_EXAMINED_MAX: usize = 16;

/// A borrowed form of [`Actor`]. Avoids copies, since a search may visit many actors.
type ActorRef<'a> = (LeaseId, &'a str);

/// An edge in the wait-for graph: the waiting request and the lock that it waits for.
type WaitEdge<'a> = (&'a Claim, &'a LockKey);

/// A record of how the search reached an actor.
struct VisitedActor<'a> {
    /// The actor that waits for the visited actor.
    parent: ActorRef<'a>,
    edge: WaitEdge<'a>,
    depth: usize,
}

/// A breadth-first search that starts from a request that is about to be queued.
struct CycleSearch<'a> {
    tables: &'a Tables,
    root: ActorRef<'a>,
    /// For an upgrade, the lock whose queue it would jump.
    upgraded_lock: Option<&'a LockKey>,
    /// For any other request, the locks on which it would go ahead of a waiter.
    overtaken_locks: Vec<&'a RequestedLock>,
    priority: i32,
    visited: BTreeMap<ActorRef<'a>, VisitedActor<'a>>,
    frontier: VecDeque<ActorRef<'a>>,
    /// The maximum number of locks, holders and waiters to examine.
    steps_max: usize,
    step_count: usize,
}

impl Tables {
    /// Returns the shortest cycle that `claim` would close if it were queued. Ties are broken by the order of locks,
    /// holders and queues. `steps_left` is the number of locks, holders and waiters that this entry's searches may
    /// still examine.
    pub(super) fn find_deadlock(&self, claim: &Claim, steps_left: &mut usize) -> Option<Deadlock> {
        let root = self.actor_ref_of(claim)?;
        let is_upgrade = claim.converted_token().is_some();
        let overtaken_locks: Vec<_> = self.overtaken_locks(claim).filter(|_| !is_upgrade).collect();
        let may_block_others = is_upgrade || !overtaken_locks.is_empty() || self.may_have_waiters(root, claim);
        if !may_block_others || self.is_oversized(WaiterId(self.header().next_waiter), claim) {
            return None;
        }
        let mut search = CycleSearch {
            tables: self,
            root,
            upgraded_lock: claim.converted_token().map(|_| &claim.locks[0].lock),
            overtaken_locks,
            priority: claim.priority,
            visited: BTreeMap::new(),
            frontier: VecDeque::new(),
            steps_max: DEADLOCK_STEPS_PER_SEARCH_MAX.min(*steps_left).max(DEADLOCK_STEPS_PER_SEARCH_MIN),
            step_count: 0,
        };
        let found = search.run(claim);
        *steps_left = steps_left.saturating_sub(search.step_count);
        found
    }

    /// Returns whether any request may be waiting for this actor, because the actor holds a lock or is queued for one.
    /// `claim` itself counts if it requests a lock that the actor holds. An actor that no request waits for cannot be
    /// in a cycle.
    fn may_have_waiters(&self, (session, name): ActorRef<'_>, claim: &Claim) -> bool {
        let Some(usage) = self.actors().get(&(session, name.into())) else { return false };
        let Some(lease) = self.leases().get(&session).filter(|_| usage.waits.is_empty()) else { return true };
        let grants = lease.grants.as_slice();
        // Below this format level the search must run even if it will find nothing, because it uses up part of the
        // entry's step budget, which affects later searches.
        if self.header().level < LEVEL_REDUCED_ENTRY_WORK || grants.len() > GRANTS_EXAMINED_MAX {
            return true;
        }
        let belongs_to_actor = |grant: &&Grant| grant.details.actor() == Some(name);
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
        if let Some(last) = self.expand_wait(root, claim, None, 1) {
            return Some(Deadlock { cycle: vec![self.describe_step(root, last)], more: 0 });
        }
        if self.upgraded_lock.is_some() {
            // All waiters on the lock will wait for the upgrade, so the other waits of its actor must be searched too.
            self.frontier.push_back(root);
        }
        while let Some(actor) = self.frontier.pop_front() {
            let depth = self.visited.get(&actor).map_or(0, |visit| visit.depth) + 1;
            if depth > DEADLOCK_CYCLE_LEN_MAX || self.step_count > self.steps_max {
                return None;
            }
            let tables = self.tables;
            let actor_key: Actor = (actor.0, actor.1.into());
            let waits = tables.actors().get(&actor_key).map(|found| &found.waits).into_iter().flatten();
            for waiter in waits {
                let found = tables.live_waiter(*waiter).filter(|found| !tables.is_oversized(*waiter, &found.claim));
                let Some(found) = found else { continue };
                if let Some(last) = self.expand_wait(actor, &found.claim, Some(*waiter), depth) {
                    return Some(self.build_cycle(actor, last));
                }
            }
        }
        None
    }

    /// Visits everything that one request waits for. Returns the edge that closes the cycle if it leads back to the
    /// root actor.
    fn expand_wait(
        &mut self,
        parent: ActorRef<'a>,
        claim: &'a Claim,
        waiter: Option<WaiterId>,
        depth: usize,
    ) -> Option<WaitEdge<'a>> {
        let tables = self.tables;
        for RequestedLock { lock: key, mode } in &claim.locks {
            // A lock without holders also costs a step, because a request may wait for many of them.
            self.step_count += 1;
            let Some(lock) = tables.locks().get(key) else { continue };
            let edge = (claim, key);
            let (converted_token, mode) = (claim.converted_token(), &lock.effective_mode(*mode));
            if waiter.is_some() && (self.upgraded_lock == Some(key) || self.would_overtake(claim, key, *mode)) {
                return Some(edge);
            }
            let holders = lock.holders().iter().filter(|token| Some(**token) != converted_token);
            let holders = holders.map(|token| tables.blocking_holder_actor(*token, *mode));
            let ahead: Box<dyn Iterator<Item = (WaiterId, Mode)>> = match waiter {
                Some(waiter) => Box::new(lock.waiters_ahead_of(claim.queue_key(waiter))),
                None if converted_token.is_some() => Box::new(std::iter::empty()),
                None => Box::new(lock.waiters_ahead_of(QueueKey::of_new_request(claim.priority))),
            };
            // If the new request is a hold, ignore an earlier wait of the same actor. The actor must have abandoned
            // that wait, and the new request is the only sign of it.
            let root = self.root;
            let is_own_earlier_wait =
                move |candidate: &ActorRef<'a>| waiter.is_none() && *candidate == root && root.0 == HOLD_ACTOR_SCOPE;
            let ahead = ahead.map(|(other, held)| {
                tables.blocking_waiter_actor(other, held, *mode).filter(|candidate| !is_own_earlier_wait(candidate))
            });
            for actor in holders.chain(ahead) {
                // Holders and waiters that do not block also cost a step, because there can be many of them.
                self.step_count += 1;
                if actor == Some(self.root) {
                    return Some(edge);
                }
                if let Some(actor) = actor
                    && let Entry::Vacant(new) = self.visited.entry(actor)
                {
                    new.insert(VisitedActor { parent, edge, depth });
                    self.frontier.push_back(actor);
                }
                if self.step_count > self.steps_max {
                    return None;
                }
            }
        }
        None
    }

    /// Returns whether the new request would go ahead of a queued one on `lock`, and block it there.
    fn would_overtake(&self, queued: &Claim, lock: &LockKey, mode: Mode) -> bool {
        let blocks = |new: &&RequestedLock| new.lock == *lock && !new.mode.is_compatible_with(mode);
        queued.priority < self.priority && queued.converted_token().is_none() && self.overtaken_locks.iter().any(blocks)
    }

    /// Builds the cycle from the root to `end`, whose edge `last` closes it.
    fn build_cycle(&self, end: ActorRef<'a>, last: WaitEdge<'a>) -> Deadlock {
        let mut cycle = vec![self.describe_step(end, last)];
        let mut actor = end;
        while actor != self.root {
            let visit = self.visited.get(&actor).expect("every actor but the first has a predecessor");
            cycle.push(self.describe_step(visit.parent, visit.edge));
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
    /// Returns the actor of a grant if the grant blocks a request in `mode`.
    fn blocking_holder_actor(&self, token: FencingToken, mode: Mode) -> Option<ActorRef<'_>> {
        let grant = self.grants().get(&token)?;
        if grant.mode.is_compatible_with(mode) {
            return None;
        }
        let lease = self.lease_of(grant);
        let actor = grant.details.actor().filter(|_| !self.is_due(lease.value.deadline))?;
        Some((lease.value.actor_scope(lease.key), actor))
    }

    /// Returns the waiter, unless it is past its deadline and only awaiting expiry.
    fn live_waiter(&self, waiter: WaiterId) -> Option<&Waiter> {
        self.waiters().get(&waiter).filter(|found| !self.is_due(found.deadline))
    }

    /// Returns the actor of a waiter ahead in the queue if that waiter blocks a request in `mode`.
    fn blocking_waiter_actor(&self, waiter: WaiterId, ahead_mode: Mode, mode: Mode) -> Option<ActorRef<'_>> {
        if ahead_mode.is_compatible_with(mode) {
            return None;
        }
        let claim = &self.live_waiter(waiter)?.claim;
        let is_due = |lease| self.leases().get(&lease).is_none_or(|lease| self.is_due(lease.deadline));
        // A waiter without a lease is subject only to its own deadline.
        if self.lease_of_claim(claim).is_some_and(is_due) { None } else { self.actor_ref_of(claim) }
    }
}
