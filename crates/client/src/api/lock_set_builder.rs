//! The builder for acquiring several locks atomically.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use crate::actor::Actor;
use crate::api::guard::TryAcquire;
use crate::api::multi_guard::MultiGuard;
use crate::api::raw::acquire_raw;
use crate::api::setters::{common_setters, own_lease_setters, session_setters};
use crate::error::Error;
use crate::hold::acquire::builder::AcquireBuilder;
use crate::hold::acquire::request::Wait;
use crate::mode::{InSession, LockSpec, OwnLease};
use crate::types::Acquisition;

/// A builder that requests several locks; see [`Client::locks`](crate::Client::locks). They are granted in one log
/// entry, all or nothing. Their names must be distinct, and their modes may differ.
///
/// Every future is safe to drop. The client then cancels the request, and retries the cancellation until it is
/// acknowledged.
#[must_use = "no request is sent until you call an acquire method"]
pub struct LockSetBuilder<L = InSession> {
    builder: AcquireBuilder,
    marker: PhantomData<fn() -> L>,
}

impl LockSetBuilder {
    pub(crate) fn new(builder: AcquireBuilder) -> Self {
        Self { builder, marker: PhantomData }
    }

    /// Gives the locks one lease of their own instead of the session.
    pub fn own_lease(mut self) -> LockSetBuilder<OwnLease> {
        self.builder.use_own_lease();
        LockSetBuilder { builder: self.builder, marker: PhantomData }
    }

    session_setters!();
}

impl LockSetBuilder<OwnLease> {
    own_lease_setters!();

    /// Acquires without a guard: the client neither renews the lease nor releases the locks.
    pub async fn acquire_raw(self, wait: Wait) -> Result<Acquisition, Error> {
        acquire_raw(self.builder.inner(), &self.builder.build_spec()?, wait).await
    }
}

impl<L> LockSetBuilder<L> {
    /// Adds a lock.
    pub fn and(mut self, lock: impl Into<LockSpec>) -> Self {
        self.builder.spec.locks.push(lock.into());
        self
    }

    common_setters!();

    /// Acquires the locks if all of them are available immediately.
    pub async fn try_acquire(self) -> Result<TryAcquire<MultiGuard>, Error> {
        Ok(TryAcquire::from_outcome(self.builder.try_acquire().await?, MultiGuard::new))
    }

    /// Waits in the queues of the locks until all are granted; see
    /// [`LockBuilder::acquire`](crate::LockBuilder::acquire). While the request waits for one lock, it also blocks the
    /// requests behind it in the other queues.
    pub async fn acquire(self) -> Result<MultiGuard, Error> {
        self.builder.acquire().await.map(MultiGuard::new)
    }

    /// Like [`acquire`](Self::acquire), with a timeout. Returns `None` if it times out.
    pub async fn acquire_timeout(self, wait: Duration) -> Result<Option<MultiGuard>, Error> {
        Ok(self.builder.acquire_timeout(wait).await?.map(MultiGuard::new))
    }
}

impl<L> Clone for LockSetBuilder<L> {
    fn clone(&self) -> Self {
        Self { builder: self.builder.clone(), marker: PhantomData }
    }
}

impl<L> fmt::Debug for LockSetBuilder<L> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LockSetBuilder").field(&self.builder.spec).finish()
    }
}
