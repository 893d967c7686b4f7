//! Judges a finished run: whether it proves anything, where a copy ran without its lock, and what else looks wrong.

use std::collections::BTreeSet;
use std::time::Duration;

use leasehold_cli::exit::Exit;
use leasehold_cli::output::format_duration_ms;
use serde::Serialize;

use super::plan::{FREEZE_HOLDER, FaultKind, FaultSet};
use super::timeline::{CopyRecord, Fault, Hold, Target, Timeline};

/// How long after its end a fault can still cost a lease or fail a request.
const AFTEREFFECTS: Duration = Duration::from_secs(2);
/// A copy counts as stuck after at least this long without a lock.
const IDLE_MIN: Duration = Duration::from_secs(5);
/// While another copy holds a lock, and has acquired fewer than this many, an idle copy is a standby.
const STANDBY_HOLDS_MAX: usize = 10;
/// Fewer frozen holders than this can easily miss a bug.
const FREEZES_MIN: usize = 3;
/// The number of losses to report beside those that a fault was aimed at. Some programs let every lease expire.
const OTHER_LOSSES_MAX: usize = 100;
/// The recommended length of a run.
const TTLS_PER_RUN: u64 = 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Passed,
    Failed,
    Inconclusive,
}

impl Outcome {
    pub(super) fn exit(self) -> Exit {
        match self {
            Self::Passed => Exit::Ok,
            Self::Failed => Exit::Custom(1),
            Self::Inconclusive => Exit::Custom(2),
        }
    }
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct CheckResult {
    pub(super) exit_code: u8,
    /// The last lines.
    pub(super) output: Vec<String>,
}

/// A moment at which a copy ran after it had lost its lock.
#[derive(Debug)]
pub(super) struct Loss<'a> {
    pub(super) hold: &'a Hold,
    pub(super) copy: usize,
    /// The fault that was aimed at this hold.
    pub(super) fault: Option<&'a Fault>,
    /// Whether the copy resumed in the middle of its hold. Otherwise it may have noticed the loss in time, or have
    /// finished its work and only failed to release.
    pub(super) was_frozen: bool,
    /// When the copy resumed, or else when its lease ended.
    pub(super) ran_at: Duration,
    /// The next hold of the lock by another copy, if there was one soon.
    pub(super) successor: Option<&'a Hold>,
}

#[derive(Debug)]
pub(super) struct Verdict<'a> {
    pub(super) outcome: Outcome,
    pub(super) reason: String,
    pub(super) warnings: Vec<String>,
    pub(super) losses: Vec<Loss<'a>>,
}

/// A finished run.
pub(super) struct Run<'a> {
    pub(super) timeline: &'a Timeline,
    pub(super) faults: &'a FaultSet,
    /// When the copies were asked to stop.
    pub(super) stopped: Duration,
    pub(super) check: Option<CheckResult>,
}

