//! etcd as a target: the nodes of Debian's `etcd-server`, on the same hosts and disks as ours, under the same faults.

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context, Error, Result, bail};
use leasehold_bench::etcd::{EtcdClient, arguments};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::fault::Need;
use super::target::{Answer, Logs, NodePlace, NodeStatus, StartAs, Target, Timing, agreement};
use crate::checker::NodeEnd;
use crate::dump::NodeLog;

const ANSWER_MAX: Duration = Duration::from_secs(2);
/// A node that lags behind the others by more entries could not lead them soon.
const LAG_MAX: u64 = 300;
/// How long etcd may refuse to remove a member that is down: it notices that only after a while.
const REMOVED_MAX: Duration = Duration::from_secs(30);
const REMOVE_AGAIN: Duration = Duration::from_millis(50);

/// etcd, as this machine has it.
#[derive(Debug)]
pub struct Etcd {
    version: String,
    /// Its members by the ids that they give themselves.
    members: Mutex<BTreeMap<u64, u64>>,
}

impl Etcd {
    /// The one that is installed.
    pub fn new() -> Result<Self> {
        let output = Command::new("etcd").arg("--version").stderr(Stdio::null()).output();
        let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        let text = text.context("etcd is not installed (Debian: etcd-server)")?;
        let version = text.lines().next().and_then(|line| line.rsplit(' ').next()).unwrap_or_default().to_owned();
        Ok(Self { version, members: Mutex::default() })
    }

    async fn ask(&self, node: &NodePlace) -> Option<NodeStatus> {
        let mut client = EtcdClient::lazy(&node.client_address()).ok()?;
        let status = timeout(ANSWER_MAX, client.status()).await.ok()?.ok()?;
        let header = status.header?;
        let mut members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
        members.insert(header.member_id, node.id);
        // Without a leader this is 0, which is the id of no member.
        let leader = members.get(&status.leader).copied();
        Some(NodeStatus { term: header.raft_term, leader, applied: status.applied })
    }

    /// The documented steps for a member that lost its data: `member remove`, then `member add`.
    async fn replace(&self, node: &NodePlace, others: &[NodePlace]) -> Result<()> {
        let mut client =
            EtcdClient::lazy(&others.first().context("others run")?.client_address()).map_err(Error::msg)?;
        let member = {
            let mut members = self.members.lock().unwrap_or_else(PoisonError::into_inner);
            let member = members.iter().find(|(_, id)| **id == node.id).map(|(member, _)| *member);
            let member = member.context("it has never answered")?;
            members.remove(&member);
            member
        };
        let removed = async {
            while let Err(refusal) = client.member_remove(member).await {
                // An earlier try whose answer was lost has done it.
                if refusal.contains("member not found") {
                    break;
                }
                sleep(REMOVE_AGAIN).await;
            }
        };
        timeout(REMOVED_MAX, removed).await.context("etcd does not remove the member")?;
        let peer = format!("{}:{}", node.address, node.peer_port);
        let added = async {
            loop {
                match client.member_add(&peer).await {
                    // For 5 s after a connection to a peer was made, etcd changes no membership.
                    Err(refusal) if refusal.contains("unhealthy cluster") => sleep(REMOVE_AGAIN).await,
                    ended => break ended.map_err(Error::msg),
                }
            }
        };
        timeout(REMOVED_MAX, added).await?.context("etcd does not add the member")
    }

    async fn end(&self, node: &NodePlace) -> NodeEnd {
        let Some(status) = self.ask(node).await else { return NodeEnd::default() };
        let hash = async { EtcdClient::lazy(&node.client_address())?.hash().await };
        let hash = timeout(ANSWER_MAX, hash).await.ok().and_then(Result::ok);
        NodeEnd { leader: status.leader, applied: status.applied, hash: hash.map(|hash| format!("{hash:08x}")) }
    }
}

impl Target for Etcd {
    fn name(&self) -> &'static str {
        "etcd"
    }

    fn title(&self) -> String {
        format!("etcd {}", self.version)
    }

    fn brings(&self) -> Vec<Need> {
        Vec::new()
    }

    fn node_command(&self, place: &NodePlace, how: &StartAs) -> Result<Vec<String>> {
        let (client, peer) = (place.client_address(), format!("{}:{}", place.address, place.peer_port));
        let url = |peer: &str| peer.split_once('=').map(|(id, address)| format!("n{id}=http://{address}"));
        let cluster = place.peers.split(',').filter_map(url).collect::<Vec<_>>().join(",");
        let mut words = vec!["etcd".to_owned()];
        // etcd makes this folder itself, readable for its user alone.
        let data_dir = place.data_dir.join("etcd");
        words.extend(arguments(&format!("n{}", place.id), &data_dir, &client, &peer, &cluster));
        if how.joins {
            // The last one counts.
            words.push("--initial-cluster-state=existing".into());
        }
        if how.logs == Logs::Short {
            words.push("--snapshot-count=200".into());
        }
        if let Some(Timing { heartbeat_ms, election_ms }) = how.timing {
            words.push(format!("--heartbeat-interval={heartbeat_ms}"));
            words.push(format!("--election-timeout={}", election_ms.0));
        }
        Ok(words)
    }

    fn status<'a>(&'a self, node: &'a NodePlace) -> Answer<'a, Option<NodeStatus>> {
        Box::pin(self.ask(node))
    }

    fn readmit<'a>(&'a self, node: &'a NodePlace, others: &'a [NodePlace]) -> Answer<'a, Result<()>> {
        Box::pin(self.replace(node, others))
    }

    fn tolerates_a_loss<'a>(&'a self, nodes: &'a [NodePlace]) -> Answer<'a, bool> {
        Box::pin(async move { agreement(self, nodes, LAG_MAX).await.is_some() })
    }

    fn raise_level<'a>(&'a self, _: &'a [NodePlace]) -> Answer<'a, Result<()>> {
        Box::pin(async { bail!("etcd has no format levels") })
    }

    fn ended_in_order(&self, status: ExitStatus) -> bool {
        // It cleans up, then dies of the signal that told it to.
        status.success() || status.signal() == Some(Signal::TERM.as_raw())
    }

    fn ends<'a>(&'a self, nodes: &'a [NodePlace]) -> Answer<'a, BTreeMap<u64, NodeEnd>> {
        Box::pin(async move {
            let mut ends = BTreeMap::new();
            for node in nodes {
                ends.insert(node.id, self.end(node).await);
            }
            ends
        })
    }

    fn logs(&self, _: &[NodePlace]) -> Result<Vec<NodeLog>> {
        Ok(Vec::new())
    }
}
