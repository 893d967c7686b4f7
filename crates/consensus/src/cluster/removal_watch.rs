//! Detects that this node's data directory was replaced or removed from the cluster.
//!
//! The leader stops contacting a removed member, so the member gets no notification. Instead, a node without a leader
//! polls the members in its own membership. It never infers removal from its own log, because a node that is catching
//! up replays old memberships.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use openraft::async_runtime::WatchReceiver as _;

use crate::cluster::voter_status::VoterStatus;
use crate::integrity::foreign_cluster::find_replaced_reason;
use crate::leader::leadership::Leadership;
use crate::raft::Raft;
use crate::storage::identity::IdentityFile;
use crate::storage::join_date::extract_date;
use crate::transport::Transport;
use crate::types::clock::Clock;
use crate::types::{NodeNumber, RaftId};

/// The polling interval while there is no leader. It is longer than an election takes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Polls the members while this node has no leader.
pub(crate) struct RemovalWatcher {
    pub(crate) raft: Raft,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) clock: Clock,
}

/// One node's report of its latest committed membership.
#[derive(Debug, Clone, PartialEq, Eq)]
struct MembershipReport {
    reporter: RaftId,
    log_index: u64,
    /// The voters, plus the polling node if it is a learner in that membership.
    voters: BTreeSet<RaftId>,
}

/// Returns the current voters if a majority of them report that `own` is no longer a member. `known_index` is the log
/// index of this node's latest membership; only newer memberships count.
fn voters_if_removed(own: RaftId, known_index: u64, reports: &[MembershipReport]) -> Option<&BTreeSet<RaftId>> {
    let newest =
        reports.iter().max_by_key(|report| report.log_index).filter(|report| report.log_index > known_index)?;
    let excludes_own = |report: &&MembershipReport| {
        report.log_index > known_index && !report.voters.contains(&own) && newest.voters.contains(&report.reporter)
    };
    let agreeing: BTreeSet<RaftId> = reports.iter().filter(excludes_own).map(|report| report.reporter).collect();
    (!newest.voters.contains(&own) && 2 * agreeing.len() > newest.voters.len()).then_some(&newest.voters)
}

impl RemovalWatcher {
    /// Returns the reason once this node has been removed or replaced.
    pub(crate) async fn run(self) -> String {
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            if self.leadership.known_leader().borrow().is_none()
                && let Some(reason) = Box::pin(self.check_removed()).await
            {
                return reason;
            }
        }
    }

    async fn check_removed(&self) -> Option<String> {
        let own = self.identity.get();
        let (known_index, mut addresses) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            // Right after startup, openraft does not have the commit index yet. The latest membership in the log is
            // sufficient, because a removed voter never becomes a voter again under the same Raft id.
            let last = &metrics.membership_config;
            let at = last.log_id().as_ref()?.index;
            let committed = metrics.committed_membership_config.membership();
            if VoterStatus::from_memberships(own, self.identity.has_been_voter(), committed, last.membership())
                == VoterStatus::NeverVoter
            {
                // The node is still joining, and the join retries by itself.
                return None;
            }
            let is_voter = last.membership().voter_ids().any(|voter| voter == own.node_id);
            let members = last.membership().nodes().filter(|(id, _)| **id != own.node_id);
            let book = &self.transport.address_book;
            let addresses: BTreeSet<String> = members.map(|(id, member)| book.address(*id, member)).collect();
            // This node's latest membership may already be the one that removes it. In that case, lower the index by
            // one so that reports of that same membership count too.
            (if is_voter { at } else { at.saturating_sub(1) }, addresses)
        };
        let mut responses: BTreeMap<RaftId, pb::IdentifyResponse> = BTreeMap::new();
        let mut queried = BTreeSet::new();
        // The responses may list members that are not in this node's membership. Query those too.
        while !addresses.is_empty() {
            let received = join_all(addresses.iter().map(|address| self.transport.identify(address))).await;
            let received: Vec<pb::IdentifyResponse> = received.into_iter().flatten().collect();
            let cluster = own.cluster.map(|cluster| cluster.to_string());
            if let Some(reason) = cluster.as_ref().and_then(|cluster| find_replaced_reason(cluster, &received)) {
                return Some(reason);
            }
            responses.extend(
                received.into_iter().filter(|one| one.cluster_id == cluster).map(|one| (RaftId(one.node_id), one)),
            );
            queried.append(&mut addresses);
            let member_addresses =
                responses.values().flat_map(|response| &response.members).map(|member| &member.peer_address);
            addresses = member_addresses.filter(|address| !queried.contains(*address)).cloned().collect();
        }
        let report = |response: &pb::IdentifyResponse| {
            // Count this node if it is still a learner. Its promotion may have been discarded, and it must then join
            // again instead of stopping.
            let own = response.members.iter().map(|member| RaftId(member.node_id)).filter(|id| *id == own.node_id);
            let voters = response.voters.iter().copied().map(RaftId).chain(own).collect();
            Some(MembershipReport { reporter: RaftId(response.node_id), log_index: response.membership_at?, voters })
        };
        let reports: Vec<MembershipReport> = responses.values().filter_map(report).collect();
        let voters = voters_if_removed(own.node_id, known_index, &reports)?;
        let successor = voters.iter().find(|voter| voter.number() == own.node_id.number());
        let mut members = responses.values().flat_map(|response| &response.members);
        let incarnation =
            members.find(|member| Some(&RaftId(member.node_id)) == successor).map(|member| member.incarnation);
        let date = incarnation.and_then(|incarnation| extract_date(incarnation, self.clock.unix_time()));
        Some(removal_message(own.node_id.number(), successor.is_some(), date))
    }
}