impl<'a> Run<'a> {
    pub(super) fn judge(&self) -> Verdict<'a> {
        let (outcome, reason) = self.outcome();
        let rejections = self.timeline.redis_rejections.iter();
        let mut warnings: Vec<_> =
            rejections.map(|reason| format!("the nodes rejected the Redis command {reason}")).collect();
        warnings.extend(self.expiry_warning());
        for (copy, record) in self.timeline.copy_records().filter(|_| self.timeline.locks_taken > 0) {
            warnings.extend(self.exit_warning(copy, record).into_iter().chain(self.idle_warning(copy)));
        }
        warnings.extend(self.left_held_warning());
        let freezes = self.timeline.faults.iter().filter(|fault| fault.kind == FREEZE_HOLDER && fault.is_hit).count();
        if outcome == Outcome::Passed && self.faults.0.contains(&FREEZE_HOLDER) && freezes < FREEZES_MIN {
            let (freezes, advice) =
                (count(freezes as u64, "freeze"), duration_advice(self.timeline.ttl_max, self.stopped));
            warnings.push(format!("a run with only {freezes} can easily miss a bug; {advice}"));
        }
        let targets: BTreeSet<u64> = self.timeline.faults.iter().filter_map(Fault::token).collect();
        let (targeted, others): (Vec<_>, Vec<_>) =
            self.timeline.holds.values().partition(|hold| targets.contains(&hold.token));
        let mut losses: Vec<_> = others.into_iter().filter_map(|hold| self.loss(hold)).take(OTHER_LOSSES_MAX).collect();
        losses.extend(targeted.into_iter().filter_map(|hold| self.loss(hold)));
        losses.sort_by_key(|loss| loss.ran_at);
        Verdict { outcome, reason, warnings, losses }
    }

    /// Returns whether a fault had its effect on a holder.
    pub(super) fn is_hit(&self, fault: &Fault) -> bool {
        let is_affected = |hold: &Hold| hold.delivered.is_some() && hold.overlaps(fault.started, self.end_of(fault));
        fault.is_hit || (matches!(fault.target, Target::Nodes(_)) && self.timeline.holds.values().any(is_affected))
    }

    pub(super) fn end_of(&self, fault: &Fault) -> Duration {
        fault.ended.unwrap_or(self.stopped)
    }

    fn outcome(&self) -> (Outcome, String) {
        // If faults were to be aimed at holders, those in the cluster are no substitute.
        let needs_aim = self.faults.0.iter().any(|kind| kind.is_aimed_at_holder());
        let counts = |fault: &Fault| (fault.kind.is_aimed_at_holder() || !needs_aim) && self.is_hit(fault);
        match self.check.as_ref().map(|check| check.exit_code) {
            _ if self.timeline.locks_taken == 0 => (
                Outcome::Inconclusive,
                "no copy took a lock: the program must run, and take its addresses from LEASEHOLD_HTTP, \
                 LEASEHOLD_ENDPOINTS, LEASEHOLD_REDIS_URL or DAPR_GRPC_ENDPOINT"
                    .to_owned(),
            ),
            // As a shell reports them: not executable, not found, and killed.
            Some(code @ (126 | 127 | 137)) => {
                (Outcome::Inconclusive, format!("the check could not be run (exit code {code})"))
            }
            Some(code @ 1..) => (Outcome::Failed, format!("the check exited with {code}")),
            _ if !self.timeline.faults.iter().any(counts) => (
                Outcome::Inconclusive,
                format!(
                    "no fault had its full effect on a holder; {}",
                    duration_advice(self.timeline.ttl_max, self.stopped)
                ),
            ),
            Some(0) => (Outcome::Passed, "the check succeeded".to_owned()),
            None => {
                (Outcome::Passed, "the data was not checked (add --check before `--` to find double writes)".to_owned())
            }
        }
    }

    fn loss(&self, hold: &'a Hold) -> Option<Loss<'a>> {
        let (copy, lost_at) = (hold.copy()?, hold.ended.filter(|_| hold.is_lost)?);
        let fault = self.timeline.faults.iter().rfind(|fault| fault.token() == Some(hold.token));
        let freeze = fault.filter(|fault| fault.kind == FREEZE_HOLDER);
        let ran_at = freeze.map_or(lost_at, |freeze| self.end_of(freeze).max(lost_at));
        let has_no_grant = fault.is_some_and(|fault| fault.kind == FaultKind::DropAcquire);
        (!has_no_grant && self.timeline.is_holder_running(hold, ran_at)).then(|| {
            let successor = self.timeline.successor(hold, ran_at + AFTEREFFECTS);
            Loss { hold, copy, fault, was_frozen: freeze.is_some(), ran_at, successor }
        })
    }

    /// Returns whether a fault could have affected the copy between these times.
    fn is_disturbed(&self, copy: usize, from: Duration, to: Duration) -> bool {
        self.timeline.faults.iter().any(|fault| {
            let end = match fault.target {
                // Another copy blocks this one for as long as it has its lock, or is frozen within a transaction.
                Target::Holder { copy: other, token } if other != copy => {
                    let hold_end = self.timeline.holds.get(&token).and_then(|hold| hold.ended.filter(|_| hold.is_lost));
                    self.end_of(fault).max(hold_end.unwrap_or_default())
                }
                _ => self.end_of(fault) + AFTEREFFECTS,
            };
            fault.started <= to && end >= from
        })
    }

    /// Returns the holds that no fault affected, with their copies.
    fn undisturbed(&self, select: impl Fn(&Hold) -> bool) -> Vec<(usize, &'a Hold)> {
        let holds = self.timeline.holds.values().filter(|hold| select(hold));
        let holds = holds.filter_map(|hold| Some((hold.copy()?, hold)));
        holds
            .filter(|(copy, hold)| !self.is_disturbed(*copy, hold.granted, hold.ended.unwrap_or(self.stopped)))
            .collect()
    }

    fn expiry_warning(&self) -> Option<String> {
        let expired = self.undisturbed(|hold| hold.is_lost && hold.ended < Some(self.stopped));
        let (copy, first) = expired.first()?;
        Some(format!(
            "{} ran out without any fault, first that of copy {copy} on {} at {}: the program works for longer than \
             its TTL without renewing, or does not release",
            count(expired.len() as u64, "lease"),
            first.label(),
            seconds(first.ended?)
        ))
    }

    fn left_held_warning(&self) -> Option<String> {
        let held = self.undisturbed(|hold| hold.ended.is_none_or(|ended| hold.is_lost && ended >= self.stopped));
        let (copy, first) = held.first()?;
        Some(format!(
            "copy {copy} left {} held when it was stopped, so others would wait for the TTL: release on SIGTERM",
            first.label()
        ))
    }

    fn exit_warning(&self, copy: usize, record: &CopyRecord) -> Option<String> {
        let mut exits = record.executions.iter().filter_map(|execution| Some((execution.started, execution.exit?)));
        let (_, (time, code)) = exits.find(|(started, (time, code))| {
            let is_failure = ![0, Exit::NotAcquired.code()].contains(code);
            is_failure && *time < self.stopped && !self.is_disturbed(copy, *started, *time)
        })?;
        Some(format!("copy {copy} exited with {code} at {}, without any fault", seconds(time)))
    }

    fn idle_warning(&self, copy: usize) -> Option<String> {
        let (mut idle_since, mut longest_gap) = (Duration::ZERO, Duration::ZERO);
        let mut has_locked = false;
        for hold in self.timeline.holds.values().filter(|hold| hold.copy() == Some(copy)) {
            longest_gap = longest_gap.max(hold.granted.saturating_sub(idle_since));
            (idle_since, has_locked) = (idle_since.max(hold.ended?), true);
        }
        let others: Vec<_> =
            self.timeline.holds.values().filter(|hold| hold.overlaps(idle_since, self.stopped)).collect();
        let is_standby =
            others.len() < STANDBY_HOLDS_MAX && others.iter().any(|hold| hold.overlaps(self.stopped, self.stopped));
        let is_idle = self.stopped.saturating_sub(idle_since) > IDLE_MIN.max(2 * longest_gap);
        let since = if has_locked { format!(" again after {}", seconds(idle_since)) } else { String::new() };
        (is_idle && !is_standby).then(|| format!("copy {copy} never took a lock{since}: it may be stuck, or starved"))
    }
}

