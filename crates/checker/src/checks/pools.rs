//! The rules of pools: slots (C18), stored limits (C20), priorities and oversized waiters (C8), and cancelled waits
//! (C21).
//!
//! A pool's client reads the lock between its steps. A read is linearizable, and has the age of each holder and
//! waiter in log time. It therefore shows which requests were queued when a grant was made, however late any call took
//! effect. Permits and priorities are taken from the client's requests, not from the read.

use std::collections::{BTreeMap, BTreeSet};

use super::report::Invariant::{C8, C18, C20, C21};
use super::report::Report;
use super::unseen_requests::REQUEST_MEMORY_MS;
use crate::clock::Moment;
use crate::history::{PoolCall, PoolHoldState, PoolHolder, PoolLimit, PoolRecord, PoolState, PoolWaiter};

/// How long a waiter may stay queued although its permits are free, in ms of log time. An entry that has used up its
/// budget leaves a grant to the next one.
const DEFERRED_GRANT_MS_MAX: u64 = 500;

/// Checks the calls on all pools. Those of one pool must be in the order in which they were made.
pub fn check(records: &[PoolRecord], report: &mut Report) {
    let mut pools: BTreeMap<&str, Pool<'_>> = BTreeMap::new();
    for record in records {
        let pool = pools.entry(&record.lock).or_insert_with(|| Pool::new(record));
        // Later, the cluster may have forgotten that a request has ended.
        if record.ended_at < pool.started_at.plus_ms(REQUEST_MEMORY_MS) {
            pool.check_call(record, report);
        }
    }
}

#[derive(Clone, Copy)]
struct Request {
    permits: u32,
    priority: i32,
}

/// A grant that the client has received, and has not begun to release.
struct ReceivedGrant<'a> {
    token: u64,
    slots: &'a [u32],
    valid_until: Moment,
}

/// What the calls so far show about one pool. All maps are by owner.
#[derive(Default)]
struct Pool<'a> {
    lock: &'a str,
    started_at: Moment,
    requests: BTreeMap<&'a str, Request>,
    grants: BTreeMap<&'a str, ReceivedGrant<'a>>,
    cancel_targets: BTreeSet<&'a str>,
    /// When the client learned that each wait was cancelled.
    cancelled_at: BTreeMap<&'a str, Moment>,
    sent_limits: Vec<&'a PoolLimit>,
    has_acknowledged_limit: bool,
    has_unacknowledged_limit: bool,
    has_sent_limit_since_read: bool,
    last_read: Option<&'a PoolState>,
}

impl<'a> Pool<'a> {
    fn new(first: &'a PoolRecord) -> Self {
        Self { lock: &first.lock, started_at: first.invoked_at, ..Self::default() }
    }

    fn check_call(&mut self, record: &'a PoolRecord, report: &mut Report) {
        let at = record.ended_at;
        match &record.call {
            PoolCall::SetLimit { limit, is_acknowledged } => {
                self.sent_limits.push(limit);
                self.has_acknowledged_limit |= is_acknowledged;
                self.has_unacknowledged_limit |= !is_acknowledged;
                self.has_sent_limit_since_read = true;
            }
            PoolCall::Hold { owner, permits, priority, state } => {
                self.requests.insert(owner, Request { permits: *permits, priority: *priority });
                self.check_hold(owner, state, record, report);
            }
            PoolCall::Release { owner } => drop(self.grants.remove(&**owner)),
            PoolCall::CancelWaiters { owner, is_cancelled } => {
                self.cancel_targets.insert(owner);
                if *is_cancelled {
                    self.cancelled_at.entry(owner).or_insert(at);
                }
            }
            PoolCall::Read(state) => {
                self.check_slots(state, at, report);
                self.check_received_grants(state, at, report);
                self.check_cancelled_waits(state, at, report);
                self.check_stored_limit(state, at, report);
                for holder in state.holders.iter().filter(|holder| self.is_new(holder)) {
                    self.check_grant_is_within_limit(holder, state, at, report);
                    self.check_grant_follows_priority(holder, state, at, report);
                }
                self.check_queue_moves(state, at, report);
                (self.last_read, self.has_sent_limit_since_read) = (Some(state), false);
            }
        }
    }

