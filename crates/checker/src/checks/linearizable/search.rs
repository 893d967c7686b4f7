//! Searches for a linearization using Wing and Gong's algorithm with Lowe's memoization ("Testing for linearizability",
//! 2017). Operations are linearized one at a time, each within its interval, and states that were already visited are
//! skipped.
//!
//! Three optimizations make it fast for locks:
//!
//! - A read-only operation that matches the current state is linearized immediately and never reconsidered. It changes
//!   nothing, so this rules out no order.
//! - Tokens are granted in order, so at most one grant can come next.
//! - An operation that removes a holder is tried only when nothing else makes progress, and only if that holder blocks
//!   what comes next. Removing it earlier would not allow any additional order. For example, 40 dead readers may have
//!   expired in any order, but the state is the same when a writer arrives.
//!
//! The search is bounded by the number of states rather than by time, so a history has the same result on every
//! machine.

use std::collections::HashSet;

use super::super::unseen_requests::FOREVER;
use super::model::{Holder, LockModel, Operation};
use crate::clock::Moment;

/// An operation and the interval in which it may have taken effect.
#[derive(Debug, Clone)]
pub(super) struct TimedOperation {
    pub(super) operation: Operation,
    pub(super) begin: Moment,
    /// `None` if the operation may take effect at any time from `begin` on, or never.
    pub(super) end: Option<Moment>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum SearchResult {
    Linearizable,
    /// No linearization exists. `stuck_operation` is the input index of the operation at which the furthest attempt
    /// failed, and `holders` are the tokens that held the lock at that point.
    NotLinearizable {
        stuck_operation: usize,
        holders: Vec<u32>,
    },
    /// The state budget was exhausted.
    Undecided,
}

/// The start or end of an operation, in a doubly linked list ordered by time. Linearized operations are unlinked.
#[derive(Debug, Clone, Copy)]
struct Event {
    operation_index: usize,
    is_begin: bool,
    previous: usize,
    next: usize,
}

/// The sentinel of the list. Its `next` is the first event.
const HEAD_INDEX: usize = 0;

struct Search<'a> {
    operations: &'a [TimedOperation],
    events: Vec<Event>,
    /// The index of each operation's end in `events`.
    end_events: Vec<usize>,
    model: LockModel,
    /// Number of operations that must still be linearized.
    remaining_operations: usize,
    /// Hash of the set of linearized operations.
    linearized_hash: u128,
    visited_states: HashSet<u128>,
    frames: Vec<SearchFrame>,
}

/// A backtracking point: one linearized operation that changed the lock.
struct SearchFrame {
    event_index: usize,
    pass: SearchPass,
    model_before: LockModel,
    /// The read-only operations that were linearized right after this one.
    observations: Vec<usize>,
}

/// Selects which operations are tried in a search state.
#[derive(Debug, Clone, Copy)]
enum SearchPass {
    /// Operations that do not remove a holder.
    NonReleasing,
    /// Operations that remove a blocking holder. `blocked_event` is the index of the first pending end event, where the
    /// `NonReleasing` pass stopped.
    Releasing { blocked_event: usize },
}

