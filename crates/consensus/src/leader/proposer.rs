//! The leader's proposer: it puts commands into log entries, and stamps these with log time.
//!
//! Commands that arrive while entries are in flight go into the next entry, and [`pacing`] decides when that is
//! proposed. Commands of other nodes come in through [`crate::leader::forward`], those of this node through
//! [`crate::Node::submit`].

pub(crate) mod batch;
mod counters;
mod in_flight;
mod pacing;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use batch::{Taken, Waiting};
use bytes::Bytes;
use counters::Counters;
use in_flight::{EntryInFlight, InFlight};
use leasehold_failpoints::failpoint;
use leasehold_state_machine::{Command, LeaderStamp, LogTime, codec};
use openraft::async_runtime::WatchReceiver as _;
use openraft::{Instant as _, ServerState};
use pacing::Pacing;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::apply::published::PublishedState;
use crate::leader::bootstrap_command::Founding;
use crate::leader::leadership::{Leadership, is_only_voter};
use crate::leader::queue::{Fate, Proposal, ProposerHandle, Reply};
use crate::raft::{Raft, membership};
use crate::storage::identity::IdentityFile;
use crate::transport::Transport;
use crate::types::runtime::spawn;
use crate::types::{BatchBytes, Callback, histogram, leader_id};

/// The most entries that are proposed and not yet applied.
const ENTRIES_IN_FLIGHT_MAX: usize = 8;
/// While anything can end, log time is written at least this often (RULES.md, M48). An entry moves it by 1 s at
/// most, so this leaves a busy machine some time. Nodes also need it: they count the time of a call from the last entry
/// that they have applied.
const TICK_INTERVAL: Duration = Duration::from_millis(750);
/// After so long without word from a quorum, an entry is written to get some. The heartbeats usually bring it sooner.
const WORD_INTERVAL: Duration = Duration::from_millis(250);

/// The shortest pause when the proposer has something to propose and cannot.
const MOMENT: Duration = Duration::from_millis(1);

/// The pause before the proposer reads the wall clock again, after one that is too wrong to found a cluster by.
const CLOCK_PAUSE: Duration = Duration::from_secs(1);

/// After this time without commands, entries without commands end what is due, in larger pieces. Any sooner, they would
/// come between the entries of callers, and these would have to wait.
const QUIET: Duration = Duration::from_millis(5);

/// openraft takes no more entries: the node is about to stop.
struct RaftStopped;

pub(crate) struct Proposer {
    raft: Raft,
    published: Arc<PublishedState>,
    transport: Arc<Transport>,
    leadership: Arc<Leadership>,
    identity: Arc<IdentityFile>,
    founding: Founding,
    proposals: mpsc::Receiver<Proposal>,
    /// Commands that are taken from the queue and not yet in an entry.
    waiting: Waiting,
    pacing: Pacing,
    in_flight: Arc<InFlight>,
    /// The leader id that `in_flight` counts for.
    leading: Option<LeaderStamp>,
    /// When the last entry was written, in real time.
    last_entry: Duration,
    /// When a quorum was last known to follow, or the last entry was written, in real time.
    last_word: Duration,
    /// When the last entry with commands was written, in real time.
    last_commands: Duration,
    /// The leader id under which `Found` was proposed.
    found_under: Option<LeaderStamp>,
    /// The real time before which `Found` is not proposed.
    found_after: Duration,
    counters: Counters,
    stop: CancellationToken,
}

impl Proposer {
    pub(crate) fn start(
        leadership: Arc<Leadership>,
        identity: Arc<IdentityFile>,
        founding: Founding,
        stop: CancellationToken,
    ) -> ProposerHandle {
        let (handle, proposals) = ProposerHandle::new();
        let proposer = Self {
            raft: leadership.raft.clone(),
            published: Arc::clone(&leadership.published),
            transport: Arc::clone(&leadership.network.transport),
            leadership,
            identity,
            founding,
            proposals,
            waiting: Waiting::default(),
            pacing: Pacing::default(),
            in_flight: Arc::default(),
            leading: None,
            last_entry: Duration::ZERO,
            last_word: Duration::ZERO,
            last_commands: Duration::ZERO,
            found_under: None,
            found_after: Duration::ZERO,
            counters: Counters::default(),
            stop,
        };
        spawn(proposer.run());
        handle
    }

