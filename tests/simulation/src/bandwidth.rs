//! A slow link that all traffic to some nodes shares.
//!
//! The limit is applied where the data is written. turmoil's send buffers are unbounded, so a keep-alive would otherwise
//! queue behind a whole snapshot. Each connection sends one small burst at a time, which shares the link fairly.

use std::cell::RefCell;
use std::net::IpAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::time::{Sleep, sleep};

use super::clock;

/// Above every simulated MTU, so that a black hole still stalls a large write.
const BURST_BYTES: usize = 4_096;

thread_local! {
    /// Thread-local because all hosts of a simulation run on one thread.
    static SLOW_LINK: RefCell<SlowLink> = RefCell::default();
}

#[derive(Default)]
struct SlowLink {
    receivers: Vec<IpAddr>,
    bytes_per_second: u64,
    /// When the link will have sent everything that was written so far.
    idle_at: Duration,
}

/// Puts `receivers` behind the slow link, and no other hosts.
pub(super) fn limit(receivers: Vec<IpAddr>, bytes_per_second: u64) {
    SLOW_LINK.set(SlowLink { receivers, bytes_per_second, idle_at: Duration::ZERO });
}

/// Paces the writes of one connection.
#[derive(Default)]
pub(super) struct WritePacer(Option<Pin<Box<Sleep>>>);

impl WritePacer {
    /// Waits until the previous write has passed the link. Returns how many of `bytes` the caller must write now.
    pub(super) fn poll_reserve(&mut self, cx: &mut Context<'_>, to: IpAddr, bytes: usize) -> Poll<usize> {
        if let Some(previous) = &mut self.0 {
            ready!(previous.as_mut().poll(cx));
            self.0 = None;
        }
        SLOW_LINK.with_borrow_mut(|link| {
            if !link.receivers.contains(&to) {
                return Poll::Ready(bytes);
            }
            let (bytes, now) = (bytes.min(BURST_BYTES), clock::elapsed());
            link.idle_at =
                link.idle_at.max(now) + Duration::from_micros(bytes as u64 * 1_000_000 / link.bytes_per_second);
            self.0 = Some(Box::pin(sleep(link.idle_at - now)));
            Poll::Ready(bytes)
        })
    }
}
