//! How a node notices that its data folder was replaced, or removed from the cluster.
//!
//! Nobody tells it, because the leader no longer speaks to it. So while it hears of no leader, it asks the members that
//! it knows. It never concludes this from its own log: a node that catches up passes through old memberships.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use leasehold_proto::peer as pb;
use openraft::async_runtime::WatchReceiver as _;
use tokio_util::sync::CancellationToken;

use crate::cluster::place::Place;
use crate::integrity::retirement::given_up;
use crate::leader::leadership::Leadership;
use crate::raft::Raft;
use crate::storage::identity::IdentityFile;
use crate::storage::join_date::date_of;
use crate::transport::Transport;
use crate::types::clock::Clock;
use crate::types::{NodeId, slot_of};

/// How often a node without a leader asks. An election is shorter.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Asks the members while no leader is known.
pub(crate) struct Removal {
    pub(crate) raft: Raft,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) clock: Clock,
}

/// What one node says of the last membership that it knows to be committed.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Word {
    by: NodeId,
    /// Log index of the membership.
    at: u64,
    /// Its voters, and the node that asks, if that is a member without a vote.
    voters: BTreeSet<NodeId>,
}

/// The voters that have taken the place of `own`. None unless a majority of them says so. `known` is the log index of
/// the last membership that this node has.
fn successors(own: NodeId, known: u64, words: &[Word]) -> Option<&BTreeSet<NodeId>> {
    let newest = words.iter().max_by_key(|word| word.at).filter(|word| word.at > known)?;
    let lacks_it = |word: &&Word| word.at > known && !word.voters.contains(&own) && newest.voters.contains(&word.by);
    let agreeing: BTreeSet<NodeId> = words.iter().filter(lacks_it).map(|word| word.by).collect();
    (!newest.voters.contains(&own) && 2 * agreeing.len() > newest.voters.len()).then_some(&newest.voters)
}

impl Removal {
    /// Returns the reason, once this node must not take part any more. Returns None when the node stops.
    pub(crate) async fn run(self, stop: CancellationToken) -> Option<String> {
        loop {
            stop.run_until_cancelled(tokio::time::sleep(ASK_EVERY)).await?;
            if self.leadership.known().borrow().is_none()
                && let Some(why) = stop.run_until_cancelled(Box::pin(self.ask())).await?
            {
                return Some(why);
            }
        }
    }

    async fn ask(&self) -> Option<String> {
        let own = self.identity.get();
        let (known, mut addresses) = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            // After a start, openraft does not know yet how much of the log is committed. The last membership in the
            // log will do: a folder that is no longer a voter never becomes one again under the same id.
            let last = &metrics.membership_config;
            let at = last.log_id().as_ref()?.index;
            let committed = metrics.committed_membership_config.membership();
            if Place::of(own, self.identity.has_voted(), committed, last.membership()) == Place::Outside {
                // It is still joining, and asks again by itself.
                return None;
            }
            let is_voter = last.membership().voter_ids().any(|voter| voter == own.node_id);
            let members = last.membership().nodes().filter(|(id, _)| **id != own.node_id);
            let book = &self.transport.book;
            let addresses: BTreeSet<String> = members.map(|(id, member)| book.address(*id, member)).collect();
            // The leader may have sent the very membership that lacks this folder. Then this one counts, too.
            (if is_voter { at } else { at.saturating_sub(1) }, addresses)
        };
        let mut answers: BTreeMap<NodeId, pb::IdentifyResponse> = BTreeMap::new();
        let mut asked = BTreeSet::new();
        // Those members may name others that this node has never heard of.
        while !addresses.is_empty() {
            let heard = join_all(addresses.iter().map(|address| self.transport.identify(address))).await;
            let heard: Vec<pb::IdentifyResponse> = heard.into_iter().flatten().collect();
            let cluster = own.cluster.map(|cluster| cluster.to_string());
            if let Some(why) = cluster.as_ref().and_then(|cluster| given_up(cluster, &heard)) {
                return Some(why);
            }
            answers.extend(heard.into_iter().filter(|one| one.cluster_id == cluster).map(|one| (one.node_id, one)));
            asked.append(&mut addresses);
            let named = answers.values().flat_map(|answer| &answer.members).map(|member| &member.peer_address);
            addresses = named.filter(|address| !asked.contains(*address)).cloned().collect();
        }
        let word = |answer: &pb::IdentifyResponse| {
            // A change that was to give it a vote may have come to nothing. Then it joins once more.
            let own = answer.members.iter().map(|member| member.node_id).filter(|member| *member == own.node_id);
            let voters = answer.voters.iter().copied().chain(own).collect();
            Some(Word { by: answer.node_id, at: answer.membership_at?, voters })
        };
        let words: Vec<Word> = answers.values().filter_map(word).collect();
        let voters = successors(own.node_id, known, &words)?;
        let successor = voters.iter().find(|voter| slot_of(**voter) == slot_of(own.node_id));
        let mut members = answers.values().flat_map(|answer| &answer.members);
        let incarnation = members.find(|member| Some(&member.node_id) == successor).map(|member| member.incarnation);
        let date = incarnation.and_then(|incarnation| date_of(incarnation, self.clock.unix()));
        Some(farewell(slot_of(own.node_id), successor.is_some(), date))
    }
}

