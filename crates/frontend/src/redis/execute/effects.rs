//! Submits the log command for an effect.

use std::borrow::Cow;

use leasehold_consensus::SubmitError;
use leasehold_platform::random;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_redis_semantics::names::{self, encode_hold_count};
use leasehold_redis_semantics::{CountChange, Effect, Evaluation, NewLatch, OWN_CONNECTION_HINT};
use leasehold_state_machine::{DeleteLatch, GrantChange, HeldLock, SetLatch, UpdateGrant};
use rand::RngExt;

use super::CommandContext;
use super::snapshot::{LockSnapshot, hold_count};
use crate::calls::locks::{CancelGuard, CasOutcome, NewTtl};
use crate::error::CallError;
use crate::redis::errors::{CommandError, Result};
use crate::redis::policy;
use crate::redis::policy::WaivedKeys;
use crate::redis::server::RedisServer;

/// The outcome of the log command for an effect.
pub(super) enum EffectOutcome {
    Applied,
    Acquired(Vec<v1::Grant>, Option<CancelGuard>),
    /// The command had no effect, because the locks changed after they were read.
    Conflict,
    /// The command had no effect, because this lock is free but reserved for its queued waiters.
    ReservedForWaiters(String),
}

pub(super) struct Execution<'a> {
    pub(super) server: &'a RedisServer,
    pub(super) context: &'a CommandContext<'a>,
    pub(super) lock_names: Vec<String>,
}

