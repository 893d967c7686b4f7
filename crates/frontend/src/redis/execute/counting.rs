//! Counts a program as one call however often it is evaluated, and applies the rate limit if it is a try-lock.

use leasehold_redis_semantics::{Budget, CompanionKey, Effect, Entry, Environment, Evaluation};
use leasehold_state_machine::{Role, StateMachine};

use super::{CommandContext, Program};
use crate::calls::statistics::CountedCall;
use crate::error::CallResult;
use crate::redis::server::RedisServer;

pub(super) struct ProgramCounter<'a> {
    context: &'a CommandContext<'a>,
    names: &'a [String],
    call: CountedCall,
    is_charged: bool,
}

impl<'a> ProgramCounter<'a> {
    pub(super) fn new(context: &'a CommandContext<'a>, names: &'a [String]) -> Self {
        Self { context, names, call: None, is_charged: false }
    }

    fn locks(&self) -> impl Iterator<Item = &str> {
        self.names.iter().map(String::as_str).filter(|name| CompanionKey::parse(name.as_bytes()).is_none())
    }

    pub(super) fn count_once(&mut self, state: &StateMachine, role: Role) {
        if self.call.is_none() {
            let CommandContext { server, identity, account, .. } = self.context;
            self.call = server.statistics.count_call(state, identity, role, &account.namespace, self.locks());
        }
    }

    /// Returns false if the try-lock exceeds the rate limit but the read may have been stale. The caller must then read
    /// again, because a re-entry looks like a new acquire on a lagging node.
    pub(super) fn admit_try_lock(&mut self, is_fresh: bool) -> CallResult<bool> {
        if self.is_charged || self.call.is_none() {
            return Ok(true);
        }
        let RedisServer { call_context, locks, statistics, .. } = self.context.server;
        let charged = locks.charge_rate(&call_context.state(), &self.context.identity);
        match charged {
            Ok(()) => {
                self.is_charged = true;
                Ok(true)
            }
            Err(_) if !is_fresh => Ok(false),
            Err(error) => {
                statistics.count_rate_limited(&self.call, self.locks());
                Err(error)
            }
        }
    }

    pub(super) fn count_failed_try(&mut self, key: usize) -> CallResult<()> {
        self.admit_try_lock(true)?;
        self.context.server.statistics.count_failed_try(&self.call, &self.names[key]);
        crate::grant_log::log_denial(&self.context.account.namespace, &self.names[key], &self.context.identity);
        Ok(())
    }
}

/// Returns the key that made a try-lock fail, given an evaluation without an effect. A program is a failed try-lock if,
/// with all locks free, it would have acquired that key and replied differently.
pub(super) fn blocking_key(
    program: &Program<'_>,
    entries: &[Entry],
    environment: Environment,
    actual: &Evaluation,
) -> Option<usize> {
    let is_taken = |entry: &Entry| matches!(entry, Entry::Held(_) | Entry::InLockDelay { .. } | Entry::NonExclusive);
    if !entries.iter().any(is_taken) {
        return None;
    }
    let free: Vec<_> =
        entries.iter().map(|entry| if is_taken(entry) { Entry::Absent } else { entry.clone() }).collect();
    let if_free = program.evaluate(&free, Environment { budget: Budget::small(free.len()), ..environment }).ok()?;
    match if_free.effect {
        Effect::Acquire { keys, .. } if if_free.reply != actual.reply => {
            keys.into_iter().find(|key| is_taken(&entries[*key]))
        }
        _ => None,
    }
}
