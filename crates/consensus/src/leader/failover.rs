//! Notices early that the process of the leader has ended.
//!
//! A leader that falls silent keeps its lease, because it may be slow or paused. Its followers then wait for an
//! election time-out. A process that has ended leaves more than silence: its host resets its connections and refuses
//! new ones.
//!
//! So a follower checks whether the leader's port refuses connections. It does so when its stream from the leader
//! broke, or when it has missed some heartbeats: a new leader may end before it has opened a stream. If the port
//! refuses, the follower gives up the lease at once and asks for a pre-vote.
//!
//! This is safe whatever really happened. The lease only keeps elections calm: reads and answers ask a quorum, and a
//! leader's clock starts anew. It also stays calm: a follower that has heard from the leader refuses the pre-vote, so a
//! majority has to see that the leader is gone.
//!
//! All followers notice at the same moment. Two that campaign at once can split the votes, and then both wait for an
//! election time-out after all. So they take turns, in the order of their ids.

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
use crate::types::{Vote, node_number};

/// A process that ends may seem to listen for a while after its first connection broke.
const PROBES_MAX: u32 = 5;
/// How many heartbeats a leader may miss before a follower checks on it.
const MISSED_HEARTBEATS_MAX: u32 = 3;
/// How long an election takes on a busy machine, with two votes synced. A longer one may run into the turn of the next
/// follower.
const TURN_DURATION: Duration = Duration::from_millis(40);
/// When a follower campaigns in its turn. The others may notice the loss a little later, and refuse until then. That
/// costs nothing.
const CAMPAIGN_OFFSETS: [Duration; 2] = [Duration::from_millis(3), Duration::from_millis(15)];
/// `TURN_DURATION` and `CAMPAIGN_OFFSETS` have room for this round trip. Probes take a few ms on any busy machine, and adding those
/// delayed a failover on one machine by 4 ms.
const ROUND_TRIP_ALLOWANCE: Duration = Duration::from_millis(10);
/// A follower that lags further with applying leaves the campaign to the others, or to the election time-outs. A new
/// leader takes no commands before it has caught up.
const APPLY_LAG_MAX: u64 = 1_000;
/// After this many turns of each follower, the election time-outs decide.
const ROUNDS_MAX: u32 = 6;

/// Finds out whether the leader is gone, after broken streams and during silence.
pub(crate) struct FailoverHandle {
    stream_broken: Notify,
}

impl FailoverHandle {
    pub(crate) fn start(monitor: LeaderMonitor, stop: CancellationToken) -> Arc<Self> {
        let this = Arc::new(Self { stream_broken: Notify::new() });
        let handle = Arc::clone(&this);
        spawn(async move {
            let watching = async {
                loop {
                    let probes_max = tokio::select! {
                        biased;
                        () = handle.stream_broken.notified() => PROBES_MAX,
                        () = monitor.wait_for_missed_heartbeats() => 1,
                    };
                    monitor.campaign_if_leader_exited(probes_max).await;
                }
            };
            stop.run_until_cancelled(watching).await;
        });
        this
    }

    /// A stream from the leader broke.
    pub(crate) fn notify_stream_broken(&self) {
        self.stream_broken.notify_one();
    }
}

/// What a follower needs to watch its leader.
pub(crate) struct LeaderMonitor {
    pub(crate) raft: Raft,
    pub(crate) leadership: Arc<Leadership>,
    pub(crate) transport: Arc<Transport>,
    pub(crate) heartbeat_interval: Duration,
}

impl LeaderMonitor {
    /// Waits until the leader has missed some heartbeats. Each further call waits for as many again.
    async fn wait_for_missed_heartbeats(&self) {
        let timeout = self.transport.timing.scaled(self.heartbeat_interval * MISSED_HEARTBEATS_MAX);
        let mut remaining = timeout;
        while !remaining.is_zero() {
            tokio::time::sleep(remaining).await;
            remaining = timeout.saturating_sub(self.leadership.since_leader_contact().unwrap_or_default());
        }
    }

    /// Campaigns if no process listens any more at the address of the leader.
    async fn campaign_if_leader_exited(&self, probes_max: u32) {
        let vote = current_vote(&self.raft);
        let Some((leader, _)) = self.leadership.current_leader() else { return };
        if leader == *self.raft.node_id() || !vote.committed || vote.leader_id.node_id != leader {
            return;
        }
        // At an address where it never answered, a refusal says nothing.
        let Some(address) = self.transport.address_book.verified_address(leader) else { return };
        if !self.transport.is_connection_refused(&address, probes_max).await || self::current_vote(&self.raft) != vote {
            return;
        }
        tracing::info!(leader = node_number(leader), "the leader's process has exited");
        // This makes openraft take back the lease of a leader. It names no successor, so no node campaigns because of
        // it without a pre-vote.
        let revoke_lease = TransferLeaderRequest::new(vote, leader, None);
        if self.raft.handle_transfer_leader(revoke_lease).await.is_ok() {
            self.campaign(leader, vote).await;
        }
    }

    /// Campaigns in turn with the others, until there is another vote: for this follower or for another.
    async fn campaign(&self, old_leader: u64, vote: Vote) {
        let (position, followers) = self.campaign_position(old_leader);
        if !self.is_voter() || self.leadership.apply_lag() > APPLY_LAG_MAX {
            return;
        }
        // A turn has room for two pre-votes and a vote. A pre-vote that started earlier would cancel the previous one.
        let round_trip = self.transport.timing.round_trip().saturating_sub(ROUND_TRIP_ALLOWANCE);
        let turn = TURN_DURATION + 3 * round_trip;
        let offsets = [CAMPAIGN_OFFSETS[0], CAMPAIGN_OFFSETS[1] + round_trip * 5 / 4];
        let mut waited = Duration::ZERO;
        for round in 0..ROUNDS_MAX {
            for offset in offsets {
                let until = turn * (round * followers + position) + offset;
                tokio::time::sleep(until - waited).await;
                waited = until;
                if self::current_vote(&self.raft) != vote || self.raft.trigger().elect(true).await.is_err() {
                    return;
                }
            }
        }
    }

    fn is_voter(&self) -> bool {
        membership::latest(&self.raft).voter_ids().any(|id| id == *self.raft.node_id())
    }

    /// The place of this node among the remaining voters, and how many these are.
    fn campaign_position(&self, old_leader: u64) -> (u32, u32) {
        let membership = membership::latest(&self.raft);
        let remaining = membership.voter_ids().filter(|id| *id != old_leader);
        remaining.fold((0, 0), |(position, count), id| (position + u32::from(id < *self.raft.node_id()), count + 1))
    }
}

fn current_vote(raft: &Raft) -> Vote {
    raft.server_metrics().borrow_watched().vote
}
