//! The client of one connection: its account, its protocol, and the answers to its requests.

mod about_keys;
mod identity;
mod unauthenticated;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use leasehold_redis::{Command, Protocol, Reply, Request, ScriptCommand, Sha1, parse};
use leasehold_state_machine::Principal;

use super::accounts::Account;
use super::errors::{self, Failure};
use super::execute::{Caller, Executed, Program, execute, occupants};
use super::info;
use super::pipeline::Turn;
use super::sentinel::Asker;
use super::server::RedisServer;
use super::stream::ClientStream;
use super::subscriptions::{Subscriptions, is_of_sentinel};
use super::transactions::Transactions;
use crate::accept::slots::Slot;
use crate::calls::{Call, CallTime, CancelGuard};
use crate::error::CallError;
use crate::{auth, metrics};

pub(super) use self::about_keys::AboutKeys;
use self::unauthenticated::needs_no_login;

/// How long a command waits for a leader if it came while an earlier one waited in vain.
const SHORT_WAIT: Duration = Duration::from_millis(25);

/// The state of a connection, without its bytes.
pub(super) struct Client {
    id: u64,
    peer: SocketAddr,
    stream: ClientStream,
    slot: Arc<Slot>,
    protocol: Protocol,
    /// None: the client must log in first.
    account: Option<Arc<Account>>,
    name: Bytes,
    library_name: Bytes,
    library_version: Bytes,
    transactions: Transactions,
    subscriptions: Subscriptions,
    /// The client asked for this database, but there is only number 0. It may have ignored the error.
    another_database: Option<i32>,
    /// An earlier command waited for a leader in vain. Those that came meanwhile wait only briefly: otherwise each
    /// would wait as long, one after the other.
    pub(super) waits_briefly: bool,
}

/// The answer to a request.
pub(super) struct Answer {
    pub(super) reply: Reply,
    /// Gives up what was acquired, if it is dropped before the reply is sent.
    pub(super) guard: Option<CancelGuard>,
    /// Whether the connection ends after the reply.
    pub(super) last: bool,
    /// Whether the cluster carried the command out. None: the cluster was not asked.
    pub(super) carried_out: Option<bool>,
}

impl From<Reply> for Answer {
    fn from(reply: Reply) -> Self {
        Self { reply, guard: None, last: false, carried_out: None }
    }
}

fn error(text: impl Into<String>) -> Reply {
    Reply::Error(text.into())
}

impl Client {
    pub(super) fn new(id: u64, peer: SocketAddr, stream: ClientStream, slot: Arc<Slot>, server: &RedisServer) -> Self {
        let nothing = Bytes::new;
        let (name, library_name, library_version) = (nothing(), nothing(), nothing());
        let account = server.accounts().open();
        Self {
            id,
            peer,
            stream,
            slot,
            protocol: Protocol::default(),
            account,
            name,
            library_name,
            library_version,
            transactions: Transactions::default(),
            subscriptions: Subscriptions::default(),
            another_database: None,
            waits_briefly: false,
        }
    }

    /// The protocol of the replies.
    pub(super) fn protocol(&self) -> Protocol {
        self.protocol
    }

    /// Whether the client must log in first.
    fn needs_login(&self) -> bool {
        self.account.is_none()
    }

    /// Answers one request.
    pub(super) async fn answer(&mut self, server: &RedisServer, request: &Request) -> Answer {
        server.count_command();
        let is_authenticated = self.update_standing(server);
        if !is_authenticated {
            self.queue(server).await;
        }
        let command = match parse(request) {
            Ok(command) => command,
            Err(reply) => {
                Call::begin(metrics::Door::Redis, "unknown").end("not_understood");
                self.transactions.note_refused();
                return reply.into();
            }
        };
        if let Some(refused) = self.refuse_subscriber(&command) {
            return refused.into();
        }
        let is_exec = command == Command::Exec;
        let is_queued = self.transactions.queues(&command);
        let call = Call::begin(metrics::Door::Redis, if is_queued { "queue" } else { command.name() });
        let screened =
            if is_authenticated { Ok(()) } else { Box::pin(self.screen(server, &command, &request.words)).await };
        let answer = match screened.and_then(|()| self.check_database(&command)) {
            Ok(()) if is_queued => self.transactions.add(server, request).map(Answer::from),
            Ok(()) => self.perform(server, command, &request.words).await,
            Err(failure) => {
                self.transactions.note_refused();
                Err(failure)
            }
        };
        // The command may have changed the account.
        self.update_standing(server);
        self.finish(call, answer, is_exec)
    }

