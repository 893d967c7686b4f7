//! What other nodes have promised this one: votes, and entries that they have on disk.
//!
//! A node whose data folder was replaced by an older copy has forgotten its promises. Others can tell it
//! (`lead::debt`).

use std::collections::BTreeMap;

use leasehold_proto::peer as pb;
use parking_lot::Mutex;

use crate::transport::convert::{self, Malformed};
use crate::types::{LeaderId, LogId, NodeId, Vote};

/// The greatest vote that a node gave, and the last entry that it acknowledged to that leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Promise {
    pub(crate) to: LeaderId,
    pub(crate) last: Option<LogId>,
}

impl Promise {
    pub(crate) fn from_pb(promise: pb::Promise) -> Result<Self, Malformed> {
        let last = promise.last.map(convert::log_id_from_pb).transpose()?;
        Ok(Self { to: convert::vote_from_pb(promise.vote)?.leader_id, last })
    }

    fn to_pb(self) -> pb::Promise {
        let vote = convert::vote_to_pb(Vote { leader_id: self.to, committed: self.last.is_some() });
        pb::Promise { vote: Some(vote), last: self.last.map(convert::log_id_to_pb) }
    }
}

/// The promises of all nodes that this one has asked for votes, or sent entries to, since it started.
#[derive(Debug, Default)]
pub(crate) struct Promises(Mutex<BTreeMap<NodeId, Promise>>);

impl Promises {
    pub(crate) fn note(&self, node: NodeId, promise: Promise) {
        let mut known = self.0.lock();
        let known = known.entry(node).or_insert(promise);
        *known = (*known).max(promise);
    }

    /// What a node has promised, as it is told that.
    pub(crate) fn of(&self, node: NodeId) -> Option<pb::Promise> {
        self.0.lock().get(&node).copied().map(Promise::to_pb)
    }
}
