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

use leasehold_consensus::{SubmitError, SubmitOutcome};
use leasehold_state_machine::{
    ExclusiveHolder, HeldLock, HolderSummary, LogTime, Operation, Outcome, Release, Renew, RenewLease, RenewOutcome,
    Role,
};

use super::lease::renewal_results;
use super::read::elapsed_ms;
use super::release::{ReleaseTargets, resolve_release};
use super::{CallHandler, CallTiming};
use crate::auth::ClientContext;
use crate::error::CallError;
use crate::validate;

/// A call gives up after so many looks with a read barrier, because the lock goes from hand to hand.
pub(super) const COMPARE_ATTEMPTS_MAX: usize = 16;

/// What a command over compared tokens came to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CompareOutcome {
    /// It acted on all of them.
    Applied,
    /// It acted on none, because one of them is no longer current. Look again.
    Conflict,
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
pub(crate) enum UnlockOutcome {
    /// The owner held the lock, and has released it.
    Released,
    /// The lock is free.
    NotHeld,
    /// Another owner holds it, or several do.
    HeldByOther,
}

impl CallHandler {
    /// The holders of these locks at one moment, by the tables of this node. Linearizable after [`Calls::read_barrier`].
    ///
    /// `clock` is what the barrier returned. With it, the times left are those of that moment. The tables know only the
    /// time of their last entry.
    pub(crate) fn holder_summaries(
        &self,
        namespace: &str,
        names: &[String],
        clock: Option<LogTime>,
    ) -> Vec<HolderSummary> {
        let state = self.node.state();
        let passed = elapsed_ms(&state, clock);
        names.iter().map(|name| state.holder_summary(namespace, name).advanced_by(passed)).collect()
    }

    /// Makes the reads after it linearizable. Returns the leader's clock, if the leader told it. Gives up when the node
    /// lags so far that it refuses calls: another node answers sooner.
    pub(crate) async fn read_barrier(&self, time: CallTiming) -> Result<Option<LogTime>, CallError> {
        self.check_health()?;
        tokio::select! {
            biased;
            reached = self.node.read_barrier(time.deadline()) => Ok(reached?),
            refused = self.health.wait_until_rejecting() => Err(refused),
        }
    }

    /// Waits until this node has applied the writes that it has acknowledged. Reads after it are not linearizable.
    pub(crate) async fn wait_for_own_writes(&self, time: CallTiming) {
        tokio::select! {
            biased;
            () = self.node.wait_for_own_writes(time.deadline()) => {}
            // The next step of the call reports this.
            _ = self.health.wait_until_rejecting() => {}
        }
    }

    /// Releases all of these grants, or none if one of them is no longer current.
    pub(crate) async fn release_if_current(
        &self,
        namespace: &str,
        locks: Vec<HeldLock>,
        time: CallTiming,
        client: ClientContext,
    ) -> Result<CompareOutcome, CallError> {
        self.check_health()?;
        let all_or_nothing = locks.len() > 1;
        let grants = ReleaseTargets::new(&locks, &self.node.state());
        let release = Release { namespace: namespace.to_owned(), locks, all_or_nothing };
        let release = Operation::Release(release);
        let mut submitted = self.node.submit_as(client.principal, release, time.deadline()).await?;
        if matches!(submitted, SubmitOutcome::Ambiguous(_)) {
            submitted = Box::pin(self.fill_loss_reasons(&grants, Ok(submitted), time)).await?;
        }
        match resolve_release(submitted)? {
            Outcome::Released(released) => {
                let done = released.iter().all(|result| result.released);
                Ok(if done { CompareOutcome::Applied } else { CompareOutcome::Conflict })
            }
            Outcome::Refused(rejection) => Err(rejection.into()),
            _ => Err(CallError::UnexpectedOutcome { command: "Release" }),
        }
    }

