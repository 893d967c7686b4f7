//! Warns the user when a lock can no longer be renewed, while there is time to act.

use std::convert::Infallible;
use std::time::Duration;

use leasehold_command_connection::connectivity;
use leasehold_command_io::output::{format_duration, print_notice};

use super::supervise::HeldLocks;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Prints a warning when half of the TTL has passed without a renewal, and a notice when renewals resume. A renewal is
/// due after a quarter of the TTL. Never returns.
pub(super) async fn warn_on_stalled_renewal(held_locks: &HeldLocks<'_>) -> Infallible {
    let half = held_locks.ttl / 2;
    loop {
        held_locks.guard.left_at_most(half).await;
        if held_locks.guard.loss().is_some() {
            std::future::pending().await
        }
        let cause = connectivity::unavailable_reason().await.map_or(String::new(), |outage| format!(" ({outage})"));
        let left = format_duration(held_locks.guard.deadline_left());
        print_notice(&format!(
            "leasehold: cannot renew {}{cause}: the command will be stopped within {left} unless renewal succeeds",
            held_locks.description
        ));
        while held_locks.guard.deadline_left() <= half {
            if held_locks.guard.loss().is_some() {
                std::future::pending().await
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        print_notice(&format!("leasehold: renewal of {} has resumed", held_locks.description));
    }
}
