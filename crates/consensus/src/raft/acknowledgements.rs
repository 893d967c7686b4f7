//! Records what each peer has acknowledged to this node: votes, and entries that it has stored on disk.
//!
//! A node whose data directory was rolled back has lost its own record of these. It retrieves them from its peers
//! (`integrity::rollback`).

use std::collections::BTreeMap;

use leasehold_proto::peer as pb;
use parking_lot::Mutex;

use crate::transport::convert::{self, MalformedMessage};
use crate::types::{LeaderId, LogId, RaftId, Vote};

/// The highest vote that a peer has granted, and the last entry that the peer acknowledged to the leader it voted for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PeerAck {
    pub(crate) leader_id: LeaderId,
    pub(crate) last_log_id: Option<LogId>,
}

impl PeerAck {
    pub(crate) fn from_pb(ack: pb::Promise) -> Result<Self, MalformedMessage> {
        let last_log_id = ack.last.map(convert::log_id_from_pb).transpose()?;
        Ok(Self { leader_id: convert::vote_from_pb(ack.vote)?.leader_id, last_log_id })
    }

    fn to_pb(self) -> pb::Promise {
        let vote = convert::vote_to_pb(Vote { leader_id: self.leader_id, committed: self.last_log_id.is_some() });
        pb::Promise { vote: Some(vote), last: self.last_log_id.map(convert::log_id_to_pb) }
    }
}

/// The acknowledgements of every peer that has voted for this node or stored its entries since this node started.
#[derive(Debug, Default)]
pub(crate) struct PeerAcks(Mutex<BTreeMap<RaftId, PeerAck>>);

impl PeerAcks {
    pub(crate) fn record(&self, node: RaftId, ack: PeerAck) {
        let mut entry = self.0.lock();
        let entry = entry.entry(node).or_insert(ack);
        *entry = (*entry).max(ack);
    }

    /// Returns a peer's latest acknowledgement, in the form in which it is reported back to that peer.
    pub(crate) fn get(&self, node: RaftId) -> Option<pb::Promise> {
        self.0.lock().get(&node).copied().map(PeerAck::to_pb)
    }
}
