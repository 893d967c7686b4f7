//! The `Client` handle, the entry point of the API.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use leasehold_proto::v1::Revision;

use crate::actor::Actor;
use crate::api::builder::LockBuilder;
use crate::api::election::Election;
use crate::api::lock_set_builder::LockSetBuilder;
use crate::api::raw::RawAcquire;
use crate::api::reentrant::{ReentrantLock, ReentrantLockTable};
use crate::api::session::Session;
use crate::api::session_builder::SessionBuilder;
use crate::api::watch::{Watch, WatchTarget};
use crate::connection::Connection;
use crate::connection::pauses::with_timeout_unless_paused;
use crate::connection::resumable_watch::ResumableWatch;
use crate::error::Error;
use crate::hold::acquire::builder::{AcquireBuilder, LeaseSource};
use crate::hold::client_core::ClientCore;
use crate::hold::inner::ClientInner;
use crate::hold::session::SessionCore;
use crate::ids::SessionId;
use crate::mode::LockSpec;
use crate::options::ClientOptions;
use crate::report::{Hook, LockReport};
use crate::runtime::with_timeout;
use crate::selection::constants::RELEASE_WAIT;

/// A connection to a cluster, with a default session for all locks that do not specify another.
///
/// It is cheap to clone. When the last clone, guard and session handle is dropped, the session is closed and the client
/// shuts down.
#[derive(Clone)]
pub struct Client {
    core: Arc<ClientCore>,
    pub(crate) reentrant_locks: Arc<ReentrantLockTable>,
}

impl Client {
    /// Connects to all endpoints. Returns as soon as one is usable, or fails after `call_timeout`. If that node has no
    /// leader, first looks for one that does, for up to 2 s.
    pub async fn connect(options: ClientOptions) -> Result<Self, Error> {
        options.validate()?;
        let timeout = options.call_timeout;
        let inner = ClientInner::new(Connection::start(options));
        // A single attempt may use the whole timeout. Wait slightly longer, so that the error can include its cause.
        let timeout = timeout.saturating_add(Duration::from_millis(50));
        let connecting = inner.endpoints.wait_for_stream(Duration::MAX);
        if with_timeout_unless_paused(&inner.clock, timeout, connecting).await.flatten().is_none() {
            let advice = if inner.options.has_default_endpoints() {
                ": start a node with `leasehold dev`, or set LEASEHOLD_ENDPOINTS"
            } else {
                ""
            };
            return Err(Error::Unavailable { message: inner.endpoints.describe_errors() + advice });
        }
        inner.wait_for_working_node().await;
        Ok(Self::from_inner(inner))
    }

    pub(crate) fn from_inner(inner: Arc<ClientInner>) -> Self {
        Self { core: ClientCore::new(inner), reentrant_locks: Arc::default() }
    }

    pub(crate) fn inner(&self) -> &Arc<ClientInner> {
        &self.core.inner
    }

    /// Returns the options that the client was created with.
    #[must_use]
    pub fn options(&self) -> &ClientOptions {
        &self.inner().options
    }

    /// Returns the addresses that the client can currently use: the configured ones, then the discovered ones.
    #[must_use]
    pub fn known_endpoints(&self) -> Vec<String> {
        self.inner().endpoints.addresses()
    }

    /// Sets the hook for metrics and traces, for all later acquires of this client and its clones. It replaces any
    /// earlier hook. It is called once when an acquire ends, and once when its guard is released or lost. Re-entries,
    /// conversions and acquires without a guard are not reported.
    ///
    /// The hook runs on its own thread, in order, so it can block or panic without affecting any lock. Reports are
    /// dropped, with a warning, while 65,536 are queued. [`Client::settle`] and [`Client::shutdown`] flush the queue.
    pub fn on_lock(&self, hook: impl FnMut(LockReport) + Send + 'static) {
        self.inner().set_hook(Hook::start(hook));
    }

    /// Returns a builder for the lock `name`. By default, the lock is exclusive and attached to the client's session.
    pub fn lock(&self, name: impl Into<String>) -> LockBuilder {
        LockBuilder::new(self.acquire_builder(vec![LockSpec::exclusive(name)]))
    }

    /// Returns a builder that acquires several locks, all or nothing. By default, they are attached to the client's
    /// session. Their modes may differ; see [`LockSpec`].
    pub fn locks<I: IntoIterator<Item: Into<LockSpec>>>(&self, locks: I) -> LockSetBuilder {
        LockSetBuilder::new(self.acquire_builder(locks.into_iter().map(Into::into).collect()))
    }

    /// Returns a builder that acquires locks without a guard. The client neither renews nor releases them.
    pub fn raw<I: IntoIterator<Item: Into<LockSpec>>>(&self, locks: I) -> RawAcquire {
        RawAcquire::new(self.core.clone(), locks.into_iter().map(Into::into).collect())
    }

    fn acquire_builder(&self, locks: Vec<LockSpec>) -> AcquireBuilder {
        AcquireBuilder::new(self.core.clone(), LeaseSource::DefaultSession, locks)
    }

    /// Returns a builder for an additional session.
    pub fn session(&self) -> SessionBuilder {
        SessionBuilder::new(self.core.clone())
    }

    /// Returns the client's default session, and opens it if necessary. After a loss, the next call opens a new one.
    pub async fn default_session(&self) -> Result<Session, Error> {
        let timeout = self.options().call_timeout;
        let core = self.core.default_session.get_or_open(&self.core, timeout).await?;
        Ok(Session::new(self.core.clone(), core))
    }

