//! Warns the user when a lock can no longer be renewed, while there is time to act.

use std::convert::Infallible;
use std::time::Duration;

use leasehold_cli::output::{note, span};
use leasehold_cli::reaching;

use super::supervise::Subject;

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Prints a line when half of the lease has passed without a renewal, and another one when renewals work again. A
/// renewal is due after a third of the lease. This never returns.
pub(super) async fn tell(subject: &Subject<'_>) -> Infallible {
    let half = subject.ttl / 2;
    loop {
        subject.guard.left_at_most(half).await;
        if subject.guard.loss().is_some() {
            return std::future::pending().await;
        }
        let why = reaching::trouble().await.map_or(String::new(), |trouble| format!(" ({trouble})"));
        let left = span(subject.guard.deadline_left());
        note(&format!(
            "leasehold: cannot renew {}{why}: the command will be stopped within {left} unless renewal succeeds",
            subject.title
        ));
        while subject.guard.deadline_left() <= half {
            if subject.guard.loss().is_some() {
                return std::future::pending().await;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        note(&format!("leasehold: renewal of {} has resumed", subject.title));
    }
}
