//! The record of a run: holds, faults, and the processes and output of the copies. Times count from the run's start.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_client::clock::{Clock, Moment};
use leasehold_command_io::output::{print_notice, sanitize};
use tokio::sync::watch;

use super::groups::{Group, GroupId, Groups};
use super::plan::FaultKind;
use super::processes::Requester;

/// Beyond this many holds, the older half of those that ended without a fault is dropped from the record.
const HOLDS_MAX: usize = 400_000;
/// How long after a fault in the network a request can still fail or get lost.
const SETTLING_TIME: Duration = Duration::from_millis(500);
/// How long after its end a fault can still cost a lease or fail a request.
pub(super) const AFTEREFFECTS: Duration = Duration::from_secs(2);
/// What every fence in `deploy/fence` and docs/protect-your-data.md raises.
pub(super) const FENCE_ERROR: &str = "stale fencing token";
const LINES_PER_SECOND_MAX: usize = 100;
const LINES_PER_COPY_MAX: usize = 20_000;

/// One grant of one lock.
#[derive(Debug, Clone, Default)]
pub(super) struct Hold {
    pub(super) token: u64,
    pub(super) namespace: String,
    pub(super) lock: String,
    /// `None` until the lock's name is known. A follower can send a grant before it has applied it.
    pub(super) group: Option<GroupId>,
    pub(super) is_shared: bool,
    pub(super) slot: Option<u32>,
    pub(super) ttl: Duration,
    /// The process to which a node sent the grant, and when. A grant to a waiter that has gone is sent to none.
    pub(super) delivered: Option<(Requester, Duration)>,
    pub(super) granted: Duration,
    pub(super) ended: Option<Duration>,
    /// Whether the hold ended without its holder's consent.
    pub(super) is_lost: bool,
    pub(super) is_forced: bool,
    /// Whether the holder was part of a cycle of waits.
    pub(super) was_in_cycle: bool,
    /// The index of the last fault that hit the holder.
    pub(super) fault: Option<usize>,
}

impl Hold {
    /// Returns `None` until the lock's name is known, too.
    pub(super) fn holder(&self) -> Option<Requester> {
        self.group.and(self.delivered).map(|(holder, _)| holder)
    }

    pub(super) fn copy(&self) -> Option<usize> {
        self.holder().map(|holder| holder.copy)
    }

    /// Returns when the holder could begin its work.
    pub(super) fn started(&self) -> Duration {
        self.delivered.map_or(self.granted, |(_, time)| time)
    }

    /// Returns whether the two holders must not work at the same time.
    pub(super) fn conflicts_with(&self, other: &Self) -> bool {
        (&self.lock, &self.namespace) == (&other.lock, &other.namespace)
            && !(self.is_shared && other.is_shared)
            && self.slot.zip(other.slot).is_none_or(|(own, other)| own == other)
    }

    pub(super) fn overlaps(&self, from: Duration, to: Duration) -> bool {
        self.granted <= to && self.ended.is_none_or(|ended| ended >= from)
    }

    /// Returns the lock's name and the token, for messages.
    pub(super) fn label(&self) -> String {
        format!("\"{}\" (token {})", sanitize(&self.lock), self.token)
    }
}

/// A request for a lock that has not been granted.
#[derive(Debug, Clone)]
pub(super) struct Wait {
    pub(super) requester: Requester,
    pub(super) namespace: String,
    pub(super) locks: Vec<String>,
    pub(super) since: Duration,
    pub(super) is_try: bool,
    pub(super) is_queued: bool,
}

impl Wait {
    pub(super) fn is_blocked_by(&self, hold: &Hold) -> bool {
        (self.is_try || self.is_queued) && self.namespace == hold.namespace && self.locks.contains(&hold.lock)
    }
}

#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub(super) kind: FaultKind,
    pub(super) target: Target,
    pub(super) description: String,
    pub(super) started: Duration,
    /// `None` while the fault lasts.
    pub(super) ended: Option<Duration>,
    /// For a fault that is aimed at a holder, whether it had its full effect.
    pub(super) is_hit: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Target {
    Holder { copy: usize, token: u64 },
    Nodes(Vec<u64>),
}

/// Holds that kept other requests waiting, although no fault was active.
#[derive(Debug, Clone)]
pub(super) struct Stall {
    /// Several holds form a cycle: the holder of each waited for the lock of the next.
    pub(super) holds: Vec<Hold>,
    pub(super) since: Duration,
    pub(super) duration: Duration,
    /// Whether the copies of a cycle did nothing else with locks. Otherwise, different threads may hold and wait.
    pub(super) is_idle_cycle: bool,
}

