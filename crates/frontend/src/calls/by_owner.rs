//! Calls of clients that know locks by owner, and no tokens: those of Dapr and Redis (M61).
//!
//! A call first reads the owner of the lock from the tables of this node, and compares it. Then one command names
//! the token that was compared, or several tokens, all or nothing. An owner never changes under a token. So a command
//! that finds the token current acts on exactly what was compared, however old the look was.
//!
//! That is why a look before such a command needs no round to the leader, and an unlock costs as much as one by token.
//! Where no command follows (the lock is not held, or held by another owner), the call looks again after a read
//! barrier. If a token is no longer current, it looks again, too. A follower that has not applied its own writes yet
//! waits for those first, which usually saves the barrier.

use leasehold_consensus::{SubmitError, Submitted};
use leasehold_state_machine::{
    HeldLock, Holding, LogTime, Occupant, Operation, Outcome, Release, Renew, RenewLease, Renewed, Role,
};

use super::lease::renewals;
use super::read::passed;
use super::release::{GrantsToEnd, resolve_release};
use super::{CallTime, Calls};
use crate::auth::Caller;
use crate::error::CallError;
use crate::validate;

/// A call gives up after so many looks with a read barrier, because the lock goes from hand to hand.
pub(super) const LOOKS_MAX: usize = 16;

/// What a command over compared tokens came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CompareOutcome {
    /// It acted on all of them.
    Done,
    /// It acted on none, because one of them is no longer current. Look again.
    Changed,
}

/// The new TTL of a renewal by owner, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewTtl {
    /// Independent of the remaining time, so the renewal can be repeated.
    Fixed(u64),
    /// Depends on the remaining time. Repeating the renewal could undo a concurrent one, and computing the TTL again
    /// could add to it twice.
    Derived(u64),
}

/// What an unlock by owner came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unlocked {
    /// The owner held the lock, and has released it.
    Released,
    /// The lock is free.
    NotHeld,
    /// Another owner holds it, or several do.
    HeldByOther,
}

impl Calls {
    /// The holders of these locks at one moment, by the tables of this node. Linearizable after [`Calls::barrier`].
    ///
    /// `clock` is what the barrier returned. With it, the times left are those of that moment. The tables know only the
    /// time of their last entry.
    pub(crate) fn occupants(&self, namespace: &str, names: &[String], clock: Option<LogTime>) -> Vec<Occupant> {
        let state = self.node.state();
        let passed = passed(&state, clock);
        names.iter().map(|name| state.occupant(namespace, name).later(passed)).collect()
    }

    /// Makes the reads after it linearizable. Returns the leader's clock, if the leader told it. Gives up when the node
    /// lags so far that it refuses calls: another node answers sooner.
    pub(crate) async fn barrier(&self, time: CallTime) -> Result<Option<LogTime>, CallError> {
        self.check_health()?;
        tokio::select! {
            biased;
            reached = self.node.read_barrier(time.deadline()) => Ok(reached?),
            refused = self.health.refused() => Err(refused),
        }
    }

    /// Waits until this node has applied the writes that it has acknowledged. Reads after it are not linearizable.
    pub(crate) async fn await_own_writes(&self, time: CallTime) {
        tokio::select! {
            biased;
            () = self.node.await_own_writes(time.deadline()) => {}
            // The next step of the call reports this.
            _ = self.health.refused() => {}
        }
    }

    /// Releases all of these grants, or none if one of them is no longer current.
    pub(crate) async fn release_if_current(
        &self,
        namespace: &str,
        locks: Vec<HeldLock>,
        time: CallTime,
        caller: Caller,
    ) -> Result<CompareOutcome, CallError> {
        self.check_health()?;
        let all_or_nothing = locks.len() > 1;
        let grants = GrantsToEnd::new(&locks, &self.node.state());
        let release = Release { namespace: namespace.to_owned(), locks, all_or_nothing };
        let release = Operation::Release(release);
        let mut submitted = self.node.submit_for(caller.principal, release, time.deadline()).await?;
        if matches!(submitted, Submitted::Ambiguous(_)) {
            submitted = Box::pin(self.explain(&grants, Ok(submitted), time)).await?;
        }
        match resolve_release(submitted)? {
            Outcome::Released(released) => {
                let done = released.iter().all(|one| one.released);
                Ok(if done { CompareOutcome::Done } else { CompareOutcome::Changed })
            }
            Outcome::Refused(refusal) => Err(refusal.into()),
            _ => Err(CallError::ForeignOutcome { command: "Release" }),
        }
    }