/// Why a node stops for good. `date` is the day on which its successor joined.
fn farewell(slot: u64, has_successor: bool, date: Option<String>) -> String {
    if has_successor {
        let on = date.map(|date| format!(" on {date}")).unwrap_or_default();
        format!(
            "this data directory was replaced{on}: node {slot} has joined the cluster with a different directory. Keep \
             this node stopped. To run node {slot} here again, stop its replacement and move this directory aside"
        )
    } else {
        format!("node {slot} was removed from the cluster, so this data directory can no longer be used")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn word(by: NodeId, at: u64, voters: &[NodeId]) -> Word {
        Word { by, at, voters: voters.iter().copied().collect() }
    }

    #[test]
    fn a_majority_of_the_present_voters_decides() {
        let new = [1, 2, 30];
        let told = |words: &[Word]| successors(3, 10, words).is_some();
        assert!(told(&[word(1, 20, &new), word(2, 20, &new)]));
        assert!(told(&[word(1, 20, &new), word(30, 25, &new)]));
        assert!(!told(&[word(1, 20, &new)]), "one node may be wrong");
        assert!(!told(&[word(1, 20, &new), word(4, 20, &new)]), "node 4 has no say");
        assert!(!told(&[]));
    }

    #[test]
    fn memberships_of_the_past_say_nothing() {
        let before = [1, 2];
        assert_eq!(successors(3, 10, &[word(1, 10, &before), word(2, 9, &before)]), None);
        let back = [word(1, 20, &before), word(2, 20, &before), word(4, 30, &[1, 2, 3, 4])];
        assert_eq!(successors(3, 10, &back), None, "the newest one names it");
    }

    #[test]
    fn a_node_of_a_lost_cluster_hears_of_the_one_that_took_its_place() {
        let says = |cluster: &str, replaced: &[&str]| pb::IdentifyResponse {
            cluster_id: Some(cluster.to_owned()),
            replaced: replaced.iter().map(|lost| (*lost).to_owned()).collect(),
            ..Default::default()
        };
        let told = given_up("lost", &[says("other", &[]), says("new", &["older", "lost"])]).unwrap();
        assert!(told.contains("cluster lost") && told.contains("replaced by cluster new"), "{told}");
        assert_eq!(given_up("lost", &[says("lost", &["older"])]), None);
    }

    #[test]
    fn it_is_told_whether_there_is_a_successor() {
        assert!(farewell(3, true, Some("2027-01-15".to_owned())).contains("was replaced on 2027-01-15: node 3"));
        assert!(farewell(3, true, None).contains("was replaced: node 3"));
        assert!(farewell(3, false, None).contains("was removed"));
    }
}
