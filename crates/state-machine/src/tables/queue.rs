//! The wait queue of a lock.
//!
//! A lock admits a waiter when the waiter's mode is compatible with the holders and with all waiters ahead of it. A
//! waiter is granted once all of its locks admit it. All queues have the same order ([`QueueKey`]), so multi-lock
//! requests cannot deadlock each other. An upgrade goes ahead of the queue and is not blocked by its own shared grant.
//! An oversized waiter (see [`super::semaphores`]) has a position, but is left out of everything else.
//!
//! A queue can have 100,000 waiters, and all clients wait while an entry is applied. Waiters are therefore not
//! re-examined after changes that cannot affect them:
//!
//! - A lock tracks the prefix of its queue that it no longer blocks ([`UnblockedPrefix`]). When a holder or waiter
//!   leaves, only the end of that prefix moves. A request that overtakes part of the prefix and conflicts with it
//!   empties the prefix, and [`Lock::wake_waiters`] must then extend it again.
//! - A multi-lock waiter is re-examined only when the lock that blocked it changes ([`QueuedWaiter::wake_on_change`]).
//! - Each holder and waiter is checked for expiry at most once per entry ([`ExpiryScan`]).

mod order;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use self::order::QueueOrder;
use super::keys::{QueueKey, WaiterId};
use super::occupancy::Occupancy;
use super::permit_slots::{Slots, UsedSlots};
use super::reservations::Reservation;
use super::semaphores::SizeKey;
use crate::{FencingToken, LogTime, Mode};

/// What a stored limit means for its lock. The default is that of a lock without one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Pool {
    /// The number of permits, which replaces the limit in each request.
    pub(super) capacity: Option<u32>,
    /// Whether some waiters are not adjusted to the capacity yet, which prevents all grants.
    pub(super) is_adjusting: bool,
}

impl Pool {
    fn effective_mode(self, mode: Mode) -> Mode {
        match (mode, self.capacity) {
            (Mode::Permits { permits, .. }, Some(limit)) => Mode::Permits { permits, limit },
            _ => mode,
        }
    }

    /// Returns whether `mode` can be granted if the lock has no holder and no waiter.
    pub(super) fn admits_alone(self, mode: Mode) -> bool {
        !self.is_adjusting && Occupancy::default().admits(self.effective_mode(mode))
    }
}

/// A lock that has a holder, a waiter, a reservation or a lock delay. Derived entirely from their rows.
#[derive(Debug, Default)]
pub(crate) enum Lock {
    #[default]
    Free,
    /// One holder without a slot, and no contention since it was granted. This common case avoids an allocation.
    SingleHolder(FencingToken, Mode),
    WithQueue(Box<LockQueue>),
}

#[derive(Debug, Clone, Copy)]
struct QueuedWaiter {
    mode: Mode,
    /// Whether a change to this lock causes the waiter to be re-examined. False while another of its locks is known to
    /// block it.
    wake_on_change: bool,
}

/// The prefix of a queue that this lock does not block: each waiter in it is compatible with the holders and with the
/// waiters ahead of it.
#[derive(Debug, Default)]
struct UnblockedPrefix {
    /// All waiters up to this key are in the prefix.
    last_waiter: Option<QueueKey>,
    /// Combined occupancy of the waiters in the prefix.
    occupancy: Occupancy,
}

impl UnblockedPrefix {
    /// Returns whether a waiter in `mode` is compatible with this prefix and `holders`.
    fn admits(&self, mode: Mode, holders: Occupancy) -> bool {
        holders.plus(self.occupancy).admits(mode)
    }

    /// Extends the prefix with the next waiter if it is compatible. Returns whether it was added.
    fn try_extend(&mut self, waiter: QueueKey, mode: Mode, holders: Occupancy) -> bool {
        let fits = self.admits(mode, holders);
        if fits {
            self.last_waiter = Some(waiter);
            self.occupancy.add(mode);
        }
        fits
    }
}

/// Tracks which holders and waiters have been checked for expiry in the current entry. Many commands in an entry can
/// request the same lock, but log time is constant within an entry, so one check is enough.
#[derive(Debug, Clone, Copy, Default)]
struct ExpiryScan {
    entry_index: u64,
    last_holder: Option<FencingToken>,
    last_waiter: Option<QueueKey>,
    /// Number of checked waiters that are still queued.
    checked_waiter_count: usize,
}

