//! A tree-walking interpreter with limits on steps, memory and depth.

mod builtins;
mod commands;
mod expressions;
mod operators;
mod result;
mod statements;

use std::collections::HashMap;

use bytes::Bytes;

use super::{
    Sha1,
    ast::Function,
    value::{Table, Value},
};
use crate::{
    CommandRejection, Entry, Environment, Evaluation, Reply, command::dedup_keys, effect::CommandResult,
    keyspace::Keyspace,
};

/// The maximum number of steps per run. A step is one syntax tree node, or work of similar cost.
const STEPS_MAX: u32 = 100_000;
/// The maximum number of bytes that a run may allocate for strings, tables and its reply, including freed ones.
const MEMORY_BYTES_MAX: usize = 4 << 20;
/// The maximum number of keys that count toward [`Budget::small`]. A request cannot acquire more locks than this.
const SMALL_BUDGET_KEYS_MAX: usize = 64;
/// The maximum nesting depth of calls, blocks and expressions at run time.
const DEPTH_MAX: u32 = 120;
/// The memory charged for a value in a table or variable.
const VALUE_BYTES: usize = size_of::<Value>();
/// The number of bytes that can be compared, searched or copied for the cost of one step.
const BYTES_PER_STEP: usize = 256;

type Result<T, E = Abort> = std::result::Result<T, E>;

/// The reason why a run ended early.
#[derive(Debug)]
pub(super) enum Abort {
    /// The script raised an error. Contains the reply text, worded as in Redis.
    Error(String),
    /// The script did something unsupported or exceeded a limit.
    Rejected(CommandRejection),
}

impl From<CommandRejection> for Abort {
    fn from(rejection: CommandRejection) -> Self {
        Self::Rejected(rejection)
    }
}

/// The state of one script run.
#[derive(Debug)]
pub(super) struct Interpreter<'a> {
    sha1: Sha1,
    keyspace: Keyspace<'a>,
    key_indices: HashMap<Bytes, usize>,
    /// The storage for all variables. Cells are never freed; the memory budget limits their number.
    cells: Vec<Value>,
    tables: Vec<Table>,
    budget: Budget,
    depth: u32,
}

/// The steps and memory that a run has left. The scripts of a transaction share one budget.
#[derive(Debug, Clone, Copy)]
pub struct Budget {
    steps: u32,
    memory_bytes: usize,
}

impl Budget {
    /// Returns a budget that is sufficient for the scripts of lock libraries: 1% of the full budget, plus 0.1% per key.
    #[must_use]
    pub fn small(keys: usize) -> Self {
        let per_mille = 10 + keys.min(SMALL_BUDGET_KEYS_MAX);
        Self { steps: STEPS_MAX / 1_000 * per_mille as u32, memory_bytes: MEMORY_BYTES_MAX / 1_000 * per_mille }
    }

    /// Returns whether a script was rejected for exhausting its budget.
    #[must_use]
    pub fn was_exceeded(rejection: &CommandRejection) -> bool {
        matches!(rejection.kind, "steps" | "memory")
    }
}

impl Default for Budget {
    fn default() -> Self {
        Self { steps: STEPS_MAX, memory_bytes: MEMORY_BYTES_MAX }
    }
}

/// A script, with its keys and arguments.
#[derive(Debug, Clone, Copy)]
pub(super) struct Invocation<'a> {
    pub(super) sha1: Sha1,
    pub(super) main: &'a Function,
    pub(super) keys: &'a [Bytes],
    pub(super) args: &'a [Bytes],
}

/// The result of a run, with its keyspace and remaining budget.
#[derive(Debug)]
pub(crate) struct RunOutcome<'a> {
    pub(crate) keyspace: Keyspace<'a>,
    pub(crate) budget: Budget,
    /// The reply, or the text of an error that the script raised.
    pub(crate) result: Result<Reply, String>,
}

/// Maps the variables of one function call to their cells.
#[derive(Debug)]
struct Frame {
    slots: Vec<usize>,
    upvalues: Vec<usize>,
}

/// The index of `KEYS` in `Interpreter::tables`.
const KEYS_TABLE_INDEX: usize = 0;
/// The index of `ARGV` in `Interpreter::tables`.
const ARGV_TABLE_INDEX: usize = 1;

/// Runs a script against the given key states. Key indices in the result refer to `invocation.keys`.
pub(super) fn run(
    invocation: Invocation<'_>,
    entries: &[Entry],
    environment: Environment,
) -> CommandResult<Evaluation> {
    let (unique, arg_key_indices) = dedup_keys(invocation.keys);
    // A duplicate key is identified by its first position.
    let mut first_positions = vec![0; unique.len()];
    for (position, key) in arg_key_indices.iter().enumerate().rev() {
        first_positions[*key] = position;
    }
    let entry_of = |first: &usize| entries[*first].clone();
    let unique_entries: Vec<Entry> = first_positions.iter().map(entry_of).collect();
    let key_indices = unique.iter().cloned().zip(0..).collect();
    let keyspace = Keyspace::new(&unique, &unique_entries, environment);
    let outcome = run_in_keyspace(keyspace, key_indices, invocation, environment.budget)?;
    let mut evaluation = match outcome.result {
        Ok(reply) => outcome.keyspace.finish(reply)?,
        Err(error) => outcome.keyspace.finish_with_script_failure(error),
    };
    evaluation.renumber_keys(&first_positions);
    Ok(evaluation)
}

