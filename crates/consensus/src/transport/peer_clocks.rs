//! Estimates the current time from the wall clocks of several nodes (RULES.md, M100).
//!
//! Fencing tokens and terms are derived from this estimate. If it is too high, a cluster that is restored later issues
//! lower tokens and terms than this one did. If it is too low, tokens and terms are reused after a rollback. The median
//! of three or more clocks tolerates one wrong clock. With two clocks it is impossible to determine which is wrong, so
//! a new leader uses the later one, which keeps tokens from being reused. Between elections, an estimate that is too
//! low only delays a raise, so the earlier one is used.
//!
//! Readings of peers are cached and advanced by this node's monotonic clock. An election therefore needs no extra round
//! trip, and the last reading of a leader that has just failed still serves as the third clock.
//!
//! The monotonic clock does not advance while a machine is suspended or saved as a VM snapshot. All cached readings are
//! then behind by the same amount, and would outvote a correct clock. The only symptom is that some clock steps
//! forward, so such a step invalidates the readings of all other peers until they are read again.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use crate::types::clock::{Clock, EARLIEST_VALID_TIME};
use crate::types::{NodeNumber, RaftId};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How far a clock may be ahead of the next-latest clock and still be trusted. A smaller value would reject the correct
/// clock if the other node is a VM that resumed from a snapshot with its old time.
const SKEW_MAX: Duration = DAY.saturating_mul(30);
/// With only one clock, how far it may be ahead of the time of the latest token or term. That time is assumed to be
/// under ten years old, even after a long outage or a long-lived leader.
const JUMP_WITHOUT_PEERS_MAX: Duration = DAY.saturating_mul(3_650);
/// Readings within this tolerance are considered to agree. A reading lags by the transit time of the response that
/// carried it.
const SKEW_TOLERANCE: Duration = Duration::from_secs(1);
/// How long a reading remains usable. At a drift of 0.1 %, its error stays within [`SKEW_TOLERANCE`].
const READING_AGE_MAX: Duration = Duration::from_secs(600);
/// Maximum wait for invalidated readings to be refreshed. The probe normally refreshes them within one round trip.
const REREAD_WAIT_MAX: Duration = Duration::from_secs(2);
/// The minimum number of readings whose median tolerates one wrong clock.
const MEDIAN_READINGS_MIN: usize = 3;

/// The latest reading of each peer's wall clock.
#[derive(Debug)]
pub(crate) struct PeerClocks {
    clock: Clock,
    readings: Mutex<ClockReadings>,
    /// Wakes the task in `leader::probe`, which reads the peers' clocks.
    reread_requested: Notify,
    readings_updated: Notify,
}

#[derive(Debug, Default)]
struct ClockReadings {
    /// By node number, so that a machine counts once even if its data directory was replaced.
    peers: BTreeMap<NodeNumber, ClockReading>,
    /// The previous reading of this node's own clock, to detect a step.
    own_reading: Option<ClockReading>,
    /// Whether the current disagreement of two clocks has been logged.
    is_skew_logged: bool,
}

#[derive(Debug, Clone, Copy)]
struct ClockReading {
    unix_time: Duration,
    /// This node's monotonic time when the reading arrived.
    received_at: Duration,
    /// False once another clock has stepped forward.
    is_valid: bool,
    /// False once a probe has failed. Readings of unreachable peers are not waited for.
    is_reachable: bool,
}

impl PeerClocks {
    pub(crate) fn new(clock: Clock) -> Self {
        Self { clock, readings: Mutex::default(), reread_requested: Notify::new(), readings_updated: Notify::new() }
    }

    /// Records the wall-clock time from a peer's response that has just arrived. 0 stands for no reading, and is
    /// ignored.
    pub(crate) fn record(&self, id: RaftId, unix_ms: u64) {
        if unix_ms == 0 {
            return;
        }
        let (mut readings, own) = self.lock_and_read_clock();
        let reading = ClockReading { unix_time: Duration::from_millis(unix_ms), ..own };
        if reading.is_ahead_of(readings.peers.remove(&id.number()).unwrap_or(own)) {
            self.invalidate(&mut readings);
        }
        readings.peers.insert(id.number(), reading);
        self.readings_updated.notify_waiters();
    }

