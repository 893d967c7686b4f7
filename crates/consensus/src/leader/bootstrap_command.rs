//! What a new cluster begins with.
//!
//! Resources that are guarded by fencing tokens outlive the cluster that made the tokens. A cluster that is founded in
//! its place, with empty folders, has to go on above them. The wall clock tells it where that is. A backup tells it,
//! too: the clock may have been ahead when the lost cluster was founded, and may have been set right since.
//!
//! A restore begins on one node, with one clock. So its counters start at a lower bound that needs no clock, and are
//! raised to the current time when the cluster opens: by then all nodes have joined, and nothing has been granted.

use std::sync::Arc;
use std::time::Duration;

use leasehold_state_machine::{COUNTERS_RAISED_MAX, ClusterId, Found, LEVEL_COUNTERS, Limits, Operation, Refound};

use crate::apply::published::PublishedState;
use crate::options::Anew;
use crate::storage::backup::Backup;
use crate::transport::peer_clocks::PeerClocks;
use crate::types::clock::BUILT_AFTER;

/// How many tokens, and as many leases, one second of the wall clock is worth. No cluster makes more, because it takes
/// longer than that to apply a grant. So a cluster starts above everything that an earlier one gave out, however soon
/// it is founded after that.
const PER_SECOND: u128 = 1 << 20;

/// A backup's timestamp is rounded down to this.
const BACKUP_TIME_STEP: Duration = Duration::from_secs(1);

/// The clock is too wrong to tell where counters start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ClockBehind {
    #[error(
        "this node's clock is wrong: it is {days} days behind the date of this build. Fencing tokens are seeded from \
         the clock, so the cluster cannot be bootstrapped until the clock is corrected: check `date` and NTP"
    )]
    Build { days: u64 },
    #[error(
        "this node's clock is {seconds} s behind the backup's timestamp: either this clock is wrong, or the backup's \
         timestamp is. Fencing tokens would go backwards, so the restore cannot start until the clock is past that \
         timestamp: check `date` and NTP"
    )]
    Backup { seconds: u64 },
}

/// What this node founds a cluster with, if that is its task.
#[derive(Clone)]
pub(crate) struct Founding {
    anew: Option<Arc<Anew>>,
    drift_max_ppm: u32,
}

impl Founding {
    pub(crate) fn new(anew: Option<Anew>, drift_max_ppm: u32) -> Self {
        Self { anew: anew.map(Arc::new), drift_max_ppm }
    }

    /// The first token and the first lease of a cluster that is founded at this time, since 1970.
    pub(crate) fn counter_start(&self, unix: Duration) -> Result<u64, ClockBehind> {
        let start = counter_start(unix)?;
        let Some(backup) = self.anew.as_ref().and_then(|anew| anew.backup.as_ref()) else { return Ok(start) };
        let made = Duration::from_secs(backup.time);
        let Some(since) = unix.checked_sub(made) else {
            return Err(ClockBehind::Backup { seconds: (made - unix).as_secs().max(1) });
        };
        // The lost cluster may have gone on after the backup. The time of that has no fractions.
        Ok(start.max(backup.next_number.saturating_add(numbers_in(since + BACKUP_TIME_STEP))))
    }

    /// The command that founds the cluster. `level` is the highest that all its first members support.
    pub(crate) fn operation(&self, cluster: ClusterId, unix: Duration, level: u32) -> Result<Operation, ClockBehind> {
        let counter_start = self.counter_start(unix)?;
        let Some(anew) = &self.anew else {
            return Ok(Operation::Found(Found { cluster, counter_start, limits: Limits::default(), level }));
        };
        let backup = anew.backup.as_ref();
        let counter_start = provisional_start(backup).filter(|_| level >= LEVEL_COUNTERS).unwrap_or(counter_start);
        let limits = backup.map(|backup| backup.limits.clone()).unwrap_or_default();
        let quiet = anew.quiet.unwrap_or_else(|| {
            let ttl_max = backup.map_or(Duration::from_millis(limits.ttl_ms_max), |backup| backup.ttl_max());
            // As long as a lease can last (RULES.md, M40).
            ttl_max + ttl_max * (2 * self.drift_max_ppm) / 1_000_000
        });
        Ok(Operation::Refound(Refound {
            found: Found { cluster, counter_start, limits, level },
            own_limits: backup.map(|backup| backup.own_limits.clone()).unwrap_or_default(),
            quiet_ms: u64::try_from(quiet.as_millis()).unwrap_or(u64::MAX),
            replaced: backup.map(|backup| backup.lost()).unwrap_or_default(),
            access: backup.map(|backup| backup.access.clone()).unwrap_or_default(),
            access_required: backup.is_some_and(|backup| backup.access_required),
        }))
    }
}

/// Where the counters of a restored cluster can stay until [`opening_counter`] applies. None if the backup's tokens
/// were ahead of its timestamp: the leader that opens the cluster may not have the backup, and so not that offset.
fn provisional_start(backup: Option<&Backup>) -> Option<u64> {
    let Some(backup) = backup else { return Some(numbers_in(BUILT_AFTER)) };
    let bound = numbers_in(Duration::from_secs(backup.time) + BACKUP_TIME_STEP);
    (backup.next_number <= bound).then_some(bound)
}

