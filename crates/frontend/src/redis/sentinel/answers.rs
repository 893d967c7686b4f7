//! The replies to `SENTINEL …`.

use leasehold_redis::{Reply, SentinelCommand};

use super::MASTER;
use super::nodes::Nodes;
use super::place::Asker;
use crate::redis::errors::Failure;

impl Nodes {
    /// Answers a client. It may not have logged in, so the answers have addresses and nothing else.
    pub(in crate::redis) async fn answer(&self, asker: &Asker, command: &SentinelCommand) -> Result<Reply, Failure> {
        let named = match command {
            SentinelCommand::Masters => None,
            SentinelCommand::Address(name)
            | SentinelCommand::Master(name)
            | SentinelCommand::Replicas(name)
            | SentinelCommand::Sentinels(name)
            | SentinelCommand::CheckQuorum(name) => Some(name),
        };
        if named.is_some_and(|name| name != MASTER) {
            let problem = format!("No such master with that name: the only master is '{MASTER}'");
            return Err(Failure::refused("master_name", problem));
        }
        Ok(match command {
            SentinelCommand::Address(_) => {
                let address = self.master(asker).await;
                let (host, port) = host_and_port(&address);
                Reply::Array(vec![Reply::text(host), Reply::text(port)])
            }
            SentinelCommand::Master(_) => self.describe_master(asker).await,
            SentinelCommand::Masters => Reply::Array(vec![self.describe_master(asker).await]),
            // Each node is a master without replicas.
            SentinelCommand::Replicas(_) => Reply::Array(Vec::new()),
            SentinelCommand::Sentinels(_) => {
                let others = self.open().await.into_iter().filter(|(node, _)| *node != self.id());
                let describe = |address: &str| fields(address, address, "sentinel", Vec::new());
                Reply::Array(others.map(|(_, address)| describe(&asker.as_reached(&address))).collect())
            }
            SentinelCommand::CheckQuorum(_) => {
                let (open, quorum) = (self.open().await.len(), self.quorum());
                if open < quorum {
                    Reply::Error(format!("NOQUORUM {open} usable Sentinels, but {quorum} are needed"))
                } else {
                    Reply::Status(format!(
                        "OK {open} usable Sentinels. Quorum and failover authorization can be reached"
                    ))
                }
            }
        })
    }

    async fn describe_master(&self, asker: &Asker) -> Reply {
        let address = self.master(asker).await;
        let others = self.open().await.len() - 1;
        let counts = [("num-slaves", 0), ("num-other-sentinels", others), ("quorum", self.quorum())];
        let counts = counts.map(|(name, count)| (name, count.to_string()));
        fields(MASTER, &address, "master", counts.to_vec())
    }
}

/// A server, as Sentinel describes it.
fn fields(name: &str, address: &str, flags: &str, more: Vec<(&str, String)>) -> Reply {
    let (host, port) = host_and_port(address);
    let fields = [("name", name), ("ip", host), ("port", port), ("flags", flags)];
    let fields = fields.into_iter().map(|(name, value)| (name, value.to_owned())).chain(more);
    Reply::Map(fields.map(|(name, value)| (Reply::text(name), Reply::text(value))).collect())
}

/// Host and port of an address. Clients get an IPv6 address without its brackets.
pub(super) fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_start_matches('[').trim_end_matches(']'), port)
}
