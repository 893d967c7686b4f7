//! Sessions, which let many locks share one renewal and one lifetime.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::api::builder::LockBuilder;
use crate::api::lock_set_builder::LockSetBuilder;
use crate::error::Error;
use crate::hold::acquire::builder::{AcquireBuilder, LeaseSource};
use crate::hold::client_core::ClientCore;
use crate::hold::session::SessionCore;
use crate::ids::SessionId;
use crate::loss::Loss;
use crate::mode::LockSpec;
use crate::runtime::wait_until_near_expiry;
use crate::types::LeaseClosed;

/// A session that this client renews through any reachable node. It lasts until it is closed or lost, or until its last
/// handle and guard are dropped. It is cheap to clone.
///
/// Its deadline is measured on the client's clock, from when the last acknowledged renewal was sent. So if the cluster
/// is unreachable, every guard is lost before the cluster grants its lock to another client.
#[derive(Clone)]
pub struct Session {
    client: Arc<ClientCore>,
    core: Arc<SessionCore>,
}

impl Session {
    pub(crate) fn new(client: Arc<ClientCore>, core: Arc<SessionCore>) -> Self {
        Self { client, core }
    }

    /// Returns the session id. Anyone who knows the id can use the session.
    #[must_use]
    pub fn id(&self) -> SessionId {
        self.core.expose_id()
    }

    /// Returns the session's TTL.
    #[must_use]
    pub fn ttl(&self) -> Duration {
        self.core.lease().ttl()
    }

    /// Returns a builder for the lock `name` under this session.
    pub fn lock(&self, name: impl Into<String>) -> LockBuilder {
        LockBuilder::new(self.acquire_builder(vec![LockSpec::exclusive(name)]))
    }

    /// Returns a builder that acquires several locks under this session, all or nothing.
    pub fn locks<I: IntoIterator<Item: Into<LockSpec>>>(&self, locks: I) -> LockSetBuilder {
        LockSetBuilder::new(self.acquire_builder(locks.into_iter().map(Into::into).collect()))
    }

    fn acquire_builder(&self, locks: Vec<LockSpec>) -> AcquireBuilder {
        AcquireBuilder::new(self.client.clone(), LeaseSource::Session(self.core.clone()), locks)
    }

    /// Returns whether the session is alive, based on the client's clock and the cluster's reports. Each call reads the
    /// clock.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.core.is_alive()
    }

    /// Returns how long you can rely on the session if no further renewal succeeds, or zero once it is lost.
    #[must_use]
    pub fn deadline_left(&self) -> Duration {
        if self.is_alive() { self.core.inner.time_until(self.core.lease().deadline()) } else { Duration::ZERO }
    }

    /// Returns why the session was lost, if it was.
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.core.loss()
    }

    /// Waits until the session is lost, and returns the reason.
    pub async fn lost(&self) -> Loss {
        self.core.wait_until_lost().await
    }

    /// Waits until at most `margin` is left, or the session is lost.
    pub async fn left_at_most(&self, margin: Duration) {
        wait_until_near_expiry(margin, &self.core.loss_signal, || self.deadline_left()).await;
    }

    /// Returns a token that is cancelled when the session is lost.
    #[must_use]
    pub fn cancellation_token(&self) -> CancellationToken {
        self.core.loss_signal.child_token()
    }

    /// Closes the session and releases all its locks, even if other handles to it exist. Its guards are lost
    /// ([`Loss::Closed`]) before the request is sent.
    ///
    /// The request is retried for the client's `call_timeout`. If you drop the future, it continues in the background.
    pub async fn close(self) -> Result<LeaseClosed, Error> {
        self.core.close(self.core.inner.options.call_timeout).await
    }
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("id", &self.core.id).field("loss", &self.loss()).finish()
    }
}
