//! Converts between log positions, which a node uses internally, and the revisions that clients see.
//!
//! A restored cluster starts a new log. If its revisions were plain log indexes, it would accept a revision of the lost
//! cluster as soon as its own log was long enough, and the watch would miss the restore (M63).

use leasehold_proto::v1;
use leasehold_state_machine::{ClusterId, Revision, StateMachine};

use crate::calls::context::applied_index;
use crate::error::CallError;

/// Returns the revision of a read from `state`.
pub(super) fn current_revision(state: &StateMachine) -> u64 {
    RevisionOffset::of(state).0 + applied_index(state)
}

/// See [`ClusterId::revision_offset`]. It is constant once the cluster is bootstrapped.
#[derive(Debug, Clone, Copy)]
pub(super) struct RevisionOffset(u64);

impl RevisionOffset {
    pub(super) fn of(state: &StateMachine) -> Self {
        Self(state.cluster().map_or(0, ClusterId::revision_offset))
    }

    /// Returns the log position of a client's revision, or `None` if it precedes this cluster's revisions. Revision 0
    /// is the start of the log in every cluster.
    pub(super) fn subtract_from(self, revision: Revision) -> Option<Revision> {
        let index = if revision.index == 0 { 0 } else { revision.index.checked_sub(self.0)? };
        Some(Revision { index, ..revision })
    }

    pub(super) fn add_to_response(self, response: &mut v1::WatchResponse) {
        let v1::WatchResponse { from, events, progress } = response;
        for revision in events.iter_mut().map(|event| &mut event.revision).chain([from, progress]).flatten() {
            revision.index += self.0;
        }
    }

    pub(super) fn add_to_error(self, mut error: CallError) -> CallError {
        if let CallError::RevisionCompacted { revision, oldest } | CallError::WatchTooSlow { revision, oldest } =
            &mut error
        {
            revision.index += self.0;
            oldest.index += self.0;
        }
        error
    }
}
