//! Records which task acquired each held lock, to warn about a task that waits for itself.
//!
//! A guard can move to another task unnoticed, so this record never decides who may hold a lock.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::ids::Token;
use crate::lease::held_grants::HeldGrants;
use crate::lease::inner::ClientInner;
use crate::mode::{LockMode, LockSpec};
use crate::runtime::{TaskId, with_timeout};

/// How long a task must wait before the warning is logged. A short wait is normal if the guard has moved to another
/// task, or if one task polls several futures.
const WARNING_DELAY: Duration = Duration::from_secs(1);

/// A hash of the task and the lock name, which avoids copying the name, and the grant's token.
type TaskLockKey = (u64, Token);

/// The locks of a client's guards.
#[derive(Debug, Default)]
pub(crate) struct TaskLocks(Mutex<BTreeMap<TaskLockKey, (LockMode, Arc<HeldGrants>)>>);

impl TaskLocks {
    pub(crate) fn insert(&self, grants: &Arc<HeldGrants>) {
        for grant in &grants.grants {
            let key = (hash(grants.task, &grant.name), grant.token);
            self.0.lock().insert(key, (grant.mode, grants.clone()));
        }
    }

    pub(crate) fn remove(&self, grants: &HeldGrants) {
        for grant in &grants.grants {
            let key = (hash(grants.task, &grant.name), grant.token);
            self.0.lock().remove(&key);
        }
    }

    /// Returns the grants of the guard that has this token. Takes linear time.
    pub(crate) fn find(&self, token: Token) -> Option<Arc<HeldGrants>> {
        self.0.lock().iter().find(|((_, held), _)| *held == token).map(|(_, (_, grants))| grants.clone())
    }

    /// Returns whether the guards that `task` acquired can keep a request for `lock` waiting indefinitely.
    fn may_block(&self, task: TaskId, lock: &LockSpec) -> bool {
        let (hash, locks) = (hash(task, &lock.name), self.0.lock());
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
