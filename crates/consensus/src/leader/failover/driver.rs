//! The I/O for [`Failover`]: collects its input and performs its actions, one at a time.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{Fuse, FusedFuture as _};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::RaftError;
use openraft::network::{NetVote as _, RPCOption};
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use super::{Failover, FailoverAction, FailoverEvent, FailoverView};
use crate::leader::assessment::is_quorum;
use crate::leader::forward::Forwarder;
use crate::leader::health::{DISK_REMEDY, LINK_REMEDY};
use crate::leader::leadership::Leadership;
use crate::leader::stalls::{SAMPLE_INTERVAL, StallMonitor};
use crate::leader::transfer::{TransferInitiator, best_successor, resign, transfer_leadership};
use crate::options::NodeOptions;
use crate::raft::compat::lease_renewal::RevokedLease;
use crate::raft::membership;
use crate::transport::ConnectionPurpose;
use crate::types::term::Term;
use crate::types::{LogId, Role, StopReason, TypeConfig, Vote};

/// No voter stores the term of a pre-vote. A lower one would be rejected by a voter that once campaigned in vain.
const CHALLENGE_TERM: Term = Term(u64::MAX);

pub(crate) struct FailoverDriver {
    leadership: Arc<Leadership>,
    stalls: Arc<StallMonitor>,
    stream_broken: Notify,
    /// The vote of the last leader that exited or stepped down.
    leader_gone: watch::Sender<Option<Vote>>,
    revoked_lease: RevokedLease,
    heartbeat: Duration,
    priority: u32,
    /// Leaves all elections to openraft's timeouts.
    pub(crate) is_plain_raft: AtomicBool,
}

impl FailoverDriver {
    pub(crate) fn new(stalls: Arc<StallMonitor>, options: &NodeOptions) -> Arc<Self> {
        let (stream_broken, leader_gone, revoked_lease, is_plain_raft) = Default::default();
        let (leadership, heartbeat, priority) =
            (Arc::clone(&stalls.leadership), options.tuning.heartbeat, options.leader_priority);
        Arc::new(Self {
            leadership,
            stalls,
            stream_broken,
            leader_gone,
            revoked_lease,
            heartbeat,
            priority,
            is_plain_raft,
        })
    }

    pub(crate) fn notify_stream_broken(&self) {
        self.stream_broken.notify_one();
    }

    /// Must be called before openraft handles a vote or a pre-vote.
    pub(crate) async fn revoke_void_lease(&self) {
        let vote = self.leadership.vote();
        if !self.is_plain_raft.load(Ordering::Relaxed) && self.stalls.void_time(vote).is_some() {
            self.revoke_lease(vote).await;
        }
    }

    pub(crate) async fn handle_pre_vote(
        &self,
        mut request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        let candidate = request.vote.leader_id;
        if !self.is_plain_raft.load(Ordering::Relaxed)
            && (self.has_renewed_lease(Duration::ZERO) || !self.view().supports(candidate.node_id))
        {
            return Ok(VoteResponse::new(self.leadership.vote(), self.stalls.log.vote_and_last_id().1, false));
        }
        if candidate.term == CHALLENGE_TERM {
            // The challenger compares the indexes itself.
            request.last_log_id = request.last_log_id.map(|last| LogId { index: u64::MAX, ..last });
        }
        self.leadership.raft.pre_vote(request).await
    }

