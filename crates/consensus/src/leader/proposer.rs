//! The leader's proposer, which batches commands into log entries and stamps them with log time.
//!
//! Commands that arrive while entries are in flight go into the next entry, and [`pacing`] decides when to propose it.
//! Commands from other nodes arrive through [`crate::leader::forward`], and local ones through [`crate::Node::submit`].

pub(crate) mod batch;
mod counters;
mod gathering;
mod in_flight;
mod pacing;
mod wall_clock;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use batch::{PendingProposals, ProposalBatch};
use bytes::Bytes;
use counters::{CounterRaiser, TokenRaiser};
use in_flight::{EntryInFlight, InFlightCounts};
use leasehold_failpoints::failpoint;
use leasehold_state_machine::{EXACT_DEADLINE_MS, LeaderStamp, LogTime, codec};
use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use pacing::Pacer;
use tokio_util::sync::CancellationToken;
use wall_clock::WallClockSetter;

use crate::apply::published::PublishedState;
use crate::leader::bootstrap_command::BootstrapCommand;
use crate::leader::leadership::{Leadership, has_single_voter};
use crate::leader::patience::optional_sleep;
use crate::leader::queue::{ProposalQueue, ProposalResult, ProposerHandle, Reply};
use crate::raft::membership;
use crate::storage::identity::IdentityFile;
use crate::types::runtime::spawn;
use crate::types::{BatchBytes, Callback, histogram, leader_id};

/// The maximum number of entries that are proposed but not yet applied.
const ENTRIES_IN_FLIGHT_MAX: usize = 8;
/// The maximum interval between entries while any deadline is pending (RULES.md, M48). One entry advances log time by
/// at most 1 s, so this leaves some slack for a busy machine. Nodes also depend on this interval, because they compute
/// a request's deadline from their last applied entry.
const TICK_INTERVAL: Duration = Duration::from_millis(750);
const _: () = assert!(TICK_INTERVAL.as_millis() < EXACT_DEADLINE_MS as u128);
/// After this long without a quorum acknowledgement, an entry is written to obtain one. Heartbeats usually provide one
/// sooner.
const QUORUM_CONTACT_INTERVAL: Duration = Duration::from_millis(250);

/// The minimum delay before the proposer retries after it was unable to propose.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(1);

/// The delay before the proposer rereads a wall clock that was too far behind to bootstrap the cluster.
const CLOCK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How long the proposer must be without commands before it writes empty entries to process overdue expirations in
/// larger batches. With a shorter wait, those entries would be interleaved with client entries and delay them.
const IDLE_THRESHOLD: Duration = Duration::from_millis(5);

/// openraft no longer accepts entries, so the node is about to stop.
struct RaftStopped;

pub(crate) struct Proposer {
    published: Arc<PublishedState>,
    leadership: Arc<Leadership>,
    identity: Arc<IdentityFile>,
    bootstrap_command: BootstrapCommand,
    proposals: ProposalQueue,
    /// Commands that were dequeued but are not in an entry yet.
    pending: PendingProposals,
    pacing: Pacer,
    in_flight: Arc<InFlightCounts>,
    /// The leader id (term and node) under which the entries in `in_flight` were proposed.
    leader_stamp: Option<LeaderStamp>,
    /// Monotonic time of the last proposed entry.
    last_entry_at: Duration,
    /// Monotonic time of the last quorum acknowledgement or the last proposed entry, whichever is later.
    last_quorum_contact_at: Duration,
    /// Monotonic time of the last proposed entry that contained commands.
    last_commands_at: Duration,
    /// The leader id under which the bootstrap command was proposed.
    bootstrap_leader: Option<LeaderStamp>,
    /// The monotonic time before which the bootstrap command is not proposed.
    bootstrap_not_before: Duration,
    counter_raiser: CounterRaiser,
    token_raiser: TokenRaiser,
    wall_clock: WallClockSetter,
    stop: CancellationToken,
}

impl Proposer {
    pub(crate) fn start(
        leadership: Arc<Leadership>,
        identity: Arc<IdentityFile>,
        bootstrap_command: BootstrapCommand,
        stop: CancellationToken,
    ) -> ProposerHandle {
        let (handle, proposals) = ProposerHandle::new();
        let proposer = Self {
            published: Arc::clone(&leadership.published),
            leadership,
            identity,
            bootstrap_command,
            proposals,
            pending: PendingProposals::default(),
            pacing: Pacer::default(),
            in_flight: Arc::default(),
            leader_stamp: None,
            last_entry_at: Duration::ZERO,
            last_quorum_contact_at: Duration::ZERO,
            last_commands_at: Duration::ZERO,
            bootstrap_leader: None,
            bootstrap_not_before: Duration::ZERO,
            counter_raiser: CounterRaiser::default(),
            token_raiser: TokenRaiser::default(),
            wall_clock: WallClockSetter::default(),
            stop,
        };
        spawn(proposer.run());
        handle
    }