    /// Sets the time left of the leases of these grants to exactly `ttl`. Changes none if a grant is no longer
    /// current, or was renewed since. A time below the least that a lease may have becomes that least.
    pub(crate) async fn renew_if_current(
        &self,
        holders: &[&ExclusiveHolder],
        ttl: NewTtl,
        time: CallTiming,
        client: ClientContext,
    ) -> Result<CompareOutcome, CallError> {
        self.check_health()?;
        let (NewTtl::Fixed(ttl_ms) | NewTtl::Derived(ttl_ms)) = ttl;
        let renewal =
            |held: &&ExclusiveHolder| RenewLease { lease: held.lease, ttl_ms: Some(ttl_ms), exact: Some(held.token) };
        let renew = || Renew { leases: holders.iter().map(renewal).collect(), all_or_nothing: holders.len() > 1 };
        let expected_renewal_counts = holders.iter().map(|held| held.renewal_count).collect();
        let renewed =
            match (self.renew_conditionally(client, renew(), expected_renewal_counts, time.deadline()).await?, ttl) {
                // Never `Changed`: the caller would evaluate its script again, although the first result may be applied.
                (SubmitOutcome::Ambiguous(_), NewTtl::Fixed(_)) => {
                    let renewed = Box::pin(self.retry_renewal(&renew(), time, client)).await?;
                    if renewed.iter().any(|result| matches!(result, RenewOutcome::Gone { .. })) {
                        return Err(SubmitError::OutcomeUnknown.into());
                    }
                    renewed
                }
                (submitted, _) => renewal_results(submitted.into_certain()?, holders.len())?,
            };
        if let Some(index) = renewed.iter().position(|result| *result == RenewOutcome::Denied) {
            return Err(self.not_owner_error(&client, holders[index].lease));
        }
        for result in &renewed {
            if let RenewOutcome::TtlOutOfRange { min_ms, max_ms } = result {
                if ttl_ms < *min_ms {
                    // Such a client is nearly done with the lock. A refusal would keep the lock until its lease runs
                    // out.
                    let min_ttl = match ttl {
                        NewTtl::Fixed(_) => NewTtl::Fixed(*min_ms),
                        NewTtl::Derived(_) => NewTtl::Derived(*min_ms),
                    };
                    return Box::pin(self.renew_if_current(holders, min_ttl, time, client)).await;
                }
                let problem = format!("{ttl_ms} is not between {min_ms} and {max_ms}");
                return Err(CallError::invalid("ttl_ms", problem));
            }
        }
        let done = renewed.iter().all(|result| matches!(result, RenewOutcome::Alive { .. }));
        Ok(if done { CompareOutcome::Applied } else { CompareOutcome::Conflict })
    }

    /// Releases a lock if `owner` holds it alone.
    pub(crate) async fn unlock_by_owner(
        &self,
        namespace: &str,
        name: &str,
        owner: &str,
        time: CallTiming,
        client: ClientContext,
    ) -> Result<UnlockOutcome, CallError> {
        self.check_health()?;
        validate::lock_name("name", name)?;
        if client.principal.is_some() {
            // Before the owner is compared: a right guess would be denied in other words than a wrong one.
            self.authorize(&client, Role::Read, namespace, time).await.map_err(|error| error.with_lock(Some(name)))?;
        }
        let names = [name.to_owned()];
        let is_owner =
            |summary: &HolderSummary| matches!(summary, HolderSummary::Exclusive(holder) if holder.owner == owner);
        if self.node.has_unapplied_writes() && !self.holder_summaries(namespace, &names, None).iter().any(is_owner) {
            Box::pin(self.wait_for_own_writes(time)).await;
        }
        for attempt in 0..=COMPARE_ATTEMPTS_MAX {
            if attempt > 0 {
                self.read_barrier(time).await?;
            }
            let outcome = match self.holder_summaries(namespace, &names, None).pop() {
                Some(HolderSummary::Exclusive(holder)) if holder.owner == owner => {
                    // If the client has gone, its connection drops this call now. Otherwise this would release a lock
                    // that the client took elsewhere when it had given up here.
                    tokio::task::yield_now().await;
                    let held = vec![HeldLock { name: name.to_owned(), token: holder.token }];
                    match self.release_if_current(namespace, held, time, client).await? {
                        CompareOutcome::Applied => return Ok(UnlockOutcome::Released),
                        CompareOutcome::Conflict => continue,
                    }
                }
                Some(HolderSummary::Exclusive(_) | HolderSummary::NonExclusive { .. }) => UnlockOutcome::HeldByOther,
                Some(HolderSummary::Free | HolderSummary::Delayed { .. }) | None => UnlockOutcome::NotHeld,
            };
            if attempt > 0 {
                // What its caller holds, the command lets it release. All else is told to those who may know it.
                client.check_role(&self.node.state(), Role::Read, namespace)?;
                return Ok(outcome);
            }
        }
        Err(CallError::TooManyConflicts { attempts: COMPARE_ATTEMPTS_MAX })
    }
}
