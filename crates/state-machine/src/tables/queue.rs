//! The wait queue of a lock.
//!
//! A lock admits a waiter when the waiter's mode is compatible with the holders and with all waiters ahead of it. A
//! waiter is granted once all of its locks admit it, so no request overtakes another. Every queue is in log order, so
//! multi-lock requests cannot deadlock each other. An upgrade goes ahead of the queue and is not blocked by its own
//! shared grant.
//!
//! A queue can have 100,000 waiters, and all clients wait while an entry is applied. Waiters are therefore not
//! re-examined after changes that cannot affect them:
//!
//! - A lock tracks the prefix of its queue that it no longer blocks ([`UnblockedPrefix`]). When a holder or waiter
//!   leaves, only the end of that prefix moves.
//! - A multi-lock waiter is re-examined only when the lock that blocked it changes ([`QueuedWaiter::wake_on_change`]).
//! - Each holder and waiter is checked for expiry at most once per entry ([`ExpiryScan`]).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use super::keys::WaiterId;
use super::occupancy::Occupancy;
use super::permit_slots::{PermitSlot, UsedSlots};
use super::reservations::Reservation;
use crate::{FencingToken, LogTime, Mode};

/// The permit limit shared by a lock's holders and waiters. It is dropped with the last of them, because an unused lock
/// has no state.
#[derive(Debug, Clone, Copy, Default)]
struct PermitLimit {
    limit: u32,
    ref_count: u32,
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
    /// The last waiter in the prefix.
    last_waiter: Option<WaiterId>,
    /// Combined occupancy of the waiters in the prefix.
    occupancy: Occupancy,
}

impl UnblockedPrefix {
    /// Returns whether a waiter in `mode` is compatible with this prefix and `holders`.
    fn admits(&self, mode: Mode, holders: Occupancy) -> bool {
        holders.plus(self.occupancy).admits(mode)
    }

    /// Extends the prefix with the next waiter if it is compatible. Returns whether it was added.
    fn try_extend(&mut self, waiter: WaiterId, mode: Mode, holders: Occupancy) -> bool {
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
    last_waiter: Option<WaiterId>,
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
    permit_limit: PermitLimit,
    /// Whether a lock delay is active, which prevents all grants.
    has_lock_delay: bool,
    /// The waiter that is upgrading its shared grant to exclusive. It goes ahead of the queue.
    pending_upgrade: Option<WaiterId>,
    /// In queue order.
    waiters: BTreeMap<WaiterId, QueuedWaiter>,
    /// The keys of `waiters`, for finding a queue position without walking the queue.
    waiter_order: VecDeque<WaiterId>,
    unblocked_prefix: UnblockedPrefix,
    /// Whether a lock delay or an upgrade has ended since waiters were last woken. Both block the whole queue.
    needs_wake_all: bool,
    expiry_scan: ExpiryScan,
}

impl LockQueue {
    /// Returns whether the whole queue is blocked regardless of the holders.
    fn is_blocked(&self) -> bool {
        self.has_lock_delay || self.pending_upgrade.is_some()
    }

    /// Returns whether every waiter is in the unblocked prefix.
    fn all_waiters_unblocked(&self) -> bool {
        self.waiters.last_key_value().is_none_or(|(last, _)| Some(*last) <= self.unblocked_prefix.last_waiter)
    }

    /// Returns the waiter's index in `waiter_order`, or its insertion point. Most waiters join at the back and leave
    /// from the front.
    fn position(&self, waiter: WaiterId) -> usize {
        match (self.waiter_order.front(), self.waiter_order.back()) {
            (Some(first), _) if waiter <= *first => 0,
            (_, Some(last)) if waiter <= *last => self.waiter_order.partition_point(|other| *other < waiter),
            _ => self.waiter_order.len(),
        }
    }

    fn retain_permit_limit(&mut self, mode: Mode) {
        if let Some(limit) = mode.permit_limit() {
            self.permit_limit = PermitLimit { limit, ref_count: self.permit_limit.ref_count + 1 };
        }
    }

