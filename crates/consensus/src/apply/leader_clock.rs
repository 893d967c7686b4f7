//! The clock that a leader writes into the log (RULES.md, M44 to M47).

use std::time::Duration;

use leasehold_state_machine::{LOG_TIME_STEP_MS_MAX, LeaderStamp, LogTime};

const MICROS_PER_MS: u64 = 1_000;
const STEP_MICROS_MAX: u64 = LOG_TIME_STEP_MS_MAX * MICROS_PER_MS;
/// How long the clock goes on without word from a quorum. After that it stands until there is some. So an outage counts
/// against holders for this long at most.
///
/// The proposer asks for word after 250 ms, and a disk may take as long to sync the entry that it writes for that. If
/// the clock stood meanwhile, leases would last longer than they should.
pub(crate) const QUORUM_SILENCE_MAX: Duration = Duration::from_millis(500);

/// Log time as the present leader counts it, in µs.
///
/// The clock starts once the leader has applied an entry of its own leader id: at the applied `now`, and as much later
/// as [`super::unwritten_time`] says. It runs on the monotonic clock at rate `1 − drift_max` while a quorum follows this
/// leader. It is never ahead of the applied `now` by more than `max_step`.
///
/// All other time is dropped and never caught up, so that an outage is not counted against holders. To catch up would
/// end a lease early that was given while the clock stood.
#[derive(Debug)]
pub(crate) struct LeaderClock {
    drift_max_ppm: u32,
    running: Option<RunningClock>,
    /// The time that was dropped so far while something could have ended, for the metric.
    dropped: Duration,
}

#[derive(Debug)]
struct RunningClock {
    leader: LeaderStamp,
    /// The clock showed this many µs of log time …
    base_micros: u64,
    /// … at this real time; it is computed from there, so that reading it often costs no rounding.
    base_at: Duration,
    /// Real time at which a quorum was last known to follow.
    last_quorum_at: Duration,
}

impl LeaderClock {
    pub(crate) fn new(drift_max_ppm: u32) -> Self {
        assert!(drift_max_ppm < 1_000_000, "a clock must run forward");
        Self { drift_max_ppm, running: None, dropped: Duration::ZERO }
    }

    /// The leader id that the clock runs under.
    pub(crate) fn leader(&self) -> Option<LeaderStamp> {
        self.running.as_ref().map(|running| running.leader)
    }

    /// Starts the clock when the leader has applied its first entry: at the applied `now`, after which log time went on
    /// for `unwritten`. Does nothing if the clock already runs for this leader id.
    pub(crate) fn start(&mut self, leader: LeaderStamp, applied: LogTime, unwritten: Duration, real_time: Duration) {
        if self.leader() != Some(leader) {
            let base_micros = (applied.0 * MICROS_PER_MS).saturating_add(self.to_log_micros(unwritten));
            self.running = Some(RunningClock { leader, base_micros, base_at: real_time, last_quorum_at: real_time });
        }
    }

    /// The µs of log time in a span of real time.
    fn to_log_micros(&self, elapsed: Duration) -> u64 {
        let micros = elapsed.as_micros() * u128::from(1_000_000 - self.drift_max_ppm) / 1_000_000;
        u64::try_from(micros).unwrap_or(u64::MAX)
    }

    /// Stops the clock: this node does not lead any more.
    pub(crate) fn stop(&mut self) {
        self.running = None;
    }

    /// Notes that a quorum follows this leader at this real time. The clock goes on from where it stands. If an entry
    /// tells so, call this before the entry moves the applied `now` on.
    pub(crate) fn record_quorum_contact(&mut self, applied: LogTime, real_time: Duration, has_deadlines: bool) {
        // Before `now` moves on. Otherwise the clock would catch up, in steps, what had been held up.
        self.advance(applied, real_time, has_deadlines);
        let Some(running) = self.running.as_mut() else { return };
        let stalled_for = real_time.saturating_sub(running.last_quorum_at + QUORUM_SILENCE_MAX);
        running.base_at += stalled_for;
        running.last_quorum_at = real_time.max(running.last_quorum_at);
        if has_deadlines {
            self.dropped += stalled_for;
        }
    }

