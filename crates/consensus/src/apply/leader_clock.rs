//! The clock from which a leader timestamps log entries (RULES.md, M44 to M47).

use std::time::Duration;

use leasehold_state_machine::{LOG_TIME_STEP_MS_MAX, LeaderStamp, LogTime};

const MICROS_PER_MS: u64 = 1_000;
const STEP_MICROS_MAX: u64 = LOG_TIME_STEP_MS_MAX * MICROS_PER_MS;
/// How long the clock keeps running without contact with a quorum. It then stalls until the next contact, so an outage
/// costs holders at most this much of their TTL.
///
/// The value allows 250 ms until the proposer writes an entry to renew the contact, plus 250 ms to sync that entry.
/// With less, the clock would stall in a healthy cluster, and leases would last longer than they should.
pub(crate) const QUORUM_SILENCE_MAX: Duration = Duration::from_millis(500);

/// The current leader's log time, in µs.
///
/// The clock starts once the leader has applied an entry with its own leader id. Its initial value is the applied log
/// time plus the time tracked by [`super::unlogged_time`]. While the leader has a quorum, it advances with the
/// monotonic clock, slowed by `drift_max_ppm`. It is never more than `LOG_TIME_STEP_MS_MAX` ahead of the applied log
/// time.
///
/// Time that passes without a quorum or beyond that cap is dropped permanently, so that an outage does not count
/// against holders. Catching up would expire a lease early if it was granted while the clock was stalled.
#[derive(Debug)]
pub(crate) struct LeaderClock {
    drift_max_ppm: u32,
    running_clock: Option<RunningClock>,
    /// Total time that the clock has dropped while any deadline, such as a lease expiry, was pending. Exported as a
    /// metric.
    dropped_time: Duration,
}

#[derive(Debug)]
struct RunningClock {
    leader: LeaderStamp,
    /// Log time at `base_real_time`, in µs.
    base_micros: u64,
    /// The real time that readings are computed from. A fixed base keeps frequent reads from accumulating rounding
    /// errors.
    base_real_time: Duration,
    /// Real time of the last contact with a quorum.
    last_quorum_contact: Duration,
}

impl LeaderClock {
    pub(crate) fn new(drift_max_ppm: u32) -> Self {
        assert!(drift_max_ppm < 1_000_000, "a clock must run forward");
        Self { drift_max_ppm, running_clock: None, dropped_time: Duration::ZERO }
    }

    /// Returns the leader id that the clock is running for.
    pub(crate) fn leader(&self) -> Option<LeaderStamp> {
        self.running_clock.as_ref().map(|running| running.leader)
    }

    /// Starts the clock at log time `applied` plus `unlogged`, the time that has passed since the previous entry.
    /// Called once the leader has applied its first entry. Does nothing if the clock is already running for this leader
    /// id.
    pub(crate) fn start(&mut self, leader: LeaderStamp, applied: LogTime, unlogged: Duration, real_time: Duration) {
        if self.leader() != Some(leader) {
            let base_micros = (applied.0 * MICROS_PER_MS).saturating_add(self.to_log_micros(unlogged));
            self.running_clock =
                Some(RunningClock { leader, base_micros, base_real_time: real_time, last_quorum_contact: real_time });
        }
    }

    /// Converts elapsed real time to log time, allowing for the maximum drift.
    fn to_log_micros(&self, elapsed: Duration) -> u64 {
        let micros = elapsed.as_micros() * u128::from(1_000_000 - self.drift_max_ppm) / 1_000_000;
        u64::try_from(micros).unwrap_or(u64::MAX)
    }

    /// Stops the clock when this node loses leadership.
    pub(crate) fn stop(&mut self) {
        self.running_clock = None;
    }

    /// Records contact with a quorum at `real_time`. A stalled clock resumes from its current reading. If the contact
    /// is shown by a committed entry, call this before the entry advances the applied log time.
    pub(crate) fn record_quorum_contact(&mut self, applied: LogTime, real_time: Duration, has_deadlines: bool) {
        // Apply the cap while `applied` still has its old value. Otherwise the clock would make up the dropped time,
        // one step with each entry.
        self.advance(applied, real_time, has_deadlines);
        let Some(running) = self.running_clock.as_mut() else { return };
        let stalled_for = real_time.saturating_sub(running.last_quorum_contact + QUORUM_SILENCE_MAX);
        running.base_real_time += stalled_for;
        running.last_quorum_contact = real_time.max(running.last_quorum_contact);
        if has_deadlines {
            self.dropped_time += stalled_for;
        }
    }