/// One start of a copy's program.
#[derive(Debug, Clone, Copy)]
pub(super) struct Execution {
    pub(super) started: Duration,
    /// The time of the exit, and the exit code as a shell reports it.
    pub(super) exit: Option<(Duration, u8)>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct CopyRecord {
    pub(super) executions: Vec<Execution>,
    pub(super) lines: Vec<(Duration, String)>,
    pub(super) omitted_lines: u64,
    /// When the copy last received or released a lock.
    pub(super) last_progress: Duration,
    /// The token with which the copy last led after a takeover, until its rejection has been counted.
    pub(super) stale_leader: Option<u64>,
}

impl CopyRecord {
    /// Records a line of output. Returns false if it is omitted.
    pub(super) fn push_line(&mut self, now: Duration, line: String) -> bool {
        let earlier = self.lines.len().checked_sub(LINES_PER_SECOND_MAX).map(|index| self.lines[index].0);
        let is_too_fast = earlier.is_some_and(|earlier| now.saturating_sub(earlier) < Duration::from_secs(1));
        if is_too_fast || self.lines.len() >= LINES_PER_COPY_MAX {
            self.omitted_lines += 1;
            return false;
        }
        self.lines.push((now, line));
        true
    }
}

#[derive(Debug, Default)]
pub(super) struct Timeline {
    /// By token, and therefore in the order of the grants.
    pub(super) holds: BTreeMap<u64, Hold>,
    /// The tokens of the holds that have not ended.
    pub(super) open: BTreeSet<u64>,
    /// By request id.
    pub(super) waits: HashMap<String, Wait>,
    pub(super) groups: Groups,
    pub(super) stalls: Vec<Stall>,
    /// How many requests the cluster rejected because they would have deadlocked, and the locks of the first cycle.
    pub(super) rejected_deadlocks: Option<(u64, String)>,
    /// How many holds the watchdog force-released because a fault had left them without a holder.
    pub(super) cleared_orphans: u64,
    /// Whether faults must wait, because they would end what may turn out to be a stall.
    pub(super) is_stall_suspected: bool,
    /// Holds up to this token may have been dropped.
    pub(super) dropped_up_to: u64,
    /// The number of holds that remained then.
    pub(super) kept_count: usize,
    /// The number of holds that a copy received.
    pub(super) locks_taken: u64,
    /// When a copy first received one.
    pub(super) first_grant: Option<Duration>,
    /// Whether the run is over, so that leaders release their locks, too.
    pub(super) is_stopping: bool,
    pub(super) last_delivered: Option<u64>,
    /// The token of the last hold that a copy released.
    pub(super) last_released: Option<u64>,
    pub(super) faults: Vec<Fault>,
    /// By copy number. Index 0 is unused.
    pub(super) copies: Vec<CopyRecord>,
    /// Why the nodes rejected Redis commands. Some libraries hide these errors.
    pub(super) redis_rejections: BTreeSet<String>,
}

impl Timeline {
    /// Returns the hold with this token, unless it has been dropped. Each node reports each event, so any event can be
    /// the first.
    pub(super) fn hold_mut(&mut self, token: u64, now: Duration) -> Option<&mut Hold> {
        if self.holds.len() > HOLDS_MAX.max(self.kept_count + HOLDS_MAX / 2) {
            let middle = self.holds.keys().nth(self.holds.len() / 2).copied().unwrap_or_default();
            self.holds.retain(|token, hold| *token > middle || hold.ended.is_none() || hold.fault.is_some());
            (self.dropped_up_to, self.kept_count) = (middle, self.holds.len());
        }
        if token <= self.dropped_up_to {
            return self.holds.get_mut(&token);
        }
        Some(self.holds.entry(token).or_insert_with(|| {
            self.open.insert(token);
            Hold { token, granted: now, ..Hold::default() }
        }))
    }

    /// Returns the holds that have not ended, with their groups, the oldest first.
    pub(super) fn open_holds(&self) -> impl DoubleEndedIterator<Item = (&Hold, &Group)> {
        let holds = self.open.iter().filter_map(|token| self.holds.get(token));
        holds.filter_map(|hold| Some((hold, self.groups.get(hold.group?))))
    }

    /// Records that the current fault has hit the holder of this hold.
    pub(super) fn mark_as_hit(&mut self, token: u64) {
        self.holds.entry(token).and_modify(|hold| hold.fault = self.faults.len().checked_sub(1));
    }

    /// Counts the takeover of a hold whose holder was frozen or cut off at `hit_at`, and may have run afterward.
    pub(super) fn count_takeover(&mut self, token: u64, hit_at: Duration, has_run: bool) -> Option<()> {
        let hold = self.holds.get(&token)?;
        // An earlier fault may have kept the holder from releasing, so the time up to its end does not count.
        let disruptions = self.faults.iter().filter(|fault| !fault.kind.is_freeze() && fault.started < hit_at);
        let settled = disruptions.filter_map(|fault| fault.ended).next_back().map(|ended| ended + SETTLING_TIME);
        let (copy, group) = (hold.copy()?, self.groups.get_mut(hold.group?));
        group.taken_over_time += hit_at.saturating_sub(hold.started().max(settled.unwrap_or_default()));
        group.takeovers += 1;
        group.stale_holders += u64::from(has_run);
        group.leader_takeovers += u64::from(group.is_leader());
        if has_run && group.is_leader() {
            self.copies[copy].stale_leader = Some(token);
        }
        Some(())
    }

