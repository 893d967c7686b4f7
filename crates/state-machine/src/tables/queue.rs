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
//! - A lock remembers the front part of its queue that it no longer blocks ([`UnblockedFront`]). When a holder or a
//!   waiter leaves, only the end of this part moves.
//! - A waiter for several locks is examined again only when the lock that blocked it changes
//!   ([`QueuedWaiter::woken_here`]).
//! - An entry checks each holder and waiter at most once for whether it is due ([`DueScan`]).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use super::keys::WaiterId;
use super::load::Load;
use crate::{FencingToken, Mode};

/// The limit of permits that the holders and waiters of a lock agree on. It is forgotten with the last of them: an
/// unused lock takes no memory, so it cannot remember a limit for longer.
#[derive(Debug, Clone, Copy, Default)]
struct PermitLimit {
    limit: u32,
    users: u32,
}

/// A lock with a holder, a waiter or a lock-delay. All of it is derived from grants, waiters and lock-delays.
#[derive(Debug, Default)]
pub(crate) enum Lock {
    #[default]
    Free,
    /// Held by one holder, and not asked for since. Most locks are in this state, so it needs no allocation.
    Sole(FencingToken, Mode),
    Busy(Box<LockQueue>),
}

/// A waiter in a queue.
#[derive(Debug, Clone, Copy)]
struct QueuedWaiter {
    mode: Mode,
    /// Whether a change of this lock has the waiter examined again. False while another of its locks is known to block
    /// it.
    woken_here: bool,
}

/// The front part of a queue that this lock does not block: each waiter in it fits beside the holders and the waiters
/// ahead of it.
#[derive(Debug, Default)]
struct UnblockedFront {
    /// The last waiter of this part.
    last: Option<WaiterId>,
    /// What all waiters of this part would take together.
    load: Load,
}

impl UnblockedFront {
    /// Whether one more waiter fits behind this part, beside these holders.
    fn has_room_for(&self, mode: Mode, holders: Load) -> bool {
        holders.plus(self.load).admits(mode)
    }

    /// Adds the next waiter of the queue if it fits, and returns whether it did.
    fn extend(&mut self, waiter: WaiterId, mode: Mode, holders: Load) -> bool {
        let has_room = self.has_room_for(mode, holders);
        if has_room {
            self.last = Some(waiter);
            self.load.add(mode);
        }
        has_room
    }
}

/// Which holders and waiters an entry has checked for being due. Many commands of an entry may ask for one lock. Log
/// time stands still within an entry, so one check is enough.
#[derive(Debug, Clone, Copy, Default)]
struct DueScan {
    entry: u64,
    last_holder: Option<FencingToken>,
    last_waiter: Option<WaiterId>,
    /// How many of the checked waiters are still in the queue.
    waiters_left: usize,
}

/// The holders of a lock, and its waiters.
#[derive(Debug, Default)]
pub(crate) struct LockQueue {
    /// In ascending order, from `first_holder` on. Those before it have left.
    holders: Vec<FencingToken>,
    first_holder: usize,
    /// What the holders take together.
    load: Load,
    permit_limit: PermitLimit,
    /// A lock-delay runs: the lock cannot be granted.
    delayed: bool,
    /// Waits to turn its shared grant into the exclusive one, ahead of the queue.
    upgrade: Option<WaiterId>,
    /// In queue order.
    waiters: BTreeMap<WaiterId, QueuedWaiter>,
    /// The keys of `waiters`, so that a position is found without walking the queue.
    order: VecDeque<WaiterId>,
    unblocked: UnblockedFront,
    /// A lock-delay or an upgrade has ended since waiters were last woken. Either of them blocks the whole queue.
    reopened: bool,
    due_scan: DueScan,
}

impl LockQueue {
    /// Whether the whole queue is blocked, whatever room the holders leave.
    fn is_closed(&self) -> bool {
        self.delayed || self.upgrade.is_some()
    }

    /// Whether the holders and the queue itself block none of the waiters.
    fn all_unblocked(&self) -> bool {
        self.waiters.last_key_value().is_none_or(|(last, _)| Some(*last) <= self.unblocked.last)
    }