/// The lowest token and lease number with which a restored cluster may open.
pub(crate) fn opening_counter(published: &PublishedState, clocks: &PeerClocks) -> u64 {
    let known = time_of(published.state.read().next_number());
    let present = clocks.present(known).unwrap_or_else(|| published.clock.unix());
    // `provisional_start` allows the lost cluster's tokens to be this far ahead.
    numbers_in(present + BACKUP_TIME_STEP).min(COUNTERS_RAISED_MAX)
}

/// Where a cluster starts that knows nothing of an earlier one.
fn counter_start(unix: Duration) -> Result<u64, ClockBehind> {
    const DAY: u64 = 24 * 60 * 60;
    if unix < BUILT_AFTER {
        return Err(ClockBehind::Build { days: (BUILT_AFTER - unix).as_secs().div_ceil(DAY) });
    }
    Ok(numbers_in(unix))
}

/// More tokens than a cluster gives out in this time.
pub(super) fn numbers_in(time: Duration) -> u64 {
    u64::try_from(time.as_nanos() * PER_SECOND / Duration::from_secs(1).as_nanos()).unwrap_or(u64::MAX)
}

/// The time that has as many numbers.
pub(super) fn time_of(numbers: u64) -> Duration {
    let nanos = u128::from(numbers) * Duration::from_secs(1).as_nanos() / PER_SECOND;
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_that_are_founded_one_after_the_other_share_no_number() {
        let second = BUILT_AFTER.as_secs() + 7;
        let at = |nanos| counter_start(Duration::new(second, nanos)).unwrap();
        assert_eq!(at(0), second << 20, "where clusters of earlier builds started in that second");
        // A node that is killed and started again needs longer than a millisecond.
        assert!(at(1_000_000) >= at(0) + 1_000 && at(999_999_999) > at(998_999_999));
        assert!(at(999_999_999) < (second + 1) << 20, "not above a cluster that is founded in the next one");
        let (told, real) = (time_of(at(999_999_999)), Duration::new(second, 999_999_999));
        assert!(told <= real && real - told < Duration::from_micros(1), "{told:?}");
    }

    #[test]
    fn numbers_fit_json_for_two_centuries() {
        const YEAR: u64 = 366 * 24 * 60 * 60;
        assert!(counter_start(BUILT_AFTER + Duration::from_secs(200 * YEAR)).unwrap() < 1 << 53);
    }

    #[test]
    fn a_clock_that_is_behind_the_build_is_refused_with_the_way_out() {
        for unix in [Duration::ZERO, BUILT_AFTER - Duration::from_nanos(1)] {
            let told = counter_start(unix).unwrap_err().to_string();
            assert!(told.contains("days behind the date of this build") && told.contains("`date`"), "{told}");
        }
        assert_eq!(counter_start(Duration::ZERO), Err(ClockBehind::Build { days: 20_557 }));
    }

    /// The clock that the lost cluster was founded by was ahead.
    #[test]
    fn tokens_rise_above_a_backup_by_the_time_since_then() {
        let (time, next_number) = (BUILT_AFTER.as_secs() + 100, (BUILT_AFTER.as_secs() + 5_000) << 20);
        let backup = Backup { time, next_number, ..backup() };
        let anew = Anew { backup: Some(backup), quiet: None };
        let founding = Founding { anew: Some(Arc::new(anew)), drift_max_ppm: 1_000 };
        let at = |second| founding.counter_start(Duration::from_secs(second));
        assert_eq!(at(time), Ok(next_number + (1 << 20)));
        assert_eq!(at(time + 9), Ok(next_number + (10 << 20)));
        let told = at(time - 3).unwrap_err();
        assert_eq!(told, ClockBehind::Backup { seconds: 3 });
        assert!(told.to_string().contains("3 s behind the backup's timestamp"), "{told}");
        let Ok(Operation::Refound(refound)) = founding.operation(ClusterId(5), Duration::from_secs(time), 3) else {
            panic!("it takes the place of a lost cluster")
        };
        assert_eq!(refound.quiet_ms, 86_400_000 + 172_800, "a day, and what clocks may drift");
        let Ok(Operation::Refound(ahead)) = founding.operation(ClusterId(5), Duration::from_secs(time + 9), 4) else {
            panic!("not a restore")
        };
        assert_eq!(ahead.found.counter_start, next_number + (10 << 20), "the offset is not left to the opening");
        assert_eq!((refound.found.limits.leases_max, refound.replaced.len()), (7, 1));
    }

    fn backup() -> Backup {
        let limits = Limits { leases_max: 7, ..Limits::default() };
        Backup {
            cluster: ClusterId(4),
            time: 0,
            level: 2,
            longest_lease_ms: 0,
            next_number: 0,
            members: Default::default(),
            other_addresses: Vec::new(),
            limits,
            own_limits: Default::default(),
            replaced: Vec::new(),
            access: Vec::new(),
            access_required: false,
        }
    }
}
