//! Watches for locks that make no progress. It records stalls and deadlocks, which are the program's doing, and clears
//! the locks that a fault has left behind.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use super::aim::Budget;
use super::groups::Group;
use super::operator::Operator;
use super::timeline::{AFTEREFFECTS, Fault, Hold, Recorder, Stall, Target, Timeline};

const INTERVAL: Duration = Duration::from_millis(100);
/// A stall lasts at least this long without any fault, and this many times as long as a hold of its locks.
const STALL_MIN: Duration = Duration::from_secs(2);
const STALL_FACTOR: u32 = 10;
/// The same factor for a cycle, which is evidence in itself.
const CYCLE_FACTOR: u32 = 3;
const CYCLES_MAX: usize = 5;
/// After this long, a grant that has not been delivered never will be, and a blocked lock may be a stall.
const SUSPICIOUS_AFTER: Duration = Duration::from_millis(300);
/// Faults wait for suspected stalls for at most this long, plus a tenth of the run.
const DIAGNOSIS_TIME: Duration = Duration::from_secs(4);
/// How soon a holder finishes once a deadlock is broken, beyond three usual holds.
const FINISH_TIME: Duration = Duration::from_millis(500);
/// A request that has not been queued counts as a wait for this long, so that a client that polls keeps waiting.
const UNQUEUED_WAIT: Duration = Duration::from_secs(1);

impl Stall {
    /// Returns whether the whole run shows this to be a deadlock. Its locks must otherwise be released sooner, unlike a
    /// leader's. None of its holders may have finished, unless it had just received the lock that it was waiting for.
    pub(super) fn is_deadlock(&self, timeline: &Timeline, stopped: Duration) -> bool {
        let is_too_long = |hold: &Hold| {
            let shortest = hold.group.and_then(|id| timeline.groups.get(id).hold_times.iter().min());
            shortest.is_some_and(|shortest| *shortest * CYCLE_FACTOR <= self.duration)
        };
        let was_stuck = |(hold, wanted): (&Hold, &Hold)| {
            let hold = timeline.holds.get(&hold.token).filter(|hold| !hold.is_lost && hold.fault.is_none());
            let Some((hold, ended)) = hold.zip(hold.and_then(|hold| hold.ended).filter(|ended| *ended < stopped))
            else {
                return true;
            };
            let usual = timeline.groups.typical_hold_of(wanted.group);
            let mut later = timeline.holds.range(wanted.token + 1..).map(|(_, later)| later);
            let mut faults = timeline.faults.iter().filter(|fault| !fault.kind.is_freeze());
            faults.any(|fault| (self.since..ended).contains(&fault.started))
                || later.any(|later| {
                    let is_just_before = (later.started()..later.started() + FINISH_TIME + 3 * usual).contains(&ended);
                    is_just_before && later.copy() == hold.copy() && later.conflicts_with(wanted)
                })
        };
        self.is_idle_cycle
            && self.holds.iter().all(is_too_long)
            && self.holds.iter().zip(self.holds.iter().cycle().skip(1)).all(was_stuck)
    }
}

/// Runs until it is dropped. Its updates also wake the searches that wait for a hold to reach some age.
pub(super) async fn run(recorder: &Recorder, operator: &Operator, budget: Budget<'_>) -> Infallible {
    let mut watchdog = Watchdog { diagnosis_time: DIAGNOSIS_TIME + budget.duration / 10, cycle: None };
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (mut orphans, known) = (Vec::new(), recorder.read(|timeline| timeline.stalls.len()));
        recorder.update(|timeline, now| {
            watchdog.observe(timeline, now);
            let found = timeline.open_holds().filter(|(hold, group)| {
                is_orphan(timeline, hold, now) && budget.can_force(group) && !budget.can_await_expiry(group, now)
            });
            orphans.extend(found.map(|(hold, _)| hold.clone()));
        });
        if let Some(is_cycle) = recorder.read(|timeline| timeline.stalls.get(known).map(|stall| stall.holds.len() > 1))
        {
            recorder.print_progress(if is_cycle { "copies wait for each other" } else { "the program stalls" });
        }
        for hold in orphans {
            if operator.force_release(&hold).await {
                recorder.update(|timeline, _| timeline.cleared_orphans += 1);
            }
        }
    }
}

/// Returns whether a fault has left a hold without a holder. With a long TTL, it would block the rest of the run.
fn is_orphan(timeline: &Timeline, hold: &Hold, now: Duration) -> bool {
    let Some((holder, delivered)) = hold.delivered else {
        return !timeline.faults.is_empty() && now > hold.granted + SUSPICIOUS_AFTER;
    };
    let Some((exited, code)) = timeline.execution(holder.copy, delivered).and_then(|execution| execution.exit) else {
        return false;
    };
    // A program that exits with 0 may leave its lock on purpose, to keep a job from running again.
    let explains_exit = |fault: &Fault| {
        let is_stopped =
            matches!(fault.target, Target::Holder { copy, .. } if copy == holder.copy) && !fault.kind.causes_takeover();
        (code != 0 || is_stopped)
            && fault.started <= exited
            && fault.ended.is_none_or(|ended| exited <= ended + AFTEREFFECTS)
    };
    timeline.faults.iter().rev().any(explains_exit)
}

