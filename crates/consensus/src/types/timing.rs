//! Timeouts that follow the measured round trip between nodes.
//!
//! openraft reads its timeouts once, at startup. To lengthen them later, the node gives openraft a clock of its own and
//! slows that clock down. Heartbeat interval, election timeout and leader lease then grow by the same factor, and keep
//! the proportions that openraft validated. On a fast network the factor is 1.
//!
//! No guarantee depends on this clock's rate: reads confirm a quorum, and log time has its own clock (RULES.md, M45).
//! However, openraft compares its readings to find the acknowledgements that confirm a read. The clock must therefore
//! never go back, and openraft must always run within `scope` or `scope_stream`, because the real clock is ahead.

use std::cmp::Ordering;
use std::ops::{Add, AddAssign, Sub, SubAssign};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::histogram;

/// The longest round trip that timeouts adapt to. The cap keeps one overloaded peer from delaying a failover without
/// bound.
pub(crate) const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// Round trips allowed for one call: the TCP and TLS 1.2 handshakes, and the request itself.
const ROUND_TRIPS_PER_CALL: u32 = 4;
/// Round trips that `election-min` must cover. A pre-vote and a vote take one each.
const ELECTION_MIN_ROUND_TRIPS: u32 = 2;
/// Round trips that `election-max` must cover, because it is also the leader's lease. A heartbeat waits for the
/// response to the previous one, so the last acknowledged heartbeat is up to two round trips old. Two more round trips
/// are the margin for jitter.
const ELECTION_MAX_ROUND_TRIPS: u32 = 4;

tokio::task_local! {
    static CURRENT: Arc<AdaptiveTiming>;
}

/// The current timeouts of one node.
#[derive(Debug)]
pub(crate) struct AdaptiveTiming(Mutex<TimingState>);

#[derive(Debug)]
struct TimingState {
    /// The longest round trip to a peer, at most [`ROUND_TRIP_MAX`].
    round_trip: Duration,
    /// Whether the first probe of any peer is still in flight, in which case its round trip is unknown.
    is_measuring: bool,
    /// How many times slower than real time openraft's clock runs. At least 1.
    slowdown: f64,
    /// When `slowdown` was last set.
    anchor: RaftInstant,
}

impl TimingState {
    fn to_raft_instant(&self, real_time: Instant) -> RaftInstant {
        let elapsed = real_time.saturating_duration_since(self.anchor.real_time);
        let elapsed = if self.slowdown > 1.0 { elapsed.div_f64(self.slowdown) } else { elapsed };
        RaftInstant { scaled_time: self.anchor.scaled_time + elapsed, real_time }
    }
}

impl Default for AdaptiveTiming {
    fn default() -> Self {
        let anchor = RaftInstant::now_unscaled();
        Self(Mutex::new(TimingState { round_trip: Duration::ZERO, is_measuring: false, slowdown: 1.0, anchor }))
    }
}

impl AdaptiveTiming {
    /// Adapts all timeouts to the longest round trip. The configured election timeouts are minimums.
    pub(crate) fn update(
        &self,
        round_trip: Duration,
        is_measuring: bool,
        election_min: Duration,
        election_max: Duration,
    ) {
        let round_trip = round_trip.min(ROUND_TRIP_MAX);
        let for_min = (round_trip * ELECTION_MIN_ROUND_TRIPS).div_duration_f64(election_min);
        let for_max = (round_trip * ELECTION_MAX_ROUND_TRIPS).div_duration_f64(election_max);
        let mut state = self.0.lock();
        let anchor = state.to_raft_instant(histogram::now());
        *state = TimingState { round_trip, is_measuring, slowdown: for_min.max(for_max).max(1.0), anchor };
    }

    /// Returns the longest round trip to a peer, at most [`ROUND_TRIP_MAX`].
    pub(crate) fn round_trip(&self) -> Duration {
        self.0.lock().round_trip
    }

    /// Returns the timeout for a call whose timeout on a fast network is `base`. It includes setting up a connection.
    pub(crate) fn call_timeout(&self, base: Duration) -> Duration {
        let state = self.0.lock();
        call_timeout(base, if state.is_measuring { ROUND_TRIP_MAX } else { state.round_trip })
    }

    /// Returns the real duration of a configured heartbeat interval or election timeout.
    pub(crate) fn scale_timeout(&self, configured: Duration) -> Duration {
        let slowdown = self.0.lock().slowdown;
        Duration::try_from_secs_f64(configured.as_secs_f64() * slowdown).unwrap_or(Duration::MAX)
    }

    /// Runs openraft, or one of its tasks, on this node's clock.
    pub(crate) fn scope<F: Future>(self: Arc<Self>, task: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, task)
    }

    /// Like `scope`, but for an openraft stream that another task polls. For example, the stream of append requests
    /// reads the clock to timestamp them, but is polled by the HTTP/2 connection.
    pub(crate) fn scope_stream<S: Stream + Unpin>(
        self: Arc<Self>,
        mut inner: S,
    ) -> impl Stream<Item = S::Item> + Unpin {
        stream::poll_fn(move |cx| CURRENT.sync_scope(Arc::clone(&self), || inner.poll_next_unpin(cx)))
    }

    /// Calls `read` with the current task's timing. Returns `None` outside of openraft's tasks.
    pub(crate) fn with_current<T>(read: impl FnOnce(&Arc<Self>) -> T) -> Option<T> {
        CURRENT.try_with(read).ok()
    }
}