    async fn run(mut self) {
        let stop = self.stop.clone();
        let mut leadership = self.leadership.server_changes();
        while !stop.is_cancelled() {
            let leader = self.sync_leadership();
            if leader.is_none() {
                self.reject_pending();
            }
            let delay = self.pacing_delay();
            let may_propose = leader.is_some() && delay.is_none() && self.can_propose();
            if may_propose && (!self.pending.is_empty() || self.is_tick_due()) {
                match self.propose_entry().await {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(RaftStopped) => break,
                }
            }
            let in_flight = Arc::clone(&self.in_flight);
            // Enforce a minimum delay, because an immediate retry of a failed proposal would fail too.
            let tick_in =
                if may_propose { self.time_until_tick().map(|wait| wait.max(RETRY_DELAY_MIN)) } else { delay };
            let capacity = self.pending.remaining_capacity();
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                received = self.proposals.recv_many(&mut self.pending.ready, capacity), if capacity > 0 => {
                    if received == 0 {
                        break;
                    }
                    self.collect_ready_proposals().await;
                }
                () = in_flight.entry_finished.notified() => {}
                () = self.published.log_clock.proposer_notify.notified() => {}
                changed = leadership.changed() => {
                    if changed.is_err() {
                        break;
                    }
                }
                () = optional_sleep(tick_in) => {}
            }
        }
        self.reject_pending();
    }

    /// Yields so that all runnable tasks can run first, then collects the commands that they submitted. If no other
    /// task is runnable, this adds no delay.
    ///
    /// One message can wake many callers, and the runtime would otherwise run this task right after the first of them.
    /// Batching their commands matters, because an entry costs as much as dozens of commands.
    async fn collect_ready_proposals(&mut self) {
        tokio::task::yield_now().await;
        let capacity = self.pending.remaining_capacity();
        self.proposals.take_ready(&mut self.pending.ready, capacity);
    }

    /// Returns this node's leader id if it is the leader. The leader clock may not have started yet.
    fn current_leader_stamp(&self) -> Option<LeaderStamp> {
        // Use the server metrics, whose changes wake this task. `as_leader` reads other metrics that openraft
        // publishes later. It could therefore miss a new leadership on wake-up, and this task would go back to sleep.
        let metrics = self.leadership.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let vote = &metrics.vote;
        // Check the server state too: a restarted leader still has its own committed vote and has applied its own
        // entries, but is no longer the leader.
        let is_leader = metrics.state == ServerState::Leader && vote.committed && vote.leader_id.node_id == metrics.id;
        is_leader.then(|| crate::types::leader_stamp(vote.leader_id))
    }

    /// Handles a leadership change and returns the current leader id. Entries from an earlier leadership no longer
    /// count as in flight.
    fn sync_leadership(&mut self) -> Option<LeaderStamp> {
        let current = self.current_leader_stamp();
        if current != self.leader_stamp {
            let ended = std::mem::replace(&mut self.leader_stamp, current);
            self.in_flight = Arc::default();
            self.pacing = Pacer::default();
            self.published.log_clock.change_leadership(ended, current);
        }
        current
    }

    /// Returns whether proposals are not paused, the clock is running for the current leadership, and another entry may
    /// be in flight.
    fn can_propose(&self) -> bool {
        if self.leadership.proposal_pauses.load(Ordering::Acquire) > 0 {
            return false;
        }
        let started = self.leader_stamp.is_some_and(|leader| self.published.log_clock.is_running_for(leader));
        started && self.in_flight.entries.load(Ordering::Acquire) < ENTRIES_IN_FLIGHT_MAX
    }

    fn pacing_delay(&mut self) -> Option<Duration> {
        let round_trip = self.leadership.network.transport.timing.round_trip();
        let delay = self.pacing.delay(&self.pending.ready, &self.in_flight, round_trip, &self.published)?;
        // An expiry does not wait for renewals. Its entry takes them along.
        let tick_in =
            if self.pacing.has_routine_commands() && self.can_propose() { self.time_until_tick() } else { None };
        Some(tick_in.map_or(delay, |tick_in| tick_in.min(delay))).filter(|delay| !delay.is_zero())
    }

    fn reject_pending(&mut self) {
        self.pending.drain().for_each(|proposal| proposal.reply.send(ProposalResult::NotLeader));
    }

    /// Returns whether the bootstrap command must be proposed. openraft may reject it and nothing else retries it, so
    /// it is proposed until one copy is applied. Only the first copy has any effect.
    fn needs_bootstrap(&self) -> bool {
        let is_in_flight =
            self.bootstrap_leader == self.leader_stamp && self.in_flight.entries.load(Ordering::Acquire) > 0;
        !is_in_flight && self.published.state.read().cluster().is_none()
    }

    /// Lets the leader clock advance without an entry while a quorum acknowledges heartbeats.
    ///
    /// Does nothing while an entry is in flight: a quorum with stalled disks still responds to heartbeats, but clients
    /// cannot renew their leases during the stall.
    fn update_quorum_contact(&mut self, monotonic: Duration) {
        if monotonic < self.last_quorum_contact_at + QUORUM_CONTACT_INTERVAL
            || self.in_flight.entries.load(Ordering::Acquire) > 0
        {
            return;
        }
        let raft = &self.leadership.raft;
        let acked = || Some(monotonic.saturating_sub(raft.as_leader().ok()?.last_quorum_acked()?.elapsed()));
        let contact_at = if has_single_voter(raft) { Some(monotonic) } else { acked() };
        if let Some(contact_at) = contact_at.filter(|contact_at| *contact_at > self.last_quorum_contact_at) {
            self.last_quorum_contact_at = contact_at;
            self.published.log_clock.record_quorum_contact(contact_at);
        }
    }

    /// Returns the time until an entry must be written just to advance log time, or `None` if no deadline is pending.
    fn time_until_tick(&mut self) -> Option<Duration> {
        let monotonic = self.published.clock.monotonic();
        if self.needs_bootstrap() {
            let due_at = (self.last_entry_at + RETRY_DELAY_MIN).max(self.bootstrap_not_before);
            return Some(due_at.saturating_sub(monotonic));
        }
        let deadline = self.published.tick_deadline()?;
        self.update_quorum_contact(monotonic);
        let until_periodic_tick = (self.last_entry_at + TICK_INTERVAL)
            .min(self.last_quorum_contact_at + QUORUM_CONTACT_INTERVAL)
            .saturating_sub(monotonic);
        let mut due = self.published.log_clock.time_until_deadline(deadline, monotonic)?;
        // The last entry did not process all expirations that were due. Every entry with commands processes some of the
        // rest, so write an empty entry only once commands stop arriving.
        let log_clock = &self.published.log_clock;
        if log_clock.earliest_deadline().is_some_and(|earliest| earliest < log_clock.applied()) {
            due = (self.last_commands_at + IDLE_THRESHOLD).saturating_sub(monotonic);
        }
        // An entry in flight may already cover the deadline, so do not write a second one for it.
        if due.is_zero() && self.in_flight.entries.load(Ordering::Acquire) > 0 {
            Some(until_periodic_tick)
        } else {
            // If openraft has just rejected an entry, it would reject an immediate retry too.
            Some(until_periodic_tick.min(due.max((self.last_entry_at + RETRY_DELAY_MIN).saturating_sub(monotonic))))
        }
    }

    fn is_tick_due(&mut self) -> bool {
        self.time_until_tick().is_some_and(|wait| wait.is_zero())
    }

    /// Encodes the commands of the first entry. Returns `None` if the cluster cannot be bootstrapped yet.
    fn encode_bootstrap(&mut self) -> Option<Vec<Bytes>> {
        let cluster = self.identity.get().cluster?;
        let unix = self.leadership.network.transport.peer_clocks.median_time();
        let commands = match self.bootstrap_command.build(cluster, unix, self.bootstrap_level()) {
            Ok(commands) => commands,
            Err(error) => {
                tracing::warn!("bootstrap postponed: {error}");
                self.bootstrap_not_before = self.published.clock.monotonic() + CLOCK_RETRY_INTERVAL;
                return None;
            }
        };
        Some(commands.iter().map(codec::encode_command).collect())
    }

    /// Returns the highest format level that all initial members support.
    fn bootstrap_level(&self) -> u32 {
        let membership = membership::latest(&self.leadership.raft);
        membership.nodes().map(|(_, member)| member.level_max).fold(self.published.level_guard.level_max(), u32::min)
    }

    /// Proposes one entry, which contains the bootstrap command, pending commands, or only the log time. Returns false
    /// if there is nothing to propose now.
    async fn propose_entry(&mut self) -> Result<bool, RaftStopped> {
        let needs_bootstrap = self.needs_bootstrap();
        if needs_bootstrap {
            self.leadership.network.transport.peer_clocks.wait_for_readings().await;
        } else if let Some(leader) = self.leader_stamp {
            self.counter_raiser
                .update_target(&self.published, &self.leadership.network.transport.peer_clocks, leader)
                .await;
        }
        let monotonic = self.published.clock.monotonic();
        let bootstrap =
            if needs_bootstrap && monotonic >= self.bootstrap_not_before { self.encode_bootstrap() } else { None };
        let ProposalBatch { mut commands, mut replies, is_expensive } = match bootstrap {
            Some(bootstrap) => {
                self.bootstrap_leader = self.leader_stamp;
                ProposalBatch { commands: bootstrap, ..ProposalBatch::default() }
            }
            None if needs_bootstrap && self.pending.is_empty() => return Ok(false),
            // Commands that precede the bootstrap command are rejected when they are applied.
            None => {
                let published = &self.published;
                let close_cost = |command: &Bytes| {
                    codec::peek_close_lease(command).map_or(0, |lease| published.state.read().close_lease_cost(lease))
                };
                // Allow only one expensive entry in flight, so that a new command waits behind at most one.
                let allow_expensive = self.in_flight.expensive_entries.load(Ordering::Acquire) == 0;
                self.pending.reject_overdue(published.log_clock.applied());
                self.pending.take_batch(allow_expensive, close_cost)
            }
        };
        // The commands that the leader adds below have no client that could send another.
        let command_count = self.pacing.finish_entry(commands.len(), monotonic);
        if commands.is_empty() && !self.pending.is_empty() && !self.is_tick_due() {
            // All pending commands are postponed until an entry in flight completes.
            return Ok(false);
        }
        let stamp = self.published.log_clock.stamp(monotonic);
        let Some((at, leader)) = stamp.filter(|(_, leader)| Some(*leader) == self.leader_stamp) else {
            replies.into_iter().for_each(|reply| reply.send(ProposalResult::NotLeader));
            return Ok(false);
        };
        (self.last_entry_at, self.last_quorum_contact_at) = (monotonic, monotonic);
        if !commands.is_empty() {
            self.last_commands_at = monotonic;
        }
        if let Some(raise) = self.next_raise(leader, !commands.is_empty(), monotonic) {
            commands.insert(0, raise);
            replies.insert(0, Reply::noop());
        }
        commands.extend(self.wall_clock.next_command(
            &self.published,
            &self.leadership.network.transport.peer_clocks,
            at,
            monotonic,
        ));
        failpoint!("propose::entry::before", pass);
        self.write_entry(at, leader, ProposalBatch { commands, replies, is_expensive }, command_count).await?;
        failpoint!("propose::entry::after", pass);
        Ok(true)
    }

    /// Returns the command with which the next entry must raise the counters or the tokens, if any.
    fn next_raise(&mut self, leader: LeaderStamp, has_commands: bool, monotonic: Duration) -> Option<Bytes> {
        let published = &self.published;
        if let Some(raise) = self.counter_raiser.next_command(published, leader, self.bootstrap_leader == Some(leader))
        {
            return Some(raise);
        }
        // An entry without commands can only grant to a waiter, which an entry in flight may be about to queue.
        let can_grant = has_commands
            || self.in_flight.entries.load(Ordering::Acquire) > 0
            || published.state.read().table_sizes().waits > 0;
        if !can_grant {
            return None;
        }
        self.token_raiser.next_command(published, &self.leadership.network.transport.peer_clocks, monotonic)
    }

    async fn write_entry(
        &self,
        at: LogTime,
        leader: LeaderStamp,
        batch: ProposalBatch,
        command_count: usize,
    ) -> Result<(), RaftStopped> {
        let ProposalBatch { commands, replies, is_expensive } = batch;
        debug_assert!(leader.node == self.leadership.raft.node_id().0, "a leader stamps entries with its own id");
        debug_assert!(replies.len() <= commands.len(), "every reply belongs to a command");
        let bytes = codec::encode_batch(at, leader, &commands);
        let in_flight = Arc::clone(&self.in_flight);
        in_flight.entries.fetch_add(1, Ordering::AcqRel);
        in_flight.commands.fetch_add(command_count, Ordering::AcqRel);
        in_flight.expensive_entries.fetch_add(is_expensive.into(), Ordering::AcqRel);
        // If openraft stops, it drops the callback without calling it. Dropping `entry` then updates the in-flight
        // counts.
        let (proposed_at, leadership) = (histogram::now(), Arc::clone(&self.leadership));
        let entry = EntryInFlight { in_flight, command_count, is_expensive, replies, proposed_at, leadership };
        let callback = Callback(Box::new(move |result| entry.complete(result)));
        let request = self.leadership.raft.write(BatchBytes(bytes)).with_leader(leader_id(leader));
        request.responder(callback).await.map_err(|error| {
            if !self.stop.is_cancelled() {
                tracing::error!(%error, "raft no longer accepts entries");
            }
            RaftStopped
        })
    }
}