    fn check_hold(&mut self, owner: &'a str, state: &'a PoolHoldState, record: &PoolRecord, report: &mut Report) {
        let (lock, at) = (self.lock, record.ended_at);
        if let Some(cancelled_at) = self.cancelled_at.get(owner).filter(|_| *state != PoolHoldState::Other) {
            report.record_case("pools/cancelled-wait-resent");
            report.check(C21, *state == PoolHoldState::Cancelled, || {
                format!("{lock}: the wait of {owner} was cancelled by {cancelled_at}, but it got {state:?} at {at}")
            });
        }
        match state {
            PoolHoldState::Held { token, slots, ttl_ms } => {
                let valid_until = record.invoked_at.plus_ms(*ttl_ms);
                self.grants.insert(owner, ReceivedGrant { token: *token, slots, valid_until });
            }
            PoolHoldState::Cancelled => drop(self.cancelled_at.entry(owner).or_insert(at)),
            PoolHoldState::Waiting | PoolHoldState::Other => {}
        }
    }

    fn is_new(&self, holder: &PoolHolder) -> bool {
        self.last_read.is_none_or(|read| read.holders.iter().all(|earlier| earlier.token != holder.token))
    }

    fn request_of(&self, owner: &str) -> Option<Request> {
        self.requests.get(owner).copied()
    }

    fn check_slots(&self, state: &PoolState, at: Moment, report: &mut Report) {
        let (lock, mut tokens_by_slot) = (self.lock, BTreeMap::new());
        for PoolHolder { owner, token, slots, .. } in &state.holders {
            let shared = slots.iter().find_map(|slot| Some((slot, tokens_by_slot.insert(slot, token)?)));
            report.check_no_counterexample(C18, shared, |(slot, other)| {
                format!("{lock}: tokens {other} and {token} both held slot {slot} at {at}")
            });
            let Some(Request { permits, .. }) = self.request_of(owner) else { continue };
            report.check(C18, slots.len() == permits as usize, || {
                format!("{lock}: token {token} had the slots {slots:?} at {at}, but requested {permits} permits")
            });
        }
    }

    /// Neither a cancellation nor a change of the limit ends a grant, or changes its slots.
    fn check_received_grants(&self, state: &PoolState, at: Moment, report: &mut Report) {
        let lock = self.lock;
        for (owner, ReceivedGrant { token, slots, valid_until }) in &self.grants {
            if at >= *valid_until {
                continue;
            }
            let holder = state.holders.iter().find(|holder| holder.token == *token);
            let is_cancel_target = self.cancel_targets.contains(owner);
            let (invariant, cause) =
                if is_cancel_target { (C21, "a cancellation of its owner's waits") } else { (C20, "no release") };
            report.check(invariant, holder.is_some(), || {
                format!("{lock}: token {token} was valid until {valid_until}, but had ended by {at} after {cause}")
            });
            let Some(holder) = holder else { continue };
            report.check(C18, holder.slots == *slots, || {
                format!("{lock}: token {token} was granted the slots {slots:?}, but had {:?} at {at}", holder.slots)
            });
            if is_cancel_target {
                report.record_case("pools/holder-kept-after-cancel");
            }
            if state.limit.as_ref().is_some_and(|limit| slots.iter().any(|slot| !limit.is_in_service(*slot))) {
                report.record_case("pools/slot-draining");
            }
        }
    }

    fn check_cancelled_waits(&self, state: &PoolState, at: Moment, report: &mut Report) {
        let lock = self.lock;
        for (owner, cancelled_at) in &self.cancelled_at {
            let is_holder = state.holders.iter().any(|holder| &*holder.owner == *owner);
            let is_waiter = state.waiters.iter().any(|waiter| &*waiter.owner == *owner);
            report.check(C21, !is_holder && !is_waiter, || {
                let role = if is_holder { "holder" } else { "waiter" };
                format!("{lock}: the wait of {owner} was cancelled by {cancelled_at}, but it was a {role} at {at}")
            });
        }
    }

    /// The read need not show the last limit, because a late copy of an earlier change can replace it.
    fn check_stored_limit(&self, state: &PoolState, at: Moment, report: &mut Report) {
        let Self { lock, sent_limits, .. } = self;
        let is_valid = state.limit.as_ref().map_or(!self.has_acknowledged_limit, |limit| sent_limits.contains(&limit));
        report.check(C20, is_valid, || {
            format!("{lock}: the stored limit was {:?} at {at}, but the client had set {sent_limits:?}", state.limit)
        });
        if state.limit.as_ref().is_some_and(|limit| limit.slot_count == 0) && !state.waiters.is_empty() {
            report.record_case("pools/paused-with-waiters");
        }
    }

