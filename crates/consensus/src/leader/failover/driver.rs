//! The I/O for [`Failover`]: collects its input and performs its actions, one at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{Fuse, FusedFuture as _, join_all};
use openraft::async_runtime::WatchReceiver as _;
use openraft::network::{NetTransferLeader as _, RPCOption};
use openraft::raft::TransferLeaderRequest;
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use super::{Failover, FailoverAction, FailoverEvent, FailoverView, is_lease_void};
use crate::leader::forward::Forwarder;
use crate::leader::health::DISK_REMEDY;
use crate::leader::leadership::Leadership;
use crate::leader::stalls::{SAMPLE_INTERVAL, StallMonitor};
use crate::leader::transfer::{ProposalPause, TransferInitiator, transfer_leadership};
use crate::options::NodeOptions;
use crate::raft::compat::lease_renewal::RevokedLease;
use crate::raft::membership;
use crate::transport::ConnectionPurpose;
use crate::types::{RaftId, Role, StopReason, TypeConfig, Vote};

pub(crate) struct FailoverDriver {
    leadership: Arc<Leadership>,
    stalls: Arc<StallMonitor>,
    stream_broken: Notify,
    leader_alone: Notify,
    candidate_lags: Notify,
    /// The vote of the last leader that exited or stepped down.
    leader_gone: watch::Sender<Option<Vote>>,
    revoked_lease: RevokedLease,
    pub(crate) are_step_downs_disabled: AtomicBool,
}

impl FailoverDriver {
    pub(crate) fn new(stalls: Arc<StallMonitor>) -> Arc<Self> {
        let (stream_broken, leader_alone, leader_gone, revoked_lease, are_step_downs_disabled) = Default::default();
        let leadership = Arc::clone(&stalls.leadership);
        Arc::new(Self {
            leadership,
            stalls,
            stream_broken,
            leader_alone,
            candidate_lags: Notify::new(),
            leader_gone,
            revoked_lease,
            are_step_downs_disabled,
        })
    }

    pub(crate) fn notify_stream_broken(&self) {
        self.stream_broken.notify_one();
    }

    pub(crate) fn notify_leader_alone(&self) {
        self.leader_alone.notify_waiters();
    }

    pub(crate) fn notify_candidate_lags(&self) {
        self.candidate_lags.notify_waiters();
    }

    /// Must be called before a vote request is handled. A leader that does not respond to this node has no claim to its
    /// lease either. It cannot know that it should step down if the candidate's reports do not reach it.
    pub(crate) async fn revoke_void_lease(&self) {
        let (vote, leadership) = (self.vote(), &self.leadership);
        let is_follower = vote.committed && vote.leader_id.node_id != *leadership.raft.node_id();
        let limits = leadership.stall_limits();
        let is_unresponsive = self.stalls.progress().leader_stall >= limits.failed;
        if is_follower && (is_unresponsive || is_lease_void(leadership.leader_contact_age(), limits)) {
            self.revoke_lease(vote).await;
        }
    }

    /// Returns whether to reject a pre-vote that openraft might grant.
    ///
    /// A node that receives no heartbeats campaigns all the time, so two of them would win every election in turn. A
    /// candidate that this node cannot reach therefore waits until the others have had time to win.
    pub(crate) fn rejects_pre_vote(&self, candidate: RaftId) -> bool {
        let (contact_age, limits) = (self.leadership.leader_contact_age(), self.leadership.stall_limits());
        let is_reachable = self.stalls.progress().reachable_peers.contains(&candidate);
        self.has_renewed_lease(Duration::ZERO)
            || !is_reachable && contact_age.is_some_and(|age| age < 2 * limits.failed)
    }

    /// Returns whether this node revoked the leader lease, but the leader has renewed it since, and it would have been
    /// valid `margin` ago. openraft does not know of such a lease.
    fn has_renewed_lease(&self, margin: Duration) -> bool {
        let (leadership, timing) = (&self.leadership, &self.leadership.network.transport.timing);
        let lease = timing.scale_timeout(leadership.election_max);
        leadership.leader_contact_age().filter(|age| *age < lease + timing.scale_timeout(margin)).is_some_and(|age| {
            self.revoked_lease.is_renewed(
                self.vote(),
                leadership.published.clock.monotonic().saturating_sub(age),
                lease,
            )
        })
    }

