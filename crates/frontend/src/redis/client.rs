//! Per-connection client state, such as the account and protocol version, and command dispatch.

mod databases;
mod identity;
mod key_commands;
mod rejections;
mod unauthenticated;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use leasehold_redis_semantics::{
    Command, CommandRejection, Protocol, Reply, Request, SENTINEL_MASTER_NAME, ScriptCommand, Sha1, Subscription, parse,
};
use leasehold_state_machine::{HolderSummary, Principal, RedisSender};

use super::accounts::Account;
use super::drain::Library;
use super::errors::{self, CommandError, Result};
use super::execute::{CommandContext, ExecutionOutput, Program, execute, read_holders};
use super::info;
use super::listeners::PortKind;
use super::pipeline::Turn;
use super::sentinel::SentinelClient;
use super::server::RedisServer;
use super::stream::ClientStream;
use super::subscriptions::{Subscriptions, is_sentinel_subscription};
use super::transactions::TransactionState;
use crate::accept::slots::ConnectionSlot;
use crate::calls::context::{CallTimer, CallTiming};
use crate::calls::locks::CancelGuard;
use crate::error::CallError;
use crate::{auth, metrics};

use self::databases::{check_mapping, confirm_mapping};
pub(super) use self::key_commands::PipelinedCommand;
use self::unauthenticated::is_allowed_without_auth;

/// Timeout for commands that were queued behind one that timed out waiting for a leader.
const FAIL_FAST_TIMEOUT: Duration = Duration::from_millis(25);

/// The state of a connection, excluding its I/O buffers.
pub(super) struct RedisClient {
    id: u64,
    peer: SocketAddr,
    port_kind: PortKind,
    stream: ClientStream,
    slot: Arc<ConnectionSlot>,
    pub(super) protocol: Protocol,
    /// `None` until the client authenticates, if a password is required.
    account: Option<Arc<Account>>,
    name: Bytes,
    /// See [`RedisSender::copy_version`]. The copy of a move announces it in `name`.
    copy_version: u32,
    /// Derived from `library_name`.
    pub(super) library: Library,
    library_name: Bytes,
    library_version: Bytes,
    transactions: TransactionState,
    subscriptions: Subscriptions,
    /// The database that the client selected but cannot use. The client may have ignored the error.
    rejected_database: Option<i32>,
    /// Set after a command timed out waiting for a leader. Commands that arrived in the meantime then use a short
    /// timeout, instead of each waiting the full time in turn.
    pub(super) is_failing_fast: bool,
}

pub(super) struct CommandResponse {
    pub(super) reply: Reply,
    /// Releases any acquired locks if it is dropped before the reply is sent.
    pub(super) cancel_guard: Option<CancelGuard>,
    /// Whether to close the connection after sending the reply.
    pub(super) closes_connection: bool,
    /// Whether the cluster executed the command, or `None` if the command did not involve the cluster.
    pub(super) was_executed: Option<bool>,
    /// Whether the reply is the runtime error of a script.
    has_script_failed: bool,
}

impl From<Reply> for CommandResponse {
    fn from(reply: Reply) -> Self {
        Self { reply, cancel_guard: None, closes_connection: false, was_executed: None, has_script_failed: false }
    }
}

fn error_reply(text: impl Into<String>) -> Reply {
    Reply::Error(text.into())
}

impl RedisClient {
    pub(super) fn new(
        id: u64,
        peer: SocketAddr,
        port_kind: PortKind,
        stream: ClientStream,
        slot: Arc<ConnectionSlot>,
        server: &RedisServer,
    ) -> Self {
        Self {
            id,
            peer,
            port_kind,
            stream,
            slot,
            protocol: Protocol::default(),
            account: server.accounts.default_account(),
            name: Bytes::new(),
            copy_version: 0,
            library: Library::Unnamed,
            library_name: Bytes::new(),
            library_version: Bytes::new(),
            transactions: TransactionState::default(),
            subscriptions: Subscriptions::default(),
            rejected_database: None,
            is_failing_fast: false,
        }
    }