    /// Attaches to a session that another client opened, and renews it. Dropping the last handle in this client does
    /// not close the session.
    pub async fn attach_session(&self, id: SessionId) -> Result<Session, Error> {
        let attaching = SessionCore::attach(self.inner(), id);
        let core = self.inner().shutdown_gate.run_unless_closed(Box::pin(attaching)).await?;
        Ok(Session::new(self.core.clone(), core))
    }

    /// Returns the actor with this name, which identifies a task for deadlock detection and reentrant locks.
    pub fn actor(&self, name: impl Into<String>) -> Actor {
        Actor::new(name)
    }

    /// Returns an actor with a unique random name.
    #[must_use]
    pub fn new_actor(&self) -> Actor {
        Actor::unique()
    }

    /// Returns the lock `name` as a reentrant lock, which its holder in this process can acquire again.
    pub fn reentrant(&self, name: impl Into<String>) -> ReentrantLock {
        ReentrantLock::new(self.clone(), name.into())
    }

    /// Returns the election whose leader holds the lock `name`.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election::new(self.clone(), name.into())
    }

    /// Watches locks or a session from now on. The first item contains the starting revision.
    pub fn watch(&self, target: WatchTarget) -> Watch {
        self.watch_from(&target, None)
    }

    /// Watches all events after a revision, such as [`Watch::revision`] or the `revision` of a read. To continue from a
    /// read at log index R, pass `Revision { index: R, ordinal: u32::MAX }`. If the cluster no longer retains those
    /// events, you get a [`WatchItem::Gap`](crate::WatchItem::Gap).
    pub fn watch_after(&self, target: WatchTarget, after: Revision) -> Watch {
        self.watch_from(&target, Some(after))
    }

    fn watch_from(&self, target: &WatchTarget, after: Option<Revision>) -> Watch {
        let namespace = self.options().namespace.clone();
        Watch::new(ResumableWatch::new(self.inner().connection().clone(), namespace, target.to_wire(), after))
    }

    /// Waits up to `timeout` for background releases and cancellations to be acknowledged, and returns whether they
    /// were. Also waits for the [`on_lock`](Self::on_lock) hook. Call it before the process exits.
    pub async fn settle(&self, timeout: Duration) -> bool {
        let inner = self.inner();
        let deadline = inner.clock.now().after(timeout);
        let is_settled = with_timeout(timeout, inner.spawner.wait_for_tracked_tasks()).await.is_some();
        if let Some(hook) = inner.hook() {
            hook.flush(inner.time_until(deadline)).await;
        }
        is_settled
    }

    /// Shuts the client down gracefully. Returns whether all its locks were released within `timeout`.
    ///
    /// Waits and watches end, and every guard and session reports [`Loss::Closed`](crate::Loss::Closed), which signals
    /// the work to stop. The client waits for the guards to be dropped or released, for at most 3 s or half of
    /// `timeout`. Drop your own guards first to avoid that delay.
    ///
    /// The client then closes the sessions that it opened, except those that still have a guard. It also leaves a
    /// session to expire if you still have its handle and have read its id, because other clients may hold locks under
    /// it: call [`Session::close`] first. Finally, it waits for background work, and disconnects.
    ///
    /// A guard that still exists keeps its lock, as after [`Client::close`], because any thread may be working under
    /// it. To wait for its release before the process exits, call `shutdown` again when the work has ended.
    pub async fn shutdown(&self, timeout: Duration) -> bool {
        let inner = self.inner();
        let deadline = inner.clock.now().after(timeout);
        inner.signal_stop();
        self.core.default_session.shut_down();
        let dropped = inner.stop_token.run_until_cancelled(inner.task_locks.wait_until_dropped());
        join(inner.shutdown_gate.drain(timeout), with_timeout(RELEASE_WAIT.min(timeout / 2), dropped)).await;
        let count = inner.task_locks.unreleased_leases().len();
        if count > 0 {
            tracing::warn!(
                count,
                "locks are still held after the shutdown: drop their guards before the process exits"
            );
        }
        let are_sessions_closed = inner.close_idle_sessions(deadline).await;
        let is_settled = self.settle(inner.time_until(deadline)).await;
        // The earlier count decides, because a guard that was dropped since then still needs its release.
        if count > 0 {
            inner.disconnect_after_last_guard();
        } else {
            inner.disconnect();
        }
        is_settled && are_sessions_closed && count == 0
    }

    /// Closes the client without waiting. Waits and watches end, and every guard and session reports
    /// [`Loss::Closed`](crate::Loss::Closed), which signals the work to stop.
    ///
    /// A guard that still exists is renewed until it is released or dropped, or until the process ends. A maximum hold
    /// still applies. After the last guard, the client closes its sessions and disconnects.
    ///
    /// Without a guard, the client disconnects immediately, which ends every call and every pending release. Such locks
    /// expire with their leases. Under a session that another client renews, they last as long as that session.
    pub fn close(&self) {
        let inner = self.inner();
        let has_locks = inner.signal_stop();
        if has_locks {
            inner.disconnect_after_last_guard();
        } else {
            inner.disconnect();
        }
        self.core.default_session.shut_down();
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("shared", &self.core).finish_non_exhaustive()
    }
}
