//! The record of a run: holds, faults, and the processes and output of the copies. Times count from the run's start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use leasehold_cli::output::{print_notice, sanitize};
use leasehold_client::clock::{Clock, Moment};
use tokio::sync::watch;

use super::plan::FaultKind;

/// Beyond this many holds, the older half of those that ended without a fault is dropped from the record.
const HOLDS_MAX: usize = 400_000;
const LINES_PER_SECOND_MAX: usize = 100;
const LINES_PER_COPY_MAX: usize = 20_000;

/// One grant of one lock.
#[derive(Debug, Clone, Default)]
pub(super) struct Hold {
    pub(super) token: u64,
    pub(super) namespace: String,
    pub(super) lock: String,
    /// The copy to which a node sent the grant, and when. A grant to a waiter that has gone is sent to none.
    pub(super) delivered: Option<(usize, Duration)>,
    pub(super) granted: Duration,
    pub(super) ended: Option<Duration>,
    /// Whether the hold ended without its holder's consent.
    pub(super) is_lost: bool,
}

impl Hold {
    /// Returns `None` until the lock's name is known, too. A follower can send a grant before it has applied it.
    pub(super) fn copy(&self) -> Option<usize> {
        self.delivered.filter(|_| !self.lock.is_empty()).map(|(copy, _)| copy)
    }

    pub(super) fn overlaps(&self, from: Duration, to: Duration) -> bool {
        self.granted <= to && self.ended.is_none_or(|ended| ended >= from)
    }

    /// Returns the lock's name and the token, for messages.
    pub(super) fn label(&self) -> String {
        format!("\"{}\" (token {})", sanitize(&self.lock), self.token)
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

impl Fault {
    pub(super) fn token(&self) -> Option<u64> {
        if let Target::Holder { token, .. } = self.target { Some(token) } else { None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Target {
    Holder { copy: usize, token: u64 },
    Nodes(Vec<u64>),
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
    /// Holds up to this token may have been dropped.
    pub(super) dropped_up_to: u64,
    /// The number of holds that remained then.
    pub(super) kept_count: usize,
    /// The number of holds that a copy received.
    pub(super) locks_taken: u64,
    pub(super) last_delivered: Option<u64>,
    /// The token of the last hold that a copy released.
    pub(super) last_released: Option<u64>,
    pub(super) ttl_max: Duration,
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
            let targets: BTreeSet<u64> = self.faults.iter().filter_map(Fault::token).collect();
            self.holds.retain(|token, hold| *token > middle || hold.ended.is_none() || targets.contains(token));
            (self.dropped_up_to, self.kept_count) = (middle, self.holds.len());
        }
        if token <= self.dropped_up_to {
            return self.holds.get_mut(&token);
        }
        Some(self.holds.entry(token).or_insert_with(|| Hold { token, granted: now, ..Hold::default() }))
    }

    /// Returns whether the process that received the hold was still running at `time`.
    pub(super) fn is_holder_running(&self, hold: &Hold, time: Duration) -> bool {
        let Some((copy, delivered)) = hold.delivered else { return false };
        let executions = &self.copies[copy].executions;
        let execution = executions[..executions.partition_point(|execution| execution.started <= delivered)].last();
        execution.is_some_and(|execution| execution.exit.is_none_or(|(exited, _)| exited > time))
    }

    /// Returns the next hold of the same lock by another copy, if it began by `until`.
    pub(super) fn successor(&self, hold: &Hold, until: Duration) -> Option<&Hold> {
        let later_holds = self.holds.range(hold.token + 1..).map(|(_, later)| later);
        later_holds.take_while(|later| later.granted <= until).find(|later| {
            let is_other_copy = later.copy().is_some_and(|copy| Some(copy) != hold.copy());
            is_other_copy && later.lock == hold.lock && later.namespace == hold.namespace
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
    pub(super) fn new(copies: usize) -> Self {
        let timeline = Timeline { copies: vec![CopyRecord::default(); copies + 1], ..Timeline::default() };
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
        let (kind, target, started) = (FaultKind::DropAcquire, Target::Holder { copy: 1, token: 2 }, Duration::ZERO);
        let fault = Fault { kind, target, description: String::new(), started, ended: None, is_hit: true };
        let mut timeline = Timeline { faults: vec![fault], ..Timeline::default() };
        for token in 1..=HOLDS_MAX as u64 + 2 {
            timeline.hold_mut(token, started).unwrap().ended = (token != 1).then_some(started);
        }
        assert_eq!([1, 2, 3].map(|token| timeline.hold_mut(token, Duration::ZERO).is_some()), [true, true, false]);
        assert!(timeline.holds.len() < HOLDS_MAX / 2 + 10);
    }
}
