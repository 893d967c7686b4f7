//! Is there an order? The search of Wing and Gong with the memory of Lowe ("Testing for linearizability", 2017):
//! operations are placed one after the other, each within its interval, and what was reached before is not searched
//! again.
//!
//! Three things make it fast on locks. An operation that only looks, and is right now, is placed at once and never
//! reconsidered: as it changes nothing, no order is lost. Tokens come in order, so there is never more than one grant
//! that may be next. And what takes a holder away is placed only when there is no other way on, and only if that holder
//! is in the way of what comes next: done earlier it would allow nothing that it does not allow then. (Of forty dead
//! readers each may have gone at any time; in every order of their ends the lock is the same when a writer comes.) The
//! bound is in places tried, not in time: the same history has the same answer on every machine.

use std::collections::HashSet;

use super::model::{Holder, LockModel, Operation};
use crate::clock::Moment;

/// An operation and when it can have happened.
#[derive(Debug, Clone)]
pub(super) struct Interval {
    pub(super) operation: Operation,
    pub(super) begin: Moment,
    /// None: at any time from `begin` on, or never.
    pub(super) end: Option<Moment>,
}

/// What the search came to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SearchResult {
    /// There is an order.
    Linearizable,
    /// There is none: the operation (its place in the input) that no order gets past, and the tokens that hold the lock
    /// there.
    NotLinearizable { stuck_operation: usize, holders: Vec<u32> },
    /// The bound was reached first.
    Undecided,
}

/// One end of an operation, in a list by time from which what was placed is taken out.
#[derive(Debug, Clone, Copy)]
struct Event {
    operation: usize,
    is_begin: bool,
    previous: usize,
    next: usize,
}

/// The list's head: its `next` is the first event.
const HEAD: usize = 0;

struct Search<'a> {
    intervals: &'a [Interval],
    events: Vec<Event>,
    /// Where the begin and the end of an operation are among the events.
    event_indexes: Vec<(usize, usize)>,
    lock: LockModel,
    /// Operations that must still be placed.
    remaining: usize,
    /// Identifies the set of placed operations.
    linearized_hash: u128,
    visited: HashSet<u128>,
    frames: Vec<SearchFrame>,
}

/// One operation that changed the lock.
struct SearchFrame {
    event: usize,
    pass: SearchPass,
    lock_before: LockModel,
    /// Placed right after it: they only look.
    observations: Vec<usize>,
}

/// What is tried at a place of the search.
#[derive(Debug, Clone, Copy)]
enum SearchPass {
    /// Everything that takes no holder away.
    NonReleasing,
    /// What takes one away that is in the way of what comes before this event or ends there.
    Releasing { blocked_event: usize },
}

/// Searches for an order of the operations, in at most so many places.
pub(super) fn search(intervals: &[Interval], states_max: usize) -> SearchResult {
    let mut search = Search::new(intervals);
    let mut furthest = (usize::MAX, 0, Vec::new());
    search.linearize_observations();
    let (mut at, mut pass) = (search.events[HEAD].next, SearchPass::NonReleasing);
    loop {
        if search.remaining == 0 {
            return SearchResult::Linearizable;
        }
        let event = search.events[at];
        if at != HEAD && event.is_begin {
            let operation = &search.intervals[event.operation].operation;
            let next = if search.is_candidate(event.operation, pass) { search.lock.apply(operation) } else { None };
            if let Some(next) = next.filter(|next| search.mark_visited(event.operation, next)) {
                if search.visited.len() >= states_max {
                    return SearchResult::Undecided;
                }
                search.linearize(at, pass, next);
                (at, pass) = (search.events[HEAD].next, SearchPass::NonReleasing);
            } else {
                at = event.next;
            }
            continue;
        }
        // The end of what is not placed, or of the list.
        if matches!(pass, SearchPass::NonReleasing) {
            (at, pass) = (search.events[HEAD].next, SearchPass::Releasing { blocked_event: at });
            continue;
        }
        // The way here was wrong.
        if at != HEAD && search.remaining < furthest.0 {
            furthest = (search.remaining, event.operation, search.lock.tokens().collect());
        }
        let Some((back, previous_pass)) = search.backtrack() else {
            let (_, stuck_operation, holders) = furthest;
            return SearchResult::NotLinearizable { stuck_operation, holders };
        };
        (at, pass) = (search.events[back].next, previous_pass);
    }
}

impl<'a> Search<'a> {
    fn new(intervals: &'a [Interval]) -> Self {
        // At one moment what begins comes before what ends: they overlap.
        let mut order: Vec<(Moment, bool, usize)> = Vec::with_capacity(2 * intervals.len());
        for (operation, interval) in intervals.iter().enumerate() {
            order.push((interval.begin, false, operation));
            let end = interval.end.unwrap_or(Moment(u64::MAX));
            order.push((end.max(interval.begin), true, operation));
        }
        order.sort_unstable();
        let mut event_indexes = vec![(0, 0); intervals.len()];
        let mut events = vec![Event { operation: usize::MAX, is_begin: false, previous: HEAD, next: HEAD }];
        for (_, ends, operation) in order {
            let at = events.len();
            if ends {
                event_indexes[operation].1 = at;
            } else {
                event_indexes[operation].0 = at;
            }
            events.push(Event { operation, is_begin: !ends, previous: at - 1, next: at + 1 });
        }
        let last = events.len() - 1;
        events[last].next = HEAD;
        events[HEAD].previous = last;
        events[HEAD].next = if last == HEAD { HEAD } else { HEAD + 1 };
        let remaining = intervals.iter().filter(|interval| interval.end.is_some()).count();
        let (lock, visited, frames) = (LockModel::default(), HashSet::new(), Vec::new());
        Self { intervals, events, event_indexes, lock, remaining, linearized_hash: 0, visited, frames }
    }

