//! How the leader takes a node in (RULES.md, M69).
//!
//! The node drives this: it repeats its call until it is a voter. Each step looks at the membership anew, so nothing is
//! lost if the node, the leader or the call ends in between.
//!
//! 1. The new folder becomes a learner. It is sent the log, and counts for nothing.
//! 2. Once it is close to the end of the log, one change makes it a voter and removes the old folder of its node.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::Stream;
use leasehold_failpoints::failpoint;
use leasehold_proto::peer as pb;
use openraft::ChangeMembers;

use crate::apply::published::PublishedState;
use crate::cluster::changes::{Changes, SILENCE_MAX, exchange, is_joint};
use crate::storage::identity::IdentityFile;
use crate::transport::Transport;
use crate::types::{Member, Membership, NodeId, is_id_of, slot_of};

/// A learner that lacks no more entries than this becomes a voter.
const LAG_MAX: u64 = 100;
/// A folder that was heard of within this time may only have moved. It finds its leader sooner than that.
const MOVE_MAX: Duration = Duration::from_secs(2);
/// The pause between two steps. The node hears of its progress as often.
const STEP_PAUSE: Duration = Duration::from_millis(100);

/// A node that wants to join.
#[derive(Debug, Clone)]
pub(crate) struct Candidate {
    pub(crate) id: NodeId,
    pub(crate) member: Member,
    pub(crate) cluster: String,
    /// The cluster may not know its node yet.
    pub(crate) is_new_node: bool,
}

impl From<pb::JoinRequest> for Candidate {
    fn from(request: pb::JoinRequest) -> Self {
        let member = Member {
            peer_address: request.peer_address,
            client_address: request.address,
            incarnation: request.incarnation,
            level_max: request.level_max,
        };
        Self { id: request.member_id, member, cluster: request.cluster_id, is_new_node: request.new_node }
    }
}

/// Takes nodes in while this node leads.
#[derive(Clone)]
pub(crate) struct Admission {
    pub(crate) changes: Arc<Changes>,
    pub(crate) published: Arc<PublishedState>,
    pub(crate) identity: Arc<IdentityFile>,
    pub(crate) transport: Arc<Transport>,
}

/// What became of the old folder of a node, as far as the leader can tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Old {
    /// It still answers.
    Answers,
    /// The new folder answers where the old one did last, and the old one has said nothing for this long.
    Succeeded(Duration),
    /// It has said nothing for this long.
    Silent(Duration),
}

impl Old {
    /// Refuses to replace a folder that may come back by itself. The text says what to do.
    fn check_gone(self, slot: u64, address: &str) -> Result<(), String> {
        match self {
            Self::Succeeded(silent) if silent >= MOVE_MAX => Ok(()),
            Self::Silent(silent) if silent >= SILENCE_MAX => Ok(()),
            Self::Succeeded(_) => Err(format!(
                "node {slot} was recently running with a different data directory: waiting {} s before this node \
                 replaces the old member",
                MOVE_MAX.as_secs()
            )),
            Self::Answers => Err(format!(
                "node {slot} is already running at {address} with a different data directory: two nodes have the ID \
                 {slot}. Stop one of them, or give the new one a unique ID"
            )),
            Self::Silent(silent) => Err(format!(
                "node {slot} was last seen at {address} {} s ago, and this node has a different address. This node \
                 will replace the old member once that member has been unreachable for {} minutes. To skip the wait, \
                 start this node at {address}, or run `leasehold cluster remove {slot}` and start it with --join",
                silent.as_secs(),
                SILENCE_MAX.as_secs() / 60
            )),
        }
    }
}

impl Admission {
    /// Takes a node in, and tells it how far that is. Ends with its place among the voters, or with what hinders it.
    pub(crate) fn admit(self, candidate: Candidate) -> impl Stream<Item = pb::JoinProgress> + Send {
        async_stream::stream! {
            loop {
                let progress = Box::pin(self.step(&candidate)).await;
                let goes_on = progress.state() == pb::join_progress::State::CatchingUp;
                yield progress;
                if !goes_on {
                    return;
                }
                tokio::time::sleep(STEP_PAUSE).await;
            }
        }
    }