    pub(super) async fn handle_request(&mut self, server: &RedisServer, request: &Request) -> CommandResponse {
        server.count_command();
        let is_authenticated = self.update_quota_class(server);
        if !is_authenticated {
            self.throttle_unauthenticated(server).await;
        }
        let command = match parse(request) {
            Ok(command) => command,
            Err(error) => {
                CallTimer::start(metrics::Api::Redis, "unknown").finish_with_label("not_understood");
                self.transactions.record_rejection();
                self.report_parse_error(server, &request.argv, &error);
                return Reply::from(error).into();
            }
        };
        if let Some(rejection) = self.reject_in_subscriber_mode(&command) {
            return rejection.into();
        }
        let (name, is_exec) = (command.name(), command == Command::Exec);
        let is_queued = self.transactions.should_queue(&command);
        let call = CallTimer::start(metrics::Api::Redis, if is_queued { "queue" } else { name });
        let authorized = if is_authenticated {
            Ok(())
        } else {
            Box::pin(self.authorize_unauthenticated(server, &command, &request.argv)).await
        };
        let subscribed_as = if self.subscriptions.is_empty() { None } else { self.account.clone() };
        let result = match self.check_port(&command).and(authorized).and_then(|()| self.check_database(&command)) {
            Ok(()) if is_queued => self.transactions.enqueue(server, request).map(CommandResponse::from),
            Ok(()) => self.dispatch(server, command, &request.argv).await,
            Err(failure) => {
                self.transactions.record_rejection();
                Err(failure)
            }
        };
        // The command may have changed the account.
        self.update_quota_class(server);
        self.report_rejection(server, name, &result);
        let mut response = self.finish_call(call, result, is_exec);
        if let Some(previous) = subscribed_as {
            // A subscriber without a watch would miss releases, so it must reconnect.
            response.closes_connection |= Box::pin(self.move_subscriptions(server, &previous)).await.is_err();
        }
        response
    }

    /// Records a call's result in the metrics and converts an error to a reply.
    fn finish_call(&self, call: CallTimer, result: Result<CommandResponse>, is_exec: bool) -> CommandResponse {
        match result {
            Ok(result) => {
                call.finish_with_label(if matches!(result.reply, Reply::Error(_)) { "refused" } else { "ok" });
                result
            }
            Err(failure) => {
                let was_executed = matches!(failure, CommandError::Call(_)).then_some(false);
                match &failure {
                    CommandError::Call(error) => call.fail(&self.identity_for(None), error),
                    CommandError::Rejected(rejection) => {
                        metrics::record_redis_rejection(rejection.kind);
                        call.finish_with_label("refused");
                    }
                }
                CommandResponse { was_executed, ..failure.to_reply(is_exec).into() }
            }
        }
    }

    async fn dispatch(&mut self, server: &RedisServer, command: Command, words: &[Bytes]) -> Result<CommandResponse> {
        let anonymous = || is_allowed_without_auth(&command, self.port_kind).then(|| Arc::new(Account::anonymous()));
        let Some(account) = self.account.clone().or_else(anonymous) else {
            return Ok(error_reply("NOAUTH Authentication required.").into());
        };
        let reply = match command {
            Command::Hello(hello) => self.handle_hello(server, &hello).await,
            Command::Auth { user, password } => self.handle_auth(server, user.as_deref(), &password).await,
            Command::Select => return self.handle_select(server, &account, 0).await,
            Command::SelectNonZero(database) => return self.handle_select(server, &account, database).await,
            Command::Ping(text) if self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty() => {
                Reply::Array(vec![Reply::text("pong"), Reply::Bulk(text.unwrap_or_default())])
            }
            Command::Ping(text) => {
                self.check_open(server, &account)?;
                text.map_or_else(|| Reply::Status("PONG".into()), Reply::Bulk)
            }
            Command::Echo(text) => Reply::Bulk(text),
            Command::Client(command) => self.handle_client_command(&command, &account),
            Command::Info(sections) => Reply::text(info::render(server, self.port_kind, &account, &sections)),
            Command::CommandTable(reply) => reply,
            Command::Quit => return Ok(CommandResponse { closes_connection: true, ..Reply::ok().into() }),
            Command::Reset => {
                *self =
                    Self::new(self.id, self.peer, self.port_kind, self.stream.clone(), Arc::clone(&self.slot), server);
                Reply::Status("RESET".into())
            }
            Command::Script(command) => handle_script_command(server, command)?,
            Command::Eval { .. } | Command::EvalSha { .. } | Command::Keyspace(_) | Command::BlockingPop { .. } => {
                let response = self.execute_key_command(server, &account, &command, words, &Turn::IMMEDIATE).await?;
                self.transactions.record_read(&command);
                return Ok(response);
            }
            Command::Multi => self.transactions.begin(),
            Command::Exec => return self.handle_exec(server, &account).await,
            Command::Discard => self.transactions.discard(),
            Command::Watch(keys) => self.handle_watch(server, &account, &keys).await?,
            Command::Unwatch => {
                self.transactions.unwatch();
                Reply::ok()
            }
            Command::Subscription(command) => self.handle_subscription(server, &account, &command).await?,
            Command::Role => info::role_reply(self.port_kind),
            Command::Sentinel(command) => {
                server.sentinel.handle_command(&self.sentinel_client(), self.port_kind, &command).await?
            }
        };
        Ok(reply.into())
    }

