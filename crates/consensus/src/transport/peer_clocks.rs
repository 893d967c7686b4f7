//! The current time according to the wall clocks of several nodes (RULES.md, M100).
//!
//! Fencing tokens and terms follow this time. If it is too late, they run ahead, and a later restore issues lower ones.
//! If it is too early, they repeat after a rollback. The median of three or more clocks is right despite one wrong
//! clock. Two clocks cannot show which is wrong, so the later one counts.
//!
//! Readings of peers are cached and advanced by this node's monotonic clock. An election therefore needs no extra round
//! trip, and the last reading of a leader that has just died is the third one.
//!
//! The monotonic clock misses the time during which a machine is suspended or is a snapshot. All cached readings are
//! then too early by the same amount, and would outvote a correct clock. The only symptom is that some clock steps
//! forward, so such a step invalidates the readings of all other peers until they are read again.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::types::clock::{Clock, EARLIEST_VALID_TIME};
use crate::types::{RaftId, node_number};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How far a clock may be ahead of the next one. Less would refuse the right clock if the other node is a virtual
/// machine that goes on from a snapshot, with the time of that.
const AHEAD_MAX: Duration = DAY.saturating_mul(30);
/// How far a clock may be ahead of what is known without other clocks. No cluster goes on for longer with one leader,
/// and none is off for longer.
const AHEAD_WITHOUT_PEERS_MAX: Duration = DAY.saturating_mul(3_650);
/// Readings that differ by at most this much agree. A reading is early by the time that its response took to arrive.
const TOLERANCE: Duration = Duration::from_secs(1);
/// How long a reading counts. At a drift of 0.1 %, its error stays within [`TOLERANCE`].
const READING_AGE_MAX: Duration = Duration::from_secs(600);
/// The longest wait for invalidated readings. The probe normally ends it after one round trip.
const REREAD_WAIT_MAX: Duration = Duration::from_secs(2);
/// The fewest readings whose median tolerates a wrong one.
const MEDIAN_READINGS_MIN: usize = 3;

/// The latest reading of each peer's wall clock.
#[derive(Debug)]
pub(crate) struct PeerClocks {
    clock: Clock,
    readings: Mutex<ClockReadings>,
    /// Wakes the probe.
    invalidated: Notify,
    updated: Notify,
}

#[derive(Debug, Default)]
struct ClockReadings {
    /// By node number, so that a machine counts once even if its data directory was replaced.
    peers: BTreeMap<u64, ClockReading>,
    /// The previous reading of this node's own clock, to detect a step.
    own: Option<ClockReading>,
    /// Whether the current disagreement of two clocks has been logged.
    is_reported: bool,
}

#[derive(Debug, Clone, Copy)]
struct ClockReading {
    unix: Duration,
    /// This node's monotonic time when the reading arrived.
    received_at: Duration,
    /// False once another clock has stepped forward.
    is_valid: bool,
    /// False once a probe has failed. Nothing waits for such a peer.
    is_reachable: bool,
}