    pub(crate) fn notify_leader_gone(&self, vote: Vote) {
        self.revoked_lease.record(vote, self.leadership.published.clock.monotonic());
        self.leader_gone.send_replace(Some(vote));
    }

    /// Runs until the node must stop.
    pub(crate) async fn run(&self, options: &NodeOptions, forwarder: &Forwarder) -> StopReason {
        let (mut failover, mut leader_gone) = (Failover::default(), self.leader_gone.subscribe());
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut running, mut is_probe) = (Box::pin(Fuse::terminated()), false);
        loop {
            let is_idle = running.is_terminated();
            // The probes of a silent leader follow each other without a pause, so a campaign must interrupt them.
            let may_campaign = is_idle || is_probe;
            let event = tokio::select! {
                biased;
                () = &mut running => continue,
                Ok(()) = leader_gone.changed() => FailoverEvent::LeaderGone,
                () = self.stream_broken.notified(), if is_idle => FailoverEvent::StreamBroken,
                () = self.leader_alone.notified(), if may_campaign => FailoverEvent::LeaderAlone,
                () = self.candidate_lags.notified(), if may_campaign => FailoverEvent::CandidateLags,
                _ = ticks.tick() => {
                    self.stalls.sample(forwarder.acknowledged_index());
                    FailoverEvent::Tick
                }
            };
            let (vote, view) = (self.vote(), self.view(options));
            if event == FailoverEvent::Tick && failover.should_exit(&view) {
                let seconds = view.own.disk_stall.as_secs();
                return StopReason::Fatal(format!("the disk has completed no write for {seconds} s: {DISK_REMEDY}"));
            }
            let network = &self.leadership.network;
            network.vote_pacing.update(view.write_times(), view.voter_sets.first().map_or(0, BTreeSet::len));
            let is_due = match event {
                FailoverEvent::LeaderGone => *leader_gone.borrow() == Some(vote),
                FailoverEvent::LeaderAlone | FailoverEvent::CandidateLags => may_campaign,
                FailoverEvent::Tick | FailoverEvent::StreamBroken => is_idle,
            };
            if is_due && let Some(action) = failover.decide(event, &view) {
                is_probe = matches!(action, FailoverAction::ProbeLeader { .. });
                running.set(self.perform(action, vote).fuse());
            }
            self.stalls.record_backoff(failover.is_backing_off(&view), failover.step_down_delay(&view));
            let is_delayed = !failover.may_campaign(&view) || self.has_renewed_lease(options.tuning.election_min);
            network.is_campaign_delayed.store(is_delayed, Ordering::Relaxed);
        }
    }

    fn vote(&self) -> Vote {
        self.leadership.raft.server_metrics().borrow_watched().vote
    }

    fn view(&self, options: &NodeOptions) -> FailoverView<'_> {
        let leadership = &self.leadership;
        let (transport, limits) = (&leadership.network.transport, leadership.stall_limits());
        let is_leader = leadership.role() == Role::Leader;
        // Other nodes get reports only from echoes, which are less frequent than heartbeats.
        let report_age = if is_leader { limits.report_age } else { limits.failed };
        let last_log_index = leadership.raft.data_metrics().borrow_watched().last_log.map_or(0, |last| last.index);
        FailoverView {
            now: leadership.published.clock.monotonic(),
            id: *leadership.raft.node_id(),
            leader: leadership.with_current_leader(|leader, _| leader),
            led_term: is_leader.then(|| leadership.term()),
            voter_sets: membership::voter_sets(&leadership.raft),
            own: self.stalls.progress(),
            peers: leadership.recent_evidence(report_age),
            catch_up_index: leadership.catch_up_index().unwrap_or(0),
            last_log_index,
            leader_contact_age: leadership.leader_contact_age(),
            apply_lag: leadership.apply_lag(),
            may_step_down: !self.are_step_downs_disabled.load(Ordering::Relaxed),
            priority: (!leadership.suspends_priorities()).then_some(options.leader_priority),
            links: &transport.links,
            heartbeat: transport.timing.scale_timeout(options.tuning.heartbeat),
            round_trip: transport.timing.round_trip(),
            limits,
        }
    }

    async fn perform(&self, action: FailoverAction, vote: Vote) {
        match action {
            FailoverAction::ProbeLeader { probes_max } => self.probe_leader(vote, probes_max).await,
            FailoverAction::Campaign(times) => self.campaign(vote, times).await,
            FailoverAction::StepDown(symptom) => {
                tracing::warn!("stepping down as the leader: {symptom}");
                self.step_down(vote).await;
            }
            FailoverAction::TransferTo(to) => {
                tracing::info!(to = to.number(), "transferring leadership to a node with a higher leader-priority");
                transfer_leadership(&self.leadership, Some(to), TransferInitiator::Node).await;
            }
        }
    }

    async fn probe_leader(&self, vote: Vote, probes_max: u32) {
        let (transport, leader) = (&self.leadership.network.transport, vote.leader_id.node_id);
        // A refused connection proves nothing unless the leader has responded at that address before.
        let Some(address) = transport.address_book.verified_address(leader) else { return };
        if vote.committed && transport.is_connection_refused(&address, probes_max).await && self.vote() == vote {
            // Without a quorum the vote stays, and every probe finds the same exit.
            if *self.leader_gone.borrow() != Some(vote) {
                tracing::info!(leader = leader.number(), "the leader's process has exited");
            }
            self.notify_leader_gone(vote);
        }
    }

    /// Campaigns at the given times, until this node's vote changes, whether to itself or to another candidate.
    async fn campaign(&self, vote: Vote, times: Vec<Duration>) {
        self.revoke_lease(vote).await;
        let mut waited = Duration::ZERO;
        for time in times {
            tokio::time::sleep(time - std::mem::replace(&mut waited, time)).await;
            // An append that was still in flight may have renewed the lease.
            self.revoke_lease(vote).await;
            if self.vote() != vote || self.leadership.raft.trigger().elect(true).await.is_err() {
                return;
            }
        }
    }

    async fn revoke_lease(&self, vote: Vote) {
        self.revoked_lease.record(vote, self.leadership.published.clock.monotonic());
        // This fails only if openraft has stopped.
        let _revoked = self.leadership.raft.handle_transfer_leader(lease_revocation(vote)).await;
    }

    /// Sends no appends for a while, and resumes if no other node has been elected by then. openraft's own transfer
    /// cannot be undone, and needs a successor that has the whole log.
    async fn step_down(&self, vote: Vote) {
        let (raft, network) = (&self.leadership.raft, &self.leadership.network);
        let (_pause, _silence) = (ProposalPause::new(&self.leadership), network.suspend_appends(vote));
        // A follower that is backing off waits for half of this before it campaigns.
        let timeout = 2 * self.leadership.stall_limits().failed;
        let notices = join_all(membership::peers(raft).into_iter().map(|(id, member)| async move {
            let mut link = network.new_link(id, &member, ConnectionPurpose::Control);
            // A follower that misses this campaigns after its election timeout.
            let _sent = link.transfer_leader(lease_revocation(vote), RPCOption::new(timeout)).await;
        }));
        let replaced = async {
            let mut changes = raft.server_metrics();
            while self.vote() == vote && changes.changed().await.is_ok() {}
        };
        tokio::select! {
            biased;
            () = replaced => {}
            _ = async { tokio::join!(notices, tokio::time::sleep(timeout)) } => {}
        }
    }
}

/// A transfer from a leader to itself makes openraft revoke that leader's lease. It names no other node as the
/// successor, so none can skip the pre-vote.
fn lease_revocation(vote: Vote) -> TransferLeaderRequest<TypeConfig> {
    TransferLeaderRequest::new(vote, vote.leader_id.node_id, None)
}
