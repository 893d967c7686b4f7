//! Tracks the log time that has passed since the last entry, for use by the next leader (RULES.md, M44).
//!
//! A leader writes the time to the log only occasionally, but contacts its followers continuously, so each follower
//! counts the time from those contacts. Otherwise every leader change would extend all leases by the time since the
//! last entry.

use std::time::Duration;

use parking_lot::Mutex;

use super::leader_clock::QUORUM_SILENCE_MAX;

/// The log time that has passed since this node last applied an entry. It never exceeds the elapsed real time, so it
/// cannot expire a lease early. As with the leader's clock, an outage adds at most [`QUORUM_SILENCE_MAX`].
#[derive(Debug, Default)]
pub(crate) struct UnloggedTime(Mutex<UnloggedTimeState>);

#[derive(Debug, Default)]
struct UnloggedTimeState {
    elapsed: Duration,
    /// The real time up to which `elapsed` has been counted.
    counted_until: Duration,
}

impl UnloggedTime {
    /// Restarts the count after an entry has been applied, because the leases that the entry grants start at its own
    /// log time.
    pub(crate) fn reset(&self, real_time: Duration) {
        *self.0.lock() = UnloggedTimeState { elapsed: Duration::ZERO, counted_until: real_time };
    }

    /// Records that a leader with a quorum existed at `real_time`.
    pub(crate) fn record_leader_contact(&self, real_time: Duration) {
        let mut state = self.0.lock();
        let silence = real_time.saturating_sub(state.counted_until);
        state.elapsed += silence.min(QUORUM_SILENCE_MAX);
        state.counted_until = state.counted_until.max(real_time);
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.0.lock().elapsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn advances_on_leader_contact_and_resets_on_each_entry() {
        let time = UnloggedTime::default();
        time.reset(ms(10_000));
        assert_eq!(time.elapsed(), Duration::ZERO);
        for at in [10_100, 10_200, 10_190, 10_300] {
            time.record_leader_contact(ms(at));
        }
        assert_eq!(time.elapsed(), ms(300));
        time.reset(ms(10_350));
        time.record_leader_contact(ms(10_400));
        assert_eq!(time.elapsed(), ms(50));
    }

    #[test]
    fn outage_adds_at_most_500_ms() {
        let time = UnloggedTime::default();
        time.reset(ms(10_000));
        time.record_leader_contact(ms(10_100));
        time.record_leader_contact(ms(40_000));
        time.record_leader_contact(ms(40_100));
        assert_eq!(time.elapsed(), ms(700));
    }
}
