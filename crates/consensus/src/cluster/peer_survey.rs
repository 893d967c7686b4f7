//! One round of queries to the nodes in `--peers`, from a node that is not a member yet.

use std::collections::{BTreeMap, BTreeSet};

use leasehold_failpoints::failpoint;
use leasehold_platform::net::host_of;
use leasehold_proto::peer as pb;
use tonic::Code;

use crate::options::NodeOptions;
use crate::transport::Transport;
use crate::types::{NodeNumber, RaftId};

/// The responses of the listed peers, by node number.
pub(super) type PeerResponses = BTreeMap<NodeNumber, pb::IdentifyResponse>;

#[derive(Default)]
pub(super) struct PeerSurvey {
    /// Omits the nodes of a cluster that another peer's cluster has replaced. They are notified separately, and stop.
    pub(super) responses: PeerResponses,
    /// For each peer that did not respond, its address and the error.
    pub(super) unreachable: Vec<String>,
}

impl PeerSurvey {
    /// Fails if `--peers` lists a node under the wrong number.
    pub(super) async fn run(options: &NodeOptions, transport: &Transport) -> Result<Self, String> {
        let Self { mut responses, mut unreachable } = Self::default();
        for (id, address) in options.peers.iter().filter(|(id, _)| **id != options.node_id) {
            failpoint!("formation::ask::before", pass);
            match transport.identify(address).await {
                Ok(response) if RaftId(response.node_id).number() != *id => {
                    let other = RaftId(response.node_id).number();
                    if !is_hostname(address) {
                        return Err(format!(
                            "peers: {address} is listed as node {id}, but node {other} is running there. Correct this \
                             list, or set node-id and peers on that node"
                        ));
                    }
                    // After a pod has moved, its hostname can briefly resolve to a different pod.
                    transport.drop_connections_to(address);
                    unreachable.push(format!("node {id} at {address}: node {other} is running there instead"));
                }
                Ok(response) => drop(responses.insert(*id, response)),
                Err(status) if status.code() == Code::Unimplemented => {
                    unreachable.push(format!("node {id} at {address}: not a peer port, which is 7401 by default"));
                }
                Err(status) => unreachable.push(format!("node {id} at {address}: {}", status.message())),
            }
        }
        let lost: BTreeSet<String> = responses.values().flat_map(|response| response.replaced.clone()).collect();
        responses.retain(|_, response| response.cluster_id.as_ref().is_none_or(|cluster| !lost.contains(cluster)));
        Ok(Self { responses, unreachable })
    }

    /// Returns what the node is waiting for, if a peer did not respond. That peer may belong to a cluster.
    pub(super) fn describe_missing_peers(&self) -> Option<String> {
        let unreachable = Some(self.unreachable.join("; ")).filter(|unreachable| !unreachable.is_empty())?;
        Some(format!("waiting for all peers to confirm that they are new; unreachable: {unreachable}"))
    }
}

/// Returns whether the address uses a hostname, which may later resolve to a different host.
pub(crate) fn is_hostname(address: &str) -> bool {
    host_of(address).parse::<std::net::IpAddr>().is_err()
}