    async fn step(&self, candidate: &Candidate) -> pb::JoinProgress {
        use pb::join_progress::State;
        let told = |state: State, why: String| pb::JoinProgress { state: state.into(), why, ..Default::default() };
        let own = self.identity.get().cluster.map(|cluster| cluster.to_string()).unwrap_or_default();
        if own != candidate.cluster {
            let why = format!("the leader belongs to cluster {own}, not {}", candidate.cluster);
            return told(State::Refused, why);
        }
        if !is_id_of(candidate.id, candidate.member.incarnation) {
            return told(State::Refused, format!("invalid member ID {} for a joining node", candidate.id));
        }
        let Some(now) = self.changes.settled() else { return told(State::NotLeading, String::new()) };
        let (membership, id) = (now.membership(), candidate.id);
        let catching_up = || {
            let (matched, last) = self.changes.progress(id);
            pb::JoinProgress { state: State::CatchingUp.into(), why: String::new(), matched, last }
        };
        if is_joint(membership) {
            // Another change would end this one in the wrong way.
            return catching_up();
        }
        if membership.voter_ids().any(|voter| voter == id) {
            return told(State::Voter, String::new());
        }
        let level = self.published.level_in_force();
        if candidate.member.level_max < level {
            let why = format!(
                "the cluster is at format level {level}, but this node cannot join because it supports only levels up \
                 to {}. Install the same build as on the other nodes",
                candidate.member.level_max
            );
            return told(State::TooOld, why);
        }
        match membership.get_node(&id) {
            Some(known) if known.incarnation != candidate.member.incarnation => {
                return told(
                    State::Refused,
                    "another data directory has the same member ID: move this node's data directory aside and restart \
                     the node"
                        .to_owned(),
                );
            }
            Some(_) => {
                let (matched, last) = self.changes.progress(id);
                if !has_caught_up(matched, last) {
                    return catching_up();
                }
                // The old folder may have come back meanwhile.
                if let Err(why) = self.check_place(candidate, membership).await {
                    return told(State::Refused, why);
                }
                tracing::info!(node = slot_of(id), member = id, "a joining node has caught up: promoting it to voter");
                self.changes.make(&now, exchange(membership, id)).await;
            }
            None => {
                if let Err(why) = self.check_place(candidate, membership).await {
                    return told(State::Refused, why);
                }
                tracing::info!(node = slot_of(id), member = id, "a node is joining with a new data directory");
                let learner = BTreeMap::from([(id, candidate.member.clone())]);
                self.changes.make(&now, ChangeMembers::AddNodes(learner)).await;
                failpoint!("membership::learner::after", pass);
            }
        }
        catching_up()
    }

    /// Refuses a candidate that cannot be reached, or whose node may still run on another folder.
    async fn check_place(&self, candidate: &Candidate, membership: &Membership) -> Result<(), String> {
        let (slot, address) = (slot_of(candidate.id), &candidate.member.peer_address);
        if !self.transport.is_at(address, candidate.id, &candidate.member).await {
            return Err(format!(
                "the leader cannot reach node {slot} at {address}, its address in --peers: correct the address, or \
                 open the port"
            ));
        }
        let is_old = |voter: &NodeId| slot_of(*voter) == slot;
        let old: Vec<(NodeId, &Member)> =
            membership.voter_ids().filter(is_old).filter_map(|id| Some((id, membership.get_node(&id)?))).collect();
        if old.is_empty() {
            let is_awaited =
                self.transport.book.listed().contains(&slot) && self.published.state.read().quiet_left_ms().is_some();
            if !candidate.is_new_node && !is_awaited {
                return Err(format!("the cluster has no node {slot}: start this node with --join to add it"));
            }
            return self.check_growth(slot, address, membership).await;
        }
        for (id, member) in old {
            let found = self.transport.book.find(id, member, &self.transport).await;
            let last = self.transport.book.address(id, member);
            let state = match found {
                Some(_) => Old::Answers,
                None if last == *address => Old::Succeeded(self.changes.silence(id)),
                None => Old::Silent(self.changes.silence(id)),
            };
            state.check_gone(slot, &last)?;
        }
        Ok(())
    }
}

