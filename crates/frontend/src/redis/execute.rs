//! Executes a command, script or transaction by reading its keys, evaluating it and submitting one log command.
//!
//! The first read uses this node's local state and may be stale. That is sufficient if the log command verifies
//! everything that the evaluation relied on. An acquire verifies that its locks are free, and other commands verify
//! that their fencing tokens are current. All other cases re-read after a read barrier: replies without a log command,
//! rejections, and programs that read more keys than they modify.
//!
//! The log command does not verify keys that a script only reads. A script is therefore atomic only over the locks that
//! it modifies, as documented in docs/redis.md.
//!
//! # Authorization
//!
//! Scripts, transactions and plain commands pass the same checks, in this order:
//!
//! 1. Before a script is parsed, and only for an unauthenticated client: `RedisClient::authorize_unauthenticated` in
//!    `client/unauthenticated.rs` calls [`authorize`].
//! 2. Before each evaluation: [`execute`] requires the `read` role in the client's namespace
//!    (`CommandContext::authorize_evaluation`). An anonymous holder is exempt for its own locks (M92).
//! 3. After an evaluation that failed, or that read keys which it does not modify: `execute` requires the `read` role
//!    again, without that exemption (`CommandContext::check_read_access`).
//! 4. Before an acquire is submitted: `calls/acquire.rs` requires the `use` role.
//! 5. When the resulting command is applied: it carries the client's principal, and the state machine authorizes the
//!    write (`state-machine/src/machine/authorization.rs`, M89).

use std::borrow::Cow;
use std::net::SocketAddr;

use leasehold_consensus::SubmitError;
use leasehold_proto::v1;
use leasehold_proto::v1::acquire_response::Result as AcquireResult;
use leasehold_redis::{Budget, CommandRejection, Effect, Entry, Evaluation, HeldKey, KeyCommand, Reply, Script};
use leasehold_state_machine::{DenialReason, HeldLock, HolderSummary, LogTime, Role};

use super::accounts::Account;
use super::errors::{CommandError, Result};
use super::pipeline::Turn;
use super::policy::WaivedKeys;
use super::server::RedisServer;
use super::stream::ClientStream;
use super::transactions::PreparedTransaction;
use super::{names, policy};
use crate::calls::{CallTiming, CancelGuard, CasOutcome, NewTtl};
use crate::error::CallError;
use crate::{auth, validate};

/// Maximum number of linearizable reads per command. The command fails if its locks keep changing holders.
const READ_ATTEMPTS_MAX: usize = 16;

/// The client and the request that a command runs for.
pub(super) struct CommandContext<'a> {
    pub(super) server: &'a RedisServer,
    pub(super) timing: CallTiming,
    pub(super) account: &'a Account,
    pub(super) identity: auth::ClientContext,
    pub(super) stream: &'a ClientStream,
    pub(super) peer: SocketAddr,
    /// The connection name from `CLIENT SETNAME`.
    pub(super) client_name: &'a str,
    /// The request's command name and arguments.
    pub(super) argv: &'a [bytes::Bytes],
}

impl CommandContext<'_> {
    /// Rejects a client that lacks read access to its namespace.
    fn check_read_access(&self) -> Result<(), CallError> {
        self.identity.check_role(&self.server.calls.node().state(), Role::Read, &self.account.namespace)
    }

    /// Authorizes evaluation over these locks. The error does not depend on their state.
    ///
    /// An anonymous client may still renew and release locks that it acquired before tokens were required (M92). It
    /// proves ownership by sending the owner of each lock, so the reply reveals nothing new.
    fn authorize_evaluation(&self, holders: &[HolderSummary]) -> Result<(), CallError> {
        let is_owned_by_client = |summary: &HolderSummary| {
            matches!(summary, HolderSummary::Exclusive(holding) if self.argv.contains(&names::owner_to_value(&holding.owner))
                && self.server.calls.node().state().is_anonymous_lease(holding.lease))
        };
        self.check_read_access().or_else(|error| {
            let owns_all = error.denial_reason() == Some(&DenialReason::TokenRequired)
                && !holders.is_empty()
                && holders.iter().all(is_owned_by_client);
            if owns_all { Ok(()) } else { Err(error) }
        })
    }
}

