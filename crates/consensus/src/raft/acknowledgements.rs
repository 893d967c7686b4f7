//! What other nodes have promised this one: votes, and entries that they have on disk.
//!
//! A node whose data folder was replaced by an older copy has forgotten its promises. Others can tell it
//! (`lead::rollback_guard`).

use std::collections::BTreeMap;

use leasehold_proto::peer as pb;
use parking_lot::Mutex;

use crate::transport::convert::{self, MalformedMessage};
use crate::types::{LeaderId, LogId, RaftId, Vote};

/// The greatest vote that a node gave, and the last entry that it acknowledged to that leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Acknowledged {
    pub(crate) leader_id: LeaderId,
    pub(crate) last_log_id: Option<LogId>,
}

impl Acknowledged {
    pub(crate) fn from_pb(ack: pb::Promise) -> Result<Self, MalformedMessage> {
        let last_log_id = ack.last.map(convert::log_id_from_pb).transpose()?;
        Ok(Self { leader_id: convert::vote_from_pb(ack.vote)?.leader_id, last_log_id })
    }

    fn to_pb(self) -> pb::Promise {
        let vote = convert::vote_to_pb(Vote { leader_id: self.leader_id, committed: self.last_log_id.is_some() });
        pb::Promise { vote: Some(vote), last: self.last_log_id.map(convert::log_id_to_pb) }
    }
}

/// The promises of all nodes that this one has asked for votes, or sent entries to, since it started.
#[derive(Debug, Default)]
pub(crate) struct PeerAcks(Mutex<BTreeMap<RaftId, Acknowledged>>);

impl PeerAcks {
    pub(crate) fn record(&self, node: RaftId, ack: Acknowledged) {
        let mut entry = self.0.lock();
        let entry = entry.entry(node).or_insert(ack);
        *entry = (*entry).max(ack);
    }

    /// What a node has promised, as it is told that.
    pub(crate) fn get(&self, node: RaftId) -> Option<pb::Promise> {
        self.0.lock().get(&node).copied().map(Acknowledged::to_pb)
    }
}
