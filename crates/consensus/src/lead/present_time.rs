//! What time it is, by the clocks of several nodes (RULES.md, M99).
//!
//! A new leader raises the counters of tokens to the present time. If its clock is years ahead, it would use up the
//! numbers of these years, and the raises of later leaders would have no effect until then. So no clock counts that is
//! far ahead of all others.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::Clock;

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
/// How far a clock may be ahead of the next one. Less would refuse the right clock if the other node is a virtual
/// machine that goes on from a snapshot, with the time of that.
const AHEAD_MAX: Duration = DAY.saturating_mul(30);
/// How far a clock may be ahead of what is known without other clocks. No cluster goes on for longer with one leader,
/// and none is off for longer.
const AHEAD_ALONE_MAX: Duration = DAY.saturating_mul(3_650);

/// The clocks of other nodes, as they told them with their votes.
#[derive(Debug, Default)]
pub(crate) struct PeerClocks(Mutex<BTreeMap<u64, Told>>);

#[derive(Debug)]
struct Told {
    unix: Duration,
    /// At this monotonic time of this node.
    at: Duration,
}

impl PeerClocks {
    /// Notes what a node has just told. An older build tells nothing, which is 0.
    pub(crate) fn note(&self, node: u64, unix_ms: u64, clock: &Clock) {
        if unix_ms > 0 {
            let told = Told { unix: Duration::from_millis(unix_ms), at: clock.monotonic() };
            self.0.lock().insert(node, told);
        }
    }

    /// The time since 1970, if a clock is credible. It is not much earlier than `known`.
    pub(crate) fn present(&self, own: &Clock, known: Duration) -> Option<Duration> {
        let now = own.monotonic();
        let theirs = self.0.lock().values().map(|told| told.unix + now.saturating_sub(told.at)).collect::<Vec<_>>();
        latest_credible(known, theirs.into_iter().chain([own.unix()]).collect())
    }
}

/// The latest of these clocks that is not too far ahead of the one before it. One that is far behind what is known is
/// wrong, and says nothing about the others.
fn latest_credible(known: Duration, mut clocks: Vec<Duration>) -> Option<Duration> {
    clocks.retain(|clock| *clock + AHEAD_MAX >= known);
    clocks.sort_unstable();
    while let Some(latest) = clocks.pop() {
        let bound = clocks.last().map_or(known + AHEAD_ALONE_MAX, |next| *next + AHEAD_MAX);
        if latest <= bound {
            return Some(latest);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: u32 = 365;

    /// With days since some year. The tables know of day 1000.
    fn found(clocks: &[u32]) -> Option<u32> {
        let present = latest_credible(DAY * 1_000, clocks.iter().map(|day| DAY * *day).collect());
        present.map(|present| u32::try_from(present.as_secs() / DAY.as_secs()).unwrap())
    }

    #[test]
    fn one_clock_that_is_years_ahead_moves_nothing() {
        let wrong = 1_000 + 124 * YEAR;
        assert_eq!(found(&[wrong, 1_005]), Some(1_005));
        assert_eq!(found(&[1_005, wrong, 1_004]), Some(1_005));
        assert_eq!(found(&[wrong]), None, "a single node");
        assert_eq!(found(&[wrong, 0]), None, "the other one has lost its time");
    }

    #[test]
    fn a_clock_that_is_behind_holds_up_nothing() {
        assert_eq!(found(&[1_005, 0]), Some(1_005), "it begins in 1970 after each start");
        assert_eq!(found(&[1_005, 990]), Some(1_005), "it is that of an old snapshot");
        assert_eq!(found(&[999]), Some(999), "the last leader had a clock that is a little ahead");
    }

    #[test]
    fn a_cluster_may_have_been_off_for_years() {
        assert_eq!(found(&[1_000 + 3 * YEAR]), Some(1_000 + 3 * YEAR));
        assert_eq!(found(&[1_000 + 12 * YEAR, 1_000 + 12 * YEAR]), Some(1_000 + 12 * YEAR));
    }

    #[test]
    fn what_a_peer_told_goes_on_with_the_time() {
        let (clock, peers) = (Clock::system(), PeerClocks::default());
        let ahead = clock.unix() + DAY;
        peers.note(2, 0, &clock);
        assert!(peers.present(&clock, clock.unix()).unwrap() < ahead);
        peers.note(2, u64::try_from(ahead.as_millis()).unwrap() + 1, &clock);
        assert!(peers.present(&clock, clock.unix()).unwrap() >= ahead);
    }
}