    /// Returns the limits that may have been in effect since the last read.
    ///
    /// A node resends a change, so even one that was acknowledged can have a late copy. That copy goes unnoticed only
    /// if a second change replaces it before the next read. Unless the client has such a change in flight, this assumes
    /// that no two acknowledged changes of one pool both have a late copy between the same two reads.
    fn possible_limits(&self, state: &'a PoolState) -> Vec<&'a PoolLimit> {
        if self.has_sent_limit_since_read || self.has_unacknowledged_limit {
            return self.sent_limits.clone();
        }
        self.last_read.into_iter().chain([state]).filter_map(|read| read.limit.as_ref()).collect()
    }

    fn check_grant_is_within_limit(&self, holder: &PoolHolder, state: &'a PoolState, at: Moment, report: &mut Report) {
        if !self.has_acknowledged_limit {
            return;
        }
        let (lock, PoolHolder { token, slots, .. }) = (self.lock, holder);
        // The holders with lower tokens already had their permits when this grant was made.
        let used = self.used_permits(state.holders.iter().filter(|other| other.token <= *token));
        let limits = self.possible_limits(state);
        let allows = |limit: &&PoolLimit| used <= limit.capacity() && slots.iter().all(|it| limit.is_in_service(*it));
        report.check(C20, limits.iter().any(allows), || {
            format!(
                "{lock}: token {token} got the slots {slots:?} by {at}, which made {used} permits in use, but the \
                 stored limit was one of {limits:?}"
            )
        });
        if slots.len() > 1 {
            report.record_case("pools/several-slots-granted");
        }
        if state.limit.as_ref().is_some_and(|limit| limit.excluded.iter().any(|slot| Some(slot) < slots.last())) {
            report.record_case("pools/excluded-slot-skipped");
        }
    }

    fn check_grant_follows_priority(&self, holder: &PoolHolder, state: &PoolState, at: Moment, report: &mut Report) {
        let (lock, PoolHolder { token, held_ms, .. }) = (self.lock, holder);
        let Some(granted) = self.request_of(&holder.owner) else { return };
        for PoolWaiter { owner, waited_ms } in state.waiters.iter().filter(|waiter| waiter.waited_ms > *held_ms) {
            let Some(queued) = self.request_of(owner).filter(|it| it.priority != granted.priority) else { continue };
            // A request for more permits may have been oversized at the time of the grant.
            report.check(C8, queued.priority < granted.priority || queued.permits > granted.permits, || {
                format!(
                    "{lock}: at {at}, token {token} with priority {} had been held for {held_ms} ms, while {owner} \
                     with priority {} had been queued for {waited_ms} ms",
                    granted.priority, queued.priority
                )
            });
            let has_passed = queued.priority > granted.priority;
            report.record_case(if has_passed {
                "pools/oversized-waiter-passed"
            } else {
                "pools/priority-served-first"
            });
        }
    }

    /// Neither an oversized waiter nor an earlier limit keeps a waiter from permits that are free.
    fn check_queue_moves(&self, state: &'a PoolState, at: Moment, report: &mut Report) {
        let earlier = self.last_read.and_then(|read| self.grantable_waiter(read));
        let Some((earlier, waiter)) = earlier.zip(self.grantable_waiter(state)) else { return };
        let (lock, owner, stalled_ms) = (self.lock, &waiter.owner, waiter.waited_ms.saturating_sub(earlier.waited_ms));
        report.check(C8, earlier.owner != *owner || stalled_ms <= DEFERRED_GRANT_MS_MAX, || {
            format!(
                "{lock}: at {at}, {owner} had stayed queued for {stalled_ms} ms although its permits were free, and \
                 only oversized waiters were ahead of it"
            )
        });
    }

    /// Returns the first waiter that is not oversized, if its permits are free.
    fn grantable_waiter(&self, state: &'a PoolState) -> Option<&'a PoolWaiter> {
        let capacity = state.limit.as_ref()?.capacity();
        for waiter in &state.waiters {
            let permits = self.request_of(&waiter.owner)?.permits;
            if permits <= capacity {
                return (self.used_permits(state.holders.iter()) + permits <= capacity).then_some(waiter);
            }
        }
        None
    }

    fn used_permits<'b>(&self, holders: impl Iterator<Item = &'b PoolHolder>) -> u32 {
        holders.map(|holder| self.request_of(&holder.owner).map_or(holder.slots.len() as u32, |it| it.permits)).sum()
    }
}
