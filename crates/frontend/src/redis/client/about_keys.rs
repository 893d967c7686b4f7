//! Commands that are only about keys. They change nothing of the connection, so several can be under way together.

use std::sync::Arc;

use bytes::Bytes;
use leasehold_redis::{Command, Request, parse};
use tokio::sync::SemaphorePermit;

use super::super::accounts::Account;
use super::super::errors::{self, Failure};
use super::super::execute::Program;
use super::super::pipeline::Turn;
use super::super::server::RedisServer;
use super::{Answer, Client};
use crate::calls::Call;
use crate::metrics;

/// A command that may be under way together with others, and the account of its client.
pub(in crate::redis) struct AboutKeys {
    command: Command,
    words: Vec<Bytes>,
    account: Arc<Account>,
}

impl AboutKeys {
    pub(in crate::redis) fn keys(&self) -> &[Bytes] {
        self.command.keys()
    }

    pub(in crate::redis) fn words(&self) -> &[Bytes] {
        &self.words
    }
}

impl Client {
    /// The command of a request, if it is only about keys. None: the request is answered alone.
    pub(in crate::redis) fn about_keys(&self, server: &RedisServer, request: &Request) -> Option<AboutKeys> {
        let (command, account) = (parse(request).ok()?, Arc::clone(self.account.as_ref()?));
        let is_about_keys = match &command {
            // An open `WATCH` notes what the client has read.
            Command::Keys(command) => !command.tells_values(),
            Command::Eval { .. } | Command::EvalSha { .. } => true,
            _ => false,
        };
        let is_carried_out = !self.transactions.queues(&command)
            && self.refuse_subscriber(&command).is_none()
            && self.check_database(&command).is_ok();
        let may_join = is_about_keys && is_carried_out && self.update_standing(server);
        may_join.then(|| AboutKeys { command, words: request.words.clone(), account })
    }

    /// Answers a command beside others. The permit bounds how many there are.
    pub(in crate::redis) async fn answer_about_keys(
        &self,
        server: &RedisServer,
        AboutKeys { command, words, account }: AboutKeys,
        turn: Turn,
        _permit: Option<SemaphorePermit<'_>>,
    ) -> Answer {
        server.count_command();
        let call = Call::begin(metrics::Door::Redis, command.name());
        let answer = self.perform_about_keys(server, &account, &command, &words, &turn).await;
        self.finish(call, answer, false)
    }

    pub(super) async fn perform_about_keys(
        &self,
        server: &RedisServer,
        account: &Account,
        command: &Command,
        words: &[Bytes],
        turn: &Turn,
    ) -> Result<Answer, Failure> {
        let (script, keys, args) = match command {
            Command::Keys(command) => return self.run(server, account, &Program::Command(command), words, turn).await,
            Command::Eval { body, keys, args } => (server.scripts().load(body)?.1, keys, args),
            Command::EvalSha { sha1, keys, args } => match server.scripts().get(*sha1) {
                Some(script) => (script, keys, args),
                None => return Ok(errors::no_script().into()),
            },
            // A defect. Nothing was done, and the client is told.
            other => {
                let problem = format!("internal error: {} is not a key command", other.name());
                return Err(Failure::refused("internal", problem));
            }
        };
        self.run(server, account, &Program::Script { script: &script, keys, args }, words, turn).await
    }
}
