//! Calls for Dapr and Redis clients, which identify grants by owner instead of by fencing token (M61).
//!
//! A call first reads the lock's owner from the local state and compares it with the owner in the request. It then
//! submits one command with the token that it read, or with several tokens as an all-or-nothing command. The owner of a
//! token never changes, so if the token is still current, the command acts on exactly the grant that was compared,
//! however stale the read was.
//!
//! That read therefore needs no round trip to the leader, and an unlock by owner costs the same as one by token. If no
//! command follows (the lock is free or has another owner), or if a token is no longer current, the call reads again
//! after a read barrier. A follower first waits until it has applied its own writes, which usually avoids the barrier.
//!
//! Only a command that finds its token current confirms the read. A resent release that finds the token already
//! released confirms nothing: either its first attempt released the token, or an earlier unlock did, and the owner may
//! hold the lock again under a token that this node had not seen. Its outcome is therefore unknown.

mod hold_counts;

use leasehold_consensus::{SubmitError, SubmitOutcome};
use leasehold_state_machine::{
    ExclusiveHolder, HeldLock, HolderSummary, LogTime, LossReason, Operation, Outcome, Release, Renew, RenewLease,
    RenewOutcome, Role, StateMachine,
};

use super::LockCalls;
use super::lease::renewal_results;
use super::release::ReleaseTargets;
use crate::auth::ClientContext;
use crate::calls::context::{CallTiming, state_lag_ms};
use crate::error::{CallError, CallResult};
use crate::validate;

/// Maximum number of attempts with a read barrier before a call gives up on a lock that keeps changing hands.
pub(super) const CAS_ATTEMPTS_MAX: usize = 16;

/// The result of a command that is conditional on its tokens being current.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CasOutcome {
    /// The command was applied to all tokens.
    Applied,
    /// The command had no effect because a token is no longer current. Read again and retry.
    Conflict,
}

/// The new TTL of a renewal by owner, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NewTtl {
    /// Independent of the remaining time, so the renewal can be repeated.
    Fixed(u64),
    /// Computed from the remaining time, so the renewal cannot be repeated. Resending the same TTL could undo a
    /// concurrent renewal, and recomputing it could extend the lease twice.
    FromRemaining(u64),
}

/// The result of an unlock by owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnlockOutcome {
    /// The owner held the lock, and it is now released.
    Released,
    /// The lock is free.
    NotHeld,
    /// The lock is held by another owner, or has several holders.
    HeldByOther,
}

/// Like [`LockCalls::holder_summaries`], for a caller that has the state's read guard.
pub(crate) fn holder_summaries(
    state: &StateMachine,
    namespace: &str,
    names: &[String],
    clock: Option<LogTime>,
) -> Vec<HolderSummary> {
    let elapsed = state_lag_ms(state, clock);
    names.iter().map(|name| state.holder_summary(namespace, name).advanced_by(elapsed)).collect()
}

impl LockCalls {
    /// Returns the holders of these locks from one consistent read of the local state. Linearizable after
    /// `CallContext::read_barrier`.
    ///
    /// Pass the barrier's result as `clock` to get remaining TTLs as of that time. Otherwise they are relative to the
    /// last applied entry.
    pub(crate) fn holder_summaries(
        &self,
        namespace: &str,
        names: &[String],
        clock: Option<LogTime>,
    ) -> Vec<HolderSummary> {
        holder_summaries(&self.context.state(), namespace, names, clock)
    }