/// Searches for a linearization of the operations, visiting at most `states_max` states.
#[must_use]
pub(super) fn search(intervals: &[TimedOperation], states_max: usize) -> SearchResult {
    let mut search = Search::new(intervals);
    let mut furthest = (usize::MAX, 0, Vec::new());
    search.linearize_observations();
    let (mut at, mut pass) = (search.events[HEAD_INDEX].next, SearchPass::NonReleasing);
    loop {
        if search.remaining_operations == 0 {
            return SearchResult::Linearizable;
        }
        let event = search.events[at];
        if at != HEAD_INDEX && event.is_begin {
            let operation = &search.operations[event.operation_index].operation;
            let next =
                if search.is_candidate(event.operation_index, pass) { search.model.apply(operation) } else { None };
            if let Some(next) = next.filter(|next| search.mark_visited(event.operation_index, next)) {
                if search.visited_states.len() >= states_max {
                    return SearchResult::Undecided;
                }
                search.linearize(at, pass, next);
                (at, pass) = (search.events[HEAD_INDEX].next, SearchPass::NonReleasing);
            } else {
                at = event.next;
            }
            continue;
        }
        // Reached the end of an operation that is not linearized yet, or the end of the list.
        if matches!(pass, SearchPass::NonReleasing) {
            (at, pass) = (search.events[HEAD_INDEX].next, SearchPass::Releasing { blocked_event: at });
            continue;
        }
        // Both passes failed, so backtrack.
        if at != HEAD_INDEX && search.remaining_operations < furthest.0 {
            furthest = (search.remaining_operations, event.operation_index, search.model.tokens().collect());
        }
        let Some((back, previous_pass)) = search.backtrack() else {
            let (_, stuck_operation, holders) = furthest;
            return SearchResult::NotLinearizable { stuck_operation, holders };
        };
        (at, pass) = (search.events[back].next, previous_pass);
    }
}

impl<'a> Search<'a> {
    fn new(operations: &'a [TimedOperation]) -> Self {
        // At equal times, starts sort before ends, so the operations count as concurrent.
        let mut order: Vec<(Moment, bool, usize)> = Vec::with_capacity(2 * operations.len());
        for (operation_index, interval) in operations.iter().enumerate() {
            order.push((interval.begin, false, operation_index));
            let end = interval.end.unwrap_or(FOREVER);
            order.push((end.max(interval.begin), true, operation_index));
        }
        order.sort_unstable();
        let mut end_events = vec![0; operations.len()];
        let mut events =
            vec![Event { operation_index: usize::MAX, is_begin: false, previous: HEAD_INDEX, next: HEAD_INDEX }];
        for (_, ends, operation_index) in order {
            let at = events.len();
            if ends {
                end_events[operation_index] = at;
            }
            events.push(Event { operation_index, is_begin: !ends, previous: at - 1, next: at + 1 });
        }
        let last = events.len() - 1;
        events[last].next = HEAD_INDEX;
        events[HEAD_INDEX].previous = last;
        events[HEAD_INDEX].next = if last == HEAD_INDEX { HEAD_INDEX } else { HEAD_INDEX + 1 };
        let remaining_operations = operations.iter().filter(|interval| interval.end.is_some()).count();
        let (model, visited_states, frames) = (LockModel::default(), HashSet::new(), Vec::new());
        Self { operations, events, end_events, model, remaining_operations, linearized_hash: 0, visited_states, frames }
    }

    /// Returns whether the operation should be tried in this pass.
    fn is_candidate(&self, operation: usize, pass: SearchPass) -> bool {
        let is_released = |holder: &Holder| match &self.operations[operation].operation {
            Operation::EndGrant(token) | Operation::Release(token) => holder.token == *token,
            Operation::CloseLease(lease) => holder.lease == *lease,
            _ => false,
        };
        let releases_holder = match &self.operations[operation].operation {
            // A lease may have been closed before it held anything.
            Operation::CloseLease(_) => self.model.holders().any(is_released),
            Operation::EndGrant(_) | Operation::Release(_) => true,
            _ => false,
        };
        match pass {
            SearchPass::NonReleasing => !releases_holder,
            SearchPass::Releasing { .. } if !releases_holder => false,
            SearchPass::Releasing { blocked_event } => {
                (blocked_event != HEAD_INDEX && self.events[blocked_event].operation_index == operation)
                    || self.model.holders().any(|holder| is_released(holder) && self.is_blocking(holder, blocked_event))
            }
        }
    }

