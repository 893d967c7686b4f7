//! Judges a finished run: whether it proves anything, and where a copy ran without its lock.

use std::time::Duration;

use leasehold_command_io::exit::Exit;
use leasehold_command_io::output::{format_duration, sanitize, to_millis};
use serde::Serialize;

use super::aim::Budget;
use super::groups::{Group, TAKEOVERS_MIN};
use super::plan::{FaultKind, FaultSet};
use super::timeline::{AFTEREFFECTS, FENCE_ERROR, Fault, Hold, Stall, Target, Timeline};

/// The number of losses to report beside those that a fault was aimed at. Some programs let every lease expire.
const OTHER_LOSSES_MAX: usize = 100;
/// The recommended length of a run, in multiples of the time that one takeover needs.
const TAKEOVERS_PER_RUN: u32 = 10;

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
    /// The next hold of the lock by another process, if there was one soon.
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
        let (targeted, others): (Vec<_>, Vec<_>) = self.timeline.holds.values().partition(|hold| hold.fault.is_some());
        let mut losses: Vec<_> = others.into_iter().filter_map(|hold| self.loss(hold)).take(OTHER_LOSSES_MAX).collect();
        losses.extend(targeted.into_iter().filter_map(|hold| self.loss(hold)));
        losses.sort_by_key(|loss| loss.ran_at);
        Verdict { outcome, reason, warnings: self.warnings(outcome), losses }
    }

    /// Returns whether a fault had its effect on a holder.
    pub(super) fn is_hit(&self, fault: &Fault) -> bool {
        let is_affected = |hold: &Hold| hold.delivered.is_some() && hold.overlaps(fault.started, self.end_of(fault));
        fault.is_hit || (matches!(fault.target, Target::Nodes(_)) && self.timeline.holds.values().any(is_affected))
    }

    pub(super) fn deadlock(&self) -> Option<&'a Stall> {
        self.timeline.stalls.iter().find(|stall| stall.is_deadlock(self.timeline, self.stopped))
    }

    pub(super) fn end_of(&self, fault: &Fault) -> Duration {
        fault.ended.unwrap_or(self.stopped)
    }

    fn outcome(&self) -> (Outcome, String) {
        // If faults were to be aimed at holders, those in the cluster are no substitute.
        let needs_aim = self.faults.0.iter().any(|kind| kind.is_aimed_at_holder());
        let counts = |fault: &Fault| (fault.kind.is_aimed_at_holder() || !needs_aim) && self.is_hit(fault);
        let groups = || self.timeline.groups.iter().map(|(_, group)| group);
        let untested: Vec<_> = groups().filter(|group| self.shortfall(group).is_some()).map(Group::label).collect();
        let check = self.check.as_ref().map(|check| check.exit_code);
        if let Some(deadlock) = self.deadlock() {
            let check = check.filter(|code| *code != 0).map(|code| format!("; the check exited with {code}"));
            return (Outcome::Failed, format!("a deadlock: {}{}", describe_cycle(deadlock), check.unwrap_or_default()));
        }
        let condition = if self.faults.0.is_empty() { ", but no fault was injected" } else { "" };
        match check {
            _ if self.timeline.locks_taken == 0 => (
                Outcome::Inconclusive,
                "no copy took a lock: the program must run, and take its addresses from LEASEHOLD_HTTP, \
                 LEASEHOLD_ENDPOINTS, LEASEHOLD_REDIS_URL or DAPR_GRPC_ENDPOINT; if it starts slowly, raise --duration"
                    .to_owned(),
            ),
            // As a shell reports them: not executable, not found, and killed.
            Some(code @ (126 | 127 | 137)) => {
                (Outcome::Inconclusive, format!("the check could not be run (exit code {code})"))
            }
            Some(code @ 1..) => (Outcome::Failed, format!("the check exited with {code}")),
            _ if groups().all(|group| group.is_excluded) => {
                (Outcome::Inconclusive, "every lock that was taken is excluded".to_owned())
            }
            _ if !untested.is_empty() => {
                let more = (untested.len() > 3).then(|| format!(" and {} more", untested.len() - 3));
                let names = untested[..untested.len().min(3)].join(", ") + &more.unwrap_or_default();
                (
                    Outcome::Inconclusive,
                    format!("fewer than {TAKEOVERS_MIN} takeovers of {names} are known to have hit a working holder"),
                )
            }
            _ if !self.faults.0.is_empty() && !self.timeline.faults.iter().any(counts) => {
                (Outcome::Inconclusive, "no fault had its full effect on a holder: run for longer".to_owned())
            }
            Some(0) => (Outcome::Passed, format!("the check succeeded{condition}")),
            None => (
                Outcome::Inconclusive,
                "the data was not checked (add --check before `--` to find double writes)".to_owned(),
            ),
        }
    }

    fn loss(&self, hold: &'a Hold) -> Option<Loss<'a>> {
        let (copy, lost_at) = (hold.copy()?, hold.ended.filter(|_| hold.is_lost)?);
        let fault = hold.fault.map(|index| &self.timeline.faults[index]);
        // A freeze may have been aimed at another lock, and have ended long before this one was lost.
        let fault = fault.filter(|fault| !fault.kind.is_freeze() || self.end_of(fault) >= lost_at);
        let freeze = fault.filter(|fault| fault.kind.is_freeze());
        let ran_at = freeze.map_or(lost_at, |freeze| self.end_of(freeze).max(lost_at));
        // Without a fault, a force-release hit a grant that had not yet reached its frozen process.
        let has_no_grant = fault.map_or(hold.is_forced, |fault| fault.kind == FaultKind::DropAcquire);
        (!has_no_grant && self.timeline.is_holder_running(hold, ran_at)).then(|| {
            let successor = self.timeline.successor(hold, ran_at + AFTEREFFECTS, |_| true);
            Loss { hold, copy, fault, was_frozen: freeze.is_some(), ran_at, successor }
        })
    }

    /// Returns the takeovers that test a group. A holder that was only cut off may rightly have exited in time.
    pub(super) fn evidence(&self, group: &Group) -> u64 {
        if self.faults.0.iter().any(|kind| kind.is_freeze()) { group.evidence() } else { group.takeovers }
    }

    /// Returns why a group has too few takeovers, and how to get more.
    pub(super) fn shortfall(&self, group: &Group) -> Option<String> {
        let needs_takeovers = self.faults.0.iter().any(|kind| kind.causes_takeover());
        if !needs_takeovers || group.is_excluded || self.evidence(group) >= TAKEOVERS_MIN {
            return None;
        }
        let start = self.timeline.first_grant.unwrap_or_default();
        let budget = Budget { faults: self.faults, start, duration: self.stopped.saturating_sub(start) };
        let can_force = budget.can_force(group);
        let takeover_time = round_up(if can_force { group.lock_delay } else { group.expiry_time() });
        let is_too_short = takeover_time * TAKEOVERS_PER_RUN > budget.duration;
        let [ttl, min_hold, lock_delay, needed] =
            [round_up(group.ttl), group.min_hold, group.lock_delay, takeover_time * TAKEOVERS_PER_RUN]
                .map(format_duration);
        let limit = format!("to at most 1/{TAKEOVERS_PER_RUN} of --duration");
        let can_expire = self.faults.0.iter().any(|kind| kind.needs_expiry());
        Some(if !group.has_writers {
            "it was only held in shared mode: add a writer".to_owned()
        } else if !can_force && !can_expire {
            format!("its minimum hold of {min_hold} rules out a force-release: add freeze-holder to --faults")
        } else if group.is_leader() && group.stale_holders >= TAKEOVERS_MIN {
            let has_others = self.timeline.groups.iter().filter(|(_, group)| group.takeovers > 0).count() > 1;
            let token = if has_others { " and the token on one line" } else { "" };
            let (mostly, longer) = if group.released_time.is_zero() {
                ("", "")
            } else {
                ("mostly ", ". If the program already does, its jobs are long: run for longer")
            };
            format!(
                "it is {mostly}held until a fault, so its holders may have been idle. A takeover counts if the stale holder \
                 prints \"{FENCE_ERROR}\"{token}, and {} of {} \
                 did. For this test, make the holder work continuously, for example with a job every 100 ms, fence the \
                 job, and print the fence's error. Or acquire and release the lock for each job{longer}",
                group.rejections, group.stale_holders
            )
        } else if is_too_short && !group.min_hold.is_zero() {
            format!(
                "its minimum hold of {min_hold} rules out a force-release, and its TTL is {ttl}: shorten both for \
                 this test, {limit}"
            )
        } else if is_too_short && can_force {
            format!("its lock delay is {lock_delay}: shorten it for this test, {limit}")
        } else if is_too_short {
            format!("its TTL is {ttl}: add force-release to --faults, or run for at least {needed}")
        } else if group.uncontended > 0 {
            let fewer_ids = if group.pattern.contains('*') { "use fewer different ids, " } else { "" };
            format!("no other process took it from a frozen holder: {fewer_ids}take it more often, or add copies")
        } else if group.is_leader() && group.takeovers > 0 {
            "it is held until a fault, so it is hit less and less often: run for longer".to_owned()
        } else {
            format!("it was granted {}: take it more often, or run for longer", count(group.grants, "time"))
        })
    }
}

