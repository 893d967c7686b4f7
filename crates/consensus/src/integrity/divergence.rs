//! Detects that this node's state has diverged from the rest of the cluster, and stops the node (RULES.md, M64).
//!
//! The applier records the state hash after every 64th log entry. Every two seconds, each node fetches these hashes
//! from all members. It also fetches the hash at their last applied entry, so that an idle cluster is checked too. A
//! node whose hash differs from that of a majority of the voters stops and marks its data directory, which prevents a
//! restart on it. If no hash has a majority, all nodes stop: the service becomes unavailable, but a lock never has two
//! holders.
//!
//! Errors that are identical on all nodes go undetected, such as a bug in `apply` itself or a snapshot from a node that
//! had already diverged. The hash is updated incrementally, row by row, so in-memory corruption of a row is detected
//! only when the row is next written or is loaded from a checkpoint.

mod mismatch;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use leasehold_state_machine::LeaderStamp;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::mismatch::{Hashes, Mismatch, MismatchAction};
use self::verdict::{HashComparison, compare};
use crate::apply::published::PublishedState;
use crate::apply::state_hashes::{self, StateHash};
use crate::raft::{Raft, membership};
use crate::transport::{ConnectionPurpose, Transport};
use crate::types::{Member, node_number};

type StateHashesByIndex = BTreeMap<u64, StateHash>;
/// A peer's state hashes by log index, each with the leader that wrote the entry.
pub(crate) type PeerHashes = BTreeMap<u64, (Option<LeaderStamp>, u128)>;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A member that does not respond within this time is skipped until the next round.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

/// The results of comparing state hashes with one member.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PeerAgreement {
    /// The highest log index at which both nodes had the same state hash.
    pub agreed_index: Option<u64>,
    /// The log index at which the hashes differed, if the latest comparison found a mismatch.
    pub mismatch_index: Option<u64>,
}

/// Statistics on state hash comparisons since this node started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DivergenceStats {
    /// The number of peer state hashes that were compared with this node's.
    pub comparison_count: u64,
    pub mismatch_count: u64,
    /// The results per member, by Raft id.
    pub members: BTreeMap<u64, PeerAgreement>,
}

impl DivergenceStats {
    fn record(&mut self, member: u64, comparison: HashComparison) {
        self.comparison_count += comparison.comparison_count;
        self.mismatch_count += u64::from(comparison.mismatch_index.is_some());
        let agreement = self.members.entry(member).or_default();
        agreement.agreed_index = agreement.agreed_index.max(comparison.agreed_index);
        if comparison.comparison_count > 0 {
            agreement.mismatch_index = comparison.mismatch_index;
        }
    }
}

/// Periodically compares this node's state hashes with those of the other members.
pub(crate) struct DivergenceDetector {
    own_id: u64,
    raft: Raft,
    published: Arc<PublishedState>,
    transport: Arc<Transport>,
    stats: Arc<Mutex<DivergenceStats>>,
    mismatch: Option<Mismatch>,
}

impl DivergenceDetector {
    pub(crate) fn new(
        raft: Raft,
        published: Arc<PublishedState>,
        transport: Arc<Transport>,
        stats: Arc<Mutex<DivergenceStats>>,
    ) -> Self {
        Self { own_id: *raft.node_id(), raft, published, transport, stats, mismatch: None }
    }

    /// Returns the reason once this node must stop serving, or `None` on shutdown.
    pub(crate) async fn run(mut self, stop: CancellationToken) -> Option<String> {
        loop {
            stop.run_until_cancelled(tokio::time::sleep(CHECK_INTERVAL)).await?;
            if let Some(reason) = stop.run_until_cancelled(self.run_round()).await? {
                return Some(reason);
            }
        }
    }

