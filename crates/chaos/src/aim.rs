//! Decides which hold a fault hits next, and which faults a group of locks allows.

use std::time::Duration;

use super::groups::{Group, GroupId, TAKEOVERS_MIN};
use super::plan::{FORCE_RELEASE, FREEZE_HOLDER, FaultKind, FaultSet};
use super::timeline::{Hold, Timeline};

/// Where a force-release can replace it, an expiry takes at most this part of the run.
const EXPIRIES_PER_RUN: u32 = 6;
/// A hold that has lasted this long, and twice as long as usual, is hit at any moment.
const OVERDUE_MIN: Duration = Duration::from_secs(1);
/// The age at which a [leader's](Group::is_leader) hold is first hit. It grows with each takeover, so that a long job
/// is hit at every stage and then finishes.
const LONG_HOLD_AGE: Duration = Duration::from_millis(250);
const LONG_HOLD_GROWTH: f64 = 1.5;
/// How long to wait for a grant, or for a successor. It is multiplied after each miss.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(2);
/// A group that lacks takeovers goes first, until it has had this many misses in a row.
const PRIORITY_MISSES_MAX: u32 = 2;

/// What the user's flags allow.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget<'a> {
    pub(super) faults: &'a FaultSet,
    /// The time of the first grant, from which `duration` counts.
    pub(super) start: Duration,
    pub(super) duration: Duration,
}

impl Budget<'_> {
    pub(super) fn end(self) -> Duration {
        self.start + self.duration
    }

    /// A force-release leaves no reservation (M106), so it would break the guarantee of a minimum hold.
    pub(super) fn can_force(self, group: &Group) -> bool {
        self.faults.has(FORCE_RELEASE) && group.min_hold.is_zero() && !group.is_excluded
    }

    /// Returns whether the run has time for the locks of a group to expire.
    pub(super) fn can_await_expiry(self, group: &Group, now: Duration) -> bool {
        now + group.expiry_time() < self.end()
            && (!self.can_force(group) || group.expiry_time() <= self.duration / EXPIRIES_PER_RUN)
    }

    /// Returns the fault to use on a group in place of `wanted`, or `None` if it could have no effect within the run.
    pub(super) fn fault_for(self, group: &Group, wanted: FaultKind, now: Duration) -> Option<FaultKind> {
        if wanted == FORCE_RELEASE && !(self.can_force(group) && now + group.lock_delay < self.end()) {
            return self.fault_for(group, FREEZE_HOLDER, now);
        }
        let needs_expiry = wanted.needs_expiry();
        let is_possible = self.faults.has(wanted) && (!needs_expiry || self.can_await_expiry(group, now));
        (is_possible && !group.is_excluded && (group.has_writers || !wanted.causes_takeover())).then_some(wanted)
    }

    /// Of the groups that can be hit now, returns one that lacks takeovers, or else the one that has had the least time.
    pub(super) fn next_group(
        self,
        timeline: &Timeline,
        wanted: FaultKind,
        now: Duration,
    ) -> Option<(GroupId, FaultKind)> {
        let candidates = timeline.groups.iter().filter_map(|(id, group)| {
            let kind = self.fault_for(group, wanted, now)?;
            let can_wait = group.evidence() >= TAKEOVERS_MIN || group.misses >= PRIORITY_MISSES_MAX;
            let aim = Aim { group: id, kind, fraction: 0.0, since: now };
            (!group.is_leader() || aim.find(timeline, now).is_some()).then_some((
                (can_wait, group.attack_time),
                id,
                kind,
            ))
        });
        candidates.min_by_key(|(priority, ..)| *priority).map(|(_, id, kind)| (id, kind))
    }
}

pub(super) fn search_timeout(group: &Group) -> Duration {
    SEARCH_TIMEOUT * (1 + group.misses)
}

/// The search for one hold.
#[derive(Debug, Clone, Copy)]
pub(super) struct Aim {
    pub(super) group: GroupId,
    pub(super) kind: FaultKind,
    /// From 0 to 1: the moment within the hold.
    pub(super) fraction: f64,
    /// When the search began.
    pub(super) since: Duration,
}