    /// The clock's reading at real time `real`, in µs of log time, held down to `applied + max_step`. Unless something
    /// is `pending`, what is dropped does not count: the log of an idle cluster stands still.
    fn advance(&mut self, applied: LogTime, real_time: Duration, has_deadlines: bool) -> Option<u64> {
        let running = self.running.as_ref()?;
        let real_time = real_time.min(running.last_quorum_at + QUORUM_SILENCE_MAX);
        let reading = running.base_micros.saturating_add(self.to_log_micros(real_time.saturating_sub(running.base_at)));
        let bound = (applied.0 * MICROS_PER_MS).saturating_add(STEP_MICROS_MAX);
        if reading <= bound {
            return Some(reading);
        }
        if has_deadlines {
            self.dropped += Duration::from_micros(reading - bound);
        }
        let running = self.running.as_mut()?;
        running.base_micros = bound;
        running.base_at = real_time;
        Some(bound)
    }

    /// The log time to write into an entry, rounded down, and the leader id that it is stamped under.
    pub(crate) fn stamp(
        &mut self,
        applied: LogTime,
        real_time: Duration,
        has_deadlines: bool,
    ) -> Option<(LogTime, LeaderStamp)> {
        let micros = self.advance(applied, real_time, has_deadlines)?;
        Some((LogTime(micros / MICROS_PER_MS), self.leader()?))
    }

    /// The real time until a stamp is later than `deadline`, so that what ends there is due. None while the clock does
    /// not run.
    pub(crate) fn time_until_past(&self, deadline: LogTime, real_time: Duration) -> Option<Duration> {
        let running = self.running.as_ref()?;
        let target = deadline.0.saturating_add(1).saturating_mul(MICROS_PER_MS);
        let log_micros = target.saturating_sub(running.base_micros);
        let real_micros = u128::from(log_micros) * 1_000_000 / u128::from(1_000_000 - self.drift_max_ppm) + 1;
        let at = running.base_at + Duration::from_micros(u64::try_from(real_micros).unwrap_or(u64::MAX));
        Some(at.saturating_sub(real_time))
    }

