//! The connection commands `HELLO`, `AUTH` and `CLIENT`.

use std::sync::Arc;

use bytes::Bytes;
use leasehold_redis_semantics::{COPY_CLIENT_NAME, ClientCommand, Hello, Protocol, Reply};

use super::super::accounts::{Account, find_account_by_token};
use super::super::drain::Library;
use super::super::info;
use super::super::listeners::PortKind;
use super::super::server::RedisServer;
use super::{RedisClient, error_reply};
use crate::auth::has_token_prefix;
use crate::options::DEFAULT_USER;

impl RedisClient {
    /// Handles `HELLO`. It does not require authentication, because Sentinel clients select the protocol before they
    /// look up a node.
    pub(super) async fn handle_hello(&mut self, server: &RedisServer, hello: &Hello) -> Reply {
        if let Some((user, password)) = &hello.auth {
            let Some(account) = self.authenticate(server, user, password).await else { return wrong_password_reply() };
            self.change_credential(server, account);
        }
        self.protocol = hello.protocol.unwrap_or(self.protocol);
        if let Some(name) = &hello.name {
            self.set_name(name);
        }
        let protocol = match self.protocol {
            Protocol::Resp2 => 2,
            Protocol::Resp3 => 3,
        };
        let pair = |name: &str, value: Reply| (Reply::text(name), value);
        Reply::Map(vec![
            // Clients check for this exact value.
            pair("server", Reply::text("redis")),
            pair("version", Reply::text(info::REDIS_VERSION)),
            pair("proto", Reply::Integer(protocol)),
            // The id reveals the total number of connections, so hide it from unauthenticated clients.
            pair("id", Reply::Integer(if self.account.is_none() { 0 } else { self.id_as_i64() })),
            pair("mode", Reply::text(self.port_kind.mode())),
            pair("role", Reply::text(if self.port_kind == PortKind::Data { "master" } else { "sentinel" })),
            pair("modules", Reply::Array(Vec::new())),
        ])
    }

    /// Looks up the account for a password or token. With a token, the user name is ignored.
    async fn authenticate(&self, server: &RedisServer, user: &[u8], password: &[u8]) -> Option<Arc<Account>> {
        let by_password = server.accounts.find(user, password);
        if by_password.is_some() && !requires_token(server, password) {
            return by_password;
        }
        find_account_by_token(&server.call_context, password, self.call_timing(server)).await
    }

    pub(super) async fn handle_auth(&mut self, server: &RedisServer, user: Option<&[u8]>, password: &[u8]) -> Reply {
        if user.is_none() && server.accounts.default_account().is_some() && !requires_token(server, password) {
            return error_reply(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your \
                 configuration is correct?",
            );
        }
        let user = user.unwrap_or(DEFAULT_USER.as_bytes());
        let Some(account) = self.authenticate(server, user, password).await else { return wrong_password_reply() };
        self.change_credential(server, account);
        Reply::ok()
    }

    pub(super) fn handle_client_command(&mut self, command: &ClientCommand, account: &Account) -> Reply {
        match command {
            ClientCommand::SetInfo { attribute, value } => {
                let field = if attribute == "lib-name" { &mut self.library_name } else { &mut self.library_version };
                *field = value.clone();
                self.library = Library::from_name(&self.library_name);
                Reply::ok()
            }
            ClientCommand::SetName(name) => {
                self.set_name(name);
                Reply::ok()
            }
            ClientCommand::GetName if self.name.is_empty() => Reply::Nil,
            ClientCommand::GetName => Reply::Bulk(self.name.clone()),
            ClientCommand::Id => Reply::Integer(self.id_as_i64()),
            ClientCommand::Info => {
                let (id, peer, database, user) = (self.id, self.peer, account.database, &account.user);
                let [name, library, version] =
                    [&self.name, &self.library_name, &self.library_version].map(|text| String::from_utf8_lossy(text));
                Reply::text(format!(
                    "id={id} addr={peer} name={name} db={database} user={user} lib-name={library} lib-ver={version}\n"
                ))
            }
        }
    }

    fn set_name(&mut self, name: &Bytes) {
        let version = name.strip_prefix(COPY_CLIENT_NAME.as_bytes()).and_then(|rest| rest.strip_prefix(b":"));
        self.copy_version = version.and_then(|digits| str::from_utf8(digits).ok()?.parse().ok()).unwrap_or_default();
        self.name = name.clone();
    }

    fn id_as_i64(&self) -> i64 {
        i64::try_from(self.id).unwrap_or(i64::MAX)
    }
}

fn wrong_password_reply() -> Reply {
    error_reply("WRONGPASS invalid username-password pair or user is disabled.")
}

/// Returns whether `password` must be a valid access token. If no passwords are configured, the default user normally
/// accepts any password. The exceptions are a password that looks like a token, because that token may have been
/// revoked, and a cluster that requires tokens.
fn requires_token(server: &RedisServer, password: &[u8]) -> bool {
    let is_required = || server.call_context.state().is_token_required();
    server.accounts.default_account().is_some() && (has_token_prefix(password) || is_required())
}
