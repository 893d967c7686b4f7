//! Replies to the `SENTINEL` subcommands.

use leasehold_redis_semantics::{Reply, SENTINEL_MASTER_NAME, SentinelCommand};

use super::assignment::SentinelClient;
use super::monitor::SentinelMonitor;
use crate::redis::errors::CommandError;
use crate::redis::listeners::PortKind;

impl SentinelMonitor {
    /// Handles a `SENTINEL` subcommand. The client may be unauthenticated, so replies must reveal only addresses.
    pub(in crate::redis) async fn handle_command(
        &self,
        client: &SentinelClient,
        port_kind: PortKind,
        command: &SentinelCommand,
    ) -> Result<Reply, CommandError> {
        let master_name = match command {
            SentinelCommand::Masters => None,
            SentinelCommand::MasterAddress(name)
            | SentinelCommand::Master(name)
            | SentinelCommand::Replicas(name)
            | SentinelCommand::Sentinels(name)
            | SentinelCommand::CheckQuorum(name) => Some(name),
        };
        if master_name.is_some_and(|name| name != SENTINEL_MASTER_NAME) {
            let problem = format!("No such master with that name: the only master is '{SENTINEL_MASTER_NAME}'");
            return Err(leasehold_redis_semantics::CommandRejection::as_in_redis("master_name", problem).into());
        }
        Ok(match command {
            SentinelCommand::MasterAddress(_) => {
                let address = self.master_for(client).await;
                let (host, port) = split_host_port(&address);
                Reply::Array(vec![Reply::text(host), Reply::text(port)])
            }
            SentinelCommand::Master(_) => self.describe_master(client).await,
            SentinelCommand::Masters => Reply::Array(vec![self.describe_master(client).await]),
            // Each node is a master without replicas.
            SentinelCommand::Replicas(_) => Reply::Array(Vec::new()),
            SentinelCommand::Sentinels(_) => {
                let others = self.available_nodes().await.into_iter().filter(|(node, _)| *node != self.node_id());
                let describe = |address: &str| describe_server(address, address, "sentinel", Vec::new());
                // A client of the Sentinel port may reject a data port as a Sentinel.
                let others = others.filter_map(|(_, addresses)| match port_kind {
                    PortKind::Data => Some(addresses.data),
                    PortKind::Sentinel => addresses.sentinel,
                });
                Reply::Array(others.map(|address| describe(&client.reachable_address(&address))).collect())
            }
            SentinelCommand::CheckQuorum(_) => {
                let (available, quorum) = (self.available_nodes().await.len(), self.quorum());
                if available < quorum {
                    Reply::Error(format!("NOQUORUM {available} usable Sentinels, but {quorum} are needed"))
                } else {
                    Reply::Status(format!(
                        "OK {available} usable Sentinels. Quorum and failover authorization can be reached"
                    ))
                }
            }
        })
    }

    async fn describe_master(&self, client: &SentinelClient) -> Reply {
        let address = self.master_for(client).await;
        let others = self.available_nodes().await.len() - 1;
        let counts = [("num-slaves", 0), ("num-other-sentinels", others), ("quorum", self.quorum())];
        let counts = counts.map(|(name, count)| (name, count.to_string()));
        describe_server(SENTINEL_MASTER_NAME, &address, "master", counts.to_vec())
    }
}

/// Describes a server in Sentinel's format.
fn describe_server(name: &str, address: &str, flags: &str, extra: Vec<(&str, String)>) -> Reply {
    let (host, port) = split_host_port(address);
    let fields = [("name", name), ("ip", host), ("port", port), ("flags", flags)];
    let fields = fields.into_iter().map(|(name, value)| (name, value.to_owned())).chain(extra);
    Reply::Map(fields.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect())
}

/// Splits an address into host and port, removing the brackets from an IPv6 address.
pub(super) fn split_host_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}