    /// Records that no new readings are expected from the matching node numbers.
    pub(crate) fn mark_unreachable(&self, matches: impl Fn(NodeNumber) -> bool) {
        let mut readings = self.readings.lock();
        readings.peers.iter_mut().filter(|(node, _)| matches(**node)).for_each(|(_, peer)| peer.is_reachable = false);
        self.readings_updated.notify_waiters();
    }

    /// Waits until the peers' clocks need to be read again.
    pub(crate) async fn reread_requested(&self) {
        self.reread_requested.notified().await;
    }

    /// Waits for invalidated readings to be refreshed, if the estimate depends on them. Returns immediately unless a
    /// clock has just stepped forward.
    pub(crate) async fn wait_for_readings(&self) {
        let settled = async {
            loop {
                let updated = self.readings_updated.notified();
                if !self.needs_reread() {
                    return;
                }
                updated.await;
            }
        };
        // On timeout, the estimate uses the remaining readings.
        let _timed_out = tokio::time::timeout(REREAD_WAIT_MAX, settled).await;
    }

    /// Returns the Unix time to use for tokens and terms, or `None` if no clock is credible. The result is never much
    /// earlier than `last_known`, the time of the latest token or term. Call [`Self::wait_for_readings`] first.
    pub(crate) fn estimate_now(&self, last_known: Duration) -> Option<Duration> {
        let (mut readings, own) = self.lock_and_read_clock();
        let times = readings.sorted_times(own);
        let skew = times[times.len() - 1] - times[0];
        let is_undecidable = times.len() < MEDIAN_READINGS_MIN && skew > SKEW_TOLERANCE && !readings.needs_reread(own);
        if !std::mem::replace(&mut readings.is_skew_logged, is_undecidable) && is_undecidable {
            tracing::warn!(
                skew_s = skew.as_secs(),
                peer = readings.peer_times(own).next().map(|(node, _)| node),
                "this node's clock and its peer's clock disagree, and no third clock is available: fencing tokens and \
                 terms may follow the wrong one. Check `date` and NTP on both nodes"
            );
        }
        estimate_time(last_known, &times)
    }

    /// Like [`Self::estimate_now`], but uses the earlier of two clocks, and returns `None` instead of relying on this
    /// node's clock while the others are being read again. The caller therefore need not wait for readings.
    pub(crate) fn confirmed_now(&self, last_known: Duration) -> Option<Duration> {
        let (readings, own) = self.lock_and_read_clock();
        let times = readings.sorted_times(own);
        let now = estimate_time(last_known, &times)?;
        match times[..] {
            [_] if readings.needs_reread(own) => None,
            [earlier, _] => Some(now.min(earlier)),
            _ => Some(now),
        }
    }

    /// Returns the Unix time to use for a bootstrap or a backup. This is the median if there are enough readings, and
    /// otherwise no later than this node's clock. Call [`Self::wait_for_readings`] first.
    pub(crate) fn median_time(&self) -> Duration {
        let has_median = {
            let (readings, own) = self.lock_and_read_clock();
            readings.sorted_times(own).len() >= MEDIAN_READINGS_MIN
        };
        match self.estimate_now(EARLIEST_VALID_TIME) {
            Some(now) if has_median => now,
            Some(now) => now.min(self.clock.unix_time()),
            None => self.clock.unix_time(),
        }
    }

    fn needs_reread(&self) -> bool {
        let (readings, own) = self.lock_and_read_clock();
        readings.needs_reread(own)
    }

    /// Locks the readings and reads this node's clock. Invalidates the peers' readings if that clock has stepped
    /// forward.
    fn lock_and_read_clock(&self) -> (MutexGuard<'_, ClockReadings>, ClockReading) {
        let mut readings = self.readings.lock();
        let (unix_time, received_at) = (self.clock.unix_time(), self.clock.monotonic());
        let own = ClockReading { unix_time, received_at, is_valid: true, is_reachable: true };
        if readings.own_reading.replace(own).is_some_and(|previous| own.is_ahead_of(previous)) {
            self.invalidate(&mut readings);
        }
        (readings, own)
    }

    fn invalidate(&self, readings: &mut ClockReadings) {
        readings.peers.values_mut().for_each(|peer| peer.is_valid = false);
        self.reread_requested.notify_one();
    }
}

