//! Upgrade and downgrade: a new grant replaces the old one, and the lock stays held.
//!
//! Dropping the future of a conversion cancels it. The lock then stays held under the old token, or under the new one
//! if the grant won the race with the cancellation. Until the outcome is known, the client neither uses nor releases
//! the lock.

use std::sync::Arc;

use leasehold_proto::v1;
use tokio::sync::watch;

use crate::api::guard::Guard;
use crate::clock::Clock;
use crate::connection::backoff::Backoff;
use crate::error::{Deadlock, Error};
use crate::hold::acquire::execute::{deadline_for_wait, execute_acquire};
use crate::hold::acquire::request::{
    AcquireOutcome, AcquireSpec, CancelOutcome, CancelState, CancelStateSender, LeaseSpec, Wait,
};
use crate::hold::guard_core::GuardCore;
use crate::hold::held_lease::ParentLease;
use crate::hold::session::InFlightRequest;
use crate::ids::Token;
use crate::loss::{Loss, reason_if_known};
use crate::mode::{Exclusive, GrantInfo, LockMode, LockSpec, Shared};
use crate::runtime::sleep;
use crate::types::BusyInfo;

/// Why a lock was not upgraded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpgradeFailure {
    /// The wait timed out.
    TimedOut,
    /// A try-upgrade found other holders.
    Busy(BusyInfo),
    /// Waiting would deadlock. Usually another holder is already waiting to upgrade, and is blocked by this one.
    Deadlock(Deadlock),
    /// The lock is no longer held.
    Lost(Loss),
    /// The request was rejected, or got no response.
    Failed(Error),
}

/// A lock that was not upgraded, with its guard.
#[derive(Debug)]
pub struct NotUpgraded {
    /// The lock, which is still shared. It has a new token if a late upgrade had to be undone.
    pub guard: Guard<Shared>,
    /// The reason why the upgrade failed.
    pub why: UpgradeFailure,
}

/// A lock that was not downgraded, with its guard.
#[derive(Debug)]
pub struct NotDowngraded {
    /// The lock, which is still exclusive, or lost.
    pub guard: Guard<Exclusive>,
    /// The reason why the downgrade failed.
    pub error: Error,
}

/// A pending upgrade of a shared lock to exclusive. If you drop the future of an attempt, the lock stays shared. If you
/// drop the `Upgrade`, the lock is released.
///
/// ```no_run
/// # use leasehold_client::{Client, Error, Wait};
/// # async fn example(client: Client, enough: tokio::sync::Notify) -> Result<(), Error> {
/// let shared = client.lock("catalogue").shared().acquire().await?;
/// let mut upgrade = shared.begin_upgrade();
/// tokio::select! {
///     outcome = upgrade.attempt(Wait::Forever) => if let Ok(exclusive) = outcome {
///         // … write …
///         exclusive.release().await?;
///     },
///     () = enough.notified() => {}
/// }
/// if let Some(shared) = upgrade.give_up().await {
///     // … keep reading …
///     shared.release().await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping the upgrade releases the lock"]
pub struct Upgrade {
    conversion: Conversion,
}

impl Upgrade {
    pub(crate) fn new(guard: Guard<Shared>) -> Self {
        Self { conversion: Conversion::new(guard.into_core(), LockMode::Exclusive) }
    }

    /// Tries to upgrade, or waits until the lock has no other holder. If you drop the future, the attempt is cancelled
    /// in the background. No further attempt is possible after a success.
    pub async fn attempt(&mut self, wait: Wait) -> Result<Guard<Exclusive>, UpgradeFailure> {
        self.conversion.run(wait).await.map(Guard::new)
    }

    /// Returns the shared lock, or `None` after a success. First waits for the outcome of any dropped attempt. If that
    /// attempt succeeded, it is undone by a downgrade, and the lock gets a new token.
    pub async fn give_up(mut self) -> Option<Guard<Shared>> {
        if let Some(token) = self.conversion.wait_for_pending_cancel().await {
            let exclusive = self.conversion.complete(token)?;
            return match downgrade(Guard::new(exclusive)).await {
                Ok(shared) => Some(shared),
                // The lock is lost, so its mode no longer matters. The guard reports the reason.
                Err(NotDowngraded { guard, .. }) => Some(Guard::new(guard.into_core())),
            };
        }
        self.conversion.take_core().map(Guard::new)
    }

    /// Makes one attempt, and returns the shared guard if it fails.
    pub(crate) async fn finish(mut self, wait: Wait) -> Result<Guard<Exclusive>, NotUpgraded> {
        let why = match self.attempt(wait).await {
            Ok(exclusive) => return Ok(exclusive),
            Err(why) => why,
        };
        match self.give_up().await {
            Some(guard) => Err(NotUpgraded { guard, why }),
            None => unreachable!("a failed upgrade keeps the shared lock"),
        }
    }
}

