//! Speeds up failover when the leader's process has exited.
//!
//! A leader that stops responding keeps its leader lease, because it may only be slow or paused, and its followers wait
//! for an election timeout. A process that has exited is easier to detect: its host resets existing connections and
//! refuses new ones.
//!
//! A follower therefore probes the leader's port when its stream from the leader breaks. It also probes after several
//! missed heartbeats, because a new leader may exit before it opens a stream. If the connection is refused, the
//! follower revokes the leader lease immediately and starts a pre-vote.
//!
//! This is safe even if the follower is wrong. The lease only prevents needless elections: reads and responses are
//! confirmed by a quorum, and each leader starts its own clock. It is not disruptive either: a follower that is still
//! in contact with the leader rejects the pre-vote, so a majority must agree that the leader is gone.
//!
//! All followers detect the exit at the same moment. If two campaigned concurrently, they could split the vote and have
//! to wait for an election timeout after all, so they take turns in the order of their ids.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use crate::leader::leadership::Leadership;
use crate::raft::{Raft, membership};
use crate::transport::Transport;
use crate::types::runtime::spawn;
use crate::types::{RaftId, Vote};

/// The number of probes after a broken stream. An exiting process may still accept connections briefly after its first
/// connection breaks.
const PROBES_MAX: u32 = 5;
/// The number of missed heartbeats after which a follower probes the leader.
const MISSED_HEARTBEATS_MAX: u32 = 3;
/// The length of each follower's turn: enough for an election on a busy machine, including syncing two votes to disk. A
/// slower election may overlap with the next follower's turn.
const CAMPAIGN_STAGGER: Duration = Duration::from_millis(40);
/// The offsets within its turn at which a follower campaigns. The other followers may detect the exit slightly later
/// and reject the first pre-vote, which is harmless.
const CAMPAIGN_OFFSETS: [Duration; 2] = [Duration::from_millis(3), Duration::from_millis(15)];
/// The part of the round trip that `CAMPAIGN_STAGGER` and `CAMPAIGN_OFFSETS` already cover. Only the excess lengthens a
/// turn. Probes take a few ms on any busy machine, and counting that time delayed failover by 4 ms in a single-machine
/// cluster.
const ROUND_TRIP_ALLOWANCE: Duration = Duration::from_millis(10);
/// The maximum number of unapplied entries with which a follower campaigns early. Above it, the follower leaves the
/// election to the others or to the election timeout, because a new leader accepts no commands until it has caught up.
const APPLY_LAG_MAX: u64 = 1_000;
/// After this many turns per follower, the normal election timeout takes over.
const CAMPAIGN_ROUNDS_MAX: u32 = 6;

/// A handle to the task that probes the leader after a broken stream or missed heartbeats.
pub(crate) struct FailoverHandle {
    stream_broken: Notify,
}

impl FailoverHandle {
    pub(crate) fn start(monitor: LeaderMonitor, stop: CancellationToken) -> Arc<Self> {
        let this = Arc::new(Self { stream_broken: Notify::new() });
        let handle = Arc::clone(&this);
        spawn(stop.run_until_cancelled_owned(async move {
            loop {
                let probes_max = tokio::select! {
                    biased;
                    () = handle.stream_broken.notified() => PROBES_MAX,
                    () = monitor.wait_for_missed_heartbeats() => 1,
                };
                monitor.campaign_if_leader_exited(probes_max).await;
            }
        }));
        this
    }

    pub(crate) fn notify_stream_broken(&self) {
        self.stream_broken.notify_one();
    }
}

/// Monitors the leader from a follower.
pub(crate) struct LeaderMonitor {
    pub(crate) raft: Raft,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) heartbeat_interval: Duration,
}

impl LeaderMonitor {
    /// Waits until the leader has missed `MISSED_HEARTBEATS_MAX` heartbeats. Every call waits at least that long, even
    /// if the leader was already overdue.
    async fn wait_for_missed_heartbeats(&self) {
        let timeout = self.transport.timing.scale_timeout(self.heartbeat_interval * MISSED_HEARTBEATS_MAX);
        let mut remaining = timeout;
        while !remaining.is_zero() {
            tokio::time::sleep(remaining).await;
            remaining = timeout.saturating_sub(self.leadership.leader_contact_age().unwrap_or_default());
        }
    }

    /// Campaigns if no process is listening at the leader's address anymore.
    async fn campaign_if_leader_exited(&self, probes_max: u32) {
        let vote = current_vote(&self.raft);
        let Some((leader, _)) = self.leadership.current_leader() else { return };
        if leader == *self.raft.node_id() || !vote.committed || vote.leader_id.node_id != leader {
            return;
        }
        // A refused connection proves nothing unless the leader has responded at that address before.
        let Some(address) = self.transport.address_book.verified_address(leader) else { return };
        if !self.transport.is_connection_refused(&address, probes_max).await || current_vote(&self.raft) != vote {
            return;
        }
        tracing::info!(leader = leader.number(), "the leader's process has exited");
        // A transfer from the old leader to itself makes openraft revoke the leader lease. No other node is named as
        // the successor, so the transfer does not let any node skip the pre-vote.
        let revoke_lease = TransferLeaderRequest::new(vote, leader, None);
        if self.raft.handle_transfer_leader(revoke_lease).await.is_ok() {
            self.campaign(leader, vote).await;
        }
    }

    /// Takes turns campaigning with the other followers until this node's vote changes, whether to itself or to another
    /// candidate.
    async fn campaign(&self, old_leader: RaftId, vote: Vote) {
        let (position, follower_count) = self.campaign_position(old_leader);
        if !self.is_voter() || self.leadership.apply_lag() > APPLY_LAG_MAX {
            return;
        }
        // A turn must fit two pre-votes and a vote. Starting the second pre-vote any earlier would cancel the first.
        let round_trip = self.transport.timing.round_trip().saturating_sub(ROUND_TRIP_ALLOWANCE);
        let turn = CAMPAIGN_STAGGER + 3 * round_trip;
        let offsets = [CAMPAIGN_OFFSETS[0], CAMPAIGN_OFFSETS[1] + round_trip * 5 / 4];
        let mut waited = Duration::ZERO;
        for round in 0..CAMPAIGN_ROUNDS_MAX {
            for offset in offsets {
                let until = turn * (round * follower_count + position) + offset;
                tokio::time::sleep(until - waited).await;
                waited = until;
                if current_vote(&self.raft) != vote || self.raft.trigger().elect(true).await.is_err() {
                    return;
                }
            }
        }
    }

    fn is_voter(&self) -> bool {
        membership::latest(&self.raft).voter_ids().any(|id| id == *self.raft.node_id())
    }

    /// Returns this node's position among the remaining voters, and the number of those voters.
    fn campaign_position(&self, old_leader: RaftId) -> (u32, u32) {
        let membership = membership::latest(&self.raft);
        let remaining = membership.voter_ids().filter(|id| *id != old_leader);
        remaining.fold((0, 0), |(position, count), id| (position + u32::from(id < *self.raft.node_id()), count + 1))
    }
}

fn current_vote(raft: &Raft) -> Vote {
    raft.server_metrics().borrow_watched().vote
}