/// The nodes log the remaining time, which is a little less than the TTL.
fn round_up(ttl: Duration) -> Duration {
    Duration::from_millis(to_millis(ttl).next_multiple_of(if ttl.as_secs() < 5 { 100 } else { 1_000 }))
}

pub(super) fn describe_cycle(stall: &Stall) -> String {
    let steps = stall.holds.iter().zip(stall.holds.iter().cycle().skip(1)).map(|(hold, next)| {
        let (copy, held, wanted) = (hold.copy().unwrap_or_default(), sanitize(&hold.lock), sanitize(&next.lock));
        format!("copy {copy} held \"{held}\" and waited for \"{wanted}\"")
    });
    let (steps, since) = (steps.collect::<Vec<_>>().join(", while "), seconds(stall.since));
    format!("{steps}, for at least {:.0} s from {since}", stall.duration.as_secs_f64())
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
    use serde_json::json;

    use super::*;
    use crate::plan::FREEZE_HOLDER;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Returns 60 s in which two copies take turns, one per second, and token 10 is lost to a freeze of copy 1.
    fn ordinary_run() -> Timeline {
        let mut timeline = Timeline::with_running_copies(2);
        for token in 1..60 {
            timeline.grant(token * 1_000, 1 + token as usize % 2, "a", token);
            timeline.log(
                token * 1_000 + 1_000,
                if token == 10 { "lost" } else { "released" },
                json!({ "token": token }),
            );
        }
        let (kind, target, description) = (FREEZE_HOLDER, Target::Holder { copy: 1, token: 10 }, String::new());
        timeline.faults.push(Fault { kind, target, description, started: at(10), ended: Some(at(12)), is_hit: true });
        timeline.mark_as_hit(10);
        group(&mut timeline).stale_holders = 20;
        timeline
    }

    fn group(timeline: &mut Timeline) -> &mut Group {
        timeline.groups.get_mut(timeline.holds[&1].group.unwrap())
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
        let cases: [(Change, _, _, _); 10] = [
            (
                |timeline| group(timeline).stale_holders = 2,
                Some(0),
                Outcome::Inconclusive,
                "fewer than 3 takeovers of a",
            ),
            (|timeline| timeline.grant(0, 1, "rare", 99), Some(0), Outcome::Inconclusive, "takeovers of rare"),
            (|timeline| group(timeline).is_excluded = true, Some(0), Outcome::Inconclusive, "is excluded"),
            (|_| (), Some(0), Outcome::Passed, "succeeded"),
            (|_| (), None, Outcome::Inconclusive, "the data was not checked"),
            (|_| (), Some(3), Outcome::Failed, "exited with 3"),
            (|_| (), Some(127), Outcome::Inconclusive, "could not be run"),
            (|timeline| timeline.locks_taken = 0, None, Outcome::Inconclusive, "no copy took a lock"),
            (miss, Some(0), Outcome::Inconclusive, "no fault had its full effect"),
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
    fn takeover_of_a_leader_counts_only_if_the_stale_holder_prints_the_error_of_its_own_fence() {
        // Each of three stale holders prints the line twice. `#` stands for its token.
        for (printing_copy, line, other_takeovers, rejections) in [
            (1, "error: stale fencing token: roll back", 0, 3),
            (1, "lost jobs under token #", 0, 0),
            (2, "stale fencing token #", 0, 0),
            (1, "stale fencing token", 3, 0),
            (1, "stale fencing token #", 3, 3),
        ] {
            let mut timeline = ordinary_run();
            group(&mut timeline).takeovers = other_takeovers;
            for token in 100..103 {
                timeline.grant(59_000, 1, "jobs", token);
                timeline.log(59_000, "lost", json!({ "token": token }));
                let leader = timeline.groups.get_mut(timeline.holds[&token].group.unwrap());
                (leader.takeovers, leader.stale_holders) = (leader.takeovers + 1, leader.stale_holders + 1);
                timeline.copies[1].stale_leader = Some(token);
                for _ in 0..2 {
                    timeline.count_fence_error(printing_copy, &line.replace('#', &token.to_string()));
                }
            }
            // The last leader releases the lock when it is stopped.
            timeline.grant(59_000, 2, "jobs", 103);
            timeline.is_stopping = true;
            timeline.log(60_010, "released", json!({ "token": 103 }));
            assert_eq!(timeline.groups.get(timeline.holds[&103].group.unwrap()).evidence(), rejections, "{line}");
            let expected = if rejections == 3 { Outcome::Passed } else { Outcome::Inconclusive };
            assert_eq!(judge(&timeline, Some(0)).0, expected, "{line}");
        }
    }

    /// How a hold ends, and after how many milliseconds.
    #[derive(Debug, Clone, Copy)]
    enum Ending {
        Release(u64),
        Takeover(u64),
        /// A takeover after which the stale holder prints the fence's error.
        Rejection(u64),
        /// A takeover right after a loss of quorum that lasted for the whole hold.
        Outage(u64),
    }

    /// Returns a run with one lock, whose holds end in these ways.
    fn run_with(endings: &[Ending]) -> Timeline {
        let (mut timeline, mut now) = (Timeline::with_running_copies(2), 0);
        for (token, ending) in (1..).zip(endings) {
            let (Ending::Release(time) | Ending::Takeover(time) | Ending::Rejection(time) | Ending::Outage(time)) =
                *ending;
            let (copy, [started, ended]) = (1 + token as usize % 2, [now, now + time].map(Duration::from_millis));
            timeline.grant(now, copy, "jobs", token);
            now += time;
            if let Ending::Release(_) = ending {
                timeline.log(now, "released", json!({ "token": token }));
                continue;
            }
            let fault = |kind, target, started| Fault {
                kind,
                target,
                description: String::new(),
                started,
                ended: Some(ended),
                is_hit: true,
            };
            if let Ending::Outage(_) = ending {
                timeline.faults.push(fault(FaultKind::LoseQuorum, Target::Nodes(vec![1, 2]), started));
            }
            timeline.faults.push(fault(FREEZE_HOLDER, Target::Holder { copy, token }, ended));
            timeline.log(now, "lost", json!({ "token": token }));
            timeline.count_takeover(token, ended, true);
            if let Ending::Rejection(_) = ending {
                timeline.count_fence_error(copy, FENCE_ERROR);
            }
        }
        timeline
    }

    #[test]
    fn lock_is_a_leaders_unless_most_of_its_time_is_in_released_holds() {
        use Ending::{Outage, Rejection, Release, Takeover};
        let (idle, jobs) = ([Takeover(2_000)].repeat(5), [Takeover(40), Release(50)].repeat(5));
        let first_stages = [1_000, 1_500, 2_250, 3_400].map(Takeover).to_vec();
        for (name, parts, expected) in [
            ("one error at the start", [vec![Release(5)], idle.clone()], Outcome::Inconclusive),
            ("one error at the end", [idle.clone(), vec![Release(3_000)]], Outcome::Inconclusive),
            ("a burst of errors", [[Release(5)].repeat(200), idle.clone()], Outcome::Inconclusive),
            ("takeovers during that burst", [jobs.clone(), idle], Outcome::Inconclusive),
            ("an error in every other hold", [vec![], [Takeover(2_000), Release(5)].repeat(5)], Outcome::Inconclusive),
            ("a fenced leader with an error", [vec![Release(5)], [Rejection(2_000)].repeat(3)], Outcome::Passed),
            ("short jobs", [vec![], jobs.clone()], Outcome::Passed),
            ("a short job that could not release", [jobs, vec![Outage(3_000)]], Outcome::Passed),
            ("long jobs", [first_stages, [Release(4_000)].repeat(3)], Outcome::Passed),
        ] {
            let (outcome, reason, ..) = judge(&run_with(&parts.concat()), Some(0));
            assert!(
                outcome == expected && (expected == Outcome::Passed || reason.contains("of jobs")),
                "{name}: {reason}"
            );
        }
    }

    #[test]
    fn group_without_takeovers_gets_its_reason() {
        let cases: [(_, fn(&mut Group), _); 7] = [
            ("all", |_| (), "it was granted 59 times"),
            ("all", |group| group.uncontended = 1, "no other process took it"),
            ("all", |group| group.lock_delay = at(20), "its lock delay is 20s"),
            ("all", |group| group.min_hold = at(300), "shorten both for this test, to at most 1/10 of --duration"),
            ("force-release", |group| group.min_hold = at(1), "add freeze-holder"),
            ("freeze-holder", |_| (), "its TTL is 30s: add force-release to --faults, or run for at least 5m"),
            ("cluster,kill-holder", |_| (), "tested"),
        ];
        for (faults, change, text) in cases {
            let (mut timeline, faults) = (ordinary_run(), FaultSet::parse(faults).unwrap());
            let mut group = group(&mut timeline).clone();
            group.stale_holders = 0;
            change(&mut group);
            let reason = Run { timeline: &timeline, faults: &faults, stopped: at(60), check: None }.shortfall(&group);
            assert!(reason.as_deref().unwrap_or("tested").contains(text), "{reason:?}");
        }
    }

    #[test]
    fn each_symptom_gets_one_warning_unless_fault_explains_it() {
        let cases: [(Change, &str); 10] = [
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
            (|timeline| group(timeline).stale_holders = 4, "only 4 takeovers of a can miss a bug"),
            (|timeline| timeline.groups.exclusions.push("b".to_owned()), "--exclude \"b\" matches no lock"),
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