    /// Releases all of these grants, or none if one of them is no longer current.
    pub(crate) async fn release_if_current(
        &self,
        namespace: &str,
        locks: Vec<HeldLock>,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<CasOutcome> {
        self.context.check_health()?;
        let all_or_nothing = locks.len() > 1;
        let targets = ReleaseTargets::new(&locks, &self.context.state());
        let release = Release { namespace: namespace.to_owned(), locks, all_or_nothing, exit_status: None };
        let release = Operation::Release(release);
        let mut submitted = self.context.submit_audited(&client, release, time.deadline()).await?;
        if matches!(submitted, SubmitOutcome::Ambiguous(_)) {
            submitted = Box::pin(self.fill_loss_reasons(&targets, Ok(submitted), time)).await?;
        }
        let outcome = match submitted {
            // An earlier attempt would have released all grants.
            SubmitOutcome::Ambiguous(Outcome::Released(locks))
                if locks.iter().any(|lock| lock.reason != Some(LossReason::Released)) =>
            {
                return Ok(CasOutcome::Conflict);
            }
            submitted => submitted.into_certain()?,
        };
        match outcome {
            Outcome::Released(released) => {
                let done = released.iter().all(|result| result.released);
                Ok(if done { CasOutcome::Applied } else { CasOutcome::Conflict })
            }
            other => Err(CallError::from_outcome(other, "Release")),
        }
    }

    /// Sets the remaining TTL of these grants' leases to exactly `ttl`. Changes nothing if any grant is no longer
    /// current or has been renewed since it was read. A TTL below the minimum is raised to the minimum.
    pub(crate) async fn renew_if_current(
        &self,
        holders: &[&ExclusiveHolder],
        ttl: NewTtl,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<CasOutcome> {
        self.context.check_health()?;
        let (NewTtl::Fixed(ttl_ms) | NewTtl::FromRemaining(ttl_ms)) = ttl;
        let renewal = |held: &&ExclusiveHolder| RenewLease {
            lease: held.lease,
            ttl_ms: Some(ttl_ms),
            exact_for_token: Some(held.token),
        };
        let renew = || Renew { leases: holders.iter().map(renewal).collect(), all_or_nothing: holders.len() > 1 };
        let expected_renewal_counts = holders.iter().map(|held| held.renewal_count).collect();
        let renewed = match (
            self.submit_conditional_renew(client, renew(), expected_renewal_counts, time.deadline()).await?,
            ttl,
        ) {
            // Never return `Conflict` here: the Redis API would rerun its script although the first result may have
            // been applied.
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
                    // A TTL this short means that the client is almost done with the lock. Rejecting the renewal would
                    // leave the lock held for the rest of its old TTL.
                    let min_ttl = match ttl {
                        NewTtl::Fixed(_) => NewTtl::Fixed(*min_ms),
                        NewTtl::FromRemaining(_) => NewTtl::FromRemaining(*min_ms),
                    };
                    return Box::pin(self.renew_if_current(holders, min_ttl, time, client)).await;
                }
                let problem = format!("{ttl_ms} is not between {min_ms} and {max_ms}");
                return Err(CallError::invalid("ttl_ms", problem));
            }
        }
        let done = renewed.iter().all(|result| matches!(result, RenewOutcome::Alive { .. }));
        Ok(if done { CasOutcome::Applied } else { CasOutcome::Conflict })
    }

    /// Releases a lock if `owner` is its only holder.
    pub(crate) async fn unlock_by_owner(
        &self,
        namespace: &str,
        name: &str,
        owner: &str,
        time: CallTiming,
        client: ClientContext,
    ) -> CallResult<UnlockOutcome> {
        self.context.check_health()?;
        validate::lock_name("name", name)?;
        if client.principal.is_some() {
            // Authorize before comparing the owner. Otherwise the error would reveal whether a guessed owner is
            // correct.
            self.context
                .authorize(&client, Role::Read, namespace, time)
                .await
                .map_err(|error| error.with_lock(Some(name)))?;
        }
        self.statistics.count_call(&self.context.state(), &client, Role::Use, namespace, [name]);
        let names = [name.to_owned()];
        let is_owner =
            |summary: &HolderSummary| matches!(summary, HolderSummary::Exclusive(holder) if holder.owner == owner);
        if self.context.node().has_unapplied_writes()
            && !self.holder_summaries(namespace, &names, None).iter().any(is_owner)
        {
            Box::pin(self.context.wait_for_own_writes(time)).await;
        }
        for attempt in 0..=CAS_ATTEMPTS_MAX {
            if attempt > 0 {
                self.context.read_barrier(time).await?;
            }
            let outcome = match self.holder_summaries(namespace, &names, None).pop() {
                Some(HolderSummary::Exclusive(holder)) if holder.owner == owner => {
                    // Yield so that the connection can drop this call if the client has disconnected. Otherwise the
                    // call could release a lock that the client has since reacquired through another node.
                    tokio::task::yield_now().await;
                    let held = vec![HeldLock { name: name.to_owned(), token: holder.token }];
                    match self.release_if_current(namespace, held, time, client).await? {
                        CasOutcome::Applied => return Ok(UnlockOutcome::Released),
                        CasOutcome::Conflict => continue,
                    }
                }
                Some(HolderSummary::Exclusive(_) | HolderSummary::NonExclusive { .. }) => UnlockOutcome::HeldByOther,
                Some(HolderSummary::Free | HolderSummary::Delayed { .. }) | None => UnlockOutcome::NotHeld,
            };
            if attempt > 0 {
                // A release is authorized when it is applied. The other outcomes reveal the state of the lock, so they
                // require read access.
                client.check_role(&self.context.state(), Role::Read, namespace)?;
                return Ok(outcome);
            }
        }
        Err(CallError::TooManyConflicts { attempts: CAS_ATTEMPTS_MAX })
    }
}
