//! Decides when a connection that receives nothing is closed.
//!
//! A client whose process is busy or frozen does not respond to pings, and so looks like a dead one. If the node closed
//! its connection, its next call would fail, and many libraries do not retry: the unlock at the end of a long step would
//! be lost. An idle connection costs little, so it gets the long `idle_timeout`. A connection with a wait, a watch or a
//! `Connect` stream gets only [`CALL_SILENCE_MAX`], because the waits of a dead client delay those behind them.
//!
//! HTTP/1.1 has no pings, so a connection with such a request may be silent for any time. TCP keepalive detects the
//! death of its host ([`leasehold_platform::net::enable_keepalive`]).

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use leasehold_consensus::clock::{deadline_after, last_tick};
use tokio::time::{Instant, Sleep, sleep_until};

/// An HTTP/2 connection is pinged after this much silence, so a running client is never silent for much longer.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(15);
/// Leaves the client 10 s to respond to the ping.
pub(super) const CALL_SILENCE_MAX: Duration = Duration::from_secs(25);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// HTTP/1 connections, which include WebSockets, have only the long limit, and each check wakes the connection's task.
const HTTP1_CHECK_INTERVAL_MAX: Duration = Duration::from_secs(30);
/// The checks of a listener's connections are due only at this many instants per interval. Waking a thread costs more
/// than a check, and a single instant for all connections would delay the calls that arrive then.
const TICKS_PER_INTERVAL: u32 = 20;

/// Measures how long a connection has received nothing. It counts checks instead of reading the clock, so a pause of
/// this node, in which it sent no ping, does not count against the client.
pub(super) struct SilenceTimer {
    idle_timeout: Duration,
    /// The first tick. It is the same for all connections of a listener.
    epoch: Instant,
    /// The interval that the timer measures.
    interval: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    /// `None` if something was read since the last check.
    silence: Option<Duration>,
}

impl SilenceTimer {
    pub(super) fn new(idle_timeout: Duration, epoch: Instant) -> Self {
        let interval = idle_timeout.min(CHECK_INTERVAL_MAX);
        Self { idle_timeout, epoch, interval, timer: None, silence: Some(Duration::ZERO) }
    }

    pub(super) fn record_read(&mut self) {
        self.silence = None;
    }

    /// Is ready once the silence has reached `limit`, at most one check late. Silence does not count without a limit.
    pub(super) fn poll_expired(
        &mut self,
        cx: &mut Context<'_>,
        is_http1: bool,
        limit: impl Fn() -> Option<Duration>,
    ) -> Poll<()> {
        let tick = self.idle_timeout.min(CHECK_INTERVAL_MAX) / TICKS_PER_INTERVAL;
        let first_check = || Box::pin(sleep_until(next_tick(self.epoch, tick) + self.interval));
        let timer = self.timer.get_or_insert_with(first_check);
        loop {
            ready!(timer.as_mut().poll(cx));
            let limit = limit();
            self.silence = Some(limit.and(self.silence).map_or(Duration::ZERO, |silence| silence + self.interval));
            if limit.is_some() && self.silence >= limit {
                return Poll::Ready(());
            }
            self.interval = self.idle_timeout.min(if is_http1 { HTTP1_CHECK_INTERVAL_MAX } else { CHECK_INTERVAL_MAX });
            // The interval starts at the tick that has just passed.
            timer.as_mut().reset(next_tick(self.epoch, tick) + self.interval.saturating_sub(tick));
        }
    }
}

/// Returns the first instant after now that is a whole number of ticks after `epoch`.
fn next_tick(epoch: Instant, tick: Duration) -> Instant {
    last_tick(epoch, tick, deadline_after(tick))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeSet;
    use std::future::poll_fn;

    use futures_util::future::join_all;

    use super::*;

    const IDLE_TIMEOUT: Duration = Duration::from_secs(180);

    /// Returns the instants at which a connection that opens after `delay` is checked, until it expires.
    async fn checks(epoch: Instant, delay: Duration, is_http1: bool) -> Vec<Instant> {
        tokio::time::sleep(delay).await;
        let (mut timer, checks) = (SilenceTimer::new(IDLE_TIMEOUT, epoch), RefCell::new(Vec::new()));
        let limit = || {
            checks.borrow_mut().push(deadline_after(Duration::ZERO));
            Some(IDLE_TIMEOUT)
        };
        poll_fn(|cx| timer.poll_expired(cx, is_http1, limit)).await;
        assert!(epoch.elapsed() >= delay + IDLE_TIMEOUT, "the connection expired early");
        checks.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn connections_share_the_instants_of_their_checks() {
        for (is_http1, check_count) in [(false, 36), (true, 7)] {
            let epoch = deadline_after(Duration::ZERO);
            let all = join_all((0..100).map(|ms| checks(epoch, Duration::from_millis(ms), is_http1))).await;
            assert_eq!(all.into_iter().flatten().collect::<BTreeSet<_>>().len(), check_count);
        }
    }
}
