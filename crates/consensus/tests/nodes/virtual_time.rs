//! The time of the tests that run nodes in this process. The frontend's tests share this file.
//!
//! A plain `#[tokio::test]` runs on virtual time from the start of its first node. The clock advances by one
//! millisecond per iteration of the scheduler, and stands still while files are written. A busy or paused machine
//! therefore causes no timeout or election, and a long wait is quick. Sockets and files are real: a message over
//! loopback or a sync of the log takes about a millisecond.
//!
//! A test with `flavor = "multi_thread"` runs on real time, and alone. Its comment must explain why it needs threads.

use std::cell::RefCell;
use std::sync::{Arc, Weak};
use std::time::Duration;

use leasehold_consensus::clock::{Clock, TimeSource, deadline_after};
use leasehold_consensus::runtime;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::RwLock;
use tokio::time::Instant;

/// Tests on virtual time share this lock, and a test on real time holds it exclusively.
static MACHINE: RwLock<()> = RwLock::const_new(());

thread_local! {
    /// The clock of the running test, which a task of its runtime keeps alive.
    static CLOCK: RefCell<Weak<Clock>> = const { RefCell::new(Weak::new()) };
}

struct RuntimeTime {
    started_at: Instant,
    unix_start: Duration,
}

impl TimeSource for RuntimeTime {
    fn monotonic(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn unix_time(&self) -> Duration {
        self.unix_start + self.monotonic()
    }
}

pub(crate) fn is_virtual() -> bool {
    Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread
}

/// Returns the test's clock. The first call waits until the test may run, so it must not run under a timeout.
pub(crate) async fn clock() -> Clock {
    if let Some(clock) = CLOCK.with_borrow(Weak::upgrade) {
        return Clock::clone(&clock);
    }
    let is_virtual = is_virtual();
    let guard = if is_virtual { (Some(MACHINE.read().await), None) } else { (None, Some(MACHINE.write().await)) };
    if is_virtual {
        tokio::time::pause();
    }
    runtime::set_blocking_work_inline(is_virtual);
    let time = RuntimeTime { started_at: deadline_after(Duration::ZERO), unix_start: Clock::system().unix_time() };
    let clock = Clock::new(Arc::new(time));
    let shared = Arc::new(clock.clone());
    CLOCK.set(Arc::downgrade(&shared));
    tokio::spawn(async move {
        let _until_the_test_ends = (guard, shared);
        if !is_virtual {
            std::future::pending::<()>().await;
        }
        // This task is always ready. Otherwise, tokio would skip to the next timer even if a socket has data.
        loop {
            tokio::time::advance(Duration::from_millis(1)).await;
        }
    });
    clock
}
