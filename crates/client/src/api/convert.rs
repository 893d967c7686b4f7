//! Upgrade and downgrade: a new grant replaces the old one, and the lock stays held.
//!
//! A conversion is cancelled when its future is dropped. The lock then stays held under the old token, or under the new
//! one if the grant was faster than the cancel. Until the client knows which, it neither uses the lock nor gives it
//! back.

use std::sync::Arc;

use leasehold_proto::v1;
use tokio::sync::watch;

use crate::acquire::obtain::{give_up_at, obtain};
use crate::acquire::request::{AcquireSpec, CancelledAs, Fate, FateSender, LeaseSpec, Obtained, Wait};
use crate::api::guard::Guard;
use crate::clock::Clock;
use crate::error::{Deadlock, Error};
use crate::ids::Token;
use crate::lease::held_lease::UnderLease;
use crate::lease::hold::Hold;
use crate::lease::session::Asking;
use crate::loss::{Loss, remembered};
use crate::mode::{Exclusive, GrantInfo, LockMode, LockSpec, Shared};
use crate::runtime::sleep;
use crate::types::HeldInfo;
use crate::wire::backoff::Backoff;

/// Why a lock was not upgraded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UpgradeFailure {
    /// The wait timed out.
    TimedOut,
    /// A try-upgrade found other holders.
    Held(HeldInfo),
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
    /// Why it was not upgraded.
    pub why: UpgradeFailure,
}

/// A lock that was not downgraded, with its guard.
#[derive(Debug)]
pub struct NotDowngraded {
    /// The lock, which is still exclusive, or lost.
    pub guard: Guard<Exclusive>,
    /// Why it was not downgraded.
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
        Self { conversion: Conversion::new(guard.into_hold(), LockMode::Exclusive) }
    }

    /// Tries to upgrade, or waits until the lock has no other holder. If you drop the future, the attempt is cancelled
    /// in the background. No further attempt is possible after a success.
    pub async fn attempt(&mut self, wait: Wait) -> Result<Guard<Exclusive>, UpgradeFailure> {
        self.conversion.run(wait).await.map(Guard::new)
    }

    /// Returns the shared lock, or `None` after a success. First waits for the outcome of any dropped attempt. If that
    /// attempt succeeded, it is undone by a downgrade, and the lock gets a new token.
    pub async fn give_up(mut self) -> Option<Guard<Shared>> {
        if let Some(token) = self.conversion.settled().await {
            let exclusive = self.conversion.converted(token)?;
            return match downgrade(Guard::new(exclusive)).await {
                Ok(shared) => Some(shared),
                // The lock is lost, and its guard says why. How it was held does not matter any more.
                Err(NotDowngraded { guard, .. }) => Some(Guard::new(guard.into_hold())),
            };
        }
        self.conversion.take().map(Guard::new)
    }

    /// Makes one attempt. If that fails, the shared lock comes back.
    pub(crate) async fn finish(mut self, wait: Wait) -> Result<Guard<Exclusive>, NotUpgraded> {
        let why = match self.attempt(wait).await {
            Ok(exclusive) => return Ok(exclusive),
            Err(why) => why,
        };
        match self.give_up().await {
            Some(guard) => Err(NotUpgraded { guard, why }),
            None => unreachable!("an attempt that failed leaves the shared lock"),
        }
    }
}

/// Repeats the downgrade until it is answered or the lock is lost.
pub(crate) async fn downgrade(guard: Guard<Exclusive>) -> Result<Guard<Shared>, NotDowngraded> {
    let mut conversion = Conversion::new(guard.into_hold(), LockMode::Shared);
    let mut backoff = Backoff::new();
    let error = loop {
        match conversion.run(Wait::Try).await {
            Ok(hold) => return Ok(Guard::new(hold)),
            Err(UpgradeFailure::Failed(error)) if error.is_retryable() && !conversion.is_lost() => {
                tracing::debug!(%error, "retrying a downgrade");
                sleep(backoff.step()).await;
            }
            Err(UpgradeFailure::Failed(error)) => break error,
            Err(UpgradeFailure::Lost(Loss::Ended { reason, .. })) => break Error::NotHeld { reason },
            Err(UpgradeFailure::Lost(loss)) => break Error::SessionLost { loss },
            Err(other) => break Error::Server { message: format!("unexpected downgrade result {other:?}") },
        }
    };
    match conversion.take() {
        Some(hold) => Err(NotDowngraded { guard: Guard::new(hold), error }),
        None => unreachable!("a conversion that failed leaves the lock"),
    }
}

