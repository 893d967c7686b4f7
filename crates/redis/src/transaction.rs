//! Transactions: the commands between `MULTI` and `EXEC`.

use std::collections::HashMap;

use bytes::Bytes;

use crate::{
    CommandRejection, Entry, Evaluation, KeyCommand, Reply, Script,
    keyspace::Keyspace,
    operation::Operation,
    script::{Budget, RunOutcome},
};

/// Commands and scripts that are evaluated in order, over one keyspace, with one effect.
///
/// A transaction is carried out as a whole or not at all. If one command fails, its error is the reply to all of them.
/// Redis would carry out the others.
#[derive(Debug, Default)]
pub struct Transaction {
    /// Without repeats.
    keys: Vec<Bytes>,
    key_indices: HashMap<Bytes, usize>,
    steps: Vec<Step>,
}

/// One command. Its keys are indices among those of the transaction.
#[derive(Debug)]
enum Step {
    /// A command without keys, and its reply.
    FixedReply(Reply),
    Command {
        operation: Operation,
        keys: Vec<usize>,
    },
    Script {
        script: Script,
        keys: Vec<Bytes>,
        args: Vec<Bytes>,
        key_indices: HashMap<Bytes, usize>,
    },
}

impl Transaction {
    /// Adds a command whose reply is known.
    pub fn add_reply(&mut self, reply: Reply) {
        self.steps.push(Step::FixedReply(reply));
    }

    /// Adds a command over keys.
    pub fn add_command(&mut self, command: &KeyCommand) {
        let call = command.key_operation();
        let keys = call.keys.iter().map(|key| self.add_key(key)).collect();
        self.steps.push(Step::Command { operation: call.operation.clone(), keys });
    }

    /// Adds a call of a script.
    pub fn add_script(&mut self, script: Script, keys: Vec<Bytes>, args: Vec<Bytes>) {
        let key_indices = keys.iter().map(|key| (key.clone(), self.add_key(key))).collect();
        self.steps.push(Step::Script { script, keys, args, key_indices });
    }

    /// Adds a key. Returns its index in [`Transaction::keys`].
    pub fn add_key(&mut self, key: &Bytes) -> usize {
        if let Some(index) = self.key_indices.get(key) {
            return *index;
        }
        let index = self.keys.len();
        self.keys.push(key.clone());
        self.key_indices.insert(key.clone(), index);
        index
    }

    /// Its distinct keys, in the order in which [`Transaction::evaluate`] needs the entries.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// Evaluates the transaction for keys in these states. `checked`: the keys whose owners the client has compared
    /// itself, and which did not change since.
    ///
    /// # Panics
    /// If there are not as many entries as keys.
    pub fn evaluate(&self, entries: &[Entry], checked: &[usize]) -> Result<Evaluation, CommandRejection> {
        self.evaluate_with_budget(entries, checked, Budget::default())
    }

    /// The same as [`Self::evaluate`], within another budget for all its scripts together.
    pub fn evaluate_with_budget(
        &self,
        entries: &[Entry],
        checked: &[usize],
        mut budget: Budget,
    ) -> Result<Evaluation, CommandRejection> {
        assert_eq!(entries.len(), self.keys.len(), "one entry for each key");
        let mut keyspace = Keyspace::new(&self.keys, entries);
        for key in checked {
            keyspace.mark_owner_checked(*key);
        }
        let mut replies = Vec::with_capacity(self.steps.len());
        for step in &self.steps {
            let reply = match step {
                Step::FixedReply(reply) => reply.clone(),
                Step::Command { operation, keys } => keyspace.execute(operation, keys, true)?,
                Step::Script { script, keys, args, key_indices } => {
                    let outcome = script.run_in_keyspace(keyspace, key_indices.clone(), keys, args, budget)?;
                    let RunOutcome { result, .. } = outcome;
                    (keyspace, budget) = (outcome.keyspace, outcome.budget);
                    result.unwrap_or_else(Reply::Error)
                }
            };
            if let Reply::Error(error) = reply {
                return Ok(keyspace.finish_with_error(error));
            }
            replies.push(reply);
        }
        keyspace.finish(Reply::Array(replies))
    }
}

#[cfg(test)]
mod tests;
