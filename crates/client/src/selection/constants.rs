//! The constants of `tests/vectors/selection/constants.json` that apply to gRPC.

use std::time::Duration;

pub(super) const SILENCE: Duration = Duration::from_millis(750);
pub(super) const PING_WAIT: Duration = Duration::from_millis(250);
pub(super) const PING_WAIT_ROUND_TRIPS: u32 = 2;
pub(super) const PING_WAITS: u32 = 2;

pub(super) const LEADER_COOLDOWN: Duration = Duration::from_secs(3);
pub(super) const SEARCH_BACKOFF_MIN: Duration = Duration::from_secs(1);
pub(super) const SEARCH_BACKOFF_MAX: Duration = Duration::from_secs(30);
pub(crate) const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
pub(super) const SLOW_DOWN_DEFAULT: Duration = Duration::from_secs(1);
pub(super) const SLOW_DOWN_MAX: Duration = Duration::from_secs(5);

/// How long a watch keeps trying the other nodes, which may be electing a leader, after one node reports that it no
/// longer retains the needed events. A gap is reported afterward.
pub(crate) const GAP_DELAY: Duration = Duration::from_secs(3);
/// The minimum time to wait for the first response to an acquire. It applies even if the caller's timeout is shorter,
/// because that timeout limits only the time spent in the queue.
pub(crate) const TRY_LOCK: Duration = Duration::from_secs(3);
/// The longest wait for this client's own releases, cancellations or guards.
pub(crate) const RELEASE_WAIT: Duration = Duration::from_secs(3);
/// A timer that fires this much too late shows that the process was paused.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);
/// How often one call gets more time after a pause. A process that is always late must still see an outage.
pub(crate) const PAUSES_MAX: u32 = 3;
pub(crate) const PENDING_RELEASES_MAX: usize = 4_096;
