//! Reads a program's keys, evaluates it, and decides whether that read was sufficient.

use leasehold_redis_semantics::{Budget, CommandRejection, Effect, Environment, Evaluation, Reply};
use leasehold_state_machine::Role;

use super::counting::{ProgramCounter, blocking_key};
use super::snapshot::LockSnapshot;
use super::{CommandContext, Program};
use crate::error::CallResult;
use crate::redis::errors::{CommandError, Result};
use crate::redis::pipeline::Turn;

pub(super) enum Decision {
    /// The program has no effect.
    Reply {
        reply: Reply,
        has_script_failed: bool,
    },
    Submit(Evaluation),
    Retry(Retry),
}

/// The reason to read and evaluate again.
pub(super) enum Retry {
    /// The result cannot be trusted without a read barrier.
    MayBeStale,
    /// The script needs more than the small budget.
    OverBudget,
    NeedsWallClock,
    /// An extension would fail, because this node has not yet applied the previous one.
    UnappliedWrites,
    /// The log command had no effect. `reserved` is a lock that it found reserved for its waiters.
    Conflict {
        reserved: Option<String>,
    },
}

/// The state that a program keeps between its evaluations.
pub(super) struct Evaluator<'a> {
    context: &'a CommandContext<'a>,
    program: &'a Program<'a>,
    names: &'a [String],
    turn: &'a Turn,
    counter: ProgramCounter<'a>,
    environment: Environment,
    is_fresh: bool,
    is_expensive: bool,
    /// The client's previous command may not be applied here yet. Waiting for it can let a write skip the read barrier.
    has_unapplied_writes: bool,
    reserved: Option<String>,
}

impl<'a> Evaluator<'a> {
    pub(super) fn new(
        context: &'a CommandContext<'a>,
        program: &'a Program<'a>,
        names: &'a [String],
        turn: &'a Turn,
    ) -> Self {
        // Watched locks must be compared with their current holders, and this node's state may be stale.
        let is_fresh = matches!(program, Program::Transaction(prepared) if prepared.has_watched_keys());
        let is_local_write = !is_fresh && !program.is_read_only();
        Self {
            context,
            program,
            names,
            turn,
            counter: ProgramCounter::new(context, names),
            environment: Environment { database: context.account.database, ..Environment::default() },
            is_fresh,
            is_expensive: false,
            has_unapplied_writes: is_local_write && context.server.call_context.node().has_unapplied_writes(),
            reserved: None,
        }
    }

    /// Returns whether the last read followed a read barrier.
    pub(super) fn is_fresh(&self) -> bool {
        self.is_fresh
    }

    /// Reads the locks, and whether their namespace is open, from the same state.
    pub(super) async fn read(&mut self) -> Result<(LockSnapshot, CallResult<()>)> {
        let &CommandContext { server, timing, account, .. } = self.context;
        if self.is_fresh || self.is_expensive {
            self.turn.wait().await;
        }
        if self.is_expensive {
            server.throttle_expensive_script(timing).await?;
        } else if self.is_fresh && std::mem::take(&mut self.has_unapplied_writes) {
            Box::pin(server.call_context.wait_for_own_writes(timing)).await;
            self.is_fresh = false;
        }
        let clock = if self.is_fresh { server.call_context.read_barrier(timing).await? } else { None };
        let state = server.call_context.state();
        self.counter.count_once(&state, if self.program.is_read_only() { Role::Read } else { Role::Use });
        let locks = LockSnapshot::read(&state, &account.namespace, self.names, clock, self.reserved.as_deref());
        Ok((locks, self.context.check_open(&state)))
    }

    /// Authorizes and evaluates the program over the result of [`Self::read`].
    pub(super) fn decide(&mut self, locks: &LockSnapshot, open: CallResult<()>) -> Result<Decision> {
        match self.context.authorize_evaluation(self.names, &locks.holders).and(open) {
            Ok(()) => {}
            Err(denied) if self.is_fresh => return Err(denied.into()),
            // This node may not have applied the token's creation, or the opening of the namespace.
            Err(_) => return Ok(Decision::Retry(Retry::MayBeStale)),
        }
        if matches!(self.program, Program::Transaction(prepared) if prepared.has_watch_conflict(&locks.holders)) {
            return Ok(Decision::Reply { reply: Reply::NilArray, has_script_failed: false });
        }
        self.environment.budget =
            if self.is_expensive { Budget::default() } else { Budget::small(locks.entries.len()) };
        let evaluation = match self.program.evaluate(&locks.entries, self.environment) {
            Ok(evaluation) => evaluation,
            Err(rejection) => return self.retry_or_reject(rejection).map(Decision::Retry),
        };
        // Keys that the script modifies are authorized when the command is applied. Keys that it only reads must be
        // authorized here.
        if self.is_fresh && reads_unmodified_keys(&evaluation) {
            self.context.check_read_access()?;
        }
        if !self.is_fresh && needs_read_barrier(&evaluation) {
            return Ok(Decision::Retry(Retry::MayBeStale));
        }
        if evaluation.effect != Effect::None {
            return self.admit_effect(evaluation);
        }
        if self.is_fresh
            && !self.program.is_read_only()
            && let Some(key) = blocking_key(self.program, &locks.entries, self.environment, &evaluation)
        {
            self.counter.count_failed_try(key)?;
        }
        Ok(Decision::Reply { reply: evaluation.reply, has_script_failed: evaluation.has_script_failed })
    }

