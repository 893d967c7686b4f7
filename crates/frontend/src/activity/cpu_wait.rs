//! Measures how long a task that is ready waits until it runs. A starved node responds late, like one behind a slow link,
//! and only this measurement separates the two.

use std::time::Duration;

use leasehold_consensus::clock::Clock;
use parking_lot::Mutex;

/// The intervals vary, because a fixed one would synchronize with the period of a CPU quota.
const INTERVALS_MS: [u64; 6] = [37, 163, 61, 139, 89, 113];
/// tokio rounds its timers up to a millisecond, and so does the kernel's poll.
const TIMER_SLACK: Duration = Duration::from_millis(2);

/// The number of samples and their sum, since the process started.
static TOTALS: Mutex<(u64, Duration)> = Mutex::new((0, Duration::ZERO));

/// Samples for as long as it is polled. A process needs one, on the runtime of its node.
pub async fn measure_cpu_wait() {
    let clock = Clock::system();
    for interval in INTERVALS_MS.map(Duration::from_millis).into_iter().cycle() {
        let due_at = clock.monotonic() + interval + TIMER_SLACK;
        tokio::time::sleep(interval).await;
        let mut totals = TOTALS.lock();
        *totals = (totals.0 + 1, totals.1 + clock.monotonic().saturating_sub(due_at));
    }
}

pub(crate) fn totals() -> (u64, Duration) {
    *TOTALS.lock()
}