impl ClockReadings {
    /// Returns the peers with usable readings, and their clocks extrapolated to the time of `own`.
    fn peer_times(&self, own: ClockReading) -> impl Iterator<Item = (NodeNumber, Duration)> {
        let now = own.received_at;
        let is_usable = move |peer: &ClockReading| peer.is_valid && now <= peer.received_at + READING_AGE_MAX;
        self.peers
            .iter()
            .filter(move |(_, peer)| is_usable(peer))
            .map(move |(node, peer)| (*node, peer.extrapolate(now)))
    }

    /// Returns all usable clock values, including `own`, in ascending order.
    fn sorted_times(&self, own: ClockReading) -> Vec<Duration> {
        let mut times: Vec<Duration> = self.peer_times(own).map(|(_, time)| time).chain([own.unix_time]).collect();
        times.sort_unstable();
        times
    }

    fn needs_reread(&self, own: ClockReading) -> bool {
        let is_conclusive = match self.sorted_times(own)[..] {
            [_] => false,
            // If two clocks agree, a third cannot matter: the median of three lies between any two of them.
            [earlier, later] => later - earlier <= SKEW_TOLERANCE,
            _ => true,
        };
        !is_conclusive && self.peers.values().any(|peer| !peer.is_valid && peer.is_reachable)
    }
}

impl ClockReading {
    fn extrapolate(self, monotonic: Duration) -> Duration {
        self.unix_time + monotonic.saturating_sub(self.received_at)
    }

    fn is_ahead_of(self, earlier: Self) -> bool {
        self.unix_time > earlier.extrapolate(self.received_at) + SKEW_TOLERANCE
    }
}

/// Returns this node's wall clock as reported to peers. Never returns 0, which stands for no reading.
pub(crate) fn unix_ms(clock: &Clock) -> u64 {
    u64::try_from(clock.unix_time().as_millis()).unwrap_or(u64::MAX).max(1)
}

/// Returns the upper median of `times`, which must be in ascending order. The result is capped at the latest plausible
/// time.
fn estimate_time(last_known: Duration, times: &[Duration]) -> Option<Duration> {
    // Clocks that were reset to 1970 are certainly wrong, even if they are the majority.
    let plausible = &times[times.partition_point(|time| *time < EARLIEST_VALID_TIME)..];
    let latest = latest_plausible_time(last_known, times.to_vec())?;
    Some(plausible.get(plausible.len() / 2).map_or(latest, |median| latest.min(*median)))
}

