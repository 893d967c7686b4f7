//! Exchanges state hashes with the other members.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use leasehold_state_machine::LeaderStamp;

use super::Integrity;
use crate::apply::published::PublishedState;
use crate::apply::state_hashes::{self, StateHash};
use crate::integrity::divergence::{HashReports, StateHashesByIndex};
use crate::integrity::{Event, Query};
use crate::raft::membership;
use crate::transport::ConnectionPurpose;
use crate::types::{Member, RaftId};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A member that does not respond within this time is skipped until the next round.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

impl Integrity {
    /// Compares state hashes periodically until the future is dropped.
    pub(crate) async fn compare_hashes(&self) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let voters = membership::latest(&self.raft).voter_ids().collect();
            let peers = membership::peers(&self.raft);
            // Skip hashes older than this node's oldest. They cannot be compared and would only fill the response.
            let oldest = self.published.state_hashes.lock().first_index().unwrap_or(0).saturating_sub(1);
            let agreements = self.state().divergence.stats.members.clone();
            let after = |id| agreements.get(&id).and_then(|agreement| agreement.agreed_index).unwrap_or(0).max(oldest);
            let peer_hashes = self.fetch_hashes(&peers, after).await;
            // Lock order: the state first, then `state_hashes`, as when a snapshot is installed.
            let current = self.published.current_state_hash();
            let own_hashes = self.published.state_hashes.lock().to_map().into_iter().chain(current).collect();
            let mut reports = HashReports { voters, own_hashes, peer_hashes };
            if let Ok(Some(Query::HashesFrom(index))) = self.handle(Event::HashesReported(&reports)) {
                reports.peer_hashes = self.fetch_hashes(&peers, |_| index.saturating_sub(1)).await;
                let _ = self.handle(Event::MismatchRechecked(&reports));
            }
        }
    }

    async fn fetch_hashes(
        &self,
        peers: &[(RaftId, Member)],
        after: impl Fn(RaftId) -> u64,
    ) -> BTreeMap<RaftId, Option<StateHashesByIndex>> {
        let requests = peers.iter().map(|(id, member)| async {
            let mut client = self.transport.member_client(*id, member, ConnectionPurpose::Control).ok()?;
            let request = self.transport.request_to(*id, member, pb::StateHashesRequest { after: after(*id) });
            // Skip a member that is unreachable or belongs to another cluster.
            let timeout = self.transport.timing.call_timeout(REQUEST_TIMEOUT);
            Some(from_pb(tokio::time::timeout(timeout, client.state_hashes(request)).await.ok()?.ok()?.into_inner()))
        });
        peers.iter().map(|(id, _)| *id).zip(join_all(requests).await).collect()
    }
}

/// Converts a peer's response, ignoring any hashes beyond the per-response limit.
pub(crate) fn from_pb(response: pb::StateHashesResponse) -> StateHashesByIndex {
    let hashes = response.hashes.into_iter().take(state_hashes::HASHES_PER_RESPONSE_MAX + 1);
    let convert = |hash: pb::StateHash| {
        let leader = hash.leader.map(|leader| LeaderStamp { term: leader.term, node: leader.node })?;
        Some((hash.index, StateHash { leader, hash: u128::from(hash.high) << 64 | u128::from(hash.low) }))
    };
    hashes.filter_map(convert).collect()
}

/// Builds the response to a peer: the recorded hashes after index `after`, plus the hash at the last applied entry.
pub(crate) fn build_response(published: &PublishedState, after: u64) -> pb::StateHashesResponse {
    let current = published.current_state_hash();
    let recorded = published.state_hashes.lock().page_after(after);
    let hashes_by_index: StateHashesByIndex = recorded.into_iter().chain(current).collect();
    let to_pb = |(index, StateHash { leader, hash }): (u64, StateHash)| pb::StateHash {
        index,
        high: (hash >> 64) as u64,
        low: hash as u64,
        leader: Some(pb::LeaderId { term: leader.term, node: leader.node }),
    };
    pb::StateHashesResponse { hashes: hashes_by_index.into_iter().map(to_pb).collect() }
}