impl PeerClocks {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, readings: Mutex::default(), invalidated: Notify::new(), updated: Notify::new() }
    }

    /// Records the clock in a response that has just arrived. Older builds report 0.
    pub(crate) fn record(&self, node: RaftId, unix_ms: u64) {
        if unix_ms == 0 {
            return;
        }
        let (mut readings, own) = self.lock();
        let reading = ClockReading { unix: Duration::from_millis(unix_ms), ..own };
        if reading.is_ahead_of(readings.peers.remove(&node_number(node)).unwrap_or(own)) {
            self.invalidate(&mut readings);
        }
        readings.peers.insert(node_number(node), reading);
        self.updated.notify_waiters();
    }

    /// Records that no new reading is to be expected from the matching node numbers.
    pub(crate) fn mark_unreachable(&self, matches: impl Fn(u64) -> bool) {
        let mut readings = self.readings.lock();
        readings.peers.iter_mut().filter(|(node, _)| matches(**node)).for_each(|(_, peer)| peer.is_reachable = false);
        self.updated.notify_waiters();
    }

    /// Returns when peers should be read again immediately.
    pub(crate) async fn invalidated(&self) {
        self.invalidated.notified().await;
    }

    /// Waits for invalidated readings if the result depends on them. Returns immediately unless a clock has just
    /// stepped forward.
    pub(crate) async fn wait_for_readings(&self) {
        let settled = async {
            loop {
                let updated = self.updated.notified();
                if !self.needs_reread() {
                    return;
                }
                updated.await;
            }
        };
        // After the timeout, the remaining readings decide.
        let _timed_out = tokio::time::timeout(REREAD_WAIT_MAX, settled).await;
    }

    /// The time since 1970 for tokens and terms, if a clock is credible. It is not much earlier than `known`, the time
    /// of the latest token or term. Call [`Self::settle`] first.
    pub(crate) fn estimate_now(&self, last_known: Duration) -> Option<Duration> {
        let (mut readings, own) = self.lock();
        let times = readings.times(own);
        let skew = times[times.len() - 1] - times[0];
        let is_undecidable = times.len() < MEDIAN_READINGS_MIN && skew > TOLERANCE && !readings.needs_reread(own);
        if !std::mem::replace(&mut readings.is_reported, is_undecidable) && is_undecidable {
            tracing::warn!(
                skew_s = skew.as_secs(),
                peer = readings.valid(own).next().map(|(node, _)| node),
                "this node's clock and its peer's clock disagree, and no third clock is available: fencing tokens and \
                 terms may follow the wrong one. Check `date` and NTP on both nodes"
            );
        }
        estimate(last_known, &times)
    }

    /// The time since 1970 for a bootstrap or a backup: the median, or this node's clock if there are too few readings.
    /// Call [`Self::settle`] first.
    pub(crate) fn median_or_own(&self) -> Duration {
        let has_median = {
            let (readings, own) = self.lock();
            readings.times(own).len() >= MEDIAN_READINGS_MIN
        };
        match self.estimate_now(EARLIEST_VALID_TIME) {
            Some(present) if has_median => present,
            Some(present) => present.min(self.clock.unix()),
            None => self.clock.unix(),
        }
    }

    fn needs_reread(&self) -> bool {
        let (readings, own) = self.lock();
        readings.needs_reread(own)
    }

    /// Also reads this node's clock, and handles a step of it.
    fn lock(&self) -> (MutexGuard<'_, ClockReadings>, ClockReading) {
        let mut readings = self.readings.lock();
        let own = ClockReading {
            unix: self.clock.unix(),
            received_at: self.clock.monotonic(),
            is_valid: true,
            is_reachable: true,
        };
        if readings.own.replace(own).is_some_and(|previous| own.is_ahead_of(previous)) {
            self.invalidate(&mut readings);
        }
        (readings, own)
    }

    fn invalidate(&self, readings: &mut ClockReadings) {
        readings.peers.values_mut().for_each(|peer| peer.is_valid = false);
        self.invalidated.notify_one();
    }
}

impl ClockReadings {
    /// The peers whose readings count, and their clocks at the time of `own`.
    fn valid(&self, own: ClockReading) -> impl Iterator<Item = (u64, Duration)> {
        let counts = move |peer: &ClockReading| peer.is_valid && own.received_at <= peer.received_at + READING_AGE_MAX;
        self.peers
            .iter()
            .filter(move |(_, peer)| counts(peer))
            .map(move |(node, peer)| (*node, peer.at(own.received_at)))
    }

    /// All clocks that count, in ascending order. Never empty.
    fn times(&self, own: ClockReading) -> Vec<Duration> {
        let mut times: Vec<Duration> = self.valid(own).map(|(_, time)| time).chain([own.unix]).collect();
        times.sort_unstable();
        times
    }

