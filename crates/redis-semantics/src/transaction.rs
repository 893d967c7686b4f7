//! Transactions: the commands between `MULTI` and `EXEC`.

use std::collections::HashMap;

use bytes::Bytes;

use crate::{
    CommandRejection, Entry, Environment, Evaluation, KeyCommand, Reply, Script, keyspace::Keyspace,
    operation::Operation,
};

/// Commands and scripts that are evaluated in order on one keyspace and produce one effect.
///
/// A transaction is all or nothing. If a command fails, its error becomes the reply to the whole transaction, whereas
/// Redis would still execute the other commands.
#[derive(Debug, Default)]
pub struct Transaction {
    /// The distinct keys.
    keys: Vec<Bytes>,
    key_indices: HashMap<Bytes, usize>,
    steps: Vec<Step>,
}

/// A queued command. Key indices refer to the transaction's keys.
#[derive(Debug)]
enum Step {
    /// A command without keys, whose reply is already known.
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
    /// Adds a command whose reply is already known.
    pub fn add_reply(&mut self, reply: Reply) {
        self.steps.push(Step::FixedReply(reply));
    }

    /// Adds a key command.
    pub fn add_command(&mut self, command: &KeyCommand) {
        let call = command.key_operation();
        let keys = call.keys.iter().map(|key| self.add_key(key)).collect();
        self.steps.push(Step::Command { operation: call.operation.clone(), keys });
    }

    /// Adds a script invocation.
    pub fn add_script(&mut self, script: Script, keys: Vec<Bytes>, args: Vec<Bytes>) {
        let key_indices = keys.iter().map(|key| (key.clone(), self.add_key(key))).collect();
        self.steps.push(Step::Script { script, keys, args, key_indices });
    }

    /// Adds a key if it is new, and returns its index in [`Transaction::keys`].
    pub fn add_key(&mut self, key: &Bytes) -> usize {
        if let Some(index) = self.key_indices.get(key) {
            return *index;
        }
        let index = self.keys.len();
        self.keys.push(key.clone());
        self.key_indices.insert(key.clone(), index);
        index
    }

    /// Returns the distinct keys, in the order in which [`Transaction::evaluate`] expects their entries.
    #[must_use]
    pub fn keys(&self) -> &[Bytes] {
        &self.keys
    }

    /// Evaluates the transaction against the given key states. `checked_keys` lists the keys that count as
    /// owner-checked: the client read them before the transaction, and they have not changed since.
    ///
    /// # Panics
    /// If the number of entries differs from the number of keys.
    pub fn evaluate(&self, entries: &[Entry], checked_keys: &[usize]) -> Result<Evaluation, CommandRejection> {
        self.evaluate_in(entries, checked_keys, Environment::default())
    }

    /// Like [`Self::evaluate`], but with an explicit environment.
    pub fn evaluate_in(
        &self,
        entries: &[Entry],
        checked_keys: &[usize],
        environment: Environment,
    ) -> Result<Evaluation, CommandRejection> {
        assert_eq!(entries.len(), self.keys.len(), "one entry for each key");
        let mut keyspace = Keyspace::new(&self.keys, entries, environment);
        let mut budget = environment.budget;
        for key in checked_keys {
            keyspace.mark_owner_checked(*key);
        }
        let mut replies = Vec::with_capacity(self.steps.len());
        for step in &self.steps {
            let reply = match step {
                Step::FixedReply(reply) => reply.clone(),
                Step::Command { operation, keys } => keyspace.execute(operation, keys, true)?,
                Step::Script { script, keys, args, key_indices } => {
                    let outcome = script.run_in_keyspace(keyspace, key_indices.clone(), keys, args, budget)?;
                    (keyspace, budget) = (outcome.keyspace, outcome.budget);
                    match outcome.result {
                        Ok(reply) => reply,
                        Err(error) => return Ok(keyspace.finish_with_script_failure(error)),
                    }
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
