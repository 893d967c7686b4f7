//! Records the locks of all guards, and which task acquired each. A shutdown waits for these guards, and a wait for
//! one of these locks gets a warning.
//!
//! A guard can move to another task unnoticed, so this record never decides who may hold a lock.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clock::Moment;
use crate::hold::held_grants::HeldGrants;
use crate::hold::inner::ClientInner;
use crate::ids::{LeaseId, Token};
use crate::mode::{LockMode, LockSpec};
use crate::runtime::{TaskId, with_timeout};

/// How long a task must wait before the warning is logged. A short wait is normal if the guard has moved to another
/// task, or if one task polls several futures.
const WARNING_DELAY: Duration = Duration::from_secs(1);
/// Tasks may also just take turns, so the waits for another task's lock are logged only this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// Hashes of the lock name and of the task, which avoid copying the name, and the grant's token.
type TaskLockKey = (u64, u64, Token);

/// The locks of a client's guards.
#[derive(Debug, Default)]
pub(crate) struct TaskLocks {
    locks: Mutex<BTreeMap<TaskLockKey, (LockMode, Arc<HeldGrants>)>>,
    /// Set before `close` takes the mutex, so `close` or `insert` signals each guard.
    is_closed: AtomicBool,
    /// Notified when a guard is dropped after `close`.
    removed: Notify,
    last_warning_at: Mutex<Option<Moment>>,
}

impl TaskLocks {
    pub(crate) fn insert(&self, grants: &Arc<HeldGrants>) {
        for grant in &grants.grants {
            let key = (hash(&grant.name), hash(grants.task), grant.token);
            self.locks.lock().insert(key, (grant.mode, grants.clone()));
            if self.is_closed.load(Ordering::Acquire) {
                grants.signal_stop();
            }
        }
    }

    pub(crate) fn remove(&self, grants: &HeldGrants) {
        for grant in &grants.grants {
            let key = (hash(&grant.name), hash(grants.task), grant.token);
            self.locks.lock().remove(&key);
        }
        if self.is_closed.load(Ordering::Acquire) {
            self.removed.notify_waiters();
        }
    }

    /// Signals all current and future guards to stop. Their leases are still renewed, so the locks stay held.
    /// Returns whether a guard has a lock that may still be held.
    pub(crate) fn close(&self) -> bool {
        self.is_closed.store(true, Ordering::Release);
        let locks = self.locks.lock();
        locks.values().for_each(|(_, grants)| grants.signal_stop());
        locks.values().any(|(_, grants)| !grants.releasable_grants().is_empty())
    }

    /// Waits until no guard has a lock that may still be held. Requires `close`.
    pub(crate) async fn wait_until_dropped(&self) {
        loop {
            let removed = self.removed.notified();
            if self.locks.lock().values().all(|(_, grants)| grants.releasable_grants().is_empty()) {
                return;
            }
            removed.await;
        }
    }

    /// Returns the lease of each lock that has a guard and may still be held.
    pub(crate) fn unreleased_leases(&self) -> Vec<LeaseId> {
        let locks = self.locks.lock();
        let held = locks.values().filter(|(_, grants)| !grants.releasable_grants().is_empty());
        held.map(|(_, grants)| grants.lease.id.clone()).collect()
    }

    /// Returns the grants of the guard that has this token. Takes linear time.
    pub(crate) fn find(&self, token: Token) -> Option<Arc<HeldGrants>> {
        self.locks.lock().iter().find(|((.., held), _)| *held == token).map(|(_, (_, grants))| grants.clone())
    }

    /// Returns whether the guards that `task` acquired can keep a request for `lock` waiting indefinitely.
    fn may_block(&self, task: TaskId, lock: &LockSpec) -> bool {
        let (name, task, locks) = (hash(&lock.name), hash(task), self.locks.lock());
        let own = locks.range((name, task, Token(0))..=(name, task, Token(u64::MAX))).map(|(_, held)| held);
        let mut modes = own.filter(|(_, grants)| !grants.loss_token().is_cancelled()).map(|(mode, _)| *mode);
        match lock.mode {
            // Permits that other tasks hold become free eventually.
            LockMode::Permits { .. } => !lock.mode.is_compatible_with(modes),
            // Even a second shared lock waits for the first, if a writer is queued between them.
            LockMode::Exclusive | LockMode::Shared => modes.next().is_some(),
        }
    }

    /// Returns a guard of any task that excludes a request for `lock`.
    fn find_conflict(&self, lock: &LockSpec) -> Option<TaskLockKey> {
        let (name, locks) = (hash(&lock.name), self.locks.lock());
        let (key, (mode, _)) = locks.range((name, 0, Token(0))..=(name, u64::MAX, Token(u64::MAX))).next()?;
        [*mode, lock.mode].contains(&LockMode::Exclusive).then_some(*key)
    }

    /// Returns whether the guard is still held and a warning is due, and if so, starts the next interval.
    fn claim_warning(&self, key: TaskLockKey, now: Moment) -> bool {
        let is_held = self.locks.lock().get(&key).is_some_and(|(_, grants)| !grants.loss_token().is_cancelled());
        let mut last_warning_at = self.last_warning_at.lock();
        let is_due = is_held && last_warning_at.is_none_or(|at| now.since(at) >= WARNING_INTERVAL);
        if is_due {
            *last_warning_at = Some(now);
        }
        is_due
    }
}

fn hash(value: impl Hash) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
}

/// Schedules a warning if a guard of this client may block the request for `locks`. Dropping the result cancels it.
pub(crate) fn warn_on_self_wait(inner: &Arc<ClientInner>, locks: &[LockSpec]) -> Option<DropGuard> {
    let task = TaskId::current();
    let (lock, conflict) = locks.iter().find_map(|lock| {
        let conflict = inner.task_locks.find_conflict(lock);
        (conflict.is_some() || inner.task_locks.may_block(task, lock)).then(|| (lock.clone(), conflict))
    })?;
    let (client, wait_ended) = (inner.clone(), CancellationToken::new());
    let cancel = wait_ended.clone().drop_guard();
    inner.spawner.spawn(async move {
        if with_timeout(WARNING_DELAY, wait_ended.cancelled()).await.is_some() {
            return;
        }
        if client.task_locks.may_block(task, &lock) {
            tracing::warn!(
                name = lock.name,
                "a task is waiting for a lock that it has already acquired, and may be deadlocked: \
                 use `Client::reentrant` for nested calls"
            );
        } else if conflict.is_some_and(|key| client.task_locks.claim_warning(key, client.clock.now())) {
            tracing::warn!(
                name = lock.name,
                "waiting for a lock that this process already holds: if its holder is waiting for this call, neither \
                 can continue: acquire the lock once, and pass the guard on"
            );
        }
    });
    Some(cancel)
}