    /// Returns whether this node revoked the leader lease, but the leader has renewed it since, and it would have been
    /// valid `margin` ago. openraft does not know of such a lease.
    fn has_renewed_lease(&self, margin: Duration) -> bool {
        let (leadership, timing) = (&self.leadership, &self.leadership.network.transport.timing);
        let lease = timing.scale_timeout(leadership.election_max);
        leadership.leader_contact_age().filter(|age| *age < lease + timing.scale_timeout(margin)).is_some_and(|age| {
            self.revoked_lease.is_renewed(
                self.leadership.vote(),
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
            let event = tokio::select! {
                biased;
                () = &mut running => continue,
                Ok(()) = leader_gone.changed() => FailoverEvent::LeaderGone,
                () = self.stream_broken.notified(), if is_idle => FailoverEvent::StreamBroken,
                _ = ticks.tick() => {
                    self.stalls.sample(forwarder.acknowledged_index());
                    FailoverEvent::Tick
                }
            };
            let (vote, view) = (self.leadership.vote(), self.view());
            if event == FailoverEvent::Tick && failover.should_exit(&view) {
                let seconds = view.own.disk_stall.as_secs();
                return StopReason::Fatal(format!("the disk has completed no write for {seconds} s: {DISK_REMEDY}"));
            }
            let network = &self.leadership.network;
            network.vote_pacing.update(view.write_times(), view.voter_sets.first().map_or(0, BTreeSet::len));
            if self.is_plain_raft.load(Ordering::Relaxed) {
                network.stalled_at.store(0, Ordering::Relaxed);
                network.is_campaign_delayed.store(false, Ordering::Relaxed);
                continue;
            }
            let stalled_at = view.is_yielding().then(|| self.last_log_id()).flatten();
            network.stalled_at.store(stalled_at.map_or(0, |last| last.index), Ordering::Relaxed);
            if failover.record_step_down(&view) {
                tracing::warn!("stepping down as the leader: it could not serve: run `leasehold cluster health`");
            }
            let due_event = match event {
                FailoverEvent::LeaderGone => (*leader_gone.borrow() == Some(vote)).then_some(event),
                // The probes of a silent leader follow each other without a pause, so a challenge must interrupt them.
                _ if view.void_time.is_some() && (is_idle || is_probe) => Some(FailoverEvent::LeaseVoid),
                _ => is_idle.then_some(event),
            };
            if let Some(action) = due_event.and_then(|event| failover.decide(event, &view)) {
                is_probe = matches!(action, FailoverAction::ProbeLeader { .. });
                running.set(self.perform(action, vote).fuse());
            }
            self.stalls.record_backoff(failover.step_downs.is_active(view.now));
            let has_lease = view.void_time.is_none() && self.has_renewed_lease(options.tuning.election_min);
            network.is_campaign_delayed.store(has_lease || view.has_hung_disk(), Ordering::Relaxed);
        }
    }

    fn last_log_id(&self) -> Option<LogId> {
        self.leadership.raft.data_metrics().borrow_watched().last_log
    }

    fn view(&self) -> FailoverView<'_> {
        let leadership = &self.leadership;
        let (transport, limits) = (&leadership.network.transport, leadership.stall_limits());
        let is_leader = leadership.role() == Role::Leader;
        // Other nodes get reports only from echoes, which are less frequent than heartbeats.
        let report_age = if is_leader { limits.report_age } else { limits.failed };
        FailoverView {
            now: leadership.published.clock.monotonic(),
            id: *leadership.raft.node_id(),
            leader: leadership.with_current_leader(|leader, _| leader),
            led_term: is_leader.then(|| leadership.term()),
            voter_sets: membership::voter_sets(&leadership.raft),
            own: self.stalls.progress(),
            peers: leadership.recent_evidence(report_age),
            catch_up_index: leadership.catch_up_index().unwrap_or(0),
            leader_contact_age: leadership.leader_contact_age(),
            void_time: self.stalls.void_time(self.leadership.vote()),
            apply_lag: leadership.apply_lag(),
            priority: (!leadership.suspends_priorities()).then_some(self.priority),
            links: &transport.links,
            heartbeat: transport.timing.scale_timeout(self.heartbeat),
            round_trip: transport.timing.round_trip(),
            limits,
        }
    }

    async fn perform(&self, action: FailoverAction, vote: Vote) {
        match action {
            FailoverAction::ProbeLeader { probes_max } => self.probe_leader(vote, probes_max).await,
            FailoverAction::Campaign(times) => self.campaign(vote, times).await,
            FailoverAction::Challenge(delay) => self.challenge(vote, delay).await,
            FailoverAction::Resign => {
                if let Some(successor) = best_successor(&self.leadership) {
                    resign(&self.leadership, successor).await;
                }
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
        if vote.committed
            && transport.is_connection_refused(&address, probes_max).await
            && self.leadership.vote() == vote
        {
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
            if !self.trigger_election(vote, true).await {
                return;
            }
        }
    }

    /// Holds a pre-vote, and starts an election if a quorum grants it. In openraft's own, every append cancels the
    /// round.
    ///
    /// The leader may append several entries per round trip, so a voter's log is often longer than the one in the
    /// request. The logs are therefore compared when the response arrives. If that is not enough to win the election,
    /// the new term at least stops the leader, and with it the race.
    ///
    /// Only voters that this node reaches count. A pre-vote is small enough to pass a wrong MTU, so the others would
    /// elect one leader after another that can commit no more than the last.
    async fn challenge(&self, vote: Vote, delay: Duration) {
        tokio::time::sleep(delay).await;
        let (raft, network) = (&self.leadership.raft, &self.leadership.network);
        let request = &VoteRequest::new(Vote::new(CHALLENGE_TERM, *raft.node_id()), self.last_log_id());
        let poll = |(id, member)| async move {
            let mut link = network.new_link(id, &member, ConnectionPurpose::Append);
            let response = link.pre_vote(request.clone(), RPCOption::new(self.heartbeat)).await;
            response
                .is_ok_and(|response| response.vote_granted && response.last_log_id <= self.last_log_id())
                .then_some(id)
        };
        let responses: FuturesUnordered<_> = membership::peers(raft).into_iter().map(poll).collect();
        // The timeout of a vote grows with slow disks, and one silent peer must not delay the next round that long.
        let mut responses = pin!(responses.take_until(tokio::time::sleep(self.leadership.stall_limits().echo)));
        let (voter_sets, mut supporters) = (membership::voter_sets(raft), BTreeSet::from([*raft.node_id()]));
        while !is_quorum(&voter_sets, &supporters) {
            let Some(supporter) = responses.next().await else { return };
            supporters.extend(supporter.filter(|id| self.stalls.progress().reachable_peers.contains(id)));
        }
        if self.stalls.void_time(vote).is_some() && self.trigger_election(vote, false).await {
            let leader = vote.leader_id.node_id.number();
            tracing::warn!(leader, "replacing a leader that commits nothing or does not respond: {LINK_REMEDY}");
        }
    }

    /// Returns false if this node's vote has changed, or it must not campaign (RULES.md, M102).
    async fn trigger_election(&self, vote: Vote, with_pre_vote: bool) -> bool {
        let raft = &self.leadership.raft;
        // openraft reports a vote only once it is on disk.
        self.stalls.log.vote_and_last_id().0 == Some(vote.leader_id)
            && raft.runtime_config().is_elect_enabled()
            && raft.trigger().elect(with_pre_vote).await.is_ok()
    }

    /// A transfer from a leader to itself makes openraft revoke that leader's lease. It names no other node as the
    /// successor, so none can skip the pre-vote.
    async fn revoke_lease(&self, vote: Vote) {
        self.revoked_lease.record(vote, self.leadership.published.clock.monotonic());
        let revocation = TransferLeaderRequest::new(vote, vote.leader_id.node_id, None);
        // This fails only if openraft has stopped.
        let _revoked = self.leadership.raft.handle_transfer_leader(revocation).await;
    }
}