/// The holders and waiters of a lock.
#[derive(Debug, Default)]
pub(crate) struct LockQueue {
    /// Sorted in ascending order. Elements before `first_holder_index` are stale.
    holders: Vec<FencingToken>,
    first_holder_index: usize,
    /// Ordered by their end.
    reservations: BTreeSet<(LogTime, FencingToken)>,
    /// Combined occupancy of the holders and reservations.
    occupancy: Occupancy,
    used_slots: UsedSlots,
    /// How many holders, reservations and waiters name each permit limit. Only a stored limit allows more than one.
    requested_limits: BTreeMap<u32, u32>,
    pool: Pool,
    /// Whether a lock delay is active, which prevents all grants.
    has_lock_delay: bool,
    /// The waiter that is upgrading its shared grant to exclusive. It goes ahead of the queue.
    pending_upgrade: Option<WaiterId>,
    /// The waiters that are not oversized, in queue order.
    waiters: BTreeMap<QueueKey, QueuedWaiter>,
    order: QueueOrder,
    /// All waiters for permits.
    waiters_by_size: BTreeSet<SizeKey>,
    unblocked_prefix: UnblockedPrefix,
    /// Whether a lock delay or an upgrade has ended since waiters were last woken. Both block the whole queue.
    needs_wake_all: bool,
    expiry_scan: ExpiryScan,
}

impl LockQueue {
    /// Returns whether the whole queue is blocked regardless of the holders.
    fn is_blocked(&self) -> bool {
        self.has_lock_delay || self.pending_upgrade.is_some() || self.pool.is_adjusting
    }

    /// Returns whether every waiter is in the unblocked prefix.
    fn all_waiters_unblocked(&self) -> bool {
        self.waiters.last_key_value().is_none_or(|(last, _)| Some(*last) <= self.unblocked_prefix.last_waiter)
    }

    fn retain_permit_limit(&mut self, mode: Mode) {
        if let Some(limit) = mode.permit_limit() {
            *self.requested_limits.entry(limit).or_default() += 1;
        }
    }

    fn release_permit_limit(&mut self, mode: Mode) {
        let Some(limit) = mode.permit_limit() else { return };
        let count = self.requested_limits.get_mut(&limit).expect("the limit was retained");
        *count -= 1;
        if *count == 0 {
            self.requested_limits.remove(&limit);
        }
    }

    /// Makes a waiter block the waiters behind it. `is_new` is false if the waiter may be grantable, and must therefore
    /// enter the unblocked prefix through `wake_waiters`.
    fn activate(&mut self, key: QueueKey, mode: Mode, is_new: bool) {
        let (effective, prefix) = (self.pool.effective_mode(mode), &mut self.unblocked_prefix);
        let last = self.waiters.last_key_value().map(|(last, _)| *last);
        if is_new && last < Some(key) {
            if last <= prefix.last_waiter {
                prefix.last_waiter = last;
                // If this lock admits the waiter, another of its locks is blocking it.
                prefix.try_extend(key, effective, self.occupancy);
            }
        } else if Some(key) <= prefix.last_waiter {
            if is_new && prefix.admits(effective, self.occupancy) {
                prefix.occupancy.add(mode);
            } else {
                *prefix = UnblockedPrefix::default();
            }
        }
        if Some(key) <= self.expiry_scan.last_waiter {
            (self.expiry_scan.last_waiter, self.expiry_scan.checked_waiter_count) = (None, 0);
        }
        self.waiters.insert(key, QueuedWaiter { mode, wake_on_change: true });
        self.order.occupancy_mut(key).add(mode);
    }

    /// Makes a waiter block nobody. Has no effect on an oversized one.
    fn deactivate(&mut self, key: QueueKey) {
        let Some(QueuedWaiter { mode, .. }) = self.waiters.remove(&key) else { return };
        self.order.occupancy_mut(key).remove(mode);
        if Some(key) <= self.unblocked_prefix.last_waiter {
            self.unblocked_prefix.occupancy.remove(mode);
        }
        self.expiry_scan.checked_waiter_count -= usize::from(Some(key) <= self.expiry_scan.last_waiter);
    }

