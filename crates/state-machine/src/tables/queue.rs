//! The queue of a lock.
//!
//! A waiter fits at a lock when its mode goes together with the holders and with all waiters ahead, which count as
//! holders here. It is granted when it fits at all its locks. So no request overtakes another. Every queue is in log
//! order, so requests for several locks cannot deadlock each other. An upgrade stands ahead of the queue, and its own
//! shared grant does not count against it.
//!
//! A queue can have 100,000 waiters, and all callers wait while an entry is applied. So a waiter is not examined again
//! for a change that makes no difference to it:
//!
//! - A lock remembers the front part of its queue that it no longer blocks ([`UnblockedPrefix`]). When a holder or a
//!   waiter leaves, only the end of this part moves.
//! - A waiter for several locks is examined again only when the lock that blocked it changes
//!   ([`QueuedWaiter::wake_on_change`]).
//! - An entry checks each holder and waiter at most once for whether it is due ([`ExpiryScan`]).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use super::keys::WaiterId;
use super::occupancy::Occupancy;
use crate::{FencingToken, Mode};

/// The limit of permits that the holders and waiters of a lock agree on. It is forgotten with the last of them: an
/// unused lock takes no memory, so it cannot remember a limit for longer.
#[derive(Debug, Clone, Copy, Default)]
struct PermitLimit {
    limit: u32,
    user_count: u32,
}

/// A lock with a holder, a waiter or a lock-delay. All of it is derived from grants, waiters and lock-delays.
#[derive(Debug, Default)]
pub(crate) enum Lock {
    #[default]
    Free,
    /// Held by one holder, and not asked for since. Most locks are in this state, so it needs no allocation.
    SingleHolder(FencingToken, Mode),
    WithQueue(Box<LockQueue>),
}

/// A waiter in a queue.
#[derive(Debug, Clone, Copy)]
struct QueuedWaiter {
    mode: Mode,
    /// Whether a change of this lock has the waiter examined again. False while another of its locks is known to block
    /// it.
    wake_on_change: bool,
}

/// The front part of a queue that this lock does not block: each waiter in it fits beside the holders and the waiters
/// ahead of it.
#[derive(Debug, Default)]
struct UnblockedPrefix {
    /// The last waiter of this part.
    last: Option<WaiterId>,
    /// What all waiters of this part would take together.
    occupancy: Occupancy,
}

impl UnblockedPrefix {
    /// Whether one more waiter fits behind this part, beside these holders.
    fn admits(&self, mode: Mode, holders: Occupancy) -> bool {
        holders.plus(self.occupancy).admits(mode)
    }

    /// Adds the next waiter of the queue if it fits, and returns whether it did.
    fn try_extend(&mut self, waiter: WaiterId, mode: Mode, holders: Occupancy) -> bool {
        let fits = self.admits(mode, holders);
        if fits {
            self.last = Some(waiter);
            self.occupancy.add(mode);
        }
        fits
    }
}

/// Which holders and waiters an entry has checked for being due. Many commands of an entry may ask for one lock. Log
/// time stands still within an entry, so one check is enough.
#[derive(Debug, Clone, Copy, Default)]
struct ExpiryScan {
    entry_index: u64,
    last_holder: Option<FencingToken>,
    last_waiter: Option<WaiterId>,
    /// How many of the checked waiters are still in the queue.
    checked_waiter_count: usize,
}

/// The holders of a lock, and its waiters.
#[derive(Debug, Default)]
pub(crate) struct LockQueue {
    /// In ascending order, from `first_holder` on. Those before it have left.
    holders: Vec<FencingToken>,
    first_holder: usize,
    /// What the holders take together.
    occupancy: Occupancy,
    permit_limit: PermitLimit,
    /// A lock-delay runs: the lock cannot be granted.
    delayed: bool,
    /// Waits to turn its shared grant into the exclusive one, ahead of the queue.
    upgrade: Option<WaiterId>,
    /// In queue order.
    waiters: BTreeMap<WaiterId, QueuedWaiter>,
    /// The keys of `waiters`, so that a position is found without walking the queue.
    waiter_order: VecDeque<WaiterId>,
    unblocked: UnblockedPrefix,
    /// A lock-delay or an upgrade has ended since waiters were last woken. Either of them blocks the whole queue.
    needs_full_wake: bool,
    expiry_scan: ExpiryScan,
}

impl LockQueue {
    /// Whether the whole queue is blocked, whatever room the holders leave.
    fn is_blocked(&self) -> bool {
        self.delayed || self.upgrade.is_some()
    }

