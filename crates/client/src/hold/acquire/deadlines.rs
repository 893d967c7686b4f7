//! The time limits of an acquire call. This module reads no clock.

use std::time::Duration;

use crate::clock::Moment;
use crate::connection::call::ceil_millis;
use crate::hold::acquire::request::Wait;
use crate::selection::constants::TRY_LOCK;

/// The longest that one attempt waits in the queue (the cluster's `wait_max`; RULES.md, M14).
const ATTEMPT_WAIT_MAX: Duration = Duration::from_secs(30);
/// The interval at which a long wait is refreshed by sending a new attempt. Shorter than `ATTEMPT_WAIT_MAX`, so that
/// the request keeps its queue position (M15).
const WAIT_REFRESH_INTERVAL: Duration = Duration::from_secs(20);
/// How long past the caller's deadline to wait for the node to report the timeout. After that, the client cancels the
/// request.
const WAIT_TIMEOUT_SLACK: Duration = Duration::from_millis(100);

/// A call ends at its caller's deadline, or after `call_timeout` without progress.
pub(super) struct Deadlines {
    call_timeout: Duration,
    wait_deadline: Option<Moment>,
    /// The time after which no further attempt is sent. Equals `wait_deadline` once the first result has arrived, and
    /// may be later until then.
    retry_deadline: Option<Moment>,
    outage_deadline: Moment,
}

pub(super) struct AttemptLimits {
    /// The queue wait to request. It is rounded up, so it is zero only if the caller passed zero.
    pub(super) wait_ms: Option<u64>,
    /// How long the client waits for the response.
    pub(super) timeout: Duration,
    /// Makes the node fail the attempt before the client retries elsewhere. The client then receives a definite error
    /// instead of being left with an unknown outcome.
    pub(super) node_timeout_ms: u64,
}

impl Deadlines {
    pub(super) fn new(wait_deadline: Option<Moment>, call_timeout: Duration, now: Moment) -> Self {
        let first_result_deadline = now.after(TRY_LOCK.min(call_timeout));
        let retry_deadline = wait_deadline.map(|end| end.max(first_result_deadline));
        Self { call_timeout, wait_deadline, retry_deadline, outage_deadline: now.after(call_timeout) }
    }

    /// Records that the time before `at` was no outage.
    pub(super) fn on_progress(&mut self, at: Moment) {
        self.outage_deadline = at.after(self.call_timeout);
    }

    pub(super) fn on_result(&mut self) {
        self.retry_deadline = self.wait_deadline;
    }

    /// Gives the call as much time as a new one, after this process was paused.
    pub(super) fn on_pause(&mut self, now: Moment) {
        *self = Self::new(self.wait_deadline, self.call_timeout, now);
    }

    /// Returns how long to back off. The node is healthy, so the wait continues until the caller's own deadline.
    pub(super) fn on_rate_limit(&mut self, now: Moment, delay: Duration) -> Duration {
        let pause = self.wait_deadline.map_or(delay, |end| delay.min(end.since(now)));
        self.on_result();
        self.on_progress(now.after(pause));
        pause
    }

    pub(super) fn give_up_at(&self) -> Moment {
        self.retry_deadline.map_or(self.outage_deadline, |end| end.min(self.outage_deadline))
    }

    /// Returns until when an overloaded node may delay a new request.
    pub(super) fn delay_deadline(&self) -> Moment {
        self.wait_deadline.unwrap_or(self.outage_deadline)
    }

    pub(super) fn is_past_retry_deadline(&self, now: Moment) -> bool {
        self.retry_deadline.is_some_and(|end| now >= end)
    }

    /// The node rounds down, so a remainder of about a millisecond is not worth another attempt.
    pub(super) fn has_wait_left(&self, now: Moment) -> bool {
        self.wait_deadline.is_none_or(|end| end.since(now) >= Duration::from_millis(2))
    }

