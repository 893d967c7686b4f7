//! Limits the rate at which a node delivers events, so that watches cannot starve lock operations.
//!
//! A watch is charged after it has delivered a batch, so a watch with few events is not delayed. A watch that is
//! throttled for long falls behind the ring, and ends with `WATCH_TOO_SLOW`.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::auth::QuotaClass;
use crate::quota::RateLimiter;

/// Writing a message costs about as much as encoding this many events.
const MESSAGE_COST_IN_EVENTS: usize = 16;
/// Number of events that a watch accumulates before they are charged to the rate limiters.
const CHARGE_BATCH_EVENTS: usize = 256;
/// The node's rate limit, as a multiple of the per-principal limit.
const NODE_RATE_MULTIPLIER: u32 = 2;
const BURST_WINDOW: Duration = Duration::from_millis(20);

/// The event rate limiters of a node and of its principals.
#[derive(Debug)]
pub(crate) struct WatchThrottles {
    events_per_second: usize,
    node_limiter: Arc<RateLimiter>,
    principal_limiters: Mutex<BTreeMap<QuotaClass, Weak<RateLimiter>>>,
}

/// The throttling state of one watch.
#[derive(Debug)]
pub(crate) struct WatchThrottle {
    events_per_second: usize,
    node_limiter: Arc<RateLimiter>,
    principal_limiter: Arc<RateLimiter>,
    uncharged_events: usize,
}

impl WatchThrottles {
    /// `events_per_second` is the limit for all watches of one principal combined.
    pub(crate) fn new(events_per_second: usize) -> Self {
        Self { events_per_second, node_limiter: RateLimiter::new(BURST_WINDOW), principal_limiters: Mutex::default() }
    }

    pub(crate) fn throttle_for(&self, quota_class: QuotaClass) -> WatchThrottle {
        let mut principals = self.principal_limiters.lock();
        let principal_limiter = principals.get(&quota_class).and_then(Weak::upgrade).unwrap_or_else(|| {
            let limiter = RateLimiter::new(BURST_WINDOW);
            principals.retain(|_, limiter| limiter.strong_count() > 0);
            principals.insert(quota_class, Arc::downgrade(&limiter));
            limiter
        });
        let node_limiter = Arc::clone(&self.node_limiter);
        WatchThrottle {
            events_per_second: self.events_per_second,
            node_limiter,
            principal_limiter,
            uncharged_events: 0,
        }
    }
}

impl WatchThrottle {
    /// Accounts for a message. If it completes a batch, returns the earliest time at which the next message may be
    /// sent.
    pub(crate) fn charge(&mut self, events: usize) -> Option<Instant> {
        self.uncharged_events += MESSAGE_COST_IN_EVENTS + events;
        if self.uncharged_events < CHARGE_BATCH_EVENTS {
            return None;
        }
        let cost =
            Duration::from_secs_f64(std::mem::take(&mut self.uncharged_events) as f64 / self.events_per_second as f64);
        Some(self.principal_limiter.charge(cost).max(self.node_limiter.charge(cost / NODE_RATE_MULTIPLIER)))
    }
}
