//! What an unauthenticated client may send: one without a password or token where it needs one, or with a revoked token.

use bytes::Bytes;
use leasehold_redis::{ClientCommand, Command};

use super::super::errors::Failure;
use super::super::execute::authorize;
use super::super::server::RedisServer;
use super::super::subscriptions::is_of_sentinel;
use super::Client;
use crate::auth::Standing;

/// The first commands of a connection skip the queue of unauthenticated requests. That is enough to authenticate, or to
/// ask Sentinel for a node.
const FREE_COMMANDS: usize = 8;

/// Whether every client may send a command.
pub(super) fn needs_no_login(command: &Command) -> bool {
    match command {
        Command::Hello(_) | Command::Auth { .. } | Command::Quit | Command::Reset | Command::Sentinel(_) => true,
        Command::Subscription(subscription) => is_of_sentinel(subscription),
        // Sentinel clients send their names before they ask for a node.
        Command::Client(ClientCommand::SetInfo { .. } | ClientCommand::SetName(_)) => true,
        _ => false,
    }
}

impl Client {
    pub(in crate::redis) fn standing(&self, server: &RedisServer) -> Standing {
        self.account.as_ref().map_or(Standing::Unauthenticated, |account| account.standing(server.calls()))
    }

    /// Reports the standing of the client to its listener. Returns whether it is authenticated.
    pub(super) fn update_standing(&self, server: &RedisServer) -> bool {
        let standing = self.standing(server);
        self.slot.set_standing(standing);
        standing != Standing::Unauthenticated
    }

    /// Waits for the turn of an unauthenticated command.
    pub(super) async fn queue(&self, server: &RedisServer) {
        if self.slot.count_unauthenticated(1) > FREE_COMMANDS {
            server.calls().queue_unauthenticated(1).wait().await;
        }
    }

    /// Rejects a command of an unauthenticated client before any script is parsed.
    pub(super) async fn screen(&self, server: &RedisServer, command: &Command, words: &[Bytes]) -> Result<(), Failure> {
        // Without an account, it gets the error of Redis later.
        let Some(account) = &self.account else { return Ok(()) };
        let is_allowed = match command {
            // These end a transaction that began earlier. `EXEC` is authorized when it runs.
            Command::Ping(_) | Command::Exec | Command::Discard => true,
            // A pool sends these on a new connection, which an anonymous holder may need to renew its lock (M92).
            Command::Select | Command::Info(_) | Command::Role | Command::Client(_) | Command::CommandTable(_) => {
                needs_no_login(command) || server.calls().node().state().leases_of_nobody() > 0
            }
            _ => needs_no_login(command),
        };
        if is_allowed {
            return Ok(());
        }
        let time = self.time(server);
        let caller = self.caller(account, self.named(account.principal(server.calls(), time).await), words);
        Ok(authorize(server, &caller, command.keys(), time).await.inspect_err(|_| caller.who.count())?)
    }
}
