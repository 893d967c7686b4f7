//! The I/O of the failover: reads the inputs of each decision, publishes the result, and performs one action at a time.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::Fuse;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use openraft::async_runtime::WatchReceiver as _;
use openraft::errors::RaftError;
use openraft::network::{NetVote as _, RPCOption};
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use tokio::sync::{Notify, watch};
use tokio::time::MissedTickBehavior;

use super::decision::{Action, Event, Failover, Outcome};
use super::disk::Disk;
use super::election::{Challenge, supports};
use super::leader_lease::{LeaderLease, cannot_follow};
use super::limits::SAMPLE_INTERVAL;
use super::monitor::StallMonitor;
use super::view::{RaftTimeouts, View};
use crate::leader::forward::Forwarder;
use crate::leader::health::{DISK_REMEDY, LINK_REMEDY};
use crate::leader::leadership::Leadership;
use crate::leader::transfer::{TransferInitiator, best_successor_with, resign, transfer_leadership};
use crate::options::NodeOptions;
use crate::raft::compat::lease_renewal::RevokedLease;
use crate::raft::membership;
use crate::raft::stance::Stance;
use crate::transport::ConnectionPurpose;
use crate::types::{LogId, Role, StopReason, TypeConfig, Vote};

pub(crate) struct FailoverDriver {
    leadership: Arc<Leadership>,
    stalls: Arc<StallMonitor>,
    stream_broken: Notify,
    /// The vote of the last leader that exited or stepped down.
    leader_gone: watch::Sender<Option<Vote>>,
    revoked_lease: RevokedLease,
    heartbeat: Duration,
    election_min: Duration,
    priority: u32,
    /// Leaves all elections to openraft's timeouts, so that a simulation can compare the two.
    pub(crate) is_plain_raft: AtomicBool,
}

impl FailoverDriver {
    pub(crate) fn new(stalls: Arc<StallMonitor>, options: &NodeOptions) -> Arc<Self> {
        Arc::new(Self {
            leadership: Arc::clone(&stalls.leadership),
            stalls,
            stream_broken: Notify::new(),
            leader_gone: watch::Sender::default(),
            revoked_lease: RevokedLease::default(),
            heartbeat: options.tuning.heartbeat,
            election_min: options.tuning.election_min,
            priority: options.leader_priority,
            is_plain_raft: AtomicBool::new(false),
        })
    }

    pub(crate) fn notify_stream_broken(&self) {
        self.stream_broken.notify_one();
    }

    fn notify_leader_gone(&self, vote: Vote) {
        self.revoked_lease.record(vote, self.now());
        self.leader_gone.send_replace(Some(vote));
    }

    /// Must be called before openraft handles a vote or a pre-vote, which would otherwise respect a void leader lease.
    pub(crate) async fn revoke_void_lease(&self) {
        let vote = self.leadership.vote();
        if !self.is_plain_raft.load(Ordering::Relaxed) && self.void_time(self.stance(), vote).is_some() {
            self.revoke_lease(vote).await;
        }
    }

    pub(crate) async fn handle_pre_vote(
        &self,
        mut request: VoteRequest<TypeConfig>,
    ) -> Result<VoteResponse<TypeConfig>, RaftError<TypeConfig>> {
        let candidate = request.vote.leader_id.node_id;
        if !self.is_plain_raft.load(Ordering::Relaxed) && !supports(&self.view(self.stance()), candidate) {
            return Ok(VoteResponse::new(self.leadership.vote(), self.stalls.log.vote_and_last_id().1, false));
        }
        Challenge::ignore_log_length(&mut request);
        self.leadership.raft.pre_vote(request).await
    }

    /// Runs until the node must stop. This task owns all state of the decisions.
    pub(crate) async fn run(&self, forwarder: &Forwarder) -> StopReason {
        let (mut failover, mut lease, mut stance) = (Failover::default(), LeaderLease::default(), Stance::default());
        let (network, mut leader_gone) = (&self.leadership.network, self.leader_gone.subscribe());
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (mut running, mut performance) = (None, Box::pin(Fuse::terminated()));
        loop {
            let mut event = tokio::select! {
                biased;
                () = &mut performance => {
                    running = None;
                    continue;
                }
                Ok(()) = leader_gone.changed() => Event::LeaderGone { is_current: false },
                () = self.stream_broken.notified(), if running.is_none() => Event::StreamBroken,
                _ = ticks.tick() => Event::Tick,
            };
            // Read the vote only once. If a new leader's vote arrived between the check and the action, this node would
            // campaign against that leader.
            let vote = self.leadership.vote();
            if let Event::LeaderGone { is_current } = &mut event {
                *is_current = *leader_gone.borrow() == Some(vote);
            }
            if event == Event::Tick {
                let sample = self.stalls.read_sample(forwarder.acknowledged_index());
                let stalls = self.stalls.measure(&sample);
                stance.void_lease = lease.step(&sample, stalls);
                stance.cannot_follow = cannot_follow(stalls, sample.limits);
            }
            let view = self.view(stance);
            if failover.must_exit(event, &view) {
                let seconds = view.own.disk_stall.as_secs();
                return StopReason::Fatal(format!("the disk has completed no write for {seconds} s: {DISK_REMEDY}"));
            }
            network.vote_pacing.update(view.expected_syncs(), view.voter_sets.first().map_or(0, BTreeSet::len));
            let Outcome { action, has_stepped_down, stuck, is_campaign_delayed, is_backing_off } =
                match self.is_plain_raft.load(Ordering::Relaxed) {
                    true => Outcome::of_plain_raft(&view),
                    false => failover.step(event, &view, running.as_ref()),
                };
            let stuck = stuck.map(|reason| (vote.leader_id, reason));
            stance = Stance { stuck, is_campaign_delayed, is_backing_off, ..stance };
            network.stance.publish(stance);
            if has_stepped_down {
                tracing::warn!("stepping down as the leader: it could not serve: run `leasehold cluster health`");
            }
            if let Some(action) = action {
                performance.set(self.perform(action.clone(), vote).fuse());
                running = Some(action);
            }
        }
    }