    /// Whether the holders and the queue itself block none of the waiters.
    fn all_unblocked(&self) -> bool {
        self.waiters.last_key_value().is_none_or(|(last, _)| Some(*last) <= self.unblocked.last)
    }

    /// The index that a waiter has in `order`, or would have. Most waiters join at the back and leave at the front.
    fn position(&self, waiter: WaiterId) -> usize {
        match (self.waiter_order.front(), self.waiter_order.back()) {
            (Some(first), _) if waiter <= *first => 0,
            (_, Some(last)) if waiter <= *last => self.waiter_order.partition_point(|other| *other < waiter),
            _ => self.waiter_order.len(),
        }
    }

    fn add_permit_user(&mut self, mode: Mode) {
        if let Some(limit) = mode.permit_limit() {
            self.permit_limit = PermitLimit { limit, user_count: self.permit_limit.user_count + 1 };
        }
    }

    fn remove_permit_user(&mut self, mode: Mode) {
        if mode.permit_limit().is_some() {
            self.permit_limit.user_count -= 1;
        }
    }

    fn holders(&self) -> &[FencingToken] {
        &self.holders[self.first_holder..]
    }

    fn expiry_scan_for(&mut self, entry_index: u64) -> ExpiryScan {
        if self.expiry_scan.entry_index == entry_index {
            self.expiry_scan
        } else {
            ExpiryScan { entry_index, ..ExpiryScan::default() }
        }
    }

    fn remove_holder(&mut self, token: FencingToken) {
        match self.holders().binary_search(&token) {
            // The oldest holder mostly leaves first, and there can be very many. So the shorter part of the list moves.
            Ok(index) if index < self.holders().len() / 2 => {
                self.holders.copy_within(self.first_holder..self.first_holder + index, self.first_holder + 1);
                self.first_holder += 1;
            }
            Ok(index) => drop(self.holders.remove(self.first_holder + index)),
            Err(_) => return,
        }
        if 2 * self.first_holder > self.holders.len() {
            self.holders.drain(..self.first_holder);
            self.first_holder = 0;
        }
    }

    fn add_holder(&mut self, token: FencingToken, mode: Mode) {
        assert!(self.holders.last().is_none_or(|last| *last < token), "tokens ascend");
        if !self.unblocked.admits(mode, self.occupancy) {
            // An upgrade was granted. The waiters of the front part fitted beside its shared grant, and do not fit
            // beside the exclusive one.
            self.unblocked = UnblockedPrefix::default();
        }
        self.holders.push(token);
        self.occupancy.add(mode);
        self.add_permit_user(mode);
    }
}

impl Lock {
    fn as_queue(&self) -> Option<&LockQueue> {
        match self {
            Self::Free | Self::SingleHolder(..) => None,
            Self::WithQueue(queue) => Some(queue),
        }
    }

    /// The queue, for a change that needs one. It stays until the lock is idle.
    fn ensure_queue(&mut self) -> &mut LockQueue {
        if !matches!(self, Self::WithQueue(_)) {
            let mut queue = Box::<LockQueue>::default();
            if let Self::SingleHolder(token, mode) = *self {
                queue.add_holder(token, mode);
            }
            *self = Self::WithQueue(queue);
        }
        let Self::WithQueue(queue) = self else { unreachable!("it was made so") };
        queue
    }

    pub(super) fn is_idle(&self) -> bool {
        match self {
            Self::Free => true,
            Self::SingleHolder(..) => false,
            Self::WithQueue(queue) => queue.holders().is_empty() && self.waiter_count() == 0 && !queue.delayed,
        }
    }

    /// In ascending order.
    pub(crate) fn holders(&self) -> &[FencingToken] {
        match self {
            Self::Free => &[],
            Self::SingleHolder(token, _) => std::slice::from_ref(token),
            Self::WithQueue(queue) => queue.holders(),
        }
    }

    /// What the holders take together.
    pub(crate) fn occupancy(&self) -> Occupancy {
        match self {
            Self::Free => Occupancy::default(),
            Self::SingleHolder(_, mode) => Occupancy::from_mode(*mode),
            Self::WithQueue(queue) => queue.occupancy,
        }
    }

    pub(crate) fn is_delayed(&self) -> bool {
        self.as_queue().is_some_and(|queue| queue.delayed)
    }

    pub(super) fn set_delayed(&mut self, delayed: bool) {
        let queue = self.ensure_queue();
        queue.delayed = delayed;
        queue.needs_full_wake |= !delayed;
    }

    pub(crate) fn waiter_count(&self) -> usize {
        self.as_queue().map_or(0, |queue| queue.waiters.len() + usize::from(queue.upgrade.is_some()))
    }

