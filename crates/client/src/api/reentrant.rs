//! Reentrant locks, which their holder in this process can acquire again.

use std::collections::HashMap;
use std::fmt;
use std::ops::Deref;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;

use crate::actor::Actor;
use crate::api::builder::LockBuilder;
use crate::api::client::Client;
use crate::api::guard::{Guard, TryAcquire};
use crate::error::Error;
use crate::hold::acquire::execute::deadline_for_wait;
use crate::hold::acquire::request::Wait;
use crate::loss::Loss;
use crate::runtime::with_timeout;
use crate::types::{BusyInfo, Released};

/// A lock that its holder in this process can acquire again; see [`Client::reentrant`]. It is cheap to clone. All
/// instances with the same name and client are the same lock.
///
/// The holder is the [`Actor`] that you pass with each acquire, regardless of the current thread or task. While an
/// actor holds the lock, it reacquires it immediately, with the same token. The lock is released with its last guard.
/// Other actors, in this process or another, wait in the cluster's queue. Tasks that share an actor share the lock.
///
/// Re-entering a lost lock fails with [`Error::NotHeld`] or [`Error::SessionLost`], until the actor has dropped all its
/// guards. A new token would let the nested call pass the fence with data that its caller read before the loss.
///
/// ```no_run
/// # async fn example(client: leasehold_client::Client) -> Result<(), leasehold_client::Error> {
/// let lock = client.reentrant("ledger");
/// let me = client.actor("bookkeeper");
/// let outer = lock.acquire(&me).await?;
/// let inner = lock.acquire(&me).await?; // returns immediately
/// assert_eq!(inner.token(), outer.token());
/// inner.release().await?; // still held
/// outer.release().await?; // released
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct ReentrantLock {
    client: Client,
    name: Arc<str>,
}

impl ReentrantLock {
    pub(crate) fn new(client: Client, name: String) -> Self {
        Self { client, name: name.into() }
    }

    /// Returns the name of the lock.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Reacquires the lock, or waits in its queue until it is granted. Fails with [`Error::Deadlock`] if the holder
    /// would indirectly wait for itself.
    pub async fn acquire(&self, holder: &Actor) -> Result<ReentrantGuard, Error> {
        let entry = self.slot_ref(holder);
        let mut slot = entry.slot.lock().await;
        if let Some(held) = Self::try_reenter(&slot)? {
            return Ok(held);
        }
        Ok(self.store_guard(&entry, &mut slot, self.builder(holder).acquire().await?))
    }

    /// Reacquires the lock, or acquires it if it is available immediately. While another task of the same actor is
    /// requesting the lock, the result is `Busy`, with no holder.
    pub async fn try_acquire(&self, holder: &Actor) -> Result<TryAcquire<ReentrantGuard>, Error> {
        let entry = self.slot_ref(holder);
        let Ok(mut slot) = entry.slot.try_lock() else {
            let busy = BusyInfo { name: self.name.to_string(), ..BusyInfo::default() };
            return Ok(TryAcquire::Busy(busy));
        };
        if let Some(held) = Self::try_reenter(&slot)? {
            return Ok(TryAcquire::Acquired(held));
        }
        let outcome = self.builder(holder).try_acquire().await?;
        Ok(outcome.map(|guard| self.store_guard(&entry, &mut slot, guard)))
    }

    /// Reacquires the lock, or waits for it with a timeout. Returns `None` if it times out.
    pub async fn acquire_timeout(&self, holder: &Actor, wait: Duration) -> Result<Option<ReentrantGuard>, Error> {
        let inner = self.client.inner();
        let deadline = deadline_for_wait(inner, Wait::For(wait)).unwrap_or_else(|| inner.clock.now());
        let entry = self.slot_ref(holder);
        let Some(mut slot) = with_timeout(wait, entry.slot.lock()).await else { return Ok(None) };
        if let Some(held) = Self::try_reenter(&slot)? {
            return Ok(Some(held));
        }
        // Waiting for another task of the same actor may have used up the timeout. Send the request anyway.
        let remaining = inner.time_until(deadline).max(Duration::from_millis(1));
        let acquired = self.builder(holder).acquire_timeout(remaining).await?;
        Ok(acquired.map(|guard| self.store_guard(&entry, &mut slot, guard)))
    }

