//! Records the locks of all guards, and which task acquired each. A shutdown waits for these guards, and a task that
//! waits for itself gets a warning.
//!
//! A guard can move to another task unnoticed, so this record never decides who may hold a lock.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::clock::Clock;
use crate::hold::held_grants::HeldGrants;
use crate::hold::inner::ClientInner;
use crate::ids::Token;
use crate::loss::Loss;
use crate::mode::{LockMode, LockSpec};
use crate::runtime::{TaskId, with_timeout};

/// How long a task must wait before the warning is logged. A short wait is normal if the guard has moved to another
/// task, or if one task polls several futures.
const WARNING_DELAY: Duration = Duration::from_secs(1);

/// A hash of the task and the lock name, which avoids copying the name, and the grant's token.
type TaskLockKey = (u64, Token);

/// The locks of a client's guards.
#[derive(Debug, Default)]
pub(crate) struct TaskLocks {
    locks: Mutex<BTreeMap<TaskLockKey, (LockMode, Arc<HeldGrants>)>>,
    /// Set before `close` takes the mutex, so `close` or `insert` marks each lock as lost.
    is_closed: AtomicBool,
    /// Notified when a guard is dropped after `close`.
    removed: Notify,
}

impl TaskLocks {
    pub(crate) fn insert(&self, grants: &Arc<HeldGrants>) {
        for grant in &grants.grants {
            let key = (hash(grants.task, &grant.name), grant.token);
            self.locks.lock().insert(key, (grant.mode, grants.clone()));
            if self.is_closed.load(Ordering::Acquire) {
                grants.mark_lost(grant.token, Loss::Closed);
            }
        }
    }

    pub(crate) fn remove(&self, grants: &HeldGrants) {
        for grant in &grants.grants {
            let key = (hash(grants.task, &grant.name), grant.token);
            self.locks.lock().remove(&key);
        }
        if self.is_closed.load(Ordering::Acquire) {
            self.removed.notify_waiters();
        }
    }

    /// Marks all current and future guards as lost. Their leases are still renewed, so the locks stay held.
    pub(crate) fn close(&self, clock: &Clock) {
        self.is_closed.store(true, Ordering::Release);
        for ((_, token), (_, grants)) in self.locks.lock().iter() {
            // A guard whose lease is already lost keeps that reason.
            if grants.lease.is_held(clock) {
                grants.mark_lost(*token, Loss::Closed);
            }
        }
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

    /// Returns the grants of the guard that has this token. Takes linear time.
    pub(crate) fn find(&self, token: Token) -> Option<Arc<HeldGrants>> {
        self.locks.lock().iter().find(|((_, held), _)| *held == token).map(|(_, (_, grants))| grants.clone())
    }

    /// Returns whether the guards that `task` acquired can keep a request for `lock` waiting indefinitely.
    fn may_block(&self, task: TaskId, lock: &LockSpec) -> bool {
        let (hash, locks) = (hash(task, &lock.name), self.locks.lock());
        let own = locks.range((hash, Token(0))..=(hash, Token(u64::MAX))).map(|(_, held)| held);
        let mut modes = own.filter(|(_, grants)| !grants.loss_token().is_cancelled()).map(|(mode, _)| *mode);
        match lock.mode {
            // Permits that other tasks hold become free eventually.
            LockMode::Permits { .. } => !lock.mode.is_compatible_with(modes),
            // Even a second shared lock waits for the first, if a writer is queued between them.
            LockMode::Exclusive | LockMode::Shared => modes.next().is_some(),
        }
    }
}

fn hash(task: TaskId, name: &str) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((task, name))
}

/// Schedules a warning if the current task may block its own request for `locks`. Dropping the result cancels it.
pub(crate) fn warn_on_self_wait(inner: &Arc<ClientInner>, locks: &[LockSpec]) -> Option<DropGuard> {
    let task = TaskId::current();
    let lock = locks.iter().find(|lock| inner.task_locks.may_block(task, lock))?.clone();
    let (client, wait_ended) = (inner.clone(), CancellationToken::new());
    let cancel = wait_ended.clone().drop_guard();
    inner.spawner.spawn(async move {
        let is_waiting = with_timeout(WARNING_DELAY, wait_ended.cancelled()).await.is_none();
        if is_waiting && client.task_locks.may_block(task, &lock) {
            tracing::warn!(
                name = lock.name,
                "a task is waiting for a lock that it has already acquired, and may be deadlocked: \
                 use `Client::reentrant` for nested calls"
            );
        }
    });
    Some(cancel)
}