    async fn handle_subscription(
        &mut self,
        server: &RedisServer,
        account: &Account,
        command: &Subscription,
    ) -> Result<Reply> {
        self.subscriptions.check_limits(command)?;
        let is_for_locks =
            command.is_subscribe && self.port_kind == PortKind::Data && !is_sentinel_subscription(command);
        if is_for_locks {
            self.watch_releases(server, account).await?;
        }
        let mut replies = vec![self.subscriptions.handle_command(server, self.sentinel_client(), command).await];
        // Read the state only once the new channels are watched, so that no release falls between the two.
        if is_for_locks {
            let state = server.call_context.state();
            let is_free = |name: &str| state.holder_summary(&account.namespace, name) == HolderSummary::Free;
            replies.extend(Subscriptions::missed_releases(command, is_free));
        }
        Ok(Reply::Multiple(replies))
    }

    async fn watch_releases(&mut self, server: &RedisServer, account: &Account) -> Result<()> {
        check_mapping(server, account)?;
        let CommandContext { identity, timing, .. } = self.command_context(server, account, &[]).await;
        identity.count_if_anonymous();
        self.subscriptions.ensure_watch(server, identity, &account.namespace, timing).await
    }

    /// Moves the subscriptions to the connection's namespace, if it differs from that of `previous`.
    async fn move_subscriptions(&mut self, server: &RedisServer, previous: &Account) -> Result<()> {
        match self.account.clone() {
            Some(account) if account.namespace != previous.namespace && self.subscriptions.stop_watch() => {
                self.watch_releases(server, &account).await
            }
            _ => Ok(()),
        }
    }

    /// Rejects lock commands on the dedicated Sentinel port.
    fn check_port(&self, command: &Command) -> Result<()> {
        let is_served = self.port_kind == PortKind::Data
            || is_allowed_without_auth(command, self.port_kind)
            || matches!(command, Command::Client(_) | Command::CommandTable(_));
        if is_served {
            return Ok(());
        }
        let problem = format!(
            "unknown command '{}' on the Sentinel port: connect to the Redis port, or configure the client for \
             Sentinel with the master name '{SENTINEL_MASTER_NAME}'",
            command.name()
        );
        Err(CommandRejection::as_in_redis("sentinel_port", problem).into())
    }

