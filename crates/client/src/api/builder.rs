//! The builder for one lock.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use crate::actor::Actor;
use crate::api::guard::{Guard, TryAcquire};
use crate::api::raw::acquire_raw;
use crate::api::setters::{common_setters, own_lease_setters, session_setters};
use crate::error::Error;
use crate::hold::acquire::builder::AcquireBuilder;
use crate::hold::acquire::request::Wait;
use crate::mode::{Exclusive, InSession, LockMode, OwnLease, Permits, Shared};
use crate::types::Acquisition;

/// A builder for a lock request; see [`Client::lock`](crate::Client::lock). By default, the lock is [`Exclusive`] and
/// attached to the session.
///
/// Every future is safe to drop. The client then cancels the request, and retries the cancellation until it is
/// acknowledged.
///
/// Only a lock with its own lease accepts a TTL:
/// ```compile_fail,E0599
/// # fn ttl(client: leasehold_client::Client) {
/// let _ = client.lock("orders").ttl(std::time::Duration::from_secs(5));
/// # }
/// ```
/// ```
/// # fn ttl(client: leasehold_client::Client) {
/// let _ = client.lock("orders").own_lease().ttl(std::time::Duration::from_secs(5));
/// # }
/// ```
/// The same applies to a maximum hold, because other locks depend on a session's renewals:
/// ```compile_fail,E0599
/// # fn max_hold(client: leasehold_client::Client) {
/// let _ = client.lock("orders").max_hold(std::time::Duration::from_secs(600));
/// # }
/// ```
/// You can choose a mode only once:
/// ```compile_fail,E0599
/// # fn twice(client: leasehold_client::Client) {
/// let _ = client.lock("orders").shared().permits(1, 3);
/// # }
/// ```
/// Without a guard, the client does not renew the lock, so the lock needs its own lease:
/// ```compile_fail,E0599
/// # fn raw(client: leasehold_client::Client) {
/// let _ = client.lock("orders").acquire_raw(leasehold_client::Wait::Try);
/// # }
/// ```
#[must_use = "no request is sent until you call an acquire method"]
pub struct LockBuilder<M = Exclusive, L = InSession> {
    builder: AcquireBuilder,
    marker: PhantomData<fn() -> (M, L)>,
}

impl LockBuilder {
    /// `builder` must contain exactly one lock.
    pub(crate) fn new(builder: AcquireBuilder) -> Self {
        Self { builder, marker: PhantomData }
    }
}

impl<L> LockBuilder<Exclusive, L> {
    /// Requests the lock in shared mode.
    pub fn shared(self) -> LockBuilder<Shared, L> {
        self.with_mode(LockMode::Shared)
    }

    /// Requests `permits` out of `limit`, as from a counting semaphore. The first request for the lock sets its limit.
    /// A different limit is rejected while any client holds or waits for its permits.
    pub fn permits(self, permits: u32, limit: u32) -> LockBuilder<Permits, L> {
        self.with_mode(LockMode::Permits { permits, limit })
    }
}

impl<M> LockBuilder<M, InSession> {
    /// Gives the lock its own lease instead of the session, so that it is renewed and lost independently.
    pub fn own_lease(mut self) -> LockBuilder<M, OwnLease> {
        self.builder.use_own_lease();
        LockBuilder { builder: self.builder, marker: PhantomData }
    }

    session_setters!();
}

impl<M> LockBuilder<M, OwnLease> {
    own_lease_setters!();

    /// Acquires without a guard: the client neither renews the lease nor releases the lock.
    pub async fn acquire_raw(self, wait: Wait) -> Result<Acquisition, Error> {
        acquire_raw(self.builder.inner(), &self.builder.build_spec()?, wait).await
    }
}

impl<M, L> LockBuilder<M, L> {
    fn with_mode<N>(mut self, mode: LockMode) -> LockBuilder<N, L> {
        for lock in &mut self.builder.spec.locks {
            lock.mode = mode;
        }
        LockBuilder { builder: self.builder, marker: PhantomData }
    }

    common_setters!();

    /// Acquires the lock if it is available immediately.
    pub async fn try_acquire(self) -> Result<TryAcquire<Guard<M>>, Error> {
        Ok(TryAcquire::from_outcome(self.builder.try_acquire().await?, Guard::new))
    }

    /// Waits in the lock's queue until it is granted.
    ///
    /// If the client's default session ends meanwhile, the request rejoins the end of the queue under a new session. If
    /// a session that you opened ends, this fails with [`Error::SessionLost`].
    pub async fn acquire(self) -> Result<Guard<M>, Error> {
        self.builder.acquire().await.map(Guard::new)
    }

    /// Like [`acquire`](Self::acquire), with a timeout. Returns `None` if it times out.
    pub async fn acquire_timeout(self, wait: Duration) -> Result<Option<Guard<M>>, Error> {
        Ok(self.builder.acquire_timeout(wait).await?.map(Guard::new))
    }
}

impl<M, L> Clone for LockBuilder<M, L> {
    fn clone(&self) -> Self {
        Self { builder: self.builder.clone(), marker: PhantomData }
    }
}

impl<M, L> fmt::Debug for LockBuilder<M, L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LockBuilder").field(&self.builder.spec).finish()
    }
}
