//! Notifies tasks when this node's vote, role, leader or membership changes.
//!
//! openraft's server metrics have this state, but also the time of the last message from the leader. A task that watched
//! them directly would wake up for every append.

use openraft::async_runtime::WatchReceiver as _;
use tokio::sync::watch;

use crate::raft::Raft;
use crate::types::runtime::spawn;

/// Returns a channel that closes when openraft stops.
pub(crate) fn watch(raft: &Raft) -> watch::Receiver<()> {
    let (mut metrics, (sender, receiver)) = (raft.server_metrics(), watch::channel(()));
    spawn(async move {
        let mut known = None;
        loop {
            let current = {
                let metrics = metrics.borrow_and_update();
                let memberships = (*metrics.membership_config.log_id(), *metrics.committed_membership_config.log_id());
                (metrics.vote, metrics.state, metrics.current_leader, memberships)
            };
            if known.replace(current) != Some(current) {
                sender.send_replace(());
            }
            if metrics.changed().await.is_err() {
                return;
            }
        }
    });
    receiver
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::follower::{Follower, append_request, log_id, vote};

    #[tokio::test]
    async fn appends_notify_only_if_they_change_the_leader() {
        let follower = Follower::start().await;
        let mut changes = watch(&follower.raft);
        for term in 1..=2 {
            follower.raft.append_entries(append_request(term, None, [])).await.unwrap().unwrap();
            loop {
                changes.changed().await.unwrap();
                if follower.raft.server_metrics().borrow_watched().vote == vote(term) {
                    break;
                }
            }
        }
        follower.raft.append_entries(append_request(2, None, [0])).await.unwrap().unwrap();
        changes.mark_unchanged();
        follower.raft.append_entries(append_request(2, Some(log_id(2, 0)), [1])).await.unwrap().unwrap();
        assert!(!changes.has_changed().unwrap());
        follower.raft.shutdown().await.unwrap();
        while changes.changed().await.is_ok() {}
    }
}