    /// Returns the reading at `real_time` in µs of log time, capped at `LOG_TIME_STEP_MS_MAX` after `applied`. The
    /// excess is added to `dropped_time` only if `has_deadlines` is set, because log time normally does not advance in
    /// an idle cluster.
    fn advance(&mut self, applied: LogTime, real_time: Duration, has_deadlines: bool) -> Option<u64> {
        let running = self.running_clock.as_ref()?;
        debug_assert!(
            running.base_real_time <= running.last_quorum_contact + QUORUM_SILENCE_MAX,
            "the base is not in a stall"
        );
        let real_time = real_time.min(running.last_quorum_contact + QUORUM_SILENCE_MAX);
        let reading =
            running.base_micros.saturating_add(self.to_log_micros(real_time.saturating_sub(running.base_real_time)));
        let bound = (applied.0 * MICROS_PER_MS).saturating_add(STEP_MICROS_MAX);
        if reading <= bound {
            return Some(reading);
        }
        if has_deadlines {
            self.dropped_time += Duration::from_micros(reading - bound);
        }
        let running = self.running_clock.as_mut()?;
        running.base_micros = bound;
        running.base_real_time = real_time;
        Some(bound)
    }

    /// Returns the log time for a new entry, rounded down, and the leader id to stamp it with.
    pub(crate) fn stamp(
        &mut self,
        applied: LogTime,
        real_time: Duration,
        has_deadlines: bool,
    ) -> Option<(LogTime, LeaderStamp)> {
        let micros = self.advance(applied, real_time, has_deadlines)?;
        Some((LogTime(micros / MICROS_PER_MS), self.leader()?))
    }

    /// Returns the real time until a new entry's timestamp would be later than `deadline`, or `None` if the clock is
    /// not running.
    pub(crate) fn time_until_deadline(&self, deadline: LogTime, real_time: Duration) -> Option<Duration> {
        let running = self.running_clock.as_ref()?;
        let target = deadline.0.saturating_add(1).saturating_mul(MICROS_PER_MS);
        let log_micros = target.saturating_sub(running.base_micros);
        let real_micros = u128::from(log_micros) * 1_000_000 / u128::from(1_000_000 - self.drift_max_ppm) + 1;
        let at = running.base_real_time + Duration::from_micros(u64::try_from(real_micros).unwrap_or(u64::MAX));
        Some(at.saturating_sub(real_time))
    }

