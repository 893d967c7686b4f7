//! Acquires without a guard, for command-line tools and gateways that pass the token on and do not track the lock.

use std::sync::Arc;
use std::time::Duration;

use crate::actor::Actor;
use crate::error::Error;
use crate::hold::acquire::builder::{AcquireBuilder, LeaseSource};
use crate::hold::acquire::execute::{deadline_for_wait, execute_acquire};
use crate::hold::acquire::request::{AcquireOutcome, AcquireSpec, LeaseSpec, Wait};
use crate::hold::client_core::ClientCore;
use crate::hold::held_lease::ParentLease;
use crate::hold::inner::ClientInner;
use crate::ids::SessionId;
use crate::loss::reason_if_known;
use crate::mode::LockSpec;
use crate::options::TTL_DEFAULT;
use crate::types::Acquisition;

/// A builder that acquires locks without a guard; see [`Client::raw`](crate::Client::raw). The client neither renews
/// nor releases them.
#[derive(Debug, Clone)]
#[must_use = "no request is sent until you call `run`"]
pub struct RawAcquire {
    builder: AcquireBuilder,
}

impl RawAcquire {
    pub(crate) fn new(client: Arc<ClientCore>, locks: Vec<LockSpec>) -> Self {
        let mut builder = AcquireBuilder::new(client, LeaseSource::DefaultSession, locks);
        builder.set_ttl(TTL_DEFAULT);
        Self { builder }
    }

    /// Sets the TTL of the new lease. The default is 30 s. A grant under a session has no TTL of its own.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.builder.set_ttl(ttl);
        self
    }

    /// Attaches the grants to this session, which must be renewed elsewhere.
    pub fn session(mut self, session: SessionId) -> Self {
        self.builder.spec.lease = LeaseSpec::Session(session);
        self.builder.spec.parent_lease = Some(ParentLease::RenewedExternally);
        self
    }

    /// Sets the owner label, which is shown to other clients and is not authenticated. The default is the client's
    /// owner, or the session's.
    pub fn owner(mut self, owner: impl Into<String>) -> Self {
        self.builder.spec.owner = owner.into();
        self
    }

    /// Sets the holder's metadata, which is shown to other clients.
    pub fn metadata(mut self, metadata: impl Into<String>) -> Self {
        self.builder.spec.metadata = metadata.into();
        self
    }

    /// Sets the value published with each grant, as version 0.
    pub fn value(mut self, value: impl Into<Vec<u8>>) -> Self {
        self.builder.spec.value = value.into();
        self
    }

    /// Sets a minimum hold; see [`LockBuilder::min_hold`](crate::LockBuilder::min_hold).
    pub fn min_hold(mut self, min_hold: Duration) -> Self {
        self.builder.set_min_hold(min_hold);
        self
    }

    /// Sets a lock delay: after these grants expire or are force-released, the locks cannot be acquired for this long.
    /// The default is none.
    pub fn lock_delay(mut self, delay: Duration) -> Self {
        self.builder.set_lock_delay(delay);
        self
    }

    /// Identifies the requesting task within the session. Requires a session.
    pub fn actor(mut self, actor: impl Into<Actor>) -> Self {
        self.builder.spec.actor = actor.into().name().to_owned();
        self
    }

    /// Sends the request. If you drop the future, the request is cancelled in the background.
    pub async fn run(self, wait: Wait) -> Result<Acquisition, Error> {
        acquire_raw(self.builder.inner(), &self.builder.build_spec()?, wait).await
    }
}

/// Acquires the locks and returns the outcome without creating a guard.
pub(crate) async fn acquire_raw(
    inner: &Arc<ClientInner>,
    spec: &AcquireSpec,
    wait: Wait,
) -> Result<Acquisition, Error> {
    if spec.max_hold.is_some() {
        let problem = "a lock without a guard is not renewed: limit it with its TTL".to_owned();
        return Err(Error::Options { field: "max_hold", problem });
    }
    let wait_deadline = deadline_for_wait(inner, wait);
    match execute_acquire(inner, spec, wait, wait_deadline, None).await? {
        AcquireOutcome::Acquired(acquired) => Ok(Acquisition::Acquired(acquired)),
        AcquireOutcome::Held(held) => Ok(Acquisition::Held(held)),
        AcquireOutcome::TimedOut => Ok(Acquisition::TimedOut),
        AcquireOutcome::Deadlock(deadlock) => Ok(Acquisition::Deadlock(deadlock)),
        AcquireOutcome::GrantEnded(reason) => Err(Error::NotHeld { reason: reason_if_known(reason) }),
    }
}
