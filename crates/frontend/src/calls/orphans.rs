//! Waits that a node submitted under generated request ids before it ended.
//!
//! No client knows these ids. So no client can cancel such a wait or ask for it again, and its grant would help nobody.
//! Under a session that is kept alive, the grant would last for ever.
//!
//! A node that starts cancels what its earlier processes left. The leader cancels what members left that do not come
//! back.

use std::collections::BTreeMap;
use std::time::Duration;

use leasehold_consensus::clock::deadline_after;
use leasehold_consensus::{Node, runtime};
use leasehold_state_machine::{Attempt, CancelAcquire, Operation, RequestId};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::validate::id_ranges::is_of_node;

const INTERVAL: Duration = Duration::from_millis(250);
/// A node that is gone is cleaned up again after so many looks. A wait may have been on its way when the node ended.
const LOOKS_BETWEEN: u32 = 4;
const CANCEL_MAX: Duration = Duration::from_secs(2);

/// Looks for such waits until `stop`. `own` is the client id of this process.
pub(super) fn watch(node: Node, own: u64, stop: CancellationToken) {
    runtime::spawn(async move {
        stop.run_until_cancelled(run(node, own)).await;
    });
}

async fn run(node: Node, own: u64) {
    let id = node.id();
    // The log may hold waits of an earlier process that are not applied yet.
    while node.read_barrier(deadline_after(CANCEL_MAX)).await.is_err() {
        tokio::time::sleep(INTERVAL).await;
    }
    let left = node.state().waits_of(|client| client != own && is_of_node(client, id));
    cancel(&node, left).await;
    let mut gone = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        if *node.leader().borrow() != Some(id) || node.state().sizes().waits == 0 {
            gone.clear();
            continue;
        }
        let members = node.gone_members().await;
        gone.retain(|member, _| members.contains(member));
        for member in members {
            let looks = gone.entry(member).and_modify(|looks| *looks += 1).or_insert(0_u32);
            if looks.is_multiple_of(LOOKS_BETWEEN) {
                let read = || node.state().waits_of(|client| is_of_node(client, member));
                let is_gone = async { node.gone_members().await.contains(&member) };
                cancel(&node, left_behind(read, is_gone).await).await;
            }
        }
    }
}

type Wait = (RequestId, Attempt);

/// The waits that a member has left behind. It was gone at the last look, but that took time, and a node that is back
/// has new waits: so it must be gone once more after they were read.
async fn left_behind(read: impl FnOnce() -> Vec<Wait>, is_gone: impl Future<Output = bool>) -> Vec<Wait> {
    let waits = read();
    if !waits.is_empty() && is_gone.await { waits } else { Vec::new() }
}

async fn cancel(node: &Node, waits: Vec<Wait>) {
    if !waits.is_empty() {
        info!(waits = waits.len(), "cancelling requests that were queued through a node that has stopped");
    }
    for (request, attempt) in waits {
        let cancel = CancelAcquire { request, attempt, unless_renewed: false };
        // What fails is left to a later look of the leader.
        let _answer = node.submit(Operation::CancelAcquire(cancel), deadline_after(CANCEL_MAX)).await;
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Seed 21585 of the simulation lost a wait of a node that had come back during the look.
    #[tokio::test]
    async fn a_node_that_is_back_keeps_its_new_waits() {
        let wait = |counter| (RequestId { client: 1, counter }, 1);
        let tables = RefCell::new(vec![wait(1)]);
        let ended_then_back = async {
            tables.borrow_mut().push(wait(2));
            true
        };
        assert_eq!(left_behind(|| tables.borrow().clone(), ended_then_back).await, [wait(1)]);
        assert_eq!(left_behind(|| tables.borrow().clone(), async { false }).await, []);
    }
}
