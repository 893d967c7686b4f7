//! etcd as a target. Runs Debian's `etcd-server` on the same hosts and disks as Leasehold, under the same faults.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use leasehold_bench::etcd::{EtcdClient, server_args};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::fault::Capability;
use super::target::{
    BoxFuture, ElectionTiming, LogRetention, NodeSpec, NodeStatus, StartOptions, Target, agreed_leader_and_term,
};
use crate::checker::FinalNodeState;
use crate::dump::NodeLog;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum replication lag, in entries. A node that lags further could not take over as leader quickly.
const LAG_MAX: u64 = 300;
/// How long to retry a membership change. etcd rejects the removal of a failed member until it has detected the
/// failure.
const MEMBER_CHANGE_TIMEOUT: Duration = Duration::from_secs(30);
const MEMBER_CHANGE_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The locally installed etcd.
#[derive(Debug)]
pub struct EtcdTarget {
    version: String,
    /// Maps etcd's member ids to node ids.
    node_by_member_id: Mutex<BTreeMap<u64, u64>>,
}

impl EtcdTarget {
    /// Detects the installed etcd version. Fails if etcd is not installed.
    pub fn new() -> Result<Self> {
        let output = Command::new("etcd").arg("--version").stderr(Stdio::null()).output();
        let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        let text = text.context("etcd is not installed (Debian: etcd-server)")?;
        let version = text.lines().next().and_then(|line| line.rsplit(' ').next()).unwrap_or_default().to_owned();
        Ok(Self { version, node_by_member_id: Mutex::default() })
    }

    async fn fetch_status(&self, node: &NodeSpec) -> Option<NodeStatus> {
        let mut client = EtcdClient::connect_lazy(&node.client_address()).ok()?;
        let status = timeout(RESPONSE_TIMEOUT, client.status()).await.ok()?.ok()?;
        let header = status.header?;
        let mut members = self.node_by_member_id.lock().unwrap_or_else(PoisonError::into_inner);
        members.insert(header.member_id, node.id);
        // If there is no leader, `status.leader` is 0, which matches no member.
        let leader = members.get(&status.leader).copied();
        Some(NodeStatus { term: header.raft_term, leader, applied_index: status.applied_index })
    }

    /// Follows etcd's documented procedure for a member that lost its data: `member remove`, then `member add`.
    async fn replace_member(&self, node: &NodeSpec, others: &[NodeSpec]) -> Result<()> {
        let mut client =
            EtcdClient::connect_lazy(&others.first().context("others run")?.client_address()).map_err(Error::msg)?;
        let member = {
            let mut members = self.node_by_member_id.lock().unwrap_or_else(PoisonError::into_inner);
            let member = members.iter().find(|(_, id)| **id == node.id).map(|(member, _)| *member);
            let member = member.context("it has never answered")?;
            members.remove(&member);
            member
        };
        let removed = async {
            while let Err(error) = client.member_remove(member).await {
                // An earlier attempt succeeded, but its response was lost.
                if error.contains("member not found") {
                    break;
                }
                sleep(MEMBER_CHANGE_RETRY_DELAY).await;
            }
        };
        timeout(MEMBER_CHANGE_TIMEOUT, removed).await.context("etcd does not remove the member")?;
        let peer = format!("{}:{}", node.address, node.peer_port);
        let added = async {
            loop {
                match client.member_add(&peer).await {
                    // etcd rejects membership changes for 5 s after connecting to a peer.
                    Err(error) if error.contains("unhealthy cluster") => sleep(MEMBER_CHANGE_RETRY_DELAY).await,
                    result => break result.map_err(Error::msg),
                }
            }
        };
        timeout(MEMBER_CHANGE_TIMEOUT, added).await?.context("etcd does not add the member")
    }

    async fn final_state(&self, node: &NodeSpec) -> FinalNodeState {
        let Some(status) = self.fetch_status(node).await else { return FinalNodeState::default() };
        let hash = async { EtcdClient::connect_lazy(&node.client_address())?.hash_kv().await };
        let hash = timeout(RESPONSE_TIMEOUT, hash).await.ok().and_then(Result::ok);
        FinalNodeState {
            leader: status.leader,
            applied_index: status.applied_index,
            state_hash: hash.map(|hash| format!("{hash:08x}")),
        }
    }
}

impl Target for EtcdTarget {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn display_name(&self) -> String {
        format!("etcd {}", self.version)
    }

    fn capabilities(&self) -> Vec<Capability> {
        Vec::new()
    }

    fn node_command(&self, spec: &NodeSpec, options: &StartOptions) -> Result<Vec<String>> {
        let (client, peer) = (spec.client_address(), format!("{}:{}", spec.address, spec.peer_port));
        let url = |peer: &str| peer.split_once('=').map(|(id, address)| format!("n{id}=http://{address}"));
        let cluster = spec.peers.split(',').filter_map(url).collect::<Vec<_>>().join(",");
        let mut argv = vec!["etcd".to_owned()];
        // etcd creates this directory itself, with owner-only permissions.
        let data_dir = spec.data_dir.join("etcd");
        argv.extend(server_args(&format!("n{}", spec.id), &data_dir, &client, &peer, &cluster));
        if options.join_existing {
            // This overrides the earlier occurrence of the flag.
            argv.push("--initial-cluster-state=existing".into());
        }
        if options.log_retention == LogRetention::Short {
            argv.push("--snapshot-count=200".into());
        }
        if let Some(ElectionTiming { heartbeat_ms, election_timeout_ms }) = options.timing {
            argv.push(format!("--heartbeat-interval={heartbeat_ms}"));
            argv.push(format!("--election-timeout={}", election_timeout_ms.0));
        }
        Ok(argv)
    }

    fn status<'a>(&'a self, node: &'a NodeSpec) -> BoxFuture<'a, Option<NodeStatus>> {
        Box::pin(self.fetch_status(node))
    }

    fn prepare_rejoin<'a>(&'a self, node: &'a NodeSpec, others: &'a [NodeSpec]) -> BoxFuture<'a, Result<()>> {
        Box::pin(self.replace_member(node, others))
    }

    fn tolerates_node_failure<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, bool> {
        Box::pin(async move { agreed_leader_and_term(self, nodes, LAG_MAX).await.is_some() })
    }

    fn raise_level<'a>(&'a self, _: &'a [NodeSpec]) -> BoxFuture<'a, Result<()>> {
        Box::pin(async { bail!("etcd has no format levels") })
    }

    fn is_clean_exit(&self, status: ExitStatus) -> bool {
        // After cleaning up, etcd re-raises the signal that triggered its shutdown.
        status.success() || status.signal() == Some(Signal::TERM.as_raw())
    }

    fn final_states<'a>(&'a self, nodes: &'a [NodeSpec]) -> BoxFuture<'a, BTreeMap<u64, FinalNodeState>> {
        Box::pin(async move {
            let mut states = BTreeMap::new();
            for node in nodes {
                states.insert(node.id, self.final_state(node).await);
            }
            states
        })
    }

    fn read_logs(&self, _: &[NodeSpec]) -> Result<Vec<NodeLog>> {
        Ok(Vec::new())
    }
}