    fn needs_reread(&self, own: ClockReading) -> bool {
        let is_conclusive = match self.times(own)[..] {
            [_] => false,
            // The median of three lies between any two of them.
            [earlier, later] => later - earlier <= TOLERANCE,
            _ => true,
        };
        !is_conclusive && self.peers.values().any(|peer| !peer.is_valid && peer.is_reachable)
    }
}

impl ClockReading {
    fn at(self, monotonic: Duration) -> Duration {
        self.unix + monotonic.saturating_sub(self.received_at)
    }

    fn is_ahead_of(self, earlier: Self) -> bool {
        self.unix > earlier.at(self.received_at) + TOLERANCE
    }
}

/// This node's wall clock as peers receive it. Never 0, which stands for an older build.
pub(crate) fn unix_ms(clock: &Clock) -> u64 {
    u64::try_from(clock.unix().as_millis()).unwrap_or(u64::MAX).max(1)
}

/// The upper median of the ascending `times`, limited to the latest credible one.
fn estimate(last_known: Duration, times: &[Duration]) -> Option<Duration> {
    // Clocks that were reset to 1970 are certainly wrong, even if they are the majority.
    let possible = &times[times.partition_point(|time| *time < EARLIEST_VALID_TIME)..];
    let latest = latest_credible(last_known, times.to_vec())?;
    Some(possible.get(possible.len() / 2).map_or(latest, |median| latest.min(*median)))
}