/// Retries the downgrade until it gets a response or the lock is lost.
pub(crate) async fn downgrade(guard: Guard<Exclusive>) -> Result<Guard<Shared>, NotDowngraded> {
    let mut conversion = Conversion::new(guard.into_core(), LockMode::Shared);
    let mut backoff = Backoff::new();
    let error = loop {
        match conversion.run(Wait::Try).await {
            Ok(core) => return Ok(Guard::new(core)),
            Err(UpgradeFailure::Failed(error)) if error.is_retryable() && !conversion.is_lost() => {
                tracing::debug!(%error, "retrying a downgrade");
                sleep(backoff.next_delay()).await;
            }
            Err(UpgradeFailure::Failed(error)) => break error,
            Err(UpgradeFailure::Lost(Loss::Ended { reason, .. })) => break Error::NotHeld { reason },
            Err(UpgradeFailure::Lost(loss)) => break Error::SessionLost { loss },
            Err(other) => break Error::server(format!("unexpected downgrade result {other:?}")),
        }
    };
    match conversion.take_core() {
        Some(core) => Err(NotDowngraded { guard: Guard::new(core), error }),
        None => unreachable!("a failed conversion keeps the lock"),
    }
}

/// A lock that is being converted from one grant to another.
#[derive(Debug)]
struct Conversion {
    /// `None` once the conversion has succeeded or `take_core` has been called.
    guard_core: Option<GuardCore>,
    target_mode: LockMode,
    cancel_tx: CancelStateSender,
    /// Cancellations are retried as long as this receiver exists.
    cancel_rx: watch::Receiver<CancelState>,
    /// Set from the first attempt on. Prevents the conversion event from being treated as a loss of the grant.
    in_flight_request: Option<InFlightRequest>,
}

impl Conversion {
    fn new(core: GuardCore, target_mode: LockMode) -> Self {
        let (cancel_tx, cancel_rx) = watch::channel(CancelState::Idle);
        Self { guard_core: Some(core), target_mode, cancel_tx: Arc::new(cancel_tx), cancel_rx, in_flight_request: None }
    }

    fn is_lost(&self) -> bool {
        self.guard_core.as_ref().is_none_or(|core| !core.is_held())
    }

    async fn run(&mut self, wait: Wait) -> Result<GuardCore, UpgradeFailure> {
        // An earlier attempt may have succeeded after its future was dropped.
        if let Some(token) = self.wait_for_pending_cancel().await {
            return self.complete(token).ok_or(UpgradeFailure::Failed(Error::Closed));
        }
        let Some(core) = &self.guard_core else {
            let problem = "this upgrade has already succeeded".to_owned();
            return Err(UpgradeFailure::Failed(Error::Options { field: "upgrade", problem }));
        };
        if let Some(loss) = core.loss() {
            return Err(UpgradeFailure::Lost(loss));
        }
        if self.in_flight_request.is_none() {
            self.in_flight_request = core.begin_conversion();
        }
        let spec = self.spec(core);
        let wait_deadline = deadline_for_wait(&core.inner, wait);
        let outcome = tokio::select! {
            biased;
            outcome = execute_acquire(&core.inner, &spec, wait, wait_deadline, Some(&self.cancel_tx)) => outcome,
            loss = core.grants.wait_until_lost() => return Err(UpgradeFailure::Lost(loss)),
        };
        match outcome {
            Ok(AcquireOutcome::Acquired(acquired)) => {
                self.complete(acquired.token).ok_or(UpgradeFailure::Failed(Error::Closed))
            }
            Ok(AcquireOutcome::Busy(busy)) => Err(UpgradeFailure::Busy(busy)),
            Ok(AcquireOutcome::TimedOut) => Err(UpgradeFailure::TimedOut),
            Ok(AcquireOutcome::Deadlock(deadlock)) => Err(UpgradeFailure::Deadlock(deadlock)),
            Ok(AcquireOutcome::GrantEnded(reason)) => Err(self.record_loss(reason)),
            Err(Error::NotHeld { reason }) => Err(self.record_loss(reason.unwrap_or_default())),
            Err(error) => match self.wait_for_pending_cancel().await {
                Some(token) => self.complete(token).ok_or(UpgradeFailure::Failed(Error::Closed)),
                None => Err(UpgradeFailure::Failed(error)),
            },
        }
    }

