//! An acquire with a guard: which locks to take, and what they hang on. If the default session ends, the wait goes on
//! under a new one.

use std::sync::Arc;
use std::time::Duration;

use crate::acquire::obtain::{give_up_at, obtain};
use crate::acquire::request::{AcquireSpec, LeaseSpec, Obtained, Wait};
use crate::clock::Moment;
use crate::error::Error;
use crate::lease::client_core::ClientCore;
use crate::lease::held_lease::{HeldLease, LeaseKind};
use crate::lease::hold::Hold;
use crate::lease::inner::Inner;
use crate::lease::session::SessionCore;
use crate::loss::Loss;
use crate::mode::LockSpec;
use crate::options::TTL_DEFAULT;
use crate::types::{Acquired, HeldInfo};
use crate::wire::call::millis;

/// What the grants are to hang on.
#[derive(Debug, Clone)]
pub(crate) enum Under {
    /// The client's default session.
    Default,
    /// This session.
    Session(Arc<SessionCore>),
    /// A lease of their own.
    Own(Duration),
}

/// An acquire that is not sent yet.
#[derive(Debug, Clone)]
pub(crate) struct Draft {
    shared: Arc<ClientCore>,
    under: Under,
    pub(crate) spec: AcquireSpec,
}

/// The outcome of an acquire with a guard.
#[derive(Debug)]
enum Taken {
    Hold(Hold),
    Held(HeldInfo),
    TimedOut,
}

/// The outcome of a try with a guard.
#[derive(Debug)]
pub(crate) enum Tried {
    Acquired(Hold),
    Held(HeldInfo),
}

impl Draft {
    pub(crate) fn new(shared: Arc<ClientCore>, under: Under, locks: Vec<LockSpec>) -> Self {
        let spec = AcquireSpec {
            namespace: shared.inner.options.namespace.clone(),
            locks,
            // Empty for the owner of the session.
            owner: String::new(),
            metadata: String::new(),
            // Replaced when it is known.
            lease: LeaseSpec::Own { ttl_ms: 0 },
            actor: String::new(),
            lock_delay_ms: 0,
            value: Vec::new(),
            under: None,
        };
        Self { shared, under, spec }
    }

    pub(crate) fn inner(&self) -> &Arc<Inner> {
        &self.shared.inner
    }

    pub(crate) fn own_lease(&mut self) {
        if !matches!(self.under, Under::Own(_)) {
            self.ttl(TTL_DEFAULT);
        }
    }

    pub(crate) fn ttl(&mut self, ttl: Duration) {
        self.under = Under::Own(ttl);
        self.spec.lease = LeaseSpec::Own { ttl_ms: millis(ttl) };
    }

    pub(crate) fn lock_delay(&mut self, delay: Duration) {
        self.spec.lock_delay_ms = if delay.is_zero() { 0 } else { millis(delay) };
    }

    /// Returns what to ask for, with an owner if it needs one. Limits are checked by the cluster.
    pub(crate) fn checked_spec(&self) -> Result<AcquireSpec, Error> {
        if self.spec.locks.is_empty() {
            return Err(Error::Options { field: "locks", problem: "at least one lock is required".to_owned() });
        }
        let mut spec = self.spec.clone();
        let own = matches!(self.under, Under::Own(_)) && matches!(spec.lease, LeaseSpec::Own { .. });
        if own && spec.owner.is_empty() {
            spec.owner.clone_from(&self.inner().options.owner);
        }
        Ok(spec)
    }

    pub(crate) async fn acquire(self) -> Result<Hold, Error> {
        match self.take(Wait::Forever).await? {
            Taken::Hold(hold) => Ok(hold),
            _ => Err(Error::Server { message: "unexpected response to a blocking acquire request".to_owned() }),
        }
    }

    pub(crate) async fn acquire_timeout(self, wait: Duration) -> Result<Option<Hold>, Error> {
        match self.take(Wait::For(wait)).await? {
            Taken::Hold(hold) => Ok(Some(hold)),
            Taken::TimedOut => Ok(None),
            Taken::Held(_) => Err(Error::Server { message: "unexpected try-lock response to an acquire".to_owned() }),
        }
    }

