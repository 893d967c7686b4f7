//! The order in which the client uses the addresses of a cluster.

use std::time::Duration;

use super::constants::{LEADER_COOLDOWN, RECONNECT_INTERVAL, SEARCH_BACKOFF_MAX, SEARCH_BACKOFF_MIN, SLOW_DOWN_MAX};
use crate::clock::Moment;

/// All requests use the first address. Events for an address that is not in the pool are ignored.
#[derive(Debug, Default)]
pub(crate) struct Pool<A> {
    entries: Vec<Entry<A>>,
    is_on_leader: bool,
    next_search_at: Option<Moment>,
    search_backoff: Duration,
}

/// A time is `None` until its event first occurs, which sorts before every moment.
#[derive(Debug)]
struct Entry<A> {
    address: A,
    succeeded_at: Option<Moment>,
    failed_at: Option<Moment>,
    reconnected_at: Option<Moment>,
    not_before: Option<Moment>,
}

impl<A: Copy + PartialEq> Pool<A> {
    pub(crate) fn current(&self) -> A {
        self.entries[0].address
    }

    /// Returns all addresses in order of preference.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = A> {
        self.entries.iter().map(|entry| entry.address)
    }

    /// Returns whether the current address last reported that it is the leader.
    pub(crate) fn is_on_leader(&self) -> bool {
        self.is_on_leader
    }

    /// Returns the earliest time at which a new acquire or a read may be sent to the current address.
    pub(crate) fn not_before(&self) -> Option<Moment> {
        self.entries[0].not_before
    }

    /// Puts the added addresses in the place of the first removed one, or at the end. The pool must not become empty.
    pub(crate) fn replace(&mut self, removed: &[A], added: &[A]) {
        let at = self.addresses().position(|address| removed.contains(&address)).unwrap_or(self.entries.len());
        self.is_on_leader &= at > 0;
        self.entries.retain(|entry| !removed.contains(&entry.address));
        let new_entry =
            |&address| Entry { address, succeeded_at: None, failed_at: None, reconnected_at: None, not_before: None };
        self.entries.splice(at..at, added.iter().map(new_entry));
        assert!(!self.entries.is_empty(), "the pool has no address");
    }

    /// Moves an address to the front, because the caller cannot use those before it.
    pub(crate) fn skip_to(&mut self, address: A) {
        if let Some(index @ 1..) = self.position(address) {
            self.entries[..=index].rotate_right(1);
            self.is_on_leader = false;
        }
    }

    /// Records a final response to a request other than a read or a ping.
    pub(crate) fn on_success(&mut self, address: A, now: Moment) {
        let Some(index) = self.position(address) else { return };
        self.entries[index].succeeded_at = Some(now);
        if index == 0 && self.is_on_leader {
            (self.next_search_at, self.search_backoff) = (None, Duration::ZERO);
        }
    }

    /// Records the failure of a request that was sent at `since`. Returns whether the address's connection must be
    /// replaced: behind a load balancer, a new connection may reach another node.
    pub(crate) fn on_failure(&mut self, address: A, since: Moment, now: Moment) -> bool {
        let Some(index) = self.position(address) else { return false };
        let mut entry = self.entries.remove(index);
        self.is_on_leader &= index > 0;
        let is_new = entry.failed_at <= Some(since);
        let reconnect = is_new && has_elapsed(RECONNECT_INTERVAL, entry.reconnected_at, now);
        if is_new {
            entry.failed_at = Some(now);
        }
        if reconnect {
            entry.reconnected_at = Some(now);
        }
        self.entries.push(entry);
        reconnect
    }

    /// Returns whether a missing response, due since `since`, is a failure. It is one unless another request has
    /// succeeded meanwhile.
    pub(crate) fn is_timeout_a_failure(&self, address: A, since: Moment) -> bool {
        self.position(address).is_some_and(|index| self.entries[index].succeeded_at <= Some(since))
    }

    /// Records the role that a node reports. Returns whether to search for the leader among the other addresses.
    pub(crate) fn on_role(&mut self, address: A, is_leader: bool, now: Moment) -> bool {
        let Some(index) = self.position(address) else { return false };
        if is_leader && !self.is_on_leader && has_elapsed(LEADER_COOLDOWN, self.entries[index].failed_at, now) {
            self.skip_to(address);
            self.is_on_leader = true;
        }
        if is_leader || index > 0 {
            return false;
        }
        self.is_on_leader = false;
        let search = self.next_search_at <= Some(now);
        if search {
            self.search_backoff = (self.search_backoff * 2).clamp(SEARCH_BACKOFF_MIN, SEARCH_BACKOFF_MAX);
            self.next_search_at = Some(now.after(self.search_backoff));
        }
        search
    }

    /// Postpones the new acquires and reads that would be sent to an address.
    pub(crate) fn delay(&mut self, address: A, delay: Duration, now: Moment) {
        if let Some(index) = self.position(address) {
            let not_before = &mut self.entries[index].not_before;
            *not_before = Some(now.after(delay.min(SLOW_DOWN_MAX))).max(*not_before);
        }
    }

    fn position(&self, address: A) -> Option<usize> {
        self.addresses().position(|other| other == address)
    }
}

fn has_elapsed(duration: Duration, start: Option<Moment>, now: Moment) -> bool {
    start.is_none_or(|start| now.since(start) >= duration)
}