    fn holders(&self) -> &[FencingToken] {
        &self.holders[self.first_holder_index..]
    }

    fn expiry_scan_for(&mut self, entry_index: u64) -> ExpiryScan {
        let is_current = self.expiry_scan.entry_index == entry_index;
        if is_current { self.expiry_scan } else { ExpiryScan { entry_index, ..ExpiryScan::default() } }
    }

    fn remove_holder(&mut self, token: FencingToken) {
        match self.holders().binary_search(&token) {
            // There can be many holders and the oldest usually leaves first, so shift the shorter side of the list.
            Ok(index) if index < self.holders().len() / 2 => {
                self.holders
                    .copy_within(self.first_holder_index..self.first_holder_index + index, self.first_holder_index + 1);
                self.first_holder_index += 1;
            }
            Ok(index) => drop(self.holders.remove(self.first_holder_index + index)),
            Err(_) => return,
        }
        if 2 * self.first_holder_index > self.holders.len() {
            self.holders.drain(..self.first_holder_index);
            self.first_holder_index = 0;
        }
    }

    fn add_holder(&mut self, token: FencingToken, mode: Mode, slots: Slots<'_>) {
        assert!(self.holders.last().is_none_or(|last| *last < token), "tokens must increase");
        if !self.unblocked_prefix.admits(self.pool.effective_mode(mode), self.occupancy) {
            // The holder has overtaken waiters in the prefix, as an upgrade or with a higher priority.
            self.unblocked_prefix = UnblockedPrefix::default();
        }
        self.holders.push(token);
        self.occupy(mode, slots);
    }

    fn occupy(&mut self, mode: Mode, slots: Slots<'_>) {
        self.occupancy.add(mode);
        self.retain_permit_limit(mode);
        slots.iter().for_each(|slot| self.used_slots.insert(slot));
    }

    fn vacate(&mut self, mode: Mode, slots: Slots<'_>) {
        self.occupancy.remove(mode);
        self.release_permit_limit(mode);
        slots.iter().for_each(|slot| self.used_slots.remove(slot));
    }
}

impl Lock {
    fn as_queue(&self) -> Option<&LockQueue> {
        match self {
            Self::Free | Self::SingleHolder(..) => None,
            Self::WithQueue(queue) => Some(queue),
        }
    }

    /// Returns the queue, allocating it if necessary. It is kept until the lock becomes idle.
    fn ensure_queue(&mut self) -> &mut LockQueue {
        if !matches!(self, Self::WithQueue(_)) {
            let mut queue = Box::<LockQueue>::default();
            if let Self::SingleHolder(token, mode) = *self {
                queue.add_holder(token, mode, Slots::default());
            }
            *self = Self::WithQueue(queue);
        }
        let Self::WithQueue(queue) = self else { unreachable!("the queue was just created") };
        queue
    }

    pub(super) fn is_idle(&self) -> bool {
        match self {
            Self::Free => true,
            Self::SingleHolder(..) => false,
            Self::WithQueue(queue) => {
                queue.holders().is_empty()
                    && queue.reservations.is_empty()
                    && self.waiter_count() == 0
                    && !queue.has_lock_delay
            }
        }
    }

    /// Returns the holders' tokens in ascending order.
    pub(crate) fn holders(&self) -> &[FencingToken] {
        match self {
            Self::Free => &[],
            Self::SingleHolder(token, _) => std::slice::from_ref(token),
            Self::WithQueue(queue) => queue.holders(),
        }
    }

    /// Returns the combined occupancy of the holders and reservations.
    pub(crate) fn occupancy(&self) -> Occupancy {
        match self {
            Self::Free => Occupancy::default(),
            Self::SingleHolder(_, mode) => Occupancy::from_mode(*mode),
            Self::WithQueue(queue) => queue.occupancy,
        }
    }

    pub(crate) fn is_delayed(&self) -> bool {
        self.as_queue().is_some_and(|queue| queue.has_lock_delay)
    }

