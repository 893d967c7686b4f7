//! Notices when the tables of this node differ from those of its cluster, and stops the node (RULES.md, M64).
//!
//! The applier records the state hash after every 64th log entry. Every two seconds a node asks all members for their
//! hashes. It also asks for the hash after the last entry that they have applied, so that an idle cluster is compared
//! too. A node whose hash differs from that of a majority of the voters stops, marks its data folder, and does not
//! start on that folder again. If no majority can be named, all nodes stop: then there is no service, but never two
//! holders.
//!
//! This cannot see what is the same on all nodes: a fault of `apply` itself, or tables from a snapshot of a node that
//! already differed. The hash is kept up row by row. So a row that changed in memory by itself is seen only once that
//! row is written again, or read from a checkpoint.

mod judgement;
mod suspicion;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use leasehold_state_machine::LeaderStamp;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use self::judgement::{Comparison, compare};
use self::suspicion::{Decision, Hashes, Suspicion};
use crate::apply::positions::{self, StateHash};
use crate::apply::published::PublishedState;
use crate::raft::{Raft, membership};
use crate::transport::{Purpose, Transport};
use crate::types::{Member, slot_of};

/// The states of this node, by log index.
type States = BTreeMap<u64, StateHash>;
/// Hashes that a peer told, by log index, with the leader that wrote the entry.
pub(crate) type Told = BTreeMap<u64, (Option<LeaderStamp>, u128)>;

/// The pause between two comparisons.
const ROUND: Duration = Duration::from_secs(2);
/// A member that does not answer within this is asked again in the next round.
const ASK_TIMEOUT: Duration = Duration::from_millis(500);

/// How the comparisons with one member went.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Agreement {
    /// The highest log index after which both had the same state hash.
    pub agreed: Option<u64>,
    /// The log index after which they differed, when they did last.
    pub differs: Option<u64>,
}

/// What this node has compared since it started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Comparisons {
    /// State hashes of members that were compared with this node's.
    pub compared: u64,
    /// How many of them differed.
    pub differing: u64,
    /// By member.
    pub members: BTreeMap<u64, Agreement>,
}

impl Comparisons {
    fn note(&mut self, member: u64, comparison: Comparison) {
        self.compared += comparison.compared;
        self.differing += u64::from(comparison.differs.is_some());
        let agreement = self.members.entry(member).or_default();
        agreement.agreed = agreement.agreed.max(comparison.agreed);
        if comparison.compared > 0 {
            agreement.differs = comparison.differs;
        }
    }
}

/// Compares this node with the members of its cluster.
pub(crate) struct Detector {
    own: u64,
    raft: Raft,
    published: Arc<PublishedState>,
    transport: Arc<Transport>,
    comparisons: Arc<Mutex<Comparisons>>,
    suspicion: Option<Suspicion>,
}

impl Detector {
    pub(crate) fn new(
        raft: Raft,
        published: Arc<PublishedState>,
        transport: Arc<Transport>,
        comparisons: Arc<Mutex<Comparisons>>,
    ) -> Self {
        Self { own: *raft.node_id(), raft, published, transport, comparisons, suspicion: None }
    }

    /// Compares until stopped, and then returns None. Returns the reason if this node must not serve any more.
    pub(crate) async fn run(mut self, stop: CancellationToken) -> Option<String> {
        loop {
            stop.run_until_cancelled(tokio::time::sleep(ROUND)).await?;
            if let Some(why) = stop.run_until_cancelled(self.round()).await? {
                return Some(why);
            }
        }
    }

    async fn round(&mut self) -> Option<String> {
        let (members, voters) = self.members();
        self.comparisons.lock().members.retain(|member, _| members.contains_key(member));
        let answers = self.ask_all(&members).await;
        let states = self.own_states();
        let answers = answers.into_iter().map(|(member, told)| (member, of_same_log(&states, told))).collect();
        let own: Hashes = states.iter().map(|(index, state)| (*index, state.hash)).collect();
        self.compare_all(&own, &answers);
        let index = self.suspicion.as_ref()?.index();
        let said = self.ask_about(index, &members).await;
        let mut said: BTreeMap<u64, Hashes> =
            said.into_iter().map(|(member, told)| (member, of_same_log(&states, told))).collect();
        said.insert(self.own, own.into_iter().filter(|(known, _)| *known >= index).collect());
        match self.suspicion.as_mut()?.decide(self.own, &voters, &said) {
            Decision::Wait => None,
            Decision::GoOn => {
                // The nodes that differ come to the same result, and stop.
                self.suspicion = None;
                None
            }
            Decision::Stop(why) => Some(why),
        }
    }

    /// The other members, and the ids of all voters.
    fn members(&self) -> (BTreeMap<u64, Member>, BTreeSet<u64>) {
        let membership = membership::latest(&self.raft);
        let others = membership.nodes().filter(|(id, _)| **id != self.own);
        (others.map(|(id, member)| (*id, member.clone())).collect(), membership.voter_ids().collect())
    }

    /// The states of this node at all its positions, and after its last applied entry.
    fn own_states(&self) -> States {
        // In this order, because positions are recorded while the tables are locked.
        let current = self.published.current_hash();
        let mut states = self.published.positions.lock().all();
        states.extend(current);
        states
    }