/// Like [`AdaptiveTiming::call_timeout`], but for a given round trip.
pub(crate) const fn call_timeout(base: Duration, round_trip: Duration) -> Duration {
    base.saturating_add(round_trip.saturating_mul(ROUND_TRIPS_PER_CALL))
}

/// A reading of openraft's clock. Outside of openraft's tasks, use only `elapsed`.
#[derive(Debug, Clone, Copy)]
pub struct RaftInstant {
    scaled_time: Instant,
    /// The real time at which the clock was read. Arithmetic leaves it unchanged.
    real_time: Instant,
}

impl RaftInstant {
    fn now_unscaled() -> Self {
        let real_time = histogram::now();
        Self { scaled_time: real_time, real_time }
    }

    /// Returns the real time at which openraft's clock will reach this instant, at its current rate.
    pub(crate) fn to_real_deadline(self) -> Instant {
        let deadline = |timing: &Arc<AdaptiveTiming>| {
            let state = timing.0.lock();
            let ahead = self.scaled_time.saturating_duration_since(state.anchor.scaled_time);
            state.anchor.real_time + if state.slowdown > 1.0 { ahead.mul_f64(state.slowdown) } else { ahead }
        };
        AdaptiveTiming::with_current(deadline).unwrap_or(self.scaled_time)
    }
}

impl openraft::Instant for RaftInstant {
    fn now() -> Self {
        AdaptiveTiming::with_current(|timing| timing.0.lock().to_raft_instant(histogram::now()))
            .unwrap_or_else(Self::now_unscaled)
    }

    fn checked_add(&self, duration: Duration) -> Option<Self> {
        Some(Self { scaled_time: self.scaled_time.checked_add(duration)?, ..*self })
    }

    fn checked_sub(&self, duration: Duration) -> Option<Self> {
        Some(Self { scaled_time: self.scaled_time.checked_sub(duration)?, ..*self })
    }

    /// Returns the real time since the clock was read, and works in any task. openraft itself uses this only in its
    /// metrics.
    fn elapsed(&self) -> Duration {
        histogram::now().saturating_duration_since(self.real_time)
    }
}

impl PartialEq for RaftInstant {
    fn eq(&self, other: &Self) -> bool {
        self.scaled_time == other.scaled_time
    }
}

impl Eq for RaftInstant {}

impl PartialOrd for RaftInstant {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for RaftInstant {
    fn cmp(&self, other: &Self) -> Ordering {
        self.scaled_time.cmp(&other.scaled_time)
    }
}

impl Add<Duration> for RaftInstant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self { scaled_time: self.scaled_time + duration, ..self }
    }
}

impl AddAssign<Duration> for RaftInstant {
    fn add_assign(&mut self, duration: Duration) {
        self.scaled_time += duration;
    }
}

impl Sub<Duration> for RaftInstant {
    type Output = Self;

    fn sub(self, duration: Duration) -> Self {
        Self { scaled_time: self.scaled_time - duration, ..self }
    }
}

impl SubAssign<Duration> for RaftInstant {
    fn sub_assign(&mut self, duration: Duration) {
        self.scaled_time -= duration;
    }
}

impl Sub for RaftInstant {
    type Output = Duration;

    fn sub(self, earlier: Self) -> Duration {
        self.scaled_time.saturating_duration_since(earlier.scaled_time)
    }
}

#[cfg(test)]
mod tests {
    use openraft::Instant as _;

    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn set_round_trip(timing: &AdaptiveTiming, round_trip_ms: u64) {
        timing.update(ms(round_trip_ms), false, ms(200), ms(400));
    }

    #[test]
    fn election_timeout_scales_with_round_trip_up_to_cap() {
        let timing = AdaptiveTiming::default();
        for (round_trip_ms, election_max_ms) in [(0, 400), (100, 400), (300, 1_200), (500, 2_000), (9_000, 2_000)] {
            set_round_trip(&timing, round_trip_ms);
            assert_eq!(timing.scale_timeout(ms(400)), ms(election_max_ms), "{round_trip_ms} ms");
        }
        timing.update(ms(300), false, ms(900), ms(1_800));
        assert_eq!(timing.scale_timeout(ms(1_800)), ms(1_800));
    }

    #[test]
    fn call_timeout_assumes_the_cap_until_every_peer_is_probed() {
        let timing = AdaptiveTiming::default();
        timing.update(ms(1), true, ms(200), ms(400));
        assert_eq!(timing.call_timeout(ms(500)), ms(2_500));
        set_round_trip(&timing, 1);
        assert_eq!(timing.call_timeout(ms(500)), ms(504));
    }

    #[tokio::test(start_paused = true)]
    async fn raft_clock_changes_its_rate_without_a_jump() {
        let timing = Arc::new(AdaptiveTiming::default());
        let test = async {
            let start = RaftInstant::now();
            tokio::time::sleep(ms(100)).await;
            set_round_trip(&timing, 400);
            assert_eq!(RaftInstant::now() - start, ms(100));
            tokio::time::sleep_until((start + ms(200)).to_real_deadline()).await;
            assert_eq!((RaftInstant::now() - start, start.elapsed()), (ms(200), ms(500)));
            set_round_trip(&timing, 0);
            tokio::time::sleep(ms(100)).await;
            assert_eq!((RaftInstant::now() - start, start.elapsed()), (ms(300), ms(600)));
        };
        Arc::clone(&timing).scope(test).await;
    }
}