/// The latest of these clocks that is not too far ahead of the one before it. One that is far behind what is known is
/// wrong, and says nothing about the others.
fn latest_credible(last_known: Duration, mut clocks: Vec<Duration>) -> Option<Duration> {
    clocks.retain(|clock| *clock + AHEAD_MAX >= last_known);
    clocks.sort_unstable();
    while let Some(latest) = clocks.pop() {
        let bound = clocks.last().map_or(last_known + AHEAD_WITHOUT_PEERS_MAX, |next| *next + AHEAD_MAX);
        if latest <= bound {
            return Some(latest);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::FutureExt as _;

    use super::*;
    use crate::types::clock::TimeSource;

    const YEAR: u32 = 365;

    /// Day 0 is in 1970. Other days count from the date of the build.
    fn time(day: u32) -> Duration {
        if day == 0 { Duration::ZERO } else { EARLIEST_VALID_TIME + DAY * day }
    }

    fn day(time: Duration) -> u32 {
        u32::try_from((time - EARLIEST_VALID_TIME).as_secs() / DAY.as_secs()).unwrap()
    }

    /// The latest token is from day 1000.
    fn estimated_day(days: &[u32]) -> Option<u32> {
        let mut times: Vec<Duration> = days.iter().copied().map(time).collect();
        times.sort_unstable();
        estimate(time(1_000), &times).map(day)
    }

    #[test]
    fn single_clock_years_ahead_is_ignored() {
        let wrong = 1_000 + 124 * YEAR;
        assert_eq!(estimated_day(&[wrong, 1_005]), Some(1_005));
        assert_eq!(estimated_day(&[1_005, wrong, 1_004]), Some(1_005));
        assert_eq!(estimated_day(&[1_005, wrong, 1_000 + 5 * YEAR]), Some(1_005));
        assert_eq!(estimated_day(&[wrong]), None, "a single node");
        assert_eq!(estimated_day(&[wrong, 0]), None, "the other one has lost its time");
    }

    #[test]
    fn lagging_clock_does_not_lower_estimate() {
        assert_eq!(estimated_day(&[1_005, 0]), Some(1_005), "it begins in 1970 after each start");
        assert_eq!(estimated_day(&[1_005, 990]), Some(1_005), "it is that of an old snapshot");
        assert_eq!(estimated_day(&[999]), Some(999), "the last leader had a clock that is a little ahead");
    }

    #[test]
    fn clocks_are_credible_after_years_of_downtime() {
        assert_eq!(estimated_day(&[1_000 + 3 * YEAR]), Some(1_000 + 3 * YEAR));
        assert_eq!(estimated_day(&[1_000 + 12 * YEAR, 1_000 + 12 * YEAR]), Some(1_000 + 12 * YEAR));
    }

    #[test]
    fn median_ignores_one_wrong_clock() {
        for wrong in [0, 900, 1_099, 1_101, 1_125, 9_000] {
            assert_eq!(estimated_day(&[1_100, 1_100, wrong]), Some(1_100), "{wrong}");
            assert_eq!(estimated_day(&[1_100, 1_100, 1_100, wrong]), Some(1_100), "{wrong}");
        }
        assert_eq!(estimated_day(&[1_100, 0, 0]), Some(1_100));
        assert_eq!(estimated_day(&[950, 950, 1_001]), Some(950), "the tokens are already ahead");
    }

    /// Monotonic and wall-clock time.
    struct ManualTime(Mutex<(Duration, Duration)>);

    impl TimeSource for ManualTime {
        fn monotonic(&self) -> Duration {
            self.0.lock().0
        }

        fn unix(&self) -> Duration {
            self.0.lock().1
        }
    }

    /// Node 1, whose clock shows day 1000.
    struct ClockFixture {
        time: Arc<ManualTime>,
        peers: PeerClocks,
    }

    impl ClockFixture {
        /// Has read these days from nodes 2 and 3, twice.
        fn new(days: [u32; 2]) -> Self {
            let time = Arc::new(ManualTime(Mutex::new((Duration::ZERO, time(1_000)))));
            let clock = Clock::new(Arc::clone(&time) as Arc<dyn TimeSource>);
            let fixture = Self { time, peers: PeerClocks::new(clock) };
            [2, 3, 2, 3]
                .into_iter()
                .zip(days.into_iter().cycle())
                .for_each(|(node, day)| fixture.record_reading(node, day));
            fixture
        }

        fn record_reading(&self, node: RaftId, day: u32) {
            self.peers.record(node, u64::try_from(time(day).as_millis()).unwrap());
        }

        /// None while `settle` waits.
        fn estimated_day(&self) -> Option<u32> {
            self.peers.wait_for_readings().now_or_never()?;
            self.peers.estimate_now(time(1_000)).map(day)
        }
    }

    #[tokio::test]
    async fn last_reading_of_a_dead_node_counts_until_it_expires() {
        let fixture = ClockFixture::new([1_025, 1_000]);
        fixture.peers.mark_unreachable(|node| node == 3);
        assert_eq!(fixture.estimated_day(), Some(1_000));
        assert!(!fixture.peers.readings.lock().is_reported);
        *fixture.time.0.lock() = (DAY, time(1_001));
        fixture.record_reading(2, 1_026);
        assert_eq!(fixture.estimated_day(), Some(1_026));
        assert!(fixture.peers.readings.lock().is_reported);
    }

    #[tokio::test]
    async fn readings_from_before_a_suspension_do_not_outvote_a_correct_clock() {
        let uncorrected = ClockFixture::new([1_000, 1_000]);
        uncorrected.record_reading(2, 1_002);
        assert_eq!(uncorrected.estimated_day(), None, "node 3 may still respond");
        uncorrected.peers.mark_unreachable(|node| node == 3);
        assert_eq!(uncorrected.estimated_day(), Some(1_002));

        let corrected = ClockFixture::new([1_000, 1_000]);
        corrected.time.0.lock().1 = time(1_002);
        assert_eq!(corrected.estimated_day(), None);
        corrected.record_reading(2, 1_002);
        assert_eq!(corrected.estimated_day(), Some(1_002), "two clocks that agree need no third");
    }

    #[tokio::test]
    async fn replaced_data_directory_does_not_count_twice() {
        let fixture = ClockFixture::new([1_025, 1_000]);
        fixture.record_reading(crate::types::joined_id(2, 1 << 40), 1_025);
        assert_eq!(fixture.estimated_day(), Some(1_000));
    }
}