    async fn run(mut self) {
        let stop = self.stop.clone();
        let mut leadership = self.raft.server_metrics();
        while !stop.is_cancelled() {
            let leader = self.follow_leadership();
            if leader.is_none() {
                self.refuse_waiting();
            }
            let delay = self.delay();
            let may_propose = leader.is_some() && delay.is_none() && self.has_room();
            if may_propose && (!self.waiting.is_empty() || self.tick_is_due()) {
                match self.propose_entry().await {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(RaftStopped) => break,
                }
            }
            let in_flight = Arc::clone(&self.in_flight);
            // At least a moment: what could not be proposed just now cannot be proposed at once either.
            let tick_in = if may_propose { self.next_tick().map(|wait| wait.max(MOMENT)) } else { delay };
            let free = self.waiting.free();
            tokio::select! {
                biased;
                () = stop.cancelled() => break,
                received = self.proposals.recv_many(&mut self.waiting.ready, free), if free > 0 => {
                    if received == 0 {
                        break;
                    }
                    self.gather().await;
                }
                () = in_flight.ended.notified() => {}
                () = self.published.log_clock.proposer_wake.notified() => {}
                changed = leadership.changed() => {
                    if changed.is_err() {
                        break;
                    }
                }
                () = sleep_or_pending(tick_in) => {}
            }
        }
        self.refuse_waiting();
    }

    /// Lets all tasks that are ready run first, and takes the commands that they bring. One message can wake many
    /// callers, and the runtime would run this task right after the first of them. Each entry costs as much as dozens
    /// of commands. If no other task is ready, this takes no time.
    async fn gather(&mut self) {
        tokio::task::yield_now().await;
        while self.waiting.free() > 0
            && let Ok(proposal) = self.proposals.try_recv()
        {
            self.waiting.ready.push(proposal);
        }
    }

    /// The leader id that this node leads under, if it leads. Its clock may not run yet.
    fn raft_leadership(&self) -> Option<LeaderStamp> {
        // These are the metrics that wake this task. `as_leader` reads others, which openraft publishes after these. A
        // task that asked it on waking could hear of the time before, and then sleep through its leadership.
        let metrics = self.raft.server_metrics();
        let metrics = metrics.borrow_watched();
        let vote = &metrics.vote;
        // A restarted leader has its own vote, committed, and has applied entries of its own. It no longer leads.
        let leads = metrics.state == ServerState::Leader && vote.committed && vote.leader_id.node_id == metrics.id;
        leads.then(|| crate::types::stamp(vote.leader_id))
    }

    /// Notes a change of leadership. The entries of an ended leadership no longer count as in flight.
    fn follow_leadership(&mut self) -> Option<LeaderStamp> {
        let leading = self.raft_leadership();
        if leading != self.leading {
            let ended = std::mem::replace(&mut self.leading, leading);
            self.in_flight = Arc::default();
            self.published.log_clock.note_led_term(leading.map(|leader| leader.term));
            let mut clock = self.published.log_clock.leader.lock();
            // The clock may already run for the next leadership of this node, which the metrics do not show yet.
            if leading.is_none() && clock.leader() == ended {
                clock.stop();
            }
        }
        leading
    }

    /// Whether the clock runs under the present leadership, few enough entries are in flight, and none are held back.
    fn has_room(&self) -> bool {
        if self.leadership.holds.load(Ordering::Acquire) > 0 {
            return false;
        }
        let started = self.published.log_clock.leader.lock().leader() == self.leading;
        started && self.in_flight.entries.load(Ordering::Acquire) < ENTRIES_IN_FLIGHT_MAX
    }

