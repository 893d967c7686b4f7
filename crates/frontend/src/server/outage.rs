//! Decides when a node that cannot serve dismisses a connection, so that a load balancer can choose another node.
//!
//! An **outage** begins once the node has had no leader for longer than an election, or is stuck. A node with a leader
//! has none during a grace period, because every other node would reject the same calls.
//!
//! An isolated node cannot distinguish its own outage from that of the whole cluster, in which every client comes
//! straight back. So the later in an outage a connection opens, the longer it may stay. A client then reconnects
//! about six times in the first minute, and every 45 s after that.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_platform::random;
use rand::RngExt;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// The connections from before an outage are dismissed at random times within this period.
const DISMISSAL_SPREAD: Duration = Duration::from_secs(1);
/// The bounds of a connection's age at its dismissal, before jitter of up to 100 % is added.
const AGE_MIN: Duration = Duration::from_secs(2);
const AGE_MAX: Duration = Duration::from_secs(30);

/// Whether this node has an outage. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct Outage(watch::Sender<OutageState>);

#[derive(Debug, Clone, Copy, Default)]
struct OutageState {
    is_leaderless: bool,
    is_stuck: bool,
    began_at: Option<Instant>,
}

impl Outage {
    pub(super) fn set_leaderless(&self, is_leaderless: bool) {
        self.update(|state| state.is_leaderless = is_leaderless);
    }

    pub(super) fn set_stuck(&self, is_stuck: bool) {
        self.update(|state| state.is_stuck = is_stuck);
    }

    fn update(&self, change: impl FnOnce(&mut OutageState)) {
        self.0.send_if_modified(|state| {
            change(state);
            let before = state.began_at;
            let now = || deadline_after(Duration::ZERO);
            state.began_at = (state.is_leaderless || state.is_stuck).then(|| before.unwrap_or_else(now));
            state.began_at != before
        });
    }

    /// Returns when a connection that has just been opened must be dismissed.
    pub(super) async fn wait_for_dismissal(&self) {
        let (opened_at, mut state) = (deadline_after(Duration::ZERO), self.0.subscribe());
        loop {
            let began_at = state.borrow_and_update().began_at;
            let Some(began_at) = began_at else {
                state.changed().await.expect("`self` has the sender");
                continue;
            };
            let due = dismissal_time(began_at, opened_at, random::rng().random());
            if timeout_at(due, state.changed()).await.is_err() {
                return;
            }
        }
    }
}

/// `jitter` is between 0 and 1.
fn dismissal_time(outage_began_at: Instant, opened_at: Instant, jitter: f64) -> Instant {
    let age = (opened_at.saturating_duration_since(outage_began_at) / 2).clamp(AGE_MIN, AGE_MAX);
    (opened_at + age.mul_f64(1.0 + jitter)).max(outage_began_at + DISMISSAL_SPREAD.mul_f64(jitter))
}
