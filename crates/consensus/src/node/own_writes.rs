//! Lets a follower apply the writes that it has acknowledged to clients before it evaluates their next request.
//!
//! A follower receives the outcome of a forwarded command before it applies the entry. A client's next request would
//! therefore see the state before its own write, and need a read barrier, which costs two round trips between nodes.
//! Waiting for the leader to report the commit costs at most one, and usually none.
//!
//! This is only an optimization. It does not make a read linearizable.

use tokio::time::Instant;

use super::Node;
use crate::types::clock::time_until;

impl Node {
    /// Returns whether this node has acknowledged a forwarded command that it has not applied yet.
    #[must_use]
    pub fn has_unapplied_writes(&self) -> bool {
        let instance = self.instance();
        instance.forwarder.acknowledged_index() > instance.published.applied_index()
    }

    /// Waits until this node has applied the commands that it has acknowledged so far. Returns early if the node loses
    /// its leader, or after half of the time until `deadline`.
    pub async fn wait_for_own_writes(&self, deadline: Instant) {
        let instance = self.instance();
        let index = instance.forwarder.acknowledged_index();
        if instance.published.applied_index() >= index {
            return;
        }
        instance.forwarder.request_commit_notice(index);
        let (mut applied, mut leader) = (self.watch_applied(), instance.leadership.known_leader());
        tokio::select! {
            biased;
            _ = applied.wait_for(|applied| *applied >= index) => {}
            _ = leader.wait_for(Option::is_none) => {}
            () = tokio::time::sleep(time_until(deadline) / 2) => {}
        }
    }

    /// Returns the number of read indexes that this node's read barriers have received.
    #[must_use]
    pub fn read_index_count(&self) -> u64 {
        self.instance().read_index.received_count()
    }
}