    async fn run_round(&mut self) -> Option<String> {
        let (members, voters) = self.members();
        self.stats.lock().members.retain(|member, _| members.contains_key(member));
        let responses = self.fetch_uncompared_hashes(&members).await;
        let hashes_by_index = self.own_hashes();
        let responses = responses
            .into_iter()
            .map(|(member, peer_hashes)| (member, filter_matching_entries(&hashes_by_index, peer_hashes)))
            .collect();
        let own: Hashes = hashes_by_index.iter().map(|(index, state)| (*index, state.hash)).collect();
        self.compare_all(&own, &responses);
        let index = self.mismatch.as_ref()?.index();
        let reported = self.fetch_hashes_from(index, &members).await;
        let mut reported: BTreeMap<u64, Hashes> = reported
            .into_iter()
            .map(|(member, peer_hashes)| (member, filter_matching_entries(&hashes_by_index, peer_hashes)))
            .collect();
        reported.insert(self.own_id, own.into_iter().filter(|(known, _)| *known >= index).collect());
        match self.mismatch.as_mut()?.decide(self.own_id, &voters, &reported) {
            MismatchAction::Wait => None,
            MismatchAction::Continue => {
                // The diverged nodes reach the same verdict and stop themselves.
                self.mismatch = None;
                None
            }
            MismatchAction::Stop(reason) => Some(reason),
        }
    }

    /// Returns the other members and the ids of all voters.
    fn members(&self) -> (BTreeMap<u64, Member>, BTreeSet<u64>) {
        let membership = membership::latest(&self.raft);
        let others = membership.nodes().filter(|(id, _)| **id != self.own_id);
        (others.map(|(id, member)| (*id, member.clone())).collect(), membership.voter_ids().collect())
    }

    /// Returns this node's recorded hashes, plus the hash at its last applied entry.
    fn own_hashes(&self) -> StateHashesByIndex {
        // Lock order: the state first, then `state_hashes`, as when a snapshot is installed.
        let current = self.published.current_hash();
        let mut hashes_by_index = self.published.state_hashes.lock().all();
        hashes_by_index.extend(current);
        hashes_by_index
    }

    /// Fetches from each member the hashes after the last index at which it agreed with this node.
    async fn fetch_uncompared_hashes(&self, members: &BTreeMap<u64, Member>) -> BTreeMap<u64, PeerHashes> {
        // Skip hashes older than this node's oldest. They cannot be compared and would only fill the response.
        let first = self.published.state_hashes.lock().first_index().unwrap_or(0).saturating_sub(1);
        let agreed: BTreeMap<u64, Option<u64>> = {
            let stats = self.stats.lock();
            stats.members.iter().map(|(member, agreement)| (*member, agreement.agreed_index)).collect()
        };
        let after = |member: &u64| agreed.get(member).copied().flatten().unwrap_or(0).max(first);
        let requests =
            members.iter().map(|(id, member)| async { (*id, self.fetch_hashes(*id, member, after(id)).await) });
        join_all(requests).await.into_iter().filter_map(|(id, hashes)| Some((id, hashes?))).collect()
    }

    /// Fetches each member's hashes from `index` onward.
    async fn fetch_hashes_from(&self, index: u64, members: &BTreeMap<u64, Member>) -> BTreeMap<u64, PeerHashes> {
        let requests = members.iter().map(|(id, member)| async {
            let hashes = self.fetch_hashes(*id, member, index.saturating_sub(1)).await?;
            Some((*id, hashes))
        });
        join_all(requests).await.into_iter().flatten().collect()
    }

    async fn fetch_hashes(&self, id: u64, member: &Member, after: u64) -> Option<PeerHashes> {
        let mut client = self.transport.member_client(id, member, ConnectionPurpose::Control).ok()?;
        let request = self.transport.request(id, member, pb::StateHashesRequest { after });
        // Skip a member that is unreachable, runs an older build, or belongs to another cluster.
        let timeout = self.transport.timing.call_timeout(REQUEST_TIMEOUT);
        let response = tokio::time::timeout(timeout, client.state_hashes(request)).await.ok()?.ok()?;
        Some(from_pb(response.into_inner()))
    }