    /// What every member says about the positions at which it was not compared yet.
    async fn ask_all(&self, members: &BTreeMap<u64, Member>) -> BTreeMap<u64, Told> {
        // Positions that this node does not know itself would only fill the answer.
        let first = self.published.positions.lock().first().unwrap_or(0).saturating_sub(1);
        let agreed: BTreeMap<u64, Option<u64>> = {
            let comparisons = self.comparisons.lock();
            comparisons.members.iter().map(|(member, agreement)| (*member, agreement.agreed)).collect()
        };
        let after = |member: &u64| agreed.get(member).copied().flatten().unwrap_or(0).max(first);
        let asked = members.iter().map(|(id, member)| async { (*id, self.ask(*id, member, after(id)).await) });
        join_all(asked).await.into_iter().filter_map(|(id, hashes)| Some((id, hashes?))).collect()
    }

    /// The hashes of every member from one entry on.
    async fn ask_about(&self, index: u64, members: &BTreeMap<u64, Member>) -> BTreeMap<u64, Told> {
        let asked = members.iter().map(|(id, member)| async {
            let hashes = self.ask(*id, member, index.saturating_sub(1)).await?;
            Some((*id, hashes))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn ask(&self, id: u64, member: &Member, after: u64) -> Option<Told> {
        let mut client = self.transport.client_of(id, member, Purpose::Control).ok()?;
        let request = self.transport.request(id, member, pb::StateHashesRequest { after });
        // A member that is silent, of an older build, or of another cluster is not compared.
        let timeout = self.transport.timing.call_timeout(ASK_TIMEOUT);
        let answer = tokio::time::timeout(timeout, client.state_hashes(request)).await.ok()?.ok()?;
        Some(from_pb(answer.into_inner()))
    }

    fn compare_all(&mut self, own: &Hashes, answers: &BTreeMap<u64, Hashes>) {
        let mut comparisons = self.comparisons.lock();
        let mut lowest: Option<u64> = None;
        for (member, theirs) in answers {
            let before = comparisons.members.get(member).and_then(|agreement| agreement.differs);
            let comparison = compare(own, theirs);
            comparisons.note(*member, comparison);
            if let Some(index) = comparison.differs {
                if before != Some(index) {
                    let (node_id, member) = (slot_of(self.own), slot_of(*member));
                    tracing::error!(node_id, member, log_index = index, "this node's state has diverged from a peer's");
                }
                lowest = Some(lowest.map_or(index, |lowest| lowest.min(index)));
            }
        }
        if let Some(index) = lowest
            && self.suspicion.is_none()
        {
            let said = answers.iter().filter_map(|(member, hashes)| Some((*member, *hashes.get(&index)?)));
            let own = own.get(&index).map(|hash| (self.own, *hash));
            self.suspicion = Some(Suspicion::new(index, said.chain(own).collect()));
        }
    }
}

/// The hashes that a peer told, at most as many as an answer may hold, and who wrote the entries before them. An older
/// build does not tell that.
pub(crate) fn from_pb(answer: pb::StateHashesResponse) -> Told {
    let hashes = answer.hashes.into_iter().take(positions::PER_ANSWER_MAX + 1);
    let told = |hash: pb::StateHash| {
        let leader = hash.leader.map(|leader| LeaderStamp { term: leader.term, node: leader.node });
        (hash.index, (leader, u128::from(hash.high) << 64 | u128::from(hash.low)))
    };
    hashes.map(told).collect()
}

/// What a peer told of the entries that this node has, too. Logs can differ after an older copy of a data folder was put
/// back. Then the tables differ rightly, and what counts is what a majority has (`peers::contradiction`).
fn of_same_log(own: &States, told: Told) -> Hashes {
    let is_same = |index: &u64, leader: Option<LeaderStamp>| {
        own.get(index).zip(leader).is_none_or(|(own, leader)| own.leader == leader)
    };
    told.into_iter()
        .filter(|(index, (leader, _))| is_same(index, *leader))
        .map(|(index, (_, hash))| (index, hash))
        .collect()
}

/// What this node tells a peer: its positions after an entry, and the hash after its last applied entry.
pub(crate) fn answer(published: &PublishedState, after: u64) -> pb::StateHashesResponse {
    let current = published.current_hash();
    let positions = published.positions.lock().after(after);
    let states: States = positions.into_iter().chain(current).collect();
    let to_pb = |(index, StateHash { leader, hash }): (u64, StateHash)| pb::StateHash {
        index,
        high: (hash >> 64) as u64,
        low: hash as u64,
        leader: Some(pb::LeaderId { term: leader.term, node: leader.node }),
    };
    pb::StateHashesResponse { hashes: states.into_iter().map(to_pb).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn where_logs_differ_no_tables_are_compared() {
        let leader = |term| LeaderStamp { term, node: 1 };
        let own: States = [(64, 1), (128, 1), (192, 2)]
            .map(|(index, term)| (index, StateHash { leader: leader(term), hash: 7 }))
            .into();
        let told = |terms: [Option<u64>; 4]| {
            let told = (1_u64..).zip(terms).map(|(at, term)| (64 * at, (term.map(leader), 8))).collect();
            of_same_log(&own, told).into_keys().collect::<Vec<_>>()
        };
        assert_eq!(told([Some(1), Some(1), Some(2), Some(9)]), [64, 128, 192, 256]);
        assert_eq!(told([Some(1), Some(3), Some(3), Some(3)]), [64, 256]);
        assert_eq!(
            told([Some(1), Some(3), Some(2), Some(3)]),
            [64, 192, 256],
            "one of the logs was corrected, and its tables were not"
        );
        assert_eq!(told([None; 4]), [64, 128, 192, 256], "an older build");
    }
}