impl Aim {
    /// Returns the hold to hit, and when.
    pub(super) fn find(self, timeline: &Timeline, now: Duration) -> Option<(&Hold, Duration)> {
        let (groups, group) = (&timeline.groups, timeline.groups.get(self.group));
        let (offset, overdue) = if let Some(typical) = group.job_time() {
            (Some(typical.mul_f64(self.fraction)), OVERDUE_MIN.max(2 * typical))
        } else {
            let takeovers = if self.kind.causes_takeover() { group.leader_takeovers.min(50) } else { 0 };
            (None, LONG_HOLD_AGE.mul_f64(LONG_HOLD_GROWTH.powi(takeovers as i32)))
        };
        let mut holds = timeline.open_holds().rev().map(|(hold, _)| hold).filter(|hold| {
            groups.are_same(hold.group, Some(self.group))
                && !(hold.is_shared && self.kind.causes_takeover())
                && timeline.is_holder_running(hold, now)
        });
        holds.find_map(|hold| {
            let due = offset.map(|offset| hold.started() + offset).filter(|due| *due >= self.since);
            Some((hold, due.or((now >= hold.started() + overdue).then_some(now))?))
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const fn at(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    #[test]
    fn expiry_is_used_where_it_fits_and_force_release_never_on_a_minimum_hold() {
        for (faults, wanted, [ttl, min_hold, lock_delay], expected) in [
            ("all", FORCE_RELEASE, [30, 0, 0], Some(FORCE_RELEASE)),
            ("all", FREEZE_HOLDER, [30, 0, 0], None),
            ("all", FREEZE_HOLDER, [10, 0, 0], Some(FREEZE_HOLDER)),
            ("freeze-holder", FREEZE_HOLDER, [30, 0, 0], Some(FREEZE_HOLDER)),
            ("all", FORCE_RELEASE, [30, 1, 0], Some(FREEZE_HOLDER)),
            ("force-release", FORCE_RELEASE, [2, 1, 0], None),
            ("all", FORCE_RELEASE, [2, 300, 0], None),
            ("all", FORCE_RELEASE, [2, 0, 60], None),
        ] {
            let mut group = Group::default();
            group.has_writers = true;
            (group.ttl, group.min_hold, group.lock_delay) = (at(ttl), at(min_hold), at(lock_delay));
            let budget = Budget { faults: &FaultSet::parse(faults).unwrap(), start: at(100), duration: at(60) };
            assert_eq!(budget.fault_for(&group, wanted, at(101)), expected, "{faults} {group:?}");
        }
    }

    #[test]
    fn lock_that_is_never_released_gets_its_turn_at_growing_ages() {
        let mut timeline = Timeline::with_running_copies(1);
        timeline.grant(0, 1, "busy", 1);
        timeline.log(10, "released", json!({ "token": 1 }));
        timeline.grant(0, 1, "leader", 2);
        let [busy, leader] = [1, 2].map(|token| timeline.holds[&token].group.unwrap());
        let budget = Budget { faults: &FaultSet::parse("all").unwrap(), start: at(0), duration: at(60) };
        let next = |timeline: &Timeline, now| budget.next_group(timeline, FORCE_RELEASE, at(now)).unwrap().0;
        timeline.groups.get_mut(busy).attack_time = at(1);
        assert_eq!([0, 1].map(|now| next(&timeline, now)), [busy, leader]);
        timeline.groups.get_mut(leader).leader_takeovers = 5;
        assert_eq!([1, 2].map(|now| next(&timeline, now)), [busy, leader]);
        // A rare release does not make it a lock for short jobs, which would be overdue after a second.
        let group = timeline.groups.get_mut(leader);
        group.record_hold_time(Duration::from_millis(10));
        (group.released_time, group.taken_over_time) = (Duration::from_millis(10), at(3));
        assert_eq!([1, 2].map(|now| next(&timeline, now)), [busy, leader]);
    }
}
