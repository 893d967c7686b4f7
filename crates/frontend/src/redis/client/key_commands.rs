//! Commands that only access keys. They do not change connection state, so several can be in flight concurrently.

use std::sync::Arc;

use bytes::Bytes;
use leasehold_redis_semantics::{Command, Reply, Request, check_script_keys, parse};
use tokio::sync::SemaphorePermit;

use super::super::accounts::Account;
use super::super::blocking;
use super::super::errors::{self, CommandError, Result};
use super::super::execute::Program;
use super::super::pipeline::Turn;
use super::super::server::RedisServer;
use super::{CommandResponse, RedisClient};
use crate::calls::context::CallTimer;
use crate::metrics;

/// A command that may run concurrently with others in a pipeline, and the account it runs under.
pub(in crate::redis) struct PipelinedCommand {
    command: Command,
    pub(in crate::redis) argv: Vec<Bytes>,
    account: Arc<Account>,
}

impl PipelinedCommand {
    pub(in crate::redis) fn keys(&self) -> &[Bytes] {
        self.command.keys()
    }
}

impl RedisClient {
    /// Returns the request as a command that can be pipelined, or `None` if it must run alone.
    pub(in crate::redis) fn to_pipelined_command(
        &self,
        server: &RedisServer,
        request: &Request,
    ) -> Option<PipelinedCommand> {
        let (command, account) = (parse(request).ok()?, Arc::clone(self.account.as_ref()?));
        let is_key_command = match &command {
            // Commands that return values run alone, because an active `WATCH` records what the client has read.
            Command::Keyspace(command) => !command.returns_values(),
            Command::Eval { .. } | Command::EvalSha { .. } => true,
            _ => false,
        };
        let runs_immediately = !self.transactions.should_queue(&command)
            && self.reject_in_subscriber_mode(&command).is_none()
            && self.check_port(&command).is_ok()
            && self.check_database(&command).is_ok();
        let can_pipeline = is_key_command && runs_immediately && self.update_quota_class(server);
        can_pipeline.then(|| PipelinedCommand { command, argv: request.argv.clone(), account })
    }

    /// Handles a command concurrently with others. The permit limits the number of such commands on the node.
    pub(in crate::redis) async fn handle_pipelined_command(
        &self,
        server: &RedisServer,
        PipelinedCommand { command, argv, account }: PipelinedCommand,
        turn: Turn,
        _permit: Option<SemaphorePermit<'_>>,
    ) -> CommandResponse {
        server.count_command();
        let call = CallTimer::start(metrics::Api::Redis, command.name());
        let result = self.execute_key_command(server, &account, &command, &argv, &turn).await;
        self.report_rejection(server, command.name(), &result);
        self.finish_call(call, result, false)
    }

    pub(super) async fn execute_key_command(
        &self,
        server: &RedisServer,
        account: &Account,
        command: &Command,
        argv: &[Bytes],
        turn: &Turn,
    ) -> Result<CommandResponse> {
        if let Command::Eval { keys, .. } | Command::EvalSha { keys, .. } = command {
            check_script_keys(keys)?;
        }
        let (script, keys, args) = match command {
            Command::BlockingPop { list, lock, timeout } => {
                super::databases::check_mapping(server, account)?;
                let context = self.command_context(server, account, argv).await;
                context.identity.count_if_anonymous();
                let is_free = Box::pin(blocking::wait_until_free(&context, lock, *timeout)).await?;
                let signal = Reply::Array(vec![Reply::Bulk(list.clone()), Reply::text("1")]);
                return Ok(if is_free { signal } else { Reply::NilArray }.into());
            }
            Command::Keyspace(command) => {
                return self.run_program(server, account, &Program::Command(command), argv, turn).await;
            }
            Command::Eval { body, keys, args } => (server.scripts.load(body)?.1, keys, args),
            Command::EvalSha { sha1, keys, args } => match server.scripts.get(*sha1) {
                Some(script) => (script, keys, args),
                None => return Ok(errors::no_script_reply().into()),
            },
            // Reachable only through a bug. The command had no effect, so return an error.
            other => {
                let problem = format!("internal error: {} is not a key command", other.name());
                return Err(CommandError::rejected("internal", problem));
            }
        };
        self.run_program(server, account, &Program::Script { script: &script, keys, args }, argv, turn).await
    }
}