    /// The waiter that has waited longest. An upgrade can be younger than those behind it.
    pub(crate) fn oldest_waiter(&self) -> Option<WaiterId> {
        let queue = self.as_queue()?;
        let first = queue.waiters.first_key_value().map(|(waiter, _)| *waiter);
        first.into_iter().chain(queue.upgrade).min()
    }

    /// In queue order.
    pub(crate) fn waiters(&self) -> impl Iterator<Item = (WaiterId, Mode)> + '_ {
        let upgrade = self.pending_upgrade().map(|waiter| (waiter, Mode::Exclusive));
        let waiters = self.as_queue().into_iter().flat_map(|queue| &queue.waiters);
        upgrade.into_iter().chain(waiters.map(|(waiter, queued)| (*waiter, queued.mode)))
    }

    /// Those of the first `max` holders that this entry has not checked yet. From now on they count as checked.
    pub(crate) fn holders_to_check(&mut self, entry_index: u64, max: usize) -> Vec<FencingToken> {
        let Self::WithQueue(queue) = self else { return self.holders().to_vec() };
        let expiry_scan = queue.expiry_scan_for(entry_index);
        let first = &queue.holders()[..queue.holders().len().min(max)];
        let new = first[first.partition_point(|token| Some(*token) <= expiry_scan.last_holder)..].to_vec();
        queue.expiry_scan = ExpiryScan { last_holder: new.last().copied().or(expiry_scan.last_holder), ..expiry_scan };
        new
    }

    /// The same for the waiters of the queue, without an upgrade.
    pub(crate) fn waiters_to_check(&mut self, entry_index: u64, max: usize) -> Vec<WaiterId> {
        let Self::WithQueue(queue) = self else { return Vec::new() };
        let expiry_scan = queue.expiry_scan_for(entry_index);
        let unchecked = (expiry_scan.last_waiter.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let remaining = max.saturating_sub(expiry_scan.checked_waiter_count);
        let new: Vec<_> = queue.waiters.range(unchecked).take(remaining).map(|(waiter, _)| *waiter).collect();
        let checked_waiter_count = expiry_scan.checked_waiter_count + new.len();
        queue.expiry_scan = ExpiryScan {
            last_waiter: new.last().copied().or(expiry_scan.last_waiter),
            checked_waiter_count,
            ..expiry_scan
        };
        new
    }

    /// The waiters ahead of a waiter, in queue order.
    pub(crate) fn waiters_ahead_of(&self, waiter: WaiterId) -> impl Iterator<Item = (WaiterId, Mode)> + '_ {
        let first =
            self.pending_upgrade().filter(|upgrade| *upgrade != waiter).map(|upgrade| (upgrade, Mode::Exclusive));
        let is_upgrade = self.pending_upgrade() == Some(waiter);
        let queued = self.as_queue().into_iter().flat_map(move |queue| queue.waiters.range(..waiter));
        let queued = queued.map(|(other, queued)| (*other, queued.mode));
        first.into_iter().chain(queued.filter(move |_| !is_upgrade))
    }

    /// How many waiters are ahead of a waiter.
    pub(crate) fn count_ahead_of(&self, waiter: WaiterId) -> usize {
        let queue = self.as_queue().filter(|queue| queue.upgrade != Some(waiter));
        queue.map_or(0, |queue| usize::from(queue.upgrade.is_some()) + queue.position(waiter))
    }

    pub(crate) fn pending_upgrade(&self) -> Option<WaiterId> {
        self.as_queue()?.upgrade
    }

    /// Adds a holder. Its token is greater than all others.
    pub(super) fn add_holder(&mut self, token: FencingToken, mode: Mode) {
        match self {
            Self::Free => *self = Self::SingleHolder(token, mode),
            Self::SingleHolder(..) | Self::WithQueue(_) => self.ensure_queue().add_holder(token, mode),
        }
    }

    pub(super) fn remove_holder(&mut self, token: FencingToken, mode: Mode) {
        match self {
            Self::Free => {}
            Self::SingleHolder(..) => *self = Self::Free,
            Self::WithQueue(queue) => {
                queue.remove_holder(token);
                queue.occupancy.remove(mode);
                queue.remove_permit_user(mode);
            }
        }
    }

    pub(super) fn enqueue(&mut self, waiter: WaiterId, mode: Mode, upgrade: bool) {
        let queue = self.ensure_queue();
        if upgrade {
            assert!(queue.upgrade.is_none(), "one upgrade waits for a lock");
            queue.upgrade = Some(waiter);
            return;
        }
        if queue.all_unblocked() {
            // If it fits here, another of its locks blocks it.
            queue.unblocked.try_extend(waiter, mode, queue.occupancy);
        }
        queue.waiters.insert(waiter, QueuedWaiter { mode, wake_on_change: true });
        queue.waiter_order.insert(queue.position(waiter), waiter);
        queue.add_permit_user(mode);
    }

    pub(super) fn dequeue(&mut self, waiter: WaiterId) {
        let queue = self.ensure_queue();
        if queue.upgrade == Some(waiter) {
            queue.upgrade = None;
            queue.needs_full_wake = true;
        } else if let Some(QueuedWaiter { mode, .. }) = queue.waiters.remove(&waiter) {
            queue.waiter_order.remove(queue.position(waiter));
            if Some(waiter) <= queue.unblocked.last {
                queue.unblocked.occupancy.remove(mode);
            }
            queue.expiry_scan.checked_waiter_count -= usize::from(Some(waiter) <= queue.expiry_scan.last_waiter);
            queue.remove_permit_user(mode);
        }
    }

    /// The limit of permits in force, if this mode names another one.
    pub(crate) fn conflicting_limit(&self, mode: Mode) -> Option<u32> {
        let requested = mode.permit_limit()?;
        let current = match self {
            Self::Free => None,
            Self::SingleHolder(_, held) => held.permit_limit(),
            Self::WithQueue(queue) => (queue.permit_limit.user_count > 0).then_some(queue.permit_limit.limit),
        };
        current.filter(|limit| *limit != requested)
    }

    /// Whether a new request can hold the lock at once without overtaking a waiter.
    pub(crate) fn admits_new_request(&self, mode: Mode) -> bool {
        match self {
            Self::Free => true,
            Self::SingleHolder(_, held) => Occupancy::from_mode(*held).admits(mode),
            Self::WithQueue(queue) => {
                !queue.is_blocked() && queue.all_unblocked() && queue.unblocked.admits(mode, queue.occupancy)
            }
        }
    }

    /// Whether the holders alone, or a lock-delay, block a waiter in this mode.
    pub(crate) fn excludes(&self, mode: Mode) -> bool {
        self.is_delayed() || !self.occupancy().admits(mode)
    }

    /// Whether this lock lets a waiter of its queue have it now. Ask only after [`Self::wake`], before anything else
    /// leaves the lock.
    pub(super) fn admits_waiter(&self, waiter: WaiterId) -> bool {
        self.as_queue().is_some_and(|queue| !queue.is_blocked() && Some(waiter) <= queue.unblocked.last)
    }

    /// Whether a shared holder could become the exclusive one now.
    pub(crate) fn admits_upgrade(&self) -> bool {
        let mut others = self.occupancy();
        others.remove(Mode::Shared);
        !self.is_delayed() && others.admits(Mode::Exclusive)
    }

    /// Whether a waiter may follow when a holder or another waiter leaves. (The end of a lock-delay always frees the
    /// lock.)
    pub(crate) fn has_blocked_waiters(&self) -> bool {
        self.as_queue().is_some_and(|queue| queue.upgrade.is_some() || !queue.all_unblocked())
    }

    /// Sets whether this lock has the waiter examined again, or another lock does.
    pub(super) fn set_wake_on_change(&mut self, waiter: WaiterId, wake_on_change: bool) {
        if let Some(waiting) = self.ensure_queue().waiters.get_mut(&waiter) {
            waiting.wake_on_change = wake_on_change;
        }
    }

    /// Adds the waiters that this lock blocked until now.
    pub(crate) fn wake_waiters(&mut self, woken: &mut BTreeSet<WaiterId>) {
        woken.extend(self.pending_upgrade().filter(|_| self.admits_upgrade()));
        let Self::WithQueue(queue) = self else { return };
        let is_open = !queue.is_blocked();
        let LockQueue { waiters, occupancy, unblocked, needs_full_wake, .. } = &mut **queue;
        let mut wake = |waiter: &WaiterId, queued: &QueuedWaiter| {
            if is_open && queued.wake_on_change {
                woken.insert(*waiter);
            }
        };
        if is_open
            && std::mem::take(needs_full_wake)
            && let Some(last) = unblocked.last
        {
            waiters.range(..=last).for_each(|(waiter, queued)| wake(waiter, queued));
        }
        for (waiter, queued) in
            waiters.range((unblocked.last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
        {
            if !unblocked.try_extend(*waiter, queued.mode, *occupancy) {
                break;
            }
            wake(waiter, queued);
        }
    }
}
