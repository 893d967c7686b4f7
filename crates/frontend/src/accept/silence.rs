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

use leasehold_consensus::clock::deadline_after;
use tokio::time::Sleep;

/// An HTTP/2 connection is pinged after this much silence, so a running client is never silent for much longer.
pub(crate) const PING_INTERVAL: Duration = Duration::from_secs(15);
/// Leaves the client 10 s to respond to the ping.
pub(super) const CALL_SILENCE_MAX: Duration = Duration::from_secs(25);
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(5);

/// Measures how long a connection has received nothing. It counts checks instead of reading the clock, so a pause of
/// this node, in which it sent no ping, does not count against the client.
pub(super) struct SilenceTimer {
    check_interval: Duration,
    timer: Option<Pin<Box<Sleep>>>,
    /// `None` if something was read since the last check.
    silence: Option<Duration>,
}

impl SilenceTimer {
    pub(super) fn new(idle_timeout: Duration) -> Self {
        Self { check_interval: idle_timeout.min(CHECK_INTERVAL_MAX), timer: None, silence: Some(Duration::ZERO) }
    }

    pub(super) fn record_read(&mut self) {
        self.silence = None;
    }

    /// Is ready once the silence has reached `limit`, at most one check late. Silence does not count without a limit.
    pub(super) fn poll_expired(&mut self, cx: &mut Context<'_>, limit: impl Fn() -> Option<Duration>) -> Poll<()> {
        let interval = self.check_interval;
        let timer = self.timer.get_or_insert_with(|| Box::pin(tokio::time::sleep(interval)));
        loop {
            ready!(timer.as_mut().poll(cx));
            let limit = limit();
            self.silence = Some(limit.and(self.silence).map_or(Duration::ZERO, |silence| silence + interval));
            if limit.is_some() && self.silence >= limit {
                return Poll::Ready(());
            }
            timer.as_mut().reset(deadline_after(interval));
        }
    }
}