struct Watchdog {
    /// How much longer faults may have to wait.
    diagnosis_time: Duration,
    /// The tokens of the current cycle, and when it was first seen.
    cycle: Option<(Vec<u64>, Duration)>,
}

impl Watchdog {
    fn observe(&mut self, timeline: &mut Timeline, now: Duration) {
        let mut waits = std::mem::take(&mut timeline.waits);
        waits.retain(|_, wait| {
            (wait.is_queued || now < wait.since + UNQUEUED_WAIT)
                && timeline.is_running(wait.requester.copy, wait.since, now)
        });
        timeline.waits = waits;
        let suspect = self.find_suspect(timeline, now);
        for token in self.cycle.iter().flat_map(|(tokens, _)| tokens) {
            timeline.holds.entry(*token).and_modify(|hold| hold.was_in_cycle = true);
        }
        let stall = suspect.as_ref().filter(|(stall, threshold)| stall.duration >= *threshold);
        timeline.is_stall_suspected = suspect.is_some() && stall.is_none() && !self.diagnosis_time.is_zero();
        if timeline.is_stall_suspected {
            self.diagnosis_time = self.diagnosis_time.saturating_sub(INTERVAL);
        }
        timeline.stalls.extend(stall.map(|(stall, _)| stall.clone()));
    }

    /// Returns what may become a stall of a kind that has not been recorded yet, and how long it has to last.
    fn find_suspect(&mut self, timeline: &Timeline, now: Duration) -> Option<(Stall, Duration)> {
        // Waiting for a frozen holder is no stall, and neither is waiting for a leader.
        let fault_free_since = timeline.faults.last().map_or(Duration::ZERO, |fault| fault.ended.unwrap_or(now));
        let blocks = |(hold, group): &(&Hold, &Group)| {
            now >= hold.started().max(fault_free_since) + SUSPICIOUS_AFTER
                && !(group.is_excluded || timeline.overlaps_disruption(hold))
                && timeline.is_holder_running(hold, now)
                && timeline.waits.values().any(|wait| wait.is_blocked_by(hold))
        };
        let blockers: Vec<_> = timeline.open_holds().filter(blocks).collect();
        // A cycle with a leader's lock must not hide another one.
        let released: Vec<_> = blockers.iter().copied().filter(|(_, group)| !group.hold_times.is_empty()).collect();
        let mut cycle = find_cycle(timeline, &released);
        if cycle.is_empty() {
            cycle = find_cycle(timeline, &blockers);
        }
        let tokens: Vec<_> = cycle.iter().map(|(hold, _)| hold.token).collect();
        let since = self.cycle.take().filter(|(known, _)| *known == tokens).map_or(now, |(_, since)| since);
        self.cycle = Some((tokens, since));
        if cycle.is_empty() {
            return blockers.into_iter().find_map(|(hold, group)| {
                let since = hold.started().max(fault_free_since);
                let (duration, usual) = (now.saturating_sub(since), group.typical_hold()? * STALL_FACTOR);
                let is_known = timeline
                    .stalls
                    .iter()
                    .flat_map(|stall| &stall.holds)
                    .any(|other| timeline.groups.are_same(other.group, hold.group));
                let stall = Stall { holds: vec![hold.clone()], since, duration, is_idle_cycle: false };
                (duration >= usual && !is_known).then_some((stall, STALL_MIN))
            });
        }
        let mut copies = cycle.iter().filter_map(|(hold, _)| hold.copy());
        let is_idle_cycle = copies.all(|copy| timeline.copies[copy].last_progress < since);
        let shortest = cycle.iter().filter_map(|(_, group)| group.hold_times.iter().min().copied()).max();
        let holds: Vec<_> = cycle.into_iter().map(|(hold, _)| hold.clone()).collect();
        let mut cycles = timeline.stalls.iter().filter(|stall| stall.holds.len() > 1);
        let is_known = cycles.clone().count() >= CYCLES_MAX
            || cycles.any(|stall| stall.since == since || stall.is_deadlock(timeline, now));
        let stall = Stall { holds, since, duration: now.saturating_sub(since), is_idle_cycle };
        (!is_known).then_some((stall, STALL_MIN.max(shortest.unwrap_or_default() * CYCLE_FACTOR)))
    }
}

