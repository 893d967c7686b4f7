//! What the failover task has decided, for the tasks that carry it out. `leader::failover` explains the decisions.

use std::time::Duration;

use leasehold_proto::peer as pb;
use parking_lot::Mutex;

use crate::types::{LeaderId, Vote};

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Stance {
    /// The leadership in which this node is stuck, and why. Sent with each append.
    pub(crate) stuck: Option<(LeaderId, StuckReason)>,
    /// While set, this node sends no pre-votes, and so cannot start an election. It still votes.
    pub(crate) is_campaign_delayed: bool,
    /// While set, this node reports no leader unless it leads, so that its clients move to another node.
    pub(crate) cannot_follow: bool,
    /// While set, this node's report keeps leaders from transferring to it.
    pub(crate) is_backing_off: bool,
    pub(crate) void_lease: Option<VoidLease>,
}

impl Stance {
    /// A node can be elected again between two samples, and the new leadership must not inherit the verdict.
    pub(crate) fn stuck_reason(self, leadership: LeaderId) -> Option<StuckReason> {
        self.stuck.filter(|(stuck, _)| *stuck == leadership).map(|(_, reason)| reason)
    }
}

/// Only the failover task writes this, once per step and as a whole, so a reader never sees half a decision.
#[derive(Debug, Default)]
pub(crate) struct PublishedStance(Mutex<Stance>);

impl PublishedStance {
    pub(crate) fn get(&self) -> Stance {
        *self.0.lock()
    }

    pub(crate) fn publish(&self, stance: Stance) {
        *self.0.lock() = stance;
    }
}

/// A leader lease that this node treats as expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct VoidLease {
    /// The vote of its leader. The verdict does not apply to any other.
    pub(crate) vote: Vote,
    /// The monotonic time since which it has been void.
    pub(crate) since: Duration,
}

/// Why a leader commits nothing.
///
/// An append carries this in two fields. `alone` is set for either reason, and `stalled_at` is 0 for a lost quorum.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StuckReason {
    NoQuorum,
    /// A quorum responds, but no pending entry is applied. The leader's log ends at `last_index`.
    NoCommit {
        last_index: u64,
    },
}

impl StuckReason {
    pub(crate) fn from_append(append: &pb::AppendRequest) -> Option<Self> {
        let last_index = append.stalled_at;
        append.alone.then_some(if last_index == 0 { Self::NoQuorum } else { Self::NoCommit { last_index } })
    }

    pub(crate) fn add_to(self, append: &mut pb::AppendRequest) {
        (append.alone, append.stalled_at) = (true, self.last_index().unwrap_or(0));
    }

    pub(crate) fn last_index(self) -> Option<u64> {
        match self {
            Self::NoQuorum => None,
            Self::NoCommit { last_index } => Some(last_index),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stuck_reason_keeps_its_wire_format() {
        assert_eq!(StuckReason::from_append(&pb::AppendRequest::default()), None);
        for (reason, stalled_at) in [(StuckReason::NoQuorum, 0), (StuckReason::NoCommit { last_index: 7 }, 7)] {
            let mut append = pb::AppendRequest::default();
            reason.add_to(&mut append);
            assert_eq!((append.alone, append.stalled_at), (true, stalled_at));
            assert_eq!(StuckReason::from_append(&append), Some(reason));
        }
    }
}
