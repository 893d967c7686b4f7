//! Executes a command, script or transaction by reading its keys, evaluating it and submitting one log command.
//!
//! The first read uses this node's local state and may be stale. That is sufficient if the log command verifies
//! everything that the evaluation relied on. An acquire verifies that its locks are free, and other commands verify
//! that their fencing tokens and hold counts are current. All other cases re-read after a read barrier: replies without
//! a log command, rejections, and programs that read more keys than they modify.
//!
//! The log command does not verify keys that a script only reads. A script is therefore atomic only over the locks that
//! it modifies, as documented in docs/reference/redis.md.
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
//! 4. Before an acquire is submitted: `calls/admission.rs` requires the `use` role.
//! 5. When the resulting command is applied: it carries the client's principal, and the state machine authorizes the
//!    write (`state-machine/src/machine/authorization.rs`, M89).

mod counting;
mod effects;
mod snapshot;

use std::net::SocketAddr;

use leasehold_proto::v1;
use leasehold_redis::{
    Budget, CommandRejection, CompanionKey, Effect, Entry, Environment, Evaluation, KeyCommand, Reply, Script, names,
};
use leasehold_state_machine::{DenialReason, HolderSummary, Role, StateMachine};

use self::counting::{ProgramCounter, blocking_key};
use self::effects::{EffectOutcome, Execution};
use self::snapshot::LockSnapshot;
use super::accounts::Account;
use super::errors::{CommandError, Result};
use super::pipeline::Turn;
use super::server::RedisServer;
use super::stream::ClientStream;
use super::transactions::PreparedTransaction;
use crate::calls::{CallTiming, CancelGuard};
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

    /// Rejects a client whose namespace is closed (M131). `apply` repeats this check for a write.
    fn check_open(&self, state: &StateMachine) -> Result<(), CallError> {
        Ok(self.identity.redis.map_or(Ok(()), |sender| state.check_open_to(sender, &self.account.namespace))?)
    }

    /// Authorizes evaluation over these locks. The error does not depend on their state.
    ///
    /// An anonymous client may still renew and release locks that it acquired before tokens were required (M92). It
    /// proves ownership by sending the owner of each lock, so the reply reveals nothing new.
    fn authorize_evaluation(&self, lock_names: &[String], holders: &[HolderSummary]) -> Result<(), CallError> {
        let is_owned_by_client = |summary: &HolderSummary| {
            matches!(summary, HolderSummary::Exclusive(holding) if self.argv.contains(&names::owner_to_value(&holding.owner))
                && self.server.calls.node().state().is_anonymous_lease(holding.lease))
        };
        self.check_read_access().or_else(|error| {
            let is_lock = |(name, holder): &(&String, &HolderSummary)| {
                **holder != HolderSummary::Free || CompanionKey::parse(name.as_bytes()).is_none()
            };
            let mut holders = lock_names.iter().zip(holders).filter(is_lock).map(|(_, holder)| holder).peekable();
            let owns_all = error.denial_reason() == Some(&DenialReason::TokenRequired)
                && holders.peek().is_some()
                && holders.all(is_owned_by_client);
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

    fn evaluate(&self, entries: &[Entry], environment: Environment) -> Result<Evaluation, CommandRejection> {
        match self {
            Self::Command(command) => command.evaluate_in(entries, environment),
            Self::Script { script, keys, args } => script.evaluate_in(keys, args, entries, environment),
            Self::Transaction(prepared) => prepared.evaluate(entries, environment),
        }
    }
}

/// A reply that has not been sent yet. Dropping the guard without disarming it releases any acquired locks.
pub(super) struct ExecutionOutput {
    pub(super) reply: Reply,
    pub(super) cancel_guard: Option<CancelGuard>,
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
    let (namespace, names) = (&context.account.namespace, &execution.lock_names);
    let mut environment = Environment { database: context.account.database, ..Environment::default() };
    // Watched locks must be compared with their current holders, and this node's state may be stale.
    let mut is_fresh = matches!(program, Program::Transaction(prepared) if prepared.has_watched_keys());
    let mut reserved = None;
    let mut is_expensive = false;
    // The client's previous command may not be applied here yet. Waiting for it can let a write skip the read barrier.
    let is_read = matches!(program, Program::Command(command) if command.is_read_only());
    let mut has_unapplied_writes = !is_fresh && !is_read && server.calls.node().has_unapplied_writes();
    let mut counter = ProgramCounter::new(context, names);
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
        let (locks, open) = {
            let state = server.calls.node().state();
            counter.count_once(&state, if is_read { Role::Read } else { Role::Use });
            (LockSnapshot::read(&state, namespace, names, clock, reserved.as_deref()), context.check_open(&state))
        };
        match context.authorize_evaluation(names, &locks.holders).and(open) {
            Ok(()) => {}
            Err(denied) if is_fresh => return Err(denied.into()),
            // This node may not have applied the token's creation, or the opening of the namespace.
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
        environment.budget = if is_expensive { Budget::default() } else { Budget::small(locks.entries.len()) };
        let evaluation = match program.evaluate(&locks.entries, environment) {
            Ok(evaluation) => evaluation,
            Err(rejection) if !is_expensive && Budget::was_exceeded(&rejection) => {
                is_expensive = true;
                continue;
            }
            Err(rejection) if Environment::lacked_clock(&rejection) => {
                environment.arrival_unix_ms = Some(arrival_unix_ms(context)?);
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
        if is_fresh && evaluation.observed_keys.iter().any(|key| !evaluation.effect.modifies(*key)) {
            context.check_read_access()?;
        }
        // A program that read no locks needs no read barrier.
        if evaluation.effect == Effect::None && (is_fresh || evaluation.observed_keys.is_empty()) {
            if !is_fresh {
                // Nothing was awaited so far, so a pipeline of such scripts would monopolize the worker thread.
                turn.wait().await;
                tokio::task::yield_now().await;
            } else if !is_read && let Some(key) = blocking_key(program, &locks.entries, environment, &evaluation) {
                counter.count_failed_try(key)?;
            }
            return Ok(ExecutionOutput {
                reply: fill_tokens(evaluation.reply, names, &locks, &[]),
                cancel_guard: None,
            });
        }
        if !is_fresh && !is_verified_on_apply(&evaluation) {
            is_fresh = true;
            continue;
        }
        if matches!(evaluation.effect, Effect::Acquire { .. }) && !counter.admit_try_lock(is_fresh)? {
            is_fresh = true;
            continue;
        }
        // An extension fails if this node has not yet applied the previous extension, so wait for that first. Skip the
        // wait in a pipeline, where it would reorder commands.
        if std::mem::take(&mut has_unapplied_writes)
            && matches!(evaluation.effect, Effect::Extend { .. } | Effect::Recount { .. })
            && turn.is_immediate()
        {
            Box::pin(server.calls.wait_for_own_writes(timing)).await;
            continue;
        }
        let modifies_held_locks =
            matches!(evaluation.effect, Effect::Extend { .. } | Effect::Release { .. } | Effect::Recount { .. });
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
            EffectOutcome::Applied => {
                return Ok(ExecutionOutput {
                    reply: fill_tokens(evaluation.reply, names, &locks, &[]),
                    cancel_guard: None,
                });
            }
            EffectOutcome::Acquired(grants, cancel_guard) => {
                return Ok(ExecutionOutput {
                    reply: fill_tokens(evaluation.reply, names, &locks, &grants),
                    cancel_guard,
                });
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
    let check =
        || context.authorize_evaluation(&names, &calls.holder_summaries(&context.account.namespace, &names, None));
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
    context.check_open(&context.server.calls.node().state())?;
    Ok(context.server.calls.holder_summaries(&context.account.namespace, &names, clock))
}

/// Returns whether the effect's log command fails if any key that the evaluation read has changed.
fn is_verified_on_apply(evaluation: &Evaluation) -> bool {
    evaluation.effect != Effect::None
        && !evaluation.depends_on_ttl
        && evaluation.observed_keys.iter().all(|key| evaluation.effect.modifies(*key))
}

/// Replaces the placeholders in a reply by the tokens of the grants that the program read or acquired.
fn fill_tokens(mut reply: Reply, names: &[String], locks: &LockSnapshot, acquired: &[v1::Grant]) -> Reply {
    reply.replace_tokens(&mut |key| {
        let token = acquired.iter().find(|grant| grant.name == names[key]).map(|grant| grant.token);
        let token = token.or_else(|| locks.holder(key).ok().map(|holder| holder.token.0));
        token.and_then(|token| i64::try_from(token).ok()).map_or(Reply::Nil, Reply::Integer)
    });
    reply
}

pub(super) fn keys_to_lock_names(keys: &[bytes::Bytes]) -> Result<Vec<String>> {
    let to_lock_name = |key: &bytes::Bytes| {
        let name = names::key_to_lock_name(key).map_err(|problem| CallError::invalid("key", problem))?;
        validate::lock_name("key", name)?;
        Ok(name.to_owned())
    };
    keys.iter().map(to_lock_name).collect()
}

/// Returns the Unix time at which the command arrived, unless this node's wall clock is known to be wrong.
fn arrival_unix_ms(context: &CommandContext<'_>) -> Result<i64> {
    let (unix_time, skew_ms) = context.server.calls.node().wall_clock();
    if let Some(skew_ms) = skew_ms.map(i64::saturating_abs).filter(|skew_ms| *skew_ms > Environment::CLOCK_MARGIN_MS) {
        let problem = format!(
            "an absolute expiry time cannot be used, because this node's clock differs from the others by {skew_ms} \
             ms: correct the clock, or set a TTL (PX or PEXPIRE)"
        );
        return Err(CommandError::rejected("clock_skew", problem));
    }
    Ok(i64::try_from(unix_time.saturating_sub(context.timing.elapsed()).as_millis()).unwrap_or(i64::MAX))
}