    pub(super) fn set_delayed(&mut self, delayed: bool) {
        let queue = self.ensure_queue();
        queue.has_lock_delay = delayed;
        queue.needs_wake_all |= !delayed;
    }

    pub(crate) fn waiter_count(&self) -> usize {
        self.as_queue().map_or(0, |queue| queue.order.len() + usize::from(queue.pending_upgrade.is_some()))
    }

    /// Returns the waiter that has waited longest.
    pub(crate) fn oldest_waiter(&self) -> Option<WaiterId> {
        let queue = self.as_queue()?;
        queue.order.oldest().into_iter().chain(queue.pending_upgrade).min()
    }

    /// Iterates over all waiters in queue order.
    pub(crate) fn waiters(&self) -> impl Iterator<Item = WaiterId> {
        self.pending_upgrade().into_iter().chain(self.as_queue().into_iter().flat_map(|queue| queue.order.iter()))
    }

    pub(super) fn waiters_by_size(&self) -> Option<&BTreeSet<SizeKey>> {
        self.as_queue().map(|queue| &queue.waiters_by_size)
    }

    /// Sets the stored limit. [`Self::wake_waiters`] must follow.
    pub(super) fn set_pool(&mut self, pool: Pool) {
        let queue = self.ensure_queue();
        queue.pool = pool;
        queue.unblocked_prefix = UnblockedPrefix::default();
    }

    /// Returns `mode` with the permit limit that counts for this lock.
    pub(crate) fn effective_mode(&self, mode: Mode) -> Mode {
        self.as_queue().map_or(mode, |queue| queue.pool.effective_mode(mode))
    }

    /// Returns the holders among the first `max` that have not been checked in this entry, and marks them as checked.
    pub(crate) fn next_holders_to_scan(&mut self, entry_index: u64, max: usize) -> Vec<FencingToken> {
        let Self::WithQueue(queue) = self else { return self.holders().to_vec() };
        let expiry_scan = queue.expiry_scan_for(entry_index);
        let first = &queue.holders()[..queue.holders().len().min(max)];
        let new = first[first.partition_point(|token| Some(*token) <= expiry_scan.last_holder)..].to_vec();
        queue.expiry_scan = ExpiryScan { last_holder: new.last().copied().or(expiry_scan.last_holder), ..expiry_scan };
        new
    }

    /// Like `next_holders_to_scan`, but for the waiters, excluding a pending upgrade and oversized ones.
    pub(crate) fn next_waiters_to_scan(&mut self, entry_index: u64, max: usize) -> Vec<WaiterId> {
        let Self::WithQueue(queue) = self else { return Vec::new() };
        let expiry_scan = queue.expiry_scan_for(entry_index);
        let unchecked = (expiry_scan.last_waiter.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let remaining = max.saturating_sub(expiry_scan.checked_waiter_count);
        let mut last_waiter = expiry_scan.last_waiter;
        let keys = queue.waiters.range(unchecked).take(remaining).inspect(|(key, _)| last_waiter = Some(**key));
        let new: Vec<_> = keys.map(|(key, _)| key.id).collect();
        let checked_waiter_count = expiry_scan.checked_waiter_count + new.len();
        queue.expiry_scan = ExpiryScan { last_waiter, checked_waiter_count, ..expiry_scan };
        new
    }

    /// Iterates over the waiters that can block the request with this key, in queue order.
    pub(crate) fn waiters_ahead_of(&self, key: QueueKey) -> impl Iterator<Item = (WaiterId, Mode)> + '_ {
        let first = self.pending_upgrade().filter(|id| *id != key.id).map(|id| (id, Mode::Exclusive));
        let queue = self.as_queue().filter(|queue| queue.pending_upgrade != Some(key.id));
        let queued = queue.into_iter().flat_map(move |queue| queue.waiters.range(..key));
        first.into_iter().chain(queued.map(|(other, queued)| (other.id, queued.mode)))
    }

    /// Returns the number of waiters ahead of the request with this key, including oversized ones.
    pub(crate) fn count_waiters_ahead(&self, key: QueueKey) -> usize {
        let queue = self.as_queue().filter(|queue| queue.pending_upgrade != Some(key.id));
        queue.map_or(0, |queue| usize::from(queue.pending_upgrade.is_some()) + queue.order.count_ahead(key))
    }

