//! Cancels orphaned waits, which a node submitted under generated request ids before it stopped.
//!
//! No client has these ids, so no client can cancel or retry such a wait, and its grant would be useless. Under a
//! session that is kept alive, the grant would never end.
//!
//! At startup, a node cancels the waits of its earlier processes. The leader cancels the waits of members that stay
//! down.

use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Node, runtime};
use leasehold_state_machine::{Attempt, CancelAcquire, Operation, RequestId};
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::abandon::AbandonQueue;
use super::cleanup_schedule::CleanupSchedule;
use crate::validate::id_ranges::is_generated_by_node;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(2);

/// Spawns a task that cancels orphaned waits, and abandons those of `Lock` calls, until `stop` is canceled.
pub(super) fn spawn_cleanup(node: Node, own_client_id: u64, abandon_queue: AbandonQueue, stop: CancellationToken) {
    runtime::spawn(stop.run_until_cancelled_owned(async move {
        // The log may hold waits of an earlier process that are not applied yet.
        while node.read_barrier(deadline_after(CANCEL_TIMEOUT)).await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        tokio::join!(abandon_queue.monitor_members(&node), run_cleanup(node.clone(), own_client_id))
    }));
}

async fn run_cleanup(node: Node, own_client_id: u64) {
    let id = node.id();
    let orphans =
        node.state().waiting_requests_of(|client| client != own_client_id && is_generated_by_node(client, id));
    cancel_waits(&node, orphans).await;
    let mut schedule = CleanupSchedule::new(0);
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let must_probe = *node.watch_leader().borrow() == Some(id) && node.state().table_sizes().waits > 0;
        let exited = if must_probe { node.exited_members().await } else { Vec::new() };
        for member in schedule.record_poll(exited) {
            let read = || node.state().waiting_requests_of(|client| is_generated_by_node(client, member));
            let is_down = async { node.exited_members().await.contains(&member) };
            cancel_waits(&node, orphaned_waits(read, is_down).await).await;
        }
    }
}

type WaitKey = (RequestId, Attempt);

/// Returns the orphaned waits of a member. The member may have restarted and submitted new waits since it was last
/// found down, so it is checked again after the waits are read.
async fn orphaned_waits(read: impl FnOnce() -> Vec<WaitKey>, is_down: impl Future<Output = bool>) -> Vec<WaitKey> {
    let waits = read();
    if !waits.is_empty() && is_down.await { waits } else { Vec::new() }
}

async fn cancel_waits(node: &Node, waits: Vec<WaitKey>) {
    if !waits.is_empty() {
        info!(waits = waits.len(), "cancelling requests that were queued through a node that has stopped");
    }
    for (request, attempt) in waits {
        let cancel = CancelAcquire { request, attempt, unless_renewed: false };
        // If this fails and the member stays down, a later cleanup on the leader retries it.
        let _result = node.submit(Operation::CancelAcquire(cancel), deadline_after(CANCEL_TIMEOUT)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Regression test for simulation seed 21585, which lost a wait of a node that restarted during the check.
    #[tokio::test]
    async fn waits_queued_after_restart_are_not_treated_as_orphans() {
        let wait = |counter| (RequestId { client: 1, counter }, 1);
        let state = RefCell::new(vec![wait(1)]);
        let down_then_restarted = async {
            state.borrow_mut().push(wait(2));
            true
        };
        assert_eq!(orphaned_waits(|| state.borrow().clone(), down_then_restarted).await, [wait(1)]);
        assert_eq!(orphaned_waits(|| state.borrow().clone(), async { false }).await, []);
    }
}