    /// Whether an operation is to be tried in this pass.
    fn is_candidate(&self, operation: usize, pass: SearchPass) -> bool {
        let is_released = |holder: &Holder| match &self.intervals[operation].operation {
            Operation::EndGrant(token) | Operation::Release(token) => holder.token == *token,
            Operation::CloseLease(lease) => holder.lease == *lease,
            _ => false,
        };
        let releases_holder = match &self.intervals[operation].operation {
            // A lease may have been closed before it held anything.
            Operation::CloseLease(_) => self.lock.holders().any(is_released),
            Operation::EndGrant(_) | Operation::Release(_) => true,
            _ => false,
        };
        match pass {
            SearchPass::NonReleasing => !releases_holder,
            SearchPass::Releasing { .. } if !releases_holder => false,
            SearchPass::Releasing { blocked_event } => {
                (blocked_event != HEAD && self.events[blocked_event].operation == operation)
                    || self.lock.holders().any(|holder| is_released(holder) && self.is_blocking(holder, blocked_event))
            }
        }
    }

    /// Whether this holder may hinder what has to be placed by this event, what else can be placed before it, or the
    /// next grant.
    fn is_blocking(&self, holder: &Holder, blocked_event: usize) -> bool {
        let is_blocked = |operation: usize| self.intervals[operation].operation.is_blocked_by(holder);
        if blocked_event != HEAD && is_blocked(self.events[blocked_event].operation) {
            return true;
        }
        let mut at = self.events[HEAD].next;
        while at != blocked_event {
            let Event { operation, next, .. } = self.events[at];
            let counts = match self.intervals[operation].operation {
                Operation::Grant { token, .. } => token == self.lock.next_token(),
                ref other => other.is_read_only(),
            };
            if counts && is_blocked(operation) {
                return true;
            }
            at = next;
        }
        false
    }

    /// Whether placing an operation leads to where the search has not been. Notes it.
    fn mark_visited(&mut self, operation: usize, next: &LockModel) -> bool {
        let holders = next.tokens().fold(0, |sum, token| sum ^ hash_member(token.into(), 1));
        self.visited.insert((self.linearized_hash ^ hash_member(operation as u64, 0)) ^ holders)
    }

    /// Places an operation that changes the lock, and then what only looks and is right now.
    fn linearize(&mut self, event: usize, pass: SearchPass, next: LockModel) {
        self.lift(event);
        let lock_before = std::mem::replace(&mut self.lock, next);
        let observations = self.linearize_observations();
        self.frames.push(SearchFrame { event, pass, lock_before, observations });
    }

    /// Takes the last change back. Returns where it was, and in which pass; None when there is none.
    fn backtrack(&mut self) -> Option<(usize, SearchPass)> {
        let frame = self.frames.pop()?;
        for observation in frame.observations.into_iter().rev() {
            self.unlift(observation);
        }
        self.unlift(frame.event);
        self.lock = frame.lock_before;
        Some((frame.event, frame.pass))
    }

    /// Places everything that changes nothing and is right now.
    fn linearize_observations(&mut self) -> Vec<usize> {
        let mut linearized = Vec::new();
        let mut at = self.events[HEAD].next;
        while at != HEAD && self.events[at].is_begin {
            let Event { operation, .. } = self.events[at];
            let is_consistent = match &self.intervals[operation].operation {
                Operation::EndGrant(token) => self.lock.has_ended(*token),
                observation => observation.is_read_only() && self.lock.is_consistent_with(observation),
            };
            if is_consistent {
                self.lift(at);
                linearized.push(at);
            }
            // What was taken out still knows what came after it, unless that was its own end.
            at = self.events[at].next;
            if is_consistent && at == self.event_indexes[operation].1 {
                at = self.events[at].next;
            }
        }
        linearized
    }

    /// Takes an operation out of the list.
    fn lift(&mut self, begin: usize) {
        let operation = self.events[begin].operation;
        self.linearized_hash ^= hash_member(operation as u64, 0);
        self.remaining -= usize::from(self.intervals[operation].end.is_some());
        for event in [begin, self.event_indexes[operation].1] {
            let Event { previous, next, .. } = self.events[event];
            self.events[previous].next = next;
            self.events[next].previous = previous;
        }
    }

    /// Puts it back. Only in the reverse order of [`Self::lift`].
    fn unlift(&mut self, begin: usize) {
        let operation = self.events[begin].operation;
        self.linearized_hash ^= hash_member(operation as u64, 0);
        self.remaining += usize::from(self.intervals[operation].end.is_some());
        for event in [self.event_indexes[operation].1, begin] {
            let Event { previous, next, .. } = self.events[event];
            self.events[previous].next = event;
            self.events[next].previous = event;
        }
    }
}

/// A number that stands for a member of a set: sets are told apart by the exclusive or of their members'.
fn hash_member(value: u64, kind: u64) -> u128 {
    // SplitMix64, twice with other constants.
    let scramble = |seed: u64| {
        let mut x = seed.wrapping_add(0x9E37_79B9_7F4A_7C15);
        x = (x ^ (x >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        x ^ (x >> 31)
    };
    let low = scramble(value.wrapping_mul(2).wrapping_add(kind));
    let high = scramble(low ^ 0xD6E8_FEB8_6659_FD93);
    u128::from(high) << 64 | u128::from(low)
}
