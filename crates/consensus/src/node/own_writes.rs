//! Lets a follower apply the commands that it has acknowledged before it plans the next one.
//!
//! A follower receives the outcome of a forwarded command before it applies the entry. A client's next call would
//! therefore see the state before its own write, and need a read barrier: two round trips between nodes. The commit
//! notice is already due, so waiting for it needs none.
//!
//! This is only an optimization. It does not make a read linearizable.

use tokio::time::Instant;

use super::Node;
use crate::types::clock::time_until;

impl Node {
    /// Whether this node has acknowledged a forwarded command that it has not applied yet.
    #[must_use]
    pub fn has_unapplied_writes(&self) -> bool {
        let instance = self.instance();
        instance.forwarder.acknowledged_index() > *instance.published.applied.borrow()
    }

    /// Waits until this node has applied the commands that it has acknowledged so far. Returns early if it loses its
    /// leader, and leaves the call at least half of the time until `deadline`.
    pub async fn wait_for_own_writes(&self, deadline: Instant) {
        let instance = self.instance();
        let index = instance.forwarder.acknowledged_index();
        if *instance.published.applied.borrow() >= index {
            return;
        }
        instance.forwarder.request_commit_notice(index);
        let (mut applied, mut leader) = (self.applied(), instance.leadership.known_leader());
        tokio::select! {
            biased;
            _ = applied.wait_for(|applied| *applied >= index) => {}
            _ = leader.wait_for(Option::is_none) => {}
            () = tokio::time::sleep(time_until(deadline) / 2) => {}
        }
    }

    /// How many read indexes the read barriers of this node have requested.
    #[must_use]
    pub fn read_index_requests(&self) -> u64 {
        self.instance().read_index.request_count()
    }
}
