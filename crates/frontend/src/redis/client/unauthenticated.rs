//! Restrictions on unauthenticated clients, meaning those that lack a required password or token, or whose token was
//! revoked.

use bytes::Bytes;
use leasehold_redis_semantics::{ClientCommand, Command};

use super::super::errors::Result;
use super::super::execute::authorize;
use super::super::listeners::PortKind;
use super::super::server::RedisServer;
use super::super::subscriptions::is_sentinel_subscription;
use super::RedisClient;
use crate::auth::QuotaClass;

/// Number of initial commands per connection that bypass the throttle on unauthenticated requests. This is enough to
/// authenticate or to look up a node through Sentinel.
const UNTHROTTLED_COMMANDS: usize = 8;

pub(super) fn is_allowed_without_auth(command: &Command, port_kind: PortKind) -> bool {
    match command {
        Command::Info(_) | Command::Role | Command::Echo(_) | Command::Subscription(_)
            if port_kind == PortKind::Sentinel =>
        {
            true
        }
        Command::Hello(_) | Command::Auth { .. } | Command::Quit | Command::Reset | Command::Sentinel(_) => true,
        Command::Subscription(subscription) => is_sentinel_subscription(subscription),
        // Sentinel clients send these before they look up a node.
        Command::Ping(_) | Command::Client(ClientCommand::SetInfo { .. } | ClientCommand::SetName(_)) => true,
        _ => false,
    }
}

impl RedisClient {
    pub(in crate::redis) fn quota_class(&self, server: &RedisServer) -> QuotaClass {
        self.account.as_ref().map_or(QuotaClass::Unauthenticated, |account| account.quota_class(&server.call_context))
    }

    /// Stores the client's quota class in its connection slot, where the listener can see it. Returns whether the
    /// client is authenticated.
    pub(super) fn update_quota_class(&self, server: &RedisServer) -> bool {
        let quota_class = self.quota_class(server);
        self.slot.set_quota_class(quota_class);
        quota_class != QuotaClass::Unauthenticated
    }

    /// Delays an unauthenticated command according to the node's rate limit.
    pub(super) async fn throttle_unauthenticated(&self, server: &RedisServer) {
        if self.slot.add_unauthenticated_requests(1) > UNTHROTTLED_COMMANDS {
            server.call_context.reserve_unauthenticated(1).wait().await;
        }
    }

    /// Authorizes a command from an unauthenticated client, before any script is parsed.
    pub(super) async fn authorize_unauthenticated(
        &self,
        server: &RedisServer,
        command: &Command,
        words: &[Bytes],
    ) -> Result<()> {
        // A client without an account gets the standard `NOAUTH` error later.
        let Some(account) = &self.account else { return Ok(()) };
        let is_allowed = match command {
            // These end a transaction that began earlier. `EXEC` is authorized when it runs.
            Command::Exec | Command::Discard => true,
            // Connection pools send these on every new connection. A client that acquired a lock before tokens were
            // required may need a new connection to renew it (M92).
            Command::Select
            | Command::SelectNonZero(_)
            | Command::Info(_)
            | Command::Role
            | Command::Client(_)
            | Command::CommandTable(_) => {
                is_allowed_without_auth(command, self.port_kind)
                    || server.call_context.state().anonymous_lease_count() > 0
            }
            _ => is_allowed_without_auth(command, self.port_kind),
        };
        if is_allowed {
            return Ok(());
        }
        let context = self.command_context(server, account, words).await;
        Ok(authorize(&context, command.keys()).await.inspect_err(|_| context.identity.count_if_anonymous())?)
    }
}
