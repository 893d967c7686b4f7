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
//! 2. Before each evaluation: `Evaluator` requires the `read` role in the client's namespace
//!    (`CommandContext::authorize_evaluation`). An anonymous holder is exempt for its own locks (M92).
//! 3. After an evaluation that failed, or that read keys which it does not modify: `Evaluator` requires the `read` role
//!    again, without that exemption (`CommandContext::check_read_access`).
//! 4. Before an acquire is submitted: `calls/locks/admission.rs` requires the `use` role.
//! 5. When the resulting command is applied: it carries the client's principal, and the state machine authorizes the
//!    write (`state-machine/src/machine/authorization.rs`, M89).

mod counting;
mod effects;
mod evaluator;
mod snapshot;

use std::net::SocketAddr;

use leasehold_proto::v1;
use leasehold_redis_semantics::{
    CommandRejection, CompanionKey, Entry, Environment, Evaluation, KeyCommand, Reply, Script, names,
};
use leasehold_state_machine::{DenialReason, HolderSummary, Role, StateMachine};

use self::effects::{EffectOutcome, Execution};
use self::evaluator::{Decision, Evaluator, Retry};
use self::snapshot::LockSnapshot;
use super::accounts::Account;
use super::errors::Result;
use super::pipeline::Turn;
use super::server::RedisServer;
use super::stream::ClientStream;
use super::transactions::PreparedTransaction;
use crate::calls::context::CallTiming;
use crate::calls::locks::CancelGuard;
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
        self.identity.check_role(&self.server.call_context.state(), Role::Read, &self.account.namespace)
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
                && self.server.call_context.state().is_anonymous_lease(holding.lease))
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

    fn is_read_only(&self) -> bool {
        matches!(self, Self::Command(command) if command.is_read_only())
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
    pub(super) has_script_failed: bool,
}

/// Executes a program within the call's deadline. In a pipeline, first waits for the earlier commands (see `Turn`),
/// unless the initial read of the local state is sufficient.
pub(super) async fn execute(
    context: &CommandContext<'_>,
    program: &Program<'_>,
    turn: &Turn,
) -> Result<ExecutionOutput> {
    let execution = Execution { server: context.server, context, lock_names: keys_to_lock_names(program.keys())? };
    let names = &execution.lock_names;
    let mut evaluator = Evaluator::new(context, program, names, turn);
    for _ in 0..=READ_ATTEMPTS_MAX {
        let (locks, open) = evaluator.read().await?;
        let output = |reply, grants: &[v1::Grant], cancel_guard| ExecutionOutput {
            reply: fill_tokens(reply, names, &locks, grants),
            cancel_guard,
            has_script_failed: false,
        };
        let retry = match evaluator.decide(&locks, open)? {
            Decision::Reply { reply, has_script_failed } => {
                if !evaluator.is_fresh() {
                    // Nothing was awaited so far, so a pipeline of such scripts would monopolize the worker thread.
                    turn.wait().await;
                    tokio::task::yield_now().await;
                }
                return Ok(ExecutionOutput { has_script_failed, ..output(reply, &[], None) });
            }
            Decision::Submit(evaluation) => {
                match execution.submit_effect(&locks, &evaluation, evaluator.is_fresh()).await? {
                    EffectOutcome::Applied => return Ok(output(evaluation.reply, &[], None)),
                    EffectOutcome::Acquired(grants, guard) => return Ok(output(evaluation.reply, &grants, guard)),
                    EffectOutcome::Conflict => Retry::Conflict { reserved: None },
                    EffectOutcome::ReservedForWaiters(name) => Retry::Conflict { reserved: Some(name) },
                }
            }
            Decision::Retry(retry) => retry,
        };
        evaluator.prepare_retry(retry).await?;
    }
    Err(CallError::TooManyConflicts { attempts: READ_ATTEMPTS_MAX }.into())
}

/// Rejects a client that is not allowed to run any program over these keys.
pub(super) async fn authorize(context: &CommandContext<'_>, keys: &[bytes::Bytes]) -> Result<(), CallError> {
    let names = keys_to_lock_names(keys).unwrap_or_default();
    let RedisServer { call_context, locks, .. } = context.server;
    let check =
        || context.authorize_evaluation(&names, &locks.holder_summaries(&context.account.namespace, &names, None));
    if check().is_ok() {
        return Ok(());
    }
    // This node's state may be stale.
    call_context.read_barrier(context.timing).await?;
    check()
}

/// Reads the holders of these keys' locks. The read is linearizable.
pub(super) async fn read_holders(context: &CommandContext<'_>, keys: &[bytes::Bytes]) -> Result<Vec<HolderSummary>> {
    let names = keys_to_lock_names(keys)?;
    let clock = context.server.call_context.read_barrier(context.timing).await?;
    context.check_read_access()?;
    context.check_open(&context.server.call_context.state())?;
    Ok(context.server.locks.holder_summaries(&context.account.namespace, &names, clock))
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