    pub(crate) async fn try_acquire(self) -> Result<Tried, Error> {
        match self.take(Wait::Try).await? {
            Taken::Hold(hold) => Ok(Tried::Acquired(hold)),
            Taken::Held(held) => Ok(Tried::Held(held)),
            Taken::TimedOut => Err(Error::Server { message: "unexpected timeout response to a try-lock".to_owned() }),
        }
    }

    async fn take(self, wait: Wait) -> Result<Taken, Error> {
        let give_up = give_up_at(self.inner(), wait);
        let spec = self.checked_spec()?;
        match &self.under {
            Under::Own(ttl) => {
                let inner = self.inner();
                let obtaining = async {
                    let obtained = obtain(inner, &spec, wait, give_up, None).await?;
                    taken(obtained, |acquired| {
                        let lease = HeldLease::new(LeaseKind::Own, acquired.lease, *ttl, acquired.deadline);
                        Hold::own(inner, spec.namespace.clone(), Arc::new(lease), acquired.grants)
                    })
                };
                inner.retiring.unless_begun(Box::pin(obtaining)).await
            }
            Under::Session(core) => under_session(core, &spec, wait, give_up).await,
            Under::Default => loop {
                let core = self.default_session(give_up).await?;
                match under_session(&core, &spec, wait, give_up).await {
                    // The wait goes on under a new session, at the end of the queue. If the session was closed here,
                    // the caller wants no other one.
                    Err(Error::SessionLost { loss }) if loss != Loss::Closed => {
                        tracing::debug!(session = %core.id, %loss, "retrying an acquire under a new session");
                        if give_up.is_some_and(|end| self.inner().clock.now() >= end) {
                            return Ok(Taken::TimedOut);
                        }
                    }
                    Err(Error::SessionLost { .. }) if self.inner().stop.is_cancelled() => return Err(Error::Closed),
                    result => return result,
                }
            },
        }
    }

    async fn default_session(&self, give_up: Option<Moment>) -> Result<Arc<SessionCore>, Error> {
        let inner = self.inner();
        let end = inner.call_deadline();
        // Even a wait of no length gets an answer from the cluster.
        let end = give_up.map_or(end, |give_up| give_up.max(inner.clock.now().after(SESSION_WAIT_MIN)).min(end));
        self.shared.default.get(&self.shared, inner.left_until(end)).await
    }
}

/// The least time to give to the opening of a session.
const SESSION_WAIT_MIN: Duration = Duration::from_secs(3);

fn taken(obtained: Obtained, hold: impl FnOnce(Acquired) -> Hold) -> Result<Taken, Error> {
    match obtained {
        Obtained::Acquired(acquired) => Ok(Taken::Hold(hold(acquired))),
        Obtained::Held(held) => Ok(Taken::Held(held)),
        Obtained::TimedOut => Ok(Taken::TimedOut),
        Obtained::Deadlock(deadlock) => Err(Error::Deadlock(deadlock)),
        Obtained::Ended(_) => Err(Error::Server { message: "unexpected conversion response to an acquire".to_owned() }),
    }
}

/// Acquires under a session that is alive. If the session ends first, returns [`Error::SessionLost`].
async fn under_session(
    core: &Arc<SessionCore>,
    spec: &AcquireSpec,
    wait: Wait,
    give_up: Option<Moment>,
) -> Result<Taken, Error> {
    let (lease, under) = (LeaseSpec::Session(core.id), Some(core.as_under()));
    let spec = AcquireSpec { lease, under, ..spec.clone() };
    if let Some(loss) = core.loss() {
        return Err(Error::SessionLost { loss });
    }
    // From here on, the news that a grant has ended can be faster than the grant.
    let _asking = core.tracked.asking();
    let obtained = tokio::select! {
        biased;
        obtained = obtain(&core.inner, &spec, wait, give_up, None) => obtained,
        loss = core.until_lost() => return Err(Error::SessionLost { loss }),
    };
    match obtained {
        Ok(obtained) => taken(obtained, |acquired| Hold::in_session(core.clone(), spec.namespace, acquired)),
        Err(error) if error.is_no_session() => {
            core.reported_gone().await;
            let loss = core.loss().unwrap_or(Loss::SessionEnded { reason: None });
            Err(Error::SessionLost { loss })
        }
        Err(error) => Err(error),
    }
}