    /// The index that a waiter has in `order`, or would have. Most waiters join at the back and leave at the front.
    fn position(&self, waiter: WaiterId) -> usize {
        match (self.order.front(), self.order.back()) {
            (Some(first), _) if waiter <= *first => 0,
            (_, Some(last)) if waiter <= *last => self.order.partition_point(|other| *other < waiter),
            _ => self.order.len(),
        }
    }

    fn count_permit_user(&mut self, mode: Mode) {
        if let Some(limit) = mode.limit() {
            self.permit_limit = PermitLimit { limit, users: self.permit_limit.users + 1 };
        }
    }

    fn uncount_permit_user(&mut self, mode: Mode) {
        if mode.limit().is_some() {
            self.permit_limit.users -= 1;
        }
    }

    fn holders(&self) -> &[FencingToken] {
        &self.holders[self.first_holder..]
    }

    fn due_scan_of(&mut self, entry: u64) -> DueScan {
        if self.due_scan.entry == entry { self.due_scan } else { DueScan { entry, ..DueScan::default() } }
    }

    fn remove_holder(&mut self, token: FencingToken) {
        match self.holders().binary_search(&token) {
            // The oldest holder mostly leaves first, and there can be very many. So the shorter part of the list moves.
            Ok(at) if at < self.holders().len() / 2 => {
                self.holders.copy_within(self.first_holder..self.first_holder + at, self.first_holder + 1);
                self.first_holder += 1;
            }
            Ok(at) => drop(self.holders.remove(self.first_holder + at)),
            Err(_) => return,
        }
        if 2 * self.first_holder > self.holders.len() {
            self.holders.drain(..self.first_holder);
            self.first_holder = 0;
        }
    }

    fn add_holder(&mut self, token: FencingToken, mode: Mode) {
        assert!(self.holders.last().is_none_or(|last| *last < token), "tokens ascend");
        if !self.unblocked.has_room_for(mode, self.load) {
            // An upgrade was granted. The waiters of the front part fitted beside its shared grant, and do not fit
            // beside the exclusive one.
            self.unblocked = UnblockedFront::default();
        }
        self.holders.push(token);
        self.load.add(mode);
        self.count_permit_user(mode);
    }
}

impl Lock {
    fn busy(&self) -> Option<&LockQueue> {
        match self {
            Self::Free | Self::Sole(..) => None,
            Self::Busy(queue) => Some(queue),
        }
    }

    /// The queue, for a change that needs one. It stays until the lock is idle.
    fn busy_mut(&mut self) -> &mut LockQueue {
        if !matches!(self, Self::Busy(_)) {
            let mut queue = Box::<LockQueue>::default();
            if let Self::Sole(token, mode) = *self {
                queue.add_holder(token, mode);
            }
            *self = Self::Busy(queue);
        }
        let Self::Busy(queue) = self else { unreachable!("it was made so") };
        queue
    }

    pub(super) fn is_idle(&self) -> bool {
        match self {
            Self::Free => true,
            Self::Sole(..) => false,
            Self::Busy(queue) => queue.holders().is_empty() && self.waiter_count() == 0 && !queue.delayed,
        }
    }

    /// In ascending order.
    pub(crate) fn holders(&self) -> &[FencingToken] {
        match self {
            Self::Free => &[],
            Self::Sole(token, _) => std::slice::from_ref(token),
            Self::Busy(queue) => queue.holders(),
        }
    }

    /// What the holders take together.
    pub(crate) fn load(&self) -> Load {
        match self {
            Self::Free => Load::default(),
            Self::Sole(_, mode) => Load::of(*mode),
            Self::Busy(queue) => queue.load,
        }
    }

    pub(crate) fn is_delayed(&self) -> bool {
        self.busy().is_some_and(|queue| queue.delayed)
    }

    pub(super) fn set_delayed(&mut self, delayed: bool) {
        let queue = self.busy_mut();
        queue.delayed = delayed;
        queue.reopened |= !delayed;
    }

    pub(crate) fn waiter_count(&self) -> usize {
        self.busy().map_or(0, |queue| queue.waiters.len() + usize::from(queue.upgrade.is_some()))
    }

