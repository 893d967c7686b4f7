//! Linearizable reads: determines the log index that must be applied before a read can proceed.
//!
//! Reads that arrive while a round is in progress share the next round. A read never joins a round that started before
//! it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use leasehold_proto::peer as pb;
use leasehold_state_machine::LogTime;
use openraft::ReadPolicy;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use crate::leader::leadership::Leadership;
use crate::leader::queue::PROPOSALS_MAX;
use crate::transport::ConnectionPurpose;
use crate::types::RaftId;
use crate::types::runtime::spawn;

/// The timeout for one round on a fast network.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);

/// The delay after a failed round.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The leader's confirmation of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReadPoint {
    /// The log index that must be applied before the read.
    pub(crate) index: u64,
    /// The log time that the leader would stamp on an entry now. `None` if its clock is not running or it did not
    /// report the time.
    pub(crate) log_time: Option<LogTime>,
}

/// A handle for requesting read indexes. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ReadIndexHandle {
    waiters: mpsc::Sender<oneshot::Sender<Option<ReadPoint>>>,
    received_count: Arc<AtomicU64>,
}

impl ReadIndexHandle {
    pub(crate) fn start(leadership: Arc<Leadership>, stop: CancellationToken) -> Self {
        let (sender, mut receiver) = mpsc::channel(PROPOSALS_MAX);
        spawn(async move {
            let mut round: Vec<oneshot::Sender<Option<ReadPoint>>> = Vec::new();
            while let Some(count) = stop.run_until_cancelled(receiver.recv_many(&mut round, PROPOSALS_MAX)).await {
                if count == 0 {
                    break;
                }
                debug_assert!(round.len() == count, "no reader is left over from an earlier round");
                let timeout = leadership.network.transport.timing.call_timeout(ROUND_TIMEOUT);
                let result = tokio::time::timeout(timeout, request_read_point(&leadership)).await;
                let point = result.ok().flatten();
                for waiter in round.drain(..) {
                    // The reader may have been canceled.
                    let _ = waiter.send(point);
                }
            }
        });
        Self { waiters: sender, received_count: Arc::default() }
    }

    pub(crate) fn received_count(&self) -> u64 {
        self.received_count.load(Ordering::Relaxed)
    }

    /// Returns the read point for a read that starts now, or `None` if no leader confirmed one.
    pub(crate) async fn read_point(&self) -> Option<ReadPoint> {
        let (sender, receiver) = oneshot::channel();
        self.waiters.try_send(sender).ok()?;
        receiver.await.ok().flatten().inspect(|_| _ = self.received_count.fetch_add(1, Ordering::Relaxed))
    }
}

/// Waits until this node has applied everything that a read starting now must observe. `request_point` requests a read
/// point from the leader.
pub(crate) async fn wait_for_barrier<A: Future<Output = Option<ReadPoint>>>(
    request_point: impl Fn() -> A,
    mut leader: watch::Receiver<Option<RaftId>>,
    mut applied: watch::Receiver<u64>,
) -> Option<LogTime> {
    loop {
        leader.borrow_and_update();
        let Some(point) = request_point().await else {
            tokio::time::sleep(RETRY_INTERVAL).await;
            continue;
        };
        tokio::select! {
            biased;
            // The senders live as long as the node.
            _ = applied.wait_for(|applied| *applied >= point.index) => return point.log_time,
            // The entry at the read index may be uncommitted. The next leader may discard it and have a shorter log, so
            // request a new read point.
            _ = leader.changed() => {}
        }
    }
}

async fn request_read_point(leadership: &Leadership) -> Option<ReadPoint> {
    let (leader, member) = leadership.current_leader()?;
    if leader == *leadership.raft.node_id() {
        return confirm_as_leader(leadership).await;
    }
    let transport = &leadership.network.transport;
    let mut client = transport.member_client(leader, &member, ConnectionPurpose::Control).ok()?;
    let request = transport.request_to(leader, &member, pb::ReadIndexRequest {});
    let result = client
        .read_index(request)
        .await
        .inspect_err(|_| transport.handle_rpc_error(leader, &member, ConnectionPurpose::Control));
    let response = result.ok()?.into_inner();
    Some(ReadPoint { index: response.index?, log_time: response.clock_ms.map(LogTime) })
}

/// Computes a read point on the leader, after a quorum has confirmed its leadership during this call.
pub(crate) async fn confirm_as_leader(leadership: &Leadership) -> Option<ReadPoint> {
    let Leadership { raft, published, .. } = leadership;
    let linearizer = raft.get_read_linearizer(ReadPolicy::ReadIndex).await.ok()?;
    let log_time = published.log_clock.stamp(published.clock.monotonic()).map(|(at, _)| at);
    Some(ReadPoint { index: linearizer.read_log_id().index(), log_time })
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn read_barrier_retries_after_leader_change() {
        let (leader, applied) = (watch::Sender::new(Some(RaftId(1))), watch::Sender::new(5));
        let request_count = Cell::new(0);
        let request_point = || {
            request_count.set(request_count.get() + 1);
            let index = if *leader.borrow() == Some(RaftId(1)) { 9 } else { 6 };
            std::future::ready(Some(ReadPoint { index, log_time: None }))
        };
        let read = wait_for_barrier(request_point, leader.subscribe(), applied.subscribe());
        let elected = async {
            tokio::time::sleep(RETRY_INTERVAL).await;
            leader.send_replace(Some(RaftId(2)));
            applied.send_replace(6);
        };
        let read = tokio::time::timeout(ROUND_TIMEOUT, read);
        let (read, ()) = tokio::join!(read, elected);
        assert_eq!((read, request_count.get()), (Ok(None), 2));
    }
}