    pub(super) fn attempt_limits(&self, wait: Wait, sent_at: Moment, resend_timeout: Duration) -> AttemptLimits {
        let outage_left = self.outage_deadline.since(sent_at);
        if wait == Wait::Try {
            let timeout = resend_timeout.min(outage_left);
            return AttemptLimits { wait_ms: None, timeout, node_timeout_ms: ceil_millis(timeout) };
        }
        let wait_ms = match self.wait_deadline {
            _ if wait == Wait::For(Duration::ZERO) => 0,
            Some(end) => ceil_millis(end.since(sent_at).min(ATTEMPT_WAIT_MAX)),
            None => ceil_millis(ATTEMPT_WAIT_MAX),
        };
        let timeout = match self.retry_deadline {
            Some(end) if end.since(sent_at) <= ATTEMPT_WAIT_MAX => end.since(sent_at) + WAIT_TIMEOUT_SLACK,
            _ => WAIT_REFRESH_INTERVAL,
        };
        AttemptLimits { wait_ms: Some(wait_ms), timeout, node_timeout_ms: ceil_millis(outage_left) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::Clock;

    const SECOND: Duration = Duration::from_secs(1);
    const CALL_TIMEOUT: Duration = Duration::from_secs(10);

    /// Times are in seconds since the start of the call.
    #[derive(Debug, Clone, Copy)]
    enum Event {
        Progress(u32),
        Result,
        Pause(u32),
        RateLimit { at: u32, delay: u32, expected_pause: u32 },
    }

    #[test]
    fn call_gives_up_at_its_deadline_or_after_an_outage() {
        let cases: [(Option<u32>, &[Event], u32); 10] = [
            (None, &[], 10),
            (None, &[Event::Progress(25)], 35),
            (Some(60), &[], 10),
            (Some(60), &[Event::Progress(55)], 60),
            (Some(1), &[], 3),
            (Some(1), &[Event::Result], 1),
            (Some(1), &[Event::Result, Event::Pause(40)], 43),
            (None, &[Event::Pause(40)], 50),
            (None, &[Event::RateLimit { at: 1, delay: 30, expected_pause: 30 }], 41),
            (Some(2), &[Event::RateLimit { at: 1, delay: 30, expected_pause: 1 }], 2),
        ];
        let start = Clock::system().now();
        let moment = |seconds| start.after(SECOND * seconds);
        for (wait, events, expected) in cases {
            let mut deadlines = Deadlines::new(wait.map(moment), CALL_TIMEOUT, start);
            for event in events {
                match *event {
                    Event::Progress(at) => deadlines.on_progress(moment(at)),
                    Event::Result => deadlines.on_result(),
                    Event::Pause(at) => deadlines.on_pause(moment(at)),
                    Event::RateLimit { at, delay, expected_pause } => {
                        assert_eq!(deadlines.on_rate_limit(moment(at), SECOND * delay), SECOND * expected_pause);
                    }
                }
            }
            assert_eq!(deadlines.give_up_at(), moment(expected), "{wait:?}, {events:?}");
        }
    }

    #[test]
    fn attempt_fits_into_the_remaining_time() {
        // The wait, the second of the attempt, and its queue wait and two timeouts in ms.
        let cases = [
            (Wait::Try, 0, (None, 2_000, 2_000)),
            (Wait::Try, 9, (None, 1_000, 1_000)),
            (Wait::For(Duration::ZERO), 0, (Some(0), 3_100, 10_000)),
            (Wait::For(SECOND), 2, (Some(1), 1_100, 8_000)),
            (Wait::For(SECOND * 35), 0, (Some(30_000), 20_000, 10_000)),
            (Wait::For(SECOND * 35), 6, (Some(29_000), 29_100, 4_000)),
            (Wait::Forever, 0, (Some(30_000), 20_000, 10_000)),
        ];
        let start = Clock::system().now();
        for (wait, second, expected) in cases {
            let deadline = if let Wait::For(duration) = wait { Some(start.after(duration)) } else { None };
            let deadlines = Deadlines::new(deadline, CALL_TIMEOUT, start);
            let limits = deadlines.attempt_limits(wait, start.after(SECOND * second), SECOND * 2);
            assert_eq!((limits.wait_ms, limits.timeout.as_millis(), limits.node_timeout_ms), expected, "{wait:?}");
        }
    }
}