impl Admission {
    /// Refuses a new node while a voter lists only itself in its settings. If that voter lost its folder, it would
    /// found a second cluster.
    async fn check_growth(&self, slot: u64, address: &str, membership: &Membership) -> Result<(), String> {
        let nodes: BTreeSet<u64> = membership.voter_ids().map(slot_of).chain([slot]).collect();
        for (id, member) in membership.voter_ids().filter_map(|id| Some((id, membership.get_node(&id)?))) {
            let voter = slot_of(id);
            let listed = if id == self.changes.own() {
                self.transport.book.listed()
            } else {
                let answer = self.transport.identify(&self.transport.book.address(id, member)).await;
                let answer =
                    answer.map_err(|_| format!("node {voter} is unreachable: start it before you add a node"))?;
                if answer.membership_at.is_none() {
                    return Err(format!("node {voter} runs an older build: upgrade it before you add a node"));
                }
                answer.listed
            };
            check_listed(voter, &listed, &nodes, &format!("{slot}={address}"))?;
        }
        Ok(())
    }
}

/// Whether a learner has enough of the log to become a voter. Until then a majority would have to do without it.
fn has_caught_up(matched: u64, last: u64) -> bool {
    matched > 0 && matched + LAG_MAX >= last
}

/// Refuses if a voter lists no other node of the cluster.
fn check_listed(voter: u64, listed: &[u64], nodes: &BTreeSet<u64>, new: &str) -> Result<(), String> {
    if listed.iter().any(|node| *node != voter && nodes.contains(node)) {
        return Ok(());
    }
    Err(format!(
        "node {voter} lists no other node in --peers, and would bootstrap a second cluster if it lost its data: add \
         {new} to its --peers and restart it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_may_come_back_is_not_replaced() {
        let told = |old: Old| old.check_gone(3, "10.0.0.3:7401").err().unwrap_or_default();
        assert!(told(Old::Answers).contains("node 3 is already running at 10.0.0.3:7401"));
        assert!(told(Old::Silent(Duration::from_secs(40))).contains("40 s ago"));
        assert!(told(Old::Silent(SILENCE_MAX - Duration::from_secs(1))).contains("10 minutes"));
        // A new leader may not have heard yet that it has moved.
        assert!(told(Old::Succeeded(MOVE_MAX - Duration::from_millis(1))).contains("was recently running"));
        assert_eq!((told(Old::Silent(SILENCE_MAX)), told(Old::Succeeded(MOVE_MAX))), (String::new(), String::new()));
    }

    #[test]
    fn a_node_becomes_a_voter_once_it_has_the_log() {
        let after = [(0, 50), (1, 50), (900, 1_001), (901, 1_001), (1_001, 1_001)];
        assert_eq!(after.map(|(matched, last)| has_caught_up(matched, last)), [false, true, false, true, true]);
    }

    #[test]
    fn a_voter_that_knows_only_itself_keeps_the_cluster_from_growing() {
        let nodes = BTreeSet::from([1, 2]);
        let told = |listed: &[u64]| check_listed(1, listed, &nodes, "2=10.0.0.2:7401");
        assert!(told(&[1]).unwrap_err().contains("add 2=10.0.0.2:7401 to its --peers"));
        assert!(told(&[1, 7]).is_err(), "node 7 is not of this cluster");
        assert_eq!(told(&[1, 2]), Ok(()));
    }
}