/// A lock on its way from one grant to another.
#[derive(Debug)]
struct Conversion {
    /// `None` once the conversion has succeeded, or the lock was taken back.
    hold: Option<Hold>,
    to: LockMode,
    fate: FateSender,
    /// While this receiver is there, cancels are repeated.
    listening: watch::Receiver<Fate>,
    /// There from the first attempt on. It keeps the conversion of the grant from being taken for a loss.
    asking: Option<Asking>,
}

impl Conversion {
    fn new(hold: Hold, to: LockMode) -> Self {
        let (fate, listening) = watch::channel(Fate::Settled);
        Self { hold: Some(hold), to, fate: Arc::new(fate), listening, asking: None }
    }

    fn is_lost(&self) -> bool {
        self.hold.as_ref().is_none_or(|hold| !hold.is_held())
    }

    async fn run(&mut self, wait: Wait) -> Result<Hold, UpgradeFailure> {
        // An earlier attempt may have succeeded after its future was dropped.
        if let Some(token) = self.settled().await {
            return self.converted(token).ok_or(UpgradeFailure::Failed(Error::Closed));
        }
        let Some(hold) = &self.hold else {
            let problem = "this upgrade has already succeeded".to_owned();
            return Err(UpgradeFailure::Failed(Error::Options { field: "upgrade", problem }));
        };
        if let Some(loss) = hold.loss() {
            return Err(UpgradeFailure::Lost(loss));
        }
        if self.asking.is_none() {
            self.asking = hold.converting();
        }
        let spec = self.spec(hold);
        let give_up = give_up_at(&hold.inner, wait);
        let obtained = tokio::select! {
            biased;
            obtained = obtain(&hold.inner, &spec, wait, give_up, Some(&self.fate)) => obtained,
            loss = hold.grants.until_lost() => return Err(UpgradeFailure::Lost(loss)),
        };
        match obtained {
            Ok(Obtained::Acquired(acquired)) => {
                self.converted(acquired.token).ok_or(UpgradeFailure::Failed(Error::Closed))
            }
            Ok(Obtained::Held(held)) => Err(UpgradeFailure::Held(held)),
            Ok(Obtained::TimedOut) => Err(UpgradeFailure::TimedOut),
            Ok(Obtained::Deadlock(deadlock)) => Err(UpgradeFailure::Deadlock(deadlock)),
            Ok(Obtained::Ended(reason)) => Err(self.lost(reason)),
            Err(Error::NotHeld { reason }) => Err(self.lost(reason.unwrap_or_default())),
            Err(error) => match self.settled().await {
                Some(token) => self.converted(token).ok_or(UpgradeFailure::Failed(Error::Closed)),
                None => Err(UpgradeFailure::Failed(error)),
            },
        }
    }

    fn spec(&self, hold: &Hold) -> AcquireSpec {
        let grant = hold.grants.first();
        AcquireSpec {
            namespace: hold.namespace.clone(),
            locks: vec![LockSpec { name: grant.name.clone(), mode: self.to }],
            owner: String::new(),
            metadata: String::new(),
            lease: LeaseSpec::Convert(grant.token),
            // A convert keeps the actor of its grant.
            actor: String::new(),
            lock_delay_ms: 0,
            value: Vec::new(),
            under: Some(hold.under()),
        }
    }

