//! Lets `cluster status` show the nodes that are waiting to join.
//!
//! Such a node is usually not in the membership, and may not even have sent a join request. It therefore reports its
//! reason to the nodes in its `--peers`. They keep the report for a few seconds, and return it to any member that
//! collects the status.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::cluster::bootstrap::MembershipState;
use crate::options::NodeOptions;
use crate::transport::Transport;
use crate::types::NodeNumber;
use crate::types::clock::{deadline_after, time_until};

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A node that has sent no report for this long has joined or stopped.
const REPORT_TTL: Duration = Duration::from_secs(5);
/// Reports of further nodes are dropped until an earlier one expires.
const REPORTS_MAX: usize = 16;
/// Longer addresses and reasons are truncated.
const TEXT_CHARS_MAX: usize = 1_000;

/// Includes the address, because two nodes may have been given the same number by mistake.
type ReportKey = (NodeNumber, String);

/// The latest reason of each waiting node, and when it expires.
#[derive(Clone, Default)]
pub(crate) struct WaitingNodes(Arc<Mutex<BTreeMap<ReportKey, (String, Instant)>>>);

impl WaitingNodes {
    pub(crate) fn record(&self, report: &pb::WaitingNode) {
        let printable = |text: &str| text.chars().filter(|c| !c.is_control()).take(TEXT_CHARS_MAX).collect::<String>();
        let key = (report.node, printable(&report.peer_address));
        let mut reports = self.0.lock();
        reports.retain(|_, (_, expires_at)| !time_until(*expires_at).is_zero());
        if reports.len() < REPORTS_MAX || reports.contains_key(&key) {
            reports.insert(key, (printable(&report.reason), deadline_after(REPORT_TTL)));
        }
    }

    /// Returns the reports that have not expired.
    pub(crate) fn current(&self) -> Vec<pb::WaitingNode> {
        let reports = self.0.lock();
        let current = reports.iter().filter(|(_, (_, expires_at))| !time_until(*expires_at).is_zero());
        current
            .map(|((node, address), (reason, _))| pb::WaitingNode {
                node: *node,
                peer_address: address.clone(),
                reason: reason.clone(),
            })
            .collect()
    }
}

/// Reports to the configured peers why this node has not joined yet. Returns once it is a member.
pub(crate) async fn report_until_member(options: &NodeOptions, state: &Mutex<MembershipState>, transport: &Transport) {
    loop {
        tokio::time::sleep(REPORT_INTERVAL).await;
        let reason = match &*state.lock() {
            MembershipState::Member => return,
            MembershipState::AwaitingInit(_) | MembershipState::Bootstrapping(_) => continue,
            MembershipState::Joining(reason) => reason.clone(),
        };
        let report = pb::WaitingNode { node: options.node_id, peer_address: options.peer_address.clone(), reason };
        let request = pb::IdentifyRequest { waiting: Some(report) };
        let peers = options.peers.iter().filter(|(node, _)| **node != options.node_id);
        join_all(peers.map(|(_, address)| transport.identify_with(address, request.clone()))).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(node: NodeNumber, reason: &str) -> pb::WaitingNode {
        pb::WaitingNode { node, peer_address: format!("10.0.0.{node}:7401"), reason: reason.to_owned() }
    }

    #[tokio::test(start_paused = true)]
    async fn reports_are_bounded_and_expire_unless_repeated() {
        let waiting = WaitingNodes::default();
        (1..=100).for_each(|node| waiting.record(&report(node, &"é\n".repeat(5_000))));
        assert_eq!(waiting.current().len(), REPORTS_MAX);
        assert_eq!(waiting.current()[0].reason, "é".repeat(TEXT_CHARS_MAX));
        tokio::time::advance(REPORT_TTL / 2).await;
        waiting.record(&report(2, "repeated"));
        tokio::time::advance(REPORT_TTL / 2).await;
        assert_eq!(waiting.current(), [report(2, "repeated")]);
        waiting.record(&report(100, "new"));
        assert_eq!(waiting.current(), [report(2, "repeated"), report(100, "new")]);
    }
}