    /// Rejects most commands from a RESP2 subscriber, because RESP2 cannot distinguish replies from published messages.
    fn reject_in_subscriber_mode(&self, command: &Command) -> Option<Reply> {
        let is_subscriber_mode = self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty();
        let is_always_allowed =
            matches!(command, Command::Subscription(_) | Command::Ping(_) | Command::Quit | Command::Reset);
        (is_subscriber_mode && !is_always_allowed).then(|| {
            error_reply(format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                command.name()
            ))
        })
    }

    /// Waits for the next subscription message. See [`Subscriptions::next_message`].
    pub(super) async fn next_message(&mut self) -> Result<Reply, CallError> {
        self.subscriptions.next_message().await
    }

    async fn handle_exec(&mut self, server: &RedisServer, account: &Account) -> Result<CommandResponse> {
        let prepared = match self.transactions.prepare_exec() {
            Ok(prepared) => prepared,
            Err(reply) => return Ok(reply.into()),
        };
        let mut response =
            self.run_program(server, account, &Program::Transaction(&prepared), &[], &Turn::IMMEDIATE).await?;
        if let Reply::Error(error) = &mut response.reply {
            *error = errors::exec_abort_message(error);
        }
        Ok(response)
    }

    async fn handle_watch(&mut self, server: &RedisServer, account: &Account, keys: &[Bytes]) -> Result<Reply> {
        let keys = self.transactions.keys_to_watch(keys)?;
        let context = self.command_context(server, account, &[]).await;
        context.identity.count_if_anonymous();
        let holders =
            read_holders(&context, &keys).await.and_then(|holders| check_mapping(server, account).map(|()| holders));
        self.transactions.watch(keys, holders.as_deref().ok());
        holders.map(|_| Reply::ok())
    }

    async fn run_program(
        &self,
        server: &RedisServer,
        account: &Account,
        program: &Program<'_>,
        words: &[Bytes],
        turn: &Turn,
    ) -> Result<CommandResponse> {
        check_mapping(server, account)?;
        let context = self.command_context(server, account, words).await;
        context.identity.count_if_anonymous();
        let ExecutionOutput { reply, cancel_guard, has_script_failed } =
            Box::pin(execute(&context, program, turn)).await?;
        if account.database != 0 && cancel_guard.is_some() {
            // On failure, dropping the guard releases the locks.
            Box::pin(confirm_mapping(&context)).await?;
        }
        Ok(CommandResponse { cancel_guard, was_executed: Some(true), has_script_failed, ..reply.into() })
    }

    fn identity_for(&self, principal: Option<Principal>) -> auth::ClientContext {
        auth::ClientContext::new(metrics::Api::Redis, Some(self.peer), principal)
    }

    fn sender(&self, account: &Account) -> RedisSender {
        RedisSender { user_hash: account.user_hash, copy_version: self.copy_version }
    }

    /// Fails a health check while the client's namespace is closed. It must not wait for a leader, so it may be stale.
    ///
    /// A Sentinel connection never selects a database, so database 0 passes if the client could select an open one.
    fn check_open(&self, server: &RedisServer, account: &Account) -> Result<()> {
        if self.port_kind == PortKind::Sentinel || self.quota_class(server) == auth::QuotaClass::Unauthenticated {
            return Ok(());
        }
        let check =
            |account: &Account| server.call_context.state().check_open_to(self.sender(account), &account.namespace);
        let has_open_database = || account.mapped_databases(&server.call_context).any(|other| check(&other).is_ok());
        match check(account) {
            Err(closed) if account.database != 0 || !has_open_database() => Err(CallError::from(closed).into()),
            _ => Ok(()),
        }
    }

    /// Starts a command's timing and resolves the client's identity, for a command that requires authorization.
    async fn command_context<'a>(
        &'a self,
        server: &'a RedisServer,
        account: &'a Account,
        argv: &'a [Bytes],
    ) -> CommandContext<'a> {
        let timing = self.call_timing(server);
        let identity = self.identity_for(account.principal(&server.call_context, timing).await);
        let identity = auth::ClientContext { redis: Some(self.sender(account)), ..identity };
        let client_name = std::str::from_utf8(&self.name).unwrap_or_default();
        CommandContext { server, timing, account, identity, argv, stream: &self.stream, peer: self.peer, client_name }
    }

    fn sentinel_client(&self) -> SentinelClient {
        let peer_ip = self.peer.ip();
        SentinelClient { peer_ip, local_ip: self.stream.local_ip().unwrap_or(peer_ip) }
    }

    /// Returns the start time and deadline for a command that starts now.
    fn call_timing(&self, server: &RedisServer) -> CallTiming {
        let is_failing_fast = self.is_failing_fast && server.call_context.node().watch_leader().borrow().is_none();
        CallTiming::start(is_failing_fast.then_some(FAIL_FAST_TIMEOUT), server.call_context.options())
    }
}

fn handle_script_command(server: &RedisServer, command: ScriptCommand) -> Result<Reply> {
    Ok(match command {
        ScriptCommand::Load(body) => Reply::text(server.scripts.load(&body)?.0.to_string()),
        ScriptCommand::Exists(names) => {
            let exists = |name: &Bytes| Sha1::from_hex(name).is_some_and(|name| server.scripts.contains(name));
            Reply::Array(names.iter().map(|name| Reply::Integer(i64::from(exists(name)))).collect())
        }
        ScriptCommand::Flush => {
            server.scripts.flush();
            Reply::ok()
        }
    })
}