/// Returns advice if a run of this length is too short for the TTL.
pub(super) fn ttl_advice(ttl: Duration, duration: Duration) -> Option<String> {
    // The nodes log the remaining time, which is a little less than the TTL.
    let ttl_ms = (ttl.as_millis() as u64).next_multiple_of(if ttl.as_secs() < 5 { 100 } else { 1_000 });
    let needed_ms = ttl_ms * TTLS_PER_RUN;
    let [ttl, needed] = [ttl_ms, needed_ms].map(format_duration_ms);
    (duration < Duration::from_millis(needed_ms))
        .then(|| format!("the TTL is {ttl}: run for at least {needed}, or use a shorter TTL for this test"))
}

fn duration_advice(ttl: Duration, duration: Duration) -> String {
    ttl_advice(ttl, duration).unwrap_or_else(|| "run for longer, or use --faults freeze-holder".to_owned())
}

pub(super) fn seconds(time: Duration) -> String {
    format!("{:.3} s", time.as_secs_f64())
}

/// Returns a number with its noun, such as "2 locks".
pub(super) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timeline::Execution;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Returns 60 s in which two copies take turns, one per second, and token 10 is lost to a freeze of copy 1.
    fn ordinary_run() -> Timeline {
        let copy = CopyRecord { executions: vec![Execution { started: at(0), exit: None }], ..Default::default() };
        let mut timeline = Timeline { copies: vec![copy; 3], locks_taken: 60, ttl_max: at(30), ..Default::default() };
        for token in 1..60 {
            let hold = timeline.hold_mut(token, at(token)).unwrap();
            (hold.delivered, hold.ended) = (Some((1 + token as usize % 2, at(token))), Some(at(token + 1)));
            (hold.lock, hold.is_lost) = ("a".to_owned(), token == 10);
        }
        let (kind, target, description) = (FREEZE_HOLDER, Target::Holder { copy: 1, token: 10 }, String::new());
        timeline.faults =
            vec![Fault { kind, target, description, started: at(10), ended: Some(at(12)), is_hit: true }; 3];
        timeline
    }

    fn judge(timeline: &Timeline, exit_code: Option<u8>) -> (Outcome, String, Vec<String>, Vec<(u64, Duration)>) {
        let check = exit_code.map(|exit_code| CheckResult { exit_code, output: Vec::new() });
        let faults = FaultSet::parse("all").unwrap();
        let verdict = Run { timeline, faults: &faults, stopped: at(60), check }.judge();
        let losses = verdict.losses.iter().map(|loss| (loss.hold.token, loss.ran_at)).collect();
        (verdict.outcome, verdict.reason, verdict.warnings, losses)
    }

    type Change = fn(&mut Timeline);

    #[test]
    fn outcome_follows_check_only_if_run_proves_something() {
        let miss: Change = |timeline| timeline.faults.iter_mut().for_each(|fault| fault.is_hit = false);
        let cases: [(Change, _, _, _); 7] = [
            (|_| (), Some(0), Outcome::Passed, "succeeded"),
            (|_| (), None, Outcome::Passed, "the data was not checked"),
            (|_| (), Some(3), Outcome::Failed, "exited with 3"),
            (|_| (), Some(127), Outcome::Inconclusive, "could not be run"),
            (|timeline| timeline.locks_taken = 0, None, Outcome::Inconclusive, "no copy took a lock"),
            (miss, Some(0), Outcome::Inconclusive, "the TTL is 30s: run for at least 5m"),
            (miss, Some(1), Outcome::Failed, "exited with 1"),
        ];
        for (change, exit_code, expected, text) in cases {
            let mut timeline = ordinary_run();
            change(&mut timeline);
            let (outcome, reason, ..) = judge(&timeline, exit_code);
            assert!(outcome == expected && reason.contains(text), "{outcome:?}: {reason}");
        }
    }

    #[test]
    fn each_symptom_gets_one_warning_unless_fault_explains_it() {
        let cases: [(Change, &str); 9] = [
            (|_| (), ""),
            (|timeline| timeline.holds.get_mut(&30).unwrap().is_lost = true, "1 lease ran out without any fault"),
            (|timeline| timeline.holds.get_mut(&11).unwrap().is_lost = true, ""),
            (|timeline| timeline.holds.get_mut(&59).unwrap().ended = None, "copy 2 left"),
            (
                |timeline| timeline.holds.retain(|token, _| token % 2 == 0 || *token < 20),
                "copy 2 never took a lock again",
            ),
            (|timeline| timeline.copies[2].executions[0].exit = Some((at(9), 1)), "copy 2 exited with 1"),
            (|timeline| timeline.copies[2].executions[0].exit = Some((at(11), 1)), ""),
            (|timeline| timeline.faults.truncate(1), "only 1 freeze can easily miss a bug"),
            // Copy 1 is a standby.
            (
                |timeline| {
                    timeline.holds.retain(|token, _| *token < 12);
                    timeline.holds.get_mut(&11).unwrap().ended = Some(at(61));
                },
                "",
            ),
        ];
        for (change, text) in cases {
            let mut timeline = ordinary_run();
            change(&mut timeline);
            let warnings = judge(&timeline, Some(0)).2;
            assert_eq!(warnings.len(), usize::from(!text.is_empty()), "{text}: {warnings:?}");
            assert!(warnings.concat().contains(text), "{text}: {warnings:?}");
        }
    }

    #[test]
    fn loss_counts_only_if_its_process_ran_afterward() {
        let mut timeline = ordinary_run();
        assert_eq!(judge(&timeline, None).3, [(10, at(12))]);
        timeline.copies[1].executions[0].exit = Some((at(11), 137));
        assert_eq!(judge(&timeline, None).3, []);
    }
}