    fn spec(&self, core: &GuardCore) -> AcquireSpec {
        let grant = core.grants.first_grant();
        let locks = vec![LockSpec { name: grant.name.clone(), mode: self.target_mode }];
        // The actor is empty, because a conversion inherits the actor of its grant.
        let spec = AcquireSpec::new(core.namespace.clone(), locks, LeaseSpec::Convert(grant.token));
        AcquireSpec { parent_lease: Some(core.parent_lease()), ..spec }
    }

    /// Returns the lock under its new grant.
    fn complete(&mut self, token: Token) -> Option<GuardCore> {
        let core = self.guard_core.take()?;
        let name = core.grants.first_grant().name.clone();
        let converted = core.into_converted(GrantInfo { name, mode: self.target_mode, token });
        // Clear this only after the new grant is tracked, because the event that ends it may already have arrived.
        self.in_flight_request = None;
        self.cancel_tx.send_replace(CancelState::Idle);
        Some(converted)
    }

    /// Records that the cluster has ended the grant.
    fn record_loss(&self, reason: v1::LossReason) -> UpgradeFailure {
        let loss = Loss::Ended { reason: reason_if_known(reason), note: String::new() };
        let Some(core) = &self.guard_core else { return UpgradeFailure::Lost(loss) };
        core.grants.mark_lost(core.grants.first_grant().token, loss.clone());
        // The watch may already have reported the loss in more detail.
        UpgradeFailure::Lost(core.loss().unwrap_or(loss))
    }

    /// Waits until no cancellation is in flight. Returns the new token if the cancelled attempt had already converted
    /// the lock.
    async fn wait_for_pending_cancel(&mut self) -> Option<Token> {
        let core = self.guard_core.as_ref()?;
        let mut state = self.cancel_rx.clone();
        tokio::select! {
            biased;
            token = wait_for_cancel_outcome(&mut state) => token,
            _ = core.grants.wait_until_lost() => None,
        }
    }

    /// Returns the lock under its current grant. No request may be in flight, unless the lock is lost.
    fn take_core(&mut self) -> Option<GuardCore> {
        let (core, in_flight) = (self.guard_core.take()?, self.in_flight_request.take());
        let cancel_state = *self.cancel_tx.borrow();
        if !matches!(cancel_state, CancelState::Idle | CancelState::Cancelled(CancelOutcome::Cancelled)) {
            // The lock is lost locally, but the cluster may still have converted it if another client keeps the session
            // alive.
            let (inner, namespace) = (core.inner.clone(), core.namespace.clone());
            let (mut grant, parent_lease, mut cancel_state) =
                (core.grants.first_grant().clone(), core.parent_lease(), self.cancel_rx.clone());
            inner.spawner.clone().spawn_tracked(async move {
                let _in_flight = in_flight;
                if let Some(token) = wait_for_late_conversion(&mut cancel_state, &parent_lease, &inner.clock).await {
                    grant.token = token;
                    inner.release_with_retries(&namespace, &[grant], None, &parent_lease).await;
                }
            });
        }
        Some(core)
    }
}

/// Waits for a pending cancellation to finish. Returns the new token if the conversion had already been granted.
async fn wait_for_late_conversion(
    state: &mut watch::Receiver<CancelState>,
    parent_lease: &ParentLease,
    clock: &Clock,
) -> Option<Token> {
    tokio::select! {
        token = wait_for_cancel_outcome(state) => token,
        () = parent_lease.wait_until_ended(clock) => None,
    }
}

/// Waits until no cancellation is in flight. Returns the new token if the lock had already been converted.
async fn wait_for_cancel_outcome(state: &mut watch::Receiver<CancelState>) -> Option<Token> {
    match state.wait_for(|state| *state != CancelState::Cancelling).await.as_deref() {
        Ok(CancelState::Cancelled(CancelOutcome::AlreadyConverted(token))) => Some(*token),
        _ => None,
    }
}

impl Drop for Conversion {
    fn drop(&mut self) {
        if *self.cancel_tx.borrow() == CancelState::Idle {
            return;
        }
        let Some(mut core) = self.guard_core.take() else { return };
        // The lock must be released, whichever token it ends up being held under.
        core.detach();
        let (inner, mut cancel_rx, in_flight) =
            (core.inner.clone(), self.cancel_rx.clone(), self.in_flight_request.take());
        inner.spawner.clone().spawn_tracked(async move {
            let _in_flight = in_flight;
            let (mut grant, parent_lease) = (core.grants.first_grant().clone(), core.parent_lease());
            if let Some(token) = wait_for_late_conversion(&mut cancel_rx, &parent_lease, &core.inner.clock).await {
                grant.token = token;
            }
            core.inner.release_with_retries(&core.namespace, &[grant], None, &parent_lease).await;
        });
    }
}