/// Builds the message for a node that stops permanently. `date` is the day on which its replacement joined.
fn removal_message(node_number: NodeNumber, has_successor: bool, date: Option<String>) -> String {
    if has_successor {
        let date_suffix = date.map(|date| format!(" on {date}")).unwrap_or_default();
        format!(
            "this data directory was replaced{date_suffix}: node {node_number} has joined the cluster with a different directory. Keep \
             this node stopped. To run node {node_number} here again, stop its replacement and move this directory aside"
        )
    } else {
        format!(
            "node {node_number} was removed from the cluster, so this data directory can no longer be used. To add the \
             node again, start it with --join and an empty directory (on Kubernetes, delete its volume claim and its pod)"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn membership_report(reporter: u64, log_index: u64, voters: &[u64]) -> MembershipReport {
        MembershipReport { reporter: RaftId(reporter), log_index, voters: voters.iter().copied().map(RaftId).collect() }
    }

    #[test]
    fn removal_requires_majority_of_current_voters() {
        let new = [1, 2, 30];
        let is_removed = |reports: &[MembershipReport]| voters_if_removed(RaftId(3), 10, reports).is_some();
        assert!(is_removed(&[membership_report(1, 20, &new), membership_report(2, 20, &new)]));
        assert!(is_removed(&[membership_report(1, 20, &new), membership_report(30, 25, &new)]));
        assert!(!is_removed(&[membership_report(1, 20, &new)]), "one node may be wrong");
        assert!(
            !is_removed(&[membership_report(1, 20, &new), membership_report(4, 20, &new)]),
            "node 4 is not a voter"
        );
        assert!(!is_removed(&[]));
    }

    #[test]
    fn outdated_memberships_are_ignored() {
        let before = [1, 2];
        assert_eq!(
            voters_if_removed(RaftId(3), 10, &[membership_report(1, 10, &before), membership_report(2, 9, &before)]),
            None
        );
        let readded = [
            membership_report(1, 20, &before),
            membership_report(2, 20, &before),
            membership_report(4, 30, &[1, 2, 3, 4]),
        ];
        assert_eq!(voters_if_removed(RaftId(3), 10, &readded), None, "the newest membership includes it");
    }

    #[test]
    fn removal_message_distinguishes_replaced_from_removed() {
        assert!(removal_message(3, true, Some("2027-01-15".to_owned())).contains("was replaced on 2027-01-15: node 3"));
        assert!(removal_message(3, true, None).contains("was replaced: node 3"));
        assert!(removal_message(3, false, None).contains("was removed"));
    }
}