    /// Counts a line of a copy's output if it shows that the fence has rejected a stale leader. Once several groups
    /// have had takeovers, the error may be about any of them, so the line must also have the token.
    pub(super) fn count_fence_error(&mut self, copy: usize, line: &str) -> Option<()> {
        let token = self.copies[copy].stale_leader.filter(|_| line.contains(FENCE_ERROR))?;
        let groups = self.groups.iter().filter(|(_, group)| group.takeovers > 0);
        if groups.count() != 1 && !line.contains(&token.to_string()) {
            return None;
        }
        self.copies[copy].stale_leader = None;
        self.groups.get_mut(self.holds.get(&token)?.group?).rejections += 1;
        Some(())
    }

    /// Returns whether a fault other than a freeze happened during an open hold. The holder may then have failed to
    /// learn of the grant, or to release it, or may have had a reason to release it early.
    pub(super) fn overlaps_disruption(&self, hold: &Hold) -> bool {
        let last = self.faults.iter().rfind(|fault| !fault.kind.is_freeze());
        last.is_some_and(|fault| fault.ended.is_none_or(|ended| ended + SETTLING_TIME >= hold.granted))
    }

    /// Returns whether the copy that received the hold had not exited by `time`.
    pub(super) fn is_holder_running(&self, hold: &Hold, time: Duration) -> bool {
        hold.delivered.is_some_and(|(holder, delivered)| self.is_running(holder.copy, delivered, time))
    }

    /// Returns whether a copy ran without a restart between two times.
    pub(super) fn is_running(&self, copy: usize, from: Duration, to: Duration) -> bool {
        self.execution(copy, from).is_some_and(|execution| execution.exit.is_none_or(|(exited, _)| exited > to))
    }

    /// Returns the last start of a copy up to `time`.
    pub(super) fn execution(&self, copy: usize, time: Duration) -> Option<&Execution> {
        let executions = &self.copies[copy].executions;
        executions[..executions.partition_point(|execution| execution.started <= time)].last()
    }

    /// Returns the next conflicting hold of another process that satisfies `is_eligible`, if it began by `until`.
    pub(super) fn successor(&self, hold: &Hold, until: Duration, is_eligible: impl Fn(&Hold) -> bool) -> Option<&Hold> {
        let later_holds = self.holds.range(hold.token + 1..).map(|(_, later)| later);
        later_holds.take_while(|later| later.granted <= until).find(|later| {
            let is_other_process = later.holder().is_some_and(|holder| Some(holder) != hold.holder());
            is_other_process && later.conflicts_with(hold) && is_eligible(later)
        })
    }

    pub(super) fn copy_records(&self) -> impl Iterator<Item = (usize, &CopyRecord)> {
        self.copies.iter().enumerate().skip(1)
    }
}

/// The shared handle to the timeline.
#[derive(Debug, Clone)]
pub(super) struct Recorder {
    pub(super) timeline: watch::Sender<Timeline>,
    clock: Clock,
    /// Set when the copies start.
    started_at: Arc<OnceLock<Moment>>,
}

impl Recorder {
    pub(super) fn new(copies: usize, groups: Groups) -> Self {
        let timeline = Timeline { copies: vec![CopyRecord::default(); copies + 1], groups, ..Timeline::default() };
        Self { timeline: watch::Sender::new(timeline), clock: Clock::system(), started_at: Arc::default() }
    }

    pub(super) fn start_clock(&self) {
        self.started_at.get_or_init(|| self.clock.now());
    }

    pub(super) fn now(&self) -> Duration {
        self.started_at.get().map_or(Duration::ZERO, |started_at| self.clock.now().since(*started_at))
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Timeline) -> T) -> T {
        read(&self.timeline.borrow())
    }

    pub(super) fn update(&self, update: impl FnOnce(&mut Timeline, Duration)) {
        self.timeline.send_modify(|timeline| update(timeline, self.now()));
    }

    /// Waits until `find` returns a value.
    pub(super) async fn wait_for<T>(&self, find: impl Fn(&Timeline) -> Option<T>) -> T {
        let mut changes = self.timeline.subscribe();
        loop {
            if let Some(found) = find(&changes.borrow_and_update()) {
                return found;
            }
            // This cannot fail, because `self` has the sender.
            let _ = changes.changed().await;
        }
    }

    pub(super) fn print_progress(&self, text: &str) {
        print_notice(&format!("{:>7.1} s  {text}", self.now().as_secs_f64()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_and_targeted_holds_are_kept_and_repeated_events_restore_no_others() {
        let mut timeline = Timeline::default();
        for token in 1..=HOLDS_MAX as u64 + 2 {
            let hold = timeline.hold_mut(token, Duration::ZERO).unwrap();
            (hold.ended, hold.fault) = ((token != 1).then_some(Duration::ZERO), (token == 2).then_some(0));
        }
        assert_eq!([1, 2, 3].map(|token| timeline.hold_mut(token, Duration::ZERO).is_some()), [true, true, false]);
        assert!(timeline.holds.len() < HOLDS_MAX / 2 + 10);
    }
}