    /// The waiter that has waited longest. An upgrade can be younger than those behind it.
    pub(crate) fn oldest_waiter(&self) -> Option<WaiterId> {
        let queue = self.busy()?;
        let first = queue.waiters.first_key_value().map(|(waiter, _)| *waiter);
        first.into_iter().chain(queue.upgrade).min()
    }

    /// In queue order.
    pub(crate) fn queue(&self) -> impl Iterator<Item = (WaiterId, Mode)> + '_ {
        let upgrade = self.upgrade().map(|waiter| (waiter, Mode::Exclusive));
        let waiters = self.busy().into_iter().flat_map(|queue| &queue.waiters);
        upgrade.into_iter().chain(waiters.map(|(waiter, queued)| (*waiter, queued.mode)))
    }

    /// Those of the first `max` holders that this entry has not checked yet. From now on they count as checked.
    pub(crate) fn holders_to_check(&mut self, entry: u64, max: usize) -> Vec<FencingToken> {
        let Self::Busy(queue) = self else { return self.holders().to_vec() };
        let due_scan = queue.due_scan_of(entry);
        let first = &queue.holders()[..queue.holders().len().min(max)];
        let new = first[first.partition_point(|token| Some(*token) <= due_scan.last_holder)..].to_vec();
        queue.due_scan = DueScan { last_holder: new.last().copied().or(due_scan.last_holder), ..due_scan };
        new
    }

    /// The same for the waiters of the queue, without an upgrade.
    pub(crate) fn waiters_to_check(&mut self, entry: u64, max: usize) -> Vec<WaiterId> {
        let Self::Busy(queue) = self else { return Vec::new() };
        let due_scan = queue.due_scan_of(entry);
        let behind = (due_scan.last_waiter.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let room = max.saturating_sub(due_scan.waiters_left);
        let new: Vec<_> = queue.waiters.range(behind).take(room).map(|(waiter, _)| *waiter).collect();
        let waiters_left = due_scan.waiters_left + new.len();
        queue.due_scan =
            DueScan { last_waiter: new.last().copied().or(due_scan.last_waiter), waiters_left, ..due_scan };
        new
    }

    /// The waiters ahead of a waiter, in queue order.
    pub(crate) fn ahead_of(&self, waiter: WaiterId) -> impl Iterator<Item = (WaiterId, Mode)> + '_ {
        let first = self.upgrade().filter(|upgrade| *upgrade != waiter).map(|upgrade| (upgrade, Mode::Exclusive));
        let is_upgrade = self.upgrade() == Some(waiter);
        let queued = self.busy().into_iter().flat_map(move |queue| queue.waiters.range(..waiter));
        let queued = queued.map(|(other, queued)| (*other, queued.mode));
        first.into_iter().chain(queued.filter(move |_| !is_upgrade))
    }

    /// How many waiters are ahead of a waiter.
    pub(crate) fn count_ahead_of(&self, waiter: WaiterId) -> usize {
        let queue = self.busy().filter(|queue| queue.upgrade != Some(waiter));
        queue.map_or(0, |queue| usize::from(queue.upgrade.is_some()) + queue.position(waiter))
    }

    pub(crate) fn upgrade(&self) -> Option<WaiterId> {
        self.busy()?.upgrade
    }

    /// Adds a holder. Its token is greater than all others.
    pub(super) fn add_holder(&mut self, token: FencingToken, mode: Mode) {
        match self {
            Self::Free => *self = Self::Sole(token, mode),
            Self::Sole(..) | Self::Busy(_) => self.busy_mut().add_holder(token, mode),
        }
    }

    pub(super) fn remove_holder(&mut self, token: FencingToken, mode: Mode) {
        match self {
            Self::Free => {}
            Self::Sole(..) => *self = Self::Free,
            Self::Busy(queue) => {
                queue.remove_holder(token);
                queue.load.remove(mode);
                queue.uncount_permit_user(mode);
            }
        }
    }

    pub(super) fn enqueue(&mut self, waiter: WaiterId, mode: Mode, upgrade: bool) {
        let queue = self.busy_mut();
        if upgrade {
            assert!(queue.upgrade.is_none(), "one upgrade waits for a lock");
            queue.upgrade = Some(waiter);
            return;
        }
        if queue.all_unblocked() {
            // If it fits here, another of its locks blocks it.
            queue.unblocked.extend(waiter, mode, queue.load);
        }
        queue.waiters.insert(waiter, QueuedWaiter { mode, woken_here: true });
        queue.order.insert(queue.position(waiter), waiter);
        queue.count_permit_user(mode);
    }

    pub(super) fn dequeue(&mut self, waiter: WaiterId) {
        let queue = self.busy_mut();
        if queue.upgrade == Some(waiter) {
            queue.upgrade = None;
            queue.reopened = true;
        } else if let Some(QueuedWaiter { mode, .. }) = queue.waiters.remove(&waiter) {
            queue.order.remove(queue.position(waiter));
            if Some(waiter) <= queue.unblocked.last {
                queue.unblocked.load.remove(mode);
            }
            queue.due_scan.waiters_left -= usize::from(Some(waiter) <= queue.due_scan.last_waiter);
            queue.uncount_permit_user(mode);
        }
    }

    /// The limit of permits in force, if this mode names another one.
    pub(crate) fn conflicting_limit(&self, mode: Mode) -> Option<u32> {
        let asked = mode.limit()?;
        let in_force = match self {
            Self::Free => None,
            Self::Sole(_, held) => held.limit(),
            Self::Busy(queue) => (queue.permit_limit.users > 0).then_some(queue.permit_limit.limit),
        };
        in_force.filter(|limit| *limit != asked)
    }

    /// Whether a new request can hold the lock at once without overtaking a waiter.
    pub(crate) fn admits_newcomer(&self, mode: Mode) -> bool {
        match self {
            Self::Free => true,
            Self::Sole(_, held) => Load::of(*held).admits(mode),
            Self::Busy(queue) => {
                !queue.is_closed() && queue.all_unblocked() && queue.unblocked.has_room_for(mode, queue.load)
            }
        }
    }

    /// Whether the holders alone, or a lock-delay, block a waiter in this mode.
    pub(crate) fn excludes(&self, mode: Mode) -> bool {
        self.is_delayed() || !self.load().admits(mode)
    }

    /// Whether this lock lets a waiter of its queue have it now. Ask only after [`Self::wake`], before anything else
    /// leaves the lock.
    pub(super) fn admits_waiter(&self, waiter: WaiterId) -> bool {
        self.busy().is_some_and(|queue| !queue.is_closed() && Some(waiter) <= queue.unblocked.last)
    }

    /// Whether a shared holder could become the exclusive one now.
    pub(crate) fn admits_upgrade(&self) -> bool {
        let mut others = self.load();
        others.remove(Mode::Shared);
        !self.is_delayed() && others.admits(Mode::Exclusive)
    }

    /// Whether a waiter may follow when a holder or another waiter leaves. (The end of a lock-delay always frees the
    /// lock.)
    pub(crate) fn holds_back(&self) -> bool {
        self.busy().is_some_and(|queue| queue.upgrade.is_some() || !queue.all_unblocked())
    }

    /// Sets whether this lock has the waiter examined again, or another lock does.
    pub(super) fn set_woken_here(&mut self, waiter: WaiterId, woken_here: bool) {
        if let Some(waiting) = self.busy_mut().waiters.get_mut(&waiter) {
            waiting.woken_here = woken_here;
        }
    }

    /// Adds the waiters that this lock blocked until now.
    pub(crate) fn wake(&mut self, woken: &mut BTreeSet<WaiterId>) {
        woken.extend(self.upgrade().filter(|_| self.admits_upgrade()));
        let Self::Busy(queue) = self else { return };
        let is_open = !queue.is_closed();
        let LockQueue { waiters, load, unblocked, reopened, .. } = &mut **queue;
        let mut wake = |waiter: &WaiterId, queued: &QueuedWaiter| {
            if is_open && queued.woken_here {
                woken.insert(*waiter);
            }
        };
        if is_open
            && std::mem::take(reopened)
            && let Some(last) = unblocked.last
        {
            waiters.range(..=last).for_each(|(waiter, queued)| wake(waiter, queued));
        }
        for (waiter, queued) in
            waiters.range((unblocked.last.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded))
        {
            if !unblocked.extend(*waiter, queued.mode, *load) {
                break;
            }
            wake(waiter, queued);
        }
    }
}