    /// Chooses the next kind of read.
    pub(super) async fn prepare_retry(&mut self, retry: Retry) -> Result<()> {
        let &CommandContext { server, timing, .. } = self.context;
        match retry {
            Retry::MayBeStale => self.is_fresh = true,
            Retry::OverBudget => self.is_expensive = true,
            Retry::NeedsWallClock => self.environment.arrival_unix_ms = Some(arrival_unix_ms(self.context)?),
            Retry::UnappliedWrites => Box::pin(server.call_context.wait_for_own_writes(timing)).await,
            Retry::Conflict { reserved } => (self.is_fresh, self.reserved) = (true, reserved),
        }
        Ok(())
    }

    fn retry_or_reject(&self, rejection: CommandRejection) -> Result<Retry> {
        if !self.is_expensive && Budget::was_exceeded(&rejection) {
            Ok(Retry::OverBudget)
        } else if Environment::lacked_clock(&rejection) {
            Ok(Retry::NeedsWallClock)
        } else if !self.is_fresh {
            Ok(Retry::MayBeStale)
        } else {
            self.context.check_read_access()?;
            Err(rejection.into())
        }
    }

    fn admit_effect(&mut self, evaluation: Evaluation) -> Result<Decision> {
        if matches!(evaluation.effect, Effect::Acquire { .. }) && !self.counter.admit_try_lock(self.is_fresh)? {
            return Ok(Decision::Retry(Retry::MayBeStale));
        }
        let is_extension = matches!(evaluation.effect, Effect::Extend { .. } | Effect::Recount { .. });
        // In a pipeline, the wait would reorder commands.
        if std::mem::take(&mut self.has_unapplied_writes) && is_extension && self.turn.is_immediate() {
            return Ok(Decision::Retry(Retry::UnappliedWrites));
        }
        let modifies_held_locks = is_extension || matches!(evaluation.effect, Effect::Release { .. });
        // A client that has given up may have reacquired the lock through another node. This check must follow the
        // read: if the client is still waiting now, the read cannot have seen such a newer grant.
        if modifies_held_locks && !self.context.stream.is_client_waiting() {
            return Err(CommandError::rejected(
                "client_gone",
                "the connection was closed before this command ran, so it had no effect: keep the connection open \
                 until the reply arrives",
            ));
        }
        Ok(Decision::Submit(evaluation))
    }
}

/// Returns whether the evaluation relied on anything that no log command verifies.
fn needs_read_barrier(evaluation: &Evaluation) -> bool {
    match evaluation.effect {
        Effect::None => !evaluation.observed_keys.is_empty(),
        _ => evaluation.depends_on_ttl || reads_unmodified_keys(evaluation),
    }
}

fn reads_unmodified_keys(evaluation: &Evaluation) -> bool {
    evaluation.observed_keys.iter().any(|key| !evaluation.effect.modifies(*key))
}

/// Returns the Unix time at which the command arrived, unless this node's wall clock is known to be wrong.
fn arrival_unix_ms(context: &CommandContext<'_>) -> Result<i64> {
    let (unix_time, skew_ms) = context.server.call_context.node().wall_clock();
    if let Some(skew_ms) = skew_ms.map(i64::saturating_abs).filter(|skew_ms| *skew_ms > Environment::CLOCK_MARGIN_MS) {
        let problem = format!(
            "an absolute expiry time cannot be used, because this node's clock differs from the others by {skew_ms} \
             ms: correct the clock, or set a TTL (PX or PEXPIRE)"
        );
        return Err(CommandError::rejected("clock_skew", problem));
    }
    Ok(i64::try_from(unix_time.saturating_sub(context.timing.elapsed()).as_millis()).unwrap_or(i64::MAX))
}