    fn release_permit_limit(&mut self, mode: Mode) {
        if mode.permit_limit().is_some() {
            self.permit_limit.ref_count -= 1;
        }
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

    fn add_holder(&mut self, token: FencingToken, mode: Mode, slot: Option<PermitSlot>) {
        assert!(self.holders.last().is_none_or(|last| *last < token), "tokens must increase");
        if !self.unblocked_prefix.admits(mode, self.occupancy) {
            // An upgrade was granted. The waiters in the prefix were compatible with its shared grant, but conflict
            // with the exclusive one.
            self.unblocked_prefix = UnblockedPrefix::default();
        }
        self.holders.push(token);
        self.occupy(mode, slot);
    }

    fn occupy(&mut self, mode: Mode, slot: Option<PermitSlot>) {
        self.occupancy.add(mode);
        self.retain_permit_limit(mode);
        slot.into_iter().for_each(|slot| self.used_slots.insert(slot));
    }

    fn vacate(&mut self, mode: Mode, slot: Option<PermitSlot>) {
        self.occupancy.remove(mode);
        self.release_permit_limit(mode);
        slot.into_iter().for_each(|slot| self.used_slots.remove(slot));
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
                queue.add_holder(token, mode, None);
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
        self.as_queue().map_or(0, |queue| queue.waiters.len() + usize::from(queue.pending_upgrade.is_some()))
    }

    /// Returns the waiter that has waited longest. An upgrade can be newer than the waiters behind it.
    pub(crate) fn oldest_waiter(&self) -> Option<WaiterId> {
        let queue = self.as_queue()?;
        let first = queue.waiters.first_key_value().map(|(waiter, _)| *waiter);
        first.into_iter().chain(queue.pending_upgrade).min()
    }

    /// Iterates over the waiters in queue order.
    pub(crate) fn waiters(&self) -> impl Iterator<Item = (WaiterId, Mode)> + '_ {
        let upgrade = self.pending_upgrade().map(|waiter| (waiter, Mode::Exclusive));
        let waiters = self.as_queue().into_iter().flat_map(|queue| &queue.waiters);
        upgrade.into_iter().chain(waiters.map(|(waiter, queued)| (*waiter, queued.mode)))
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

    /// Like `next_holders_to_scan`, but for the waiters, excluding a pending upgrade.
    pub(crate) fn next_waiters_to_scan(&mut self, entry_index: u64, max: usize) -> Vec<WaiterId> {
        let Self::WithQueue(queue) = self else { return Vec::new() };
        let expiry_scan = queue.expiry_scan_for(entry_index);
        let unchecked = (expiry_scan.last_waiter.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let remaining = max.saturating_sub(expiry_scan.checked_waiter_count);
        let new: Vec<_> = queue.waiters.range(unchecked).take(remaining).map(|(waiter, _)| *waiter).collect();
        let checked_waiter_count = expiry_scan.checked_waiter_count + new.len();
        let last_waiter = new.last().copied().or(expiry_scan.last_waiter);
        queue.expiry_scan = ExpiryScan { last_waiter, checked_waiter_count, ..expiry_scan };
        new
    }

    /// Iterates over the waiters ahead of `waiter`, in queue order.
    pub(crate) fn waiters_ahead_of(&self, waiter: WaiterId) -> impl Iterator<Item = (WaiterId, Mode)> + '_ {
        let first = self.pending_upgrade().filter(|id| *id != waiter).map(|id| (id, Mode::Exclusive));
        let is_upgrade = self.pending_upgrade() == Some(waiter);
        let queued = self.as_queue().into_iter().flat_map(move |queue| queue.waiters.range(..waiter));
        let queued = queued.map(|(other, queued)| (*other, queued.mode));
        first.into_iter().chain(queued.filter(move |_| !is_upgrade))
    }

    /// Returns the number of waiters ahead of `waiter`.
    pub(crate) fn count_waiters_ahead(&self, waiter: WaiterId) -> usize {
        let queue = self.as_queue().filter(|queue| queue.pending_upgrade != Some(waiter));
        queue.map_or(0, |queue| usize::from(queue.pending_upgrade.is_some()) + queue.position(waiter))
    }

    pub(crate) fn pending_upgrade(&self) -> Option<WaiterId> {
        self.as_queue()?.pending_upgrade
    }

    /// Adds a holder. Its token must be greater than those of all other holders.
    pub(super) fn add_holder(&mut self, token: FencingToken, mode: Mode, slot: Option<PermitSlot>) {
        match self {
            Self::Free if slot.is_none() => *self = Self::SingleHolder(token, mode),
            _ => self.ensure_queue().add_holder(token, mode, slot),
        }
    }

    pub(super) fn remove_holder(&mut self, token: FencingToken, mode: Mode, slot: Option<PermitSlot>) {
        match self {
            Self::Free => {}
            Self::SingleHolder(..) => *self = Self::Free,
            Self::WithQueue(queue) => {
                queue.remove_holder(token);
                queue.vacate(mode, slot);
            }
        }
    }

    pub(super) fn reservations(&self) -> impl DoubleEndedIterator<Item = FencingToken> {
        self.as_queue().into_iter().flat_map(|queue| &queue.reservations).map(|(_, token)| *token)
    }

    pub(super) fn add_reservation(&mut self, token: FencingToken, reservation: &Reservation) {
        let queue = self.ensure_queue();
        queue.reservations.insert((reservation.until, token));
        queue.occupy(reservation.mode, reservation.permit_slot);
    }

    pub(super) fn remove_reservation(&mut self, token: FencingToken, reservation: &Reservation) {
        let queue = self.ensure_queue();
        queue.reservations.remove(&(reservation.until, token));
        queue.vacate(reservation.mode, reservation.permit_slot);
    }

    pub(crate) fn lowest_free_slot(&self) -> PermitSlot {
        self.as_queue().map_or(PermitSlot::FIRST, |queue| queue.used_slots.lowest_free())
    }

    pub(super) fn uses_slot(&self, slot: PermitSlot) -> bool {
        self.as_queue().is_some_and(|queue| queue.used_slots.contains(slot))
    }

    pub(super) fn enqueue(&mut self, waiter: WaiterId, mode: Mode, upgrade: bool) {
        let queue = self.ensure_queue();
        if upgrade {
            assert!(queue.pending_upgrade.is_none(), "one queued upgrade per lock");
            queue.pending_upgrade = Some(waiter);
            return;
        }
        if queue.all_waiters_unblocked() {
            // If this lock admits the waiter, another of its locks is blocking it.
            queue.unblocked_prefix.try_extend(waiter, mode, queue.occupancy);
        }
        queue.waiters.insert(waiter, QueuedWaiter { mode, wake_on_change: true });
        queue.waiter_order.insert(queue.position(waiter), waiter);
        queue.retain_permit_limit(mode);
    }

    pub(super) fn dequeue(&mut self, waiter: WaiterId) {
        let queue = self.ensure_queue();
        if queue.pending_upgrade == Some(waiter) {
            queue.pending_upgrade = None;
            queue.needs_wake_all = true;
        } else if let Some(QueuedWaiter { mode, .. }) = queue.waiters.remove(&waiter) {
            queue.waiter_order.remove(queue.position(waiter));
            if Some(waiter) <= queue.unblocked_prefix.last_waiter {
                queue.unblocked_prefix.occupancy.remove(mode);
            }
            queue.expiry_scan.checked_waiter_count -= usize::from(Some(waiter) <= queue.expiry_scan.last_waiter);
            queue.release_permit_limit(mode);
        }
    }

    /// Returns the current permit limit if `mode` specifies a different one.
    pub(crate) fn conflicting_permit_limit(&self, mode: Mode) -> Option<u32> {
        let requested = mode.permit_limit()?;
        let current = match self {
            Self::Free => None,
            Self::SingleHolder(_, held) => held.permit_limit(),
            Self::WithQueue(queue) => (queue.permit_limit.ref_count > 0).then_some(queue.permit_limit.limit),
        };
        current.filter(|limit| *limit != requested)
    }

    /// Returns whether a new request can be granted immediately without overtaking a waiter.
    pub(crate) fn admits_new_request(&self, mode: Mode) -> bool {
        match self {
            Self::Free => true,
            Self::SingleHolder(_, held) => Occupancy::from_mode(*held).admits(mode),
            Self::WithQueue(queue) => {
                !queue.is_blocked()
                    && queue.all_waiters_unblocked()
                    && queue.unblocked_prefix.admits(mode, queue.occupancy)
            }
        }
    }

    /// Returns whether the holders or a lock delay block `mode`, ignoring other waiters.
    pub(crate) fn blocks_mode(&self, mode: Mode) -> bool {
        self.is_delayed() || !self.occupancy().admits(mode)
    }

    /// Returns whether the lock can be granted to a queued waiter now. Valid only after [`Self::wake_waiters`] and
    /// before another holder or waiter leaves.
    pub(super) fn admits_waiter(&self, waiter: WaiterId) -> bool {
        self.as_queue().is_some_and(|queue| !queue.is_blocked() && Some(waiter) <= queue.unblocked_prefix.last_waiter)
    }

    /// Returns whether a shared holder could upgrade to exclusive now.
    pub(crate) fn admits_upgrade(&self) -> bool {
        let mut others = self.occupancy();
        others.remove(Mode::Shared);
        !self.is_delayed() && others.admits(Mode::Exclusive)
    }

    /// Returns whether the departure of a holder or waiter could unblock a waiter. Lock delays are not considered,
    /// because waiters are always woken when one ends.
    pub(crate) fn has_blocked_waiters(&self) -> bool {
        self.as_queue().is_some_and(|queue| queue.pending_upgrade.is_some() || !queue.all_waiters_unblocked())
    }

    /// Sets whether a change to this lock causes the waiter to be re-examined.
    pub(super) fn set_wake_on_change(&mut self, waiter: WaiterId, wake_on_change: bool) {
        if let Some(queued) = self.ensure_queue().waiters.get_mut(&waiter) {
            queued.wake_on_change = wake_on_change;
        }
    }

    /// Adds the newly unblocked waiters to `woken`.
    pub(crate) fn wake_waiters(&mut self, woken: &mut BTreeSet<WaiterId>) {
        woken.extend(self.pending_upgrade().filter(|_| self.admits_upgrade()));
        let Self::WithQueue(queue) = self else { return };
        let is_open = !queue.is_blocked();
        let LockQueue { waiters, occupancy, unblocked_prefix, needs_wake_all, .. } = &mut **queue;
        let mut wake = |waiter: &WaiterId, queued: &QueuedWaiter| {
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
            if !unblocked_prefix.try_extend(*waiter, queued.mode, *occupancy) {
                break;
            }
            wake(waiter, queued);
        }
    }
}