/// Returns the latest clock that is not too far ahead of the next-latest one. Clocks far behind the last known time are
/// wrong, and are ignored.
fn latest_plausible_time(last_known: Duration, mut clocks: Vec<Duration>) -> Option<Duration> {
    clocks.retain(|clock| *clock + SKEW_MAX >= last_known);
    clocks.sort_unstable();
    while let Some(latest) = clocks.pop() {
        let bound = clocks.last().map_or(last_known + JUMP_WITHOUT_PEERS_MAX, |next| *next + SKEW_MAX);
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
    use crate::testing::ManualTime;

    const DAYS_PER_YEAR: u32 = 365;

    /// Day 0 is the Unix epoch. Other days are counted from `EARLIEST_VALID_TIME`.
    fn day_to_time(day: u32) -> Duration {
        if day == 0 { Duration::ZERO } else { EARLIEST_VALID_TIME + DAY * day }
    }

    fn time_to_day(time: Duration) -> u32 {
        u32::try_from((time - EARLIEST_VALID_TIME).as_secs() / DAY.as_secs()).unwrap()
    }

    /// Estimates the day from clocks that show `days`, given that the latest token is from day 1000.
    fn estimated_day(days: &[u32]) -> Option<u32> {
        let mut times: Vec<Duration> = days.iter().copied().map(day_to_time).collect();
        times.sort_unstable();
        estimate_time(day_to_time(1_000), &times).map(time_to_day)
    }

    #[test]
    fn single_clock_years_ahead_is_ignored() {
        let wrong = 1_000 + 124 * DAYS_PER_YEAR;
        assert_eq!(estimated_day(&[wrong, 1_005]), Some(1_005));
        assert_eq!(estimated_day(&[1_005, wrong, 1_004]), Some(1_005));
        assert_eq!(estimated_day(&[1_005, wrong, 1_000 + 5 * DAYS_PER_YEAR]), Some(1_005));
        assert_eq!(estimated_day(&[wrong]), None, "a single node");
        assert_eq!(estimated_day(&[wrong, 0]), None, "the other clock was reset");
    }

    #[test]
    fn lagging_clock_does_not_lower_estimate() {
        assert_eq!(estimated_day(&[1_005, 0]), Some(1_005), "a clock reset to 1970 on boot");
        assert_eq!(estimated_day(&[1_005, 990]), Some(1_005), "a clock from an old snapshot");
        assert_eq!(estimated_day(&[999]), Some(999), "the last leader's clock was slightly ahead");
    }

    #[test]
    fn clocks_are_credible_after_years_of_downtime() {
        assert_eq!(estimated_day(&[1_000 + 3 * DAYS_PER_YEAR]), Some(1_000 + 3 * DAYS_PER_YEAR));
        assert_eq!(
            estimated_day(&[1_000 + 12 * DAYS_PER_YEAR, 1_000 + 12 * DAYS_PER_YEAR]),
            Some(1_000 + 12 * DAYS_PER_YEAR)
        );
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

    /// Node 1, whose clock shows day 1000.
    struct ClockFixture {
        time: Arc<ManualTime>,
        clocks: PeerClocks,
    }

    impl ClockFixture {
        /// Records two readings each from nodes 2 and 3, whose clocks show `days`.
        fn new(days: [u32; 2]) -> Self {
            let time = Arc::new(ManualTime::default());
            time.set_unix_time(day_to_time(1_000));
            let clock = Clock::new(time.clone());
            let fixture = Self { time, clocks: PeerClocks::new(clock) };
            [2, 3, 2, 3]
                .into_iter()
                .zip(days.into_iter().cycle())
                .for_each(|(node, day)| fixture.record_reading(RaftId(node), day));
            fixture
        }

        fn record_reading(&self, id: RaftId, day: u32) {
            self.clocks.record(id, u64::try_from(day_to_time(day).as_millis()).unwrap());
        }

        /// Returns `None` if `wait_for_readings` would block.
        fn estimated_day(&self) -> Option<u32> {
            self.clocks.wait_for_readings().now_or_never()?;
            self.clocks.estimate_now(day_to_time(1_000)).map(time_to_day)
        }
    }

    #[tokio::test]
    async fn last_reading_of_a_dead_node_counts_until_it_expires() {
        let fixture = ClockFixture::new([1_025, 1_000]);
        fixture.clocks.mark_unreachable(|node| node == 3);
        assert_eq!(fixture.estimated_day(), Some(1_000));
        assert!(!fixture.clocks.readings.lock().is_skew_logged);
        fixture.time.advance(DAY);
        fixture.record_reading(RaftId(2), 1_026);
        assert_eq!(fixture.estimated_day(), Some(1_026));
        assert!(fixture.clocks.readings.lock().is_skew_logged);
    }

    #[tokio::test]
    async fn readings_from_before_a_suspension_do_not_outvote_a_correct_clock() {
        let uncorrected = ClockFixture::new([1_000, 1_000]);
        uncorrected.record_reading(RaftId(2), 1_002);
        assert_eq!(uncorrected.estimated_day(), None, "node 3 may still respond");
        uncorrected.clocks.mark_unreachable(|node| node == 3);
        assert_eq!(uncorrected.estimated_day(), Some(1_002));

        let corrected = ClockFixture::new([1_000, 1_000]);
        corrected.time.set_unix_time(day_to_time(1_002));
        assert_eq!(corrected.estimated_day(), None);
        corrected.record_reading(RaftId(2), 1_002);
        assert_eq!(corrected.estimated_day(), Some(1_002), "two agreeing clocks are enough");
    }

    #[test]
    fn confirmed_time_never_rests_on_one_clock_of_several() {
        let fixture = ClockFixture::new([1_000, 1_000]);
        let confirmed_day = || fixture.clocks.confirmed_now(day_to_time(1_000)).map(time_to_day);
        fixture.time.set_unix_time(day_to_time(1_025));
        assert_eq!(confirmed_day(), None, "the step has invalidated both readings");
        fixture.record_reading(RaftId(2), 1_000);
        assert_eq!(confirmed_day(), Some(1_000));
        fixture.record_reading(RaftId(3), 1_025);
        assert_eq!(confirmed_day(), Some(1_025));
    }

    #[tokio::test]
    async fn replaced_data_directory_does_not_count_twice() {
        let fixture = ClockFixture::new([1_025, 1_000]);
        fixture.record_reading(RaftId::for_joining_node(2, 1 << 40), 1_025);
        assert_eq!(fixture.estimated_day(), Some(1_000));
    }
}
