//! Grants freed locks to their waiters.
//!
//! All callers wait while an entry is applied. So it grants only so many locks to waiters, and the rest comes with the
//! next entry ([`crate::SIDE_EFFECTS_PER_ENTRY_MAX`]).

use std::collections::BTreeSet;

use super::state::StateMachine;
use crate::LossReason;
use crate::tables::keys::WaiterId;
use crate::tables::queue::Lock;
use crate::tables::rows::{Request, Waiter, Wanted};

impl StateMachine {
    /// Grants freed locks to their waiters, in log order over all these locks. Waiters that are due get nothing. What
    /// is too much for one entry is left to the next.
    pub(super) fn hand_over(&mut self) {
        // The usual case.
        if self.freed.is_empty() {
            return;
        }
        let mut woken = BTreeSet::new();
        loop {
            // Everything that leaves does so before anything is granted: a session leaves with all its waits at once.
            while let Some(key) = self.freed.pop_first() {
                self.tables.lock_mut(&key).into_iter().for_each(|lock| lock.wake(&mut woken));
            }
            let Some(waiter) = woken.pop_first() else { return };
            if !self.tables.may_go(waiter) {
                continue;
            }
            if self.side_effects_left == 0 {
                self.postpone(waiter);
            } else if self.touch_waiter(waiter) {
                self.grant_waiter(waiter);
            }
        }
    }

    /// Postpones a waiter that fits now to the next entry. Until then, one of its locks is blocked.
    fn postpone(&mut self, id: WaiterId) {
        let Some(Waiter { claim, .. }) = self.tables.waiters().get(&id) else { return };
        // The lock with the most waiters, so that all of them are postponed at once.
        let queue = |wanted: &&Wanted| self.tables.locks().get(&wanted.lock).map_or(0, Lock::waiter_count);
        let longest = claim.wanted.iter().rev().max_by_key(queue).expect("a request names a lock");
        self.tables.postpone_hand_over(longest.lock.clone());
        self.tables.may_go(id);
    }

    /// Ends a wait with a grant. The answer may reach the client late. So without a session it has to renew the lease
    /// before it counts on any time. If its caller has lost the right to the lock, the wait ends without a grant.
    fn grant_waiter(&mut self, id: WaiterId) {
        if !self.may_still_take(id) {
            self.count_side_effects(1);
            return self.end_waiter(id, LossReason::Cancelled, false);
        }
        let owner = self.tables.owners().of_waiter(id);
        let Some(waiter) = self.tables.remove_waiter(id) else { return };
        self.tally.waited(waiter.since.ms_until(self.now()));
        self.count_side_effects(waiter.claim.wanted.len());
        let request = waiter.claim.request;
        let Some(known) = self.tables.requests().get(&request) else { return };
        let (attempt, asked_again, body) = (known.attempt, known.asked_again(), known.body);
        let asked = waiter.claim.lease;
        let granted = match waiter.claim.converts() {
            Some(token) => self.replace_grant(token, &waiter.claim, attempt, body),
            None => self.grant(waiter.claim, attempt, body, Some(waiter.deadline)),
        };
        self.own_lease(asked, granted.lease, owner);
        if asked_again {
            let granted = self.tables.requests().get(&request).expect("it was granted just now").clone();
            let state = granted.state.clone().asked_again(true);
            self.tables.put_request(request, Request { state, ..granted });
        }
    }

    /// Ends the holders, waiters and lock-delays of these locks that are due, and hands over what that frees. Once an
    /// entry has no room left for side effects, the others count as alive until a later entry ends them.
    pub(super) fn touch_locks(&mut self, wanted: &[Wanted]) {
        // The usual case, and a lock can have very many holders.
        if self.nothing_due() {
            return;
        }
        let entry = self.tables.header().applied.map_or(0, |entry| entry.index);
        for wanted in wanted {
            if self.side_effects_left > 0 {
                self.touch_delay(&wanted.lock);
            }
            let Some(lock) = self.tables.lock_mut(&wanted.lock) else { continue };
            for token in lock.holders_to_check(entry, self.bounds.holders_touched_max) {
                if self.side_effects_left > 0 {
                    self.touch_grant(token);
                }
            }
            // A new request stands behind the waiters, so they matter only if the holders leave room for it. But an
            // upgrade that waits blocks another upgrade.
            let Some(lock) = self.tables.lock_mut(&wanted.lock) else { continue };
            let upgrade = lock.upgrade();
            let queued = if lock.excludes(wanted.mode) {
                Vec::new()
            } else {
                lock.waiters_to_check(entry, self.bounds.holders_touched_max)
            };
            for waiter in upgrade.into_iter().chain(queued) {
                // An upgrade that waits is checked in any case, because another one is refused for it.
                if self.side_effects_left > 0 || upgrade == Some(waiter) {
                    self.touch_waiter(waiter);
                }
            }
        }
        self.hand_over();
    }
}