    /// Returns another guard if the actor has one, and fails if that guard's lock is lost.
    fn try_reenter(slot: &Weak<SharedGuard>) -> Result<Option<ReentrantGuard>, Error> {
        let Some(shared_guard) = slot.upgrade() else { return Ok(None) };
        let guard = ReentrantGuard { shared_guard };
        match guard.loss() {
            None => Ok(Some(guard)),
            Some(Loss::Ended { reason, .. }) => Err(Error::NotHeld { reason }),
            Some(loss) => Err(Error::SessionLost { loss }),
        }
    }

    fn builder(&self, holder: &Actor) -> LockBuilder {
        self.client.lock(&*self.name).actor(holder)
    }

    fn slot_ref(&self, holder: &Actor) -> SlotRef {
        self.client.reentrant_locks.slot_ref(ActorLockKey { name: self.name.clone(), holder: holder.clone() })
    }

    fn store_guard(&self, entry: &SlotRef, slot: &mut Weak<SharedGuard>, guard: Guard) -> ReentrantGuard {
        let shared_guard = Arc::new(SharedGuard { guard: Some(guard), _slot_ref: entry.clone_ref() });
        *slot = Arc::downgrade(&shared_guard);
        ReentrantGuard { shared_guard }
    }
}

impl fmt::Debug for ReentrantLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ReentrantLock").field(&self.name).finish()
    }
}

/// A guard for one acquisition of a reentrant lock. The holder may have several at a time. Dereferences to [`Guard`].
#[must_use = "dropping the holder's last guard releases the lock"]
pub struct ReentrantGuard {
    shared_guard: Arc<SharedGuard>,
}

impl ReentrantGuard {
    /// Returns how many guards the holder currently has on the lock.
    #[must_use]
    pub fn depth(&self) -> usize {
        Arc::strong_count(&self.shared_guard)
    }

    /// Releases this guard. If it is the last one, releases the lock and waits for the response. Returns `None` if the
    /// lock is still held.
    pub async fn release(self) -> Result<Option<Released>, Error> {
        match self.into_guard_if_last() {
            Some(guard) => guard.release().await.map(Some),
            None => Ok(None),
        }
    }

    /// Releases this guard. If it is the last one, releases the lock as [`Guard::release_in_background`] does.
    pub fn release_in_background(self) {
        if let Some(guard) = self.into_guard_if_last() {
            guard.release_in_background();
        }
    }

    fn into_guard_if_last(self) -> Option<Guard> {
        Arc::into_inner(self.shared_guard)?.guard.take()
    }
}

impl Deref for ReentrantGuard {
    type Target = Guard;

    fn deref(&self) -> &Guard {
        match &self.shared_guard.guard {
            Some(guard) => guard,
            None => unreachable!("only the last release takes the guard"),
        }
    }
}

impl fmt::Debug for ReentrantGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReentrantGuard").field("guard", &self.shared_guard.guard).field("depth", &self.depth()).finish()
    }
}

struct SharedGuard {
    guard: Option<Guard>,
    _slot_ref: SlotRef,
}

#[derive(Clone, PartialEq, Eq, Hash)]
struct ActorLockKey {
    name: Arc<str>,
    holder: Actor,
}

/// The actor's current guard, if any. A task holds this mutex while it requests the lock from the cluster.
type GuardSlot = tokio::sync::Mutex<Weak<SharedGuard>>;

/// The reentrant locks that actors currently hold or are requesting.
#[derive(Default)]
pub(crate) struct ReentrantLockTable(Mutex<HashMap<ActorLockKey, (usize, Arc<GuardSlot>)>>);

impl ReentrantLockTable {
    fn slot_ref(self: &Arc<Self>, key: ActorLockKey) -> SlotRef {
        let mut entries = self.0.lock();
        let (ref_count, slot) = entries.entry(key.clone()).or_default();
        *ref_count += 1;
        SlotRef { slot: slot.clone(), key, table: self.clone() }
    }
}

/// A counted reference that keeps an entry in the table.
struct SlotRef {
    slot: Arc<GuardSlot>,
    key: ActorLockKey,
    table: Arc<ReentrantLockTable>,
}

impl SlotRef {
    fn clone_ref(&self) -> Self {
        self.table.slot_ref(self.key.clone())
    }
}

impl Drop for SlotRef {
    fn drop(&mut self) {
        let mut entries = self.table.0.lock();
        if let Some((ref_count, _)) = entries.get_mut(&self.key) {
            *ref_count -= 1;
            if *ref_count == 0 {
                entries.remove(&self.key);
            }
        }
    }
}