    /// Returns whether `holder` may block the operation that ends at `blocked_event`, a read-only operation that starts
    /// before it, or the next grant.
    fn is_blocking(&self, holder: &Holder, blocked_event: usize) -> bool {
        let is_blocked = |operation_index: usize| self.operations[operation_index].operation.is_blocked_by(holder);
        if blocked_event != HEAD_INDEX && is_blocked(self.events[blocked_event].operation_index) {
            return true;
        }
        let mut at = self.events[HEAD_INDEX].next;
        while at != blocked_event {
            let Event { operation_index, next, .. } = self.events[at];
            let is_relevant = match self.operations[operation_index].operation {
                Operation::Grant { token, .. } => token == self.model.next_token(),
                ref other => other.is_read_only(),
            };
            if is_relevant && is_blocked(operation_index) {
                return true;
            }
            at = next;
        }
        false
    }

    /// Marks as visited the state that results from linearizing the operation. Returns whether that state is new.
    fn mark_visited(&mut self, operation: usize, next: &LockModel) -> bool {
        let holders = next.tokens().fold(0, |sum, token| sum ^ hash_set_element(token.into(), 1));
        self.visited_states.insert((self.linearized_hash ^ hash_set_element(operation as u64, 0)) ^ holders)
    }

    /// Linearizes an operation that changes the lock, followed by all read-only operations that match the new state.
    fn linearize(&mut self, event_index: usize, pass: SearchPass, next: LockModel) {
        self.unlink_operation(event_index);
        let model_before = std::mem::replace(&mut self.model, next);
        let observations = self.linearize_observations();
        self.frames.push(SearchFrame { event_index, pass, model_before, observations });
    }

    /// Undoes the last change and returns its event and pass, or `None` if there is nothing to undo.
    fn backtrack(&mut self) -> Option<(usize, SearchPass)> {
        let frame = self.frames.pop()?;
        for observation in frame.observations.into_iter().rev() {
            self.relink_operation(observation);
        }
        self.relink_operation(frame.event_index);
        self.model = frame.model_before;
        Some((frame.event_index, frame.pass))
    }

    /// Linearizes every pending operation that changes nothing and matches the current state.
    fn linearize_observations(&mut self) -> Vec<usize> {
        let mut linearized = Vec::new();
        let mut at = self.events[HEAD_INDEX].next;
        while at != HEAD_INDEX && self.events[at].is_begin {
            let Event { operation_index, .. } = self.events[at];
            let is_consistent = match &self.operations[operation_index].operation {
                Operation::EndGrant(token) => self.model.has_grant_ended(*token),
                observation => observation.is_read_only() && self.model.is_consistent_with(observation),
            };
            if is_consistent {
                self.unlink_operation(at);
                linearized.push(at);
            }
            // An unlinked event still points to its successor. Skip the successor if it is the operation's own end,
            // which was unlinked too.
            at = self.events[at].next;
            if is_consistent && at == self.end_events[operation_index] {
                at = self.events[at].next;
            }
        }
        linearized
    }

    /// Unlinks both events of an operation from the list.
    fn unlink_operation(&mut self, begin: usize) {
        let operation = self.events[begin].operation_index;
        self.linearized_hash ^= hash_set_element(operation as u64, 0);
        self.remaining_operations -= usize::from(self.operations[operation].end.is_some());
        for event in [begin, self.end_events[operation]] {
            let Event { previous, next, .. } = self.events[event];
            self.events[previous].next = next;
            self.events[next].previous = previous;
        }
    }

    /// Relinks an operation. Calls must be made in the reverse order of [`Self::unlink_operation`].
    fn relink_operation(&mut self, begin: usize) {
        let operation = self.events[begin].operation_index;
        self.linearized_hash ^= hash_set_element(operation as u64, 0);
        self.remaining_operations += usize::from(self.operations[operation].end.is_some());
        for event in [self.end_events[operation], begin] {
            let Event { previous, next, .. } = self.events[event];
            self.events[previous].next = event;
            self.events[next].previous = event;
        }
    }
}

/// Hashes one member of a set. The hash of the set is the XOR of its members' hashes.
fn hash_set_element(value: u64, kind: u64) -> u128 {
    // Two rounds of SplitMix64 with different seeds.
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