/// A command, script or transaction to execute.
pub(super) enum Program<'a> {
    Command(&'a KeyCommand),
    Script { script: &'a Script, keys: &'a [bytes::Bytes], args: &'a [bytes::Bytes] },
    Transaction(&'a PreparedTransaction),
}

impl Program<'_> {
    fn keys(&self) -> &[bytes::Bytes] {
        match self {
            Self::Command(command) => command.keys(),
            Self::Script { keys, .. } => keys,
            Self::Transaction(prepared) => prepared.keys(),
        }
    }

    fn evaluate(&self, entries: &[Entry], budget: Budget) -> Result<Evaluation, CommandRejection> {
        match self {
            Self::Command(command) => command.evaluate(entries),
            Self::Script { script, keys, args } => script.evaluate_with_budget(keys, args, entries, budget),
            Self::Transaction(prepared) => prepared.evaluate(entries, budget),
        }
    }
}

/// A reply that has not been sent yet. Dropping the guard without disarming it releases any acquired locks.
pub(super) struct ExecutionOutput {
    pub(super) reply: Reply,
    pub(super) cancel_guard: Option<CancelGuard>,
}

/// The outcome of the log command for an effect.
enum EffectOutcome {
    Applied(Option<CancelGuard>),
    /// The command had no effect, because the locks changed after they were read.
    Conflict,
    /// The command had no effect, because this lock is free but reserved for its queued waiters.
    ReservedForWaiters(String),
}

/// Executes a program within the call's deadline. In a pipeline, first waits for the earlier commands (see `Turn`),
/// unless the initial read of the local state is sufficient.
pub(super) async fn execute(
    context: &CommandContext<'_>,
    program: &Program<'_>,
    turn: &Turn,
) -> Result<ExecutionOutput> {
    let &CommandContext { server, timing, .. } = context;
    let execution = Execution { server, context, lock_names: keys_to_lock_names(program.keys())? };
    // Watched locks must be compared with their current holders, and this node's state may be stale.
    let mut is_fresh = matches!(program, Program::Transaction(prepared) if prepared.has_watched_keys());
    let mut reserved = None;
    let mut is_expensive = false;
    // The client's previous command may not be applied here yet. Waiting for it can let a write skip the read barrier.
    let is_read = matches!(program, Program::Command(command) if command.is_read_only());
    let mut has_unapplied_writes = !is_fresh && !is_read && server.calls.node().has_unapplied_writes();
    for _ in 0..=READ_ATTEMPTS_MAX {
        if is_fresh || is_expensive {
            turn.wait().await;
        }
        if is_expensive {
            server.throttle_expensive_script(timing).await?;
        } else if is_fresh && std::mem::take(&mut has_unapplied_writes) {
            Box::pin(server.calls.wait_for_own_writes(timing)).await;
            is_fresh = false;
        }
        let clock = if is_fresh { server.calls.read_barrier(timing).await? } else { None };
        let locks = LockSnapshot::read(&execution, clock, reserved.as_deref());
        match context.authorize_evaluation(&locks.holders) {
            Ok(()) => {}
            Err(denied) if is_fresh => return Err(denied.into()),
            // This node may not have applied the token's creation yet.
            Err(_) => {
                is_fresh = true;
                continue;
            }
        }
        if let Program::Transaction(prepared) = program
            && prepared.has_watch_conflict(&locks.holders)
        {
            return Ok(ExecutionOutput { reply: Reply::NilArray, cancel_guard: None });
        }
        let budget = if is_expensive { Budget::default() } else { Budget::small(locks.entries.len()) };
        let evaluation = match program.evaluate(&locks.entries, budget) {
            Ok(evaluation) => evaluation,
            Err(rejection) if !is_expensive && Budget::was_exceeded(&rejection) => {
                is_expensive = true;
                continue;
            }
            Err(rejection) if is_fresh => {
                context.check_read_access()?;
                return Err(rejection.into());
            }
            Err(_) => {
                is_fresh = true;
                continue;
            }
        };
        // Keys that the script modifies are authorized when the command is applied. Keys that it only reads must be
        // authorized here.
        let modified = modified_keys(&evaluation.effect);
        if is_fresh && evaluation.observed_keys.iter().any(|key| !modified.contains(key)) {
            context.check_read_access()?;
        }
        // A program that read no locks needs no read barrier.
        if evaluation.effect == Effect::None && (is_fresh || evaluation.observed_keys.is_empty()) {
            if !is_fresh {
                // Nothing was awaited so far, so a pipeline of such scripts would monopolize the worker thread.
                turn.wait().await;
                tokio::task::yield_now().await;
            }
            return Ok(ExecutionOutput { reply: evaluation.reply, cancel_guard: None });
        }
        if !is_fresh && !is_verified_on_apply(&evaluation) {
            is_fresh = true;
            continue;
        }
        // An extension fails if this node has not yet applied the previous extension, so wait for that first. Skip the
        // wait in a pipeline, where it would reorder commands.
        if std::mem::take(&mut has_unapplied_writes)
            && matches!(evaluation.effect, Effect::Extend { .. })
            && turn.is_immediate()
        {
            Box::pin(server.calls.wait_for_own_writes(timing)).await;
            continue;
        }
        let modifies_held_locks = matches!(evaluation.effect, Effect::Extend { .. } | Effect::Release { .. });
        // A client that has given up may have reacquired the lock through another node. This check must follow the
        // read: if the client is still waiting now, the read cannot have seen such a newer grant.
        if modifies_held_locks && !context.stream.is_client_waiting() {
            return Err(CommandError::rejected(
                "client_gone",
                "the connection was closed before this command ran, so it had no effect: keep the connection open \
                 until the reply arrives",
            ));
        }
        match execution.submit_effect(&locks, &evaluation, is_fresh).await? {
            EffectOutcome::Applied(cancel_guard) => {
                return Ok(ExecutionOutput { reply: evaluation.reply, cancel_guard });
            }
            EffectOutcome::Conflict => reserved = None,
            EffectOutcome::ReservedForWaiters(name) => reserved = Some(name),
        }
        is_fresh = true;
    }
    Err(CallError::TooManyConflicts { attempts: READ_ATTEMPTS_MAX }.into())
}

/// Rejects a client that is not allowed to run any program over these keys.
pub(super) async fn authorize(context: &CommandContext<'_>, keys: &[bytes::Bytes]) -> Result<(), CallError> {
    let names = keys_to_lock_names(keys).unwrap_or_default();
    let calls = &context.server.calls;
    let check = || context.authorize_evaluation(&calls.holder_summaries(&context.account.namespace, &names, None));
    if check().is_ok() {
        return Ok(());
    }
    // This node's state may be stale.
    calls.read_barrier(context.timing).await?;
    check()
}

/// Reads the holders of these keys' locks. The read is linearizable.
pub(super) async fn read_holders(context: &CommandContext<'_>, keys: &[bytes::Bytes]) -> Result<Vec<HolderSummary>> {
    let names = keys_to_lock_names(keys)?;
    let clock = context.server.calls.read_barrier(context.timing).await?;
    context.check_read_access()?;
    Ok(context.server.calls.holder_summaries(&context.account.namespace, &names, clock))
}

/// Returns whether the effect's log command fails if any key that the evaluation read has changed.
fn is_verified_on_apply(evaluation: &Evaluation) -> bool {
    let keys = modified_keys(&evaluation.effect);
    evaluation.effect != Effect::None
        && !evaluation.depends_on_ttl
        && evaluation.observed_keys.iter().all(|key| keys.contains(key))
}

fn modified_keys(effect: &Effect) -> &[usize] {
    match effect {
        Effect::None => &[],
        Effect::Acquire { keys, .. } | Effect::Extend { keys, .. } | Effect::Release { keys, .. } => keys,
    }
}

fn keys_to_lock_names(keys: &[bytes::Bytes]) -> Result<Vec<String>> {
    let to_lock_name = |key: &bytes::Bytes| {
        let name = names::key_to_lock_name(key).map_err(|problem| CallError::invalid("key", problem))?;
        validate::lock_name("key", name)?;
        Ok(name.to_owned())
    };
    keys.iter().map(to_lock_name).collect()
}

/// The state of a program's locks at one point in time.
struct LockSnapshot {
    holders: Vec<HolderSummary>,
    entries: Vec<Entry>,
}

impl LockSnapshot {
    fn read(execution: &Execution<'_>, clock: Option<LogTime>, reserved: Option<&str>) -> Self {
        let Execution { server, context, lock_names } = execution;
        let holders = server.calls.holder_summaries(&context.account.namespace, lock_names, clock);
        let entry = |(name, summary): (&String, &HolderSummary)| match summary {
            // An acquire just found this lock reserved for its waiters. To the client, the key exists but has no owner.
            HolderSummary::Free if reserved == Some(name) => Entry::InLockDelay { remaining_ms: 1 },
            HolderSummary::Free => Entry::Absent,
            HolderSummary::Delayed { left_ms } => Entry::InLockDelay { remaining_ms: *left_ms },
            HolderSummary::Exclusive(holder) => {
                Entry::Held(HeldKey { owner: names::owner_to_value(&holder.owner), remaining_ms: holder.left_ms })
            }
            HolderSummary::NonExclusive { .. } => Entry::NonExclusive,
        };
        let entries = lock_names.iter().zip(&holders).map(entry).collect();
        Self { holders, entries }
    }

    /// Returns the holder of a key that an effect modifies.
    fn holder(&self, key: usize) -> Result<&leasehold_state_machine::ExclusiveHolder> {
        match self.holders.get(key) {
            Some(HolderSummary::Exclusive(holder)) => Ok(holder),
            // Reachable only through a bug in the evaluator. The command had no effect, so return an error.
            _ => {
                let problem = format!("internal error: key {key} is being modified but is not held");
                Err(CommandError::rejected("internal", problem))
            }
        }
    }
}

struct Execution<'a> {
    server: &'a RedisServer,
    context: &'a CommandContext<'a>,
    lock_names: Vec<String>,
}