    fn compare_all(&mut self, own: &Hashes, responses: &BTreeMap<u64, Hashes>) {
        let mut stats = self.stats.lock();
        let mut lowest: Option<u64> = None;
        for (member, peer_hashes) in responses {
            let before = stats.members.get(member).and_then(|agreement| agreement.mismatch_index);
            let comparison = compare(own, peer_hashes);
            stats.record(*member, comparison);
            if let Some(index) = comparison.mismatch_index {
                if before != Some(index) {
                    let (node_id, member) = (node_number(self.own_id), node_number(*member));
                    tracing::error!(node_id, member, log_index = index, "this node's state has diverged from a peer's");
                }
                lowest = Some(lowest.map_or(index, |lowest| lowest.min(index)));
            }
        }
        if let Some(index) = lowest
            && self.mismatch.is_none()
        {
            let reported = responses.iter().filter_map(|(member, hashes)| Some((*member, *hashes.get(&index)?)));
            let own = own.get(&index).map(|hash| (self.own_id, *hash));
            self.mismatch = Some(Mismatch::new(index, reported.chain(own).collect()));
        }
    }
}

/// Converts a peer's response, ignoring any hashes beyond the per-response limit. Older builds do not report which
/// leader wrote each entry.
pub(crate) fn from_pb(response: pb::StateHashesResponse) -> PeerHashes {
    let hashes = response.hashes.into_iter().take(state_hashes::HASHES_PER_RESPONSE_MAX + 1);
    let convert = |hash: pb::StateHash| {
        let leader = hash.leader.map(|leader| LeaderStamp { term: leader.term, node: leader.node });
        (hash.index, (leader, u128::from(hash.high) << 64 | u128::from(hash.low)))
    };
    hashes.map(convert).collect()
}

/// Drops the peer's hashes at indexes where the two logs have different entries. Logs can differ after a data directory
/// was rolled back. The states are then expected to differ, and `integrity::log_conflict` resolves the conflict in
/// favor of the majority.
fn filter_matching_entries(own: &StateHashesByIndex, peer_hashes: PeerHashes) -> Hashes {
    let is_same = |index: &u64, leader: Option<LeaderStamp>| {
        own.get(index).zip(leader).is_none_or(|(own, leader)| own.leader == leader)
    };
    peer_hashes
        .into_iter()
        .filter(|(index, (leader, _))| is_same(index, *leader))
        .map(|(index, (_, hash))| (index, hash))
        .collect()
}

/// Builds the response to a peer: the recorded hashes after index `after`, plus the hash at the last applied entry.
pub(crate) fn build_response(published: &PublishedState, after: u64) -> pb::StateHashesResponse {
    let current = published.current_hash();
    let recorded = published.state_hashes.lock().after(after);
    let hashes_by_index: StateHashesByIndex = recorded.into_iter().chain(current).collect();
    let to_pb = |(index, StateHash { leader, hash }): (u64, StateHash)| pb::StateHash {
        index,
        high: (hash >> 64) as u64,
        low: hash as u64,
        leader: Some(pb::LeaderId { term: leader.term, node: leader.node }),
    };
    pb::StateHashesResponse { hashes: hashes_by_index.into_iter().map(to_pb).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_of_conflicting_entries_are_not_compared() {
        let leader = |term| LeaderStamp { term, node: 1 };
        let own: StateHashesByIndex = [(64, 1), (128, 1), (192, 2)]
            .map(|(index, term)| (index, StateHash { leader: leader(term), hash: 7 }))
            .into();
        let compared_indexes = |terms: [Option<u64>; 4]| {
            let compared_indexes = (1_u64..).zip(terms).map(|(at, term)| (64 * at, (term.map(leader), 8))).collect();
            filter_matching_entries(&own, compared_indexes).into_keys().collect::<Vec<_>>()
        };
        assert_eq!(compared_indexes([Some(1), Some(1), Some(2), Some(9)]), [64, 128, 192, 256]);
        assert_eq!(compared_indexes([Some(1), Some(3), Some(3), Some(3)]), [64, 256]);
        assert_eq!(
            compared_indexes([Some(1), Some(3), Some(2), Some(3)]),
            [64, 192, 256],
            "one of the logs was corrected, and its tables were not"
        );
        assert_eq!(compared_indexes([None; 4]), [64, 128, 192, 256], "an older build");
    }
}