    /// Counts an answer.
    fn finish(&self, call: Call, answer: Result<Answer, Failure>, is_exec: bool) -> Answer {
        match answer {
            Ok(answer) => {
                call.end(if matches!(answer.reply, Reply::Error(_)) { "refused" } else { "ok" });
                answer
            }
            Err(failure) => {
                let carried_out = matches!(failure, Failure::Call(_)).then_some(false);
                match &failure {
                    Failure::Call(error) => call.fail(&self.named(None), error),
                    Failure::Refused(refused) => {
                        metrics::redis_refused(refused.kind);
                        call.end("refused");
                    }
                }
                Answer { carried_out, ..failure.reply(is_exec).into() }
            }
        }
    }

    async fn perform(&mut self, server: &RedisServer, command: Command, words: &[Bytes]) -> Result<Answer, Failure> {
        let account = self.account.clone();
        let Some(account) = account.or_else(|| needs_no_login(&command).then(|| Arc::new(Account::anonymous()))) else {
            return Ok(error("NOAUTH Authentication required.").into());
        };
        let reply = match command {
            Command::Hello(hello) => self.hello(server, &hello).await,
            Command::Auth { user, password } => self.auth(server, user.as_deref(), &password).await,
            Command::Select => {
                self.another_database = None;
                Reply::ok()
            }
            Command::SelectAnother(number) => {
                self.another_database = Some(number);
                errors::no_such_database()
            }
            Command::Ping(text) if self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty() => {
                Reply::Array(vec![Reply::text("pong"), Reply::Bulk(text.unwrap_or_default())])
            }
            Command::Ping(None) => Reply::Status("PONG".into()),
            Command::Ping(Some(text)) | Command::Echo(text) => Reply::Bulk(text),
            Command::Client(command) => self.client(&command, &account),
            Command::Info(sections) => Reply::text(info::text(server, &sections)),
            Command::CommandTable(reply) => reply,
            Command::Quit => return Ok(Answer { last: true, ..Reply::ok().into() }),
            Command::Reset => {
                *self = Self::new(self.id, self.peer, self.stream.clone(), Arc::clone(&self.slot), server);
                Reply::Status("RESET".into())
            }
            Command::Script(command) => script(server, command)?,
            Command::Eval { .. } | Command::EvalSha { .. } | Command::Keys(_) => {
                let answer = self.perform_about_keys(server, &account, &command, words, &Turn::COME).await?;
                self.transactions.note_read(&command);
                return Ok(answer);
            }
            Command::Multi => self.transactions.begin(),
            Command::Exec => return self.exec(server, &account).await,
            Command::Discard => self.transactions.discard(),
            Command::Watch(keys) => self.watch(server, &account, &keys).await?,
            Command::Unwatch => {
                self.transactions.unwatch();
                Reply::ok()
            }
            Command::Subscription(command) => {
                self.subscriptions.check(&command)?;
                if command.begins && !is_of_sentinel(&command) {
                    let time = self.time(server);
                    let who = self.who(server, &account, time).await;
                    self.subscriptions.watch(server, who, &account.namespace, time).await?;
                }
                self.subscriptions.change(server, self.asker(), &command).await
            }
            Command::Role => info::role(),
            Command::Sentinel(command) => server.nodes().answer(&self.asker(), &command).await?,
        };
        Ok(reply.into())
    }

    /// Refuses commands about keys after the client was refused its database. A client that ignored the error must not
    /// share the locks of database 0.
    fn check_database(&self, command: &Command) -> Result<(), Failure> {
        match self.another_database {
            Some(number) if !command.keys().is_empty() => Err(Failure::refused(
                "another_database",
                format_args!(
                    "this connection selected database {number}, but only database 0 exists: nothing was done. \
                     Configure the client for database 0, and isolate applications with passwords that map to \
                     namespaces, or with key prefixes"
                ),
            )),
            _ => Ok(()),
        }
    }

