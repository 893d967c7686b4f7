//! Finds what looks wrong in a run, but does not change its verdict.

use std::time::Duration;

use leasehold_command_io::exit::Exit;
use leasehold_command_io::output::{format_duration, sanitize};

use super::timeline::{AFTEREFFECTS, CopyRecord, Hold, Stall, Target};
use super::verdict::{Outcome, Run, count, describe_cycle, seconds};

pub(super) const DEADLOCK_REMEDY: &str = "acquire the locks in one request, or always in the same order";
/// So many takeovers find a bug that shows in one of ten with a probability of 88 %.
const TAKEOVERS_ADVISED: u64 = 20;
/// A copy counts as stuck after at least this long without a lock.
const IDLE_MIN: Duration = Duration::from_secs(5);
/// While another copy holds a lock, and has acquired fewer than this many, an idle copy is a standby.
const STANDBY_HOLDS_MAX: usize = 10;

impl<'a> Run<'a> {
    pub(super) fn warnings(&self, outcome: Outcome) -> Vec<String> {
        let (rejections, groups) = (self.timeline.redis_rejections.iter(), &self.timeline.groups);
        let mut warnings: Vec<_> =
            rejections.map(|reason| format!("the nodes rejected the Redis command {reason}")).collect();
        let unused = groups.exclusions.iter().filter(|text| groups.iter().all(|(_, group)| group.pattern != **text));
        warnings.extend(unused.map(|text| format!("--exclude \"{}\" matches no lock that was taken", sanitize(text))));
        let (cycles, stalls): (Vec<_>, Vec<_>) = self.timeline.stalls.iter().partition(|stall| stall.holds.len() > 1);
        let uncertain_cycle = cycles.first().filter(|_| self.deadlock().is_none());
        warnings.extend(stalls.iter().chain(uncertain_cycle).map(|stall| self.stall_warning(stall)));
        warnings.extend(self.timeline.rejected_deadlocks.iter().map(|(requests, locks)| {
            let (requests, locks) = (count(*requests, "request"), sanitize(locks));
            format!("the cluster rejected {requests} to prevent a deadlock, first over {locks}: {DEADLOCK_REMEDY}")
        }));
        warnings.extend(self.expiry_warning());
        for (copy, record) in self.timeline.copy_records().filter(|_| self.timeline.locks_taken > 0) {
            warnings.extend(self.exit_warning(copy, record).into_iter().chain(self.idle_warning(copy)));
        }
        warnings.extend(self.left_held_warning());
        let tested =
            groups.iter().map(|(_, group)| (self.evidence(group), group)).filter(|(takeovers, _)| *takeovers > 0);
        if let Some((takeovers, group)) = tested.min_by_key(|(takeovers, _)| *takeovers)
            && outcome == Outcome::Passed
            && takeovers < TAKEOVERS_ADVISED
        {
            warnings.push(format!(
                "only {} of {} can miss a bug that needs a pause at one moment: run for longer",
                count(takeovers, "takeover"),
                group.label()
            ));
        }
        warnings
    }

    fn stall_warning(&self, stall: &Stall) -> String {
        let [hold] = &stall.holds[..] else {
            return format!(
                "a possible deadlock, unless the holders were working meanwhile: {}",
                describe_cycle(stall)
            );
        };
        let usual = self.timeline.groups.typical_hold_of(hold.group);
        format!(
            "a stall at {}: without any fault, copy {} kept others waiting for {} for at least {:.0} s; it is usually \
             held for {}",
            seconds(stall.since),
            hold.copy().unwrap_or_default(),
            hold.label(),
            stall.duration.as_secs_f64(),
            format_duration(usual),
        )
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
        let expired = self.undisturbed(|hold| hold.is_lost && !hold.is_forced && hold.ended < Some(self.stopped));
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