    /// The time that was dropped since the process started, while something was pending.
    pub(crate) fn dropped(&self) -> Duration {
        self.dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEADER: LeaderStamp = LeaderStamp { term: 3, node: 1 };

    fn clock() -> LeaderClock {
        let mut clock = LeaderClock::new(1_000);
        clock.start(LEADER, LogTime(5_000), Duration::ZERO, Duration::from_secs(100));
        clock
    }

    #[test]
    fn starts_at_applied_time_and_runs_slower_by_the_drift_bound() {
        let mut clock = clock();
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_secs(100), true), Some((LogTime(5_000), LEADER)));
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_millis(100_500), true), Some((LogTime(5_499), LEADER)));
    }

    #[test]
    fn stamp_is_at_most_one_step_ahead_and_excess_is_dropped() {
        let mut clock = clock();
        // Entries are taken all the time, and what they tell is applied late.
        for ms in (0..=30_000).step_by(250) {
            clock.record_quorum_contact(LogTime(5_000), Duration::from_millis(100_000 + ms), true);
        }
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_secs(130), true), Some((LogTime(6_000), LEADER)));
        assert!(clock.dropped() > Duration::from_secs(28));
        // The entry is applied at once; nothing of the 29 s comes back.
        assert_eq!(clock.stamp(LogTime(6_000), Duration::from_millis(130_010), true), Some((LogTime(6_009), LEADER)));
    }

    #[test]
    fn dropped_time_is_not_counted_without_pending_deadlines() {
        let mut clock = clock();
        clock.record_quorum_contact(LogTime(5_000), Duration::from_secs(130), false);
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_secs(130), false), Some((LogTime(5_499), LEADER)));
        assert_eq!(clock.dropped(), Duration::ZERO);
    }

    /// Its stamp at this time, and the next one, 50 ms after a quorum has taken that.
    fn stamps_across_outage(stamped_at_ms: &[u64], recovered_at_ms: u64) -> (LogTime, LogTime) {
        let mut clock = clock();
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
        // However many entries it writes meanwhile, and however long it takes.
        for (stamped_at_ms, recovered_at_ms) in
            [(&[100][..], 30_000), (&[250, 500, 750, 1_000, 4_000], 4_001), (&[700], 701)]
        {
            let (last, next) = stamps_across_outage(stamped_at_ms, recovered_at_ms);
            assert!(last <= LogTime(5_500) && next <= LogTime(5_550), "{stamped_at_ms:?}: {last}, then {next}");
            assert!(next >= LogTime(5_548), "it goes on from there: {next}");
        }
    }

    /// A disk that takes 400 ms for each sync; many entries go with one.
    #[test]
    fn slow_disk_does_not_slow_clock() {
        let mut clock = clock();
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
        assert_eq!(clock.dropped(), Duration::ZERO);
        let (stamp, _) = clock.stamp(applied, Duration::from_secs(160), true).unwrap();
        assert!((64_930..=64_950).contains(&stamp.0), "{stamp}");
    }

    /// A lease that is given while the clock stands lasts in full.
    #[test]
    fn log_time_never_advances_faster_than_real_time() {
        let mut clock = clock();
        let mut applied = LogTime(5_000);
        let mut stamps: Vec<(u64, u64)> = Vec::new();
        // Silences of all lengths, one after the other.
        let mut last_contact_ms = 0;
        for ms in (0..40_000_u64).step_by(50) {
            let real_time = Duration::from_millis(100_000 + ms);
            if ms - last_contact_ms >= ms / 10 {
                clock.record_quorum_contact(applied, real_time, true);
                applied = LogTime(stamps.last().map_or(applied.0, |(_, stamp)| *stamp));
                last_contact_ms = ms;
            }
            let (stamp, _) = clock.stamp(applied, real_time, true).unwrap();
            assert!(stamp >= applied, "it went back from {applied} to {stamp}");
            for (then, before) in &stamps {
                assert!(stamp.0 <= before + (ms - then) + 1, "{before} at {then} ms, {stamp} at {ms} ms");
            }
            stamps.push((ms, stamp.0));
        }
    }

    #[test]
    fn frequent_reads_lose_no_time_to_rounding() {
        let mut clock = clock();
        for micros in 0..200_000_u64 {
            clock.stamp(LogTime(5_000), Duration::from_micros(100_000_000 + micros), true);
        }
        let (stamp, _) = clock.stamp(LogTime(5_000), Duration::from_millis(100_200), true).unwrap();
        assert!((5_198..=5_200).contains(&stamp.0), "{stamp}");
    }

    #[test]
    fn stamp_after_time_until_past_exceeds_deadline() {
        let mut clock = clock();
        let start = Duration::from_secs(100);
        let wait = clock.time_until_past(LogTime(5_400), start).unwrap();
        let (stamp, _) = clock.stamp(LogTime(5_000), start + wait, true).unwrap();
        assert_eq!(stamp, LogTime(5_401));
        let (before, _) =
            self::clock().stamp(LogTime(5_000), start + wait - Duration::from_micros(1_100), true).unwrap();
        assert!(before <= LogTime(5_400));
    }

    #[test]
    fn start_resets_clock_only_for_new_leader_id() {
        let mut clock = clock();
        clock.start(LEADER, LogTime(9_000), Duration::ZERO, Duration::from_secs(101));
        assert_eq!(clock.stamp(LogTime(5_000), Duration::from_secs(100), true).unwrap().0, LogTime(5_000));
        let next = LeaderStamp { term: 4, node: 1 };
        clock.start(next, LogTime(9_000), Duration::ZERO, Duration::from_secs(101));
        assert_eq!(clock.stamp(LogTime(9_000), Duration::from_secs(101), true), Some((LogTime(9_000), next)));
    }
}