impl Execution<'_> {
    /// Submits the log command for an effect. If the read may have been stale, a rejection is reported as `Conflict`,
    /// so that the caller re-reads and retries.
    pub(super) async fn submit_effect(
        &self,
        locks: &LockSnapshot,
        evaluation: &Evaluation,
        is_fresh: bool,
    ) -> Result<EffectOutcome> {
        let new_ttl = if evaluation.depends_on_ttl { NewTtl::FromRemaining } else { NewTtl::Fixed };
        let (effect, without_ttl) = match self.resolve_infinite_ttl(locks, &evaluation.effect) {
            Err(_) if !is_fresh => return Ok(EffectOutcome::Conflict),
            effect => effect?,
        };
        let waived = match policy::enforce_owner_check(&effect, self.server.options()) {
            Err(_) if !is_fresh => return Ok(EffectOutcome::Conflict),
            waived => waived?,
        };
        let outcome = match &*effect {
            Effect::None => EffectOutcome::Applied,
            Effect::Acquire { keys, value, ttl_ms, hold_count } => {
                return Box::pin(self.acquire(keys, &names::value_to_owner(value), *ttl_ms, *hold_count, is_fresh))
                    .await;
            }
            Effect::Extend { keys, ttl_ms, .. } => match self.extend(locks, keys, new_ttl(*ttl_ms), is_fresh).await {
                Err(CommandError::Rejected(_)) if !is_fresh => EffectOutcome::Conflict,
                outcome => outcome?,
            },
            Effect::Release { keys, .. } => self.release(locks, keys).await?,
            Effect::Recount { key, change, latch } => Box::pin(self.recount(locks, *key, *change, *latch)).await?,
            Effect::DeleteLatch { key } => {
                let &CommandContext { account, identity, timing, .. } = self.context;
                let latch = DeleteLatch { namespace: account.namespace.clone(), name: self.lock_names[*key].clone() };
                Box::pin(self.server.locks.delete_latch(latch, timing, identity)).await?;
                EffectOutcome::Applied
            }
        };
        if matches!(outcome, EffectOutcome::Applied) {
            for (waiver, keys) in without_ttl.into_iter().chain(waived) {
                for key in keys {
                    let holder = locks.holder(*key)?;
                    policy::audit_waiver(waiver, self.context, &self.lock_names[*key], holder.token.0, &holder.owner);
                }
            }
        }
        Ok(outcome)
    }

    /// Replaces an infinite TTL in an effect with the TTL that the policy specifies. Also returns the policy waiver, if
    /// any.
    fn resolve_infinite_ttl<'e>(
        &self,
        locks: &LockSnapshot,
        effect: &'e Effect,
    ) -> Result<(Cow<'e, Effect>, WaivedKeys<'e>)> {
        let Effect::Extend { keys, ttl_ms: Effect::INFINITE_TTL_MS, unchecked_keys } = effect else {
            return Ok((Cow::Borrowed(effect), None));
        };
        let limits = self.server.call_context.limits(&self.context.account.namespace);
        let (ttl_ms, waived) = policy::resolve_ttl(None, self.server.options(), &limits)?;
        let mut shortened = Vec::new();
        for key in unchecked_keys {
            if locks.holder(*key)?.left_ms > ttl_ms {
                shortened.push(*key);
            }
        }
        let effect = Effect::Extend { keys: keys.clone(), ttl_ms, unchecked_keys: shortened };
        Ok((Cow::Owned(effect), waived.map(|waived| (waived, keys.as_slice()))))
    }

    async fn acquire(
        &self,
        keys: &[usize],
        owner: &str,
        ttl_ms: Option<u64>,
        hold_count: Option<i64>,
        is_fresh: bool,
    ) -> Result<EffectOutcome> {
        let namespace = &self.context.account.namespace;
        let locks = &self.server.locks;
        let limits = self.server.call_context.limits(namespace);
        let (ttl_ms, waived) = match policy::resolve_ttl(ttl_ms, self.server.options(), &limits) {
            Err(_) if !is_fresh => return Ok(EffectOutcome::Conflict),
            ttl => ttl?,
        };
        if ttl_ms == 0 {
            // In an `AcquireRequest`, 0 would select the default TTL.
            return Err(CallError::invalid("ttl_ms", "must be at least 1").into());
        }
        let lock = |key: &usize| v1::LockRequest { name: self.lock_names[*key].clone(), ..Default::default() };
        let request = v1::AcquireRequest {
            namespace: namespace.clone(),
            locks: keys.iter().map(lock).collect(),
            owner: owner.to_owned(),
            ttl_ms: ttl_ms.max(limits.ttl_ms_min),
            value: hold_count.map(encode_hold_count).unwrap_or_default(),
            metadata: self.grant_metadata(limits.metadata_bytes_max as usize),
            ..Default::default()
        };
        let &CommandContext { identity, timing, .. } = self.context;
        let is_oversized = owner.len() > limits.owner_bytes_max as usize || ttl_ms > limits.ttl_ms_max;
        let add_hint = |error| match error {
            CallError::InvalidField { field, problem } if is_oversized => CallError::invalid(
                field,
                format!(
                    "{problem}. `leasehold limits get` shows the limits for locks. If this is a cache or session store: {OWN_CONNECTION_HINT}"
                ),
            ),
            other => other,
        };
        let validated = locks.validate_acquire(request, &identity).map_err(add_hint)?;
        if !validated.is_admitted && !is_fresh {
            // On a lagging node, a re-entry looks like a new acquire.
            return Ok(EffectOutcome::Conflict);
        }
        let (response, guard) = locks.submit_acquire(validated, timing, identity).await.map_err(add_hint)?.into_parts();
        match response.result {
            Some(AcquireResult::Granted(granted)) => {
                if let Some(waived) = waived {
                    for grant in &granted.grants {
                        policy::audit_waiver(waived, self.context, &grant.name, grant.token, owner);
                    }
                }
                Ok(EffectOutcome::Acquired(granted.grants, guard))
            }
            Some(AcquireResult::Busy(held))
                if held.holders.is_empty() && held.delay_left_ms.max(held.min_hold_left_ms) == 0 =>
            {
                Ok(EffectOutcome::ReservedForWaiters(held.name))
            }
            Some(AcquireResult::Busy(_)) => Ok(EffectOutcome::Conflict),
            // The command was retried, and the grant from its first attempt has since ended.
            Some(AcquireResult::Ended(_)) => Err(CallError::from(SubmitError::OutcomeUnknown).into()),
            _ => Err(CallError::UnexpectedOutcome { command: "Acquire" }.into()),
        }
    }

    async fn release(&self, locks: &LockSnapshot, keys: &[usize]) -> Result<EffectOutcome> {
        let held = |key: &usize| Ok(HeldLock { name: self.lock_names[*key].clone(), token: locks.holder(*key)?.token });
        let held = keys.iter().map(held).collect::<Result<Vec<_>>>()?;
        let &CommandContext { account, identity, timing, .. } = self.context;
        Ok(to_effect_outcome(self.server.locks.release_if_current(&account.namespace, held, timing, identity).await?))
    }

    async fn extend(&self, locks: &LockSnapshot, keys: &[usize], ttl: NewTtl, is_fresh: bool) -> Result<EffectOutcome> {
        let holders = keys.iter().map(|key| locks.holder(*key)).collect::<Result<Vec<_>, _>>()?;
        for (key, holder) in keys.iter().zip(&holders) {
            let name = &self.lock_names[*key];
            if holder.is_session {
                let problem = format!(
                    "'{name}' is held under a session and cannot be extended by key: renew the session \
                         through the API that opened it"
                );
                return Err(CommandError::rejected("session", problem));
            }
            let extended_count = holders.iter().filter(|other| other.lease == holder.lease).count();
            if extended_count < holder.lease_grant_count {
                let problem = format!(
                    "'{name}' was acquired as one of {} locks, and locks that were acquired together must be extended \
                     together: extend them all in one script or transaction",
                    holder.lease_grant_count
                );
                return Err(CommandError::rejected("partial_extend", problem));
            }
        }
        let &CommandContext { identity, timing, .. } = self.context;
        if let NewTtl::Fixed(ttl_ms) = ttl
            && holders.len() > 1
            && holders.iter().all(|holder| hold_count(holder).is_some())
        {
            if !is_fresh {
                return Ok(EffectOutcome::Conflict);
            }
            let renewal = self.server.locks.renew_each(&holders, self.at_least_min_ttl(ttl_ms), timing, identity);
            return Ok(to_effect_outcome(Box::pin(renewal).await?));
        }
        Ok(to_effect_outcome(self.server.locks.renew_if_current(&holders, ttl, timing, identity).await?))
    }

    /// A re-entry has no cancel guard: if its reply is lost, the client still holds the lock.
    async fn recount(
        &self,
        locks: &LockSnapshot,
        key: usize,
        change: CountChange,
        latch: Option<NewLatch>,
    ) -> Result<EffectOutcome> {
        let (holder, &CommandContext { account, identity, timing, .. }) = (locks.holder(key)?, self.context);
        let change = match change {
            CountChange::Release => GrantChange::Release,
            CountChange::Keep { hold_count, ttl_ms } => GrantChange::Keep {
                update_id: random::rng().random_range(1..=u64::MAX),
                value: encode_hold_count(hold_count).into(),
                ttl_ms: ttl_ms.map(|ttl_ms| self.at_least_min_ttl(ttl_ms)),
            },
        };
        let update = UpdateGrant {
            namespace: account.namespace.clone(),
            name: self.lock_names[key].clone(),
            token: holder.token,
            version: holder.version,
            change,
            latch: latch.map(|NewLatch { key, result, ttl_ms }| SetLatch {
                name: self.lock_names[key].clone(),
                result,
                ttl_ms,
            }),
        };
        Ok(to_effect_outcome(self.server.locks.update_if_current(update, timing, identity).await?))
    }

    fn at_least_min_ttl(&self, ttl_ms: u64) -> u64 {
        ttl_ms.max(self.server.call_context.limits(&self.context.account.namespace).ttl_ms_min)
    }

    /// Describes the client for the grant's metadata, which `leasehold get` displays.
    fn grant_metadata(&self, bytes_max: usize) -> String {
        let CommandContext { peer, client_name, .. } = self.context;
        let separator = if client_name.is_empty() { "" } else { " " };
        let mut metadata = format!("{} {peer}{separator}{client_name}", crate::metrics::Api::Redis.name());
        // Client names are ASCII, so truncation cannot split a character.
        metadata.truncate(bytes_max);
        metadata
    }
}

fn to_effect_outcome(outcome: CasOutcome) -> EffectOutcome {
    match outcome {
        CasOutcome::Applied => EffectOutcome::Applied,
        CasOutcome::Conflict => EffectOutcome::Conflict,
    }
}
