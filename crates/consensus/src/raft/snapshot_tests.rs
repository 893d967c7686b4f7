//! Tests that openraft installs a snapshot correctly whatever the follower's log contains.

use std::pin::pin;

use futures_util::poll;
use openraft::raft::AppendEntriesRequest;

use crate::testing::follower::{Follower, append_request, log_id, vote};

/// A leader sends such a snapshot if the follower's acknowledgements were lost or late.
#[tokio::test]
async fn snapshot_that_ends_inside_log_does_not_block_later_entries() {
    let follower = Follower::start().await;
    follower.raft.append_entries(append_request(1, None, 0..=30)).await.unwrap().unwrap();
    follower.raft.install_full_snapshot(vote(1), follower.snapshot_at(log_id(1, 10))).await.unwrap();
    follower.wait_until_applied(10).await;
    let last = Some(log_id(1, 30));
    let commit = AppendEntriesRequest { leader_commit: last, ..append_request(1, last, []) };
    follower.raft.append_entries(commit).await.unwrap().unwrap();
    follower.wait_until_applied(30).await;
}

#[tokio::test]
async fn snapshot_from_former_leader_commits_nothing() {
    let follower = Follower::start().await;
    follower.raft.append_entries(append_request(1, None, 0..=30)).await.unwrap().unwrap();
    follower.raft.append_entries(append_request(2, Some(log_id(1, 30)), [])).await.unwrap().unwrap();
    let response = follower.raft.install_full_snapshot(vote(1), follower.snapshot_at(log_id(1, 10))).await.unwrap();
    assert_eq!(response.vote, vote(2));
    assert_eq!(follower.raft.with_raft_state(|state| state.cluster_committed().copied()).await.unwrap(), None);
}

/// While one snapshot is being installed, a new leader probes the log and sends another.
#[tokio::test]
async fn snapshot_behind_queued_io_is_installed() {
    let follower = Follower::start().await;
    let raft = &follower.raft;
    let checkpoint_pin = follower.block_snapshot_installation(log_id(1, 10)).await;
    let appends = [
        append_request(1, Some(log_id(1, 10)), 11..=30),
        append_request(2, Some(log_id(1, 15)), []),
        append_request(2, Some(log_id(1, 20)), []),
    ];
    for append in appends {
        assert!(poll!(pin!(raft.append_entries(append))).is_pending());
        raft.with_raft_state(|_| ()).await.unwrap();
    }
    let mut second = pin!(raft.install_full_snapshot(vote(2), follower.snapshot_at(log_id(2, 40))));
    assert!(poll!(&mut second).is_pending());
    raft.with_raft_state(|_| ()).await.unwrap();
    drop(checkpoint_pin);
    second.await.unwrap();
    follower.wait_until_applied(40).await;
}