/// Returns holds of different processes, each of which has since requested the lock of the next.
fn find_cycle<'a>(timeline: &Timeline, blockers: &[(&'a Hold, &'a Group)]) -> Vec<(&'a Hold, &'a Group)> {
    let waits_for = |from: usize, to: usize| {
        let (hold, next) = (blockers[from].0, blockers[to].0);
        let mut waits = timeline.waits.values().filter(|wait| wait.since >= hold.started() && wait.is_blocked_by(next));
        hold.holder() != next.holder()
            && waits.any(|wait| hold.holder().is_some_and(|holder| holder.includes(wait.requester)))
    };
    let mut remaining: BTreeSet<usize> = (0..blockers.len()).collect();
    let mut path: Vec<usize> = Vec::new();
    while let Some(&from) = path.last().or(remaining.first()) {
        match remaining.iter().copied().find(|to| waits_for(from, *to)) {
            Some(to) if path.contains(&to) => {
                return path.into_iter().skip_while(|index| *index != to).map(|index| blockers[index]).collect();
            }
            Some(to) if path.is_empty() => path.extend([from, to]),
            Some(to) => path.push(to),
            None => _ = (remaining.remove(&from), path.pop()),
        }
    }
    Vec::new()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::plan::{FREEZE_HOLDER, FaultKind};

    /// Each copy holds the lock of its number from 1 s on, and then waits for that of the next copy.
    fn ring(copies: usize) -> Timeline {
        let (mut timeline, locks) = (Timeline::with_running_copies(copies), ["a", "b", "c"]);
        for copy in 1..=copies {
            timeline.grant(0, copy, locks[copy - 1], copy as u64);
            timeline.log(10, "released", json!({ "token": copy }));
            timeline.grant(1_000, copy, locks[copy - 1], 10 + copy as u64);
            let request = json!({ "request": copy.to_string(), "lock": locks[copy % copies], "port": copy });
            timeline.log(1_010, "requested", request.clone());
            timeline.log(1_010, "queued", request);
        }
        timeline
    }

    /// Returns the number of holds in each stall, and whether it is a deadlock.
    fn observe(mut timeline: Timeline, change: impl Fn(&mut Timeline, Duration)) -> Vec<(usize, bool)> {
        let mut watchdog = Watchdog { diagnosis_time: DIAGNOSIS_TIME, cycle: None };
        for now in (11..100).map(|tick| INTERVAL * tick) {
            change(&mut timeline, now);
            watchdog.observe(&mut timeline, now);
        }
        assert!(!timeline.is_stall_suspected);
        timeline.stalls.iter().map(|stall| (stall.holds.len(), stall.is_deadlock(&timeline, Duration::MAX))).collect()
    }

    #[test]
    fn lasting_cycle_is_a_deadlock_unless_its_copies_make_progress() {
        assert_eq!(observe(ring(2), |_, _| ()), [(2, true)]);
        assert_eq!(observe(ring(3), |_, _| ()), [(3, true)]);
        assert_eq!(observe(ring(2), |timeline, now| timeline.copies[1].last_progress = now), [(2, false)]);
    }

    #[test]
    fn deadlock_is_refuted_by_a_holder_that_finishes_without_the_awaited_lock() {
        for (granted_at, is_confirmed) in [(None, false), (Some(4_000), false), (Some(5_900), true)] {
            let mut timeline = ring(2);
            let holds = [11, 12].map(|token| timeline.holds[&token].clone()).into();
            let stall = Stall { holds, since: INTERVAL, duration: STALL_MIN, is_idle_cycle: true };
            timeline.log(4_000, "lost", json!({ "token": 12 }));
            assert!(stall.is_deadlock(&timeline, Duration::MAX));
            granted_at.into_iter().for_each(|millis| timeline.grant(millis, 1, "b", 13));
            timeline.log(6_000, "released", json!({ "token": 11 }));
            assert_eq!(stall.is_deadlock(&timeline, Duration::MAX), is_confirmed);
        }
    }

    #[test]
    fn lock_is_an_orphan_only_if_a_fault_explains_the_exit_of_its_copy() {
        for (exited_at, code, expected) in [(2, 1, true), (2, 0, false), (9, 1, false)] {
            let (mut timeline, at) = (ring(2), Duration::from_secs);
            let (target, description, ended) = (Target::Nodes(vec![1]), String::new(), Some(at(2)));
            timeline.faults.push(Fault {
                kind: FaultKind::LoseQuorum,
                target,
                description,
                started: at(1),
                ended,
                is_hit: false,
            });
            timeline.copies[1].executions[0].exit = Some((at(exited_at), code));
            assert_eq!(is_orphan(&timeline, &timeline.holds[&11], at(10)), expected);
        }
    }

    #[test]
    fn long_hold_without_a_cycle_is_a_stall() {
        let dequeue = |timeline: &mut Timeline, _| timeline.log(1_020, "dequeued", json!({ "request": "1" }));
        assert_eq!(observe(ring(2), dequeue), [(1, false)]);
    }

    #[test]
    fn cycle_of_unreleased_locks_is_uncertain_and_a_frozen_holder_is_no_stall() {
        let (mut leaders, mut frozen) = (ring(2), ring(2));
        for token in [11, 12] {
            leaders.groups.get_mut(leaders.holds[&token].group.unwrap()).hold_times.clear();
        }
        let (target, description) = (Target::Holder { copy: 1, token: 11 }, String::new());
        frozen.faults.push(Fault {
            kind: FREEZE_HOLDER,
            target,
            description,
            started: INTERVAL,
            ended: None,
            is_hit: false,
        });
        assert_eq!([leaders, frozen].map(|timeline| observe(timeline, |_, _| ())), [vec![(2, false)], vec![]]);
    }
}