    /// Refuses most commands of a subscriber over RESP2, which cannot tell their replies from messages.
    fn refuse_subscriber(&self, command: &Command) -> Option<Reply> {
        let restricted = self.protocol == Protocol::Resp2 && !self.subscriptions.is_empty();
        let always = matches!(command, Command::Subscription(_) | Command::Ping(_) | Command::Quit | Command::Reset);
        (restricted && !always).then(|| {
            error(format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                command.name()
            ))
        })
    }

    /// The next message of the subscriptions. See [`Subscriptions::next`].
    pub(super) async fn message(&mut self) -> Result<Reply, CallError> {
        self.subscriptions.next().await
    }

    async fn exec(&mut self, server: &RedisServer, account: &Account) -> Result<Answer, Failure> {
        let prepared = match self.transactions.end() {
            Ok(prepared) => prepared,
            Err(reply) => return Ok(reply.into()),
        };
        let mut answer = self.run(server, account, &Program::Transaction(&prepared), &[], &Turn::COME).await?;
        if let Reply::Error(error) = &mut answer.reply {
            *error = errors::discarded(error);
        }
        Ok(answer)
    }

    async fn watch(&mut self, server: &RedisServer, account: &Account, keys: &[Bytes]) -> Result<Reply, Failure> {
        let keys = match self.transactions.new_watches(keys) {
            Ok(keys) => keys,
            Err(reply) => return Ok(reply),
        };
        let time = self.time(server);
        let caller = self.caller(account, self.who(server, account, time).await, &[]);
        let occupants = occupants(server, &caller, &keys, time).await;
        self.transactions.watch(keys, occupants.as_deref().ok());
        occupants.map(|_| Reply::ok())
    }

    async fn run(
        &self,
        server: &RedisServer,
        account: &Account,
        program: &Program<'_>,
        words: &[Bytes],
        turn: &Turn,
    ) -> Result<Answer, Failure> {
        let time = self.time(server);
        let caller = self.caller(account, self.who(server, account, time).await, words);
        let Executed { reply, guard } = Box::pin(execute(server, &caller, program, time, turn)).await?;
        Ok(Answer { guard, carried_out: Some(true), ..reply.into() })
    }

    /// Who calls, for a command that takes a right.
    async fn who(&self, server: &RedisServer, account: &Account, time: CallTime) -> auth::Caller {
        let who = self.named(account.principal(server.calls(), time).await);
        who.count();
        who
    }

    fn named(&self, principal: Option<Principal>) -> auth::Caller {
        auth::Caller { door: metrics::Door::Redis, address: Some(self.peer), principal }
    }

    fn caller<'a>(&'a self, account: &'a Account, who: auth::Caller, words: &'a [Bytes]) -> Caller<'a> {
        Caller {
            account,
            who,
            words,
            stream: &self.stream,
            peer: self.peer,
            name: std::str::from_utf8(&self.name).unwrap_or_default(),
        }
    }

    fn asker(&self) -> Asker {
        let client = self.peer.ip();
        Asker { client, reached: self.stream.reached().unwrap_or(client) }
    }

    /// The time of a command that begins now.
    fn time(&self, server: &RedisServer) -> CallTime {
        let waits_briefly = self.waits_briefly && server.calls().node().leader().borrow().is_none();
        CallTime::begin(waits_briefly.then_some(SHORT_WAIT), server.calls().options())
    }
}

fn script(server: &RedisServer, command: ScriptCommand) -> Result<Reply, Failure> {
    Ok(match command {
        ScriptCommand::Load(body) => Reply::text(server.scripts().load(&body)?.0.to_string()),
        ScriptCommand::Exists(names) => {
            let exists = |name: &Bytes| Sha1::from_hex(name).is_some_and(|name| server.scripts().has(name));
            Reply::Array(names.iter().map(|name| Reply::Integer(i64::from(exists(name)))).collect())
        }
        ScriptCommand::Flush => {
            server.scripts().flush();
            Reply::ok()
        }
    })
}
