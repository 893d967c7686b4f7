//! How long log time went on after the last entry, for the node that leads next (RULES.md, M44).
//!
//! A leader writes the time into the log only now and then, but its followers hear from it all the time. Without this,
//! each change of leader would give all holders the time since the last entry once more.

use std::time::Duration;

use parking_lot::Mutex;

use super::leader_clock::QUORUM_SILENCE_MAX;

/// The time that a leader counted since the entry that this node applied last. It is never more than has passed since
/// then, so no lease ends early by it. An outage adds [`SILENCE_MAX`] at most, as it does to the clock of a leader.
#[derive(Debug, Default)]
pub(crate) struct UnwrittenTime(Mutex<UnwrittenTimeState>);

#[derive(Debug, Default)]
struct UnwrittenTimeState {
    elapsed: Duration,
    /// Up to this real time.
    counted_until: Duration,
}

impl UnwrittenTime {
    /// Notes that an entry has just been applied. What it granted lasts from its own time on.
    pub(crate) fn reset(&self, real_time: Duration) {
        *self.0.lock() = UnwrittenTimeState { elapsed: Duration::ZERO, counted_until: real_time };
    }

    /// Notes that there was a leader with a quorum at this real time.
    pub(crate) fn record_leader_contact(&self, real_time: Duration) {
        let mut unwritten = self.0.lock();
        let silence = real_time.saturating_sub(unwritten.counted_until);
        unwritten.elapsed += silence.min(QUORUM_SILENCE_MAX);
        unwritten.counted_until = unwritten.counted_until.max(real_time);
    }

    pub(crate) fn get(&self) -> Duration {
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
        let time = UnwrittenTime::default();
        time.reset(ms(10_000));
        assert_eq!(time.get(), Duration::ZERO);
        for at in [10_100, 10_200, 10_190, 10_300] {
            time.record_leader_contact(ms(at));
        }
        assert_eq!(time.get(), ms(300));
        time.reset(ms(10_350));
        time.record_leader_contact(ms(10_400));
        assert_eq!(time.get(), ms(50));
    }

    #[test]
    fn outage_adds_at_most_500_ms() {
        let time = UnwrittenTime::default();
        time.reset(ms(10_000));
        time.record_leader_contact(ms(10_100));
        time.record_leader_contact(ms(40_000));
        time.record_leader_contact(ms(40_100));
        assert_eq!(time.get(), ms(700));
    }
}