    /// Returns the lock under its new grant.
    fn converted(&mut self, token: Token) -> Option<Hold> {
        let hold = self.hold.take()?;
        let name = hold.grants.first().name.clone();
        let converted = hold.converted(GrantInfo { name, mode: self.to, token });
        // Only now that the new grant is watched: the news of its end may have come before.
        self.asking = None;
        self.fate.send_replace(Fate::Settled);
        Some(converted)
    }

    /// Notes that the cluster has ended the grant.
    fn lost(&self, reason: v1::LossReason) -> UpgradeFailure {
        let loss = Loss::Ended { reason: remembered(reason), note: String::new() };
        let Some(hold) = &self.hold else { return UpgradeFailure::Lost(loss) };
        hold.grants.lose(hold.grants.first().token, loss.clone());
        // The watch may have said more about it.
        UpgradeFailure::Lost(hold.loss().unwrap_or(loss))
    }

    /// Waits until no request is under way. Returns the token if one of them has converted the lock.
    async fn settled(&mut self) -> Option<Token> {
        let hold = self.hold.as_ref()?;
        let mut fate = self.listening.clone();
        let over = async {
            match fate.wait_for(|fate| *fate != Fate::Cancelling).await.as_deref() {
                Ok(Fate::Cancelled(cancelled)) => Some(*cancelled),
                Ok(Fate::Settled | Fate::Cancelling) | Err(_) => None,
            }
        };
        let cancelled = tokio::select! {
            biased;
            cancelled = over => cancelled,
            _ = hold.grants.until_lost() => None,
        };
        match cancelled {
            Some(CancelledAs::Kept(token)) => Some(token),
            Some(CancelledAs::Gone) | None => None,
        }
    }

    /// Returns the lock as it is held. No request may be under way, unless the lock is lost.
    fn take(&mut self) -> Option<Hold> {
        let (hold, asking) = (self.hold.take()?, self.asking.take());
        let fate = *self.fate.borrow();
        if !matches!(fate, Fate::Settled | Fate::Cancelled(CancelledAs::Gone)) {
            // The lock is lost here. The cluster may have converted it all the same, while another client keeps its
            // session alive.
            let (inner, namespace) = (hold.inner.clone(), hold.namespace.clone());
            let (mut grant, under, mut fate) = (hold.grants.first().clone(), hold.under(), self.listening.clone());
            inner.spawner.clone().spawn_errand(async move {
                let _asking = asking;
                if let Some(token) = late_token(&mut fate, &under, &inner.clock).await {
                    grant.token = token;
                    inner.give_back(&namespace, &[grant], &under).await;
                }
            });
        }
        Some(hold)
    }
}

/// Waits until a request that is being cancelled is over. Returns the token if it has converted the lock all the same.
async fn late_token(fate: &mut watch::Receiver<Fate>, under: &UnderLease, clock: &Clock) -> Option<Token> {
    let over = tokio::select! {
        over = fate.wait_for(|fate| *fate != Fate::Cancelling) => over.as_deref().ok().copied(),
        () = under.has_ended(clock) => None,
    };
    match over {
        Some(Fate::Cancelled(CancelledAs::Kept(token))) => Some(token),
        _ => None,
    }
}

impl Drop for Conversion {
    fn drop(&mut self) {
        if *self.fate.borrow() == Fate::Settled {
            return;
        }
        let Some(mut hold) = self.hold.take() else { return };
        // The caller wants the lock given back, whichever token it is held under.
        hold.abandon();
        let (inner, mut fate, asking) = (hold.inner.clone(), self.listening.clone(), self.asking.take());
        inner.spawner.clone().spawn_errand(async move {
            let _asking = asking;
            let (mut grant, under) = (hold.grants.first().clone(), hold.under());
            if let Some(token) = late_token(&mut fate, &under, &hold.inner.clock).await {
                grant.token = token;
            }
            hold.inner.give_back(&hold.namespace, &[grant], &under).await;
        });
    }
}