    fn delay(&mut self) -> Option<Duration> {
        if self.transport.timing.round_trip() >= pacing::DISTANT {
            return None;
        }
        let now = self.published.clock.monotonic();
        self.pacing.delay(&self.waiting.ready, &self.in_flight, &self.published.state.read(), now)
    }

    fn refuse_waiting(&mut self) {
        self.waiting.drain().for_each(|proposal| proposal.reply.send(Fate::NotLeader));
    }

    /// Whether `Found` has to be proposed. openraft may refuse it, and nothing else asks for it again. So it is
    /// proposed until one was applied; only the first one counts.
    fn needs_found(&self) -> bool {
        let under_way = self.found_under == self.leading && self.in_flight.entries.load(Ordering::Acquire) > 0;
        !under_way && self.published.state.read().cluster().is_none()
    }

    /// Lets the clock go on without an entry while a quorum answers the heartbeats.
    ///
    /// Not while an entry is in flight: a quorum whose disks hang still answers, and nobody can renew a lease meanwhile.
    fn hear_quorum(&mut self, real: Duration) {
        if real < self.last_word + WORD_INTERVAL || self.in_flight.entries.load(Ordering::Acquire) > 0 {
            return;
        }
        let acked =
            || self.raft.as_leader().ok()?.last_quorum_acked().map(|acked| real.saturating_sub(acked.elapsed()));
        let heard = if is_only_voter(&self.raft) { Some(real) } else { acked() };
        if let Some(heard) = heard.filter(|heard| *heard > self.last_word) {
            self.last_word = heard;
            self.published.log_clock.leader.lock().hear(self.published.now(), heard, true);
            self.published.log_clock.unwritten.hear(heard);
        }
    }

    /// The time until an entry has to be written for the sake of the clock alone. None while nothing can end.
    fn next_tick(&mut self) -> Option<Duration> {
        let real = self.published.clock.monotonic();
        if self.needs_found() {
            return Some((self.last_entry + MOMENT).max(self.found_after).saturating_sub(real));
        }
        let deadline = self.published.earliest_deadline()?;
        self.hear_quorum(real);
        let idle = (self.last_entry + TICK_INTERVAL).min(self.last_word + WORD_INTERVAL).saturating_sub(real);
        let mut due = self.published.log_clock.leader.lock().until_past(deadline, real)?;
        // The last entry left some of what was due. While commands come, their entries end the rest, a little each.
        if deadline < self.published.now() {
            due = (self.last_commands + QUIET).saturating_sub(real);
        }
        // An entry in flight may take care of the deadline, so no second one is written for it.
        if due.is_zero() && self.in_flight.entries.load(Ordering::Acquire) > 0 {
            Some(idle)
        } else {
            // What openraft refused a moment ago it refuses now, too.
            Some(idle.min(due.max((self.last_entry + MOMENT).saturating_sub(real))))
        }
    }

    fn tick_is_due(&mut self) -> bool {
        self.next_tick().is_some_and(|wait| wait.is_zero())
    }

    /// The command that founds the cluster. None while the cluster cannot be founded.
    fn found(&mut self) -> Option<Bytes> {
        let cluster = self.identity.get().cluster?;
        let unix = self.transport.clocks.median_or_own();
        let operation = match self.founding.operation(cluster, unix, self.found_level()) {
            Ok(operation) => operation,
            Err(behind) => {
                tracing::warn!("bootstrap postponed: {behind}");
                self.found_after = self.published.clock.monotonic() + CLOCK_PAUSE;
                return None;
            }
        };
        Some(codec::encode_command(&Command { principal: None, not_after: None, operation }))
    }

    /// The highest format level that all founding members support.
    fn found_level(&self) -> u32 {
        let membership = membership::latest(&self.raft);
        membership.nodes().map(|(_, member)| member.level_max).fold(self.published.level.level_max(), u32::min)
    }

