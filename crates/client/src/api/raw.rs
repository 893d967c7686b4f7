//! Acquires without a guard, for command-line tools and gateways that pass the token on and do not track the lock.

use std::sync::Arc;
use std::time::Duration;

use crate::actor::Actor;
use crate::api::setters::{common_setters, session_setters};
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
    ///
    /// If this process stops while it is queued, the new lease lasts for at most 30 s, whatever the TTL.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.builder.set_ttl(ttl);
        self
    }

    /// Attaches the grants to this session, which must be renewed elsewhere. [`actor`](Self::actor) requires it.
    pub fn session(mut self, session: SessionId) -> Self {
        self.builder.spec.lease = LeaseSpec::Session(session);
        self.builder.spec.parent_lease = Some(ParentLease::RenewedExternally);
        self
    }

    common_setters!();

    session_setters!();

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
    let acquiring = Box::pin(execute_acquire(inner, spec, wait, wait_deadline, None));
    match inner.shutdown_gate.run_until_closed(acquiring).await? {
        AcquireOutcome::Acquired(acquired) => Ok(Acquisition::Acquired(acquired)),
        AcquireOutcome::Busy(busy) => Ok(Acquisition::Busy(busy)),
        AcquireOutcome::TimedOut => Ok(Acquisition::TimedOut),
        AcquireOutcome::Deadlock(deadlock) => Ok(Acquisition::Deadlock(deadlock)),
        AcquireOutcome::GrantEnded(reason) => Err(Error::NotHeld { reason: reason_if_known(reason) }),
    }
}