    /// Returns whether a new request with this priority goes ahead of a waiter that is not oversized.
    pub(crate) fn has_waiter_below(&self, priority: i32) -> bool {
        let last = self.as_queue().and_then(|queue| queue.waiters.last_key_value());
        last.is_some_and(|(last, _)| last.priority() < priority)
    }

    pub(crate) fn pending_upgrade(&self) -> Option<WaiterId> {
        self.as_queue()?.pending_upgrade
    }

    /// Adds a holder. Its token must be greater than those of all other holders.
    pub(super) fn add_holder(&mut self, token: FencingToken, mode: Mode, slots: Slots<'_>) {
        match self {
            Self::Free if slots.is_empty() => *self = Self::SingleHolder(token, mode),
            _ => self.ensure_queue().add_holder(token, mode, slots),
        }
    }

    pub(super) fn remove_holder(&mut self, token: FencingToken, mode: Mode, slots: Slots<'_>) {
        match self {
            Self::Free => {}
            Self::SingleHolder(..) => *self = Self::Free,
            Self::WithQueue(queue) => {
                queue.remove_holder(token);
                queue.vacate(mode, slots);
            }
        }
    }

    pub(super) fn reservations(&self) -> impl DoubleEndedIterator<Item = FencingToken> {
        self.as_queue().into_iter().flat_map(|queue| &queue.reservations).map(|(_, token)| *token)
    }

    pub(super) fn add_reservation(&mut self, token: FencingToken, reservation: &Reservation) {
        let queue = self.ensure_queue();
        queue.reservations.insert((reservation.until, token));
        queue.occupy(reservation.mode, reservation.slots());
    }

    pub(super) fn remove_reservation(&mut self, token: FencingToken, reservation: &Reservation) {
        let queue = self.ensure_queue();
        queue.reservations.remove(&(reservation.until, token));
        queue.vacate(reservation.mode, reservation.slots());
    }

    pub(crate) fn used_slots(&self) -> &UsedSlots {
        self.as_queue().map_or(UsedSlots::none(), |queue| &queue.used_slots)
    }

    pub(super) fn enqueue_upgrade(&mut self, id: WaiterId) {
        let earlier = self.ensure_queue().pending_upgrade.replace(id);
        assert!(earlier.is_none(), "one queued upgrade per lock");
    }

    /// Adds a waiter that cannot be granted now. If it goes ahead of another, [`Self::wake_waiters`] must follow.
    pub(super) fn enqueue(&mut self, key: QueueKey, mode: Mode, is_oversized: bool) {
        let queue = self.ensure_queue();
        queue.order.push(key);
        queue.retain_permit_limit(mode);
        if let Mode::Permits { permits, .. } = mode {
            queue.waiters_by_size.insert((permits, key.id));
        }
        if !is_oversized {
            queue.activate(key, mode, true);
        }
    }

    pub(super) fn dequeue(&mut self, key: QueueKey, mode: Mode) {
        let queue = self.ensure_queue();
        if queue.pending_upgrade == Some(key.id) {
            queue.pending_upgrade = None;
            queue.needs_wake_all = true;
            return;
        }
        queue.deactivate(key);
        queue.order.remove(key);
        queue.release_permit_limit(mode);
        if let Mode::Permits { permits, .. } = mode {
            queue.waiters_by_size.remove(&(permits, key.id));
        }
    }

    /// Sets whether a queued waiter is oversized. [`Self::wake_waiters`] must follow.
    pub(super) fn set_oversized(&mut self, key: QueueKey, mode: Mode, is_oversized: bool) {
        let queue = self.ensure_queue();
        if is_oversized {
            queue.deactivate(key);
        } else if !queue.waiters.contains_key(&key) {
            queue.activate(key, mode, false);
        }
    }