    /// Sets the time left of the leases of these grants to exactly `ttl`. Changes none if a grant is no longer
    /// current, or was renewed since. A time below the least that a lease may have becomes that least.
    pub(crate) async fn renew_if_current(
        &self,
        holdings: &[&Holding],
        ttl: NewTtl,
        time: CallTime,
        caller: Caller,
    ) -> Result<CompareOutcome, CallError> {
        self.check_health()?;
        let (NewTtl::Fixed(ttl_ms) | NewTtl::Derived(ttl_ms)) = ttl;
        let renewal = |held: &&Holding| RenewLease { lease: held.lease, ttl_ms: Some(ttl_ms), exact: Some(held.token) };
        let renew = || Renew { leases: holdings.iter().map(renewal).collect(), all_or_nothing: holdings.len() > 1 };
        let seen = holdings.iter().map(|held| held.renewals).collect();
        let renewed = match (self.renew_seen(caller, renew(), seen, time.deadline()).await?, ttl) {
            // Never `Changed`: the caller would evaluate its script again, although the first result may be applied.
            (Submitted::Ambiguous(_), NewTtl::Fixed(_)) => {
                let renewed = Box::pin(self.repeat_renewal(&renew(), time, caller)).await?;
                if renewed.iter().any(|one| matches!(one, Renewed::Gone { .. })) {
                    return Err(SubmitError::FateUnknown.into());
                }
                renewed
            }
            (submitted, _) => renewals(submitted.certain()?, holdings.len())?,
        };
        if let Some(at) = renewed.iter().position(|one| *one == Renewed::Denied) {
            return Err(self.not_owner(&caller, holdings[at].lease));
        }
        for one in &renewed {
            if let Renewed::TtlOutOfRange { min_ms, max_ms } = one {
                if ttl_ms < *min_ms {
                    // Such a client is nearly done with the lock. A refusal would keep the lock until its lease runs
                    // out.
                    let least = match ttl {
                        NewTtl::Fixed(_) => NewTtl::Fixed(*min_ms),
                        NewTtl::Derived(_) => NewTtl::Derived(*min_ms),
                    };
                    return Box::pin(self.renew_if_current(holdings, least, time, caller)).await;
                }
                let problem = format!("{ttl_ms} is not between {min_ms} and {max_ms}");
                return Err(CallError::invalid("ttl_ms", problem));
            }
        }
        let done = renewed.iter().all(|one| matches!(one, Renewed::Alive { .. }));
        Ok(if done { CompareOutcome::Done } else { CompareOutcome::Changed })
    }

    /// Releases a lock if `owner` holds it alone.
    pub(crate) async fn unlock_by_owner(
        &self,
        namespace: &str,
        name: &str,
        owner: &str,
        time: CallTime,
        caller: Caller,
    ) -> Result<Unlocked, CallError> {
        self.check_health()?;
        validate::lock_name("name", name)?;
        if caller.principal.is_some() {
            // Before the owner is compared: a right guess would be denied in other words than a wrong one.
            self.authorize(&caller, Role::Read, namespace, time).await.map_err(|error| error.for_lock(Some(name)))?;
        }
        let names = [name.to_owned()];
        let is_owner = |occupant: &Occupant| matches!(occupant, Occupant::One(holding) if holding.owner == owner);
        if self.node.lags_own_writes() && !self.occupants(namespace, &names, None).iter().any(is_owner) {
            Box::pin(self.await_own_writes(time)).await;
        }
        for look in 0..=LOOKS_MAX {
            if look > 0 {
                self.barrier(time).await?;
            }
            let unlocked = match self.occupants(namespace, &names, None).pop() {
                Some(Occupant::One(holding)) if holding.owner == owner => {
                    // If the client has gone, its connection drops this call now. Otherwise this would release a lock
                    // that the client took elsewhere when it had given up here.
                    tokio::task::yield_now().await;
                    let held = vec![HeldLock { name: name.to_owned(), token: holding.token }];
                    match self.release_if_current(namespace, held, time, caller).await? {
                        CompareOutcome::Done => return Ok(Unlocked::Released),
                        CompareOutcome::Changed => continue,
                    }
                }
                Some(Occupant::One(_) | Occupant::Several { .. }) => Unlocked::HeldByOther,
                Some(Occupant::Nobody | Occupant::Delayed { .. }) | None => Unlocked::NotHeld,
            };
            if look > 0 {
                // What its caller holds, the command lets it release. All else is told to those who may know it.
                caller.check(&self.node.state(), Role::Read, namespace)?;
                return Ok(unlocked);
            }
        }
        Err(CallError::Moving { looks: LOOKS_MAX })
    }
}