    /// Proposes one entry: the founding, waiting commands, or nothing but the time. Returns false if there is nothing
    /// to propose now.
    async fn propose_entry(&mut self) -> Result<bool, RaftStopped> {
        let needs_found = self.needs_found();
        if needs_found {
            self.transport.clocks.settle().await;
        } else if let Some(leader) = self.leading {
            self.counters.update_target(&self.published, &self.transport.clocks, leader).await;
        }
        let real = self.published.clock.monotonic();
        let found = if needs_found && real >= self.found_after { self.found() } else { None };
        let Taken { mut commands, mut replies, ends_much } = match found {
            Some(found) => {
                self.found_under = self.leading;
                Taken { commands: vec![found], ..Taken::default() }
            }
            None if needs_found && self.waiting.is_empty() => return Ok(false),
            // Before the founding, commands are refused when they are applied.
            None => {
                let published = &self.published;
                let ends = |command: &Bytes| {
                    codec::closed_by(command).map_or(0, |lease| published.state.read().ends_with(lease))
                };
                // One such entry at a time: a command that comes meanwhile waits for one at most.
                let may_end = self.in_flight.ending.load(Ordering::Acquire) == 0;
                self.waiting.reject_overdue(published.now());
                self.waiting.take(may_end, ends)
            }
        };
        if commands.is_empty() && !self.waiting.is_empty() && !self.tick_is_due() {
            // All waiting commands have to wait for an entry that is in flight.
            return Ok(false);
        }
        let pending = self.published.earliest_deadline().is_some();
        let stamp = self.published.log_clock.leader.lock().stamp(self.published.now(), real, pending);
        let Some((at, leader)) = stamp.filter(|(_, leader)| Some(*leader) == self.leading) else {
            replies.into_iter().for_each(|reply| reply.send(Fate::NotLeader));
            return Ok(false);
        };
        (self.last_entry, self.last_word) = (real, real);
        if !commands.is_empty() {
            self.last_commands = real;
        }
        if let Some(raise) = self.counters.raise(&self.published, leader, self.found_under == Some(leader)) {
            commands.insert(0, raise);
            replies.insert(0, Reply::to_nobody());
        }
        failpoint!("propose::entry::before", pass);
        self.write(at, leader, &commands, replies, ends_much).await?;
        failpoint!("propose::entry::after", pass);
        Ok(true)
    }

    async fn write(
        &self,
        at: LogTime,
        leader: LeaderStamp,
        commands: &[Bytes],
        replies: Vec<Reply>,
        ends_much: bool,
    ) -> Result<(), RaftStopped> {
        let bytes = codec::encode_batch(at, leader, commands);
        let in_flight = Arc::clone(&self.in_flight);
        in_flight.entries.fetch_add(1, Ordering::AcqRel);
        in_flight.commands.fetch_add(commands.len(), Ordering::AcqRel);
        in_flight.ending.fetch_add(ends_much.into(), Ordering::AcqRel);
        // If openraft stops, it drops this without calling it. Then the entry is no longer in flight either.
        let (began, leadership) = (histogram::now(), Arc::clone(&self.leadership));
        let (commands, replies) = (commands.len(), Mutex::new(replies));
        let entry = EntryInFlight { in_flight, commands, ends_much, replies, began, leadership };
        let callback = Callback(Box::new(move |result| entry.complete(result)));
        self.raft.write(BatchBytes(bytes)).with_leader(leader_id(leader)).responder(callback).await.map_err(|error| {
            if !self.stop.is_cancelled() {
                tracing::error!(%error, "raft no longer accepts entries");
            }
            RaftStopped
        })
    }
}

async fn sleep_or_pending(wait: Option<Duration>) {
    match wait {
        Some(wait) => tokio::time::sleep(wait).await,
        None => std::future::pending().await,
    }
}