    fn now(&self) -> Duration {
        self.leadership.published.clock.monotonic()
    }

    fn stance(&self) -> Stance {
        self.leadership.network.stance.get()
    }

    /// Returns for how long the leader lease of `vote` has been void, if it is.
    fn void_time(&self, stance: Stance, vote: Vote) -> Option<Duration> {
        stance.void_lease.filter(|void| void.vote == vote).map(|void| self.now().saturating_sub(void.since))
    }

    fn last_log_id(&self) -> Option<LogId> {
        self.leadership.raft.data_metrics().borrow_watched().last_log
    }

    fn view(&self, stance: Stance) -> View<'_> {
        let leadership = &self.leadership;
        let (transport, limits) = (&leadership.network.transport, leadership.limits());
        let (now, vote, is_leader) = (self.now(), leadership.vote(), leadership.role() == Role::Leader);
        let [heartbeat, leader_lease, election_min] =
            [self.heartbeat, leadership.election_max, self.election_min].map(|it| transport.timing.scale_timeout(it));
        let leader_contact_age = leadership.leader_contact_age();
        let is_renewal = |age: &Duration| self.revoked_lease.is_renewed(vote, now.saturating_sub(*age), leader_lease);
        let report_age = if is_leader { limits.heartbeat_report_age() } else { limits.echo_report_age() };
        View {
            now,
            id: *leadership.raft.node_id(),
            leader: leadership.with_current_leader(|leader, _| leader),
            led_term: is_leader.then(|| leadership.term()),
            has_lost_quorum: leadership.has_lost_quorum(),
            voter_sets: membership::voter_sets(&leadership.raft),
            own: self.stalls.progress(),
            peers: leadership.recent_evidence(report_age),
            last_index: self.last_log_id().map(|last| last.index),
            catch_up_index: leadership.catch_up_index().unwrap_or(0),
            apply_lag: leadership.apply_lag(),
            leader_contact_age,
            void_time: self.void_time(stance, vote),
            renewal_age: leader_contact_age.filter(is_renewal),
            priority: (!leadership.suspends_priorities()).then_some(self.priority),
            links: &transport.links,
            round_trip: transport.timing.round_trip(),
            limits,
            timeouts: RaftTimeouts { heartbeat, leader_lease, election_min },
        }
    }

    async fn perform(&self, action: Action, vote: Vote) {
        match action {
            Action::ProbeLeader { probes_max } => self.probe_leader(vote, probes_max).await,
            Action::Campaign(times) => self.campaign(vote, times).await,
            Action::Challenge(delay) => self.challenge(vote, delay).await,
            Action::Resign => {
                let own = Disk::of(&self.stalls.progress(), self.leadership.limits());
                if let Some(successor) = best_successor_with(&self.leadership, |disk| disk.suits_successor_of(own)) {
                    resign(&self.leadership, successor, self.leadership.network.vote_pacing.catch_up_time()).await;
                }
            }
            Action::TransferTo(to) => {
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
        invariant!(times.is_sorted(), "a follower's turns follow each other");
        self.revoke_lease(vote).await;
        let mut waited = Duration::ZERO;
        for time in times {
            tokio::time::sleep(time.saturating_sub(std::mem::replace(&mut waited, time))).await;
            // An append that was still in flight may have renewed the lease.
            self.revoke_lease(vote).await;
            if !self.trigger_election(vote, true).await {
                return;
            }
        }
    }

    /// Holds a [`Challenge`], and starts an election if it succeeds while the leader lease is still void.
    async fn challenge(&self, vote: Vote, delay: Duration) {
        tokio::time::sleep(delay).await;
        let (raft, network) = (&self.leadership.raft, &self.leadership.network);
        let request = &Challenge::request(*raft.node_id(), self.last_log_id());
        let poll = |(id, member)| async move {
            let mut link = network.new_link(id, &member, ConnectionPurpose::Append);
            (id, link.pre_vote(request.clone(), RPCOption::new(self.heartbeat)).await)
        };
        let responses: FuturesUnordered<_> = membership::peers(raft).into_iter().map(poll).collect();
        // The timeout of a vote grows with slow disks, and one silent peer must not delay the next round that long.
        let mut responses = pin!(responses.take_until(tokio::time::sleep(self.leadership.limits().response_timeout())));
        let mut challenge = Challenge::new(*raft.node_id(), membership::voter_sets(raft));
        while !challenge.has_succeeded() {
            let Some((voter, response)) = responses.next().await else { return };
            if let Ok(response) = response {
                let is_reached = self.stalls.progress().reachable_peers.contains(&voter);
                challenge.record(voter, &response, self.last_log_id(), is_reached);
            }
        }
        if self.void_time(self.stance(), vote).is_some() && self.trigger_election(vote, false).await {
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
        self.revoked_lease.record(vote, self.now());
        let revocation = TransferLeaderRequest::new(vote, vote.leader_id.node_id, None);
        // This fails only if openraft has stopped.
        let _revoked = self.leadership.raft.handle_transfer_leader(revocation).await;
    }
}
