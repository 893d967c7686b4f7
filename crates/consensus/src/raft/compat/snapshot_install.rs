//! Passes a received snapshot to openraft only when it can install it correctly. There are three defects:
//!
//! - openraft forgets the ids of the covered entries as soon as it accepts a snapshot. If the installation is queued
//!   behind other I/O, it tries to apply those entries in the meantime, and panics.
//! - A snapshot that ends inside the log moves openraft's log progress back. A debug build panics, and a release build
//!   does not apply the later entries until another one arrives. A leader sends such a snapshot if the follower's
//!   acknowledgements were lost or late.
//! - The response to a snapshot of entries that are already committed does not wait until they are on disk. This alone
//!   is harmless: a quorum has those entries, the response is not recorded in `PeerAcks`, and `allow_log_reversion`
//!   lets the leader resend what a crash loses.
//!
//! The workaround is not atomic with the installation. It relies on a leader sending no entries while it waits for the
//! response to a snapshot.
//!
//! Tested below. Remove this file with openraft 0.10.2 (`next_progress_driven_command`, `run_state_machine`,
//! `FollowingHandler::install_full_snapshot`).

use leasehold_state_machine::storage::SnapshotFile;
use openraft::errors::RaftError;
use openraft::raft::{AppendEntriesRequest, SnapshotResponse};
use openraft::type_config::alias::SnapshotOf;

use crate::raft::Raft;
use crate::types::{LogId, TypeConfig, Vote};

/// Installs a snapshot from the leader with this vote. Fails only if openraft has stopped.
pub(crate) async fn install(
    raft: &Raft,
    vote: Vote,
    snapshot: SnapshotOf<TypeConfig, SnapshotFile>,
) -> Result<SnapshotResponse<TypeConfig>, RaftError<TypeConfig>> {
    let commit = |id| AppendEntriesRequest { vote, prev_log_id: id, leader_commit: id, entries: Vec::new() };
    // openraft responds to an empty append once all earlier I/O is complete. If it rejects the vote instead, it also
    // rejects the snapshot below.
    raft.append_entries(commit(None)).await?;
    let last: Option<LogId> = snapshot.meta.last_log_id;
    let ends_inside_log = raft.with_raft_state(move |state| {
        *state.vote_ref() == vote && last.is_some_and(|last| state.log_ids.get(last.index) == Some(last))
    });
    if ends_inside_log.await? {
        // The snapshot proves that these entries are committed. openraft applies them, and ignores the snapshot.
        raft.append_entries(commit(last)).await?;
    }
    Ok(raft.install_full_snapshot(vote, snapshot).await?)
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures_util::poll;

    use super::*;
    use crate::testing::follower::{Follower, append_request, log_id, vote};

    #[tokio::test]
    async fn snapshot_that_ends_inside_log_does_not_block_later_entries() {
        let follower = Follower::start().await;
        follower.raft.append_entries(append_request(1, None, 0..=30)).await.unwrap();
        install(&follower.raft, vote(1), follower.snapshot_at(log_id(1, 10))).await.unwrap();
        follower.wait_until_applied(10).await;
        let last = Some(log_id(1, 30));
        let commit = AppendEntriesRequest { leader_commit: last, ..append_request(1, last, []) };
        follower.raft.append_entries(commit).await.unwrap();
        follower.wait_until_applied(30).await;
    }

    #[tokio::test]
    async fn snapshot_from_former_leader_commits_nothing() {
        let follower = Follower::start().await;
        follower.raft.append_entries(append_request(1, None, 0..=30)).await.unwrap();
        follower.raft.append_entries(append_request(2, Some(log_id(1, 30)), [])).await.unwrap();
        let response = install(&follower.raft, vote(1), follower.snapshot_at(log_id(1, 10))).await.unwrap();
        assert_eq!(response.vote, vote(2));
        assert_eq!(follower.raft.with_raft_state(|state| state.cluster_committed().copied()).await.unwrap(), None);
    }

    /// While one snapshot is being installed, a new leader probes the log and sends another.
    #[tokio::test]
    async fn snapshot_behind_queued_io_is_installed() {
        let follower = Follower::start().await;
        let raft = &follower.raft;
        let checkpoint_pin = follower.checkpoint.pin();
        let mut first = pin!(raft.install_full_snapshot(vote(1), follower.snapshot_at(log_id(1, 10))));
        while raft.with_raft_state(|state| state.local_committed().is_none()).await.unwrap() {
            assert!(poll!(&mut first).is_pending());
        }
        let appends = [
            append_request(1, Some(log_id(1, 10)), 11..=30),
            append_request(2, Some(log_id(1, 15)), []),
            append_request(2, Some(log_id(1, 20)), []),
        ];
        for append in appends {
            assert!(poll!(pin!(raft.append_entries(append))).is_pending());
            raft.with_raft_state(|_| ()).await.unwrap();
        }
        let mut second = pin!(install(raft, vote(2), follower.snapshot_at(log_id(2, 40))));
        assert!(poll!(&mut second).is_pending());
        raft.with_raft_state(|_| ()).await.unwrap();
        drop(checkpoint_pin);
        second.await.unwrap();
        follower.wait_until_applied(40).await;
    }
}