    /// Returns the total time dropped while deadlines were pending, since the process started.
    pub(crate) fn dropped_time(&self) -> Duration {
        self.dropped_time
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: LeaderStamp = LeaderStamp { term: 3, node: 1 };

    fn started_clock() -> LeaderClock {
        let mut clock = LeaderClock::new(1_000);
        clock.start(LEADER, LogTime(5_000), Duration::ZERO, Duration::from_secs(100));
        clock
    }

    #[test]
    fn starts_at_applied_time_and_runs_slower_by_the_drift_bound() {
        let mut clock = started_clock();
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_secs(100), true), Some((LogTime(5_000), LEADER)));
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_millis(100_500), true), Some((LogTime(5_499), LEADER)));
    }

    #[test]
    fn stamp_is_at_most_one_step_ahead_and_excess_is_dropped() {
        let mut clock = started_clock();
        // The leader stays in contact with a quorum, but the applied time lags.
        for ms in (0..=30_000).step_by(250) {
            clock.record_quorum_contact(LogTime(5_000), Duration::from_millis(100_000 + ms), true);
        }
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_secs(130), true), Some((LogTime(6_000), LEADER)));
        assert!(clock.dropped_time() > Duration::from_secs(28));
        // Once the entry is applied, the dropped 29 s are not recovered.
        assert_eq!(clock.stamp(LogTime(6_000), Duration::from_millis(130_010), true), Some((LogTime(6_009), LEADER)));
    }

    #[test]
    fn dropped_time_is_not_counted_without_pending_deadlines() {
        let mut clock = started_clock();
        clock.record_quorum_contact(LogTime(5_000), Duration::from_secs(130), false);
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_secs(130), false), Some((LogTime(5_499), LEADER)));
        assert_eq!(clock.dropped_time(), Duration::ZERO);
    }

    /// Stamps an entry at each of `stamped_at_ms` and commits them all at `recovered_at_ms`. Returns the last of these
    /// stamps and a new one taken 50 ms after the recovery.
    fn stamps_across_outage(stamped_at_ms: &[u64], recovered_at_ms: u64) -> (LogTime, LogTime) {
        let mut clock = started_clock();
        let at = |ms| Duration::from_millis(100_000 + ms);
        let stamps: Vec<LogTime> =
            stamped_at_ms.iter().map(|ms| clock.stamp(LogTime(5_000), at(*ms), true).unwrap().0).collect();
        let mut applied = LogTime(5_000);
        for stamp in stamps {
            clock.record_quorum_contact(applied, at(recovered_at_ms), true);
            applied = stamp;
        }
        (applied, clock.stamp(applied, at(recovered_at_ms + 50), true).unwrap().0)
    }

    #[test]
    fn quorum_outage_advances_clock_by_at_most_500_ms() {
        // The bound holds regardless of the length of the outage and the number of entries written during it.
        for (stamped_at_ms, recovered_at_ms) in
            [(&[100][..], 30_000), (&[250, 500, 750, 1_000, 4_000], 4_001), (&[700], 701)]
        {
            let (last, next) = stamps_across_outage(stamped_at_ms, recovered_at_ms);
            assert!(last <= LogTime(5_500) && next <= LogTime(5_550), "{stamped_at_ms:?}: {last}, then {next}");
            assert!(next >= LogTime(5_548), "log time should resume: {next}");
        }
    }

    /// Each sync takes 400 ms and covers many entries.
    #[test]
    fn slow_disk_does_not_slow_clock() {
        let mut clock = started_clock();
        let (mut applied, mut in_flight) = (LogTime(5_000), LogTime(5_000));
        for ms in (0..60_000).step_by(10) {
            let real_time = Duration::from_millis(100_000 + ms);
            if ms % 400 == 0 {
                clock.record_quorum_contact(applied, real_time, true);
                applied = in_flight;
                in_flight = clock.stamp(applied, real_time, true).unwrap().0;
            }
            clock.stamp(applied, real_time, true);
        }
        assert_eq!(clock.dropped_time(), Duration::ZERO);
        let (stamp, _) = clock.stamp(applied, Duration::from_secs(160), true).unwrap();
        assert!((64_930..=64_950).contains(&stamp.0), "{stamp}");
    }

    /// A lease granted while the clock is stalled must still last for its full TTL.
    #[test]
    fn log_time_never_advances_faster_than_real_time() {
        let mut clock = started_clock();
        let mut applied = LogTime(5_000);
        let mut stamps: Vec<(u64, u64)> = Vec::new();
        // The gaps between quorum contacts get progressively longer.
        let mut last_contact_ms = 0;
        for ms in (0..40_000_u64).step_by(50) {
            let real_time = Duration::from_millis(100_000 + ms);
            if ms - last_contact_ms >= ms / 10 {
                clock.record_quorum_contact(applied, real_time, true);
                applied = LogTime(stamps.last().map_or(applied.0, |(_, stamp)| *stamp));
                last_contact_ms = ms;
            }
            let (stamp, _) = clock.stamp(applied, real_time, true).unwrap();
            assert!(stamp >= applied, "time went back from {applied} to {stamp}");
            for (then, before) in &stamps {
                assert!(stamp.0 <= before + (ms - then) + 1, "{before} at {then} ms, {stamp} at {ms} ms");
            }
            stamps.push((ms, stamp.0));
        }
    }

    #[test]
    fn frequent_reads_lose_no_time_to_rounding() {
        let mut clock = started_clock();
        for micros in 0..200_000_u64 {
            clock.stamp(LogTime(5_000), Duration::from_micros(100_000_000 + micros), true);
        }
        let (stamp, _) = clock.stamp(LogTime(5_000), Duration::from_millis(100_200), true).unwrap();
        assert!((5_198..=5_200).contains(&stamp.0), "{stamp}");
    }

    #[test]
    fn stamp_after_time_until_past_exceeds_deadline() {
        let mut clock = started_clock();
        let start = Duration::from_secs(100);
        let wait = clock.time_until_deadline(LogTime(5_400), start).unwrap();
        let (stamp, _) = clock.stamp(LogTime(5_000), start + wait, true).unwrap();
        assert_eq!(stamp, LogTime(5_401));
        let (before, _) =
            self::started_clock().stamp(LogTime(5_000), start + wait - Duration::from_micros(1_100), true).unwrap();
        assert!(before <= LogTime(5_400));
    }

    #[test]
    fn start_resets_clock_only_for_new_leader_id() {
        let mut clock = started_clock();
        clock.start(LEADER, LogTime(9_000), Duration::ZERO, Duration::from_secs(101));
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_secs(100), true).unwrap().0, LogTime(5_000));
        let next = LeaderStamp { term: 4, node: 1 };
        clock.start(next, LogTime(9_000), Duration::ZERO, Duration::from_secs(101));
        assert_eq!(clock.stamp(LogTime(9_000), Duration::from_secs(101), true), Some((LogTime(9_000), next)));
    }
}