    /// Returns the lowest and the highest permit limit that the holders, reservations and waiters name.
    pub(crate) fn requested_limits(&self) -> Option<(u32, u32)> {
        match self {
            Self::Free => None,
            Self::SingleHolder(_, held) => held.permit_limit().map(|limit| (limit, limit)),
            Self::WithQueue(queue) => {
                let mut limits = queue.requested_limits.keys().copied();
                limits.next().map(|lowest| (lowest, limits.next_back().unwrap_or(lowest)))
            }
        }
    }

    /// Returns the current permit limit if `mode` specifies a different one, and no limit is stored (M4).
    pub(crate) fn conflicting_permit_limit(&self, mode: Mode) -> Option<u32> {
        let requested = mode.permit_limit()?;
        let (current, _) = self.requested_limits()?;
        let is_stored = self.as_queue().is_some_and(|queue| queue.pool.capacity.is_some());
        (current != requested && !is_stored).then_some(current)
    }

    /// Returns whether a new request is compatible with the holders, and with the waiters that it would be behind.
    pub(crate) fn admits_new_request(&self, mode: Mode, priority: i32) -> bool {
        match self {
            Self::Free => true,
            Self::SingleHolder(_, held) => Occupancy::from_mode(*held).admits(mode),
            Self::WithQueue(queue) => {
                !queue.is_blocked() && queue.order.admits(queue.pool.effective_mode(mode), priority, queue.occupancy)
            }
        }
    }

    /// Returns whether the holders or a lock delay block `mode`, ignoring other waiters.
    pub(crate) fn blocks_mode(&self, mode: Mode) -> bool {
        self.is_delayed() || !self.occupancy().admits(self.effective_mode(mode))
    }

    /// Returns whether the lock can be granted to a queued waiter that is not oversized. Valid only after
    /// [`Self::wake_waiters`] and before another holder or waiter leaves.
    pub(super) fn admits_waiter(&self, key: QueueKey) -> bool {
        self.as_queue().is_some_and(|queue| !queue.is_blocked() && Some(key) <= queue.unblocked_prefix.last_waiter)
    }

    /// Returns whether a shared holder could upgrade to exclusive now.
    pub(crate) fn admits_upgrade(&self) -> bool {
        let mut others = self.occupancy();
        others.remove(Mode::Shared);
        let is_adjusting = self.as_queue().is_some_and(|queue| queue.pool.is_adjusting);
        !self.is_delayed() && !is_adjusting && others.admits(Mode::Exclusive)
    }

    /// Returns whether the departure of a holder or waiter could unblock a waiter. Lock delays are not considered,
    /// because waiters are always woken when one ends.
    pub(crate) fn has_blocked_waiters(&self) -> bool {
        self.as_queue().is_some_and(|queue| queue.pending_upgrade.is_some() || !queue.all_waiters_unblocked())
    }

    /// Sets whether a change to this lock causes the waiter to be re-examined.
    pub(super) fn set_wake_on_change(&mut self, waiter: QueueKey, wake_on_change: bool) {
        if let Some(queued) = self.ensure_queue().waiters.get_mut(&waiter) {
            queued.wake_on_change = wake_on_change;
        }
    }

    /// Adds the newly unblocked waiters to `woken`.
    pub(crate) fn wake_waiters(&mut self, woken: &mut BTreeSet<QueueKey>) {
        woken.extend(self.pending_upgrade().filter(|_| self.admits_upgrade()).map(|id| QueueKey::new(0, id)));
        let Self::WithQueue(queue) = self else { return };
        let is_open = !queue.is_blocked();
        let LockQueue { waiters, occupancy, pool, unblocked_prefix, needs_wake_all, .. } = &mut **queue;
        let mut wake = |waiter: &QueueKey, queued: &QueuedWaiter| {
            if is_open && queued.wake_on_change {
                woken.insert(*waiter);
            }
        };
        if is_open
            && std::mem::take(needs_wake_all)
            && let Some(last) = unblocked_prefix.last_waiter
        {
            waiters.range(..=last).for_each(|(waiter, queued)| wake(waiter, queued));
        }
        let blocked = (unblocked_prefix.last_waiter.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        for (waiter, queued) in waiters.range(blocked) {
            if !unblocked_prefix.try_extend(*waiter, pool.effective_mode(queued.mode), *occupancy) {
                break;
            }
            wake(waiter, queued);
        }
    }
}