impl Execution<'_> {
    /// Submits the log command for an effect. If the read may have been stale, a rejection is reported as `Conflict`,
    /// so that the caller re-reads and retries.
    async fn submit_effect(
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
            Effect::None => EffectOutcome::Applied(None),
            Effect::Acquire { keys, value, ttl_ms } => {
                return Box::pin(self.acquire(keys, &names::value_to_owner(value), *ttl_ms, is_fresh)).await;
            }
            Effect::Extend { keys, ttl_ms, .. } => match self.extend(locks, keys, new_ttl(*ttl_ms)).await {
                Err(CommandError::Rejected(_)) if !is_fresh => EffectOutcome::Conflict,
                outcome => outcome?,
            },
            Effect::Release { keys, .. } => self.release(locks, keys).await?,
        };
        if matches!(outcome, EffectOutcome::Applied(_)) {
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
        let limits = self.server.calls.limits(&self.context.account.namespace);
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

    async fn acquire(&self, keys: &[usize], owner: &str, ttl_ms: Option<u64>, is_fresh: bool) -> Result<EffectOutcome> {
        let namespace = &self.context.account.namespace;
        let calls = &self.server.calls;
        let limits = calls.limits(namespace);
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
            ttl_ms,
            metadata: self.grant_metadata(limits.metadata_bytes_max as usize),
            ..Default::default()
        };
        let (response, guard) = calls.acquire(request, self.context.timing, self.context.identity).await?.into_parts();
        match response.result {
            Some(AcquireResult::Granted(granted)) => {
                if let Some(waived) = waived {
                    for grant in &granted.grants {
                        policy::audit_waiver(waived, self.context, &grant.name, grant.token, owner);
                    }
                }
                Ok(EffectOutcome::Applied(guard))
            }
            Some(AcquireResult::Held(held))
                if held.holders.is_empty() && held.delay_left_ms.max(held.min_hold_left_ms) == 0 =>
            {
                Ok(EffectOutcome::ReservedForWaiters(held.name))
            }
            Some(AcquireResult::Held(_)) => Ok(EffectOutcome::Conflict),
            // The command was retried, and the grant from its first attempt has since ended.
            Some(AcquireResult::Ended(_)) => Err(CallError::from(SubmitError::OutcomeUnknown).into()),
            _ => Err(CallError::UnexpectedOutcome { command: "Acquire" }.into()),
        }
    }

    async fn release(&self, locks: &LockSnapshot, keys: &[usize]) -> Result<EffectOutcome> {
        let held = |key: &usize| Ok(HeldLock { name: self.lock_names[*key].clone(), token: locks.holder(*key)?.token });
        let held = keys.iter().map(held).collect::<Result<Vec<_>>>()?;
        let &CommandContext { account, identity, timing, .. } = self.context;
        Ok(to_effect_outcome(self.server.calls.release_if_current(&account.namespace, held, timing, identity).await?))
    }

    async fn extend(&self, locks: &LockSnapshot, keys: &[usize], ttl: NewTtl) -> Result<EffectOutcome> {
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
        Ok(to_effect_outcome(self.server.calls.renew_if_current(&holders, ttl, timing, identity).await?))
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
        CasOutcome::Applied => EffectOutcome::Applied(None),
        CasOutcome::Conflict => EffectOutcome::Conflict,
    }
}
