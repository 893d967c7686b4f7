//! How long log time went on after the last entry, for the node that leads next (RULES.md, M44).
//!
//! A leader writes the time into the log only now and then, but its followers hear from it all the time. Without this,
//! each change of leader would give all holders the time since the last entry once more.

use std::time::Duration;

use parking_lot::Mutex;

use super::leader_clock::SILENCE_MAX;

/// The time that a leader counted since the entry that this node applied last. It is never more than has passed since
/// then, so no lease ends early by it. An outage adds [`SILENCE_MAX`] at most, as it does to the clock of a leader.
#[derive(Debug, Default)]
pub(crate) struct UnwrittenTime(Mutex<Unwritten>);

#[derive(Debug, Default)]
struct Unwritten {
    counted: Duration,
    /// Up to this real time.
    until: Duration,
}

impl UnwrittenTime {
    /// Notes that an entry has just been applied. What it granted lasts from its own time on.
    pub(crate) fn begin(&self, real: Duration) {
        *self.0.lock() = Unwritten { counted: Duration::ZERO, until: real };
    }

    /// Notes that there was a leader with a quorum at this real time.
    pub(crate) fn hear(&self, real: Duration) {
        let mut unwritten = self.0.lock();
        let silence = real.saturating_sub(unwritten.until);
        unwritten.counted += silence.min(SILENCE_MAX);
        unwritten.until = unwritten.until.max(real);
    }

    pub(crate) fn get(&self) -> Duration {
        self.0.lock().counted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn it_goes_on_while_a_leader_is_heard_and_begins_anew_with_each_entry() {
        let time = UnwrittenTime::default();
        time.begin(ms(10_000));
        assert_eq!(time.get(), Duration::ZERO);
        for at in [10_100, 10_200, 10_190, 10_300] {
            time.hear(ms(at));
        }
        assert_eq!(time.get(), ms(300));
        time.begin(ms(10_350));
        time.hear(ms(10_400));
        assert_eq!(time.get(), ms(50));
    }

    #[test]
    fn an_outage_counts_for_half_a_second() {
        let time = UnwrittenTime::default();
        time.begin(ms(10_000));
        time.hear(ms(10_100));
        time.hear(ms(40_000));
        time.hear(ms(40_100));
        assert_eq!(time.get(), ms(700));
    }
}