/// Runs a script on a keyspace that earlier commands may have changed. `key_indices` maps the script's keys to their
/// indices in that keyspace.
pub(super) fn run_in_keyspace<'a>(
    keyspace: Keyspace<'a>,
    key_indices: HashMap<Bytes, usize>,
    Invocation { sha1, main, keys, args }: Invocation<'_>,
    budget: Budget,
) -> CommandResult<RunOutcome<'a>> {
    let list = |words: &[Bytes]| Table::new(words.iter().map(|word| Value::client_string(word.clone())).collect());
    let tables = vec![list(keys), list(args)];
    let mut interpreter = Interpreter { sha1, keyspace, key_indices, cells: Vec::new(), tables, budget, depth: 0 };
    let result = match interpreter.run_main(main) {
        Ok(reply) => Ok(reply),
        Err(Abort::Error(error)) => Err(error),
        Err(Abort::Rejected(rejection)) => return Err(rejection),
    };
    Ok(RunOutcome { keyspace: interpreter.keyspace, budget: interpreter.budget, result })
}

impl Interpreter<'_> {
    fn run_main(&mut self, script: &Function) -> Result<Reply> {
        let results = self.run_function(script, Vec::new(), Vec::new())?;
        let first = results.into_iter().next().unwrap_or(Value::Nil);
        self.value_to_reply(&first)
    }

    /// Deducts steps from the budget, and rejects the script if it is exhausted.
    fn charge_steps(&mut self, steps: u32) -> Result<()> {
        let exceeded = || self.rejection("steps", format_args!("it exceeds the limit of {STEPS_MAX} steps"));
        self.budget.steps = self.budget.steps.checked_sub(steps).ok_or_else(exceeded)?;
        Ok(())
    }

    /// Charges the steps for processing this many bytes.
    fn charge_steps_for_bytes(&mut self, bytes: usize) -> Result<()> {
        self.charge_steps(u32::try_from(bytes / BYTES_PER_STEP).unwrap_or(u32::MAX))
    }

    /// Deducts memory from the budget, and rejects the script if it is exhausted. Call this before allocating.
    fn charge_memory(&mut self, bytes: usize) -> Result<()> {
        let exceeded = || self.rejection("memory", format_args!("it allocates more than {MEMORY_BYTES_MAX} bytes"));
        self.budget.memory_bytes = self.budget.memory_bytes.checked_sub(bytes).ok_or_else(exceeded)?;
        Ok(())
    }

    /// Calls `run` one nesting level deeper, enforcing `DEPTH_MAX`.
    fn run_nested<T>(&mut self, run: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        if self.depth == DEPTH_MAX {
            return Err(self.rejection("depth", format_args!("it exceeds the maximum depth of {DEPTH_MAX} levels")));
        }
        self.depth += 1;
        let result = run(self);
        self.depth -= 1;
        result
    }

    fn new_table(&mut self, table: Table) -> Result<Value> {
        self.charge_memory(size_of::<Table>() + table.entry_count() * VALUE_BYTES)?;
        self.tables.push(table);
        Ok(Value::Table(self.tables.len() - 1))
    }

    fn new_cell(&mut self, value: Value) -> Result<usize> {
        self.charge_memory(VALUE_BYTES)?;
        self.cells.push(value);
        Ok(self.cells.len() - 1)
    }

    fn rejection(&self, kind: &'static str, reason: impl std::fmt::Display) -> Abort {
        let message = format!("script {} was not executed: {reason}", self.sha1);
        Abort::Rejected(CommandRejection::new(kind, message))
    }

    /// Returns a rejection for a construct on `line` that is outside the supported subset.
    fn unsupported_error(&self, line: u32, construct: impl std::fmt::Display) -> Abort {
        Abort::Rejected(super::unsupported_error(self.sha1, line, construct))
    }

    fn token_use_error(&self, line: u32) -> Abort {
        let reason = "a fencing token is filled in after the commit, so return it unchanged and use it in the client";
        self.rejection("token_use", format_args!("line {line}: {reason}"))
    }

    /// Returns a Lua runtime error, worded as in Redis.
    fn runtime_error(&self, line: u32, text: impl std::fmt::Display) -> Abort {
        self.script_error(line, &format!("ERR user_script:{line}: {text}"))
    }

    /// Returns the runtime error for an `action` that the type of `value` does not support.
    fn type_error(&self, line: u32, action: &str, value: &Value) -> Abort {
        if let Value::Token(_) = value {
            return self.token_use_error(line);
        }
        self.runtime_error(line, format_args!("attempt to {action} a {} value", value.type_name()))
    }

    /// Returns an error that ends the script, with its SHA-1 and line appended as in Redis.
    fn script_error(&self, line: u32, message: &str) -> Abort {
        Abort::Error(format!("{message} script: {}, on @user_script:{line}.", self.sha1))
    }
}
