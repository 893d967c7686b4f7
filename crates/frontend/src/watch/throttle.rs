//! Limits the rate at which a node delivers events, so that watches cannot starve locks.
//!
//! A watch pays after it has delivered a batch, so a quiet one is not delayed. One that is throttled for long falls out
//! of the ring, and ends with `WATCH_TOO_SLOW`.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::auth::Standing;
use crate::quota::Pace;

/// Writing a message costs about as much as encoding so many events.
const MESSAGE_EVENTS: usize = 16;
/// A watch pays once it has delivered so many events.
const BATCH_EVENTS: usize = 256;
/// The node delivers as many events as so many principals may get.
const PRINCIPALS_AT_FULL_RATE: u32 = 2;
const BURST: Duration = Duration::from_millis(20);

/// The rates of a node and of its principals.
#[derive(Debug)]
pub(crate) struct Throttles {
    per_second: usize,
    node: Arc<Pace>,
    principals: Mutex<BTreeMap<Standing, Weak<Pace>>>,
}

/// The account of one watch.
#[derive(Debug)]
pub(crate) struct Throttle {
    per_second: usize,
    node: Arc<Pace>,
    principal: Arc<Pace>,
    unpaid: usize,
}

impl Throttles {
    /// Delivers at most `per_second` events to all watches of one principal.
    pub(crate) fn new(per_second: usize) -> Self {
        Self { per_second, node: Pace::new(BURST), principals: Mutex::default() }
    }

    pub(crate) fn of(&self, standing: Standing) -> Throttle {
        let mut principals = self.principals.lock();
        let principal = principals.get(&standing).and_then(Weak::upgrade).unwrap_or_else(|| {
            let pace = Pace::new(BURST);
            principals.retain(|_, pace| pace.strong_count() > 0);
            principals.insert(standing, Arc::downgrade(&pace));
            pace
        });
        Throttle { per_second: self.per_second, node: Arc::clone(&self.node), principal, unpaid: 0 }
    }
}

impl Throttle {
    /// Counts a message. Returns when the next one may follow, if this one completes a batch.
    pub(crate) fn charge(&mut self, events: usize) -> Option<Instant> {
        self.unpaid += MESSAGE_EVENTS + events;
        if self.unpaid < BATCH_EVENTS {
            return None;
        }
        let cost = Duration::from_secs_f64(std::mem::take(&mut self.unpaid) as f64 / self.per_second as f64);
        Some(self.principal.charge(cost).max(self.node.charge(cost / PRINCIPALS_AT_FULL_RATE)))
    }
}
